//! Reports the former data that a rebuild or a recovery has kept, if a placement may forbid that data on this node.
//!
//! Such a folder may have the only copy of lost writes, also of other databases. Invariant: only the operator deletes it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use base::id::CATALOG_SHARD;
use base::{NodeId, ShardId};
use catalog::Catalog;
use router::Host;
use storage::{DataDirectory, DiskStore, LogOptions, RaftLog, SalvagedLog, SetAside, StoreOptions};

/// The folders in `set-aside` that were read, with their shards. `None` if these are unknown.
#[derive(Default)]
pub(super) struct FormerData {
    shards: BTreeMap<PathBuf, Option<BTreeSet<ShardId>>>,
}

impl FormerData {
    /// Returns a warning if folders may have forbidden data.
    pub(super) fn warning(
        &mut self,
        directory: &DataDirectory,
        host: &Host,
    ) -> storage::Result<Option<String>> {
        let Some((catalog, identity)) = host.catalog_state().zip(directory.identity()) else {
            return Ok(None);
        };
        let Some(node) = catalog.node(identity.node_id) else { return Ok(None) };
        if !is_excluded(&catalog, identity.node_id) {
            return Ok(None);
        }
        let mut doubtful = Vec::new();
        for aside in directory.data_set_aside()? {
            let shards =
                self.shards.entry(aside.folder.clone()).or_insert_with(|| shards_of(&aside, directory));
            let is_allowed = |shard: &ShardId| {
                catalog
                    .placement(*shard)
                    .is_some_and(|(record, _)| catalog.policies().of(&record.namespace).allows(&node.facts))
            };
            if !shards.as_ref().is_some_and(|shards| shards.iter().all(is_allowed)) {
                doubtful.push(aside.folder.display().to_string());
            }
        }
        Ok((!doubtful.is_empty()).then(|| {
            format!(
                "the former data in {} may have values that a placement forbids on this node. Delete it when the status shows all copies",
                doubtful.join(" and ")
            )
        }))
    }
}

/// Whether any placement forbids data on a node.
pub(super) fn is_excluded(catalog: &Catalog, node: NodeId) -> bool {
    catalog
        .node(node)
        .is_some_and(|node| catalog.policies().all().any(|(_, policy)| !policy.allows(&node.facts)))
}

/// The store lacks the newest replicas, and either engine may be the damaged one.
fn shards_of(aside: &SetAside, directory: &DataDirectory) -> Option<BTreeSet<ShardId>> {
    // The ids of another cluster mean nothing here.
    if aside.identity.as_ref()?.cluster_id != directory.identity()?.cluster_id {
        return None;
    }
    let options = StoreOptions { keyring: directory.keyring(), ..StoreOptions::default() };
    let stored = DiskStore::keyspaces_in(&aside.store, &options).unwrap_or_default();
    let mut shards = BTreeSet::from_iter(stored.iter().map(|name| name.shard));
    let options = LogOptions { keyring: directory.keyring(), ..LogOptions::default() };
    if let Ok(log) = SalvagedLog::open(&aside.raft, &options) {
        let replicas = log.replicas().unwrap_or_default();
        shards.extend(replicas.into_iter().filter_map(|replica| Some(log.state(replica).ok()??.shard)));
    }
    // Every node has the catalog, so nothing could be read if it is missing.
    shards.remove(&CATALOG_SHARD).then_some(shards)
}
