//! Reads of shards and of the catalog at a time in the past (`docs/decisions/026-snapshot-reads.md`).
//!
//! Always holds: a read at a time returns exactly the entries up to it, or fails with `SnapshotUnavailable` (246) or
//! `SnapshotTooOld` (239).

use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::limits::READ_TIME_IDLE_MS_MAX;
use base::versions::Feature;
use base::{Code, Error, LogIndex, Namespace, Result, ShardId, Timestamp};
use catalog::{Catalog, CollectionRecord, CollectionState};
use futures::FutureExt;
use replica::bugs::Bug;
use replica::{Lifetime, ReadView, ReplicaHandle, StateMachine};

use super::Cluster;
use crate::OperationContext;
use crate::command::config_database::check_not_oplog;
use crate::context::read_time::{Names, ReadTime};
use crate::context::transaction::WriteBuffer;
use crate::local::catalog::unanswered;
use crate::local::far_nodes::FarNodes;
use crate::local::leadership::{not_here, refused};
use crate::local::resolve::ShardRef;
use crate::peer::{PeerFailure, PeerReply, PeerRequest};

/// How long a read waits until a replica has applied the entries up to its time. After that, another one is tried.
const CATCH_UP_MS_MAX: u64 = 1_000;

impl Cluster {
    /// Opens a read time on this node, for any router.
    pub fn open_read_time(&self, time: Timestamp, lifetime: Lifetime) -> PeerReply {
        let is_opened = self.host.open_read_time(time, lifetime);
        if is_opened && self.has(Feature::PromisedTimes) && self.clock.promise(time) {
            let catalog = self.host.catalog().filter(|_| self.has(Feature::CatalogPromises));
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
            None if self.is_here(replica) => close(replica, at).await?,
            None => self.ask_to_close(cx, replica, at).await?,
        };
        let limit = || Duration::from_millis(self.time_left_ms(cx).min(CATCH_UP_MS_MAX));
        if replica.applied_index() < index
            && tokio::time::timeout(limit(), replica.applied(index)).await.is_err()
        {
            let message = format!(
                "the replica of {} on {} is behind the snapshot",
                replica.shard(),
                self.catalog_copy().name_of(self.node)
            );
            return Err(Error::new(Code::STALE_CONFIG, message));
        }
        let read = replica.read_at(at.time).await?;
        read.ok_or_else(|| self.not_kept(at.time, &format!("{} has changed since", replica.shard())))
    }

    fn closed_index(&self, writes: &WriteBuffer, shard: ShardId) -> Option<LogIndex> {
        writes
            .closed_index(shard)
            .map(|index| if self.has_bug(Bug::LaggingReplicaRead) { LogIndex(0) } else { index })
    }

    /// Whether a client's transaction can read a shard on this node's secondary without waiting. The primary has then served it
    /// before, and has told up to which index the snapshot goes.
    pub fn has_snapshot_here(&self, cx: &OperationContext, shard_ref: &ShardRef) -> bool {
        let Some((time, writes)) = cx.at.time().zip(cx.at.writes()) else { return false };
        let Some(index) = self.closed_index(writes, shard_ref.shard) else { return false };
        let Some(replica) = self.host.shard(shard_ref.shard) else { return false };
        let needs_primary =
            writes.is_new(shard_ref.record.id) || writes.staging_of(shard_ref.shard).is_some();
        if needs_primary || replica.is_stopped() || replica.applied_index() < index {
            return false;
        }
        // The primary learns outcomes first.
        replica
            .state_at(time)
            .is_some_and(|then| then.prepared.iter().all(|open| !replica.state().prepared.contains(open)))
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
        let timeout = Duration::from_millis(self.time_left_ms(cx));
        match self.peers.call(primary, request, timeout).await.map_err(unanswered)? {
            PeerReply::Index(index) => Ok(index),
            other => {
                let message =
                    format!("{} sent an unexpected reply: {other:?}", self.catalog_copy().name_of(primary));
                Err(Error::new(Code::INTERNAL_ERROR, message))
            }
        }
    }

    /// Closes a shard, or the catalog, for a read on another node. Fails as stale if this node's replica does not lead.
    pub async fn close_for_peer(&self, shard: ShardId, at: &ReadTime) -> Result<LogIndex, PeerFailure> {
        if shard == CATALOG_SHARD {
            return self.close_replica(&self.catalog_replica(), at).await;
        }
        let replica = self.host.shard(shard).ok_or_else(|| not_here(shard))?;
        self.close_replica(&replica, at).await
    }

    async fn close_replica<M: StateMachine>(
        &self,
        replica: &ReplicaHandle<M>,
        at: &ReadTime,
    ) -> Result<LogIndex, PeerFailure> {
        self.check_leads(replica)?;
        let index = close(replica, at).await.map_err(|error| refused(replica, self.node, error))?;
        // The caller waits until its replica has applied this index. The catalog's leader announces every commit at once.
        if replica.shard() != CATALOG_SHARD {
            replica.announce_commit();
        }
        Ok(index)
    }

    /// The catalog at a time.
    pub async fn catalog_at<'t>(&self, cx: &OperationContext, at: &'t ReadTime) -> Result<&'t Arc<Catalog>> {
        let attempt = || async move { Ok(self.read_at(cx, &self.catalog_replica(), at).await?.1) };
        at.catalog.get_or_try_init(|| self.retry_catalog(cx, attempt).boxed()).await
    }

    /// The collection that a read is about. For a read at a time, it is the one that had the name then, with its current
    /// shards.
    pub async fn collection_for(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Option<Arc<CollectionRecord>>> {
        let found = match cx.at.chosen() {
            None => self.stored_collection(cx, namespace).await?,
            Some(at) => {
                let found = self.collection_at(cx, namespace, at).boxed().await?;
                if found.as_ref().is_some_and(|record| {
                    self.catalog_copy().forgotten().refuses_snapshot(record.id, at.time)
                }) {
                    return Err(
                        self.not_kept(at.time, &format!("the history of {namespace} was removed since"))
                    );
                }
                if let Some(record) = found.as_ref().filter(|_| at.late.is_some()) {
                    FarNodes::await_if_needed(self, at, record).boxed().await;
                }
                found
            }
        };
        match &found {
            Some(record) => cx.offload.note_collection(record.id),
            None => check_not_oplog(namespace)?,
        }
        Ok(found)
    }

    async fn collection_at(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        at: &ReadTime,
    ) -> Result<Option<Arc<CollectionRecord>>> {
        let catalog = self.catalog_copy();
        if let Names::Only(collection) = at.names {
            let record = catalog.find(namespace).filter(|record| record.id == collection).cloned();
            return record
                .map(Some)
                .ok_or_else(|| self.not_kept(at.time, &format!("{namespace} was dropped since")));
        }
        if let Some(record) = catalog.find(namespace).filter(|record| is_as_copied(at, record)) {
            return Ok(Some(Arc::clone(record)));
        }
        let Some(then) = self.catalog_at(cx, at).await?.find(namespace) else {
            self.confirm_absence(at).await?;
            let is_new = |record: &&Arc<CollectionRecord>| {
                at.writes.as_ref().is_some_and(|writes| writes.is_new(record.id))
            };
            let record = catalog.find(namespace).filter(is_new);
            record.map(|record| self.check_not_resharded(at, record)).transpose()?;
            return Ok(record.cloned());
        };
        let now = catalog.collection(then.id).filter(|record| record.state == CollectionState::Active);
        match now {
            Some(record) => Ok(Some(Arc::clone(record))),
            None => Err(self.not_kept(at.time, &format!("{namespace} was dropped since"))),
        }
    }

    /// A catalog that was closed ahead can lack a later entry that was acknowledged before the time was chosen. Shards vouch for the
    /// names that it has. For all others, a majority of its voters must have opened the time, or it must be unchanged. Otherwise this fails with `SnapshotUnavailable` (246).
    async fn confirm_absence(&self, at: &ReadTime) -> Result<()> {
        let Some(late) = at.late.as_ref().filter(|_| !self.has_bug(Bug::AbsentNameNotConfirmed)) else {
            return Ok(());
        };
        let voters = self.catalog_voters();
        let is_confirmed = || 2 * at.as_known().unconfirmed(voters.iter()).len() < voters.len();
        if is_confirmed() || late.clone().await.is_ok() && is_confirmed() {
            return Ok(());
        }
        let now = self.catalog_now().await?;
        if at.catalog.get().is_some_and(|then| Arc::ptr_eq(then, &now)) {
            return Ok(());
        }
        Err(self.not_kept(at.time, "most voters of the catalog have not confirmed it"))
    }

    /// Notes whether a collection that a transaction writes to was created after its snapshot. Fails with `SnapshotUnavailable`
    /// (246) if there was another one with its name, or if it had another name.
    pub async fn note_new_collection(&self, cx: &OperationContext, record: &CollectionRecord) -> Result<()> {
        let Some(at) = cx.at.chosen() else { return Ok(()) };
        FarNodes::await_if_needed(self, at, record).await;
        let Some(writes) = at.writes.as_ref().filter(|_| !is_as_copied(at, record)) else { return Ok(()) };
        let catalog = self.catalog_at(cx, at).await?;
        match catalog.find(&record.namespace) {
            Some(then) if then.id == record.id => Ok(()),
            Some(_) => Err(self.not_kept(at.time, &format!("{} was dropped since", record.namespace))),
            None if catalog.collection(record.id).is_some_and(|then| then.namespace != record.namespace) => {
                Err(self.not_kept(
                    at.time,
                    &format!("another collection was renamed to {} since", record.namespace),
                ))
            }
            None => {
                self.confirm_absence(at).await?;
                writes.add_new(record.id);
                self.check_not_resharded(at, record)
            }
        }
    }

    /// Fails with `SnapshotUnavailable` (246) if a transaction has written to a shard of a new collection that others have
    /// replaced. They would seem to be empty.
    fn check_not_resharded(&self, at: &ReadTime, record: &CollectionRecord) -> Result<()> {
        let written = at.writes.iter().flat_map(|writes| writes.shards());
        let mut written = written.filter(|address| address.collection == record.id);
        match written.all(|address| record.shard_map.shards.iter().any(|now| now.shard == address.shard)) {
            true => Ok(()),
            false => Err(self.not_kept(at.time, &format!("{} was resharded since", record.namespace))),
        }
    }

    /// Fails with `SnapshotUnavailable` (246) if the collection that had this name in a transaction's snapshot was dropped or
    /// renamed since. The transaction must not create it again.
    pub async fn check_not_gone(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        match (cx.at.chosen(), self.collection_for(cx, namespace).await?) {
            (Some(at), Some(record)) if record.namespace != *namespace => {
                Err(self.not_kept(at.time, &format!("{namespace} was renamed since")))
            }
            _ => Ok(()),
        }
    }

    /// The catalog that tells what names mean for a read. The caller has looked up a collection for the read before.
    pub fn catalog_for(&self, cx: &OperationContext) -> Arc<Catalog> {
        let then = cx.at.chosen().and_then(|at| at.catalog.get());
        then.map_or_else(|| self.catalog_copy(), Arc::clone)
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

/// Whether a snapshot without the catalog knows this collection, with the same name and options.
fn is_as_copied(at: &ReadTime, record: &CollectionRecord) -> bool {
    let Names::Copied(copy) = &at.names else { return false };
    copy.find(&record.namespace).is_some_and(|then| (then.id, then.revision) == (record.id, record.revision))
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
