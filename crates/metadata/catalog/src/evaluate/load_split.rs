//! Begins the split of a collection for its load. One entry records the reason, chooses the placement key, and begins the reshard.
//!
//! Always holds: the command names the id that its reshard must get, so a duplicate has no effect. It aborts no reshard but an earlier split
//! for load that is still copying.

use base::{Code, CollectionId, Error, Result};
use document::HashRange;
use document::ShardKey;
use storage::KvBatch;

use super::drops::Occasion;
use super::preconditions::{active_collection, moved_on};
use super::reshard;
use crate::state::put_collection;
use crate::{Catalog, CollectionRecord, Failure, KeyChoice, LoadSplit, Reply, ReshardPhase, ReshardPlan};

/// `key` is the path of a placement key, and the reason for it.
pub(super) fn split_for_load(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    split: &LoadSplit,
    (key, spread): (Option<&(String, String)>, &[i64]),
    occasion: Occasion<'_>,
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    if split.reshard.get() != record.reshards + 1 {
        return Err(moved_on("the collection was resharded"));
    }
    abort_earlier_split(&mut record);
    if let Some((path, reason)) = key {
        if !record.may_get_key() {
            return Err(moved_on("another key was chosen"));
        }
        record.key_choice = Some(KeyChoice {
            key: ShardKey::placing_by(path, record.shard_map.epoch.next())
                .spreading(spread.iter().map(|hash| hash.cast_unsigned()))
                .into(),
            reason: reason.clone(),
            at_ms: occasion.time.millis(),
            number: record.key_choice.as_ref().map_or(0, |last| last.number).saturating_add(1),
            reshards: record.reshards,
            ..KeyChoice::default()
        });
    }
    let plan = plan_of(&record, split.shards);
    let shards = record.shard_map.shards.len() - plan.sources.len() + plan.targets.len();
    record.load_split = Some(Box::new(LoadSplit { shards: shards as u32, ..split.clone() }));
    // The reshard writes the whole record again, so only its batch is kept.
    let (mut prepared, mut change) = (catalog.clone(), KvBatch::default());
    put_collection(&mut change, &record);
    prepared.apply(&change).expect("a record that was just encoded applies");
    reshard::begin_reshard(&prepared, batch, collection, record.reshards, &plan, occasion)
}

/// Its placement key stays chosen.
fn abort_earlier_split(record: &mut CollectionRecord) {
    if record.running_load_split().is_some_and(|(_, reshard)| reshard.phase == ReshardPhase::Copying) {
        let choice =
            record.key_choice.clone().map(|choice| KeyChoice { reshards: record.reshards, ..choice });
        let failure =
            Failure::new(&Error::new(Code::INTERRUPTED, "a split for more nodes has replaced this one"));
        reshard::abort(record, &failure);
        record.key_choice = choice;
    }
}

/// A new key places all documents anew. Otherwise each shard splits on its own.
fn plan_of(record: &CollectionRecord, shards: u32) -> ReshardPlan {
    match record.pending_key() {
        Some(key) => {
            let sources = record.shard_map.shards.iter().map(|placed| placed.shard).collect();
            let targets = HashRange::WHOLE.split(shards.max(1) as usize);
            ReshardPlan { shard_key: key.to_vec(), ..ReshardPlan::of_key(record, sources, targets) }
        }
        None => ReshardPlan::of_splits(
            record,
            &Vec::from_iter(record.splits_towards(shards).filter(|(_, into)| *into > 1)),
        ),
    }
}
