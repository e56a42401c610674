//! Keeps a transaction from committing into a collection that an undo has renamed since its snapshot.
//!
//! A commit follows its shards through a rename. But the undo has not seen these writes, so they would leave their name without being
//! listed. Always holds: this node's copy of the catalog's log has the rename, if the record by which the commit is routed has its result.

use base::{CollectionId, EventPosition, Result, Timestamp};
use catalog::log::{DefinitionChange, LogRecord};
use cluster::Cluster;
use storage::Direction;

/// Whether an undo has renamed or restored a collection after a time.
pub(super) async fn is_renamed_by_undo(
    cluster: &Cluster,
    collection: CollectionId,
    after: Timestamp,
) -> Result<bool> {
    let replica = cluster.catalog.replica();
    let (view, _) = replica.read_behind().await?;
    let is_rename = |change: &DefinitionChange| match change {
        DefinitionChange::Collection { before, after: Some(new), .. } if new.id == collection => {
            before.as_ref().is_none_or(|old| old.namespace != new.namespace)
        }
        _ => false,
    };
    for pair in view.scan(LogRecord::range(EventPosition::first_after(after)), Direction::Forward) {
        let record = pair
            .and_then(|(key, value)| LogRecord::decode(&key, &value))
            .map_err(|fault| replica.report(fault))?;
        if record.stamp.is_some_and(|stamp| stamp.author.is_undo()) && record.changes.iter().any(is_rename) {
            return Ok(true);
        }
    }
    Ok(false)
}
