//! What the catalog knows of the change logs of a collection's shards.

use base::{ShardId, Timestamp};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Archive, CollectionRecord, CollectionState, ShardPlacement, archive_key};

/// How often a collection's log was switched on or off. A shard adopts only a higher count, so a late command has no effect.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode,
)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct LogSwitch(#[n(0)] pub u32);

impl LogSwitch {
    /// Whether writes have events.
    pub fn is_on(self) -> bool {
        self.0 % 2 == 1
    }

    /// Whether no write has ever had an event.
    pub fn is_unused(&self) -> bool {
        self.0 == 0
    }
}

/// The state of a collection's log.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct CollectionLog {
    /// What its shards must adopt.
    pub switch: LogSwitch,
    /// Whether every write has its events: the log is on, and all shards have adopted that.
    pub is_complete: bool,
    /// Whether it is incomplete because of the collection's own option, so that streams on others are not concerned.
    pub is_excluded: bool,
    /// The ended shards whose replicas are no longer needed for their logs.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub archived: Vec<ShardId>,
    /// What it holds, if the collection is an archive.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub archive: Option<Box<Archive>>,
}

impl CollectionLog {
    pub(super) fn is_default(&self) -> bool {
        *self == CollectionLog::default()
    }
}

impl CollectionRecord {
    /// Whether it is an archive.
    pub fn is_archive(&self) -> bool {
        archive_key(&self.namespace).is_some()
    }

    /// The key by which the catalog's log names this archive.
    pub fn archive_key(&self) -> Option<&str> {
        archive_key(&self.namespace).flatten()
    }

    /// The shards whose replicas have events of it: those in use, and ended ones until they are archived.
    pub fn logging_shards(&self) -> impl Iterator<Item = ShardId> {
        let is_used = !self.log.switch.is_unused();
        let mapped = self.shard_map.shards.iter().map(|shard| (shard, self.state == CollectionState::Active));
        let all = mapped.chain(self.retired.iter().map(|shard| (shard, false)));
        let has_log = move |(shard, is_in_use): &(&ShardPlacement, bool)| {
            is_used
                && (*is_in_use
                    || shard.members().next().is_some() && !self.log.archived.contains(&shard.shard))
        };
        all.filter(has_log).map(|(shard, _)| shard.shard)
    }

    /// Those of them that may have events from a time on. Replaced shards have none after the last switch, so that a reader of later
    /// events does not depend on them.
    pub fn shards_logging_at(&self, time: Timestamp) -> impl Iterator<Item = ShardId> {
        let switched_ms = self.last_reshard.as_ref().and_then(|last| last.ended_ms);
        let is_later =
            self.state == CollectionState::Active && switched_ms.is_some_and(|ms| ms < time.millis());
        self.logging_shards().take(if is_later { self.shard_map.shards.len() } else { usize::MAX })
    }

    /// Whether the replicas of an ended shard must stay, because its log is not archived yet.
    pub fn must_archive(&self, shard: ShardId) -> bool {
        self.logging_shards().any(|logging| logging == shard)
    }

    /// Notes that ended shards are no longer needed, and forgets those that are gone.
    pub(crate) fn note_archived(&mut self, shards: impl IntoIterator<Item = ShardId>) {
        if self.log.switch.is_unused() {
            return;
        }
        let mut archived = std::mem::take(&mut self.log.archived);
        archived.extend(shards);
        archived.retain(|shard| self.all_shards().any(|known| known.shard == *shard));
        self.log.archived = archived;
    }
}
