//! Determines from a filter on `_id` which documents can match, without a search.

use bson::Bson;
use bytes::Bytes;
use document::Value;
use document::filter::{Filter, Node, Predicate};

/// The only values of `_id` that a matching document can have. `None` if the filter does not limit them to a few, as
/// with strings under a collation, which other strings may equal.
pub(crate) fn ids(filter: &Filter) -> Option<Vec<&Bson>> {
    let ids = node_ids(filter.root())?;
    (!ids.iter().any(|id| filter.collation().affects(id))).then_some(ids)
}

/// The keys of the only documents that can match. `None` as for [`ids`].
pub(crate) fn document_keys(filter: &Filter) -> Option<Vec<Bytes>> {
    let mut keys: Vec<Bytes> =
        ids(filter)?.into_iter().map(|id| query::encoding::document_key(&Value::from(id)).into()).collect();
    keys.sort();
    keys.dedup();
    Some(keys)
}

fn node_ids(node: &Node) -> Option<Vec<&Bson>> {
    match node {
        Node::And(nodes) => nodes.iter().find_map(node_ids),
        Node::Field { path, predicate } if path.parts().len() == 1 && path.first() == "_id" => {
            match predicate {
                Predicate::Eq(value) if names_one_document(value) => Some(vec![value]),
                Predicate::In(list)
                    if list.regexes().is_empty() && list.values().iter().all(names_one_document) =>
                {
                    Some(list.values().iter().collect())
                }
                _ => None,
            }
        }
        _ => None,
    }
}

/// Whether only a document with this `_id` equals the value. Null also matches a missing field, and a regular
/// expression also matches strings. An `_id` is never an array.
fn names_one_document(value: &Bson) -> bool {
    !matches!(value, Bson::Null | Bson::Undefined | Bson::RegularExpression(_) | Bson::Array(_))
}
