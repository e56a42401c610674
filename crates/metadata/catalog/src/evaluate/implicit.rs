//! Implicit indexes: those that a collection has without being asked. They serve its shard key and the time of a time series.
//! The one for `uniqueIds` is added and dropped on request, like an index of a client.
//!
//! Always holds: only `explain` shows them to clients. They conflict with no index of a client, and count towards no limit.

use crate::{CollectionRecord, IndexSpec, IndexState, KeyKind};

type Key = Vec<(String, KeyKind)>;

/// Adds the implicit indexes that a collection lacks, in this state. A reshard adds them at its end.
pub(super) fn add_implicit_indexes(record: &mut CollectionRecord, state: IndexState) {
    if record.reshard.is_some() {
        return;
    }
    for key in wanted(record) {
        if record.indexes.iter().any(|(spec, state)| state.is_live() && serves(spec, &key)) {
            continue;
        }
        let can_collate = key.iter().all(|(_, kind)| kind.properties().can_collate);
        let mut index = IndexSpec::new(key, false).with_id(record.next_index);
        index.name.insert_str(0, "(implicit) ");
        index.options.is_implicit = true;
        index.options.collation =
            Some(record.collation().clone()).filter(|own| !own.is_simple() && can_collate);
        record.next_index = index.id.next();
        record.indexes.push((index, state));
    }
}

/// Drops the implicit indexes that have lost their purpose. Not called when the shard key changes, because cursors may still use the
/// index of the former one.
pub(super) fn drop_needless(record: &mut CollectionRecord) {
    let wanted = wanted(record);
    for (spec, state) in &mut record.indexes {
        if spec.options.is_implicit && !spec.is_unique_ids_index() && !wanted.contains(&spec.key) {
            *state = IndexState::Dropping;
            record.built.retain(|(index, _)| *index != spec.id);
        }
    }
}

fn wanted(record: &CollectionRecord) -> Vec<Key> {
    let ascending = |path: &String| (path.clone(), KeyKind::Ascending);
    let shard_key: Key = record.key_pattern.keys().map(ascending).collect();
    let shard_key = Some(shard_key).filter(|key| key.first().is_some_and(|(path, _)| path != "_id"));
    let time = record.options.time_series.as_ref().map(|series| vec![ascending(&series.time_field)]);
    shard_key.into_iter().chain(time).collect()
}

/// Whether an index finds the documents with given values of a key as well as an index of this key.
fn serves(spec: &IndexSpec, key: &Key) -> bool {
    let options = &spec.options;
    let is_same = |((path, kind), (own, own_kind)): (&(String, KeyKind), &(String, KeyKind))| {
        path == own
            && (kind == own_kind || (!kind.properties().has_parts && !own_kind.properties().has_parts))
    };
    !(options.hidden || options.sparse || options.partial_filter.is_some())
        && key.len() <= spec.key.len()
        && key.iter().zip(&spec.key).all(is_same)
        && spec.key.iter().skip(key.len()).all(|(_, kind)| kind.is_plain())
}
