//! What the record of a collection says about its reshards, and the plan that begins one.
//!
//! `evaluate::reshard` describes the steps of a reshard.

use base::{ReshardId, ShardId, Stamp};
use bson::Document;
use document::HashRange;
use serde::{Deserialize, Serialize};

use super::{CollectionRecord, Failure, ShardPlacement};
use crate::CollectionOptions;

/// A running reshard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Reshard {
    /// Its id.
    pub id: ReshardId,
    /// The shards to replace, in the order of the shard map.
    pub sources: Vec<ShardId>,
    /// The shards that replace them, in the order of their hashes.
    pub targets: Vec<ShardPlacement>,
    /// The shard key of the targets.
    pub shard_key: Vec<String>,
    /// The shard key as the client wrote it.
    pub key_pattern: Document,
    /// Its progress.
    pub phase: ReshardPhase,
    /// Sources with few changes left to copy.
    pub caught_up: Vec<ShardId>,
    /// Sources that are sealed and completely copied.
    pub complete: Vec<ShardId>,
    /// The new minimum number of shards of the collection, if it changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards_min: Option<u32>,
    /// The token of its plan.
    #[serde(default)]
    pub token: u64,
    /// The new options of the collection, if they change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<CollectionOptions>,
    /// Whether a user has paused copying.
    pub paused: bool,
    /// The statement, if it changes the options.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
}

/// Sources whose documents go only to the targets within their own hashes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReshardGroup {
    /// The hashes that they own together.
    pub hashes: HashRange,
    /// The sources, in the order of the shard map.
    pub sources: Vec<ShardId>,
}

/// The phase of a reshard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReshardPhase {
    /// Documents are copied while the sources serve clients.
    Copying,
    /// The sources are sealed while the last changes are copied.
    Sealing,
}

/// The outcome of a reshard.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReshardOutcome {
    /// Its id.
    pub id: ReshardId,
    /// Why it was aborted; `None` if it succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<Failure>,
    /// The token of its plan.
    #[serde(default)]
    pub token: u64,
    /// The millisecond of the cluster's time in which it has succeeded. Earlier releases do not note it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_ms: Option<i64>,
}

/// The shards to replace, and their replacements.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReshardPlan {
    /// Shards in the order of the shard map. A new shard key needs all of them.
    pub sources: Vec<ShardId>,
    /// The hash ranges of the targets, in order. Together, they equal those of the sources.
    pub targets: Vec<HashRange>,
    /// The shard key of the targets, and the same as the client wrote it.
    pub shard_key: Vec<String>,
    /// See `shard_key`.
    pub key_pattern: Document,
    /// The new minimum number of shards. A client that requests shards does not want them to be merged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shards_min: Option<u32>,
    /// A random token of the proposer, below 2^63, so that a repeated plan finds the reshard that it started. 0 for
    /// none.
    #[serde(default)]
    pub token: u64,
    /// New options of the collection. They need a plan for all of its shards.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub options: Option<CollectionOptions>,
    /// Whether the sources have so few documents that Raft entries carry them sooner than tables and snapshots would.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_small: bool,
}

impl ReshardPlan {
    /// A plan that keeps the shard key. Under a placement key, it may have more sources than these.
    pub fn of_key(record: &CollectionRecord, sources: Vec<ShardId>, targets: Vec<HashRange>) -> ReshardPlan {
        let (shard_key, key_pattern) = (record.shard_key.clone(), record.key_pattern.clone());
        let mut plan = ReshardPlan {
            sources,
            targets,
            shard_key,
            key_pattern,
            shards_min: None,
            token: 0,
            options: None,
            is_small: false,
        };
        plan.widen_for_placement_key(record);
        plan
    }

    /// The same plan, but the collection then keeps the resulting number of shards.
    #[must_use]
    pub fn to_stay(self, record: &CollectionRecord) -> ReshardPlan {
        let shards = record.shard_map.shards.len() - self.sources.len() + self.targets.len();
        ReshardPlan { shards_min: u32::try_from(shards).ok(), ..self }
    }
}
