//! Writes the sorted runs of an index that is being built, and its checkpoints.
//!
//! Always holds: an entry is written only if its document has not changed since the run's view, and if no other document has its key
//! in a unique index. The keys of all other documents are returned, for a backfill. Other shards are asked for the keys of a whole piece
//! at once (`unique`).

use std::sync::{Arc, Weak};

use base::IndexId;
use catalog::IndexState;
use storage::{Fault, KvBatch};

use super::ascending::AscendingLookup;
use super::configure::no_index;
use super::locks::busy;
use super::scratch::{Scratch, Staged};
use super::{Derived, Evaluation, Reader, ShardReply};
use crate::encoding::{self, INDEX_PREFIX_BYTES};
use crate::index::{ChangedDocuments, Checkpoint, RunPiece};
use crate::state::ShardState;

/// The filters of the runs that are being made. A new leader has none.
#[derive(Default)]
pub(super) struct Watches {
    filters: Vec<Weak<ChangedDocuments>>,
    /// Only in a dry run.
    pub(super) has_all: bool,
}

impl Watches {
    pub(super) fn add(&mut self, changed: &Arc<ChangedDocuments>) {
        self.filters.push(Arc::downgrade(changed));
    }

    /// Notes the documents that a batch changes.
    #[inline]
    pub(super) fn note(&mut self, batch: &KvBatch) {
        self.filters.retain(|watch| {
            let Some(changed) = watch.upgrade() else { return false };
            let ids = batch.ops.iter().filter_map(|op| op.key().strip_prefix(&[encoding::TAG_DOCUMENT]));
            ids.for_each(|id| changed.add(id));
            true
        });
    }

    fn has(&self, changed: &Arc<ChangedDocuments>) -> bool {
        self.has_all || self.filters.iter().any(|watch| watch.as_ptr() == Arc::as_ptr(changed))
    }
}

pub(super) fn add_entries(
    state: &ShardState,
    watches: &Watches,
    derived: &Derived<'_>,
    reader: &dyn Reader,
    piece: &RunPiece,
) -> Result<Evaluation, Fault> {
    let Some(index) = state.index(piece.index).filter(|index| index.is_maintained()) else {
        return Ok(Evaluation::refused(no_index(piece.index)));
    };
    if derived.locks.has_staged() {
        return Ok(Evaluation::refused(busy()));
    }
    let (is_watched, is_global, locks) =
        (watches.has(&piece.changed), state.is_global(&index.spec), derived.locks);
    let (mut scratch, mut staged, mut left_out) =
        (Scratch::new(reader, false), Staged::with_capacity(piece.places.len()), Vec::new());
    let mut stored = AscendingLookup::new(reader, &encoding::index_prefix(piece.index));
    let mut previous: Option<&[u8]> = None;
    for &[start, middle, end] in &piece.places {
        let (key, value) = (&piece.bytes[start..middle], &piece.bytes[middle..end]);
        let entry = encoding::split_index_entry(key, value)?;
        let mut is_safe = is_watched && !piece.changed.may_contain(entry.id);
        if index.spec.options.unique {
            let unique_key = &key[..INDEX_PREFIX_BYTES + entry.fields.len()];
            let is_repeated = previous.replace(unique_key) == Some(unique_key);
            is_safe =
                is_safe && !is_repeated && !locks.holds_unique(unique_key) && !stored.has(unique_key)?;
            // A transaction may have given the document's key to one in another shard.
            let is_only_here =
                || !locks.holds_document(&entry.document_key()) && derived.new_keys.add(unique_key.to_vec());
            is_safe = is_safe && (!is_global || is_only_here());
        }
        match is_safe {
            true => staged.put(piece.bytes.slice(start..middle), piece.bytes.slice(middle..end)),
            false => left_out.push(entry.document_key().into()),
        }
    }
    staged.met_arrays(index, &piece.arrays);
    scratch.keep(staged);
    Ok(scratch.finish(state, ShardReply::LeftOut(left_out)))
}

/// Raises the checkpoints of those indexes that are still being built.
pub(super) fn checkpoint(
    state: &ShardState,
    reader: &dyn Reader,
    indexes: &[IndexId],
    checkpoint: &Checkpoint,
) -> Result<Evaluation, Fault> {
    let mut batch = KvBatch::default();
    for &index in indexes {
        if state.index(index).is_some_and(|index| index.state == IndexState::Building)
            && Checkpoint::load(index, |key| reader.get(key))?.next < checkpoint.next
        {
            batch.put(Checkpoint::key(index), checkpoint.encode());
        }
    }
    Ok(Evaluation::new(batch, Ok(ShardReply::Done)))
}
