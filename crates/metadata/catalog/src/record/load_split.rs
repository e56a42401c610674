//! Why a collection has more shards than its size needs (`docs/decisions/125-cpu-load.md`).
//!
//! Always holds: the record ends with a reshard that a client requests, or that leaves fewer shards.

use base::{ReshardId, ShardId};
use serde::{Deserialize, Serialize};

use super::{CollectionRecord, Reshard};

/// The last split of a collection for its load.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LoadSplit {
    /// The number of shards after it. Merges keep as many while the collection has work.
    pub shards: u32,
    /// The number of nodes for which it was planned.
    pub nodes: u32,
    /// Why, as a clause.
    pub reason: String,
    /// Its reshard.
    pub reshard: ReshardId,
}

impl CollectionRecord {
    /// The running reshard, if it is a split for load.
    pub(crate) fn running_load_split(&self) -> Option<(&LoadSplit, &Reshard)> {
        self.load_split
            .as_deref()
            .zip(self.reshard.as_deref())
            .filter(|(split, reshard)| split.reshard == reshard.id)
    }

    /// The number of parts of each shard, for about so many equal shards in all.
    pub(crate) fn splits_towards(&self, shards: u32) -> impl Iterator<Item = (ShardId, u32)> {
        self.shard_map.shards.iter().map(move |placed| {
            let parts =
                (u128::from(placed.hashes.last - placed.hashes.first) * u128::from(shards) + (1 << 63)) >> 64;
            (placed.shard, (parts as u32).max(1))
        })
    }

    /// Its last split for load as a sentence, if that has succeeded.
    pub(crate) fn explain_load_split(&self) -> Option<String> {
        let split =
            self.load_split.as_ref().filter(|split| self.shard_map.shards.len() >= split.shards as usize)?;
        Some(format!("{} was split into {} shards: {}", self.namespace, split.shards, split.reason))
    }
}
