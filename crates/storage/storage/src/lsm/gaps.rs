//! Gaps: ranges in which a scan has found nothing but tombstones. Later scans jump over them.
//!
//! A queue deletes its first key and looks for the next one, so each search would cross the tombstones of all earlier ones.
//! Compactions alone cannot prevent that: the newest tombstones are in the memtable. Gaps are only in memory, and forgetting one
//! costs nothing but time.
//!
//! Invariant: a gap has no key in any view from its sequence number on. A batch cuts its keys out of the gaps before a view can see it.

use bytes::Bytes;

use super::memtable::Sequence;
use crate::kv::key_after;
use crate::{KeyRange, KvBatch};

/// With more, the oldest ones are forgotten.
const GAPS_MAX: usize = 256;

/// The gaps of a keyspace, in the order of their keys. They do not overlap.
#[derive(Default)]
pub(super) struct Gaps(Vec<Gap>);

#[derive(Clone)]
pub(super) struct Gap {
    pub(super) start: Bytes,
    /// The first key after it.
    pub(super) end: Bytes,
    pub(super) since: Sequence,
}

impl Gap {
    pub(super) fn range(&self) -> KeyRange {
        KeyRange::new(self.start.clone(), self.end.clone())
    }
}

impl Gaps {
    /// The gap around a key, if it holds for a view with this sequence number.
    pub(super) fn around(&self, key: &[u8], sequence: Sequence) -> Option<Gap> {
        Some(&self.0[self.position(key)?]).filter(|gap| gap.since <= sequence).cloned()
    }

    pub(super) fn add(&mut self, mut new: Gap) {
        if self.overlapping(&new).is_empty() {
            // The new one joins its neighbours only with the next one. Until then, views that are a little older can use those.
            self.0.dedup_by(|next, gap| {
                let touches = gap.end == next.start;
                if touches {
                    (gap.end, gap.since) = (next.end.clone(), gap.since.max(next.since));
                }
                touches
            });
        }
        let overlapping = self.overlapping(&new);
        for gap in self.0.drain(overlapping.clone()) {
            new = Gap {
                start: new.start.min(gap.start),
                end: new.end.max(gap.end),
                since: new.since.max(gap.since),
            };
        }
        self.0.insert(overlapping.start, new);
        self.limit();
    }

    /// Takes out the keys that a batch sets.
    pub(super) fn cut(&mut self, batch: &KvBatch) {
        if self.0.is_empty() {
            return;
        }
        for key in batch.ops.iter().filter(|op| op.value().is_some()).map(|op| op.key()) {
            let Some(position) = self.position(key) else { continue };
            let gap = &self.0[position];
            let halves = [
                Gap { end: Bytes::copy_from_slice(key), ..gap.clone() },
                Gap { start: key_after(key), ..gap.clone() },
            ];
            self.0.splice(position..=position, halves.into_iter().filter(|half| half.start < half.end));
            self.limit();
        }
    }

    fn position(&self, key: &[u8]) -> Option<usize> {
        let position = self.0.partition_point(|gap| *gap.end <= *key);
        (*self.0.get(position)?.start <= *key).then_some(position)
    }

    fn overlapping(&self, other: &Gap) -> std::ops::Range<usize> {
        self.0.partition_point(|gap| gap.end <= other.start)
            ..self.0.partition_point(|gap| gap.start < other.end)
    }

    /// The pieces of one gap have the same age and go together, so a range that is filled again soon costs its writes nothing.
    fn limit(&mut self) {
        if self.0.len() > GAPS_MAX {
            let oldest = self.0.iter().map(|gap| gap.since).min();
            self.0.retain(|gap| Some(gap.since) != oldest);
        }
    }
}
