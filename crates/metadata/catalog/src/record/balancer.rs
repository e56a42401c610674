//! The settings of the balancer.
//!
//! They are stored in the cluster's record, and commands of the catalog change them. Invariant: stored settings have
//! passed `check`.

use base::{Error, Result};
use serde::{Deserialize, Serialize};

/// The settings of the balancer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancerSettings {
    /// Whether the balancer is on. If it is off, lost replicas are still rebuilt and nodes are still drained.
    pub enabled: bool,
    /// A shard with more bytes is split. Two neighbours are merged if they have less than a quarter of it together.
    pub split_bytes: u64,
    /// Whether a client has set `split_bytes`, also if to its default.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_own_split_bytes: bool,
    /// A shard with more operations per second is split.
    pub split_operations_per_s: u64,
    /// Largest number of replicas that may move to or from a node at the same time, at least one.
    pub moves_per_node_max: u32,
    /// Time without an answer after which a node's replicas are rebuilt on other nodes, in seconds.
    pub node_dead_after_s: u32,
    /// Whether PSDB chooses placement keys. A new cluster begins with it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub automatic_keys: bool,
}

impl Default for BalancerSettings {
    fn default() -> BalancerSettings {
        BalancerSettings {
            enabled: true,
            split_bytes: 1024 * 1024 * 1024,
            has_own_split_bytes: false,
            split_operations_per_s: 20_000,
            moves_per_node_max: 2,
            node_dead_after_s: 300,
            automatic_keys: false,
        }
    }
}

impl BalancerSettings {
    /// The smallest `split_bytes`. A smaller shard would cost more than its data.
    const SPLIT_BYTES_MIN: u64 = 1024 * 1024;

    /// The shortest `node_dead_after_s`, because a restart takes almost as long.
    const DEAD_AFTER_S_MIN: u32 = 5;

    /// By default, how many times larger shards may grow once every node can lead one. It bounds the time of a rebuild.
    const SPREAD_FACTOR: u64 = 8;

    /// So many shards are enough for that in a larger cluster. Otherwise new nodes would make large collections split and copy all their data.
    const SPREAD_SHARDS: usize = 32;

    /// Those of a new cluster.
    pub fn first() -> BalancerSettings {
        BalancerSettings { automatic_keys: true, ..BalancerSettings::default() }
    }

    /// The size above which a shard is split, if its collection has this many shards for this many nodes with data. Every read
    /// without the shard key asks all shards, so by default a collection gets no more of them than the cluster can use.
    pub fn split_bytes_of(&self, shards: usize, nodes: usize) -> u64 {
        let is_default = self.has_default_split_bytes();
        self.split_bytes
            * if is_default && shards >= nodes.min(BalancerSettings::SPREAD_SHARDS) {
                BalancerSettings::SPREAD_FACTOR
            } else {
                1
            }
    }

    pub(crate) fn has_default_split_bytes(&self) -> bool {
        !self.has_own_split_bytes && self.split_bytes == BalancerSettings::default().split_bytes
    }

    /// Fails with `BadValue` (2) when a setting is out of range.
    pub(crate) fn check(&self) -> Result<()> {
        // The numbers are stored as signed integers.
        let stored = |value: u64| i64::try_from(value).is_ok();
        if self.split_bytes < BalancerSettings::SPLIT_BYTES_MIN || !stored(self.split_bytes) {
            return Err(Error::bad_value(
                "a shard cannot be split at less than 1 MiB, or at more than 8 EiB",
            ));
        }
        if self.split_operations_per_s == 0 || !stored(self.split_operations_per_s) {
            return Err(Error::bad_value("a shard cannot be split at 0 or 2^63 operations per second"));
        }
        if self.moves_per_node_max == 0 {
            return Err(Error::bad_value("at least one replica at a time must be allowed to move"));
        }
        if self.node_dead_after_s < BalancerSettings::DEAD_AFTER_S_MIN {
            return Err(Error::bad_value("a node cannot count as dead in less than 5 seconds"));
        }
        Ok(())
    }
}
