//! The short path of a find on a collection. It has no stages, so no rule applies to it, and the exchange is its whole tree.
//!
//! Most finds end with their first batch. They need no context for operators, which costs as much as a lookup in an index.

use std::sync::Arc;

use base::Result;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::collation::use_default;
use cluster::command::{CursorReply, IndexRange, ReadSpec, ScanCommand};
use document::metadata::MetadataField;
use document::pipeline::operator::Flow;
use document::{DocBuf, Value};
use query::tree::Merge;

use super::Reads;
use super::cursor::QueryCursor;
use super::cursors::Cursor;
use super::gather::Gather;
use super::late_page;
use super::relation::Relation;
use crate::batch_size::first_batch;
use crate::route::{Kind, Request};

/// Whether a find can take this path. An export, a late page and the read of a chunk are prepared by `open`.
pub(super) fn accepts(read: &ReadSpec) -> bool {
    read.index_range == IndexRange::default() && !shard::is_export(read) && !late_page::is_late(read)
}

/// Takes the projection from a page of several shards if it has an expression. Each shard would compute it also for documents outside
/// the page, and may fail for these.
#[inline]
pub(super) fn take_late_projection(relation: &Relation, read: &mut ReadSpec) -> Option<DocBuf> {
    let is_page = (read.skip > 0 || read.limit.is_some()) && !read.return_key && !read.show_record_id;
    let is_split = || matches!(relation, Relation::Collection(record) if record.shard_map.shards.len() > 1);
    read.projection.take_if(|projection| {
        let fields = projection.as_doc();
        let needs_shard =
            || MetadataField::any_is_read_in(fields) || fields.iter().any(|(path, _)| path.ends_with(".$"));
        is_page && is_split() && has_operator(Value::Document(fields)) && !needs_shard()
    })
}

fn has_operator(value: Value<'_>) -> bool {
    match value {
        Value::Document(fields) => {
            fields.iter().any(|(name, value)| name.starts_with('$') || has_operator(value))
        }
        Value::Array(values) => values.iter().any(has_operator),
        _ => false,
    }
}

/// The reply with the first documents. Opens a cursor for the others, if the scan is to be kept.
pub(super) async fn find(
    reads: &Reads,
    cx: &OperationContext,
    record: &Arc<CollectionRecord>,
    mut scan: ScanCommand,
    batch_size: Option<u64>,
) -> Result<CursorReply> {
    let (namespace, keep, began) = (scan.namespace.full_name(), scan.keep, reads.cluster.clock.now());
    use_default(&mut scan.read, record);
    reads.dispatcher.order_ties([&mut *scan.read], record);
    reads.cluster.work.count(record, Some(&scan.read), 1);
    let request = Request::of_read(Kind::Find, record, &scan.read, None)?;
    let routed = reads.dispatcher.route(cx, request).await;
    // It merges by the ranks that the shards send, which follow the sort if there is one.
    let mut gather = Gather::new(&reads.dispatcher, cx, routed, scan, Merge::Any);
    let (batch, flow) = gather.documents(cx, first_batch(batch_size).documents_max).await?;
    let cursor = match keep && flow == Flow::More {
        true => Some(Cursor::Query(QueryCursor::of_exchange(&reads.cluster, cx, Box::new(gather), began))),
        false => None,
    };
    reads.cursors.reply(cx, namespace, cursor, batch)
}
