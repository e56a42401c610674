//! Resolves a namespace to its collection, now or at the time of a snapshot.
//!
//! Always holds: a record may be outdated, which its shards notice. That a name has no collection is confirmed with the catalog's
//! leader, unless the read may be stale.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Namespace, Result};
use catalog::{Catalog, CollectionRecord, CollectionState, ReshardPhase, ShardPlacement};
use futures::FutureExt;
use replica::bugs::Bug;

use super::catalog::CatalogClient;
use super::cutoff::Cutoffs;
use super::far_nodes::FarNodes;
use super::options::RouterOptions;
use super::read_at::SnapshotReads;
use super::resolve::has_many_shards;
use crate::command::buckets::check_not_buckets;
use crate::command::config_database::check_not_oplog;
use crate::context::read_time::{Names, ReadTime};
use crate::{Host, OperationContext};

/// How long an attempt waits for [`NameResolver::after_seal`].
const SEAL_WAIT: Duration = Duration::from_secs(20);
/// The same for [`NameResolver::after_refusal`]. It is short, because the refusal may have had another reason.
const REFUSED_WAIT: Duration = Duration::from_secs(2);

/// Finds the collection that a name means for an operation.
pub struct NameResolver {
    host: Arc<Host>,
    catalog: Arc<CatalogClient>,
    far_nodes: Arc<FarNodes>,
    snapshots: Arc<SnapshotReads>,
    cutoffs: Arc<Cutoffs>,
}

impl NameResolver {
    pub(super) fn new(
        options: &RouterOptions,
        catalog: Arc<CatalogClient>,
        far_nodes: Arc<FarNodes>,
        snapshots: Arc<SnapshotReads>,
        cutoffs: Arc<Cutoffs>,
    ) -> NameResolver {
        NameResolver { host: Arc::clone(&options.host), catalog, far_nodes, snapshots, cutoffs }
    }

    /// Like [`NameResolver::stored_collection`], but fails with `NotImplemented` (238) for the buckets of a time series.
    pub async fn collection(&self, namespace: &Namespace) -> Result<Option<Arc<CollectionRecord>>> {
        if let Some(record) = self.catalog.copy().find(namespace) {
            return Ok(Some(Arc::clone(record)));
        }
        check_not_buckets(namespace)?;
        self.stored_collection(&OperationContext::default(), namespace).boxed().await
    }

    /// The collection, with every definition that was acknowledged before. Fails with `NamespaceNotFound` (26), and with
    /// `CommandNotSupportedOnView` (166) for a view.
    pub async fn existing(&self, namespace: &Namespace) -> Result<Arc<CollectionRecord>> {
        let catalog = self.catalog.now().await?;
        let record = catalog.find(namespace).cloned();
        if record.is_none() {
            catalog.check_no_view(namespace)?;
            check_not_buckets(namespace)?;
        }
        record.ok_or_else(|| Error::new(Code::NAMESPACE_NOT_FOUND, format!("ns does not exist: {namespace}")))
    }

    /// The collection that a read is about. For a read at a time, it is the one that had the name then, with the shards of
    /// [`as_of`].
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
                    self.catalog.copy().forgotten().refuses_snapshot(record.id, at.time)
                }) {
                    return Err(self
                        .snapshots
                        .not_kept(at.time, &format!("the history of {namespace} was removed since")));
                }
                if let Some(record) = found.as_ref().filter(|_| at.late.is_some()) {
                    self.far_nodes.await_if_needed(at, record).boxed().await;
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

    /// The collection with this name. [`Cutoffs::catalog_to_read`] confirms that it does not exist.
    async fn stored_collection(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
    ) -> Result<Option<Arc<CollectionRecord>>> {
        if let Some(record) = self.catalog.copy().find(namespace).cloned() {
            return Ok(Some(self.after_seal(cx, record).await));
        }
        // Rare, and a large future.
        Ok(self.cutoffs.catalog_to_read(cx).boxed().await?.find(namespace).cloned())
    }

    async fn collection_at(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        at: &ReadTime,
    ) -> Result<Option<Arc<CollectionRecord>>> {
        let catalog = self.catalog.copy();
        if let Names::Only(collection) = at.names {
            let record = catalog.find(namespace).filter(|record| record.id == collection).cloned();
            return record
                .map(Some)
                .ok_or_else(|| self.snapshots.not_kept(at.time, &format!("{namespace} was dropped since")));
        }
        if let Some(record) = catalog.find(namespace).filter(|record| is_as_copied(at, record)) {
            return Ok(Some(Arc::clone(record)));
        }
        let Some(then) = self.snapshots.catalog_at(cx, at).await?.find(namespace) else {
            self.confirm_absence(at).await?;
            let is_new = |record: &&Arc<CollectionRecord>| {
                at.writes.as_ref().is_some_and(|writes| writes.is_new(record.id))
            };
            let record = catalog.find(namespace).filter(is_new);
            record.map(|record| self.check_not_resharded(at, record)).transpose()?;
            return Ok(record.cloned());
        };
        // In another database, it is no longer covered by the privileges for this name.
        let now = catalog.collection(then.id).filter(|record| {
            record.state == CollectionState::Active && record.namespace.database == namespace.database
        });
        match now {
            Some(record) => Ok(Some(Arc::clone(as_of(at, record)))),
            None => Err(self.snapshots.not_kept(at.time, &format!("{namespace} was dropped since"))),
        }
    }

    /// A catalog that was closed ahead can lack a later entry that was acknowledged before the time was chosen. Shards vouch for the
    /// names that it has. For all others, a majority of its voters must have opened the time, or it must be unchanged. Otherwise this fails with `SnapshotUnavailable` (246).
    async fn confirm_absence(&self, at: &ReadTime) -> Result<()> {
        let Some(late) = at.late.as_ref().filter(|_| !self.host.has_bug(Bug::AbsentNameNotConfirmed)) else {
            return Ok(());
        };
        let voters = self.catalog.voters();
        let is_confirmed = || 2 * at.as_known().unconfirmed(voters.iter()).len() < voters.len();
        if is_confirmed() || late.clone().await.is_ok() && is_confirmed() {
            return Ok(());
        }
        let now = self.catalog.now().await?;
        if at.catalog.get().is_some_and(|then| Arc::ptr_eq(then, &now)) {
            return Ok(());
        }
        Err(self.snapshots.not_kept(at.time, "most voters of the catalog have not confirmed it"))
    }

    /// Notes whether a collection that a transaction writes to was created after its snapshot. Fails with `SnapshotUnavailable`
    /// (246) if there was another one with its name, or if it had another name.
    pub async fn note_new_collection(&self, cx: &OperationContext, record: &CollectionRecord) -> Result<()> {
        let Some(at) = cx.at.chosen() else { return Ok(()) };
        self.far_nodes.await_if_needed(at, record).await;
        let Some(writes) = at.writes.as_ref().filter(|_| !is_as_copied(at, record)) else { return Ok(()) };
        let catalog = self.snapshots.catalog_at(cx, at).await?;
        match catalog.find(&record.namespace) {
            Some(then) if then.id == record.id => Ok(()),
            Some(_) => {
                Err(self.snapshots.not_kept(at.time, &format!("{} was dropped since", record.namespace)))
            }
            None if catalog.collection(record.id).is_some_and(|then| then.namespace != record.namespace) => {
                Err(self.snapshots.not_kept(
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
            false => {
                Err(self.snapshots.not_kept(at.time, &format!("{} was resharded since", record.namespace)))
            }
        }
    }

    /// Fails with `SnapshotUnavailable` (246) if the collection that had this name in a transaction's snapshot was dropped or
    /// renamed since. The transaction must not create it again.
    pub async fn check_not_gone(&self, cx: &OperationContext, namespace: &Namespace) -> Result<()> {
        match (cx.at.chosen(), self.collection_for(cx, namespace).await?) {
            (Some(at), Some(record)) if record.namespace != *namespace => {
                Err(self.snapshots.not_kept(at.time, &format!("{namespace} was renamed since")))
            }
            _ => Ok(()),
        }
    }

    /// The catalog that tells what names mean for a read. The caller has looked up a collection for the read before.
    pub fn catalog_for(&self, cx: &OperationContext) -> Arc<Catalog> {
        let then = cx.at.chosen().and_then(|at| at.catalog.get());
        then.map_or_else(|| self.catalog.copy(), Arc::clone)
    }

    /// The record, or a newer one once many sealed shards were replaced. Their refusals of attempt after attempt would delay that.
    #[inline]
    pub async fn after_seal(
        &self,
        cx: &OperationContext,
        record: Arc<CollectionRecord>,
    ) -> Arc<CollectionRecord> {
        if !is_all_sealing(&record) || cx.at.chosen().is_some() {
            return record;
        }
        let find = |catalog: &Catalog| match catalog.find(&record.namespace).filter(|now| now.id == record.id)
        {
            Some(now) => (!is_all_sealing(now)).then(|| Arc::clone(now)),
            None => Some(Arc::clone(&record)),
        };
        let waited =
            async { tokio::time::timeout(SEAL_WAIT, self.catalog.wait_for(cx, find)).await }.boxed().await;
        // The attempt reports what has gone wrong.
        waited.ok().and_then(Result::ok).unwrap_or(record)
    }

    /// Called when an attempt that was routed by `record` has failed. If a seal may be the reason, waits for the switch. The sources of
    /// a reshard are often the busiest shards, and the retries of all their clients would prolong the seal.
    pub async fn after_refusal(&self, cx: &OperationContext, record: &CollectionRecord, error: &Error) {
        let mut is_over = |catalog: &Catalog| {
            let now =
                catalog.collection(record.id).filter(|now| now.shard_map.epoch == record.shard_map.epoch);
            now.and_then(|now| now.reshard.as_ref())
                .is_none_or(|reshard| reshard.phase != ReshardPhase::Sealing)
        };
        // A write that other shards have executed in part gets the second code.
        let is_refused =
            matches!(error.code, Code::STALE_CONFIG | Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE);
        if is_refused && cx.at.chosen().is_none() {
            // The caller reports a deadline that has passed.
            let _ = tokio::time::timeout(REFUSED_WAIT, self.catalog.await_condition(cx, &mut is_over)).await;
        }
    }

    /// Checks the error of an operation that has not found an index in `record`, which is from this node's copy of the catalog. If
    /// that copy was behind, it has caught up on return, and the error asks for another attempt.
    pub async fn confirm_missing_index(&self, record: &CollectionRecord, error: Error) -> Error {
        let Some(catalog) = self.catalog.if_reachable().await else { return error };
        match catalog.collection(record.id) {
            Some(current) if current.indexes != record.indexes => {
                Error::new(Code::STALE_CONFIG, format!("the indexes of {} have changed", record.namespace))
            }
            _ => error,
        }
    }
}

/// The record by which a snapshot finds its shards. After a reshard, that is the one of its time, for as long as the nodes keep the
/// replaced shards ([`SnapshotReads::needs_replaced`]). A transaction may write, and so cannot use these.
pub fn as_of<'r>(at: &'r ReadTime, now: &'r Arc<CollectionRecord>) -> &'r Arc<CollectionRecord> {
    let is_kept = |old: &ShardPlacement| {
        now.all_shards().any(|kept| kept.shard == old.shard && 2 * kept.replicas.len() > old.replicas.len())
    };
    let then = at.catalog.get().filter(|_| at.writes.is_none()).and_then(|then| then.collection(now.id));
    then.filter(|then| {
        then.shard_map.epoch != now.shard_map.epoch
            && then.revision == now.revision
            && then.shard_map.shards.iter().all(is_kept)
    })
    .unwrap_or(now)
}

/// Whether it has many shards, and all of them are being sealed.
#[inline]
fn is_all_sealing(record: &CollectionRecord) -> bool {
    record.reshard.as_ref().is_some_and(|reshard| {
        reshard.phase == ReshardPhase::Sealing
            && reshard.sources.len() == record.shard_map.shards.len()
            && has_many_shards(record)
    })
}

/// Whether a snapshot without the catalog knows this collection, with the same name and options.
fn is_as_copied(at: &ReadTime, record: &CollectionRecord) -> bool {
    let Names::Copied(copy) = &at.names else { return false };
    copy.find(&record.namespace).is_some_and(|then| (then.id, then.revision) == (record.id, record.revision))
}
