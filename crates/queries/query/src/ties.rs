//! The order of documents with equal sort keys (`docs/decisions/161-ties.md`).
//!
//! The router chooses it, so that the likeliest index has it already: by the further fields of that index, and then by the keys of the
//! documents, in the direction of its scan. Always holds: the choice depends on neither a shard, a plan, a hint, a skip nor a limit.

use std::cmp::Reverse;

use base::Result;
use catalog::{CollectionRecord, IndexSpec, IndexState};
use document::number::Number;
use document::sort::{SortDirection, SortSpec};
use document::{Collation, DocBuf, DocRef, Value};
use minicbor::{Decode, Encode};
use storage::Direction;

/// The order of ties, as nodes send it to each other. The default is that of the documents' keys.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct TieSpec {
    /// A sort by further fields.
    #[n(0)]
    pub further: Option<DocBuf>,
    /// Whether the keys of the documents then descend.
    #[n(1)]
    pub is_reversed: bool,
}

/// The same, parsed.
#[derive(Clone, Debug)]
pub struct Ties {
    pub(crate) further: SortSpec,
    pub(crate) direction: Direction,
}

/// What the order of a read's ties depends on.
pub(crate) struct SortedRead<'a> {
    pub(crate) sort: DocRef<'a>,
    pub(crate) filter: Option<DocRef<'a>>,
    pub(crate) collation: &'a Collation,
    /// The path by which the reader groups the documents, if it needs only one of each group.
    pub(crate) grouped: Option<&'a str>,
}

impl SortedRead<'_> {
    /// `None` if there are no ties, or if every plan sorts the documents itself.
    pub(crate) fn ties(&self, record: &CollectionRecord) -> Option<TieSpec> {
        let is_by_fields =
            self.sort.iter().all(|(name, order)| !name.starts_with('$') && Number::of(&order).is_some());
        let is_total = self.collation.is_simple() && self.sort.get("_id").is_some();
        if self.sort.is_empty() || !is_by_fields || is_total || record.options.time_series.is_some() {
            return None;
        }
        // An implicit index comes and goes with a shard key.
        let offered = record.indexes.iter().filter(|(index, state)| {
            *state == IndexState::Ready && index.is_shown() && !index.options.hidden
        });
        let scans = offered.filter_map(|(index, _)| Some((index, self.scan_of(index)?)));
        let best = scans.min_by_key(|(index, _)| {
            let filtered =
                index.key.iter().filter(|(path, _)| self.condition(path).is_some() || self.is_fixed(path));
            let options = &index.options;
            (
                options.collation() != self.collation,
                Reverse(filtered.count()),
                options.partial_filter.is_some() || options.sparse,
                index.key.len(),
            )
        });
        let Some((index, (sorted, is_reversed))) = best else { return Some(TieSpec::default()) };
        let mut further = index.key.iter().skip(sorted).filter(|(path, _)| !self.is_fixed(path)).peekable();
        let further = further.peek().is_some().then(|| {
            let sign = if is_reversed { -1 } else { 1 };
            further
                .map(|(path, kind)| (path.clone(), (sign * kind.direction().to_i32()).into()))
                .collect::<bson::Document>()
        });
        Some(TieSpec { further: further.and_then(|further| DocBuf::encode(&further).ok()), is_reversed })
    }

    /// If an index provides the sort: the number of its fields that this takes, and whether its scan is reversed.
    fn scan_of(&self, index: &IndexSpec) -> Option<(usize, bool)> {
        let (first, _) = index.key.first()?;
        if self.sort.get(first).is_none() && !self.is_fixed(first) {
            return None;
        }
        let (mut fields, mut is_reversed) = (index.key.iter(), None);
        for (name, order) in self.sort.iter().filter(|(name, _)| !self.is_fixed(name)) {
            let (_, kind) = fields
                .find(|(path, _)| !self.is_fixed(path))
                .filter(|(path, kind)| path == name && kind.is_ordered())?;
            let descends = Number::of(&order)?.compare(Number::Int(0)).is_lt();
            let differs = descends != (kind.direction() == SortDirection::Descending);
            if *is_reversed.get_or_insert(differs) != differs {
                return None;
            }
        }
        let sorted = index.key.len() - fields.len();
        // A sort cannot name the fields of a reference.
        fields
            .all(|(path, kind)| kind.is_ordered() && !path.contains('$'))
            .then_some((sorted, is_reversed.unwrap_or(false)))
    }

    /// Whether a path has one value in all documents that the reader compares.
    fn is_fixed(&self, path: &str) -> bool {
        self.grouped == Some(path) && self.sort.get(path).is_none()
            || self.condition(path).is_some_and(is_equality)
    }

    fn condition(&self, path: &str) -> Option<Value<'_>> {
        condition_in(self.filter?, path)
    }
}

/// The first condition on a path that every match of a filter meets.
fn condition_in<'a>(filter: DocRef<'a>, path: &str) -> Option<Value<'a>> {
    filter.iter().find_map(|(name, value)| match value {
        Value::Array(all) if name == "$and" => {
            all.iter().find_map(|part| condition_in(part.as_document()?, path))
        }
        _ => (name == path).then_some(value),
    })
}

fn is_equality(condition: Value<'_>) -> bool {
    match condition {
        Value::Document(operators) if document::filter::is_operator_document(operators) => {
            let has_one =
                |list: Value<'_>| matches!(list, Value::Array(list) if list.iter().take(2).count() == 1);
            operators.get("$eq").is_some() || operators.get("$in").is_some_and(has_one)
        }
        other => !matches!(other, Value::Regex { .. }),
    }
}

impl TieSpec {
    /// Fails like [`SortSpec::parse`].
    pub(crate) fn parse(&self) -> Result<Ties> {
        let further = self.further.as_ref().map(|further| SortSpec::parse(further.as_doc())).transpose()?;
        let direction = if self.is_reversed { Direction::Reverse } else { Direction::Forward };
        Ok(Ties { further: further.unwrap_or_default(), direction })
    }
}

impl Ties {
    /// Appends to the sort key of a document what orders it among its ties. If that is equal too, the documents' keys ascend.
    #[inline]
    pub(crate) fn extend_key(
        &self,
        key: &mut Vec<u8>,
        (document, document_key): (DocRef<'_>, &[u8]),
        collation: &Collation,
    ) {
        if !self.further.is_empty() {
            // No read fails for a field that it has not named. Such a document is in no index that has this order.
            key.extend(self.further.key_by(document, collation).unwrap_or_default());
        }
        if self.direction == Direction::Reverse {
            key.extend(document_key.iter().map(|byte| !byte));
        }
    }

    /// The opposite order.
    pub(crate) fn reversed(&self) -> Ties {
        let keys =
            self.further.keys.iter().map(|(path, direction)| (path.clone(), direction.reversed())).collect();
        let direction =
            if self.direction == Direction::Forward { Direction::Reverse } else { Direction::Forward };
        Ties { further: SortSpec { keys }, direction }
    }
}
