//! The commands that change the catalog. Each command is one entry of the catalog's Raft log.

use base::versions::ClusterVersion;
use base::{
    CollectionId, Epoch, IndexId, Namespace, NodeId, ReplicaId, ReshardId, ShardId, Stamp, Timestamp,
};
use bson::Document;
use serde::{Deserialize, Serialize};

use crate::watermarks::{Handover, SessionNumbers};
use crate::{
    AccessChange, BalancerSettings, CollectionOptions, CollectionRecord, Failure, IndexFailure, IndexOptions,
    IndexSpec, LogSwitch, NodeFacts, NodeRecord, ReshardPlan, SearchIndexRecord, SettingChange, TrustChange,
    ViewRecord,
};

/// A command that changes the catalog.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Command {
    /// Creates the cluster with its name, its replication factor, and its first node, which gets the id 1. If the
    /// cluster exists, it only returns the first node.
    Found {
        /// The cluster's name.
        name: String,
        /// The number of replicas of each shard, if there are enough nodes.
        replication_factor: u32,
        /// The first node.
        node: NodeFacts,
    },
    /// Adds a node under a new id, and places a replica of the catalog on it. A repeated request with the same token
    /// returns the node that the first one added. Fails with `InvalidOptions` if the node does not support the cluster's
    /// version, and with `ConflictingOperationInProgress` if another node has the same name and is not known to be lost.
    JoinNode {
        /// A random token of the joining node; not empty.
        token: String,
        /// The node.
        facts: NodeFacts,
    },
    /// Updates the facts of a node. Has no effect if the node does not exist.
    RenewNode {
        /// The node.
        node: NodeId,
        /// The new facts.
        facts: NodeFacts,
    },
    /// Creates a collection and selects the nodes of its shards. Fails with `NamespaceExists` when another collection
    /// has the name. Fails with `WriteConflict` when a collection was dropped since the proposer read the catalog: the
    /// command may be a delayed duplicate, which must not restore a dropped collection.
    CreateCollection {
        /// Its name.
        namespace: Namespace,
        /// Its random UUID, chosen by the proposer.
        uuid: [u8; 16],
        /// Its options.
        options: CollectionOptions,
        /// How it is sharded from the start. `None` for a collection with one shard.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        sharding: Option<Box<Sharding>>,
        /// The number of dropped collections when the proposer read the catalog: [`crate::Catalog::drops`].
        drops_seen: u64,
    },
    /// Drops a collection, whose name is free from then on. Has no effect if it was already dropped.
    DropCollection {
        /// The collection.
        collection: CollectionId,
    },
    /// Gives a collection another name. If the command permits it, drops the collection that has this name. Has no effect
    /// if it was already done. Errors:
    ///
    /// - `NamespaceExists`: another collection has the name.
    /// - `ConflictingOperationInProgress`: the collection is being resharded.
    /// - `WriteConflict`: the collection was changed since the proposer read the catalog, or another one took the name.
    RenameCollection {
        /// The collection.
        collection: CollectionId,
        /// The version of its last revision when the proposer read the catalog.
        revision_seen: Epoch,
        /// A random token, not 0, that a repeated command has too.
        token: u64,
        /// The new name.
        to: Namespace,
        /// The collection to drop, if it still has this name.
        drop_target: Option<CollectionId>,
    },
    /// Replaces the options of a collection. Has no effect if it was already done. Fails with `WriteConflict` when the
    /// collection was changed since the proposer read the catalog, and with `ConflictingOperationInProgress` during a reshard.
    ChangeOptions {
        /// The collection.
        collection: CollectionId,
        /// See `RenameCollection`.
        revision_seen: Epoch,
        /// See `RenameCollection`.
        token: u64,
        /// The new options.
        options: CollectionOptions,
    },
    /// Reports that a replica of a dropped collection was removed. With the last replica, the collection's record is
    /// removed.
    ReplicaGone {
        /// The collection.
        collection: CollectionId,
        /// The replica.
        replica: ReplicaId,
    },
    /// Like `ReplicaGone`, for a replica that has seen its shard closed and without commit records. The other replicas can be removed
    /// from now on.
    ClosedReplicaGone {
        /// The shard.
        shard: ShardId,
        /// The replica.
        replica: ReplicaId,
    },
    /// Places a replica of a shard on a node that has none, if the shard has fewer than the replication factor. The
    /// replica starts as a learner.
    PlaceReplica {
        /// The shard.
        shard: ShardId,
        /// Its node.
        node: NodeId,
    },
    /// Moves all replicas of a node to other nodes. Fails with `NodeNotFound` (74) when the node is not in the cluster.
    /// Fails with `IllegalOperation` (20) when no other node could take the replicas, or when the drain would leave
    /// fewer nodes than the replication factor.
    DrainNode {
        /// The node.
        node: NodeId,
    },
    /// The same for all of these nodes, or for none. So no replica moves from one of them to another.
    DrainNodes {
        /// The nodes.
        nodes: Vec<NodeId>,
    },
    /// Cancels the drain of a node. Fails with `NodeNotFound` when it is not in the cluster.
    CancelDrain {
        /// The node.
        node: NodeId,
    },
    /// Removes a node from the cluster. Its id is never reused, and its name is free. Fails with `IllegalOperation`
    /// while it has replicas of shards, unless it is dead: then its replicas are placed on other nodes. Also fails with
    /// it for the last node that can store data, or when a shard has its only replica on the node. Has no effect if the
    /// node was already removed.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// Whether it also fails with `IllegalOperation` if a quorum would be lower. A leader of an earlier release ignores this.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        keeps_quorums: bool,
    },
    /// Marks a node as dead after a long time without an answer, so that its replicas are rebuilt on other nodes. Fails
    /// with `NodeNotFound` when it is not in the cluster.
    MarkDead {
        /// The node.
        node: NodeId,
    },
    /// Marks a dead node as alive again. Fails with `NodeNotFound` when it is not in the cluster.
    MarkAlive {
        /// The node.
        node: NodeId,
    },
    /// Records whether a node has stopped answering. Fails with `NodeNotFound` when it is not in the cluster. Since the cluster's version 28.
    MarkSilent {
        /// The node.
        node: NodeId,
        /// Whether the catalog's leader has no connection to it.
        is_silent: bool,
    },
    /// Records whether a node lacks disk space. Fails with `NodeNotFound` when it is not in the cluster.
    MarkSpace {
        /// The node.
        node: NodeId,
        /// Whether its disk has no room for background work.
        lacks_space: bool,
    },
    /// Records whether a node is slow. Fails with `NodeNotFound` when it is not in the cluster.
    MarkSlow {
        /// The node.
        node: NodeId,
        /// `None` if it is well again.
        slow: Option<crate::Slowness>,
    },
    /// Sets the weights of nodes, in percent. Fails with `NodeNotFound` when one is not in the cluster.
    WeighNodes {
        /// Each node with its weight.
        weights: Vec<(NodeId, u32)>,
    },
    /// Starts to split a collection for its load, in place of an earlier such split that is still copying. Returns and fails like
    /// [`Command::BeginReshard`].
    SplitForLoad {
        /// The collection.
        collection: CollectionId,
        /// The number of its shards, and the reason.
        split: crate::LoadSplit,
        /// The path of a placement key that the same copy applies, and the reason for that.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key: Option<(String, String)>,
        /// The hashes of the values that this key spreads. BSON has only signed numbers.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        spread: Vec<i64>,
    },
    /// Chooses a placement key or `_id`, which a reshard must then apply. Fails with `IllegalOperation` (20) if the collection can have
    /// none, and with `WriteConflict` unless the choice has the next number.
    ChooseKey {
        /// The collection.
        collection: CollectionId,
        /// The catalog sets the generation of its key, and the number of reshards.
        choice: crate::KeyChoice,
        /// The shard key that the proposer has seen. `WriteConflict` if a reshard has changed it. Earlier releases ignore this.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        key_seen: Option<Vec<String>>,
    },
    /// Changes the number of replicas of each shard. Fails with `BadValue` (2) if it is out of range, and with `WriteConflict` if
    /// it was changed since the proposer read the catalog: a delayed duplicate must not remove replicas. It
    /// also gives witnesses to an upgraded cluster, even if the number stays.
    SetReplicationFactor {
        /// The new number.
        factor: u32,
        /// The number of changes when the proposer read the catalog.
        changes_seen: u32,
    },
    /// Moves a replica to another node. The old replica leaves its group once the new one can replace it. Has no effect
    /// if this was already done. Beside a witness, a copy that is leaving `to` can stay in place of one on a dead node. Errors:
    ///
    /// - `ShardNotFound` (70) or `NodeNotFound`: the shard or a node does not exist.
    /// - `IllegalOperation`: there is no replica on `from` or already one on `to`, or `to` accepts no replicas.
    /// - `ConflictingOperationInProgress` (117): another replica of the shard is leaving, and `from` is not dead.
    /// - `WriteConflict`: a move of the shard was cancelled since the proposer read the catalog. So the command may be
    ///   a delayed duplicate of that move.
    MoveReplica {
        /// The shard.
        shard: ShardId,
        /// The current node of the replica.
        from: NodeId,
        /// Its new node.
        to: NodeId,
        /// The number of cancelled moves of the shard when the proposer read the catalog: [`crate::Catalog::cancels`].
        #[serde(default)]
        cancels_seen: u32,
    },
    /// Cancels the move of a replica: it stays, and the one that was placed for it leaves. Has no effect if this was
    /// already done. Fails with `ShardNotFound` when the shard does not exist, with `IllegalOperation` when the replica
    /// is not moving any more or its node must not keep it, and with `WriteConflict` as `MoveReplica` does.
    CancelMove {
        /// The shard.
        shard: ShardId,
        /// The replica that stays.
        replica: ReplicaId,
        /// See `MoveReplica`.
        cancels_seen: u32,
    },
    /// Removes a replica without a replacement. Has no effect if this was already done. Fails with `IllegalOperation`
    /// when too few replicas would remain on nodes that are in use, and otherwise as `MoveReplica` does.
    RetireReplica {
        /// The shard.
        shard: ShardId,
        /// The node of the replica.
        node: NodeId,
    },
    /// Places, moves or removes the witness of a shard. Has no effect if this was already done. Fails with `ShardNotFound`, with
    /// `WriteConflict` if the witness has moved since the proposer read the catalog, and with `IllegalOperation` if the result would not suit
    /// the shard.
    MoveWitness {
        /// The shard.
        shard: ShardId,
        /// Its placed witness when the proposer read the catalog.
        from: Option<ReplicaId>,
        /// The node of its next witness.
        to: Option<NodeId>,
        /// See `MoveReplica`.
        cancels_seen: u32,
    },
    /// Replaces a damaged replica by a new one on the same node, which starts as a learner. Has no effect if the replica is
    /// not placed any more. Fails with `ShardNotFound`, and with `IllegalOperation` for a shard's only replica.
    ReplaceReplica {
        /// The shard.
        shard: ShardId,
        /// The damaged replica.
        replica: ReplicaId,
    },
    /// Marks a shard or the catalog as paired, or removes the mark ([`crate::Pairs`]). Has no effect if the nodes and the settings
    /// contradict it by now. Since the cluster's version 27.
    SetPaired {
        /// The shard.
        shard: ShardId,
        /// The mark.
        is_paired: bool,
    },
    /// Reports that a leaving replica of a shard or of the catalog is no longer a member of its group. Has no effect if
    /// this was already reported, or if a move of the shard was cancelled since the proposer read the catalog: the
    /// replica may be a member again.
    ReplicaLeft {
        /// The shard.
        shard: ShardId,
        /// The replica.
        replica: ReplicaId,
        /// See `MoveReplica`.
        #[serde(default)]
        cancels_seen: u32,
    },
    /// Switches the balancer on or off. If it is off, lost replicas are still rebuilt and nodes are still drained.
    SetBalancer {
        /// Whether it is on.
        enabled: bool,
    },
    /// Changes the settings of the balancer. Fails with `BadValue` (2) when one is out of range.
    ChangeBalancerSettings {
        /// The new settings.
        settings: BalancerSettings,
    },
    /// Raises the cluster's version, see `base::versions`. Does nothing if it is not lower. Fails with `IllegalOperation` if a
    /// node does not support the new one.
    RaiseVersion {
        /// The new version.
        to: ClusterVersion,
    },
    /// Adds indexes in the state "building". Ignores an index that exists with the same key and options. Fails with
    /// `WriteConflict` when an index was dropped since the proposer read the catalog, as `CreateCollection` does.
    AddIndexes {
        /// The collection.
        collection: CollectionId,
        /// The number of dropped indexes of the collection when the proposer read the catalog.
        drops_seen: u64,
        /// The indexes.
        indexes: Vec<IndexSpec<()>>,
    },
    /// Changes the options of an index that do not change its entries. Has no effect if the index has them. Fails with
    /// `WriteConflict` when the options were changed since the proposer read the catalog, and with `IndexNotFound` when
    /// the index was dropped.
    ChangeIndex {
        /// The collection.
        collection: CollectionId,
        /// The index.
        index: IndexId,
        /// All of its options. `changes` is one more than the proposer has seen.
        options: IndexOptions,
    },
    /// Reports that a shard has applied "ready". With the last shard, the index is ready. Has no effect if the index
    /// was dropped.
    IndexReady {
        /// The collection.
        collection: CollectionId,
        /// The index.
        index: IndexId,
        /// The shard.
        shard: ShardId,
    },
    /// Reports that an index could not be built. Has no effect if the index was dropped.
    IndexFailed {
        /// The collection.
        collection: CollectionId,
        /// The index and the reason.
        failure: IndexFailure,
    },
    /// Drops indexes.
    DropIndexes {
        /// The collection.
        collection: CollectionId,
        /// The indexes.
        indexes: Vec<IndexId>,
    },
    /// Removes the records of dropped indexes whose entries were deleted.
    ForgetIndexes {
        /// The collection.
        collection: CollectionId,
        /// The indexes.
        indexes: Vec<IndexId>,
    },
    /// Starts to replace shards of a collection. Returns the reshard, or `Done` when it would change nothing. Fails
    /// with `ConflictingOperationInProgress` during another reshard or an index build of the collection, with
    /// `WriteConflict` when there was a reshard since the proposer read the catalog, and with `InvalidOptions` when an
    /// index could not be kept unique.
    BeginReshard {
        /// The collection.
        collection: CollectionId,
        /// The number of reshards of the collection when the proposer read the catalog.
        reshards_seen: u64,
        /// The shards to replace, and their replacements.
        plan: ReshardPlan,
    },
    /// Performs a step of a reshard. Has no effect if the reshard is over.
    StepReshard {
        /// The collection.
        collection: CollectionId,
        /// The reshard.
        reshard: ReshardId,
        /// The step.
        step: ReshardStep,
    },
    /// Changes users and roles. Fails with `WriteConflict` when they were changed since the proposer read the catalog,
    /// and with `IllegalOperation` while a node does not support them.
    ChangeAccess {
        /// [`crate::Access::version`] when the proposer read the catalog.
        seen: u64,
        /// The change.
        change: Box<AccessChange>,
    },
    /// Changes whom the nodes trust. Fails with `IllegalOperation` while a node does not support it.
    ChangeTrust(Box<TrustChange>),
    /// Adds a node like `JoinNode`, if it has an invitation that is still valid. Fails with `Unauthorized` (13) if not. A
    /// repeated request of the same node uses the invitation only once.
    JoinInvited {
        /// See `JoinNode`.
        token: String,
        /// See `JoinNode`.
        facts: NodeFacts,
        /// The SHA-256 hash of the invitation's secret.
        secret_hash: bson::Binary,
        /// The current time, in milliseconds since 1970.
        now_ms: i64,
    },
    /// Changes settings. Fails with `IllegalOperation` while a node does not support them, and with `BadValue` if there
    /// are too many or one is too large.
    ChangeSettings {
        /// One change for each setting.
        changes: Vec<SettingChange>,
    },
    /// Creates a view, or replaces it if its revision is one higher. Fails with `NamespaceExists` when there is a
    /// collection or another view with this name, with `GraphContainsCycle` (5) when it would read itself, with
    /// `ViewDepthLimitExceeded` (165), and with `WriteConflict` as `CreateCollection` does.
    PutView {
        /// The view.
        view: Box<ViewRecord>,
        /// See `CreateCollection`.
        drops_seen: u64,
    },
    /// Drops a view. Has no effect if it was already dropped.
    DropView {
        /// The view as the proposer read it.
        view: Box<ViewRecord>,
    },
    /// Replaces the search indexes of a collection. Has no effect if they are the same. Fails with `WriteConflict` when they
    /// were changed since the proposer read the catalog.
    ChangeSearchIndexes {
        /// The collection.
        collection: CollectionId,
        /// [`CollectionRecord::search_index_changes`] when the proposer read the catalog.
        changes_seen: u64,
        /// All of them.
        indexes: Vec<SearchIndexRecord>,
    },
    /// Drops all collections and views of a database. Fails with `WriteConflict` as `CreateCollection` does.
    DropDatabase {
        /// The database.
        database: String,
        /// See `CreateCollection`.
        drops_seen: u64,
    },
    /// Switches the change log of a collection on or off, if its options and the settings say so.
    SwitchLog {
        /// The collection.
        collection: CollectionId,
    },
    /// Reports that all shards of a collection write events. Has no effect if the log was switched again.
    LogStarted {
        /// The collection.
        collection: CollectionId,
        /// What its shards have adopted.
        switch: LogSwitch,
    },
    /// Like `ClosedReplicaGone`, for a shard whose replicas stay until its log is archived.
    ShardClosed {
        /// The shard.
        shard: ShardId,
    },
    /// Reports a page of the sessions of a shard whose collection has lost its name. Has no effect unless the handover is still owed.
    /// Since the cluster's version 27.
    HandOverSessions {
        /// The handover.
        handover: Handover,
        /// The sessions, each with its latest transaction number.
        sessions: SessionNumbers,
    },
    /// Prepares [`crate::confinement::Confinement::open_archive_of`].
    OpenArchive {
        /// The database.
        database: String,
    },
    /// Reports that a log of an outdated archive is in another one.
    LogMoved {
        /// The collection of the ended shard.
        collection: CollectionId,
        /// That shard.
        shard: ShardId,
        /// The time of its newest event.
        newest: Timestamp,
        /// The key of the other archive.
        archive: String,
    },

    /// Reports that the log of an ended shard is in the archive, or was discarded. Its replicas can be removed.
    LogArchived {
        /// The shard.
        shard: ShardId,
        /// The time of its newest event.
        newest: Option<Timestamp>,
        /// The key of its archive.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        area: Option<String>,
    },
    /// Removes old records of the catalog's own log, and begins that log if there is none: [`crate::trim_log`].
    TrimLog {
        /// The time up to which records are old.
        until: Timestamp,
    },
    /// A command of a client. Collections that it drops are kept, unless they are young and small.
    Stamped {
        /// Its statement.
        stamp: Stamp,
        /// The command.
        command: Box<Command>,
        /// The young collections in which the proposer has found many documents. Since the cluster's version 27.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        large: Vec<CollectionId>,
    },

    /// Lets the replicas of a kept collection be removed. Has no effect unless it is kept since this drop.
    ReleaseCollection {
        /// The collection.
        collection: CollectionId,
        /// The time of its drop.
        dropped: Timestamp,
    },
    /// Closes the shards of collections until their next revision. Fails like `ChangeOptions`.
    FenceCollections {
        /// Each with the version of its last revision when the proposer read the catalog.
        collections: Vec<(CollectionId, Epoch)>,
        /// See `RenameCollection`.
        token: u64,
    },
    /// Opens the collections that are still fenced with a token.
    LiftFence {
        /// That token.
        token: u64,
    },
    /// Restores, renames and removes collections and views, all or none. Fails like `RestoreCollections`, and with
    /// `ConflictingOperationInProgress` if a collection in use is not fenced with the token.
    Rearrange {
        /// The changes.
        wanted: Rearrangement,
        /// See `CreateCollection`.
        drops_seen: u64,
        /// That of the fence.
        token: u64,
    },
}

impl Command {
    /// The command with the stamp of its client, if that has one.
    #[must_use]
    pub fn stamped(self, stamp: Option<&Stamp>) -> Command {
        self.stamped_with(stamp, &[])
    }

    /// The same for a command that may drop these `large` collections.
    #[must_use]
    pub fn stamped_with(self, stamp: Option<&Stamp>, large: &[CollectionId]) -> Command {
        match stamp {
            Some(stamp) => {
                Command::Stamped { stamp: stamp.clone(), command: Box::new(self), large: large.to_vec() }
            }
            None => self,
        }
    }

    /// The inverse.
    pub fn unstamped(&self) -> (&Command, Option<&Stamp>) {
        match self {
            Command::Stamped { stamp, command, .. } => (command, Some(stamp)),
            command => (command, None),
        }
    }
}

/// What an undo does to the names of collections and views.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Rearrangement {
    /// Collections in use or kept, each with its new name. A collection without a name is dropped and kept.
    pub collections: Vec<(CollectionId, Option<Namespace>)>,
    /// The views that go.
    pub removed_views: Vec<ViewRecord>,
    /// The views that come back.
    pub restored_views: Vec<ViewRecord>,
    /// The collections that get old documents by a merge. They no longer count as young, so a drop keeps them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub aged: Vec<CollectionId>,
}

/// The shards of a new collection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sharding {
    /// The fields of the shard key.
    pub shard_key: Vec<String>,
    /// The shard key as the client wrote it.
    pub key_pattern: Document,
    /// The number of shards, at least 1.
    pub shards: u32,
}

/// The steps of a reshard. See `reshard`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ReshardStep {
    /// The group of an unborn target has its voters.
    Born {
        /// The target.
        target: ShardId,
    },
    /// A new shard replaces an unborn target.
    Rebuild {
        /// The target.
        target: ShardId,
        /// The node that builds the new shard. Without one, its documents pass through its Raft log.
        builder: Option<NodeId>,
    },
    /// A source has few changes left to copy.
    CaughtUp {
        /// The source.
        source: ShardId,
    },
    /// A source is sealed and completely copied. With the last source, the targets replace the sources.
    Complete {
        /// The source.
        source: ShardId,
    },
    /// The sources continue to serve, and the targets are removed.
    Abort {
        /// The reason.
        failure: Failure,
    },
    /// Pauses or resumes copying.
    Pause {
        /// Whether to pause.
        paused: bool,
    },
}

/// The result of a command.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// No further result.
    Done,
    /// The collection that was created or dropped.
    Collection(Box<CollectionRecord>),
    /// The node that joined.
    Node(Box<NodeRecord>),
    /// The reshard that was started.
    Reshard(ReshardId),
    /// The indexes that `AddIndexes` added, in order, without those that existed.
    Indexes(Vec<IndexId>),
}
