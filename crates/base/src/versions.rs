//! The cluster versions that a program supports.
//!
//! A cluster version determines the messages between nodes and the content of replicated logs. Each program supports a
//! range of versions. Nodes can form a cluster if their ranges overlap. The catalog has the version of the cluster,
//! which all nodes support. It rises when all nodes support the next one. A program never sends or writes anything that
//! is newer than the cluster's version, so nodes can be upgraded one after the other.

use std::fmt;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::limits::{COMMAND_NESTING_MAX, NESTING_MAX};

/// The versions that this program supports. Every change that older programs must not ignore increases the newest
/// version.
pub const SUPPORTED: Versions = Versions { min: 1, max: RANGE_DELETES };

/// From this version on, the catalog has users and roles, and the nodes of a cluster authenticate each other.
pub const ACCESS_CONTROL: u32 = 2;

/// From this version on, indexes can have other options than `unique`, and other kinds of keys than `1` and `-1`.
pub const INDEX_OPTIONS: u32 = 2;
/// From this version on, collections have options, and can be renamed.
pub const COLLECTION_OPTIONS: u32 = 2;

/// From this version on, the catalog has views.
pub const VIEWS: u32 = 2;

/// From this version on, the filters and limits of a pipeline move to its beginning before it is divided.
pub const EARLY_FILTERS: u32 = 2;

/// From this version on, collections have search indexes.
pub const SEARCH_INDEXES: u32 = 2;

/// From this version on, nodes keep the states of their shards for snapshot reads.
pub const SNAPSHOT_READS: u32 = 2;

/// From this version on, shards ask each other for the keys of unique indexes that lack the shard key.
pub const GLOBAL_UNIQUE_INDEXES: u32 = 2;

/// From this version on, a shard stores its open transactions apart from its state.
pub const TRANSACTIONS_RECORD: u32 = 3;

/// From this version on, an upsert may insert its document into another shard than that of its filter.
pub const MOVED_UPSERTS: u32 = 3;

/// From this version on, shards limit the index entries of inserts that no snapshot of theirs has evaluated.
pub const INSERTS_WITHOUT_SNAPSHOT: u32 = 3;

/// From this version on, the cluster rebuilds damaged replicas and nodes, and nodes migrate their stores to format 2.
pub const SELF_REPAIR: u32 = 4;

/// From this version on, the router plans a pipeline alone, and sends each shard, or all shards of a node, their part.
pub const SHARD_PARTS: u32 = 5;

/// From this version on, index entries have payloads, long keys are cut, and collections have implicit indexes.
pub const RICH_ENTRIES: u32 = 5;

/// From this version on, documents and commands nest as deeply as in MongoDB.
pub const DEEP_NESTING: u32 = 6;

/// From this version on, the measurements of a time series may have equal `_id`s.
pub const EQUAL_IDS: u32 = 6;

/// From this version on, a node counts, or searches for the statements of a write, in several of its shards at once.
pub const JOINT_COMMANDS: u32 = 6;

/// From this version on, shards and the catalog keep change logs.
pub const CHANGE_LOG: u32 = 6;

/// From this version on, change logs obey the holds of backups, and have time series and the collations of views.
pub const BACKUPS: u32 = 7;

/// From this version on, the events in a Raft entry quote its documents.
pub const QUOTES: u32 = 8;

/// From this version on, nodes compact their replicas on request.
pub const COMPACT: u32 = 8;

/// From this version on, shards stage the writes of large transactions.
pub const LARGE_TRANSACTIONS: u32 = 9;

/// From this version on, a node that opens a read time promises it, so a primary with a lease closes its shard alone.
pub const PROMISED_TIMES: u32 = 10;

/// From this version on, a Raft entry can delete a range of keys, and stores have data directory format 3.
pub const RANGE_DELETES: u32 = 11;

/// From this version on, new text indexes have MongoDB's stop words.
pub const MONGODB_STOP_WORDS: u32 = 11;

/// From this version on, a primary closes its shard at the cutoff of a causal or majority read.
pub const READ_CUTOFFS: u32 = 11;

/// From this version on, a node whose wall clock has jumped asks the others for theirs.
pub const COMPARED_CLOCKS: u32 = 11;

/// From this version on, the catalog knows which nodes lack disk space.
pub const FULL_NODES: u32 = 11;

/// From this version on, the replication factor can be changed, and the number of the catalog's voters follows it.
pub const REPLICATION_CHANGES: u32 = 11;

/// How many levels of documents and arrays a cluster accepts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Nesting {
    /// In a stored document.
    pub stored: usize,
    /// In a command.
    pub command: usize,
}

impl Nesting {
    /// What every version accepts.
    pub const FIRST: Nesting = Nesting { stored: 100, command: 105 };

    /// The limits in a cluster of this version.
    pub const fn of_version(version: u32) -> Nesting {
        match version >= DEEP_NESTING {
            true => Nesting { stored: NESTING_MAX, command: COMMAND_NESTING_MAX },
            false => Nesting::FIRST,
        }
    }
}

/// A range of versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(array)]
pub struct Versions {
    /// The oldest version.
    #[n(0)]
    pub min: u32,
    /// The newest version.
    #[n(1)]
    pub max: u32,
}

impl Versions {
    /// The version of programs and clusters that do not state one.
    pub const FIRST: Versions = Versions { min: 1, max: 1 };

    /// Whether the range contains a version.
    pub const fn contain(self, version: u32) -> bool {
        self.min <= version && version <= self.max
    }

    /// Whether both ranges have a version in common.
    pub const fn overlaps(self, other: Versions) -> bool {
        self.min <= other.max && other.min <= self.max
    }
}

impl fmt::Display for Versions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.min == self.max {
            true => write!(f, "version {}", self.min),
            false => write!(f, "versions {} to {}", self.min, self.max),
        }
    }
}
