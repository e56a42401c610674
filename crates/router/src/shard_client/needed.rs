//! Selects the changes of a transaction that a statement needs on another node.
//!
//! Most statements name their documents by `_id`. If each carried all earlier changes, the time of a transaction would grow with
//! the square of its length. Always holds: a statement gets every changed key that its evaluation may read.

use std::collections::BTreeSet;

use bytes::Bytes;
use catalog::CollectionRecord;
use query::encoding::{TAG_META, document_key, index_prefix};
use query::layered::Changes;

use crate::command::{ReadSpec, WriteStatement};
use crate::peer::Operation;

/// Up to this many changed keys, it is cheaper to send all of them.
const FEW_KEYS: usize = 16;

/// The changes of a shard that an operation may read, in any order. `None` if it needs all.
pub(super) fn pairs(
    changes: &Changes,
    record: &CollectionRecord,
    operation: &Operation,
) -> Option<Vec<(Bytes, Option<Bytes>)>> {
    let owned = |(key, value): (&Bytes, &Option<Bytes>)| (key.clone(), value.clone());
    let documents = (changes.len() > FEW_KEYS).then(|| named_documents(operation))??;
    let unique =
        record.indexes.iter().filter(|(spec, _)| operation.is_write() && spec.options.refuses_duplicates());
    let prefixes = unique.map(|(spec, _)| index_prefix(spec.id)).chain([vec![TAG_META]]).map(Bytes::from);
    let with_prefix =
        |prefix: Bytes| changes.range(prefix.clone()..).take_while(move |(key, _)| key.starts_with(&prefix));
    let documents = documents.iter().filter_map(|key| changes.get_key_value(key));
    Some(prefixes.flat_map(with_prefix).chain(documents).map(owned).collect())
}

/// The keys of the only documents that an operation reads. `None` if it may search for others.
fn named_documents(operation: &Operation) -> Option<BTreeSet<Bytes>> {
    match operation {
        Operation::Write(command) => command.statements.iter().map(written_document).collect(),
        Operation::FindAndModify(command) => Some([written_document(&command.statement)?].into()),
        Operation::Scan(scan) if scan.pipeline.is_empty() && scan.after.is_none() => {
            Some([read_document(&scan.read)?].into())
        }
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
