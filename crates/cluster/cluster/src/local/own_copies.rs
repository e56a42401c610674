//! Whether this node's copies have the snapshot of a transaction (`docs/decisions/158-transactions-on-the-router.md`).
//!
//! Always holds: no statement waits for a report. Until a copy is known to have a snapshot, the transaction's statements go to the primary.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::time::Duration;

use base::versions::Feature;
use base::{BootId, LogIndex, NodeId, ShardId, Timestamp};
use futures::future::join_all;
use parking_lot::Mutex;
use replica::EntryId;
use replica::activity::ClosedFor;
use replica::bugs::Bug;
use replica::spawn::Spawner;

use super::catalog::CatalogClient;
use super::members::Roster;
use super::options::RouterOptions;
use super::reports::Reports;
use super::resolve::ShardRef;
use crate::context::read_time::ReadTime;
use crate::context::transaction::WriteBuffer;
use crate::peer::{PeerReply, PeerRequest, Peers, ReportReply, ReportRequest};
use crate::{Host, OperationContext, ShardHandle};

/// Up to this many copies are searched for a unique key. For more, a call to the key directory is cheaper.
pub const SEARCHED_COPIES_MAX: usize = 32;
/// For so many snapshots after a transaction that reports would have served, the nodes are asked for them.
const ROUNDS_PER_USE: u32 = 16;
/// How long a node waits for its entries, in addition to two round trips. A shard that takes longer is not closed.
const HOLD: Duration = Duration::from_millis(50);
/// How long a node may take to answer, after that.
const ANSWER_MAX: Duration = Duration::from_millis(500);

/// Lets transactions use this node's followers.
pub struct OwnCopies {
    node: NodeId,
    host: Arc<Host>,
    peers: Arc<dyn Peers>,
    spawner: Arc<dyn Spawner>,
    catalog: Arc<CatalogClient>,
    roster: Arc<Roster>,
    reports: Mutex<Reports>,
    /// What is left of [`ROUNDS_PER_USE`].
    rounds_left: AtomicU32,
    /// The latest time for which the nodes were asked.
    asked: AtomicU64,
}

impl OwnCopies {
    pub(super) fn new(
        options: &RouterOptions,
        catalog: Arc<CatalogClient>,
        roster: Arc<Roster>,
    ) -> OwnCopies {
        OwnCopies {
            node: options.node,
            host: Arc::clone(&options.host),
            peers: Arc::clone(&options.peers),
            spawner: Arc::clone(&options.spawner),
            catalog,
            roster,
            reports: Mutex::default(),
            rounds_left: AtomicU32::new(0),
            asked: AtomicU64::new(0),
        }
    }

    /// Whether a client's transaction can use this node's follower of a shard without waiting.
    pub fn has_snapshot(&self, cx: &OperationContext, shard_ref: &ShardRef) -> bool {
        let Some((at, writes)) = cx.at.chosen().zip(cx.at.writes()) else { return false };
        let (collection, shard) = (shard_ref.record.id, shard_ref.shard);
        if !writes.may_use_copy(collection, shard) {
            return false;
        }
        let Some(replica) = self.host.shard(shard).filter(|replica| !replica.is_stopped()) else {
            return false;
        };
        if writes.closed_index(shard).is_none_or(|index| {
            replica.applied_index() < index && !self.host.has_bug(Bug::LaggingReplicaRead)
        }) {
            let Some(index) = self.closed_index(&replica, at) else { return false };
            writes.note_closed(shard, index);
        }
        // The outcome of a large transaction may take minutes.
        replica.state_at(at.time).is_some_and(|then| then.staged.is_empty())
    }

    /// An index that a follower has applied, and that no entry up to a time follows.
    fn closed_index(&self, replica: &ShardHandle, at: &ReadTime) -> Option<LogIndex> {
        if replica.leader_node() == Some(self.node) || !at.is_confirmed_by_all() {
            return None;
        }
        let by_reports = || {
            let (reports, bug) = (self.reports.lock(), self.host.injected_bug());
            let closed = reports.closed(replica.shard(), ClosedFor::Entries, Timestamp::default(), bug)?;
            (closed.time >= at.time && closed.applied <= replica.applied_index()).then_some(closed.applied)
        };
        // A state is kept only when the replica has applied all entries up to its time.
        replica.kept_at(at.time).map(|_| replica.applied_index()).or_else(by_reports)
    }

    /// Lets this node's follower apply what the primary has applied.
    pub fn learn_commit(&self, shard: ShardId, entry: EntryId) {
        self.host.with_shard(shard, |replica| replica.learn_commit(entry));
    }

    /// Counts a transaction whose commit begins. Reports pay if they take no more calls than its first statements in the shards that this node follows.
    pub fn note_transaction(&self, at: &ReadTime) {
        let used = at.writes.iter().flat_map(|writes| writes.closed_shards());
        let followed = used.filter(|shard| self.host.with_shard(*shard, |_| ()).is_some()).count();
        if followed >= self.others(at).count().max(2) {
            self.rounds_left.store(ROUNDS_PER_USE, Ordering::Relaxed);
        }
    }

    /// Decides whether a new transaction may use the copies. If it pays, asks the nodes for the reports that close their shards at its time.
    pub fn begin_transaction(self: &Arc<Self>, at: &ReadTime, writes: &WriteBuffer) {
        if !self.host.has_spare_cache() {
            return writes.prefer_primaries();
        }
        let time = at.time;
        let is_due = self.rounds_left.load(Ordering::Relaxed) > 0
            && at.is_confirmed_by_all()
            && self.catalog.version().has(Feature::WritesOnCopies)
            && self.asked.fetch_max(time.to_u64(), Ordering::Relaxed) < time.to_u64();
        if !is_due {
            return;
        }
        self.rounds_left.update(Ordering::Relaxed, Ordering::Relaxed, |left| left.saturating_sub(1));
        let (copies, others) = (Arc::clone(self), Vec::from_iter(self.others(at)));
        self.spawner.spawn(Box::pin(async move {
            copies.report_here(time, &others);
            join_all(others.iter().map(|node| copies.ask(*node, time))).await;
        }));
    }

    /// The other nodes that have promised a time.
    fn others(&self, at: &ReadTime) -> impl Iterator<Item = NodeId> {
        at.promised.iter().flatten().copied().filter(|node| *node != self.node)
    }

    /// Adds this node's own report, and forgets those of nodes that are no longer asked.
    fn report_here(&self, time: Timestamp, others: &[NodeId]) {
        let mut reports = self.reports.lock();
        reports.0.retain(|node, _| *node == self.node || others.contains(node));
        let since = reports.since(self.node).map(|(_, number)| number);
        let report = self.host.activity().report(self.host.clock(), since, self.host.injected_bug());
        reports.adopt(self.node, time, ReportReply { boot: BootId(0), report });
    }

    async fn ask(&self, node: NodeId, time: Timestamp) {
        let (since, hold) = (self.reports.lock().since(node), HOLD + 2 * self.peers.round_trip(node));
        let hold_ms = u32::try_from(hold.as_millis()).unwrap_or(u32::MAX);
        let request = ReportRequest { since, hold_ms, collections: None, applied_until: Some(time) };
        let reply = self.roster.ask_within(node, PeerRequest::Report(request), hold + ANSWER_MAX).await;
        let Ok(PeerReply::Report(reply)) = reply else { return };
        for (shard, standing) in &reply.report.standings {
            if let Some(offer) = &standing.offer {
                self.learn_commit(*shard, EntryId { term: standing.term, index: offer.applied });
            }
        }
        let mut reports = self.reports.lock();
        // If the node was forgotten meanwhile, a late answer may have brought back an older state.
        if reports.since(node).map(|(_, number)| number) >= since.map(|(_, number)| number)
            || reply.report.is_whole
        {
            reports.adopt(node, time, *reply);
        }
    }
}
