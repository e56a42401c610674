//! Finds documents that share a key of an index, before the index becomes unique.

use base::{IndexId, StepCounter};
use bson::{Bson, doc};
use bytes::Bytes;
use storage::{Direction, View};

use crate::Failure;
use crate::encoding;

/// The maximum number of keys that are reported.
const KEYS_MAX: usize = 100;
/// The maximum number of documents that are reported for a key.
const DOCUMENTS_MAX: usize = 100;
/// The steps for reading an index entry.
const ENTRY_STEPS: u64 = 10;

/// The `_id`s of the documents that share a key: `{ids: [..]}` for each key, at most a hundred. Ends early if the operation
/// is cancelled.
pub fn duplicates(view: &dyn View, index: IndexId, steps: &StepCounter) -> Result<Vec<Bson>, Failure> {
    let mut found = Vec::new();
    let mut same: Vec<Vec<u8>> = Vec::new();
    let mut last: Option<Vec<u8>> = None;
    for pair in view.scan(encoding::index_range(index), Direction::Forward) {
        steps.take(ENTRY_STEPS)?;
        let (key, value): (Bytes, Bytes) = pair?;
        let entry = encoding::decode_index_entry(&key, &value)?;
        if last.as_deref() != Some(entry.fields) {
            report(view, &mut same, &mut found)?;
            if found.len() >= KEYS_MAX {
                return Ok(found);
            }
            last = Some(entry.fields.to_vec());
        }
        if same.len() < DOCUMENTS_MAX {
            same.push(entry.document_key());
        }
    }
    report(view, &mut same, &mut found)?;
    Ok(found)
}

/// Reports the documents with the same key, if there are several, and forgets them.
fn report(view: &dyn View, same: &mut Vec<Vec<u8>>, found: &mut Vec<Bson>) -> Result<(), Failure> {
    let documents = std::mem::take(same);
    if documents.len() < 2 {
        return Ok(());
    }
    let mut ids = Vec::with_capacity(documents.len());
    for key in documents {
        let Some(stored) = view.get(&key)? else { continue };
        let document = encoding::decode_document(&key, &stored)?.document;
        ids.extend(document.as_doc().get("_id").map(|id| id.to_bson()));
    }
    found.push(Bson::Document(doc! { "ids": ids }));
    Ok(())
}
