//! The documents that may be among the best of a search, each with a score that it cannot exceed (`plan::search`).
//!
//! Always holds: an entry without a payload, as earlier releases have written, has an infinite bound.

use std::collections::BinaryHeap;
use std::sync::Arc;

use base::Reservation;
use indexing::search::ScoreBounds;

use crate::encoding::{self, IndexEntry};

/// More than the errors of rounding in a sum of scores.
const MARGIN: f64 = 1.000_01;

/// The documents that a ranked search may return, with upper bounds of their scores.
pub(crate) struct Candidates {
    scores: Arc<dyn ScoreBounds>,
    /// The keys of the documents, without their tag.
    ids: Vec<u8>,
    /// The bound of each entry, and where its id starts and ends.
    entries: Vec<(f32, usize, usize)>,
    /// The same for the documents that were not taken yet. The bits of numbers that are not negative have their order.
    best: BinaryHeap<(u32, usize, usize)>,
    memory: Reservation,
}

impl Candidates {
    pub(super) fn new(scores: Arc<dyn ScoreBounds>, memory: Reservation) -> Candidates {
        Candidates { scores, ids: Vec::new(), entries: Vec::new(), best: BinaryHeap::new(), memory }
    }

    /// Adds an entry. Fails with `ExceededMemoryLimit` (146).
    pub(crate) fn add(&mut self, entry: IndexEntry<'_>) -> base::Result<()> {
        let bound = self.scores.of_entry(entry.payload);
        let start = self.ids.len();
        self.ids.extend_from_slice(entry.id);
        self.entries.push((
            bound.filter(|bound| *bound >= 0.0).unwrap_or(f32::INFINITY).abs(),
            start,
            self.ids.len(),
        ));
        if self.entries.len().is_multiple_of(256) {
            self.memory
                .set(self.ids.capacity() + 2 * self.entries.capacity() * size_of::<(f32, usize, usize)>())?;
        }
        Ok(())
    }

    /// Orders the entries that were added, so that their documents can be taken.
    pub(crate) fn order(&mut self) {
        let (ids, mut entries) = (&self.ids, std::mem::take(&mut self.entries));
        let id = |(_, start, end): &(f32, usize, usize)| &ids[*start..*end];
        // The entries of each term are in this order already.
        entries.sort_by_key(id);
        let sum = |same: &[(f32, usize, usize)]| {
            let bound = same.iter().map(|(bound, ..)| f64::from(*bound)).sum::<f64>() * MARGIN;
            ((bound as f32).next_up().to_bits(), same[0].1, same[0].2)
        };
        self.best = entries.chunk_by(|a, b| id(a) == id(b)).map(sum).collect();
    }

    /// The highest bound of a document that was not taken.
    pub(crate) fn highest(&self) -> Option<f64> {
        self.best.peek().map(|(bits, ..)| f64::from(f32::from_bits(*bits)))
    }

    /// The key of the document with that bound.
    pub(crate) fn take(&mut self) -> Option<Vec<u8>> {
        let (_, start, end) = self.best.pop()?;
        Some([&[encoding::TAG_DOCUMENT], &self.ids[start..end]].concat())
    }
}
