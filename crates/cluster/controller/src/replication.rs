//! Changes the replication factor, and reports how far the groups have followed.
//!
//! The change is one entry of the catalog. The catalog's leader then places and retires replicas (`catalog::balance`). Always holds: a
//! group counts as complete only if its leader says so.

use std::collections::BTreeMap;

use base::Result;
use base::id::CATALOG_SHARD;
use catalog::placement::{voters_among, voters_max};
use catalog::policy::Policy;
use catalog::{Catalog, Command, ShardPlacement};
use cluster::Cluster;

use crate::loads::survey_loads;

/// The replication factor, and the progress of its last change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicationProgress {
    /// The replication factor.
    pub factor: u32,
    /// The replicas that each shard gets. They are fewer than the factor if the nodes are.
    pub copies: usize,
    /// Whether each shard also gets a witness, where its placement allows one.
    pub has_witness: bool,
    /// The number of shards, with the catalog.
    pub shards: usize,
    /// Those of them that have other replicas or voters than they should, or no primary.
    pub pending: usize,
}

/// Changes the factor, and returns before replicas were added or removed. Fails with `BadValue` (2) if it is out of range.
pub async fn set_replication_factor(cluster: &Cluster, factor: u32) -> Result<()> {
    let command = |catalog: &Catalog| {
        Ok(Command::SetReplicationFactor { factor, changes_seen: catalog.cluster().factor_changes })
    };
    cluster.catalog.change_seen(&command).await.map(drop)
}

/// Asks the primaries how far their groups have followed the factor.
pub async fn replication_progress(cluster: &Cluster) -> Result<ReplicationProgress> {
    let catalog = cluster.catalog.now().await?;
    let (loads, copies) = (survey_loads(cluster, &catalog).await, catalog.replicas_wanted());
    let reported: BTreeMap<_, _> =
        loads.values().flat_map(|node| &node.shards).map(|led| (led.shard, led.copies)).collect();
    let shards =
        Vec::from_iter(catalog.active().chain(catalog.archives()).flat_map(|record| record.kept_shards()));
    let wants_witness = |shard: &ShardPlacement| {
        catalog.placement(shard.shard).is_some_and(|(record, _)| {
            catalog.policies().wants_witness(&catalog.policies().of(&record.namespace))
        })
    };
    let is_complete = |shard: &ShardPlacement| {
        // It gets its copies before it serves, and gives up a surplus once it has a primary.
        if shard.is_unborn() {
            return shard.replicas.len() >= copies;
        }
        shard.replicas.len() == copies
            && shard.leaving.is_empty()
            && shard.leaving_witnesses.is_empty()
            && (shard.witness.is_some() || !wants_witness(shard))
            && reported.get(&shard.shard) == Some(&(copies as u64))
    };
    let membership = cluster.catalog.replica().membership();
    let voters = voters_among(catalog.cluster().catalog.len().min(voters_max(&catalog, CATALOG_SHARD)));
    let is_catalog_pending = membership.is_joint() || membership.voters.len() != voters;
    Ok(ReplicationProgress {
        factor: catalog.cluster().replication_factor,
        copies,
        has_witness: catalog.policies().wants_witness(&Policy::default()),
        shards: shards.len() + 1,
        pending: shards.iter().filter(|shard| !is_complete(shard)).count() + usize::from(is_catalog_pending),
    })
}
