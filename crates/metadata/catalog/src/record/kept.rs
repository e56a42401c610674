//! A dropped collection that can be brought back. Its shards are closed like those of any other, but their replicas stay.

use base::{CollectionId, Namespace, ShardId, Stamp, Timestamp};
use serde::{Deserialize, Serialize};

use super::CollectionRecord;

/// What the catalog knows of the drop of a collection that it keeps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeptDrop {
    /// Its time.
    pub time: Timestamp,
    /// Its statement.
    pub stamp: Stamp,
    /// The number of collections that the statement has dropped, kept or not.
    pub together: u32,
    /// The most replicas, with a witness, that one of its shards had. Nobody replaces the copies that are lost.
    pub replicas: u32,
    /// The collection that has taken its name, with the name that this one had before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<(CollectionId, Namespace)>,
}

impl CollectionRecord {
    /// Whether the replicas of a shard stay, because its dropped collection is kept.
    pub fn keeps(&self, shard: ShardId) -> bool {
        self.kept_drop.is_some() && self.shard_map.shards.iter().any(|mapped| mapped.shard == shard)
    }

    /// Whether it is kept, and each shard still has a majority of its replicas.
    pub fn can_be_restored(&self) -> bool {
        let has_majority = |replicas: u32| {
            self.shard_map.shards.iter().all(|shard| {
                (shard.members().count() + shard.witnesses().take(1).count()) * 2 > replicas as usize
            })
        };
        self.kept_drop.as_ref().is_some_and(|kept| has_majority(kept.replicas))
    }
}
