//! Makes a collection's record and the copies of its shards agree. Each of them may be older or newer than the others.
//!
//! The record has the last word on the name, the options and the indexes. The copies decide on which side of a reshard the
//! collection ends. Invariant: afterwards, no reshard runs, exactly one shard owns each hash, and every shard serves.

use std::collections::BTreeMap;

use base::{Code, Error, IndexId, ShardId};
use catalog::{CollectionRecord, Failure, IndexSpec, IndexState, ReshardOutcome, ShardPlacement};
use document::{HashRange, ShardKey};
use query::state::{ShardIndex, ShardState};

use crate::{Loss, ShardCopy};

/// The best copy of each shard that has one.
pub(crate) type Copies<'a> = BTreeMap<ShardId, &'a ShardCopy>;

/// Chooses the shards of the collection.
pub(crate) fn choose_shards(record: &mut CollectionRecord, copies: &Copies<'_>, losses: &mut Vec<Loss>) {
    end_reshard(record, copies, losses);
    let births = record.births.clone();
    let groups = births.iter().rev().flat_map(|birth| birth.each_group().map(move |group| (birth, group)));
    for (birth, (hashes, former)) in groups {
        let is_target =
            |placement: &&ShardPlacement| placement.since == birth.since && hashes.includes(placement.hashes);
        let targets: Vec<&ShardPlacement> = record.shard_map.shards.iter().filter(is_target).collect();
        let is_source = |placement: &&ShardPlacement| former.contains(&placement.shard);
        let mut sources: Vec<ShardPlacement> = record.retired.iter().filter(is_source).cloned().collect();
        sources.sort_by_key(|source| source.hashes.first);
        let range = HashRange::join(targets.iter().map(|target| target.hashes));
        if range.is_some()
            && range == HashRange::join(sources.iter().map(|source| source.hashes))
            && sources.iter().all(|source| is_whole(copies, source.shard))
            && !targets.iter().any(|target| is_whole(copies, target.shard))
        {
            let replaced: Vec<ShardId> = targets.iter().map(|target| target.shard).collect();
            if record.shard_key != birth.shard_key {
                set_key(record, birth.shard_key.clone());
            }
            let state = sources.first().and_then(|source| copies.get(&source.shard)?.state.as_ref());
            if let Some(state) = state.filter(|state| state.options.capped != record.options.capped) {
                record.options = state.options.clone();
            }
            replace(record, &replaced, sources);
            losses.push(Loss::ReshardUndone(record.namespace.clone()));
        }
    }
    record.retired.clear();
    record.doubt_placement();
    record.drop_needless_ids();
}

/// Gives the collection the key that its shards have.
pub(crate) fn set_key(record: &mut CollectionRecord, key: Vec<String>) {
    let shown = record.shown_fields();
    record.shard_key = key;
    record.doubt_placement();
    if record.shown_fields() != shown {
        record.key_pattern = record.shown_fields().into_iter().map(|path| (path, "hashed".into())).collect();
    }
}

fn is_whole(copies: &Copies<'_>, shard: ShardId) -> bool {
    copies.get(&shard).is_some_and(|copy| copy.is_whole())
}

/// Completes or aborts a running reshard. The lost nodes may have done either, so the side with the newer data is taken.
fn end_reshard(record: &mut CollectionRecord, copies: &Copies<'_>, losses: &mut Vec<Loss>) {
    let Some(reshard) = record.reshard.take() else { return };
    let targets = || reshard.targets.iter().filter_map(|target| copies.get(&target.shard));
    let sources = || reshard.sources.iter().filter_map(|source| copies.get(source));
    let newest_target = targets().map(|target| target.time).max().unwrap_or_default();
    let is_superseded = |source: &&ShardCopy| {
        let is_sealed =
            source.state.as_ref().is_some_and(|state| state.sealed && state.noting == Some(reshard.id));
        is_sealed || source.time <= newest_target
    };
    let are_targets_whole = reshard.targets.iter().all(|target| is_whole(copies, target.shard));
    let completes = match sources().next() {
        Some(_) => are_targets_whole && sources().all(is_superseded),
        None => targets().next().is_some(),
    };
    let aborted = Error::new(Code::OPERATION_FAILED, "the cluster has lost its majority, and was recovered");
    let failure = (!completes).then(|| Failure::new(&aborted));
    record.last_reshard =
        Some(ReshardOutcome { id: reshard.id, failure, token: reshard.token, ended_ms: None });
    if !completes {
        return losses.push(Loss::ReshardAborted(record.namespace.clone()));
    }
    replace(record, &reshard.sources, reshard.targets);
    record.shard_map.epoch = record.shard_map.epoch.next();
    (record.shard_key, record.key_pattern) = (reshard.shard_key, reshard.key_pattern);
    record.adopt_derived_ids();
    record.shards_min = reshard.shards_min.unwrap_or(record.shards_min);
    if let Some(options) = reshard.options {
        record.options = options;
    }
}

fn replace(record: &mut CollectionRecord, old: &[ShardId], new: Vec<ShardPlacement>) {
    let shards = &mut record.shard_map.shards;
    shards.retain(|placement| !old.contains(&placement.shard));
    shards.extend(new);
    shards.sort_by_key(|placement| placement.hashes.first);
}

/// A recovered cluster begins at the newest version, so no rise of the version would drop an obsolete index.
fn is_kept(spec: &IndexSpec, state: IndexState) -> bool {
    state.is_live() && !spec.is_obsolete()
}

/// The state with which a shard continues. It has only indexes whose entries in the copy can be used.
pub(crate) fn shard_state(
    record: &CollectionRecord,
    placement: &ShardPlacement,
    copy: Option<&ShardCopy>,
) -> ShardState {
    let live = record.indexes.iter().filter(|(spec, state)| spec.id != IndexId(0) && is_kept(spec, *state));
    let intact = copy.filter(|copy| copy.damage.is_none()).and_then(|copy| copy.state.as_ref());
    let mut state = intact.cloned().unwrap_or_else(|| ShardState::new(record.id, placement.since));
    let indexes = live.filter_map(|(spec, _)| match copy {
        None => Some(ShardIndex::new(spec.clone(), IndexState::Ready)),
        Some(_) => {
            let index = state.index(spec.id).filter(|index| index.is_maintained())?;
            Some(ShardIndex { spec: spec.clone(), ..index.clone() })
        }
    });
    state.indexes = indexes.collect::<Vec<_>>().into();
    if let Some(damaged) = copy.filter(|_| intact.is_none()).and_then(|copy| copy.state.as_ref()) {
        // Other shards may wait for these outcomes.
        state.committed.clone_from(&damaged.committed);
    }
    (state.hash_range, state.shard_key) = (placement.hashes, ShardKey::from(record.shard_key.clone()));
    (state.epoch, state.options) = (record.served_since(placement), record.options.clone());
    state.log_switch = record.log.switch;
    (state.sealed, state.noting, state.receiving) = (false, None, Vec::new());
    state
}

/// Forgets dropped indexes, and lets the cluster build those that some shard lacks.
pub(crate) fn settle_indexes(record: &mut CollectionRecord, states: &[ShardState], losses: &mut Vec<Loss>) {
    record.indexes.retain(|(spec, state)| is_kept(spec, *state));
    record.failures.clear();
    record.built.clear();
    for (spec, state) in record.indexes.iter_mut().filter(|(spec, _)| spec.id != IndexId(0)) {
        let is_ready =
            |shard: &ShardState| shard.index(spec.id).is_some_and(|index| index.state == IndexState::Ready);
        if *state == IndexState::Building || !states.iter().all(is_ready) {
            *state = IndexState::Building;
            losses.push(Loss::IndexIncomplete(record.namespace.clone(), spec.name.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use base::{CollectionId, Epoch, Namespace, ShardId};
    use catalog::{KeyKind, ShardMap};
    use document::HashRange;

    use super::*;

    #[test]
    fn the_vector_index_of_an_earlier_release_is_not_recovered() {
        let (namespace, epoch) = (Namespace::new("shop", "books").expect("valid"), Epoch(1));
        let placement = ShardPlacement::new(ShardId(100), HashRange::WHOLE, Vec::new(), epoch);
        let shards = vec![placement.clone()];
        let mut record = CollectionRecord::new(CollectionId(1), namespace, ShardMap { epoch, shards });
        for (id, kind) in [(1, KeyKind::Vector), (2, KeyKind::Ascending)] {
            let spec = IndexSpec::new(vec![("plot".to_owned(), kind)], false);
            record.indexes.push((spec.with_id(IndexId(id)), IndexState::Ready));
        }
        let state = shard_state(&record, &placement, None);
        assert_eq!(Vec::from_iter(state.indexes.iter().map(|index| index.spec.id)), [IndexId(2)]);
        settle_indexes(&mut record, &[state], &mut Vec::new());
        assert_eq!(Vec::from_iter(record.indexes.iter().map(|(spec, _)| spec.id)), [IndexId(0), IndexId(2)]);
    }
}
