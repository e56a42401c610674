//! Cluster versions, and the features that they gate.
//!
//! A cluster version determines the messages between nodes and the content of replicated logs. Each program supports a
//! range of versions. Nodes can form a cluster if their ranges overlap. The catalog has the version of the cluster,
//! which all nodes support. It rises when all nodes support the next one. A program never sends or writes anything that
//! is newer than the cluster's version, so nodes can be upgraded one after the other.
//!
//! Invariant: only this module orders versions. Other code asks whether a [`ClusterVersion`] has a [`Feature`].

use std::fmt;
use std::sync::atomic::{AtomicU32, Ordering};

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::limits::{COMMAND_NESTING_MAX, NESTING_MAX};

/// The versions that this program supports. Every change that older programs must not ignore increases the newest
/// version.
pub const SUPPORTED: Versions = Versions::up_to(ClusterVersion(28));

/// Behaviour that must wait until every node of the cluster knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// The catalog has users and roles, and the nodes of a cluster authenticate each other.
    AccessControl,
    /// Indexes can have other options than `unique`, and other kinds of keys than `1` and `-1`.
    IndexOptions,
    /// Collections have options, and can be renamed.
    CollectionOptions,
    /// The catalog has views.
    Views,
    /// The filters and limits of a pipeline move to its beginning before it is divided.
    EarlyFilters,
    /// Collections have search indexes.
    SearchIndexes,
    /// Nodes keep the states of their shards for snapshot reads.
    SnapshotReads,
    /// Shards ask each other for the keys of unique indexes that lack the shard key.
    GlobalUniqueIndexes,
    /// A shard stores its open transactions apart from its state.
    TransactionsRecord,
    /// An upsert may insert its document into another shard than that of its filter.
    MovedUpserts,
    /// Shards limit the index entries of inserts that no snapshot of theirs has evaluated.
    InsertsWithoutSnapshot,
    /// The cluster rebuilds damaged replicas and nodes, and nodes migrate their stores to format 2.
    SelfRepair,
    /// The router plans a pipeline alone, and sends each shard, or all shards of a node, their part.
    ShardParts,
    /// Index entries have payloads, long keys are cut, and collections have implicit indexes.
    RichEntries,
    /// Documents and commands nest as deeply as in MongoDB.
    DeepNesting,
    /// The measurements of a time series may have equal `_id`s.
    EqualIds,
    /// A node counts, or searches for the statements of a write, in several of its shards at once.
    JointCommands,
    /// Shards and the catalog keep change logs.
    ChangeLog,
    /// Change logs obey the holds of backups, and have time series and the collations of views.
    Backups,
    /// The events in a Raft entry quote its documents.
    Quotes,
    /// Nodes compact their replicas on request.
    Compact,
    /// Shards stage the writes of large transactions.
    LargeTransactions,
    /// A node that opens a read time promises it, so a primary with a lease closes its shard alone.
    PromisedTimes,
    /// A Raft entry can delete a range of keys, and stores have data directory format 3.
    RangeDeletes,
    /// New text indexes have MongoDB's stop words.
    MongodbStopWords,
    /// A primary closes its shard at the cutoff of a causal or majority read.
    ReadCutoffs,
    /// A node whose wall clock has jumped asks the others for theirs.
    ComparedClocks,
    /// The catalog knows which nodes lack disk space.
    FullNodes,
    /// The replication factor can be changed, and the number of the catalog's voters follows it.
    ReplicationChanges,
    /// A directory names the shards that may have a key of a unique index.
    KeyDirectory,
    /// A collection can keep `_id` unique over all shards under any shard key.
    UniqueIds,
    /// A Raft entry can have the difference between two versions of a value.
    Deltas,
    /// Primaries lock documents for open transactions.
    TransactionLocks,
    /// Primaries keep what a router has sent them of an open transaction.
    CachedTransactions,
    /// Runs of the updates and deletes of an ordered write are committed together.
    OrderedRuns,
    /// Writes that compete for a document take turns at one node, and a node searches its shards as one for a single write.
    WriteQueues,
    /// The primaries of a collection can be kept together.
    GatheredPrimaries,
    /// Nodes report their statistics of query shapes.
    QueryShapes,
    /// Followers serve linearizable reads under a lease of their leader.
    ReadLeases,
    /// Replicas derive segments for search indexes, which can be full-text or approximate.
    SearchSegments,
    /// Time series are stored in buckets of compressed columns, and new ones sort the fields of their sources.
    SeriesBuckets,
    /// Shards send many groups in one row, and group for the pipelines of a `$facet`.
    PackedGroups,
    /// Nodes list their errors, the waits for transactions, and unused indexes.
    WorkloadSurveys,
    /// The mappings of a text index can have vectors.
    MappedVectors,
    /// Geospatial indexes accept all values that those of MongoDB accept.
    OddLocations,
    /// Text indexes have their second revision of terms, and nodes report the documents that these have only in part.
    RevisedSearchTerms,
    /// An index keeps the options without an effect that its creator gave.
    ListedIndexOptions,
    /// The router chooses the `_id`s of the upserts of a command.
    RoutedUpsertIds,
    /// Nodes send the profiler's entries with values that only readers of the collection may see.
    ProfiledStatements,
    /// A snapshot can name the nodes that have confirmed its time, and then needs no catalog.
    CollectionSnapshots,
    /// Retry records have the statements that changed nothing, and followers confirm such entries before their fsync.
    FinalRefusals,
    /// The catalog's voters tell their terms, so that a router can close the catalog in one round trip.
    CatalogPositions,
    /// A node that opens a read time tells how long its log of the catalog is, so a transaction needs no further round for its names.
    CatalogPromises,
    /// Placement knows regions and policies, and the catalog's voters are spread over zones.
    Regions,
    /// Nodes report their vital signs, and the catalog knows the slow ones.
    SlowNodes,
    /// Nodes relay the connections of others.
    Relays,
    /// Collections can have a placement key.
    PlacementKeys,
    /// The target of a reshard takes the pieces of a scan in any order.
    UnorderedScans,
    /// Events have their statement and what they overwrote, dropped collections are kept, and both can be undone.
    History,
    /// Of two regions, the home has the majority. No node that would lower a quorum after a failure is left.
    FullQuorums,
    /// A confined area names its region, and everything that holds a database's values follows that database.
    Confinement,
    /// Changes of definitions have their statements, and an undo follows collections through them.
    WholeUndos,
    /// The keys in the store's blocks share their prefixes, and data directories have format 5 or 6.
    SharedPrefixes,
    /// A collection or the cluster can choose the compressor of its blocks.
    Compressors,
    /// The transfer of a snapshot continues after a broken link.
    ResumedSnapshots,
    /// One scan builds several indexes, and its position is replicated.
    JointBuilds,
    /// The catalog has the settings for the pace of background work, and nodes report their copies.
    BackgroundPace,
    /// The targets of a reshard begin with tables, which no Raft entry has carried.
    IngestedTargets,
    /// Many shards of a collection split side by side, and writers that outrun a copy are slowed.
    ParallelSplits,
    /// Nodes report their CPU time and their capacity, and the catalog remembers why a collection was split.
    CpuLoad,
    /// The key directory is rebuilt gradually, shards under a placement key merge, and writes select by that key.
    SmoothSwitches,
    /// Filters, pipelines and views can have JavaScript.
    Scripts,
    /// The position of a read names the conditions that give its bounds, and a wildcard index records the paths of its arrays.
    ChosenBounds,
    /// Updates by a pipeline can share their search in all shards.
    BatchedPipelines,
    /// A shard with two copies can have a witness, and a node can be only a witness.
    Witnesses,
    /// Shards check the ballot of a transaction that moves a document.
    FencedMoves,
    /// The `electionId` of a replica set is a time, and no longer a term.
    ElectionTimes,
    /// A majority write waits for both copies of a shard without a witness.
    TwoDisks,
    /// Dropped collections that are kept for an undo move like other data.
    MovedDrops,
    /// Forgetting a history also erases the documents in retry records.
    Erasure,
    /// The history has the updates of one document that changed nothing, and the catalog's log has the changes of users and roles.
    UnchangedWrites,
    /// The catalog recognises the retry of a write whose collection has lost its name.
    RetriesAcrossRenames,
    /// The target of a migration refuses other writes until the cutover.
    MigrationTargets,
    /// The catalog records that the cluster requires access control or encryption.
    ClusterProtection,
    /// A shard reports its sessions to the catalog in several pages.
    PagedHandovers,
    /// The history has the deletes that have found no document.
    MissedDeletes,
    /// The catalog knows which nodes do not answer, before they count as dead.
    SilentNodes,
    /// A large frame between nodes is sent in pieces.
    FramePieces,
}

impl Feature {
    /// The first version that has the feature. A released version never gets another one.
    #[inline]
    pub const fn since(self) -> ClusterVersion {
        ClusterVersion(match self {
            Feature::AccessControl
            | Feature::IndexOptions
            | Feature::CollectionOptions
            | Feature::Views
            | Feature::EarlyFilters
            | Feature::SearchIndexes
            | Feature::SnapshotReads
            | Feature::GlobalUniqueIndexes => 2,
            Feature::TransactionsRecord | Feature::MovedUpserts | Feature::InsertsWithoutSnapshot => 3,
            Feature::SelfRepair => 4,
            Feature::ShardParts | Feature::RichEntries => 5,
            Feature::DeepNesting | Feature::EqualIds | Feature::JointCommands | Feature::ChangeLog => 6,
            Feature::Backups => 7,
            Feature::Quotes | Feature::Compact => 8,
            Feature::LargeTransactions => 9,
            Feature::PromisedTimes => 10,
            Feature::RangeDeletes
            | Feature::MongodbStopWords
            | Feature::ReadCutoffs
            | Feature::ComparedClocks
            | Feature::FullNodes
            | Feature::ReplicationChanges => 11,
            Feature::KeyDirectory
            | Feature::UniqueIds
            | Feature::Deltas
            | Feature::TransactionLocks
            | Feature::CachedTransactions
            | Feature::OrderedRuns
            | Feature::WriteQueues
            | Feature::GatheredPrimaries
            | Feature::QueryShapes
            | Feature::ReadLeases => 12,
            Feature::SearchSegments => 13,
            Feature::SeriesBuckets | Feature::PackedGroups | Feature::WorkloadSurveys => 14,
            Feature::MappedVectors
            | Feature::OddLocations
            | Feature::RevisedSearchTerms
            | Feature::ListedIndexOptions
            | Feature::RoutedUpsertIds
            | Feature::ProfiledStatements => 15,
            Feature::CollectionSnapshots | Feature::FinalRefusals | Feature::CatalogPositions => 16,
            Feature::CatalogPromises | Feature::Regions | Feature::SlowNodes | Feature::Relays => 17,
            Feature::PlacementKeys | Feature::UnorderedScans => 18,
            Feature::History => 19,
            Feature::FullQuorums | Feature::Confinement => 20,
            Feature::WholeUndos => 21,
            Feature::SharedPrefixes
            | Feature::Compressors
            | Feature::ResumedSnapshots
            | Feature::JointBuilds
            | Feature::BackgroundPace => 22,
            Feature::IngestedTargets
            | Feature::ParallelSplits
            | Feature::CpuLoad
            | Feature::SmoothSwitches => 23,
            Feature::Scripts | Feature::ChosenBounds | Feature::BatchedPipelines => 24,
            Feature::Witnesses => 25,
            Feature::FencedMoves => 26,
            Feature::ElectionTimes
            | Feature::TwoDisks
            | Feature::MovedDrops
            | Feature::Erasure
            | Feature::UnchangedWrites
            | Feature::RetriesAcrossRenames
            | Feature::MigrationTargets
            | Feature::ClusterProtection => 27,
            Feature::PagedHandovers
            | Feature::MissedDeletes
            | Feature::SilentNodes
            | Feature::FramePieces => 28,
        })
    }
}

/// What a cluster can do. It is encoded as its number, but has no order and no accessor for that number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[serde(transparent)]
#[cbor(transparent)]
pub struct ClusterVersion(#[n(0)] u32);

impl ClusterVersion {
    /// The version of a cluster that does not state one. It has no feature.
    pub const FIRST: ClusterVersion = ClusterVersion(1);

    /// The version with this number.
    pub const fn new(number: u32) -> ClusterVersion {
        ClusterVersion(number)
    }

    /// Whether every node of the cluster knows the feature.
    #[inline]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.since().0
    }

    /// The version after a request to raise this one. `None` if it stays: a version never falls.
    pub fn raised_to(self, to: ClusterVersion) -> Option<ClusterVersion> {
        (to.0 > self.0).then_some(to)
    }

    /// The predecessor.
    #[must_use]
    pub const fn previous(self) -> ClusterVersion {
        ClusterVersion(self.0.saturating_sub(1))
    }

    /// The successor.
    #[must_use]
    pub const fn next(self) -> ClusterVersion {
        ClusterVersion(self.0.saturating_add(1))
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A [`ClusterVersion`] that threads share. It has no feature until it is raised.
#[derive(Debug, Default)]
pub struct AtomicClusterVersion(AtomicU32);

impl AtomicClusterVersion {
    /// The newest version to which it was raised.
    #[inline]
    pub fn get(&self) -> ClusterVersion {
        ClusterVersion(self.0.load(Ordering::Relaxed))
    }

    /// Follows the cluster's version. An older one has no effect.
    pub fn raise(&self, to: ClusterVersion) {
        self.0.fetch_max(to.0, Ordering::Relaxed);
    }
}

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
    pub const fn of_version(version: ClusterVersion) -> Nesting {
        match version.has(Feature::DeepNesting) {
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
    pub min: ClusterVersion,
    /// The newest version.
    #[n(1)]
    pub max: ClusterVersion,
}

impl Versions {
    /// The version of programs and clusters that do not state one.
    pub const FIRST: Versions = Versions::up_to(ClusterVersion::FIRST);

    /// All versions from the first one to `max`.
    pub const fn up_to(max: ClusterVersion) -> Versions {
        Versions { min: ClusterVersion::FIRST, max }
    }

    /// The newest version that all of these ranges reach.
    pub fn newest_common(ranges: impl Iterator<Item = Versions>) -> ClusterVersion {
        ranges.map(|range| range.max.0).min().map_or(ClusterVersion::FIRST, ClusterVersion)
    }

    /// The versions of the range, oldest first.
    pub fn iter(self) -> impl Iterator<Item = ClusterVersion> {
        (self.min.0..=self.max.0).map(ClusterVersion)
    }

    /// Whether a program with this range is too old for a version.
    pub const fn end_before(self, version: ClusterVersion) -> bool {
        self.max.0 < version.0
    }

    /// Whether the range contains a version.
    pub const fn contain(self, version: ClusterVersion) -> bool {
        self.min.0 <= version.0 && version.0 <= self.max.0
    }

    /// Whether both ranges have a version in common.
    pub const fn overlaps(self, other: Versions) -> bool {
        !self.end_before(other.min) && !other.end_before(self.min)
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
