//! Evaluates the commands that add, change and remove indexes.
//!
//! Always holds: two live indexes of a collection differ in their names and in their signatures
//! ([`IndexSpec::has_same_signature`]). A repeated command has no effect.

use base::limits::INDEXES_MAX;
use base::{Code, CollectionId, Error, IndexId, Result, ShardId};
use document::display::show_document;
use document::{Collation, DocRef};
use storage::KvBatch;

use super::index_rules;
use super::preconditions::{active_collection, moved_on};
use crate::state::{Catalog, put_collection};
use crate::{CollectionRecord, IndexFailure, IndexOptions, IndexSpec, IndexState, Reply, ShardPlacement};

/// The index on `_id` of a new collection. It has the collection's collation.
pub(super) fn first_indexes(collation: &Collation) -> Vec<(IndexSpec, IndexState)> {
    let mut index = IndexSpec::id_index();
    if collation.is_simple() {
        return vec![(index, IndexState::Ready)];
    }
    index.options.collation = Some(collation.clone());
    let entries = IndexSpec::collated_id_index(collation.clone());
    vec![(index, IndexState::Ready), (entries, IndexState::Ready)]
}

pub(super) fn add_indexes(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    indexes: &[IndexSpec<()>],
    drops_seen: u64,
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    let mut added = Vec::new();
    for index in indexes {
        let mut index = index.clone();
        // An explicit simple collation is stored like none.
        let collation = index.options.collation.take().unwrap_or_else(|| record.collation().clone());
        index.options.collation = (!collation.is_simple()).then_some(collation);
        for (_, kind) in &index.key {
            kind.properties().kind.complete(&mut index.options);
        }
        let index = &index;
        index_rules::check(&record.options, index)?;
        if exists_already(&record, index)? {
            continue;
        }
        if drops_seen != record.index_drops {
            return Err(moved_on("indexes were dropped"));
        }
        check_may_add(&record)?;
        let spec = index.clone().with_id(record.next_index);
        added.push(spec.id);
        record.next_index = spec.id.next();
        record.indexes.push((spec, IndexState::Building));
        let live = record
            .indexes
            .iter()
            .filter(|(spec, state)| state.is_live() && !spec.options.is_implicit)
            .count();
        if live > INDEXES_MAX {
            let message = format!("add index fails, too many indexes for {}: {live}", record.namespace);
            return Err(Error::new(Code::CANNOT_CREATE_INDEX, message));
        }
    }
    if !added.is_empty() {
        put_collection(batch, &record);
    }
    Ok(Reply::Indexes(added))
}

pub(super) fn change_index(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    index: IndexId,
    options: &IndexOptions,
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    let is_meant = |(spec, state): &&(IndexSpec, IndexState)| spec.id == index && state.is_live();
    let Some((spec, _)) = record.indexes.iter().find(is_meant) else {
        return Err(Error::new(Code::INDEX_NOT_FOUND, "the index was dropped"));
    };
    if spec.options == *options {
        return Ok(Reply::Done);
    }
    if options.changes != spec.options.changes.saturating_add(1) {
        return Err(moved_on("the index was changed"));
    }
    let changed = IndexSpec { options: options.clone(), ..spec.clone() };

    let same =
        |spec: &IndexSpec| spec.id != index && !spec.options.is_implicit && spec.has_same_signature(&changed);
    if let Some(other) = record.indexes.iter().find(|(spec, state)| state.is_live() && same(spec)) {
        let message = format!("the index would be equivalent to another one: {}", other.0.name);
        return Err(Error::new(Code::INDEX_OPTIONS_CONFLICT, message));
    }
    for (spec, _) in record.indexes.iter_mut().filter(|(spec, _)| spec.id == index) {
        spec.options.clone_from(options);
    }
    put_collection(batch, &record);
    Ok(Reply::Done)
}

pub(super) fn index_ready(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    index: IndexId,
    shard: ShardId,
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    let building =
        |(spec, state): &(IndexSpec, IndexState)| spec.id == index && *state == IndexState::Building;
    let Some(position) = record.indexes.iter().position(building) else { return Ok(Reply::Done) };
    if !record.built.contains(&(index, shard)) {
        record.built.push((index, shard));
    }
    let has_it = |placement: &ShardPlacement| record.built.contains(&(index, placement.shard));
    if record.shard_map.shards.iter().all(has_it) {
        record.built.retain(|(built, _)| *built != index);
        if let Some((_, state)) = record.indexes.get_mut(position) {
            *state = IndexState::Ready;
        }
    }
    put_collection(batch, &record);
    Ok(Reply::Done)
}

pub(super) fn index_failed(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    failure: &IndexFailure,
) -> Reply {
    let Ok(mut record) = active_collection(catalog, collection) else { return Reply::Done };
    for (spec, state) in &mut record.indexes {
        if spec.id == failure.index && *state == IndexState::Building {
            if spec.options.is_implicit {
                // No client would drop it.
                *state = IndexState::Dropping;
                record.built.retain(|(index, _)| *index != failure.index);
                if spec.is_unique_ids_index() {
                    // The client may be gone, so the reasons of earlier attempts are removed here.
                    record.failures.retain(|old| record.indexes.iter().any(|(spec, _)| spec.id == old.index));
                    record.failures.push(failure.clone());
                }
            } else {
                *state = IndexState::Failed;
                record.failures.push(failure.clone());
            }
            put_collection(batch, &record);
            break;
        }
    }
    Reply::Done
}

pub(super) fn drop_indexes(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    indexes: &[IndexId],
) -> Result<Reply> {
    let mut record = active_collection(catalog, collection)?;
    for (spec, state) in &mut record.indexes {
        if indexes.contains(&spec.id) {
            assert!(spec.id != IndexId(0), "the index on _id is the documents themselves");
            *state = IndexState::Dropping;
        }
    }
    record.index_drops += 1;
    record.failures.retain(|failure| !indexes.contains(&failure.index));
    record.built.retain(|(index, _)| !indexes.contains(index));
    put_collection(batch, &record);
    Ok(Reply::Done)
}

pub(super) fn forget_indexes(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collection: CollectionId,
    indexes: &[IndexId],
) -> Reply {
    if let Some(record) = catalog.collections.get(&collection) {
        let mut record = record.as_ref().clone();
        let gone = |(spec, state): &(IndexSpec, IndexState)| {
            *state == IndexState::Dropping && indexes.contains(&spec.id)
        };
        record.indexes.retain(|index| !gone(index));
        put_collection(batch, &record);
    }
    Reply::Done
}

/// Fails when the collection is being resharded.
fn check_may_add(record: &CollectionRecord) -> Result<()> {
    if record.reshard.is_some() {
        let message = format!("{} is being resharded; create the index after that", record.namespace);
        return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
    }
    Ok(())
}

/// Whether this index exists. Fails when its name belongs to another one, or when it exists with another name or other
/// options.
fn exists_already(record: &CollectionRecord, index: &IndexSpec<()>) -> Result<bool> {
    if index.is_unique_ids_index() {
        return Ok(record.unique_ids_index().is_some());
    }
    let is_own = |(spec, state): &&(IndexSpec, IndexState)| state.is_live() && !spec.options.is_implicit;
    let live = || record.indexes.iter().filter(is_own).map(|(spec, _)| spec);
    // The index on `_id` has the options that follow from the collection, whatever it is called.
    if let Some(spec) = live().find(|spec| spec.id == IndexId(0) && spec.key == index.key) {
        let [requested, existing] =
            [&index.options, &spec.options].map(|options| options.collation().to_document());
        if requested == existing {
            return Ok(true);
        }
        let (requested, existing) =
            (show_document(DocRef::Tree(&requested)), show_document(DocRef::Tree(&existing)));
        return Err(Error::bad_value(format!(
            "The _id index must have the same collation as the collection. Index collation: {requested}, collection \
             collation: {existing}"
        )));
    }
    let conflict = |code: Code, what: &str, spec: &IndexSpec| {
        let [requested, existing] = [index.definition(), spec.definition()];
        let shown = |definition| show_document(DocRef::Tree(definition));
        let (requested, existing) = (shown(&requested), shown(&existing));
        Err(Error::new(code, format!("{what} Requested index: {requested}, existing index: {existing}")))
    };
    if let Some(spec) = live().find(|spec| spec.name == index.name) {
        if !spec.has_same_signature(index) {
            let what = "An existing index has the same name as the requested index. When index names are not specified, \
                        they are auto generated and can cause conflicts. Please refer to our documentation.";
            return conflict(Code::INDEX_KEY_SPECS_CONFLICT, what, spec);
        }
        if !spec.options.are_same(&index.options) {
            let what = "An equivalent index already exists with the same name but different options.";
            return conflict(Code::INDEX_OPTIONS_CONFLICT, what, spec);
        }
        return Ok(true);
    }
    match live().find(|spec| spec.has_same_signature(index)) {
        Some(spec) if spec.options.are_same(&index.options) => {
            let message = format!("Index already exists with a different name: {}", spec.name);
            Err(Error::new(Code::INDEX_OPTIONS_CONFLICT, message))
        }
        Some(spec) => {
            let what = "An equivalent index already exists with a different name and options.";
            conflict(Code::INDEX_OPTIONS_CONFLICT, what, spec)
        }
        None => {
            for (_, kind) in index.key.iter().filter(|(_, kind)| kind.properties().is_one_per_collection) {
                if let Some(spec) = live().find(|spec| spec.key.iter().any(|(_, other)| other == kind)) {
                    let what = format!("only one {} index per collection allowed.", kind.properties().name);
                    return conflict(Code::INDEX_OPTIONS_CONFLICT, &what, spec);
                }
            }
            Ok(false)
        }
    }
}
