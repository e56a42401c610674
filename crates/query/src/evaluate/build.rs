//! Writes the sorted runs of an index that is being built.
//!
//! Always holds: an entry is written only if its document has not changed since the run's view, and if it needs no check that could
//! fail. The keys of all other documents are returned, for a backfill.

use std::sync::{Arc, Weak};

use catalog::IndexSpec;
use storage::{Fault, KvBatch};

use super::configure::no_index;
use super::locks::Locks;
use super::maintain::unique_key;
use super::scratch::{Scratch, Staged};
use super::{Evaluation, Reader, ShardReply};
use crate::encoding::{self, IndexEntry};
use crate::index::{ChangedDocuments, RunPiece};
use crate::state::ShardState;

/// The filters of the runs that are being made. A new leader has none.
#[derive(Default)]
pub(super) struct Watches(Vec<Weak<ChangedDocuments>>);

impl Watches {
    pub(super) fn add(&mut self, changed: &Arc<ChangedDocuments>) {
        self.0.push(Arc::downgrade(changed));
    }

    /// Notes the documents that a batch changes.
    #[inline]
    pub(super) fn note(&mut self, batch: &KvBatch) {
        self.0.retain(|watch| {
            let Some(changed) = watch.upgrade() else { return false };
            let ids = batch.ops.iter().filter_map(|op| op.key().strip_prefix(&[encoding::TAG_DOCUMENT]));
            ids.for_each(|id| changed.add(id));
            true
        });
    }

    fn has(&self, changed: &Arc<ChangedDocuments>) -> bool {
        self.0.iter().any(|watch| watch.as_ptr() == Arc::as_ptr(changed))
    }
}

pub(super) fn add_entries(
    state: &ShardState,
    (watches, locks): (&Watches, &Locks),
    reader: &dyn Reader,
    piece: &RunPiece,
) -> Result<Evaluation, Fault> {
    let Some(index) = state.index(piece.index).filter(|index| index.is_maintained()) else {
        return Ok(Evaluation::refused(no_index(piece.index)));
    };
    let is_usable = watches.has(&piece.changed) && !state.is_global(&index.spec);
    let (mut scratch, mut staged, mut left_out) =
        (Scratch::new(reader, false), Staged::default(), Vec::new());
    let mut previous: Option<&[u8]> = None;
    for (key, value) in &piece.entries {
        let entry = encoding::split_index_entry(key, value)?;
        let is_repeated = previous.replace(entry.fields) == Some(entry.fields);
        let is_safe = is_usable
            && !piece.changed.may_contain(entry.id)
            && (!index.spec.options.unique
                || (!is_repeated && is_free(&scratch, locks, &index.spec, entry)?));
        match is_safe {
            true => staged.put(key.clone(), value.clone()),
            false => left_out.push(entry.document_key().into()),
        }
    }
    staged.met_arrays(index, &piece.arrays);
    scratch.keep(staged);
    Ok(scratch.finish(state, ShardReply::LeftOut(left_out)))
}

/// Whether no document has the entry's key in a unique index, or is about to get it.
fn is_free(
    scratch: &Scratch<'_>,
    locks: &Locks,
    spec: &IndexSpec,
    entry: IndexEntry<'_>,
) -> Result<bool, Fault> {
    let prefix = unique_key(spec, entry.fields);
    Ok(locks.check_unique(&prefix).is_ok() && scratch.find_entry(prefix, &mut |_, _| Ok(true))?.is_none())
}
