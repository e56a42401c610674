//! Evaluates the commands that create, change and drop views. They keep the invariants that `view` states.

use std::collections::BTreeMap;

use base::limits::VIEW_DEPTH_MAX;
use base::{Code, Error, Namespace, Result};
use storage::KvBatch;

use super::preconditions::moved_on;
use crate::record::encode;
use crate::state::put_counters;
use crate::view::too_deep;
use crate::{Catalog, Reply, ViewRecord};

/// Creates a view, or replaces the one that the proposer has read.
pub(super) fn put_view(
    catalog: &Catalog,
    batch: &mut KvBatch,
    view: &ViewRecord,
    drops_seen: u64,
) -> Result<Reply> {
    match catalog.view(&view.namespace) {
        Some(existing) if **existing == *view => return Ok(Reply::Done),
        Some(existing) if existing.uuid == view.uuid && existing.revision + 1 == view.revision => {}
        Some(existing) if existing.uuid == view.uuid => {
            return Err(moved_on("the view was changed"));
        }
        Some(_) => {
            let message = format!("Namespace {} already exists, but with different options", view.namespace);
            return Err(Error::new(Code::NAMESPACE_EXISTS, message));
        }
        None if catalog.find(&view.namespace).is_some() => {
            let message = format!("Collection {} already exists.", view.namespace);
            return Err(Error::new(Code::NAMESPACE_EXISTS, message));
        }
        None if drops_seen != catalog.drops() || view.revision > 0 => {
            return Err(moved_on("collections or views were dropped"));
        }
        None => {}
    }
    height(catalog, view, &view.namespace, &mut BTreeMap::new())?;
    batch.put(view.key(), encode(view));
    Ok(Reply::Done)
}

/// Drops a view, if it still exists.
pub(super) fn drop_view(catalog: &Catalog, batch: &mut KvBatch, view: &ViewRecord) -> Reply {
    if catalog.view(&view.namespace).is_some_and(|existing| existing.uuid == view.uuid) {
        let mut counters = catalog.counters;
        counters.note_drop();
        put_counters(batch, &counters);
        batch.delete(view.key());
    }
    Reply::Done
}

/// The longest chain of views from this one to a collection. Fails with `GraphContainsCycle` (5) if it leads back to
/// `root`, and with `ViewDepthLimitExceeded` (165) if it is too long.
fn height(
    catalog: &Catalog,
    view: &ViewRecord,
    root: &Namespace,
    known: &mut BTreeMap<Namespace, usize>,
) -> Result<usize> {
    let mut highest = 0;
    for dependency in view.dependencies() {
        if dependency == *root {
            let message = format!("View cycle detected: {root} would read itself");
            return Err(Error::new(Code::GRAPH_CONTAINS_CYCLE, message));
        }
        let next = catalog.view(&dependency);
        if next.is_some_and(|next| next.collation != view.collation) {
            let message = format!("View {} has conflicting collation with view {dependency}", view.namespace);
            return Err(Error::new(Code::OPTION_NOT_SUPPORTED_ON_VIEW, message));
        }
        let height = match (known.get(&dependency), next) {
            (Some(height), _) => *height,
            (None, Some(next)) => height(catalog, next, root, known)?,
            (None, None) => 0,
        };
        known.insert(dependency, height);
        highest = highest.max(height);
    }
    if highest >= VIEW_DEPTH_MAX {
        return Err(too_deep(root));
    }
    Ok(highest + 1)
}

#[cfg(test)]
mod tests;
