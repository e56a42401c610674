//! The short path of a find by `_id`: one request to one shard, without a plan, a tree or a cursor.

use std::sync::Arc;

use base::Result;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::collation::use_default;
use cluster::command::{ReadMode, ReadSpec, ScanCommand};
use cluster::resolve::sole_shard;
use cluster::retry::has_moved;
use document::pipeline::operator::Flow;
use document::{DocBuf, Value};
use futures::FutureExt;
use query::tree::Merge;

use super::Reads;
use super::gather::Gather;
use crate::route::{Kind, Request};

/// Room for a second document shows that there is none. In a time series, or under a collation, there may be one.
const DOCUMENTS_ASKED: usize = 2;

/// The whole result of a find that asks one shard for one `_id`. `None` for other finds.
pub(super) async fn find(
    reads: &Reads,
    cx: &OperationContext,
    record: &Arc<CollectionRecord>,
    scan: &mut ScanCommand,
    batch_size: Option<u64>,
) -> Result<Option<Vec<DocBuf>>> {
    let needs_cursor = batch_size == Some(0) || (batch_size == Some(1) && scan.read.limit != Some(1));
    if needs_cursor || !is_by_id(&scan.read) {
        return Ok(None);
    }
    use_default(&mut scan.read, record);
    let shard_ref = match sole_shard(record) {
        Some(shard_ref) => shard_ref,
        None if record.placement_key().is_some() => return Ok(None),
        None => match <[_; 1]>::try_from(Request::of_read(Kind::Find, record, &scan.read, None)?.shards) {
            Ok([shard_ref]) => shard_ref,
            Err(_) => return Ok(None),
        },
    };
    reads.cluster.work.count(record, Some(&scan.read), 1);
    if cx.reads.mode == ReadMode::Primary
        && (reads.cluster.replicas.leads(&shard_ref) || reads.cluster.own_copies.has_snapshot(cx, &shard_ref))
    {
        scan.size.documents_max = DOCUMENTS_ASKED as u64;
        let outcome = reads.dispatcher.local().scan(cx, &shard_ref, scan).await;
        if !has_moved(&outcome) {
            return outcome.map(|reply| reply.is_done.then_some(reply.documents));
        }
    }
    let elsewhere = async {
        let routed = reads.dispatcher.without_keys(cx, Kind::Find, vec![shard_ref]);
        Gather::new(&reads.dispatcher, cx, routed, scan.clone(), Merge::Any)
            .documents(cx, DOCUMENTS_ASKED)
            .await
    };
    let (documents, flow) = elsewhere.boxed().await?;
    Ok((flow == Flow::Done && documents.len() < DOCUMENTS_ASKED).then_some(documents))
}

/// Whether the filter begins with an equality on `_id`.
#[inline]
fn is_by_id(read: &ReadSpec) -> bool {
    let first = read.filter.as_ref().and_then(|filter| filter.as_raw().iter().next_element());
    let Some(value) = first.filter(|first| first.name == b"_id").and_then(|first| first.decode()) else {
        return false;
    };
    read.hint.is_none()
        && match value {
            Value::Document(inner) => {
                inner.iter().next().is_none_or(|(name, _)| name == "$eq" || !name.starts_with('$'))
            }
            Value::Regex { .. } => false,
            _ => true,
        }
}
