//! Changes of a collection's name and options.
//!
//! Each change begins a new version of the collection's shard map ([`crate::Revision`]). Its shards adopt the version one
//! after the other, and refuse requests that were routed by an older one. Always holds: a collection is not changed during
//! a reshard, whose targets come into use with the next version.

use base::{Code, CollectionId, Epoch, Error, Namespace, Result};
use storage::KvBatch;

use super::drops::{Circumstance, Occasion};
use super::preconditions::{active_collection, moved_on};
use super::{confinement, drops};
use crate::state::{Catalog, Counters, put_collection, put_counters};
use crate::{CollectionOptions, CollectionRecord, Reply};

/// The collection that a command changes, and what identifies the command.
pub(super) struct Change {
    pub(super) collection: CollectionId,
    /// The last revision that the proposer has seen.
    pub(super) seen: Epoch,
    pub(super) token: u64,
}

pub(super) fn rename_collection(
    catalog: &Catalog,
    batch: &mut KvBatch,
    change: &Change,
    to: &Namespace,
    drop_target: Option<CollectionId>,
    occasion: Occasion<'_>,
) -> Result<Reply> {
    let Some(record) = revisable(catalog, change)? else { return Ok(Reply::Done) };
    let target = catalog.find(to);
    if catalog.view(to).is_some() {
        return Err(Error::new(Code::NAMESPACE_EXISTS, format!("a view already exists: {to}")));
    }
    match target {
        Some(target) if target.id == record.id => {
            let message = format!("{to} cannot be renamed to itself");
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        Some(target) if Some(target.id) != drop_target => {
            return Err(match drop_target {
                None => Error::new(Code::NAMESPACE_EXISTS, "target namespace exists"),
                Some(_) => moved_on("another collection took the name"),
            });
        }
        _ => {}
    }
    // A delayed duplicate of a creation must not restore the collection under its former name.
    put_counters(batch, &Counters { drops: catalog.counters.drops + 1, ..catalog.counters });
    let mut renamed = CollectionRecord { namespace: to.clone(), ..record.clone() };
    renamed.revise(change.token);
    put_collection(batch, &renamed);
    confinement::follow_renames(catalog, batch, &[(record.id, to)]);
    if let Some(target) = target {
        drops::put_dropped(catalog, batch, target, occasion, &Circumstance::ReplacedBy(&record));
    }
    Ok(Reply::Done)
}

pub(super) fn change_options(
    catalog: &Catalog,
    batch: &mut KvBatch,
    change: &Change,
    options: &CollectionOptions,
) -> Result<Reply> {
    let Some(mut record) = revisable(catalog, change)? else { return Ok(Reply::Done) };
    record.options = options.clone();
    record.revise(change.token);
    put_collection(batch, &record);
    Ok(Reply::Done)
}

/// The collection, if it can be changed. `None` if this command has already changed it.
pub(super) fn revisable(catalog: &Catalog, change: &Change) -> Result<Option<CollectionRecord>> {
    let record = active_collection(catalog, change.collection)?;
    if record.revision.token == change.token {
        return Ok(None);
    }
    if record.revision.since != change.seen {
        return Err(moved_on("the collection was changed"));
    }

    if record.reshard.is_some() {
        let message = format!("{} is being resharded; change it after that", record.namespace);
        return Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message));
    }
    Ok(Some(record))
}
