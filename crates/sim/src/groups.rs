//! The two Raft groups of a run without a whole cluster, a shard and the catalog, and their administration.
//!
//! Invariant: every replica of a group has a unique id, which is registered in the ledger.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::SUPPORTED;
use base::{CollectionId, Epoch, IndexId, LogIndex, NodeId, ReplicaId, ShardId};
use catalog::{Catalog, Command, IndexOptions, IndexSpec, IndexState, KeyKind, NodeFacts};
use query::state::{ShardIndex, ShardState};
use replica::{CatalogHandle, MemberChange, Membership, ReplicaStatus};
use router::{Host, ShardHandle};
use storage::KvBatch;

use crate::world::World;

/// The shard that clients write to.
pub(crate) const SHARD: ShardId = ShardId(100);
/// The version of the shard map.
pub(crate) const EPOCH: Epoch = Epoch(1);
/// Both groups.
pub(crate) const GROUPS: [ShardId; 2] = [SHARD, CATALOG_SHARD];
/// Timeout of an administrative request, in milliseconds.
pub(crate) const TIMEOUT_MS: u64 = 3_000;

/// The id of a group's first replica on a founding node.
pub(crate) fn first_replica(shard: ShardId, node: NodeId) -> ReplicaId {
    ReplicaId(shard.get() * 2 + u64::from(node.get()))
}

/// The initial membership of a group. The last founder may be the witness of the shard.
pub(crate) fn first_members(world: &World, shard: ShardId) -> Membership {
    let witness = world.founders.last().filter(|_| shard == SHARD && world.options.has_witnesses());
    Membership::of_voters(world.founders.iter().map(|node| (first_replica(shard, *node), *node)))
        .with_witnesses(witness.map(|node| first_replica(shard, *node)))
}

/// Registers the first replicas in the ledger.
pub(crate) fn register_founders(world: &World) {
    for shard in GROUPS {
        for node in &world.founders {
            world.ledger.lock().register(first_replica(shard, *node), shard);
        }
    }
}

/// Creates the first replicas of a founding node, unless they exist.
pub(crate) async fn found(host: &Host, world: &World, node: NodeId) -> base::Result<()> {
    let replica = |shard| first_replica(shard, node);
    let catalog = first_members(world, CATALOG_SHARD);
    host.create_catalog(replica(CATALOG_SHARD), &catalog, initial_batch(CATALOG_SHARD)).await?;
    let shard = first_members(world, SHARD);
    if shard.is_witness(replica(SHARD)) {
        return host.create_witness(SHARD, replica(SHARD), &shard).await;
    }
    host.create_replica(SHARD, replica(SHARD), &shard, initial_batch(SHARD)).await?;
    Ok(())
}

/// The membership of a group with one voter.
pub(crate) fn sole_voter(replica: ReplicaId, node: NodeId) -> Membership {
    Membership::sole_voter(replica, node)
}

/// The initial state of either group.
pub(crate) fn initial_batch(shard: ShardId) -> KvBatch {
    match shard {
        CATALOG_SHARD => initial_catalog(),
        _ => initial_state().initial_batch(),
    }
}

/// The catalog's initial state: a cluster with one node that can store data.
fn initial_catalog() -> KvBatch {
    let node = NodeFacts {
        name: "n1".to_owned(),
        listen: "127.0.0.1:27017".to_owned(),
        peer: "127.0.0.1:27117".to_owned(),
        storage: true,
        witness: false,
        protections: Default::default(),
        labels: BTreeMap::new(),
        versions: SUPPORTED,
    };
    let found = Command::Found { name: "sim".to_owned(), replication_factor: 3, node };
    Catalog::default().evaluate(&found).expect("an empty catalog can be founded").0
}

/// The shard's initial state, with one index that is unique and one that is not.
pub(crate) fn initial_state() -> ShardState {
    let index = |id: u32, field: &str, unique: bool| {
        let spec = IndexSpec {
            id: IndexId(id),
            name: format!("{field}_1"),
            key: vec![(field.to_owned(), KeyKind::Ascending)],
            options: IndexOptions::unique(unique),
        };
        ShardIndex::new(spec, IndexState::Ready)
    };
    let mut state = ShardState::new(CollectionId(1), EPOCH);
    state.indexes = vec![index(1, "tag", false), index(2, "seat", true)].into();
    state
}

/// A handle of a replica of either group.
pub(crate) enum Member {
    Shard(ShardHandle),
    Catalog(CatalogHandle),
}

impl Member {
    /// The replica of a group on a host.
    pub(crate) fn on(host: &Host, shard: ShardId) -> Option<Member> {
        match shard {
            CATALOG_SHARD => host.catalog().map(Member::Catalog),
            _ => host.shard(shard).map(Member::Shard),
        }
    }

    pub(crate) fn replica(&self) -> ReplicaId {
        match self {
            Member::Shard(handle) => handle.replica(),
            Member::Catalog(handle) => handle.replica(),
        }
    }

    pub(crate) fn membership(&self) -> Arc<Membership> {
        match self {
            Member::Shard(handle) => handle.membership(),
            Member::Catalog(handle) => handle.membership(),
        }
    }

    pub(crate) fn applied(&self) -> LogIndex {
        match self {
            Member::Shard(handle) => handle.applied_index(),
            Member::Catalog(handle) => handle.applied_index(),
        }
    }

    pub(crate) fn commit(&self) -> LogIndex {
        match self {
            Member::Shard(handle) => handle.commit_index(),
            Member::Catalog(handle) => handle.commit_index(),
        }
    }

    async fn change_membership(&self, changes: Vec<MemberChange>) -> base::Result<LogIndex> {
        match self {
            Member::Shard(handle) => handle.change_membership(handle.membership(), changes).await,
            Member::Catalog(handle) => handle.change_membership(handle.membership(), changes).await,
        }
    }

    async fn transfer_to(&self, replica: ReplicaId) {
        match self {
            Member::Shard(handle) => handle.transfer_to(replica).await,
            Member::Catalog(handle) => handle.transfer_to(replica).await,
        }
    }

    /// Waits until this replica has applied all entries that any leader has acknowledged.
    pub(crate) async fn catch_up(&self) -> bool {
        match self {
            Member::Shard(handle) => handle.read().await.is_ok(),
            Member::Catalog(handle) => handle.read().await.is_ok(),
        }
    }
}

/// The node of a group's leader, according to the newest term that a running process knows.
pub(crate) fn leader_node(world: &World, shard: ShardId) -> Option<NodeId> {
    let mut found: Vec<(NodeId, ReplicaStatus)> = Vec::new();
    for (node, process) in world.processes() {
        let statuses = process.host.replicas().into_iter();
        found.extend(statuses.filter(|status| status.name.shard == shard).map(|status| (node, status)));
    }
    let leaders = found.into_iter().filter(|(_, status)| status.is_leader);
    leaders.max_by_key(|(_, status)| status.term).map(|(node, _)| node)
}

/// The leader of a group, if there is one now.
pub(crate) fn leader(world: &World, shard: ShardId) -> Option<Member> {
    let process = world.node(leader_node(world, shard)?).process()?;
    Member::on(&process.host, shard)
}

/// Changes the membership of a group. Gives up after a few seconds; then the outcome is unknown.
pub(crate) async fn change(world: &World, shard: ShardId, changes: Vec<MemberChange>) -> bool {
    let Some(leader) = leader(world, shard) else { return false };
    world.schedule(&format!("change the membership of {shard}: {changes:?}"));
    let changing = leader.change_membership(changes);
    let changed = tokio::time::timeout(Duration::from_millis(TIMEOUT_MS), changing).await;
    matches!(changed, Ok(Ok(_)))
}

/// Transfers the leadership of a group to another replica.
pub(crate) async fn transfer(world: &World, shard: ShardId, to: ReplicaId) {
    let Some(leader) = leader(world, shard) else { return };
    world.schedule(&format!("transfer the leadership of {shard} from {} to {to}", leader.replica()));
    // A paused process does not answer.
    let _ = tokio::time::timeout(Duration::from_millis(TIMEOUT_MS), leader.transfer_to(to)).await;
}

/// Whether the replica runs and has almost caught up with the leader.
pub(crate) fn has_caught_up(world: &World, shard: ShardId, replica: ReplicaId) -> bool {
    let Some(leader) = leader(world, shard) else { return false };
    world
        .running_member(shard, replica)
        .is_some_and(|member| member.applied.get() + 5 >= leader.commit().get())
}
