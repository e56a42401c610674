//! The placement key of a collection, and the choice that has led to it (`query::placement_key`).
//!
//! Always holds: reads rely on a placement key only while it is the chosen one. So whoever doubts its notes of strays chooses `_id`.

use base::Epoch;
use document::{HashRange, ShardKey};
use serde::{Deserialize, Serialize};

use super::{CollectionRecord, IndexState, ReshardPlan};
use crate::IndexSpec;

/// The key that a collection has or is about to get, although its clients see the key `_id`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct KeyChoice {
    /// A placement key, or `_id`.
    pub key: Vec<String>,
    /// Why, as a clause.
    pub reason: String,
    /// The wall clock at that time, in milliseconds.
    pub at_ms: i64,
    /// The number of choices so far.
    pub number: u32,
    /// The number of the collection's reshards at that time.
    pub reshards: u64,
    /// Whether an administrator has made it, so that PSDB makes no other.
    pub is_pinned: bool,
    /// Whether reads relied on a placement key until then. It is the choice again if the reshard fails.
    #[serde(default)]
    pub may_revert: bool,
}

impl KeyChoice {
    /// The path of its placement key. `None` for `_id`.
    pub fn path(&self) -> Option<&str> {
        ShardKey::placement_in(&self.key).map(|(path, _)| path)
    }
}

/// The names of a key in another generation. Those of `_id` stay the same.
pub(crate) fn renewed_key(names: &[String], generation: Epoch) -> Vec<String> {
    ShardKey::of_names(names).renewed(generation).into()
}

impl CollectionRecord {
    /// The path of its placement key, if it has one.
    #[inline]
    pub fn placement_key(&self) -> Option<&str> {
        ShardKey::placement_in(&self.shard_key).map(|(path, _)| path)
    }

    /// Whether it has a placement key on which reads may rely.
    #[inline]
    pub fn has_settled_placement(&self) -> bool {
        self.key_choice.as_ref().is_some_and(|choice| choice.key == self.shard_key && choice.path().is_some())
    }

    /// Whether it has a placement key whose notes of strays nobody doubts. That stays so while another key is pending.
    #[inline]
    pub fn has_all_stray_notes(&self) -> bool {
        let is_trusted = |choice: &KeyChoice| choice.key == self.shard_key || choice.may_revert;
        self.placement_key().is_some() && self.key_choice.as_ref().is_some_and(is_trusted)
    }

    /// The key that it has yet to get by a reshard.
    pub fn pending_key(&self) -> Option<&[String]> {
        self.key_choice.as_ref().map(|choice| &choice.key[..]).filter(|key| *key != self.shard_key)
    }

    /// Whether a reshard has failed since its last choice. The balancer then leaves it to a new one.
    pub fn has_failed_since_choice(&self) -> bool {
        let failed = self.last_reshard.as_ref().filter(|last| last.failure.is_some());
        self.key_choice.as_ref().zip(failed).is_some_and(|(choice, failed)| failed.id.get() > choice.reshards)
    }

    /// Gives up its placement key, because its shards may have lost notes of strays.
    pub fn doubt_placement(&mut self) {
        let is_chosen = self.key_choice.as_ref().is_some_and(|choice| choice.path().is_some());
        if is_chosen || self.placement_key().is_some() {
            let (last, reason) =
                (self.key_choice.take().unwrap_or_default(), "the cluster was recovered".to_owned());
            let key = ShardKey::on_id().into();
            self.key_choice = Some(KeyChoice {
                key,
                reason,
                reshards: self.reshards,
                is_pinned: false,
                may_revert: false,
                ..last
            });
        }
        if self.moves_documents() {
            self.key_choice = None;
        }
    }

    /// Drops the index that keeps `_id` unique, unless it has a placement key or is about to get one.
    pub fn drop_needless_ids(&mut self) {
        let is_chosen = self.key_choice.as_ref().is_some_and(|choice| choice.path().is_some());
        if is_chosen || self.placement_key().is_some() || self.reshard.is_some() {
            return;
        }
        for (spec, state) in self.indexes.iter_mut().filter(|(spec, _)| spec.is_placed_ids_index()) {
            *state = IndexState::Dropping;
            self.built.retain(|(index, _)| *index != spec.id);
        }
    }

    /// The fields of the shard key that clients see.
    pub fn shown_fields(&self) -> Vec<String> {
        self.placement_key().map_or_else(|| self.shard_key.clone(), |_| ShardKey::on_id().into())
    }

    /// Whether an update can give a document another shard.
    #[inline]
    pub fn moves_documents(&self) -> bool {
        self.shard_key != ["_id"] && self.placement_key().is_none()
    }

    /// The state of the index that keeps `_id` unique under a placement key, if it is ready or being built.
    pub fn placed_ids(&self) -> Option<IndexState> {
        self.indexes
            .iter()
            .find(|(spec, state)| spec.is_placed_ids_index() && state.is_live())
            .map(|(_, state)| *state)
    }

    /// That index, if the targets of a reshard to this key would have to derive it. They need no check for duplicates, because the
    /// sources have the key `_id`. No other index can take its id during the reshard.
    pub(crate) fn ids_to_derive(&self, key: &[String]) -> Option<IndexSpec> {
        (ShardKey::placement_in(key).is_some() && self.shard_key == ["_id"] && self.placed_ids().is_none())
            .then(|| IndexSpec::placed_ids_index().with_id(self.next_index))
    }

    /// Adds the index that its shards have derived, when they have just come into use.
    pub fn adopt_derived_ids(&mut self) {
        let birth = self.births.iter().find(|birth| birth.since == self.shard_map.epoch);
        if let Some(spec) =
            birth.and_then(|birth| birth.indexes.iter().find(|spec| spec.id == self.next_index))
        {
            self.next_index = spec.id.next();
            self.indexes.push((spec.clone(), IndexState::Ready));
        }
    }

    /// Why it can have no placement key, as the rest of a sentence about it.
    pub fn placement_obstacle(&self) -> Option<&'static str> {
        self.lasting_obstacle()
            .or_else(|| self.kept_shards().nth(1).is_none().then_some("has only one shard"))
    }

    /// Whether PSDB may choose its key, once it has several shards.
    pub fn leaves_key_open(&self) -> bool {
        let is_free = match &self.key_choice {
            Some(choice) => {
                !choice.is_pinned && (self.key_pattern.is_empty() || self.placement_key().is_some())
            }
            None => self.key_pattern.is_empty(),
        };
        // The inserts of a restore say nothing about the use of its collection.
        is_free && !self.namespace.is_temporary() && self.lasting_obstacle().is_none()
    }

    /// Whether a split for load may give it a placement key.
    pub(crate) fn may_get_key(&self) -> bool {
        self.leaves_key_open() && self.placement_key().is_none() && self.pending_key().is_none()
    }

    /// An obstacle that no split removes.
    fn lasting_obstacle(&self) -> Option<&'static str> {
        match () {
            () if self.moves_documents() => Some("has a shard key"),
            () if self.options.time_series.is_some() => Some("is a time series"),
            () if !self.collation().is_simple() => Some("has a collation"),
            () if self.is_archive() => Some("has only one shard"),
            () => None,
        }
    }

    /// Its last choice as a sentence.
    pub fn explain_key(&self) -> Option<String> {
        let choice = self.key_choice.as_ref()?;
        let verb = if self.pending_key().is_some() { "will be" } else { "is" };
        Some(format!(
            "{} {verb} placed by {}: {}",
            self.namespace,
            choice.path().unwrap_or("_id"),
            choice.reason
        ))
    }
}

impl ReshardPlan {
    /// Under a placement key, anything but a split places all documents anew. Only then can the targets tell where a document came from.
    pub(super) fn widen_for_placement_key(&mut self, record: &CollectionRecord) {
        if record.placement_key().is_some() && self.sources.len() > 1 {
            let shards = &record.shard_map.shards;
            let others = shards.iter().filter(|shard| !self.sources.contains(&shard.shard));
            self.targets.extend(others.map(|shard| shard.hashes));
            self.targets.sort_by_key(|hashes| hashes.first);
            self.sources = shards.iter().map(|shard| shard.shard).collect();
            self.shard_key = match record.has_settled_placement() && self.targets.len() > 1 {
                true => renewed_key(&record.shard_key, record.shard_map.epoch.next()),
                false => ShardKey::on_id().into(),
            };
        }
    }

    /// The plan that gives a collection its [`CollectionRecord::pending_key`], as soon as it can begin.
    pub fn of_pending_key(record: &CollectionRecord) -> Option<ReshardPlan> {
        let (shard_key, shards) = (record.pending_key()?.to_vec(), &record.shard_map.shards);
        let is_building = record.indexes.iter().any(|(_, state)| *state == IndexState::Building);
        let has_ids = record.placed_ids().is_some()
            || record.ids_to_derive(&shard_key).is_some()
            || ShardKey::placement_in(&shard_key).is_none();
        // Shards that were split around one large value become even again.
        let (sources, targets) =
            (shards.iter().map(|shard| shard.shard).collect(), HashRange::WHOLE.split(shards.len()));
        (has_ids && !is_building && record.reshard.is_none())
            .then(|| ReshardPlan { shard_key, ..ReshardPlan::of_key(record, sources, targets) })
    }
}
