//! Lets a read without a snapshot see each transaction whole or not at all (`docs/decisions/160-whole-reads.md`).
//!
//! The read is watched ([`Overlap`]), and is repeated in a snapshot if it may be torn. While that happens to many reads of a
//! collection, they begin in one. Always holds: the scores affect only speed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::versions::Feature;
use base::{CollectionId, Result};
use cluster::OperationContext;
use cluster::command::ReadMode;
use cluster::context::overlap::{Overlap, Shape};
use cluster::context::read_time::ReadAt;
use futures::FutureExt;
use parking_lot::Mutex;
use replica::bugs::Bug;

use super::{Dispatcher, MakeOperation, Reply, without_snapshot};
use crate::route::Request;

/// An overlap adds this to a score, and each other read takes one away. A repetition costs two round trips and the work of the read, and a
/// snapshot one round trip. So snapshots pay from about one overlap in four reads.
const OVERLAP_POINTS: u8 = 3;
const SNAPSHOT_SCORE_MIN: u8 = 2 * OVERLAP_POINTS;
const SCORE_MAX: u8 = 4 * OVERLAP_POINTS;
/// At this number, all scores are discarded, and with them those of dropped collections.
const SCORES_MAX: usize = 4_096;

/// Reads that are likely to fare alike: those of one shape that begin in one collection.
pub(crate) type Readers = (CollectionId, Shape);

/// How often reads have overlapped transactions lately.
pub(super) type Scores = Mutex<BTreeMap<Readers, u8>>;

/// Whether a read needs watching, and has none yet. A secondary may lack a transaction that was committed long before.
#[inline]
pub(crate) fn is_unwatched(cx: &OperationContext) -> bool {
    let prefers_primary = matches!(cx.reads.mode, ReadMode::Primary | ReadMode::PrimaryPreferred);
    prefers_primary && cx.overlap.is_none() && matches!(cx.at, ReadAt::Now)
}

impl Dispatcher {
    /// For an attempt that begins now.
    pub(crate) fn watch(&self, shape: Shape) -> Arc<Overlap> {
        let is_mistaken = self.cluster().host.has_bug(Bug::JoinOverlapIgnored);
        Arc::new(Overlap::new(
            self.cluster().clock.monotonic(),
            if is_mistaken { Shape::Exchange } else { shape },
        ))
    }

    /// Whether a read should begin in a snapshot. Not one that must also work without a primary.
    pub(crate) fn expects_overlap(&self, cx: &OperationContext, readers: Readers) -> bool {
        cx.reads.mode == ReadMode::Primary && self.scores.lock().get(&readers) >= Some(&SNAPSHOT_SCORE_MIN)
    }

    /// Counts an attempt. Returns whether it needs a snapshot.
    pub(crate) fn judge(&self, readers: Readers, has_overlapped: bool) -> bool {
        let (cluster, mut scores) = (self.cluster(), self.scores.lock());
        if has_overlapped
            && cluster.catalog.has(Feature::HiddenSnapshots)
            && !(readers.1 == Shape::Exchange && cluster.host.has_bug(Bug::OverlapIgnored))
        {
            if scores.len() >= SCORES_MAX {
                scores.clear();
            }
            let score = scores.entry(readers).or_default();
            *score = (*score + OVERLAP_POINTS).min(SCORE_MAX);
            return true;
        }
        if let Some(score) = scores.remove(&readers).filter(|score| *score > 1) {
            scores.insert(readers, score - 1);
        }
        false
    }

    /// A snapshot of all collections, of which the client knows nothing. Fails as stale if there is none right now.
    pub(crate) async fn snapshot_for_join(&self, cx: &OperationContext) -> Result<ReadAt> {
        self.read_times.choose_for_join(cx).boxed().await.map(ReadAt::Time).map_err(without_snapshot)
    }

    /// [`Dispatcher::scatter`] for a read of documents, whose replies show each transaction whole or not at all.
    pub(crate) async fn scatter_whole(
        &self,
        cx: &OperationContext,
        request: Request,
        operation: MakeOperation<'_>,
    ) -> Result<Vec<Reply>> {
        let is_wide =
            request.shards.len() > 1 && request.keys.as_ref().is_none_or(|keys| keys.keys.len() > 1);
        // The shard of a value of a placement key may send the read to all shards.
        if !is_unwatched(cx) || !is_wide && request.placed.is_none() {
            return self.scatter(cx, request, operation).await;
        }
        let (record, readers) = (Arc::clone(request.record()), (request.record().id, Shape::Exchange));
        let mut in_snapshot = is_wide && self.expects_overlap(cx, readers);
        loop {
            let at = if in_snapshot { self.snapshot(cx, &record).await? } else { ReadAt::Now };
            let overlap = self.watch(Shape::Exchange);
            let cx = Box::new(OperationContext { at, overlap: Some(Arc::clone(&overlap)), ..cx.clone() });
            let replies = self.scatter(&cx, request.clone(), operation).boxed().await;
            let replies = if in_snapshot { replies.map_err(without_snapshot) } else { replies }?;
            let is_one_view = !is_wide && matches!(&replies[..], [only] if only.target.others.is_empty());
            if is_one_view || !self.judge(readers, overlap.may_be_torn()) || in_snapshot {
                return Ok(replies);
            }
            in_snapshot = true;
        }
    }
}
