//! Completes a damaged catalog from the shards that it does not know.
//!
//! A shard's state has its collection's id, options, indexes and shard key, and its own hashes. Only the name is missing. It comes
//! from the catalog's change log, or is made up. Invariant: afterwards, exactly one shard owns each hash of a collection.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use base::versions::SUPPORTED;
use base::{CollectionId, Epoch, IndexId, Namespace, ShardId};
use catalog::log::Definition;
use catalog::{
    Catalog, CollectionRecord, CollectionState, DamagedCatalog, IndexSpec, IndexState, NodeFacts, NodeRecord,
    ShardMap, ShardPlacement,
};
use document::HashRange;
use query::state::ShardState;

use crate::collection::Copies;
use crate::{Loss, Report, ShardCopy};

/// The database of collections whose names are lost.
const DATABASE: &str = "recovered";

/// Adds the survivors and the collections that the catalog lacks. `logged` has `None` for a collection that was dropped.
pub(crate) fn adopt(
    catalog: &mut Catalog,
    logged: &[(CollectionId, Option<Definition>)],
    reports: &[&Report],
    copies: &Copies<'_>,
) -> Vec<Loss> {
    let mut damaged = DamagedCatalog(catalog);
    for report in reports {
        // The node corrects these when it starts.
        let (name, (listen, peer, labels)) = (report.node.to_string(), Default::default());
        let facts = NodeFacts {
            name,
            listen,
            peer,
            storage: true,
            witness: false,
            labels,
            versions: SUPPORTED,
            protections: Default::default(),
        };
        damaged.adopt_node(NodeRecord::new(report.node, facts, String::new()));
    }
    let used = reports.iter().flat_map(|report| &report.shards);
    damaged.skip_used_ids(
        used.map(|copy| (copy.state.as_ref().map(|state| state.collection), copy.shard, copy.replica)),
    );

    let mut collections: BTreeMap<CollectionId, Vec<(&ShardCopy, ShardState)>> = BTreeMap::new();
    for &copy in copies.values() {
        let state = match (&copy.state, damaged.0.placement(copy.shard)) {
            (Some(state), _) => state.clone(),
            (None, Some((record, placed))) => {
                let shard_key = record.shard_key.clone().into();
                ShardState {
                    hash_range: placed.hashes,
                    shard_key,
                    ..ShardState::new(record.id, placed.since)
                }
            }
            (None, None) => ShardState::new(damaged.take_collection_id(), Epoch(1)),
        };
        if !state.is_closed() && state.receiving.is_empty() {
            collections.entry(state.collection).or_default().push((copy, state));
        }
    }
    let logged = BTreeMap::from_iter(logged.iter().map(|(id, definition)| (*id, definition.as_ref())));
    let mut losses = Vec::new();
    // Of two collections that had one name, the later one gets it.
    for (id, mut shards) in collections.into_iter().rev() {
        shards.sort_by_key(|(copy, state)| Reverse((state.epoch, copy.shard)));
        let Some((_, newest)) = shards.first() else { continue };
        let documents: u64 = shards.iter().map(|(copy, _)| copy.documents).sum();
        let is_known = shards.iter().all(|(copy, _)| damaged.0.placement(copy.shard).is_some());
        let mut record = match (damaged.0.collection(id), logged.get(&id)) {
            (Some(record), _) if is_known || record.state != CollectionState::Active => continue,
            (Some(record), _) => CollectionRecord::clone(record),
            (None, Some(None)) => continue,
            (None, None) if documents == 0 => continue,
            (None, definition) => new_record(damaged.0, newest, definition.copied().flatten()),
        };
        crate::collection::set_key(&mut record, newest.shard_key.clone().into());
        let epoch = newest.epoch.max(record.shard_map.epoch);
        let same_key = shards.iter().filter(|(_, state)| state.shard_key == newest.shard_key);
        let owners =
            cover(same_key.map(|(copy, state)| (state.hash_range, copy.shard)), || damaged.take_shard_id());
        let place = |(hashes, shard)| ShardPlacement::new(shard, hashes, Vec::new(), epoch);
        record.shard_map = ShardMap { epoch, shards: owners.into_iter().map(place).collect() };
        (record.reshard, record.births, record.retired) = Default::default();
        losses.push(Loss::Adopted(record.namespace.clone(), documents));
        damaged.adopt_collection(record);
    }
    losses
}

/// The owners of all hashes, in order. Of candidates that overlap, the first counts. New shards own the rest.
fn cover(
    candidates: impl Iterator<Item = (HashRange, ShardId)>,
    mut new_shard: impl FnMut() -> ShardId,
) -> Vec<(HashRange, ShardId)> {
    let mut chosen: Vec<(HashRange, ShardId)> = Vec::new();
    for (range, shard) in candidates {
        if chosen.iter().all(|(other, _)| other.last < range.first || range.last < other.first) {
            chosen.push((range, shard));
        }
    }
    chosen.sort_by_key(|(range, _)| range.first);
    let (mut owners, mut next) = (Vec::new(), Some(0));
    for (range, shard) in chosen {
        let before = next.filter(|first| *first < range.first);
        owners.extend(before.map(|first| (HashRange { first, last: range.first - 1 }, new_shard())));
        owners.push((range, shard));
        next = range.last.checked_add(1);
    }
    owners.extend(next.map(|first| (HashRange { first, last: u64::MAX }, new_shard())));
    owners
}

/// A record without shards.
fn new_record(catalog: &Catalog, state: &ShardState, definition: Option<&Definition>) -> CollectionRecord {
    let id = state.collection;
    let is_free = |name: &Namespace| catalog.find(name).is_none() && catalog.view(name).is_none();
    let made_up = (0..).map(|tries| Namespace {
        database: DATABASE.to_owned(),
        collection: format!("c{}{}", id.get(), "_".repeat(tries)),
    });
    let mut names = definition.map(|definition| definition.namespace.clone()).into_iter().chain(made_up);
    let specs = || state.indexes.iter().filter(|index| index.is_maintained()).map(|index| index.spec.clone());
    let mut id_index = IndexSpec::id_index();
    id_index.options.collation =
        specs().find(IndexSpec::is_collated_id_index).and_then(|spec| spec.options.collation);
    let namespace = names.find(is_free).expect("the names do not end");
    CollectionRecord {
        uuid: definition.map_or(u128::from(id.get()).to_be_bytes(), |definition| definition.uuid),
        options: state.options.clone(),
        indexes: [id_index].into_iter().chain(specs()).map(|spec| (spec, IndexState::Ready)).collect(),
        next_index: state.indexes.last().map_or(IndexId(0), |index| index.spec.id).next(),

        key_pattern: definition.map(|definition| definition.key_pattern.clone()).unwrap_or_default(),
        ..CollectionRecord::new(id, namespace, ShardMap { epoch: state.epoch, shards: Vec::new() })
    }
}
