//! What operations cost in clusters of different sizes, and the limit on how that may grow.

use std::collections::BTreeMap;
use std::fmt;

/// The size that larger clusters are compared with. In smaller ones, many shards are on the router's own node, and take no call.
const BASE_NODES: u32 = 9;
/// How many more calls an operation by a unique key may take in a larger cluster.
const GROWTH_PERCENT_MAX: u64 = 15;

/// A kind of operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pattern {
    /// Finds a document by its shard key.
    ReadById,
    /// Updates a document by its shard key.
    UpdateById,
    /// Finds a document by a unique key.
    ReadByKey,
    /// Updates a document by a unique key.
    UpdateByKey,
    /// Finds documents by an index that is not unique.
    NewestTen,
    /// Inserts a document with a unique key.
    Insert,
    /// Looks for a unique key that no document has.
    ReadAbsentKey,
    /// Upserts by such a key.
    UpsertNewKey,
    /// Finds a document by its shard key, and joins another one by a unique key.
    JoinByKey,
    /// Deletes a document by a unique key.
    DeleteByKey,
}

/// What some operations have taken together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cost {
    /// Number of operations.
    pub operations: u64,
    /// Calls between routers, without Raft messages.
    pub calls: u64,
    /// Raft entries of all shards.
    pub entries: u64,
}

/// The costs for each number of nodes.
#[derive(Debug, Default)]
pub struct CostTable(pub BTreeMap<u32, BTreeMap<Pattern, Cost>>);

impl Pattern {
    /// In the order in which they run.
    pub(crate) const ALL: [Pattern; 10] = [
        Pattern::ReadById,
        Pattern::UpdateById,
        Pattern::ReadByKey,
        Pattern::UpdateByKey,
        Pattern::NewestTen,
        Pattern::Insert,
        Pattern::ReadAbsentKey,
        Pattern::UpsertNewKey,
        Pattern::JoinByKey,
        Pattern::DeleteByKey,
    ];
}

impl fmt::Display for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Pattern::ReadById => "read by _id",
            Pattern::UpdateById => "update by _id",
            Pattern::ReadByKey => "read by a unique key",
            Pattern::UpdateByKey => "update by a unique key",
            Pattern::NewestTen => "newest ten of a user",
            Pattern::Insert => "insert",
            Pattern::ReadAbsentKey => "read of an absent key",
            Pattern::UpsertNewKey => "upsert of a new key",
            Pattern::JoinByKey => "join by a unique key",
            Pattern::DeleteByKey => "delete by a unique key",
        })
    }
}

impl CostTable {
    /// Describes each read, update and insert by a unique key that takes too many more calls than on nine nodes.
    pub fn violations(&self) -> Vec<String> {
        let mut found = Vec::new();
        for (nodes, costs) in self.0.range(BASE_NODES + 1..) {
            for pattern in [Pattern::ReadByKey, Pattern::UpdateByKey, Pattern::Insert] {
                if let Some(base) = self.0.get(&BASE_NODES).and_then(|costs| costs.get(&pattern))
                    && let Some(cost) = costs.get(&pattern)
                    && cost.calls * base.operations * 100
                        > base.calls * cost.operations * (100 + GROWTH_PERCENT_MAX)
                {
                    found.push(format!("{pattern} takes over {GROWTH_PERCENT_MAX}% more calls on {nodes} nodes than on {BASE_NODES}"));
                }
            }
        }
        found
    }
}

impl fmt::Display for CostTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:24}", "calls / Raft entries")?;
        self.0.keys().try_for_each(|nodes| write!(f, "{nodes:9} nodes"))?;
        for pattern in Pattern::ALL {
            write!(f, "\n{pattern:24}")?;
            for cost in self.0.values().filter_map(|costs| costs.get(&pattern)) {
                let each = |total: u64| total as f64 / cost.operations as f64;
                write!(f, "{:8.2} / {:4.2}", each(cost.calls), each(cost.entries))?;
            }
        }
        Ok(())
    }
}
