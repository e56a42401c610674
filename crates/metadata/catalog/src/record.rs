//! The records of the catalog and their format on disk.
//!
//! The value of a record is `[format version u8][crc32 u32 LE][BSON]`. Fields may be added with default values, but a
//! field's name must never be reused.

mod archive;
mod balancer;
mod groups;
mod kept;
mod placement_key;
mod load_split;
mod log;
mod placement;
mod protection;
mod reshard;
mod slowness;
mod splice;

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use base::versions::{ClusterVersion, Versions};
use base::{Code, CollectionId, Epoch, Error, IndexId, Namespace, NodeId, ReplicaId, ShardId, Timestamp};
use bson::Document;
use bytes::Bytes;
use document::{Collation, HashRange};
use indexing::IndexSpec;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::archive::Archive;
pub(crate) use self::archive::{archive_key, archive_name};
pub use self::balancer::BalancerSettings;
pub use self::kept::KeptDrop;
pub use self::load_split::LoadSplit;
pub use self::log::{CollectionLog, LogSwitch};
pub(crate) use self::placement::Copyset;
pub use self::placement::{ReplicaPlacement, ShardPlacement};
pub use self::placement_key::KeyChoice;
pub(crate) use self::placement_key::renewed_key;
pub use self::protection::{Protection, ProtectionSet, Protections};
pub use self::reshard::{Reshard, ReshardGroup, ReshardOutcome, ReshardPhase, ReshardPlan};
pub use self::slowness::{SlowCause, Slowness};
pub(crate) use self::splice::EncodedRecord;
use crate::{CollectionOptions, SearchIndexRecord};

/// The format version and the checksum.
const HEADER_BYTES: usize = 5;
/// The format version that this program writes.
const FORMAT_VERSION: u8 = 1;
/// A narrow shard has less than this part of the hashes of a mean shard.
const NARROW_PART: u64 = 12;

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Its id, which is never reused.
    pub id: NodeId,
    /// The facts that the node reports.
    #[serde(flatten)]
    pub facts: NodeFacts,
    /// The token of the request with which it joined, so that a repeated request finds its node.
    #[serde(default)]
    pub token: String,
    /// The node that replaced it, when it returned with the same addresses but without its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced_by: Option<NodeId>,
    /// Its state, as set by the operator.
    #[serde(default)]
    pub state: NodeState,
    /// The number of its replicas of shards when its last drain started.
    #[serde(default)]
    pub drain_total: u32,
    /// Whether the catalog's leader has marked it as dead, so that its replicas are rebuilt on other nodes.
    #[serde(default, skip_serializing_if = "is_false")]
    pub dead: bool,
    /// Whether it has not answered for some seconds. It keeps its replicas, but gets new ones only if no other node can.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_silent: bool,
    /// Whether its disk has no room for background work. It then gets new replicas only if no other node can.
    #[serde(default, skip_serializing_if = "is_false")]
    pub lacks_space: bool,
    /// Why the catalog's leader has marked it as slow. It then leads no group that another node can lead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slow: Option<Slowness>,
    /// Its share of the replicas, against that of the median node.
    #[serde(default = "usual_weight", skip_serializing_if = "is_usual_weight")]
    pub weight_percent: u32,
    /// Whether it has a certificate of the cluster's authority, and so accepts connections with TLS.
    #[serde(default, skip_serializing_if = "is_false")]
    pub certified: bool,
    /// Whether a recovery from a lost majority has removed it. It may still run, and must then be told.
    #[serde(default, skip_serializing_if = "is_false")]
    pub given_up: bool,
}

/// The state of a node, as set by the operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// It has replicas.
    #[default]
    InUse,
    /// Its replicas are moving to other nodes, and it gets new ones only if no other node can.
    Draining,
    /// It was removed from the cluster. Its id is never reused.
    Removed,
}

impl NodeRecord {
    /// The weights that a node can have.
    pub(crate) const WEIGHTS: RangeInclusive<u32> = 10..=1_000;

    /// Creates the record of a new node.
    pub fn new(id: NodeId, facts: NodeFacts, token: String) -> NodeRecord {
        NodeRecord {
            id,
            facts,
            token,
            replaced_by: None,
            state: NodeState::InUse,
            drain_total: 0,
            dead: false,
            is_silent: false,
            lacks_space: false,
            slow: None,
            weight_percent: usual_weight(),
            certified: false,
            given_up: false,
        }
    }

    /// Whether it is in the cluster.
    pub fn is_member(&self) -> bool {
        self.replaced_by.is_none() && self.state != NodeState::Removed
    }

    /// Whether it stores shards and will continue to do so, even if it is currently dead.
    pub fn is_in_use(&self) -> bool {
        self.facts.storage && self.replaced_by.is_none() && self.state == NodeState::InUse
    }

    /// Whether it may have witnesses and will continue to, even if it is currently dead.
    pub fn may_witness(&self) -> bool {
        (self.facts.storage || self.facts.witness)
            && self.replaced_by.is_none()
            && self.state == NodeState::InUse
    }

    /// Whether it accepts replicas of shards.
    pub fn takes_replicas(&self) -> bool {
        self.is_in_use() && !self.dead
    }

    /// Whether its replica of the catalog may vote if others can, too: it is alive and not draining.
    pub fn may_vote(&self) -> bool {
        self.replaced_by.is_none() && self.state == NodeState::InUse && !self.dead
    }
}

/// The facts that a node reports at every start.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NodeFacts {
    /// Its name, which is unique in the cluster.
    pub name: String,
    /// Its address for clients: `host:port`.
    pub listen: String,
    /// Its address for other nodes: `host:port`.
    #[serde(default)]
    pub peer: String,
    /// Whether it has replicas of shards. A node can be only a router.
    #[serde(default = "yes")]
    pub storage: bool,
    /// Whether it is only a witness. It then has no `storage`. This never changes.
    #[serde(default, skip_serializing_if = "is_false")]
    pub witness: bool,
    /// Its location (zone, rack) in the operator's terms.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The versions of a cluster that its program supports.
    #[serde(default = "first_versions")]
    pub versions: Versions,
    /// The protections that it uses and waives. Since cluster version 27.
    #[serde(default, skip_serializing_if = "Protections::is_empty")]
    pub protections: Protections,
}

impl NodeFacts {
    /// Whether the node has a name other than its address.
    pub fn is_named(&self) -> bool {
        self.name != self.listen
    }
}

/// The properties of the cluster as a whole.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ClusterRecord {
    /// Its name.
    pub name: String,
    /// The number of replicas of each shard, if there are enough nodes.
    pub replication_factor: u32,
    /// How often that was changed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub factor_changes: u32,
    /// Whether shards with two copies get witnesses. An upgrade to cluster version 25 alone does not set it.
    #[serde(default, skip_serializing_if = "is_false")]
    pub has_witnesses: bool,
    /// Whether the catalog's own group is marked as paired ([`crate::Pairs`]). Since cluster version 27.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_paired: bool,
    /// The replicas of the catalog itself: one on each node.
    pub catalog: Vec<ReplicaPlacement>,
    /// Replicas of the catalog that must leave its group and are still members.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<ReplicaPlacement>,
    /// The settings of the balancer.
    #[serde(default)]
    pub balancer: BalancerSettings,
    /// What its nodes may send each other and write into replicated logs: see `base::versions`.
    #[serde(default = "first_version")]
    pub version: ClusterVersion,
    /// The recoveries from a lost majority that led to this cluster, oldest first. Nodes with other lists never form one cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub recoveries: Vec<RecoveryId>,
    /// Whether it refuses all changes. Only a node that reads a copy of a directory has such a catalog, in its memory.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_read_only: bool,
}

/// One recovery from a lost majority: a random number that all survivors of its plan share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct RecoveryId(pub i64);

impl Default for ClusterRecord {
    /// A cluster with one node.
    fn default() -> ClusterRecord {
        let first =
            ReplicaPlacement { replica: ReplicaId(1), node: NodeId(1), founder: true, successor: None };
        ClusterRecord {
            name: "psdb".to_owned(),
            replication_factor: 3,
            factor_changes: 0,
            has_witnesses: false,
            is_paired: false,
            catalog: vec![first],
            leaving: Vec::new(),
            balancer: BalancerSettings::default(),
            version: first_version(),
            recoveries: Vec::new(),
            is_read_only: false,
        }
    }
}

fn first_versions() -> Versions {
    Versions::FIRST
}

fn first_version() -> ClusterVersion {
    ClusterVersion::FIRST
}

fn usual_weight() -> u32 {
    100
}

fn is_usual_weight(weight: &u32) -> bool {
    *weight == usual_weight()
}

fn yes() -> bool {
    true
}

fn is_false(value: &bool) -> bool {
    !value
}

/// The state of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CollectionState {
    /// It serves clients.
    Active,
    /// It was dropped, and its replicas are being removed or are kept for a while. Another collection may already have its name.
    Dropping,
}

/// A collection.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct CollectionRecord {
    /// Its id, which is never reused.
    pub id: CollectionId,
    /// The UUID that clients see.
    #[serde(with = "serde_uuid")]
    pub uuid: [u8; 16],
    /// Its current name.
    pub namespace: Namespace,
    /// The last change of its name or its options.
    #[serde(default, skip_serializing_if = "Revision::is_creation")]
    pub revision: Revision,
    /// Its options.
    pub options: CollectionOptions,
    /// Whether it is in use.
    pub state: CollectionState,
    /// Its indexes, the one on `_id` first, each with its state.
    pub indexes: Vec<(IndexSpec, IndexState)>,
    /// The id of the next index.
    pub next_index: IndexId,
    /// Number of dropped indexes.
    #[serde(default)]
    pub index_drops: u64,
    /// Why indexes could not be built. Kept until these indexes are dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failures: Vec<IndexFailure>,
    /// The fields whose hash determines the shard, as `document::ShardKey` lists them.
    pub shard_key: Vec<String>,
    /// The last choice for or against a placement key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_choice: Option<KeyChoice>,
    /// The number of shards that the user requested. Merges keep at least this many.
    #[serde(default)]
    pub shards_min: u32,
    /// The last split for its load.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_split: Option<Box<LoadSplit>>,
    /// The shard key as the client wrote it; empty if no client has sharded the collection.
    #[serde(default)]
    pub key_pattern: Document,
    /// Its shards.
    pub shard_map: ShardMap,
    /// The shards that have completed an index which is still being built.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub built: Vec<(IndexId, ShardId)>,
    /// The initial state of shards that a reshard created, and of the first one if the collection was created with options.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub births: Vec<Birth>,
    /// The current reshard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reshard: Option<Box<Reshard>>,
    /// Number of reshards.
    #[serde(default)]
    pub reshards: u64,
    /// The outcome of the last reshard.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_reshard: Option<ReshardOutcome>,
    /// Shards that were replaced or never used, with the replicas that are not removed yet.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<ShardPlacement>,
    /// After the drop: the shards that commit no more transactions, and have told the other shards of those that they did.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub closed: Vec<ShardId>,
    /// Its search indexes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub search_indexes: Vec<SearchIndexRecord>,
    /// Number of changes of its search indexes.
    #[serde(default)]
    pub search_index_changes: u64,
    /// The state of its change log.
    #[serde(default, skip_serializing_if = "CollectionLog::is_default")]
    pub log: CollectionLog,
    /// When it was created, if that was in cluster version 19 or later, and no merge has given it older documents.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
    /// After the drop, as long as it can be brought back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept_drop: Option<Box<KeptDrop>>,
    /// Whether it was ever brought back or fenced, so that a shard may still be closed.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_restored: bool,
    /// Whether its shards are closed in this revision, because an undo is about to take its name.
    #[serde(default, skip_serializing_if = "is_false")]
    pub is_fenced: bool,
}

impl CollectionRecord {
    /// An active collection without options, whose only index and whose shard key are on `_id`.
    pub fn new(id: CollectionId, namespace: Namespace, shard_map: ShardMap) -> CollectionRecord {
        CollectionRecord {
            id,
            uuid: [0; 16],
            namespace,
            revision: Default::default(),
            options: Default::default(),
            state: CollectionState::Active,
            indexes: vec![(IndexSpec::id_index(), IndexState::Ready)],
            next_index: IndexId(1),
            index_drops: 0,
            failures: Vec::new(),
            shard_key: vec!["_id".to_owned()],
            shards_min: 1,
            key_pattern: Default::default(),
            shard_map,
            built: Vec::new(),
            births: Vec::new(),
            reshard: None,
            reshards: 0,
            last_reshard: None,
            load_split: None,
            retired: Vec::new(),
            closed: Vec::new(),
            search_indexes: Vec::new(),
            search_index_changes: 0,
            created: None,
            kept_drop: None,
            is_restored: false,
            is_fenced: false,
            key_choice: None,
            log: Default::default(),
        }
    }

    /// The index called `name`.
    pub fn index(&self, name: &str) -> Option<&(IndexSpec, IndexState)> {
        self.indexes.iter().find(|(spec, _)| spec.name == name && !spec.options.is_implicit)
    }

    /// The search index called `name`.
    pub fn search_index(&self, name: &str) -> Option<&SearchIndexRecord> {
        self.search_indexes.iter().find(|index| index.name == name)
    }

    /// The default collation of its operations and indexes, which is also that of its index on `_id`.
    pub fn collation(&self) -> &Collation {
        self.indexes.first().map_or(Collation::simple(), |(spec, _)| spec.options.collation())
    }

    /// The shard key in the format for clients.
    pub fn shown_key(&self) -> Document {
        match self.key_pattern.is_empty() {
            true => bson::doc! { "_id": "hashed" },
            false => self.key_pattern.clone(),
        }
    }

    /// Whether clients see the collection as sharded: a client has sharded it, or it was split.
    pub fn is_sharded(&self) -> bool {
        !self.key_pattern.is_empty() || self.shard_map.shards.len() > 1
    }

    /// The index for the option `uniqueIds`, if it is ready or being built.
    pub fn unique_ids_index(&self) -> Option<&(IndexSpec, IndexState)> {
        self.indexes.iter().find(|(spec, state)| {
            spec.is_unique_ids_index() && !spec.is_placed_ids_index() && state.is_live()
        })
    }

    /// Whether the option `uniqueIds` is in effect: no two documents have the same `_id`, whatever the shard key is.
    pub fn has_unique_ids(&self) -> bool {
        self.unique_ids_index().is_some_and(|(_, state)| *state == IndexState::Ready)
    }

    /// The unique indexes for whose keys the shards ask each other.
    pub fn global_indexes(&self) -> impl Iterator<Item = &IndexSpec> {
        let all = self.indexes.iter().map(|(spec, _)| spec);
        all.filter(|spec| self.shard_map.shards.len() > 1 && !spec.is_unique_by_shard(&self.shard_key))
    }

    /// The version of the shard map by which requests to a shard are routed: the one in which it came into use, or that of
    /// a later change of the collection's name or options.
    pub fn served_since(&self, placement: &ShardPlacement) -> Epoch {
        placement.since.max(self.revision.since)
    }

    /// The token of the undo that has fenced it.
    pub fn fence(&self) -> Option<u64> {
        (self.is_fenced && self.state == CollectionState::Active).then_some(self.revision.token)
    }

    /// Begins a new version of the shard map, because the name or the options change. That ends a fence.
    pub(crate) fn revise(&mut self, token: u64) {
        self.is_fenced = false;
        self.shard_map.epoch = self.shard_map.epoch.next();
        self.revision = Revision { since: self.shard_map.epoch, token };
    }

    /// The initial state of a shard; `None` for the first one of a collection without options and without a log.
    pub fn birth(&self, placement: &ShardPlacement) -> Option<&Birth> {
        self.births.iter().find(|birth| birth.since == placement.since)
    }

    /// Whether the targets of its reshard have buckets. `None` without a reshard.
    pub fn reshards_to_buckets(&self) -> Option<bool> {
        Some(self.birth(self.reshard.as_ref()?.targets.first()?).is_some_and(|birth| birth.has_buckets))
    }

    /// After the drop: whether other shards may still have to learn from this one that a transaction was committed.
    pub fn must_close(&self, shard: ShardId) -> bool {
        let has_replicas =
            |mapped: &ShardPlacement| mapped.shard == shard && mapped.members().next().is_some();
        !self.closed.contains(&shard) && self.shard_map.shards.iter().any(has_replicas)
    }

    /// The current shards, and those that will replace some of them.
    pub fn kept_shards(&self) -> impl Iterator<Item = &ShardPlacement> {
        let targets = self.reshard.iter().flat_map(|reshard| &reshard.targets);
        self.shard_map.shards.iter().chain(targets)
    }

    /// All shards with replicas: the kept ones first, and then those that are being removed.
    pub fn all_shards(&self) -> impl Iterator<Item = &ShardPlacement> {
        self.kept_shards().chain(&self.retired)
    }

    /// The same, for changing the placement of their replicas.
    pub(crate) fn all_shards_mut(&mut self) -> impl Iterator<Item = &mut ShardPlacement> {
        let targets = self.reshard.iter_mut().flat_map(|reshard| &mut reshard.targets);
        self.shard_map.shards.iter_mut().chain(targets).chain(&mut self.retired)
    }
}

/// The last change of a collection's name or options.
///
/// Each change begins a new version of the shard map. A shard that has adopted it refuses requests that were routed by an
/// older one, so that no node uses the former name or options once all shards have.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revision {
    /// The version of the shard map since which they hold.
    pub since: Epoch,
    /// The random token of the command that made the change, by which a repeated command is recognised. 0 for the
    /// creation of the collection.
    pub token: u64,
}

impl Default for Revision {
    /// The creation of a collection.
    fn default() -> Revision {
        Revision { since: first_epoch(), token: 0 }
    }
}

impl Revision {
    fn is_creation(&self) -> bool {
        *self == Revision::default()
    }
}

/// The shards of a collection in the order of their hash ranges. Together, they own every hash exactly once.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ShardMap {
    /// Its version.
    pub epoch: Epoch,
    /// The shards.
    pub shards: Vec<ShardPlacement>,
}

impl ShardMap {
    /// The shard that owns `hash`.
    pub fn owner(&self, hash: u64) -> &ShardPlacement {
        self.shards.get(self.owner_position(hash)).expect("a partition point lies within its slice")
    }

    /// The position of the shard that owns `hash`.
    pub fn owner_position(&self, hash: u64) -> usize {
        let after = self.shards.partition_point(|shard| shard.hashes.first <= hash);
        after.checked_sub(1).expect("the first shard starts at hash zero")
    }

    /// Whether a shard has far fewer hashes than the mean. Data fills all hashes evenly, unless many documents share a value. So if
    /// such a shard is large or busy, it was split around one value again and again.
    pub fn is_narrow(&self, shard: &ShardPlacement) -> bool {
        shard.hashes.last - shard.hashes.first < u64::MAX / self.shards.len() as u64 / NARROW_PART
    }

    /// Whether the shards are in order and own every hash exactly once.
    pub(crate) fn covers_every_hash_once(&self) -> bool {
        HashRange::join(self.shards.iter().map(|shard| shard.hashes)) == Some(HashRange::WHOLE)
    }
}

/// The initial state of the targets of a reshard, or of the first shard of a collection with options. It is the same for all of their replicas, whenever they are created.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Birth {
    /// The version of the shard map in which the targets were first used.
    pub since: Epoch,
    /// The shards that they replaced.
    pub sources: Vec<ShardId>,
    /// The groups of the reshard, if it had several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<ReshardGroup>,
    /// The shard key of the sources.
    pub shard_key: Vec<String>,
    /// The indexes of the collection, except the one on `_id`.
    pub indexes: Vec<IndexSpec>,
    /// The options of the collection.
    #[serde(default, skip_serializing_if = "CollectionOptions::is_empty")]
    pub options: CollectionOptions,
    /// Whether their writes have events.
    #[serde(default, skip_serializing_if = "LogSwitch::is_unused")]
    pub log_switch: LogSwitch,
    /// Whether they store a time series in buckets. Their sources must do the same before they are copied.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_buckets: bool,
    /// The new collection that they form, if `convertToCapped` keeps the former one for an undo.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub collection: Option<CollectionId>,
}

fn is_zero(count: &u32) -> bool {
    *count == 0
}

/// The state of an index, in the catalog and in each shard. In a shard it is never `Failed`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum IndexState {
    /// It is being backfilled. Writes maintain it, but reads do not use it.
    #[serde(alias = "Maintained")]
    Building,
    /// Complete.
    Ready,
    /// It could not be built. The client that requested it drops it.
    Failed,
    /// It was dropped or has failed, and its entries are being deleted.
    Dropping,
}

/// An error that the catalog stores for the client that caused it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Failure {
    /// MongoDB's code.
    pub code: i32,
    /// The message.
    pub message: String,
    /// The additional fields of the reply, as the bytes of a BSON document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub details: Option<bson::Binary>,
    /// The node that has the real message and details, because they may quote a document.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld_by: Option<NodeId>,
}

impl Failure {
    /// Converts an error for storage.
    pub fn new(error: &Error) -> Failure {
        let binary = |bytes: &[u8]| bson::Binary {
            subtype: bson::spec::BinarySubtype::Generic,
            bytes: bytes.to_vec(),
        };
        let details = error.details.as_deref().map(binary);
        Failure { code: error.code.0, message: error.message.clone(), details, withheld_by: None }
    }

    /// Converts it back to an error.
    pub fn error(&self) -> Error {
        let error = Error::new(Code(self.code), self.message.clone());
        match &self.details {
            Some(details) => error.with_details(details.bytes.clone()),
            None => error,
        }
    }
}

/// Why an index could not be built.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct IndexFailure {
    /// The index.
    pub index: IndexId,
    /// The error for the client that requested it.
    #[serde(flatten)]
    pub failure: Failure,
}

impl IndexFailure {
    /// The failure of an index.
    pub fn new(index: IndexId, error: &Error) -> IndexFailure {
        IndexFailure { index, failure: Failure::new(error) }
    }
}

impl IndexState {
    /// Whether clients see the index: it is ready or being built.
    pub fn is_live(self) -> bool {
        matches!(self, IndexState::Building | IndexState::Ready)
    }
}

/// Encodes a record as a stored value.
pub(crate) fn encode<T: Serialize>(record: &T) -> Bytes {
    with_header(&document::record::to_vec(record))
}

fn with_header(body: &[u8]) -> Bytes {
    [&[FORMAT_VERSION][..], &crc32fast::hash(body).to_le_bytes(), body].concat().into()
}

/// Decodes a stored value. Fails on a wrong checksum or a newer format.
pub(crate) fn decode<T: DeserializeOwned>(key: &[u8], value: &[u8]) -> storage::Result<T> {
    let corrupt =
        |what: String| storage::Fault::corruption(format!("Catalog record {}: {what}", key.escape_ascii()));
    let body = checked_body(value).map_err(corrupt)?;
    document::record::from_slice(body).map_err(|error| corrupt(format!("does not decode: {error}")))
}

fn checked_body(value: &[u8]) -> Result<&[u8], String> {
    let (version, rest) = value.split_first().ok_or("is empty")?;
    if *version != FORMAT_VERSION {
        return Err(format!("has format version {version}, this program reads up to {FORMAT_VERSION}"));
    }
    let (checksum, body) = rest.split_first_chunk::<4>().ok_or("is too short")?;
    if u32::from_le_bytes(*checksum) != crc32fast::hash(body) {
        return Err("has a wrong checksum".to_owned());
    }
    Ok(body)
}

pub(crate) mod serde_uuid {
    //! A UUID as BSON binary, subtype 4.

    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(uuid: &[u8; 16], serializer: S) -> Result<S::Ok, S::Error> {
        bson::Binary { subtype: bson::spec::BinarySubtype::Uuid, bytes: uuid.to_vec() }.serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<[u8; 16], D::Error> {
        let binary = bson::Binary::deserialize(deserializer)?;
        binary.bytes.try_into().map_err(|_| serde::de::Error::custom("a UUID has 16 bytes"))
    }
}

/// The version of the shard map in which the first shard of a collection serves.
pub(crate) fn first_epoch() -> Epoch {
    Epoch(1)
}
