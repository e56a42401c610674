//! What a query shape means for shard keys: the fields to which its filter gives one value, and those that it writes.
//!
//! It follows the rules of `document::ShardKey::hashes` and `query::evaluate::write`, which need the values that a shape lacks.

use std::collections::BTreeSet;

use bson::{Bson, Document};
use monitoring::profiler::shape::QueryShape;
use monitoring::profiler::shape_totals::ShapeTotals;

/// The statements of one shape.
#[derive(Default)]
pub(crate) struct AccessPattern {
    pub(crate) text: String,
    pub(crate) totals: ShapeTotals,
    pub(crate) is_insert: bool,
    pub(crate) is_read: bool,
    /// The paths that have the same value in all documents that it matches.
    pub(crate) equal: BTreeSet<String>,
    pub(crate) has_collation: bool,
    is_multi: bool,
    /// The paths that it changes, and those that it makes arrays.
    changed: Vec<String>,
    arrays: Vec<String>,
    /// Whether it computes whole documents.
    changes_any: bool,
}

impl AccessPattern {
    pub(crate) fn of(shape: &QueryShape, totals: ShapeTotals) -> AccessPattern {
        let statement = shape.statement();
        let mut pattern = AccessPattern {
            text: shape.text(),
            totals,
            is_insert: statement.contains_key("insert"),
            is_read: ["find", "aggregate", "count", "distinct"]
                .iter()
                .any(|name| statement.contains_key(name)),
            has_collation: statement.get_document("collation").is_ok_and(|collation| !collation.is_empty()),
            is_multi: statement.get_bool("multi").unwrap_or(false),
            ..AccessPattern::default()
        };
        let filters =
            ["filter", "query", "q"].into_iter().filter_map(|name| statement.get_document(name).ok());
        let stages = documents(statement.get("pipeline")).filter(|stage| !stage.contains_key("$sort"));
        for filter in filters.chain(stages.map_while(|stage| stage.get_document("$match").ok())) {
            pattern.add_filter(filter);
        }
        match statement.get("u").or_else(|| statement.get("update")) {
            Some(Bson::Document(operators)) => {
                operators.iter().for_each(|(name, paths)| pattern.add_change(name, paths))
            }
            stages => {
                documents(stages).flatten().for_each(|(name, argument)| pattern.add_change(name, argument))
            }
        }
        pattern
    }

    fn add_filter(&mut self, filter: &Document) {
        for (path, condition) in filter {
            let clauses = || documents(Some(condition));
            if path == "$and" || (path == "$or" && clauses().count() == 1) {
                clauses().for_each(|clause| self.add_filter(clause));
            } else if is_equality(condition)
                && path.split('.').all(|part| !part.is_empty() && !part.starts_with('$'))
            {
                self.equal.insert(path.clone());
            }
        }
    }

    /// Adds an update operator, or a stage of an update's pipeline.
    fn add_change(&mut self, name: &str, argument: &Bson) {
        match (name, argument) {
            ("$project" | "$replaceRoot" | "$replaceWith", _) => self.changes_any = true,
            (_, Bson::String(path)) => self.changed.push(path.clone()),
            (_, Bson::Array(paths)) => paths.iter().for_each(|path| self.add_change(name, path)),
            (_, Bson::Document(assignments)) => {
                for (path, value) in assignments {
                    if matches!(name, "$push" | "$addToSet") || matches!(value, Bson::Array(_)) {
                        self.arrays.push(path.clone());
                    }
                    if name != "$setOnInsert" {
                        self.changed.push(path.clone());
                    }
                    self.changed.extend(value.as_str().filter(|_| name == "$rename").map(str::to_owned));
                }
            }
            _ => {}
        }
    }

    /// Whether its filter gives each of these fields one value.
    pub(crate) fn fixes(&self, fields: &[String]) -> bool {
        fields.iter().all(|field| self.equal.contains(field))
    }

    /// Why it can fail under a shard key with these fields.
    pub(crate) fn forbidden_by(&self, key: &[String]) -> Option<&'static str> {
        if key.iter().any(|field| self.arrays.iter().any(|path| contains(path, field))) {
            return Some("puts an array into the key");
        }
        (self.is_multi && self.changes(key)).then_some("may change the key of many documents")
    }

    /// Whether it may give one document another shard key, which takes a transaction.
    pub(crate) fn moves_under(&self, key: &[String]) -> bool {
        self.changes(key) && self.forbidden_by(key).is_none()
    }

    /// Whether it may make a document a stray under a placement key with this field.
    pub(crate) fn makes_strays(&self, key: &[String]) -> bool {
        self.changes(key) || self.forbidden_by(key).is_some()
    }

    fn changes(&self, key: &[String]) -> bool {
        let mut mutable = key.iter().filter(|field| !contains("_id", field));
        mutable.any(|field| {
            self.changes_any || self.changed.iter().any(|path| contains(path, field) || contains(field, path))
        })
    }
}

fn documents(array: Option<&Bson>) -> impl Iterator<Item = &Document> {
    array.and_then(Bson::as_array).into_iter().flatten().filter_map(Bson::as_document)
}

fn is_equality(condition: &Bson) -> bool {
    let is_one = |value: &Bson| !matches!(value, Bson::Array(_) | Bson::RegularExpression(_));
    match condition {
        Bson::Document(operators)
            if document::filter::is_operator_document(document::DocRef::Tree(operators)) =>
        {
            operators.get("$eq").is_some_and(is_one)
                || operators
                    .get_array("$in")
                    .is_ok_and(|values| matches!(values.as_slice(), [value] if is_one(value)))
        }
        value => is_one(value),
    }
}

/// Whether a path is `outer`, or below it.
fn contains(outer: &str, path: &str) -> bool {
    path.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}
