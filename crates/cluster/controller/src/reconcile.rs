//! Makes this node match the catalog: creates and removes replicas, and does the work of the groups that this node
//! leads.
//!
//! Runs in the background while the node serves. It looks at a collection at once when its record changes, or when this node begins
//! to lead one of its shards. So a definition neither waits for a timer nor costs more with more collections. A periodic pass over
//! all collections finds the rest, such as work that has failed.
//!
//! Always holds: it uses this node's copy of the catalog, which may be
//! behind, and does nothing that a newer catalog could forbid. Ids are never reused. This distinguishes what the copy
//! does not know yet from what the catalog has forgotten.

mod births;
mod group_steps;
mod witnesses;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{CollectionId, ReplicaId, Result, ShardId};
use catalog::balance::Proposal;
use catalog::placement::GroupWanted;
use catalog::{
    Catalog, CollectionRecord, CollectionState, Command, ReplicaPlacement, ShardPlacement, balance, placement,
};
use cluster::retry::is_stale;
use cluster::{Cluster, ShardHandle};
use query::state::ShardState;
use replica::Membership;
use replica::bugs::Bug;
use replica::pace::Limits;
use shard::ShardService;
use tokio::time::Instant;

use self::group_steps::Leaving;
use crate::archive::Archiver;
use crate::background::{PENDING_INTERVAL, Running};
use crate::change_logs::ChangeLogs;
use crate::copy_shard::ReshardCopies;
use crate::disk_space::DiskSpace;
use crate::handover::hand_over;
use crate::index_build::IndexBuilds;
use crate::transactions::{Removal, Resolver, UNSETTLED_MAX};

/// The interval between passes over all collections.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// How often the first replica of a new group campaigns until the others exist.
const CAMPAIGN_INTERVAL: Duration = Duration::from_millis(20);
const CAMPAIGNS_MAX: usize = 100;
/// How long an undo may keep collections fenced. Clients wait longer than that for a closed shard.
const FENCE_MAX: Duration = Duration::from_secs(10);

/// What the next reconciliation must look at.
struct Backlog {
    /// The catalog of the last one. `None` if all collections are due, as after a failure.
    seen: Option<Arc<Catalog>>,
    /// Collections that are due even if their records are the same.
    collections: BTreeSet<CollectionId>,
    next_pass: Instant,
}

/// Compares this node with the catalog, and starts the work that is due.
pub(crate) struct Reconciler {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    disk_space: Arc<DiskSpace>,
    resolver: Arc<Resolver>,
    pub(crate) archiver: Arc<Archiver>,
    reshard_copies: Arc<ReshardCopies>,
    change_logs: Arc<ChangeLogs>,
    pub(crate) index_builds: Arc<IndexBuilds>,
    reconciling: tokio::sync::Mutex<()>,
    /// The tokens of the fences whose time is running.
    fences: Running<u64>,
}

impl Reconciler {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        shards: &Arc<ShardService>,
        disk_space: &Arc<DiskSpace>,
        resolver: &Arc<Resolver>,
        archiver: &Arc<Archiver>,
        reshard_copies: &Arc<ReshardCopies>,
        change_logs: &Arc<ChangeLogs>,
    ) -> Reconciler {
        Reconciler {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            disk_space: Arc::clone(disk_space),
            resolver: Arc::clone(resolver),
            archiver: Arc::clone(archiver),
            reshard_copies: Arc::clone(reshard_copies),
            change_logs: Arc::clone(change_logs),
            index_builds: Arc::new(IndexBuilds::new(cluster, shards)),
            reconciling: tokio::sync::Mutex::new(()),
            fences: Running::default(),
        }
    }

    /// Reconciles whenever the catalog or a leader changes. Does not end.
    pub(crate) async fn follow_catalog(&self) {
        let mut backlog = Backlog { seen: None, collections: BTreeSet::new(), next_pass: Instant::now() };
        loop {
            let replica = self.cluster.catalog.replica();
            let (applied, leader) = (replica.applied_index(), replica.leader());
            self.cluster.host.scheduler().set_limits(Limits::of(replica.state().settings()));
            self.cluster.replicas.follow_compressors();
            let pending = match self.reconcile(&mut backlog).await {
                Ok(pending) => pending,
                Err(error) => {
                    tracing::warn!(%error, "this node does not match the catalog yet");
                    tokio::time::sleep(PENDING_INTERVAL).await;
                    true
                }
            };
            let next = if pending { Instant::now() + PENDING_INTERVAL } else { backlog.next_pass };
            // A catalog that changes all the time must not hide the other causes.
            tokio::select! {
                biased;
                shards = self.cluster.host.newly_led() => {
                    let catalog = self.cluster.catalog.copy();
                    backlog.collections.extend(shards.iter().filter_map(|shard| Some(catalog.placement(*shard)?.0.id)));
                    backlog.seen.take_if(|_| shards.contains(&CATALOG_SHARD));
                }
                () = self.cluster.unreconciled.notified() => backlog.seen = None,
                () = replica.changed(applied, leader) => {}
                () = tokio::time::sleep_until(next) => {}
            }
        }
    }

    /// Makes this node match its copy of the catalog. Does nothing if it already does. Returns whether changes are
    /// pending.
    async fn reconcile(&self, backlog: &mut Backlog) -> Result<bool> {
        let _one_at_a_time = self.reconciling.lock().await;
        let (catalog, host) = (self.cluster.catalog.copy(), &self.cluster.host);
        let seen = backlog.seen.take().filter(|_| Instant::now() < backlog.next_pass);
        let mut due = std::mem::take(&mut backlog.collections);
        let (records, replicas, witnesses) =
            match seen.and_then(|seen| Some((catalog.changed_since(&seen)?, seen))) {
                Some((changed, seen)) => {
                    let former = changed
                        .iter()
                        .filter_map(|id| seen.collection(*id))
                        .flat_map(|record| record.all_shards());
                    let former = Vec::from_iter(former.map(|placement| placement.shard));
                    let replicas = Vec::from_iter(former.iter().filter_map(|shard| host.shard(*shard)));
                    let witnesses = Vec::from_iter(former.iter().filter_map(|shard| host.witness(*shard)));
                    due.extend(changed);
                    (Vec::from_iter(due.iter().filter_map(|id| catalog.collection(*id))), replicas, witnesses)
                }
                None => {
                    backlog.next_pass = Instant::now() + LOOK_INTERVAL;
                    (catalog.collections().collect(), host.shards(), host.witnesses())
                }
            };
        self.disk_space.follow_disk().await;
        let mut held =
            Vec::from_iter(replicas.into_iter().map(|replica| (replica.shard(), replica.replica())));
        held.extend(witnesses.into_iter().map(|witness| (witness.shard, witness.replica)));
        self.drop_forgotten_replicas(&catalog, held).await?;
        records.iter().filter_map(|record| record.fence()).for_each(|token| self.expire_fence(token));
        for record in &records {
            let pending = match record.state {
                CollectionState::Active => self.reconcile_collection(record).await?,
                CollectionState::Dropping => self.drop_replicas(record).await?,
            };
            backlog.collections.extend(pending.then_some(record.id));
        }
        let pending = self.lead_catalog(&catalog, &records).await?;
        backlog.seen = Some(catalog);
        Ok(pending || !backlog.collections.is_empty())
    }

    /// Lifts a fence when its time is over, because its undo may have died. Every node does that, so an election does not prolong it.
    fn expire_fence(&self, token: u64) {
        let (Some(guard), cluster) = (self.fences.begin(vec![token]), Arc::clone(&self.cluster)) else {
            return;
        };
        self.cluster.spawner.spawn(Box::pin(async move {
            tokio::time::sleep(FENCE_MAX).await;
            if cluster.catalog.copy().active().any(|record| record.fence() == Some(token)) {
                // The next pass tries again.
                let _ = cluster.catalog.change(Command::LiftFence { token }).await;
            }
            drop(guard);
        }));
    }

    /// Does the same for one collection, so that other collections cannot make it fail.
    pub(crate) async fn reconcile_one(&self, collection: CollectionId) -> Result<()> {
        let _one_at_a_time = self.reconciling.lock().await;
        let catalog = self.cluster.catalog.copy();
        match catalog.collection(collection) {
            Some(record) if record.state == CollectionState::Active => {
                self.reconcile_collection(record).await.map(drop)
            }
            _ => Ok(()),
        }
    }

    async fn reconcile_collection(&self, record: &Arc<CollectionRecord>) -> Result<bool> {
        self.cluster.host.follow_cluster_version(self.cluster.catalog.version());
        let mut pending = record.reshard.is_some();
        // First, so that the copy of a source finds its targets.
        for placement in record.kept_shards() {
            self.reshard_copies.build_target(record, placement, || ShardState::first(record, placement));
            self.start_replica(placement).await?;
            self.start_witness(placement).await?;
        }
        for placement in record.kept_shards() {
            if placement.members().all(|placed| placed.node != self.cluster.node) {
                continue;
            }
            let Some(replica) = self.cluster.host.shard(placement.shard) else {
                // The replica is created from a snapshot.
                continue;
            };
            if self.cluster.replicas.is_leader(&replica) {
                let quorum = self.quorum(&self.cluster.catalog.copy(), placement.shard);
                pending |= self.step_shard(placement, &quorum, &replica).await?;
                if placement.is_unborn() {
                    self.report_birth(record, placement, &quorum, &replica).await?;
                    continue;
                }
                self.resolver.tend_areas(&replica);
                self.shards.definitions.adopt_revision(record, &replica).await?;
                // Before a reshard can replace the shard.
                if !hand_over(&self.cluster, &replica).await {
                    pending = true;
                    continue;
                }
                self.index_builds.reconcile(record, &replica).await?;
                self.reshard_copies.reconcile(record, &replica).await?;
                self.resolver.settle_transactions(record.id, &replica, UNSETTLED_MAX);
                if self.cluster.catalog.copy().confinement().is_outdated_archive(record) {
                    self.archiver.replace_archive(record.id, replica);
                }
            }
        }
        self.drop_retired(record).await?;
        Ok(pending)
    }

    /// Removes this node's replicas of shards that a reshard has replaced, and of targets that never came into use.
    async fn drop_retired(&self, record: &CollectionRecord) -> Result<()> {
        for placement in record.retired.iter().filter(|own| !self.cluster.snapshots.needs_replaced(own.shard))
        {
            self.end_witness(record, placement).await?;
            if let Some(replica) = self.archiver.replica_to_archive(record, placement) {
                self.archiver.archive_log(record.id, replica);
                continue;
            }
            if self.cluster.host.has_bug(Bug::ReadWhileSealed)
                && self.cluster.host.shard(placement.shard).is_some()
            {
                // The replaced shard keeps its lease, and answers nodes that do not know the new shards yet.
                tokio::time::sleep(Duration::from_secs(3)).await;
            }
            for mine in placement.members().filter(|placed| placed.node == self.cluster.node) {
                self.cluster.host.drop_replica(placement.shard).await?;
                let gone = Command::ReplicaGone { collection: record.id, replica: mine.replica };
                self.cluster.catalog.change(gone).await?;
            }
        }
        Ok(())
    }

    /// Creates this node's replica of a new shard. A replica that joins later is created from a snapshot instead.
    async fn start_replica(&self, placement: &ShardPlacement) -> Result<()> {
        let Some(mine) =
            placement.members().find(|placed| placed.founder && placed.node == self.cluster.node)
        else {
            return Ok(());
        };
        if self.cluster.host.shard(placement.shard).is_some() || self.cluster.host.is_damaged(mine.replica) {
            return Ok(());
        }
        let Some(record) = self.founded_collection(placement.shard, mine).await? else {
            return Ok(());
        };
        let (state, membership) = (ShardState::first(&record, placement), first_membership(placement));
        let replica = self
            .cluster
            .host
            .create_replica(placement.shard, mine.replica, &membership, state.initial_batch())
            .await?;
        // If the first copy is away, the other one need not wait for an election timeout.
        let is_reached = |placed: &&ReplicaPlacement| {
            placement.witness.is_none() || *placed == mine || self.cluster.peers.outage(placed.node).is_none()
        };
        if membership.voters.len() > 1 && placement.replicas.iter().find(is_reached) == Some(mine) {
            self.cluster.spawner.spawn(Box::pin(campaign(replica)));
        }
        Ok(())
    }

    /// The collection of a shard, if the current catalog still lets this replica begin. After a restart, this node's copy may be older
    /// than the node's own state: the replica may have been dropped or moved away, and its id is never reused.
    async fn founded_collection(
        &self,
        shard: ShardId,
        mine: &ReplicaPlacement,
    ) -> Result<Option<Arc<CollectionRecord>>> {
        let now = self.cluster.catalog.now().await?;
        let placed = now.placement(shard).filter(|(record, now)| {
            let is_kept = record.kept_shards().any(|kept| kept.shard == shard);
            let may_begin =
                |placed: &ReplicaPlacement| placed.replica == mine.replica && placed.founder == mine.founder;
            // Only its group can say that a dropped shard has no events.
            let is_needed =
                record.state == CollectionState::Active || record.must_archive(shard) || record.keeps(shard);
            is_needed && is_kept && now.all_members().any(may_begin)
        });
        Ok(placed.map(|(record, _)| Arc::clone(record)))
    }

    /// Removes this node's replicas of a dropped collection, and tells the catalog. Returns whether some must wait.
    async fn drop_replicas(&self, record: &CollectionRecord) -> Result<bool> {
        let mut pending = false;
        for placement in record.all_shards() {
            self.end_witness(record, placement).await?;
            pending |= self.step_kept(placement.shard).await?;
            for mine in placement.members().filter(|placed| placed.node == self.cluster.node) {
                // Open cursors have views that would keep the collection's files on the disk until the cursors
                // expire.
                self.shards.reader.close_cursors(record.id);
                if self.keeps_for_log(record, placement, &mut pending).await? {
                    continue;
                }
                let gone = match self.resolver.prepare_removal(record, placement).await {
                    Removal::Closed => {
                        Command::ClosedReplicaGone { shard: placement.shard, replica: mine.replica }
                    }
                    Removal::Allowed => Command::ReplicaGone { collection: record.id, replica: mine.replica },
                    Removal::Later => {
                        pending = true;
                        continue;
                    }
                };
                self.cluster.host.drop_replica(placement.shard).await?;
                self.cluster.catalog.change(gone).await?;
            }
        }
        Ok(pending)
    }

    /// Moves and repairs the replicas of a kept drop, if this node leads the shard. Returns whether further steps are pending.
    async fn step_kept(&self, shard: ShardId) -> Result<bool> {
        let catalog = self.cluster.catalog.copy();
        let led = self.cluster.host.shard(shard).filter(|replica| self.cluster.replicas.is_leader(replica));
        match catalog.kept(shard).zip(led) {
            Some((placement, replica)) => {
                self.step_shard(placement, &self.quorum(&catalog, shard), &replica).await
            }
            None => Ok(false),
        }
    }

    /// Whether this node's replica of a dropped shard must stay: while its collection is kept, and until its log is archived. Its primary
    /// closes it and does that.
    async fn keeps_for_log(
        &self,
        record: &CollectionRecord,
        placement: &ShardPlacement,
        pending: &mut bool,
    ) -> Result<bool> {
        let shard = placement.shard;
        if record.must_archive(shard) && record.must_close(shard) || record.keeps(shard) {
            self.start_replica(placement).await?;
        }
        let Some(replica) = self.archiver.replica_to_archive(record, placement) else {
            return Ok(record.keeps(shard));
        };
        if !record.must_close(shard) && !record.keeps(shard) {
            self.archiver.archive_log(record.id, replica);
        } else if !record.must_close(shard) {
            if self.cluster.replicas.is_leader(&replica) {
                self.resolver.tend_areas(&replica);
                self.resolver.settle_transactions(record.id, &replica, UNSETTLED_MAX);
            }
        } else if self.resolver.try_close(record, placement, &replica).await {
            self.cluster.catalog.change(Command::ShardClosed { shard }).await?;
        } else {
            *pending = true;
        }
        Ok(true)
    }

    /// Removes replicas that the catalog has forgotten: they have left their shard, or this node was down when their
    /// collection was dropped.
    async fn drop_forgotten_replicas(
        &self,
        catalog: &Catalog,
        held: Vec<(ShardId, ReplicaId)>,
    ) -> Result<()> {
        for (shard, own) in held {
            let knows = |catalog: &Catalog| {
                let placement = catalog.placement(shard).map(|(_, placement)| placement);
                placement.map(|placement| placement.all_members().any(|placed| placed.replica == own))
            };
            let is_forgotten = match knows(catalog) {
                Some(true) => false,
                // This node's copy may be older than the replica.
                Some(false) => knows(&*self.cluster.catalog.now().await?) != Some(true),
                None => catalog.knew_shard(shard),
            };
            let is_outside = || {
                let place = catalog.placement(shard).zip(catalog.node(self.cluster.node));
                place.is_some_and(|((record, _), node)| {
                    !catalog.policies().of(&record.namespace).allows(&node.facts)
                })
            };
            if self.cluster.host.has_bug(Bug::WitnessOutsideArea)
                && self.cluster.host.witness(shard).is_some()
                && is_outside()
            {
                continue;
            }
            if is_forgotten {
                // A newer replica of the shard may already be on this node.
                self.cluster.host.drop_this_replica(shard, own).await?;
            }
        }
        Ok(())
    }

    /// The work of the catalog's leader: the membership of the catalog's group, missing replicas, replicas on dead
    /// nodes, and nodes to be drained.
    async fn lead_catalog(&self, catalog: &Catalog, due: &[&Arc<CollectionRecord>]) -> Result<bool> {
        let replica = self.cluster.catalog.replica();
        if !self.cluster.replicas.is_leader(&replica) {
            return Ok(false);
        }
        let cluster = catalog.cluster();
        let is_witness = catalog.node(self.cluster.node).is_some_and(|node| node.facts.witness);
        if (is_witness || catalog.is_slow(self.cluster.node)) && self.leave_catalog(catalog).await {
            return Ok(true);
        }
        let unfit = self.unfit_voters(catalog, CATALOG_SHARD, &replica.membership());
        let wanted = GroupWanted {
            shard: CATALOG_SHARD,
            placed: &cluster.catalog,
            witness: None,
            unfit: &unfit,
            voters_max: placement::voters_max(catalog, CATALOG_SHARD),
            quorum: &self.quorum(catalog, CATALOG_SHARD),
        };
        // Moves of the catalog's replicas are never cancelled.
        let leaving = Leaving { replicas: &cluster.leaving, witnesses: &[], cancels_seen: 0 };
        let mut pending = self.step_group(&wanted, leaving, &replica).await? || is_witness;
        self.change_logs.switch_logs(catalog, due);
        for Proposal { action, reason } in balance::repairs(catalog) {
            if self.has_better_node(catalog, &action) {
                continue;
            }
            let Some(command) = action.command(catalog) else { continue };
            tracing::info!(%reason, "the catalog's leader repairs a placement");
            pending = true;
            match replica.write(command).await {
                Ok(_) => {}
                Err(error) if is_stale(&error) => return Err(error),
                // The catalog has changed since this copy.
                Err(error) => tracing::info!(%error, "the catalog refused a repair"),
            }
        }
        Ok(pending)
    }
}

/// Leaving replicas are included, because all founders must begin with the same membership.
fn first_membership(placement: &ShardPlacement) -> Membership {
    let founders = placement.all_members().filter(|placed| placed.founder);
    let witnesses = placement.witnesses().filter(|placed| placed.founder);
    Membership::of_voters(founders.map(|placed| (placed.replica, placed.node)))
        .with_witnesses(witnesses.map(|placed| placed.replica))
}

/// Lets the first replica of a new group campaign until the group has a leader.
async fn campaign(replica: ShardHandle) {
    for _ in 0..CAMPAIGNS_MAX {
        if replica.leader().is_some() || replica.is_stopped() {
            return;
        }
        replica.campaign().await;
        // Returns as soon as a leader is elected.
        let _ = tokio::time::timeout(CAMPAIGN_INTERVAL, replica.leader_changed(None)).await;
    }
}
