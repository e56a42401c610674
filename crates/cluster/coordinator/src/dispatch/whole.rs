//! Lets a read without a snapshot see each transaction whole or not at all (`docs/decisions/160-whole-reads.md`).
//!
//! The read is watched ([`Overlap`]), and is repeated in a snapshot if it may be torn. While that happens to many reads of a
//! collection, they begin in one. Always holds: the scores affect only speed.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::versions::Feature;
use base::{CollectionId, MonoTime, Result};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::ReadMode;
use cluster::context::overlap::{Overlap, Shape};
use cluster::context::read_time::{ReadAt, ReadTime};
use futures::FutureExt;
use futures::future::BoxFuture;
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

/// Whether a read needs watching, and has none yet.
#[inline]
pub(crate) fn is_unwatched(cx: &OperationContext) -> bool {
    cx.overlap.is_none() && matches!(cx.at, ReadAt::Now)
}

/// The snapshot that a part of a long join must read from now on, unless it does so already.
#[inline]
pub(crate) fn needed_reserve(cx: &OperationContext) -> Option<ReadAt> {
    let reserve = cx.overlap.as_ref().filter(|_| matches!(cx.at, ReadAt::Now))?.needed_reserve()?;
    Some(ReadAt::Time(Arc::clone(reserve)))
}

impl Dispatcher {
    /// For an attempt that has begun at this time.
    pub(crate) fn watch(&self, began: MonoTime, shape: Shape) -> Arc<Overlap> {
        let is_mistaken = self.cluster().host.has_bug(Bug::JoinOverlapIgnored);
        Arc::new(Overlap::new(began, if is_mistaken { Shape::Exchange } else { shape }))
    }

    /// Whether a read should begin in a snapshot.
    pub(crate) fn expects_overlap(&self, readers: Readers) -> bool {
        self.scores.lock().get(&readers) >= Some(&SNAPSHOT_SCORE_MIN)
    }

    /// Whether a read may take a snapshot, which needs the primaries. One that may use secondaries rather does without.
    pub(crate) fn may_take_snapshot<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a CollectionRecord,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move { cx.reads.mode == ReadMode::Primary || self.client.catch_up(cx, record).await })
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
    pub(crate) async fn snapshot_for_join(&self, cx: &OperationContext) -> Result<Arc<ReadTime>> {
        self.read_times.choose_for_join(cx).boxed().await.map_err(without_snapshot)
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
        let mut in_snapshot =
            is_wide && self.expects_overlap(readers) && self.may_take_snapshot(cx, &record).await;
        loop {
            let at = if in_snapshot { self.snapshot(cx, &record).await? } else { ReadAt::Now };
            let overlap = self.watch(self.cluster().clock.monotonic(), Shape::Exchange);
            let watched =
                Box::new(OperationContext { at, overlap: Some(Arc::clone(&overlap)), ..cx.clone() });
            let replies = self.scatter(&watched, request.clone(), operation).boxed().await;
            let replies = if in_snapshot { replies.map_err(without_snapshot) } else { replies }?;
            let is_one_view = !is_wide && matches!(&replies[..], [only] if only.target.others.is_empty());
            if is_one_view
                || !self.judge(readers, overlap.may_be_torn())
                || in_snapshot
                || !self.may_take_snapshot(cx, &record).await
            {
                return Ok(replies);
            }
            in_snapshot = true;
        }
    }
}
