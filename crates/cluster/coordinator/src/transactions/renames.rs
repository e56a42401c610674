//! Keeps a transaction from committing into a collection that was renamed since its snapshot.
//!
//! A client that has seen the rename would not expect further writes, and an undo has not listed them. Always holds: the record by which a
//! commit is routed has every rename that its shard has adopted, and this node's copy of the catalog's log has these too.

use base::{CollectionId, EventPosition, Result, Timestamp};
use catalog::CollectionRecord;
use catalog::log::{DefinitionChange, LogRecord};
use cluster::Cluster;
use cluster::context::read_time::{Names, ReadTime};
use storage::Direction;

/// Whether a collection has another name than in the snapshot of a client's transaction. One that is newer must be as it was created.
pub(super) fn is_renamed(at: &ReadTime, record: &CollectionRecord) -> bool {
    let then = match &at.names {
        Names::Copied(catalog) => Some(catalog),
        _ => at.catalog.get(),
    };
    then.is_some_and(|then| match then.collection(record.id) {
        Some(earlier) => earlier.namespace != record.namespace,
        None => record.revision != Default::default(),
    })
}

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
