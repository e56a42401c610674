//! The replicated state of a shard that evaluation depends on: hash range, epoch, seal, options of the collection,
//! indexes and open transactions.
//!
//! It is stored in the shard's keyspace (`stored`), and only entries of the shard's Raft log change it. The catalog decides on
//! the changes and their order, but a leader never evaluates writes with its node's copy of the catalog.

mod stored;

use std::sync::Arc;

use base::{CollectionId, Epoch, IndexId, ReshardId, ShardId, Term, Timestamp};
use bytes::Bytes;
use catalog::{CollectionOptions, CollectionRecord, IndexSpec, IndexState, LogSwitch, ShardPlacement};
use document::collation::SORT_KEYS;
use document::{DocRef, HashRange, ShardKey};
use indexing::{ARRAYS_ANYWHERE, DOTTED_NAME};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use self::stored::{serde_areas, serde_key, serde_list};
use crate::Failure;
use crate::placement_key::former_hash;
use crate::reader::Reader;
use crate::staged::{Area, Layer, Phase};
use crate::transaction::{Committed, Prepared, TransactionId};

/// The replicated state of one shard. Its copies share the long lists, because each commit on several shards makes some.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardState {
    /// The collection that the shard is a part of.
    pub collection: CollectionId,
    /// The hashes of the shard keys that the shard owns.
    #[serde(rename = "hashes")]
    pub hash_range: HashRange,
    /// The version of the shard map since which the shard serves, or since which its collection has its name and options.
    /// Requests that were routed by another version are refused.
    pub epoch: Epoch,
    /// The fields from which the hashes are computed.
    #[serde(default = "ShardKey::on_id")]
    pub shard_key: ShardKey,
    /// Whether the shard is sealed: it does not serve clients, because other shards are about to replace it, or it was dropped.
    pub sealed: bool,
    /// Whether it was replaced, has deleted its documents and indexes, and stays only for its change log.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_vacated: bool,
    /// The reshard for which the shard writes change notes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub noting: Option<ReshardId>,
    /// The shards that this one is about to replace and has not copied completely. It does not serve clients before it
    /// has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub receiving: Vec<Source>,
    /// The shards whose retry records were copied to this one.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "serde_list")]
    pub origins: Arc<Vec<Origin>>,
    /// The transactions on several shards that this one has prepared, and that their anchors may not have decided.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub prepared: Vec<Prepared>,
    /// The transactions on several shards that this one has committed, as their anchor, and that the others may not have
    /// written.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub committed: Vec<Committed>,
    /// The areas of large transactions. A shard that has one stores its transactions apart.
    #[serde(default, skip_serializing_if = "Vec::is_empty", with = "serde_areas")]
    pub staged: Vec<Area>,
    /// Whether `prepared` and `committed` are stored in a record of their own.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub transactions_apart: bool,
    /// Whether new index entries have payloads, and may have cut keys. Programs before cluster version 5 know neither.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_rich_entries: bool,
    /// Whether writes have events.
    #[serde(default, skip_serializing_if = "LogSwitch::is_unused")]
    pub log_switch: LogSwitch,
    /// The options of the collection since `epoch`.
    #[serde(default, skip_serializing_if = "CollectionOptions::is_empty")]
    pub options: CollectionOptions,
    /// How it stores its documents.
    #[serde(default, skip_serializing_if = "Layout::is_plain")]
    pub layout: Layout,
    /// Its indexes except the one on `_id`, in the order of their ids.
    #[serde(with = "serde_list")]
    pub indexes: Arc<Vec<ShardIndex>>,
}

/// How a shard stores its documents. Only a time series leaves the first layout, and never returns to an earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Layout {
    /// Each under its key.
    #[default]
    Documents,
    /// The same, and those before this key at their places too. Reads use only the former, and writes change both.
    Converting(#[serde(with = "serde_key")] Bytes),
    /// At their places, in buckets or loose (`series`).
    Buckets,
}

impl Layout {
    fn is_plain(&self) -> bool {
        *self == Layout::Documents
    }
}

/// A source shard of a reshard, as a target knows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(map)]
pub struct Source {
    /// Its id.
    #[n(0)]
    pub shard: ShardId,
    /// The copy run whose batches are accepted. Batches of earlier runs are refused.
    #[n(1)]
    pub driver: Driver,
    /// The number of the last batch that was accepted from this run.
    #[cbor(n(2), decode_with = "base::cbor::counter")]
    pub number: u64,
    /// The progress of copying it.
    #[n(3)]
    pub reached: Reached,
}

/// A copy run: one attempt to copy a shard. Later runs are greater. Each term has one leader, whose process counts its
/// runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, Encode, Decode)]
#[cbor(array)]
pub struct Driver {
    /// The term of the shard's leader.
    #[n(0)]
    pub term: Term,
    /// The number of the run within the term.
    #[cbor(n(1), decode_with = "base::cbor::counter")]
    pub run: u64,
}

impl Driver {
    /// Less than every run.
    pub const NONE: Driver = Driver { term: Term(0), run: 0 };
}

/// The progress of copying a shard.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(map)]
pub struct Reached {
    /// The last key of the source that was scanned; empty before the first.
    #[serde(with = "serde_key")]
    #[cbor(n(0), encode_with = "base::cbor::bytes::encode", decode_with = "crate::cbor::decode_scanned_key")]
    pub scanned: Bytes,
    /// Whether the scan is complete.
    #[n(1)]
    pub all_scanned: bool,
    /// The time of the last change note whose changes were copied.
    #[n(2)]
    pub followed: Timestamp,
    /// Whether the copy is complete: the source is sealed, and all its changes were copied.
    #[n(3)]
    pub complete: bool,
}

/// A shard whose retry records were copied to another one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(map)]
pub struct Origin {
    /// Its id.
    #[n(0)]
    pub shard: ShardId,
    /// The hashes that it owned.
    #[n(1)]
    pub range: HashRange,
    /// The fields from which the hashes are computed.
    #[n(2)]
    pub shard_key: ShardKey,
    /// Whether the documents that its multi-document statements counted are counted here. Only one of the targets of a
    /// reshard counts them; the others only know which documents were processed.
    #[n(3)]
    pub counts: bool,
    /// The earlier shards whose documents are included in the counts of its multi-document statements.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[n(4)]
    pub counted: Vec<ShardId>,
}

impl Origin {
    /// Whether a document of a shard with this key belonged to that shard.
    pub(crate) fn had(
        &self,
        reader: &dyn Reader,
        key: &ShardKey,
        document: DocRef<'_>,
    ) -> Result<bool, Failure> {
        // Under one placement key, shards are only split.
        if key.generation().is_some() && *key == self.shard_key {
            return Ok(true);
        }
        match former_hash(reader, &self.shard_key, document) {
            Err(_) if self.shard_key.generation().is_none() => Ok(false),
            hash => Ok(self.range.contains(hash?)),
        }
    }
}

/// One index of the shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardIndex {
    /// Its definition.
    pub spec: IndexSpec,
    /// Its state.
    #[serde(alias = "status")]
    pub state: IndexState,
    /// For each field of the key, the components of its path at which a document has had an array, sorted. None is ever
    /// removed. The planner combines bounds only where no document can have an array. A wildcard has marks of paths instead.
    pub multikey: Vec<Vec<u16>>,
    /// The version of the sort keys in its entries (`document::collation::SORT_KEYS`). Zero without a collation, and before
    /// the first entry.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub sort_keys: u32,
    /// Whether a document has had a key that was too long, and was cut (`index`). The entries then no longer tell the values.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_cut_keys: bool,
    /// Whether a wildcard has recorded [`DOTTED_NAME`] from its first entry on. Earlier releases do not record it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub marks_names: bool,
}

impl ShardIndex {
    /// An index without documents that have an array.
    pub fn new(spec: IndexSpec, state: IndexState) -> ShardIndex {
        let multikey = vec![Vec::new(); spec.key.len()];
        ShardIndex { spec, state, multikey, sort_keys: 0, has_cut_keys: false, marks_names: false }
    }

    /// Whether this program computes the same sort keys as the one that has written the entries. Otherwise, it can neither
    /// read nor maintain the index.
    pub fn has_known_keys(&self) -> bool {
        self.spec.options.collation().is_simple() || matches!(self.sort_keys, 0 | SORT_KEYS)
    }

    /// Whether reads can use the index: it has exactly the entries that this program computes for the documents.
    pub(crate) fn is_readable(&self) -> bool {
        self.state == IndexState::Ready && self.has_known_keys() && !self.spec.is_obsolete()
    }

    /// Whether a plan that uses it fits this index of another shard too.
    pub(crate) fn is_read_like(&self, other: &ShardIndex) -> bool {
        let facts = |index: &ShardIndex| {
            (index.spec.id, index.state, index.sort_keys, index.has_cut_keys, index.marks_names)
        };
        facts(self) == facts(other) && self.multikey == other.multikey
    }

    /// Adds the arrays and the cut keys that were met in another copy of the index.
    pub(crate) fn add_novelties(&mut self, other: &ShardIndex) {
        for (components, more) in self.multikey.iter_mut().zip(&other.multikey) {
            components.extend(more);
            components.sort_unstable();
            components.dedup();
        }
        self.has_cut_keys |= other.has_cut_keys;
        self.marks_names &= other.marks_names;
    }

    /// Whether writes maintain its entries.
    pub fn is_maintained(&self) -> bool {
        self.state != IndexState::Dropping
    }

    /// Whether [`ShardIndex::multikey`] covers an array that a document has in a field.
    pub(crate) fn knows_array(&self, field: u16, component: u16) -> bool {
        let field = usize::from(field);
        let has_marks = || self.spec.key.get(field).is_some_and(|(_, kind)| kind.properties().has_many_paths);
        let is_implied =
            |met: &[u16]| met.contains(&ARRAYS_ANYWHERE) || (component == DOTTED_NAME && !self.marks_names);
        self.multikey
            .get(field)
            .is_some_and(|met| met.contains(&component) || (is_implied(met) && has_marks()))
    }

    /// Sets [`ShardIndex::marks_names`] of a new index.
    pub(crate) fn begin_marks(&mut self) {
        self.marks_names = self.spec.properties().any(|properties| properties.has_many_paths);
    }

    /// Whether a wildcard may have entries of fields with a dot in their names.
    pub(crate) fn may_have_dotted_names(&self) -> bool {
        !self.marks_names
            || self.multikey.iter().flatten().any(|mark| [ARRAYS_ANYWHERE, DOTTED_NAME].contains(mark))
    }

    /// Whether a document may have several entries.
    pub fn is_multikey(&self) -> bool {
        self.multikey.iter().any(|components| !components.is_empty())
    }
}

impl ShardState {
    /// The initial state of all replicas of a shard.
    pub fn first(record: &CollectionRecord, placement: &ShardPlacement) -> ShardState {
        let mut state = ShardState::new(record.id, placement.since);
        state.hash_range = placement.hashes;
        if let Some(birth) = record.birth(placement) {
            state.collection = birth.collection.unwrap_or(record.id);
            state.shard_key = ShardKey::from(birth.shard_key.clone());
            let source = |shard: &ShardId| {
                let (shard, reached) = (*shard, Reached::default());
                Source { shard, driver: Driver::NONE, number: 0, reached }
            };
            state.receiving = birth.sources_of(placement.hashes).iter().map(source).collect();
            let index = |spec: &IndexSpec| ShardIndex::new(spec.clone(), IndexState::Ready);
            state.indexes = birth.indexes.iter().map(index).collect::<Vec<_>>().into();
            state.options = birth.options.clone();
            state.log_switch = birth.log_switch;
            state.layout = if birth.has_buckets { Layout::Buckets } else { Layout::Documents };
        }
        state
    }

    /// The state of a new shard that owns every hash.
    pub fn new(collection: CollectionId, epoch: Epoch) -> ShardState {
        ShardState {
            collection,
            hash_range: HashRange::WHOLE,
            epoch,
            shard_key: ShardKey::on_id(),
            sealed: false,
            is_vacated: false,
            noting: None,
            receiving: Vec::new(),
            origins: Arc::default(),
            prepared: Vec::new(),
            committed: Vec::new(),
            staged: Vec::new(),
            transactions_apart: false,
            has_rich_entries: false,
            log_switch: LogSwitch::default(),
            options: CollectionOptions::default(),
            layout: Layout::Documents,
            indexes: Arc::default(),
        }
    }

    /// Whether it is of a time series, and has its measurements only at their places.
    #[inline]
    pub fn has_buckets(&self) -> bool {
        matches!(self.layout, Layout::Buckets)
    }

    /// Whether the shard serves clients.
    pub fn serves(&self) -> bool {
        !self.sealed && self.receiving.is_empty()
    }

    /// Whether the shard is sealed because a reshard replaces it.
    pub fn is_sealed_source(&self) -> bool {
        self.sealed && self.noting.is_some()
    }

    /// Whether the shard is sealed because its collection was dropped.
    pub fn is_closed(&self) -> bool {
        self.sealed && self.noting.is_none()
    }

    /// Whether a reshard or a drop has sealed the shard, and no transaction needs it any more.
    pub fn may_be_vacated(&self) -> bool {
        self.sealed && self.is_settled() && !self.has_open_transactions()
    }

    /// Whether the shard takes part in transactions whose outcome some shard does not know, or has not written yet.
    pub fn has_open_transactions(&self) -> bool {
        !self.prepared.is_empty()
            || !self.committed.is_empty()
            || self.staged.iter().any(|area| area.committed().is_some())
    }

    /// Whether reads need not care about transactions.
    #[inline]
    pub fn is_settled(&self) -> bool {
        self.prepared.is_empty() && self.staged.is_empty()
    }

    /// The area of a prepared transaction, if it has one.
    pub fn prepared_area(&self, id: TransactionId) -> Option<&Area> {
        self.staged.iter().find(|area| area.owner.id == id && area.phase == Phase::Prepared)
    }

    /// The area of these pieces, unless it was discarded.
    pub fn area(&self, layer: &Layer) -> Option<&Area> {
        self.staged.iter().find(|area| area.layer.area == layer.area && area.phase != Phase::Discarded)
    }

    /// Adds the arrays and the cut keys that another state of the shard has met in the same indexes.
    pub fn add_novelties(&mut self, other: &ShardState) {
        for theirs in other.indexes.iter() {
            if self.index(theirs.spec.id).is_some_and(|ours| ours != theirs)
                && let Some(ours) = self.index_mut(theirs.spec.id)
            {
                ours.add_novelties(theirs);
            }
        }
    }

    /// The same state without open transactions.
    pub fn without_transactions(&self) -> ShardState {
        ShardState {
            prepared: Vec::new(),
            committed: Vec::new(),
            staged: Vec::new(),
            shard_key: self.shard_key.clone(),
            receiving: self.receiving.clone(),
            origins: Arc::clone(&self.origins),
            options: self.options.clone(),
            layout: self.layout.clone(),
            indexes: Arc::clone(&self.indexes),
            ..*self
        }
    }

    /// Whether the shard may have every possible document, so that no hash has to be checked.
    pub(crate) fn owns_everything(&self) -> bool {
        self.hash_range == HashRange::WHOLE && self.shard_key.is_id() || self.shard_key.generation().is_some()
    }

    /// Whether the index is unique, and other shards may have the same keys as this one.
    pub fn is_global(&self, index: &IndexSpec) -> bool {
        let is_local = || match self.shard_key.generation() {
            Some(_) => !index.options.refuses_duplicates(),
            None => index.is_unique_by_shard(&Vec::from(self.shard_key.clone())),
        };
        self.hash_range != HashRange::WHOLE && !is_local()
    }

    /// A source of this shard, to record its progress.
    pub(crate) fn source_mut(&mut self, shard: ShardId) -> Option<&mut Source> {
        self.receiving.iter_mut().find(|source| source.shard == shard)
    }

    /// The index with this id.
    pub fn index(&self, id: IndexId) -> Option<&ShardIndex> {
        self.indexes.iter().find(|index| index.spec.id == id)
    }

    /// Prepares the indexes with a collation for writes by this program: new ones get the version of its sort keys, and
    /// those with other sort keys are dropped from the shard, which then builds them again. Returns whether anything has
    /// changed.
    pub(crate) fn adopt_sort_keys(&mut self) -> bool {
        let is_outdated = |index: &ShardIndex| {
            let has_other_keys = !index.has_known_keys() && index.is_maintained();
            !index.spec.options.collation().is_simple() && (index.sort_keys == 0 || has_other_keys)
        };
        if !self.indexes.iter().any(is_outdated) {
            return false;
        }
        for index in Arc::make_mut(&mut self.indexes).iter_mut().filter(|index| is_outdated(index)) {
            match index.sort_keys {
                0 => index.sort_keys = SORT_KEYS,
                _ => index.state = IndexState::Dropping,
            }
        }
        true
    }

    /// The index with this id, to change it.
    pub(crate) fn index_mut(&mut self, id: IndexId) -> Option<&mut ShardIndex> {
        Arc::make_mut(&mut self.indexes).iter_mut().find(|index| index.spec.id == id)
    }
}

fn is_zero(version: &u32) -> bool {
    *version == 0
}
