//! Gives collections and views the names that an undo wants for them, all in one entry (`docs/decisions/111-undo-of-collections.md`).
//!
//! The undo first *fences* the collections that lose their names: they get a revision in which their shards are closed. It then looks for
//! writes that it has not seen, and rearranges. Any later revision ends a fence.
//!
//! Always holds: a collection loses its name only under the fence of the same undo, and a collection that is removed is kept.

use std::collections::BTreeSet;

use base::{Code, CollectionId, Epoch, Error, Namespace, Result};
use storage::KvBatch;

use super::drops::{Circumstance, Occasion};
use super::preconditions::{active_collection, moved_on};
use super::{confinement, drops, reshard, revise, views};
use crate::state::{Catalog, Counters, put_collection, put_counters};
use crate::{CollectionRecord, CollectionState, Failure, Rearrangement, Reply, ViewRecord};

pub(super) fn fence_collections(
    catalog: &Catalog,
    batch: &mut KvBatch,
    collections: &[(CollectionId, Epoch)],
    token: u64,
) -> Result<Reply> {
    for (collection, seen) in collections.iter().copied() {
        if let Some(mut record) = revise::revisable(catalog, &revise::Change { collection, seen, token })? {
            record.revise(token);
            (record.is_fenced, record.is_restored) = (true, true);
            put_collection(batch, &record);
        }
    }
    Ok(Reply::Done)
}

pub(super) fn lift_fence(catalog: &Catalog, batch: &mut KvBatch, token: u64) -> Reply {
    for record in catalog.active().filter(|record| record.fence() == Some(token)) {
        let mut record = CollectionRecord::clone(record);
        record.revise(token);
        put_collection(batch, &record);
    }
    Reply::Done
}

pub(super) fn rearrange(
    catalog: &Catalog,
    batch: &mut KvBatch,
    wanted: &Rearrangement,
    (drops_seen, token): (u64, u64),
    occasion: Occasion<'_>,
) -> Result<Reply> {
    for collection in &wanted.aged {
        put_collection(
            batch,
            &CollectionRecord { created: None, ..active_collection(catalog, *collection)? },
        );
    }
    if is_arranged(catalog, wanted, token) {
        return Ok(Reply::Done);
    }
    for record in wanted.collections.iter().filter_map(|(id, _)| catalog.collection(*id)) {
        if record.state == CollectionState::Active && record.fence() != Some(token) {
            let message =
                format!("{} was opened for writes before the undo had checked it", record.namespace);
            return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
        }
    }
    put_arrangement(catalog, batch, wanted, (drops_seen, token), occasion)
}

/// Whether an earlier copy of the command has done it.
fn is_arranged(catalog: &Catalog, wanted: &Rearrangement, token: u64) -> bool {
    let is_done = |(id, name): &(CollectionId, Option<Namespace>)| {
        catalog.collection(*id).is_some_and(|record| {
            let now = (record.state == CollectionState::Active).then_some(&record.namespace);
            record.revision.token == token && !record.is_fenced && now == name.as_ref()
        })
    };
    match wanted.collections.first() {
        Some(first) => is_done(first),
        None => {
            wanted.restored_views.iter().all(|view| has_view(catalog, view))
                && !wanted.removed_views.iter().any(|view| has_view(catalog, view))
        }
    }
}

fn has_view(catalog: &Catalog, view: &ViewRecord) -> bool {
    catalog.view(&view.namespace).is_some_and(|existing| existing.uuid == view.uuid)
}

fn put_arrangement(
    catalog: &Catalog,
    batch: &mut KvBatch,
    wanted: &Rearrangement,
    (drops_seen, token): (u64, u64),
    occasion: Occasion<'_>,
) -> Result<Reply> {
    if drops_seen != catalog.counters.drops {
        return Err(moved_on("collections were dropped"));
    }
    for view in wanted.removed_views.iter().filter(|view| has_view(catalog, view)) {
        batch.delete(view.key());
    }
    let renames = Vec::from_iter(wanted.collections.iter().filter_map(|(id, to)| Some((*id, to.as_ref()?))));
    let moved = BTreeSet::from_iter(wanted.collections.iter().map(|(id, _)| *id));
    let (mut claimed, without_views) = (BTreeSet::new(), catalog.after(batch)?);
    for (_, name) in &renames {
        let is_held = catalog.find(name).is_some_and(|holder| !moved.contains(&holder.id));
        if is_held || without_views.view(name).is_some() || !claimed.insert(name) {
            return Err(taken(name));
        }
    }
    for (collection, to) in &wanted.collections {
        put_moved(catalog, batch, (*collection, to.as_ref()), token, occasion)?;
    }
    confinement::follow_renames(catalog, batch, &renames);
    let mut later = catalog.after(batch)?;
    for view in &wanted.restored_views {
        let mut own = KvBatch::default();
        views::put_view(&later, &mut own, &ViewRecord { revision: 0, ..view.clone() }, drops_seen)?;
        later = later.after(&own)?;
        batch.ops.append(&mut own.ops);
    }
    put_counters(batch, &Counters { drops: catalog.counters.drops + 1, ..catalog.counters });
    Ok(Reply::Done)
}

fn put_moved(
    catalog: &Catalog,
    batch: &mut KvBatch,
    (collection, to): (CollectionId, Option<&Namespace>),
    token: u64,
    occasion: Occasion<'_>,
) -> Result<()> {
    let mut record = CollectionRecord::clone(catalog.collection(collection).ok_or_else(not_kept)?);
    record.revise(token);
    let name = match (record.state, to) {
        (CollectionState::Active, None) => {
            let dropped = drops::put_dropped(catalog, batch, &record, occasion, &Circumstance::Undo);
            let message = format!("{} has no history, so an undo does not remove it", record.namespace);
            return dropped.kept_drop.map(drop).ok_or_else(|| Error::new(Code::ILLEGAL_OPERATION, message));
        }
        (CollectionState::Active, Some(_)) if record.reshard.is_some() => {
            let message = format!("{} is being resharded; try again after that", record.namespace);
            return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
        }
        (CollectionState::Active, Some(name)) => name,
        (CollectionState::Dropping, Some(name)) if record.can_be_restored() => {
            bring_back(&mut record);
            name
        }
        (CollectionState::Dropping, _) => return Err(not_kept()),
    };
    put_collection(batch, &CollectionRecord { namespace: name.clone(), ..record });
    Ok(())
}

fn bring_back(record: &mut CollectionRecord) {
    if record.reshard.is_some() {
        let dropped = Error::new(Code::NAMESPACE_NOT_FOUND, "the collection was dropped during the reshard");
        reshard::abort(record, &Failure::new(&dropped));
    }
    record.retired.retain(|shard| shard.members().next().is_some());
    (record.state, record.kept_drop, record.is_restored) = (CollectionState::Active, None, true);
    record.closed.clear();
}

fn not_kept() -> Error {
    Error::new(
        Code::NAMESPACE_NOT_FOUND,
        "a collection of the undo was dropped meanwhile, or is no longer kept",
    )
}

fn taken(name: &Namespace) -> Error {
    Error::new(Code::NAMESPACE_EXISTS, format!("the name {name} is taken"))
}
