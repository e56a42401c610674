//! The cutoffs of causal and majority reads (`docs/decisions/056-cutoffs-of-reads.md`).
//!
//! A write gets its time before it is committed, so a linearizable read can lack writes with earlier times than its own. A change
//! stream from the read's time would lack them too. Therefore the router takes its clock as the read's cutoff, and the catalog and
//! each shard are closed at that time before they are read. Always holds: a read has every write up to the cutoff that it reports.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, HybridClock, LogIndex, NodeId, Result, ShardId, Timestamp};
use catalog::Catalog;
use futures::StreamExt;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use replica::Position;

use super::catalog::{CatalogClient, unanswered};
use super::closed_ahead::ClosedAhead;
use super::members::Roster;
use super::options::RouterOptions;
use super::read_at::SnapshotReads;
use super::retry::is_stale;
use crate::Host;
use crate::context::read_time::{Cutoff, ReadTime};
use crate::context::{OperationContext, ReadMode};
use crate::peer::{PeerReply, PeerRequest, Peers};

/// What a majority read reports if a leader was missing. It is before all writes.
pub const NO_CUTOFF: Timestamp = Timestamp { seconds: 0, counter: 1 };
/// How long one leader may take to close its group, or a node to tell its clock.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a wait for the catalog checks whether its operation has ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Chooses the cutoffs of causal and majority reads.
pub struct Cutoffs {
    pub(super) node: NodeId,
    host: Arc<Host>,
    pub(super) peers: Arc<dyn Peers>,
    pub(super) clock: Arc<HybridClock>,
    pub(super) catalog: Arc<CatalogClient>,
    roster: Arc<Roster>,
    snapshots: Arc<SnapshotReads>,
    /// This node's copy of the catalog has all entries up to this time. Locked while it is raised.
    catalog_closed: tokio::sync::Mutex<Timestamp>,
    /// The same for a time that is still ahead.
    pub closed_ahead: ClosedAhead,
}

impl Cutoffs {
    pub(super) fn new(
        options: &RouterOptions,
        catalog: Arc<CatalogClient>,
        roster: Arc<Roster>,
        snapshots: Arc<SnapshotReads>,
    ) -> Cutoffs {
        Cutoffs {
            node: options.node,
            host: Arc::clone(&options.host),
            peers: Arc::clone(&options.peers),
            clock: Arc::clone(options.host.clock()),
            catalog,
            roster,
            snapshots,
            catalog_closed: Default::default(),
            closed_ahead: ClosedAhead::default(),
        }
    }

    /// Runs a read that changes nothing with a cutoff. A read of primaries does not wait until the catalog is closed. If this node's
    /// copy then turns out to have been incomplete, the reply is given to `discard`, and the read is repeated.
    pub async fn read<T, F: Future<Output = Result<T>>>(
        &self,
        cx: &OperationContext,
        read: impl Fn(OperationContext) -> F,
        discard: impl FnOnce(T),
    ) -> Result<T> {
        if cx.reads.mode != ReadMode::Primary || self.catalog.is_cut_off() {
            return read(self.choose(cx).await?).await;
        }
        self.reach_wanted_time(cx).await?;
        let (time, copy) = (self.clock.now(), self.catalog.copy());
        // A cursor keeps the cutoff that is noted when it is opened.
        cx.offload.note_cutoff(time);
        let close = async { (self.close_catalog(cx, time).await, self.catalog.copy()) };
        let ((cutoff, closed), early) = futures::join!(close, read(cx.with_cutoff(Cutoff::At(time))));
        if cutoff.as_ref().is_ok_and(|cutoff| *cutoff != Cutoff::None) && Arc::ptr_eq(&copy, &closed) {
            return early;
        }
        if let Ok(reply) = early {
            discard(reply);
        }
        read(cx.with_cutoff(cutoff?)).await
    }

    /// The context of a read with its cutoff, up to which this node's copy of the catalog is complete.
    pub fn choose<'a>(&'a self, cx: &'a OperationContext) -> BoxFuture<'a, Result<OperationContext>> {
        Box::pin(async move {
            self.reach_wanted_time(cx).await?;
            Ok(cx.with_cutoff(self.close_catalog(cx, self.clock.now()).await?))
        })
    }

    /// The catalog for a client's read: the current one, or this node's copy if the read may go to secondaries and the catalog's
    /// leader does not answer soon. So a node without a quorum can still list and dump what it has.
    pub async fn catalog_to_read(&self, cx: &OperationContext) -> Result<Arc<Catalog>> {
        if let Cutoff::Wanted(_) = cx.reads.cutoff {
            self.choose(cx).await?;
        }
        if cx.reads.mode == ReadMode::Primary || cx.reads.causal {
            return self.catalog.now().await;
        }
        Ok(self.catalog.if_reachable().await.unwrap_or_else(|| self.catalog.copy()))
    }

    /// Waits until this node's copy of the catalog is complete up to a time, unless the read can do without a cutoff.
    fn close_catalog<'a>(
        &'a self,
        cx: &'a OperationContext,
        time: Timestamp,
    ) -> BoxFuture<'a, Result<Cutoff>> {
        Box::pin(async move {
            let begun = self.clock.monotonic();
            let mut closing = std::pin::pin!(self.catalog.retry(cx, || self.try_close_catalog(cx, time)));
            let cutoff = loop {
                let now = self.clock.monotonic();
                cx.check(now)?;
                let is_late = cx.reads.mode != ReadMode::Primary && now.since(begun) >= ANSWER_TIMEOUT;
                // What a primary returns is linearizable, so it has all that a causal session has seen.
                let needs_cutoff = cx.reads.causal && cx.reads.mode != ReadMode::Primary;
                if !needs_cutoff && (is_late || self.catalog.is_cut_off()) {
                    break Cutoff::None;
                }
                if let Ok(closed) = tokio::time::timeout(CHECK_INTERVAL, &mut closing).await {
                    break closed.map(|()| Cutoff::At(time))?;
                }
            };
            cx.offload.note_cutoff(cutoff.time().unwrap_or(NO_CUTOFF));
            Ok(cutoff)
        })
    }

    /// Advances the clock to a read's `afterClusterTime`. Fails with `InvalidOptions` (72) if that is far ahead of all nodes.
    pub async fn reach_wanted_time(&self, cx: &OperationContext) -> Result<()> {
        let Cutoff::Wanted(time) = cx.reads.cutoff else { return Ok(()) };
        if time <= self.clock.now() || self.clock.admits_client(time) && self.clock.hear(time).await.is_ok() {
            return Ok(());
        }
        // A time in the past opens nothing, but each answer carries its node's clock.
        let timeout = self.answer_timeout(cx);
        let ask = |node| self.peers.call(node, PeerRequest::OpenReadTime(NO_CUTOFF), timeout);
        let mut answers = FuturesUnordered::from_iter(self.roster.other_members().into_iter().map(ask));
        while answers.next().await.is_some() {
            if time <= self.clock.now() {
                return Ok(());
            }
        }
        cx.check(self.clock.monotonic())?;
        let message = format!(
            "readConcern afterClusterTime value must not be greater than the current clusterTime: no node has reached \
             Timestamp({}, {})",
            time.seconds, time.counter
        );
        Err(Error::new(Code::INVALID_OPTIONS, message))
    }

    /// Reads that arrive during one request to the leader share the next one.
    async fn try_close_catalog(&self, cx: &OperationContext, time: Timestamp) -> Result<()> {
        if self.closed_ahead.covers(time) {
            return Ok(());
        }
        let mut closed = self.catalog_closed.lock().await;
        if time <= *closed {
            return Ok(());
        }
        let (replica, now) = (self.catalog.replica(), self.clock.now());
        let stale =
            || Error::new(Code::NOT_WRITABLE_PRIMARY, "this node does not follow a leader of the catalog");
        let (leader, node) = (replica.leader(), replica.leader_node().ok_or_else(stale)?);
        let close = async {
            let at_once = node != self.node;
            let index =
                match OptionFuture::from(at_once.then(|| self.close_by_positions(cx, node, now, false)))
                    .await
                    .flatten()
                {
                    Some(index) => index,
                    None => self.close_on(cx, node, replica.shard(), now).await?,
                };
            tokio::time::timeout(ANSWER_TIMEOUT, replica.applied(index)).await.map_err(|_| stale())?;
            if replica.applied_index() >= index { Ok(()) } else { Err(stale()) }
        };
        tokio::select! {
            biased;
            outcome = close => outcome.map(|()| *closed = now),
            () = replica.leader_changed(leader) => Err(stale()),
        }
    }

    /// Closes the catalog with one request to each voter. `None` if their answers prove nothing, as during a change of the voters.
    /// A time that `is_ahead` is only promised.
    pub(super) async fn close_by_positions(
        &self,
        cx: &OperationContext,
        leader: NodeId,
        time: Timestamp,
        is_ahead: bool,
    ) -> Option<LogIndex> {
        let ask = |node| async move {
            let request = match (node == self.node, is_ahead) {
                (true, true) => return (node, self.catalog.replica().position_before(time).await.ok()),
                (true, false) => return (node, self.catalog.replica().position_after(time).await.ok()),
                (false, true) => PeerRequest::CatalogPromise(time),
                (false, false) => PeerRequest::CatalogPosition(time),
            };
            match self.peers.call(node, request, self.answer_timeout(cx)).await {
                Ok(PeerReply::Position(position)) => (node, Some(position)),
                _ => (node, None),
            }
        };
        let mut answers = FuturesUnordered::from_iter(self.catalog.voters().into_iter().map(ask));
        let mut positions = Vec::new();
        while let Some((node, position)) = answers.next().await {
            if node == leader && position.as_ref().is_none_or(|position| position.voters.is_empty()) {
                // The others could prove nothing, and one of them may hang.
                return None;
            }
            positions.extend(position.map(|position| (node, position)));
            if let Some(index) = Position::closed_index(&positions) {
                return Some(index);
            }
        }
        None
    }

    /// Closes a group whose leader is on `node`. A replica that has applied the returned index has all entries up to the time.
    pub async fn close_on(
        &self,
        cx: &OperationContext,
        node: NodeId,
        shard: ShardId,
        time: Timestamp,
    ) -> Result<LogIndex> {
        let (at, timeout) = (ReadTime::new(time, Vec::new()), self.answer_timeout(cx));
        if node == self.node {
            let late = |_| {
                Error::new(Code::NOT_WRITABLE_PRIMARY, format!("the primary of {shard} reaches no majority"))
            };
            let replica = self.host.shard(shard).filter(|_| cx.reads.mode == ReadMode::Primary);
            let close = async {
                match replica {
                    // No secondary waits for the commit index.
                    Some(replica) => {
                        replica
                            .close_for(
                                time,
                                cx.reads.cutoff_from.filter(|_| cx.reads.cutoff.time() >= Some(time)),
                            )
                            .await
                    }
                    None => self.snapshots.close_for_peer(shard, &at).await.map_err(unanswered),
                }
            };
            return tokio::time::timeout(timeout, close).await.map_err(late)?;
        }
        match self.peers.call(node, PeerRequest::CloseShard { shard, at }, timeout).await.map_err(unanswered)
        {
            Ok(PeerReply::Index(index)) => Ok(index),
            Ok(other) => Err(Error::new(
                Code::INTERNAL_ERROR,
                format!("{} sent an unexpected reply: {other:?}", self.catalog.copy().name_of(node)),
            )),
            // The read itself was not sent, so it has lost no connection.
            Err(error) if is_stale(&error) => Err(Error::new(Code::HOST_UNREACHABLE, error.message)),
            Err(error) => Err(error),
        }
    }

    fn answer_timeout(&self, cx: &OperationContext) -> Duration {
        Duration::from_millis(cx.time_left_ms(&self.clock)).min(ANSWER_TIMEOUT)
    }
}
