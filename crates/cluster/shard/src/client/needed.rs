//! Selects the changes of a transaction that a statement needs on another node.
//!
//! Most statements name their documents by `_id`. If each carried all earlier changes, the time of a transaction would grow with
//! the square of its length. For those that search or check unique indexes, the primary caches the changes.
//!
//! Always holds: a statement gets every changed key that its evaluation may read.

use std::collections::BTreeSet;

use bytes::Bytes;
use cluster::command::{ReadSpec, WriteStatement};
use cluster::context::transaction::{Needed, WriteBuffer, Written};
use cluster::peer::Operation;
use cluster::resolve::ShardRef;
use query::encoding::document_key;

/// Up to this many bytes of changes, it is cheaper to send all of them.
const FEW_BYTES: usize = 1024;

/// What an operation carries of its transaction's writes.
pub(super) fn written(writes: &WriteBuffer, shard_ref: &ShardRef, operation: &Operation) -> Written {
    let events = matches!(operation, Operation::Transaction(_));
    let unique = !operation.is_query()
        && shard_ref.record.indexes.iter().any(|(spec, _)| spec.options.refuses_duplicates());
    let are_many =
        writes.kept_bytes(shard_ref.shard) > FEW_BYTES || unique && writes.size().bytes > FEW_BYTES as u64;
    let documents = are_many.then(|| named_documents(operation)).flatten();
    let is_cached = are_many && !events && (unique || documents.is_none()) && writes.owner().is_some();
    writes.message_for(&shard_ref.record, shard_ref.shard, Needed { documents, unique, events, is_cached })
}

/// The keys of the only documents that an operation reads. `None` if it may search for others.
fn named_documents(operation: &Operation) -> Option<BTreeSet<Bytes>> {
    match operation {
        Operation::Write(command) => command.statements.iter().map(written_document).collect(),
        Operation::FindAndModify(command) => Some([written_document(&command.statement)?].into()),
        Operation::Scan(scan) if scan.after.is_none() => Some([read_document(&scan.read)?].into()),
        // The cursor has its view.
        Operation::Continue { .. } => Some(BTreeSet::new()),
        _ => None,
    }
}

fn written_document(statement: &WriteStatement) -> Option<Bytes> {
    match statement {
        WriteStatement::Insert(document) => Some(document_key(&document.as_doc().get("_id")?).into()),
        // After a duplicate key, an upsert reads the document that has the key. It does not match, because it has another `_id`.
        WriteStatement::Update(update) => read_document(&update.target),
        WriteStatement::Delete(target) => read_document(target),
    }
}

fn read_document(read: &ReadSpec) -> Option<Bytes> {
    let filter = read.parse_filter(&read.parse_variables()).ok()?;
    query::plan::only_document(&filter).filter(|_| read.hint.is_none())
}
