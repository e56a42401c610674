//! Frees the large values in a memtable that later batches have replaced.
//!
//! Otherwise a few large values that change often would fill the memtable, and each flush would write them again. This is epoch-based
//! reclamation: a view holds the [`Epoch`] in which it was opened, and each batch that replaces a large value begins a new one.
//!
//! Invariant: a version is freed only if no view is left of any epoch in which it was the newest. What is still in use after a few
//! attempts stays until the flush.

use std::ops::Range;
use std::sync::{Arc, Weak};

use super::memtable::{Memtable, Replaced, Sequence};

const ATTEMPTS_MAX: u8 = 8;

/// The sequence number with which an epoch begins. Its views share it.
pub(super) type Epoch = Arc<Sequence>;

/// The replaced values of a keyspace, and the views that may read them.
#[derive(Default)]
pub(super) struct Reclaimer {
    /// The ended epochs that may still have views, oldest first.
    epochs: Vec<(Range<Sequence>, Weak<Sequence>)>,
    /// Each with the number of attempts that it has left.
    waiting: Vec<(Replaced, u8)>,
}

impl Reclaimer {
    /// Notes that new views get another epoch since the batch `end`, which has replaced these values.
    pub(super) fn end_epoch(&mut self, epoch: Epoch, end: Sequence, replaced: Vec<Replaced>) {
        self.epochs.push((*epoch..end, Arc::downgrade(&epoch)));
        self.waiting.extend(replaced.into_iter().map(|replaced| (replaced, ATTEMPTS_MAX)));
    }

    /// Frees what no view can read in the memtable that gets new batches. Returns its memory.
    pub(super) fn reclaim(&mut self, memtable: &Memtable) -> u64 {
        self.epochs.retain(|(_, views)| views.strong_count() > 0);
        let mut freed = 0;
        self.waiting.retain_mut(|(replaced, attempts)| {
            let first = self.epochs.partition_point(|(epoch, _)| epoch.end <= replaced.visible.start);
            let is_read = self.epochs.get(first).is_some_and(|(epoch, _)| epoch.start < replaced.visible.end);
            let bytes = if is_read { None } else { memtable.free(replaced) };
            freed += bytes.unwrap_or(0);
            *attempts -= 1;
            bytes.is_none() && *attempts > 0
        });
        freed
    }
}
