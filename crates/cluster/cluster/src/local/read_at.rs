//! Reads of shards and of the catalog at a time in the past (`docs/decisions/026-snapshot-reads.md`).
//!
//! Always holds: a read at a time returns exactly the entries up to it, or fails with `SnapshotUnavailable` (246) or
//! `SnapshotTooOld` (239).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::limits::READ_TIME_IDLE_MS_MAX;
use base::{Code, Error, HybridClock, LogIndex, NodeId, Result, ShardId, Timestamp};
use catalog::{Catalog, ReplicaPlacement};
use futures::FutureExt;
use parking_lot::Mutex;
use query::state::ShardState;
use query::transaction::TransactionId;
use replica::bugs::Bug;
use replica::{Lifetime, ReadView, ReplicaHandle, StateMachine};

use super::catalog::{CatalogClient, unanswered};
use super::options::RouterOptions;
use super::replicas::{LocalReplicas, not_here, refused};
use crate::context::read_time::ReadTime;
use crate::context::transaction::WriteBuffer;
use crate::peer::{PeerFailure, PeerReply, PeerRequest, Peers};
use crate::{Host, OperationContext};

/// How long a read waits until a replica has applied the entries up to its time. After that, another one is tried.
const CATCH_UP_MS_MAX: u64 = 1_000;

/// Reads this node's replicas at a time in the past.
pub struct SnapshotReads {
    node: NodeId,
    host: Arc<Host>,
    peers: Arc<dyn Peers>,
    clock: Arc<HybridClock>,
    catalog: Arc<CatalogClient>,
    replicas: Arc<LocalReplicas>,
    /// When this node has noticed that a shard was replaced. No later snapshot reads it.
    replaced: Mutex<BTreeMap<ShardId, Timestamp>>,
}

impl SnapshotReads {
    pub(super) fn new(
        options: &RouterOptions,
        catalog: Arc<CatalogClient>,
        replicas: Arc<LocalReplicas>,
    ) -> SnapshotReads {
        SnapshotReads {
            node: options.node,
            host: Arc::clone(&options.host),
            peers: Arc::clone(&options.peers),
            clock: Arc::clone(options.host.clock()),
            catalog,
            replicas,
            replaced: Mutex::default(),
        }
    }

    /// Opens a read time on this node, for any router.
    pub fn open_read_time(&self, time: Timestamp, lifetime: Lifetime) -> PeerReply {
        let is_opened = self.host.open_read_time(time, lifetime);
        if is_opened && self.clock.promise(time) {
            let catalog = self.host.catalog();
            return catalog
                .map_or(PeerReply::Promised, |catalog| PeerReply::PromisedAfter(catalog.appended_index()));
        }
        PeerReply::Opened(is_opened)
    }

    /// The state of this node's replica at a time. Fails as stale if the shard has no primary now.
    pub async fn read_at<M: StateMachine>(
        &self,
        cx: &OperationContext,
        replica: &ReplicaHandle<M>,
        at: &ReadTime,
    ) -> Result<ReadView<M::State>> {
        let at = &*at.as_known();
        if at.is_confirmed_by_all()
            && let Some(kept) = replica.kept_at(at.time)
        {
            return Ok(kept);
        }
        let index = match at.writes.as_ref().and_then(|writes| self.closed_index(writes, replica.shard())) {
            Some(index) => index,
            None if self.replicas.is_leader(replica) => close(replica, at).await?,
            None => self.ask_to_close(cx, replica, at).await?,
        };
        let limit = || Duration::from_millis(cx.time_left_ms(&self.clock).min(CATCH_UP_MS_MAX));
        if replica.applied_index() < index
            && tokio::time::timeout(limit(), replica.applied(index)).await.is_err()
        {
            let message = format!(
                "the replica of {} on {} is behind the snapshot",
                replica.shard(),
                self.catalog.copy().name_of(self.node)
            );
            return Err(Error::new(Code::STALE_CONFIG, message));
        }
        let read = replica.read_at(at.time).await?;
        read.ok_or_else(|| self.not_kept(at.time, &format!("{} has changed since", replica.shard())))
    }

    fn closed_index(&self, writes: &WriteBuffer, shard: ShardId) -> Option<LogIndex> {
        writes
            .closed_index(shard)
            .map(|index| if self.host.has_bug(Bug::LaggingReplicaRead) { LogIndex(0) } else { index })
    }

    async fn ask_to_close<M: StateMachine>(
        &self,
        cx: &OperationContext,
        replica: &ReplicaHandle<M>,
        at: &ReadTime,
    ) -> Result<LogIndex> {
        let primary = replica.leader_node().ok_or_else(|| {
            Error::new(Code::NOT_WRITABLE_PRIMARY, format!("{} has no primary right now", replica.shard()))
        })?;
        let request = PeerRequest::CloseShard { shard: replica.shard(), at: at.clone() };
        let timeout = Duration::from_millis(cx.time_left_ms(&self.clock));
        match self.peers.call(primary, request, timeout).await.map_err(unanswered)? {
            PeerReply::Index(index) => Ok(index),
            other => Err(self.unexpected(primary, &other)),
        }
    }

    /// Closes a shard, or the catalog, for a read on another node. Fails as stale if this node's replica does not lead.
    pub async fn close_for_peer(&self, shard: ShardId, at: &ReadTime) -> Result<LogIndex, PeerFailure> {
        if shard == CATALOG_SHARD {
            return self.close_replica(&self.catalog.replica(), at).await;
        }
        let replica = self.host.shard(shard).ok_or_else(|| not_here(shard))?;
        self.close_replica(&replica, at).await
    }

    async fn close_replica<M: StateMachine>(
        &self,
        replica: &ReplicaHandle<M>,
        at: &ReadTime,
    ) -> Result<LogIndex, PeerFailure> {
        self.replicas.check_leads(replica)?;
        let index = close(replica, at).await.map_err(|error| refused(replica, self.node, error))?;
        // The caller waits until its replica has applied this index. The catalog's leader announces every commit at once.
        if replica.shard() != CATALOG_SHARD {
            replica.announce_commit();
        }
        Ok(index)
    }

    /// What an anchor had committed at a time, and not forgotten yet. Makes one attempt.
    pub async fn committed_at(
        &self,
        cx: &OperationContext,
        anchor: ShardId,
        at: &ReadTime,
    ) -> Result<Vec<(TransactionId, Timestamp)>> {
        let first = || Some(self.catalog.copy().placement(anchor)?.1.replicas.first()?.node);
        let node = self.replicas.known_primary(anchor).or_else(first).unwrap_or(self.node);
        if node == self.node {
            return self.committed_here(cx, anchor, at).await;
        }
        let request = PeerRequest::CommittedAt(anchor, at.as_known().into_owned());
        let timeout = Duration::from_millis(cx.time_left_ms(&self.clock));
        match self.peers.call(node, request, timeout).await.map_err(unanswered)? {
            PeerReply::Committed(committed) => Ok(committed),
            other => Err(self.unexpected(node, &other)),
        }
    }

    /// The same from this node's replica.
    pub async fn committed_here(
        &self,
        cx: &OperationContext,
        anchor: ShardId,
        at: &ReadTime,
    ) -> Result<Vec<(TransactionId, Timestamp)>> {
        let replica = self.host.shard(anchor).ok_or_else(|| unanswered(not_here(anchor)))?;
        match self.read_at(cx, &replica, at).await?.1 {
            state if state.serves() => {
                Ok(state.committed.iter().map(|known| (known.id, known.time)).collect())
            }
            _ => Err(self.not_kept(at.time, &format!("{anchor} did not serve then"))),
        }
    }

    fn unexpected(&self, node: NodeId, reply: &PeerReply) -> Error {
        let message = format!("{} sent an unexpected reply: {reply:?}", self.catalog.copy().name_of(node));
        Error::new(Code::INTERNAL_ERROR, message)
    }

    /// The catalog at a time.
    pub async fn catalog_at<'t>(&self, cx: &OperationContext, at: &'t ReadTime) -> Result<&'t Arc<Catalog>> {
        let attempt = || async move { Ok(self.read_at(cx, &self.catalog.replica(), at).await?.1) };
        at.catalog.get_or_try_init(|| self.catalog.retry(cx, attempt).boxed()).await
    }

    /// Whether a snapshot from before a reshard may still read this node's replica of a shard that was replaced. It does not
    /// hold up a drain or an erasure, and gives way to a lack of disk space.
    pub fn needs_replaced(&self, shard: ShardId) -> bool {
        let (Some(replica), catalog) = (self.host.shard(shard), self.catalog.copy()) else { return false };
        let replaced_by = {
            let mut replaced = self.replaced.lock();
            replaced.retain(|shard, _| self.host.shard(*shard).is_some());
            *replaced.entry(shard).or_insert_with(|| self.clock.now())
        };
        let is_read = |(time, state): &(Timestamp, Arc<ShardState>)| {
            (state.serves() || state.is_sealed_source() && *time < replaced_by)
                && !catalog.forgotten().refuses_snapshot(state.collection, *time)
        };
        // The others wait for its primary, which archives its log.
        let stays = |own: &ReplicaPlacement| catalog.node(own.node).is_some_and(|node| node.takes_replicas());
        // The target of an aborted reshard may be complete, and is never sealed.
        replica.state().sealed
            && replica.snapshots_in_use().iter().any(is_read)
            && catalog.placement(shard).is_some_and(|(_, placement)| placement.replicas.iter().all(stays))
            && self.host.disk().allows(storage::Purpose::Background)
    }

    /// The error if a state is not there any more, or never was.
    pub fn not_kept(&self, time: Timestamp, reason: &str) -> Error {
        let age_ms = self.clock.now().millis().saturating_sub(time.millis());
        let is_old = u64::try_from(age_ms).is_ok_and(|age_ms| age_ms > READ_TIME_IDLE_MS_MAX);
        let message = format!(
            "The snapshot at Timestamp({}, {}) is not available: {reason}. Read at a new snapshot, without atClusterTime.",
            time.seconds, time.counter
        );
        Error::new(if is_old { Code::SNAPSHOT_TOO_OLD } else { Code::SNAPSHOT_UNAVAILABLE }, message)
    }
}

/// Closes a shard at a time. Fails with `SnapshotUnavailable` (246) if acknowledged writes may be missing at that time.
async fn close<M: StateMachine>(replica: &ReplicaHandle<M>, at: &ReadTime) -> Result<LogIndex> {
    let index = replica.close_at(at.time, at.promised.as_deref().unwrap_or_default()).await?;
    if at.is_confirmed_by_all()
        || replica.covers(at.time, &at.unconfirmed(replica.membership().nodes.values()))
        || replica.is_unchanged_since(at.time).await?
    {
        return Ok(index);
    }
    let message = format!(
        "The snapshot may lack writes of {}, because most of its replicas did not answer when it was chosen. Try again.",
        replica.shard()
    );
    Err(Error::new(Code::SNAPSHOT_UNAVAILABLE, message))
}
