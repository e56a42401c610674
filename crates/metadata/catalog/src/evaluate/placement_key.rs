//! Chooses placement keys, and keeps the choice in step with the reshards of a collection (`query::placement_key`).
//!
//! Always holds: a collection has the index that keeps `_id` unique while it has a placement key. The targets of the first reshard to
//! such a key derive that index.

use base::{Code, CollectionId, Error, Result};
use document::ShardKey;
use storage::KvBatch;

use super::preconditions::{active_collection, moved_on};
use crate::record::renewed_key;
use crate::state::put_collection;
use crate::{Catalog, CollectionRecord, IndexSpec, IndexState, KeyChoice, Reply, Reshard, ReshardPlan};

pub(super) fn choose_key(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    choice: &KeyChoice,
    key_seen: Option<&[String]>,
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    let last = record.key_choice.as_ref();
    if last.is_some_and(|last| {
        (last.number, last.at_ms, last.path()) == (choice.number, choice.at_ms, choice.path())
    }) {
        return Ok(Reply::Done);
    }
    if choice.number != last.map_or(0, |last| last.number).saturating_add(1) {
        return Err(moved_on("another key was chosen"));
    }
    if key_seen.is_some_and(|seen| seen != record.shard_key) {
        return Err(moved_on("a reshard has changed the key"));
    }
    let obstacle =
        record.placement_obstacle().filter(|_| choice.path().is_some() || record.moves_documents());
    if let Some(obstacle) = obstacle {
        let message = format!("{} can have no placement key, because it {obstacle}", record.namespace);
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    if record.reshard.is_some() {
        let message = format!("{} is being resharded; wait for that reshard, or abort it", record.namespace);
        return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
    }
    let may_revert = record.has_settled_placement()
        || record.pending_key().is_some() && last.is_some_and(|last| last.may_revert);
    let next = record.shard_map.epoch.next();
    let chosen =
        if choice.path().is_some() { renewed_key(&choice.key, next) } else { ShardKey::on_id().into() };
    let key = match record.has_settled_placement() && renewed_key(&record.shard_key, next) == chosen {
        true => record.shard_key.clone(),
        false => chosen,
    };
    let is_derived = record.ids_to_derive(&key).is_some();
    if choice.path().is_some() && record.placed_ids().is_none() && !is_derived {
        record.indexes.push((IndexSpec::placed_ids_index().with_id(record.next_index), IndexState::Building));
        record.next_index = record.next_index.next();
    }
    record.key_choice = Some(KeyChoice { key, reshards: record.reshards, may_revert, ..choice.clone() });
    record.drop_needless_ids();
    put_collection(batch, &record);
    Ok(Reply::Done)
}

/// Fails with `CannotSplit` (147) if a plan would break a rule of placement keys.
pub(super) fn check_plan(record: &CollectionRecord, plan: &ReshardPlan) -> Result<()> {
    let derives_ids =
        record.pending_key() == Some(&plan.shard_key[..]) && record.ids_to_derive(&plan.shard_key).is_some();
    let is_split = plan.only_splits(record);
    let is_anew = plan.shard_key != record.shard_key
        && plan.targets.len() > 1
        && (derives_ids || record.placed_ids() == Some(IndexState::Ready));
    match is_split || is_anew || ShardKey::placement_in(&plan.shard_key).is_none() {
        true => Ok(()),
        false => Err(Error::new(Code::CANNOT_SPLIT, "the placement key of the collection has changed")),
    }
}

/// Called when a client sets a shard key, also if it is `_id`.
pub(super) fn forget(record: &mut CollectionRecord) {
    record.key_choice = None;
    record.drop_needless_ids();
}

/// Called when the collection has got new shards or options, which may exclude the key that it was about to get.
pub(super) fn forget_if_excluded(record: &mut CollectionRecord) {
    let is_pending = record.placement_key().is_none()
        && record.key_choice.as_ref().is_some_and(|choice| choice.path().is_some());
    if is_pending && record.placement_obstacle().is_some() {
        forget(record);
    }
}

/// Called when a reshard has succeeded or failed, after the record has got its key. `before` is the key that it had.
pub(super) fn end_reshard(
    record: &mut CollectionRecord,
    before: &[String],
    reshard: &Reshard,
    failure: Option<&str>,
) {
    let is_placed = ShardKey::placement_in(&reshard.shard_key).is_some();
    let Some(choice) = record.key_choice.as_mut().filter(|_| reshard.shard_key != before) else {
        return record.drop_needless_ids();
    };
    match failure {
        Some(failure) if (is_placed || choice.may_revert) && choice.key == reshard.shard_key => {
            let key = if choice.may_revert { before.to_vec() } else { ShardKey::on_id().into() };
            (choice.key, choice.reason) = (key, format!("the reshard has failed: {failure}"));
        }
        Some(_) => {}
        None if is_placed => choice.key.clone_from(&reshard.shard_key),
        None if choice.key == reshard.shard_key => {}
        None => record.key_choice = None,
    }
    record.drop_needless_ids();
}

#[cfg(test)]
mod tests {
    use base::versions::SUPPORTED;

    use super::super::tests::{create, founded_by, run};
    use super::*;
    use crate::Command;

    #[test]
    fn a_choice_is_refused_if_its_proposer_has_seen_a_former_key() {
        let mut catalog = founded_by(SUPPORTED);
        run(&mut catalog, &create()).expect("created");
        let record = catalog.active().next().expect("created").clone();
        let mut choose = |seen: Vec<String>| {
            let choice = KeyChoice { key: seen.clone(), number: 1, ..KeyChoice::default() };
            let command = Command::ChooseKey { collection: record.id, choice, key_seen: Some(seen) };
            run(&mut catalog, &command).map(drop).map_err(|error| error.code)
        };
        assert_eq!(choose(ShardKey::placing_by("town", base::Epoch(1)).into()), Err(Code::WRITE_CONFLICT));
        assert_eq!(choose(record.shard_key.clone()), Ok(()));
    }
}
