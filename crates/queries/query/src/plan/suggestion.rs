//! The index that would serve a read best.
//!
//! Its fields follow the rule "equality, sort, range". Fields that are compared for equality come first and select one part of
//! the index. That part is in the order of the sort's fields, which come next. One field with a range comes last, because
//! nothing after it is in order. The rule does not know the data, so it cannot tell how selective a condition is.

use bson::{Bson, Document};
use document::filter::{Filter, Predicate};
use indexing::conditions::Conditions;

/// Most fields with an equality in a suggested index. Further ones rarely repay their space.
const EQUALITIES_MAX: usize = 4;

/// The fields of a read that an index can serve.
#[derive(Debug, Default)]
pub struct IndexableFields {
    /// Those that are compared with one value or with a list of values.
    pub equal: Vec<String>,
    /// Those of the sort, with their directions.
    pub sort: Vec<(String, i32)>,
    /// Those that are compared with a range.
    pub ranges: Vec<String>,
}

impl IndexableFields {
    /// The fields of a read with this filter and this sort.
    pub fn of(filter: &Filter, sort: &Document) -> IndexableFields {
        let sort = sort_fields(sort).unwrap_or_default();
        let mut fields = IndexableFields::default();
        for condition in Conditions::of(filter).all {
            let list = match condition.predicate {
                Predicate::Eq(_) => &mut fields.equal,
                // Several values select several parts, which are not in the order of the sort together.
                Predicate::In(_) if sort.is_empty() => &mut fields.equal,
                Predicate::In(_)
                | Predicate::Gt(_)
                | Predicate::Gte(_)
                | Predicate::Lt(_)
                | Predicate::Lte(_) => &mut fields.ranges,
                Predicate::Regex(regex)
                    if regex.literal_prefix().is_some_and(|prefix| !prefix.is_empty()) =>
                {
                    &mut fields.ranges
                }
                _ => continue,
            };
            list.push(condition.path);
        }
        fields.equal.truncate(EQUALITIES_MAX);
        fields.ranges.retain(|path| !fields.equal.contains(path));
        fields.sort = sort.into_iter().filter(|(path, _)| !fields.equal.contains(path)).collect();
        fields
    }

    /// The key of the index. Empty if no index helps.
    pub fn key(&self) -> Document {
        let equal = self.equal.iter().map(|path| (path, 1));
        let sort = self.sort.iter().map(|(path, direction)| (path, *direction));
        let mut key = Document::new();
        for (path, direction) in equal.chain(sort).chain(self.ranges.first().map(|path| (path, 1))) {
            if !key.contains_key(path) {
                key.insert(path, direction);
            }
        }
        key
    }

    /// Whether an index with this key has the fields of the conditions.
    pub fn are_in(&self, key: &Document) -> bool {
        let has = |path: &String| key.contains_key(path);
        self.equal.iter().all(has) && (self.ranges.is_empty() || self.ranges.iter().any(has))
    }
}

/// `None` if the order is not one of fields, as with `$natural` and `$meta`.
fn sort_fields(sort: &Document) -> Option<Vec<(String, i32)>> {
    let field = |(path, direction): (&String, &Bson)| {
        let is_descending = match direction {
            Bson::Int32(number) => *number < 0,
            Bson::Int64(number) => *number < 0,
            Bson::Double(number) => *number < 0.0,
            _ => return None,
        };
        (!path.starts_with('$')).then(|| (path.clone(), if is_descending { -1 } else { 1 }))
    };
    sort.iter().map(field).collect()
}
