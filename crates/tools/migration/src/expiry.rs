//! When a document expires in the source. Expiry goes on after the writers have stopped, and its events are those of any delete.
//!
//! Always holds: the source removes no document by itself before the time that is computed here.

use std::ops::ControlFlow;

use bson::{Bson, DateTime, Document, Timestamp, doc};
use document::filter::Filter;
use document::path::{Leaf, Path, walk};
use document::{Collation, DocBuf, EvalContext, Value, Variables};

use crate::definition::{Definition, EXPIRY};

/// The expiry time of a document that does not expire.
pub(crate) const NEVER: i64 = i64::MAX;

/// The expiring indexes and options of a collection.
pub(crate) struct Expiry {
    rules: Vec<Rule>,
    context: EvalContext,
}

struct Rule {
    path: Path,
    after_ms: i64,
    /// The filter of a partial index.
    filter: Option<Filter>,
}

/// A millisecond before which the source has done all that it has done up to a cluster time. Those times have whole seconds.
pub(crate) fn end_ms(time: Timestamp) -> i64 {
    (i64::from(time.time) + 1) * 1000
}

impl Expiry {
    pub(crate) fn of(definition: &Definition) -> Expiry {
        let series = definition.options.get_document("timeseries");
        let field = series.and_then(|series| series.get_str("timeField")).unwrap_or("_id");
        let of_indexes = definition
            .indexes
            .iter()
            .filter_map(|index| Rule::new(index.get_document("key").ok()?.keys().next()?, index));
        Expiry {
            rules: of_indexes.chain(Rule::new(field, &definition.options)).collect(),
            context: EvalContext::new(DateTime::MIN, base::Timestamp::default()),
        }
    }

    /// In milliseconds since 1970, or [`NEVER`].
    pub(crate) fn time_ms(&self, document: &DocBuf) -> i64 {
        let applies = |rule: &&Rule| {
            rule.filter
                .as_ref()
                .is_none_or(|filter| filter.matches(document.as_doc(), &self.context).unwrap_or(true))
        };
        let mut earliest = NEVER;
        for rule in self.rules.iter().filter(applies) {
            let _ = walk(document.as_doc(), rule.path.parts(), Leaf::Traverse, None, &mut |value, _| {
                if let Some(Value::DateTime(ms)) = value {
                    earliest = earliest.min(ms.saturating_add(rule.after_ms));
                }
                ControlFlow::Continue(())
            });
        }
        earliest
    }

    /// A filter for the change events that may have given their document another expiry time.
    pub(crate) fn renewals(&self) -> Document {
        if self.rules.iter().any(|rule| rule.filter.is_some()) {
            return Document::new();
        }
        let list = |input: Bson| doc! { "$ifNull": [input, []] };
        let updated = doc! { "$objectToArray": "$updateDescription.updatedFields" };
        let paths = [
            list(doc! { "$map": { "input": updated, "in": "$$this.k" } }.into()),
            list("$updateDescription.removedFields".into()),
            list("$updateDescription.truncatedArrays.field".into()),
        ];
        let fields = Vec::from_iter(self.rules.iter().map(|rule| rule.path.first()));
        let is_rule = doc! { "$in": [{ "$first": { "$split": ["$$this", "."] } }, { "$literal": fields }] };
        let judged = doc! { "$map": { "input": { "$concatArrays": paths.to_vec() }, "in": is_rule } };
        doc! { "$or": [{ "operationType": { "$ne": "update" } }, { "$expr": { "$anyElementTrue": [judged] } }] }
    }
}

impl Rule {
    /// `fields` are those of an index, or the options of a collection.
    fn new(path: &str, fields: &Document) -> Option<Rule> {
        let seconds = match fields.get(EXPIRY)? {
            Bson::Int32(seconds) => i64::from(*seconds),
            Bson::Int64(seconds) => *seconds,
            Bson::Double(seconds) => *seconds as i64,
            Bson::Decimal128(seconds) => seconds.to_string().parse::<f64>().ok()? as i64,
            _ => return None,
        };
        let encoded = |name| DocBuf::encode(fields.get_document(name).ok()?).ok();
        let collation = encoded("collation").and_then(|collation| Collation::parse(collation.as_doc()).ok());
        // The target has accepted the filter, and it has the same parser.
        let filter = encoded("partialFilterExpression")
            .and_then(|filter| Filter::parse(filter.as_doc(), &Variables::default()).ok())
            .map(|filter| filter.with_collation(collation.unwrap_or_default()));
        Some(Rule { path: Path::parse(path), after_ms: seconds.saturating_mul(1000), filter })
    }
}

#[cfg(test)]
mod tests {
    use base::Namespace;

    use super::*;

    fn time_ms(options: Document, indexes: &[Document], document: &Document) -> i64 {
        let name = Namespace::new("shop", "carts").expect("valid");
        let definition = Definition { name, uuid: Bson::Null, options, indexes: indexes.to_vec() };
        Expiry::of(&definition).time_ms(&DocBuf::encode(document).expect("encodes"))
    }

    #[test]
    fn the_earliest_date_of_the_rules_that_apply_counts() {
        let at = DateTime::from_millis;
        let indexes = [
            doc! { "key": { "seen.at": -1 }, EXPIRY: 60.0 },
            doc! { "key": { "made": 1 }, EXPIRY: 1, "partialFilterExpression": { "paid": false } },
            doc! { "key": { "other": 1 } },
        ];
        for (document, expected) in [
            (doc! { "seen": [{ "at": at(9) }, { "at": [at(7), "text"] }] }, 60_007),
            (doc! { "seen": { "at": at(9) }, "made": at(5), "paid": false }, 1_005),
            (doc! { "made": at(5), "paid": true, "other": at(1), "_id": at(1) }, NEVER),
            (doc! { "seen": { "at": 9 } }, NEVER),
        ] {
            assert_eq!(time_ms(Document::new(), &indexes, &document), expected, "{document}");
        }
        let document = doc! { "_id": at(1), "t": at(2) };
        assert_eq!(time_ms(doc! { EXPIRY: 2_i64 }, &[], &document), 2_001);
        assert_eq!(time_ms(doc! { "timeseries": { "timeField": "t" }, EXPIRY: 2 }, &[], &document), 2_002);
    }
}
