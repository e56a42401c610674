//! Rewrites the catalog for a cluster that has lost its majority for good. The crate `recovery` decides what it keeps.
//!
//! Invariant: the recovered cluster uses no id that the lost nodes may have assigned after this copy of the catalog.

use std::collections::BTreeSet;

use base::versions::SUPPORTED;
use base::{CollectionId, NodeId, ReplicaId, ShardId};
use storage::KvBatch;

use super::nodes::new_replica;
use crate::record::encode;
use crate::state::{CLUSTER_KEY, Catalog, Counters, collection_key, put_collection, put_counters, put_node};
use crate::{
    ClusterRecord, CollectionRecord, NodeFacts, NodeRecord, NodeState, RecoveryId, ReplicaPlacement,
};

/// How many ids of collections, shards and replicas a recovery skips.
const IDS_SKIPPED: u64 = 1_000_000;
/// How many ids of nodes it skips.
const NODE_IDS_SKIPPED: u32 = 1_000;

/// The source of the ids of a recovered cluster.
#[derive(Debug)]
pub struct NewIds(Counters);

impl NewIds {
    /// The ids after a recovery from this copy.
    pub fn after(catalog: &Catalog) -> NewIds {
        let Counters { collection, shard, replica, node, .. } = catalog.counters;
        NewIds(Counters {
            collection: CollectionId(collection.get() + IDS_SKIPPED),
            shard: ShardId(shard.get() + IDS_SKIPPED),
            replica: ReplicaId(replica.get() + IDS_SKIPPED),
            node: NodeId(node.get() + NODE_IDS_SKIPPED),
            ..catalog.counters
        })
    }

    /// A new replica on a node.
    pub fn place(&mut self, node: NodeId) -> ReplicaPlacement {
        new_replica(&mut self.0, node)
    }
}

/// A copy of the catalog that has lost records, while a recovery completes it. No other code changes a catalog without a batch.
pub struct DamagedCatalog<'c>(pub &'c mut Catalog);

impl DamagedCatalog<'_> {
    /// Adds a node to a damaged copy, unless it has its record.
    pub fn adopt_node(&mut self, record: NodeRecord) {
        self.0.nodes.entry(record.id).or_insert_with(|| record.into());
    }

    /// Adds a collection to a damaged copy, or replaces its record.
    pub fn adopt_collection(&mut self, record: CollectionRecord) {
        self.0.put_collection(record.into());
    }

    /// Raises the counters of a damaged copy above the ids in its records, and above those of these replicas.
    pub fn skip_used_ids(
        &mut self,
        replicas: impl Iterator<Item = (Option<CollectionId>, ShardId, ReplicaId)>,
    ) {
        let shards = self.0.collections.values().flat_map(|record| record.all_shards());
        let placed =
            shards.flat_map(|shard| shard.all_members().map(|placed| (None, shard.shard, placed.replica)));
        let next = &mut self.0.counters;
        for (collection, shard, replica) in replicas.chain(placed) {
            next.collection = collection.map_or(next.collection, |id| id.next().max(next.collection));
            (next.shard, next.replica) = (next.shard.max(shard.next()), next.replica.max(replica.next()));
        }
        next.collection = self.0.collections.keys().map(|id| id.next()).fold(next.collection, Ord::max);
        next.node = self.0.nodes.keys().map(|id| id.next()).fold(next.node, Ord::max);
    }

    /// An id for a collection that a damaged copy adopts.
    pub fn take_collection_id(&mut self) -> CollectionId {
        let id = self.0.counters.collection;
        self.0.counters.collection = id.next();
        id
    }

    /// An id for a shard of such a collection.
    pub fn take_shard_id(&mut self) -> ShardId {
        let id = self.0.counters.shard;
        self.0.counters.shard = id.next();
        id
    }
}

/// The changes that leave only these collections, and only the nodes of these replicas of the catalog. All other nodes are
/// removed. The survivors run this program, so the cluster gets its newest version.
pub fn recover(
    catalog: &Catalog,
    id: RecoveryId,
    replicas: &[ReplicaPlacement],
    collections: &[CollectionRecord],
    ids: &NewIds,
    is_read_only: bool,
) -> KvBatch {
    let mut batch = KvBatch::default();
    let kept: BTreeSet<CollectionId> = collections.iter().map(|record| record.id).collect();
    for dropped in catalog.collections.keys().filter(|id| !kept.contains(id)) {
        batch.delete(collection_key(*dropped));
    }
    collections.iter().for_each(|record| put_collection(&mut batch, record));
    for node in catalog.nodes.values().map(|node| NodeRecord::clone(node)) {
        if replicas.iter().any(|placed| placed.node == node.id) {
            let facts = NodeFacts { versions: SUPPORTED, ..node.facts };
            let state = NodeState::InUse;
            put_node(&mut batch, &NodeRecord { facts, state, replaced_by: None, dead: false, ..node });
        } else if node.is_member() {
            put_node(&mut batch, &NodeRecord { state: NodeState::Removed, given_up: true, ..node });
        }
    }
    let mut cluster =
        ClusterRecord { is_read_only, is_paired: false, ..ClusterRecord::clone(&catalog.cluster) };
    (cluster.catalog, cluster.leaving, cluster.version) = (replicas.to_vec(), Vec::new(), SUPPORTED.max);
    cluster.recoveries.push(id);
    batch.put(CLUSTER_KEY, encode(&cluster));
    put_counters(&mut batch, &ids.0);
    // The shards end at different times, so no stream can continue. The next command begins another history.
    batch.delete(crate::log::HEAD_KEY);
    batch
}
