//! The documents that a write is about: those that a filter on `_id` names without a search, and the candidates of a statement.

use base::Code;
use bson::Bson;
use bytes::Bytes;
use document::Value;
use document::filter::{Filter, Node, Predicate};
use query::evaluate::{Candidates, Statement, StatementResult, WriteOp};

/// The only values of `_id` that a matching document can have. `None` if the filter does not limit them to a few, as
/// with strings under a collation, which other strings may equal.
pub fn ids(filter: &Filter) -> Option<Vec<&Bson>> {
    let ids = node_ids(filter.root())?;
    (!ids.iter().any(|id| filter.collation().affects(id))).then_some(ids)
}

/// The keys of the only documents that can match. `None` as for [`ids`].
pub fn document_keys(filter: &Filter) -> Option<Vec<Bytes>> {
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

/// The keys of the documents that a statement may change. `None` for an insert.
pub fn candidates(statement: &Statement) -> Option<&[Bytes]> {
    match &statement.op {
        WriteOp::Update { candidates, .. } | WriteOp::Delete { candidates, .. } => Some(&candidates.keys),
        WriteOp::Insert { .. } => None,
    }
}

pub(crate) fn candidates_mut(op: &mut WriteOp) -> &mut Candidates {
    match op {
        WriteOp::Update { candidates, .. } | WriteOp::Delete { candidates, .. } => candidates,
        WriteOp::Insert { .. } => unreachable!("an insert has no candidates"),
    }
}

/// Whether the statement exceeded the step limit of the owner loop.
pub(crate) fn exceeded_step_limit(result: &StatementResult) -> bool {
    matches!(&result.outcome, Err(error) if error.code == Code::STEP_LIMIT_EXCEEDED)
}
