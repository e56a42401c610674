//! Finds the keys of the documents that sort first, so that only those are fetched (late materialization).
//!
//! Always holds: rows rank as in `Sort`, by their sort keys and then by their own keys. So the order of the segments does not matter.

use std::collections::BinaryHeap;
use std::sync::Arc;

use base::Reservation;
use bytes::Bytes;
use document::batch::Batch;
use document::pipeline::operator::Context;
use document::sort::SortSpec;
use segments::{KeyReader, Result};

use super::plan::ColumnPlan;
use super::segment::{Matches, SegmentScan};
use crate::execute::context::ShardContext;
use crate::position::{Bookmark, Rank};

/// A top-k search over the columns of several segments.
pub(super) struct Best {
    scans: Vec<SegmentScan>,
    sort: Arc<SortSpec>,
    keep: usize,
    winners: BinaryHeap<Rank>,
    memory: Reservation,
}

impl Best {
    pub(super) fn new(scans: Vec<SegmentScan>, sort: Arc<SortSpec>, keep: usize, cx: &ShardContext) -> Best {
        Best { scans, sort, keep, winners: BinaryHeap::new(), memory: cx.eval().memory.clone() }
    }

    /// Ranks the next block. After the last one, returns the keys of the winners in ascending order.
    pub(super) fn advance(&mut self, cx: &mut ShardContext, plan: &ColumnPlan) -> Result<Option<Vec<Bytes>>> {
        let Some(scan) = self.scans.last_mut() else {
            let mut keys = Vec::from_iter(self.winners.drain().map(|rank| rank.document_key));
            keys.sort();
            return Ok(Some(keys));
        };
        if let Some(matches) = scan.advance(cx, plan)? {
            let keys = scan.segment.keys()?;
            self.rank(&matches, keys, cx)?;
        }
        self.scans.pop_if(|scan| scan.rest.is_empty());
        Ok(None)
    }

    fn rank(&mut self, matches: &Matches, mut keys: KeyReader, cx: &ShardContext) -> Result<()> {
        let mut batch = Batch::of_stored(Arc::clone(&matches.block), matches.rows.iter().copied());
        // Rows that an earlier read has returned must displace no others.
        let keep = if cx.request.after.0 == Bookmark::Start { self.keep } else { usize::MAX };
        while !batch.is_empty() {
            let last_key = self.last().map(|last| &last.sort_key[..]);
            self.sort.keep_best(&mut batch, keep, last_key, cx.request.collation());
            let written = batch.take_written();
            cx.eval().step(written.len())?;
            for row in 0..written.len() {
                let mut sort_key = cx.request.sort_key(&self.sort, written.row(row).as_doc())?;
                let key = keys.key(matches.first + matches.rows[written.origin(row)])?;
                cx.request.extend_for_ties(&mut sort_key, written.row(row).as_doc(), key);
                if self
                    .last()
                    .is_none_or(|last| (&sort_key[..], key) < (&last.sort_key[..], &last.document_key[..]))
                {
                    self.add(
                        Rank { sort_key: sort_key.into(), document_key: Bytes::copy_from_slice(key) },
                        cx,
                    )?;
                }
            }
        }
        Ok(())
    }

    /// The rank that a row must beat.
    fn last(&self) -> Option<&Rank> {
        self.winners.peek().filter(|_| self.winners.len() >= self.keep)
    }

    fn add(&mut self, rank: Rank, cx: &ShardContext) -> Result<()> {
        if matches!(&cx.request.after.0, Bookmark::Sort(returned) if rank <= *returned) {
            return Ok(());
        }
        let bytes = |rank: &Rank| size_of::<Rank>() + rank.sort_key.len() + rank.document_key.len();
        let used = self.memory.used() + bytes(&rank);
        self.winners.push(rank);
        let loser = (self.winners.len() > self.keep).then(|| self.winners.pop()).flatten();
        Ok(self.memory.set(used - loser.as_ref().map_or(0, bytes))?)
    }
}
