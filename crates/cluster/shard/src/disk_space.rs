//! What the writes to a shard count as in the budget of disk space (`ReplicaHandle::check_space`).
//!
//! Always holds: a write counts as a delete only if it stores no document.

use cluster::Cluster;
use query::encoding::TAG_DOCUMENT;
use query::evaluate::{Batch, Item, TransactionChanges, WriteOp, WriteRequest};
use storage::Purpose;

/// Whether this node has room only for deletes.
pub(crate) fn is_full(cluster: &Cluster) -> bool {
    !cluster.host.disk().allows(Purpose::Write)
}

pub(crate) fn of_request(request: &WriteRequest) -> Purpose {
    delete_if(request.statements.iter().all(|statement| matches!(statement.op, WriteOp::Delete { .. })))
}

pub(crate) fn of_changes(changes: &TransactionChanges) -> Purpose {
    delete_if(changes.documents.iter().all(|change| change.document.is_none()))
}

pub(crate) fn of_items(items: &[Item]) -> Purpose {
    delete_if(
        !items
            .iter()
            .any(|item| matches!(item, Item::Change(key, Some(_)) if key.first() == Some(&TAG_DOCUMENT))),
    )
}

/// After its scan, a reshard only repeats clients' writes, and its end frees the sources.
pub(crate) fn of_copy(batch: &Batch) -> Purpose {
    if batch.reached.all_scanned { Purpose::Replication } else { Purpose::Background }
}

fn delete_if(only_deletes: bool) -> Purpose {
    if only_deletes { Purpose::Delete } else { Purpose::Write }
}
