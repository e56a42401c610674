//! Change notes: lists of the keys that each entry has changed. The source of a reshard writes them.
//!
//! The copy of the shard reads them in order after its scan, and sends the current values of these keys. Always holds:
//! a note is in the same entry as the changes that it lists. Its key is the time of this entry, which no other entry
//! has.

use std::collections::BTreeSet;

use base::{Code, Error, Timestamp};
use bytes::Bytes;
use storage::{Fault, KvBatch};

use super::configure::delete_range;
use super::{Evaluation, Reader, ShardReply};
use crate::encoding;
use crate::series::place;
use crate::state::ShardState;

/// The keys that the commands of one entry have changed so far.
#[derive(Default)]
pub(super) struct Changed {
    commit: Timestamp,
    keys: BTreeSet<Bytes>,
}

impl Changed {
    /// Adds the keys of documents, retry records and notes of strays that a command changes.
    pub(super) fn add(&mut self, batch: &KvBatch, commit: Timestamp) {
        let tags = [encoding::TAG_DOCUMENT, encoding::TAG_RETRY, encoding::TAG_STRAYS];
        let is_copied = |key: &[u8]| key.first().is_some_and(|tag| tags.contains(tag));
        self.commit = commit;
        self.keys.extend(batch.ops.iter().map(|op| op.key()).filter(|key| is_copied(key)).cloned());
        // Packing only deletes loose pairs, and changes no measurement.
        let loose = batch.ops.iter().filter(|op| op.key().first() == Some(&encoding::TAG_LOOSE));
        self.keys.extend(loose.filter(|op| op.value().is_some()).map(|op| place::address(op.key())));
    }

    /// Adds the note to the entry if there are changes, and resets the list.
    pub(super) fn complete(&mut self, entry: &mut KvBatch) {
        let keys = std::mem::take(&mut self.keys);
        if !keys.is_empty() {
            entry.put(encoding::note_key(self.commit), encoding::encode_note(keys.iter()));
        }
    }
}

/// Removes notes that are not needed any more.
pub(super) fn purge(state: &ShardState, reader: &dyn Reader) -> Result<Evaluation, Fault> {
    if state.noting.is_some() {
        let message = "The change notes of the shard are in use and cannot be purged";
        return Ok(Evaluation::refused(Error::new(Code::ILLEGAL_OPERATION, message)));
    }
    let batch = delete_range(reader, encoding::notes_after(Timestamp::default()))?;
    Ok(Evaluation::new(batch, Ok(ShardReply::Purged)))
}
