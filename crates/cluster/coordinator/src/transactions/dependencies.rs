//! Which documents the replies of a transaction depend on (`docs/decisions/159-counters.md`).
//!
//! Its counters may commit over newer versions only if all these are unchanged. Always holds: a statement that is not accounted for here
//! leaves its transaction without counters.

use std::sync::Arc;

use bytes::Bytes;
use catalog::{CollectionRecord, CollectionState};
use cluster::collation::use_default;
use cluster::command::{CursorReply, FindCommand, ReadSpec, WriteCommand, WriteReply, WriteStatement};
use cluster::context::read_time::ReadTime;
use cluster::resolve::{owner_of, sole_shard};
use cluster::{Cluster, OperationContext};
use query::encoding::document_key;
use replica::bugs::Bug;
use shard::transactions::statements::address_of;

/// Notes the documents of a find in its transaction. Returns whether its reply depends on no other.
pub(crate) async fn note_reads(
    cluster: &Cluster,
    cx: &OperationContext,
    command: &FindCommand,
    reply: &CursorReply,
) -> bool {
    let Some(writes) = cx.at.writes().filter(|writes| writes.may_count() && reply.cursor.is_none()) else {
        return false;
    };
    let Ok(Some(record)) = cluster.names.collection_for(cx, &command.namespace).await else { return false };
    // The documents of these are removed without regard to locks.
    let is_ordinary = record.options.capped.is_none() && record.options.time_series.is_none();
    let keys = named_documents(&record, &command.read).or_else(|| any_document(&command.read, reply));
    let Some(keys) = keys.filter(|_| is_ordinary && !writes.is_new(record.id)) else { return false };
    keys.into_iter().all(|key| {
        let by_hash =
            || Some(owner_of(&record, query::union::hash_of(&key).filter(|_| record.shard_key == ["_id"])?));
        sole_shard(&record)
            .or_else(by_hash)
            .map(|shard| writes.add_read(address_of(&shard), key.clone()))
            .is_some()
    })
}

/// Whether the reply to a write depends only on the documents that it has changed, whose versions the commit compares.
pub(crate) fn depends_only_on_writes(cluster: &Cluster, command: &WriteCommand, reply: &WriteReply) -> bool {
    let (statements, count) = (&command.statements, command.statements.len() as u64);
    let takes_any = |statement: &WriteStatement| {
        statement.target().is_none_or(|read| read.limit.is_some() && !has_order(read))
    };
    let updates =
        statements.iter().filter(|statement| matches!(statement, WriteStatement::Update(_))).count() as u64;
    // No commit checks a unique key that has existed only between two of them.
    let may_pass_key = || {
        let is_unique = |record: &Arc<CollectionRecord>| {
            record.indexes.iter().any(|(spec, _)| spec.id.get() != 0 && spec.options.refuses_duplicates())
        };
        cluster.catalog.copy().find(&command.namespace).is_none_or(is_unique)
    };
    reply.write_errors.is_empty()
        && reply.upserted.is_empty()
        && (reply.n, reply.n_modified) == (count, updates)
        && statements.iter().all(takes_any)
        && (updates <= 1 || !may_pass_key())
}

/// Lets the counters of a commit change the versions up to which its statements would find the same collections. After a rename or a drop, that is none.
pub(crate) async fn pin_names(cluster: &Cluster, at: &ReadTime) {
    let Some((writes, then)) = at.writes.as_ref().zip(at.catalog.get()) else { return };
    let until = cluster.cutoffs.closed_ahead.for_commit(&cluster.cutoffs).await;
    let now = cluster.catalog.copy();
    let is_same = |id| {
        then.collection(id)
            .zip(now.collection(id))
            .is_some_and(|(then, now)| now.state == CollectionState::Active && then.revision == now.revision)
    };
    if cluster.host.has_bug(Bug::CounterPastRename) {
        writes.set_names_until(base::Timestamp::from_u64(u64::MAX));
    } else if writes.shards().iter().all(|shard| is_same(shard.collection)) {
        writes.set_names_until(until);
    }
}

/// The only documents that a read can return.
fn named_documents(record: &CollectionRecord, read: &ReadSpec) -> Option<Vec<Bytes>> {
    read.filter.as_ref()?.as_doc().get("_id")?;
    let mut read = read.clone();
    use_default(&mut read, record);
    shard::target::document_keys(&read.parse_filter(&read.parse_variables()).ok()?)
}

/// The document of a read that wants any one match, if it has found one. That is a right answer for as long as it is unchanged.
fn any_document(read: &ReadSpec, reply: &CursorReply) -> Option<Vec<Bytes>> {
    let is_whole = read.projection.is_none() && !read.return_key;
    let ([found], true) =
        (&reply.batch[..], is_whole && read.limit == Some(1) && !has_order(read) && read.skip == 0)
    else {
        return None;
    };
    Some(vec![document_key(&found.as_doc().get("_id")?).into()])
}

/// Whether it may matter which match comes first. A text that only looks like an operator costs nothing but the counters.
fn has_order(read: &ReadSpec) -> bool {
    let filter = read.filter.as_ref().map_or(&[][..], |filter| filter.bytes());
    let has_near = filter
        .split(|byte| *byte == b'$')
        .any(|rest| rest.starts_with(b"near") || rest.starts_with(b"geoNear"));
    read.sort.is_some()
        || read.hint.is_some()
        || read.index_range.min.is_some()
        || read.index_range.max.is_some()
        || has_near
}
