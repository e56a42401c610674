//! A dropped collection that can be brought back. Its shards are closed like those of any other, but their replicas stay,
//! and are moved and repaired like those of a collection in use.

use base::{CollectionId, Namespace, ShardId, Stamp, Timestamp};
use serde::{Deserialize, Serialize};

use super::{CollectionRecord, CollectionState, ShardPlacement};

/// What the catalog knows of the drop of a collection that it keeps.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct KeptDrop {
    /// Its time.
    pub time: Timestamp,
    /// Its statement.
    pub stamp: Stamp,
    /// The number of collections that the statement has dropped, kept or not.
    pub together: u32,
    /// The most replicas, with a witness, that one of its shards had, or fewer since a group has agreed to that.
    pub replicas: u32,
    /// The collection that has taken its name, with the name that this one had before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub successor: Option<(CollectionId, Namespace)>,
}

impl CollectionRecord {
    /// Whether an undo could need it after a drop.
    pub fn may_be_kept(&self) -> bool {
        !self.log.switch.is_unused() && !self.namespace.is_temporary()
    }

    /// How many of the first of [`CollectionRecord::all_shards`] must keep their replicas.
    pub(crate) fn lasting_shards(&self) -> usize {
        match (self.state, &self.kept_drop) {
            (CollectionState::Active, _) => {
                self.shard_map.shards.len() + self.reshard.as_ref().map_or(0, |reshard| reshard.targets.len())
            }
            (CollectionState::Dropping, Some(_)) => self.shard_map.shards.len(),
            (CollectionState::Dropping, None) => 0,
        }
    }

    /// Notes that a group of a kept drop has shrunk to its placement, so that this does not count as a loss.
    pub(crate) fn note_shrunk(&mut self, placement: &ShardPlacement) {
        let replicas = placement.replicas.len() + usize::from(placement.witness.is_some());
        if let Some(kept) = &mut self.kept_drop {
            kept.replicas = kept.replicas.min(u32::try_from(replicas).unwrap_or(u32::MAX));
        }
    }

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
