//! What one survivor has, as a value that can be taken to the machines of the others.
//!
//! A report has the whole catalog, with the key of the cluster's authority, and no documents. `docs/internals/formats/DATA_DIRECTORY.md` describes its
//! stored form.

use std::cmp::Ordering;

use base::{CollectionId, LogIndex, NodeId, ShardId, Term, Timestamp};
use bson::Binary;
use bytes::Bytes;
use catalog::log::Definition;
use catalog::{Catalog, RecoveryId};
use query::encoding::{decode_record, encode_record};
use query::state::ShardState;
use serde::{Deserialize, Serialize};

/// The first bytes of stored reports.
const MAGIC: &[u8] = b"psdb recovery report\n";

/// See the module's comment.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The id of the node's cluster.
    pub cluster_id: String,
    /// The node.
    pub node: NodeId,
    /// A random number. Those of all reports of a plan give its id.
    pub(crate) nonce: i64,
    /// No time on the node is after this one.
    pub(crate) clock: Timestamp,
    /// Its copy of the catalog. `None` if the node has no data at all.
    pub(crate) catalog: Option<CatalogCopy>,
    /// Its copies of shards.
    pub(crate) shards: Vec<ShardCopy>,
    /// Sentences about damage that its copies do not show.
    #[serde(default)]
    pub(crate) notes: Vec<String>,
}

/// How new a copy is: its last entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The term. `None` if the Raft log cannot be read to its end. The copy may then lack entries that it has acknowledged.
    pub term: Option<Term>,
    /// The index.
    pub index: LogIndex,
}

impl Position {
    /// Compares as an election does (Raft, section 5.4.1). Without both terms, the index decides.
    pub(crate) fn compare(self, other: Position) -> Ordering {
        match (self.term, other.term) {
            (Some(own), Some(others)) => (own, self.index).cmp(&(others, other.index)),
            _ => (self.index, self.term).cmp(&(other.index, other.term)),
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CatalogCopy {
    pub(crate) position: Position,
    /// Its keys and values.
    pub(crate) pairs: Vec<(Binary, Binary)>,
    /// Why records may be missing or outdated.
    #[serde(default)]
    pub(crate) damage: Option<String>,
    /// With damage: the last definitions in its change log, and `None` for dropped collections.
    #[serde(default)]
    pub(crate) logged: Vec<(CollectionId, Option<Definition>)>,
}

impl CatalogCopy {
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (Bytes, Bytes)> {
        self.pairs.iter().map(|(key, value)| (key.bytes.clone().into(), value.bytes.clone().into()))
    }

    pub(crate) fn load(&self) -> storage::Result<Catalog> {
        Catalog::load(self.pairs().map(Ok))
    }
}

/// A survivor's copy of a shard.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ShardCopy {
    /// The survivor.
    pub node: NodeId,
    /// The shard.
    pub shard: ShardId,
    /// The survivor's replica.
    pub(crate) replica: base::ReplicaId,
    /// Its last entry.
    pub position: Position,
    /// The time of its newest entry, as far as it is known.
    pub time: Timestamp,
    /// The number of documents that can be read.
    pub documents: u64,
    /// What is wrong with it, if a part cannot be read.
    pub damage: Option<String>,
    /// The documents that its damage concerns.
    #[serde(default)]
    pub ranges: Vec<IdRange>,
    /// The shard's state, if it can be read.
    pub(crate) state: Option<ShardState>,
}

/// The documents between two intact ones, in the order of `_id`. Some of them may be missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdRange {
    /// The `_id` before them as text, if there is one.
    pub above: Option<String>,
    /// The `_id` after them.
    pub below: Option<String>,
    /// Whether they may also be older versions, or deleted ones.
    pub may_be_outdated: bool,
}

impl ShardCopy {
    /// Whether a reshard had not filled it yet.
    pub(crate) fn is_unfilled(&self) -> bool {
        self.damage.is_none() && !self.is_whole()
    }

    /// Whether it has all documents of its shard as of some time.
    pub(crate) fn is_whole(&self) -> bool {
        self.damage.is_none() && self.state.as_ref().is_some_and(|state| state.receiving.is_empty())
    }
}

#[derive(Serialize, Deserialize)]
struct Reports {
    reports: Vec<Report>,
}

impl Report {
    /// The stored form of some reports.
    pub fn encode(reports: &[Report]) -> Vec<u8> {
        let record = document::record::to_vec(&Reports { reports: reports.to_vec() });
        [MAGIC, &encode_record(&record)].concat()
    }

    /// Reads the stored form. Fails with the end of a sentence about it.
    pub fn decode(stored: &[u8]) -> Result<Vec<Report>, String> {
        let record = stored.strip_prefix(MAGIC).ok_or("is not a report of 'psdb recover --report'")?;
        let body = decode_record(MAGIC, record).map_err(|_| "is damaged, or from a newer release")?;
        let read = document::record::from_slice::<Reports>(body);
        Ok(read.map_err(|error| format!("cannot be read by this release: {error}"))?.reports)
    }

    /// Whether both are of the same node, which has not changed in between.
    pub fn is_same_as(&self, other: &Report) -> bool {
        let copies = |report: &Report| {
            let shards = report.shards.iter().map(|copy| (copy.replica, copy.position, copy.documents));
            (report.catalog.as_ref().map(|copy| copy.position), shards.collect::<Vec<_>>())
        };
        (&self.cluster_id, self.node) == (&other.cluster_id, other.node) && copies(self) == copies(other)
    }

    /// The recoveries that led to the node's cluster. `None` if it has no intact catalog.
    pub(crate) fn recoveries(&self) -> Option<Vec<RecoveryId>> {
        Some(
            self.catalog
                .as_ref()
                .filter(|copy| copy.damage.is_none())?
                .load()
                .ok()?
                .cluster()
                .recoveries
                .clone(),
        )
    }
}
