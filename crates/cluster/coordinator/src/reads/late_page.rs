//! A page after a long skip, of a sorted read that several requests serve (`docs/decisions/161-ties.md`).
//!
//! The skipped documents may be in any shard, so each would send all up to the end of the page. Instead, they send only `_id`s, which an
//! index has, and then the documents of the page. Always holds: the result counts only if both steps have found the same ranks, and
//! no transaction has come between them.

use std::sync::Arc;

use base::Result;
use base::versions::Feature;
use bson::{Bson, doc};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{IndexRange, ReadSpec, ScanCommand};
use cluster::context::overlap::Shape;
use document::{Collation, DocBuf};
use query::read::Hint;
use query::tree::Merge;

use super::gather::Gather;
use crate::dispatch::Dispatcher;
use crate::dispatch::whole::is_unwatched;
use crate::route::{Kind, Request};

/// Fewer skipped documents cost less than the second round trip.
const SKIP_MIN: u64 = 500;
const LIMIT_MAX: u64 = 1_000;

/// The quick part of the test of [`read_of_ids`].
#[inline]
pub(super) fn is_late(read: &ReadSpec) -> bool {
    read.skip >= SKIP_MIN && read.sort.is_some() && read.limit.is_some_and(|limit| limit <= LIMIT_MAX)
}

/// The first step. `None` for other reads, and if their results depend on their plans.
pub(super) fn read_of_ids(
    dispatcher: &Dispatcher,
    record: &CollectionRecord,
    read: &ReadSpec,
) -> Option<ReadSpec> {
    (is_late(read) && dispatcher.cluster().catalog.has(Feature::TieOrder)).then_some(())?;
    let has_metadata = |fields: &DocBuf| {
        fields.as_doc().iter().any(|(name, value)| {
            name == "$natural" || value.as_document().is_some_and(|value| value.get("$meta").is_some())
        })
    };
    let depends_on_plan = read.return_key
        || read.index_range != IndexRange::default()
        || read.sort.iter().chain(&read.projection).any(has_metadata)
        || read.parse_filter(&read.parse_variables()).ok()?.is_search();
    let has_exact_ids = record.options.time_series.is_none()
        && read.collation.as_ref().is_none_or(Collation::is_simple)
        && record.collation().is_simple();
    (has_exact_ids && !depends_on_plan).then_some(())?;
    let projection = DocBuf::encode(&doc! { "_id": 1 }).ok();
    let mut ids = ReadSpec { projection, show_record_id: false, demand: None, ..read.clone() };
    ids.order_ties(record);
    // Also without ties, it gives all plans the same ranks.
    ids.ties.get_or_insert_default();
    Some(ids)
}

/// All rows of a scan, if it is such a page. `None` if it must be read in one step.
pub(super) async fn rows(
    dispatcher: &Arc<Dispatcher>,
    cx: &OperationContext,
    request: &Request,
    scan: &ScanCommand,
) -> Result<Option<Vec<DocBuf>>> {
    let (record, readers) = (request.record(), (request.record().id, Shape::Exchange));
    let Some(of_ids) = read_of_ids(dispatcher, record, &scan.read).filter(|_| request.keys.is_none()) else {
        return Ok(None);
    };
    let routed = dispatcher.route(cx, request.clone()).await;
    // One request skips index entries by itself.
    if routed.route.targets.len() < 2 || is_unwatched(cx) && dispatcher.expects_overlap(readers) {
        return Ok(None);
    }
    let overlap = is_unwatched(cx).then(|| dispatcher.watch(routed.since, Shape::Join));
    let cx = &OperationContext { overlap: overlap.clone().or_else(|| cx.overlap.clone()), ..cx.clone() };
    let ties = of_ids.ties.clone();
    let first = ScanCommand { keep: true, ..ScanCommand::new(scan.namespace.clone(), Box::new(of_ids)) };
    let Some((ranks, ids)) = Gather::new(dispatcher, cx, routed, first, Merge::Any).page(cx).await? else {
        return Ok(None);
    };
    // An empty page takes this step too, which checks the projection and the stages.
    let Some(read) = read_by_ids(&scan.read, &ids) else { return Ok(None) };
    let second = ScanCommand { read: Box::new(ReadSpec { ties, ..read }), keep: true, ..scan.clone() };
    let request = Request { keys: None, ..Request::of_read(Kind::Find, record, &second.read, None)? };
    let routed = dispatcher.route(cx, request).await;
    let page = Gather::new(dispatcher, cx, routed, second, Merge::Any).page(cx).await?;
    let rows = page.filter(|(again, _)| *again == ranks).map(|(_, rows)| rows);
    Ok(rows.filter(|_| !overlap.is_some_and(|overlap| dispatcher.judge(readers, overlap.may_be_torn()))))
}

/// The second step. `None` if the `_id`s are too large.
fn read_by_ids(read: &ReadSpec, ids: &[DocBuf]) -> Option<ReadSpec> {
    let ids: Vec<Bson> =
        ids.iter().map(|row| Some(row.as_doc().get("_id")?.to_bson())).collect::<Option<_>>()?;
    let own = read.filter.as_ref().map(DocBuf::to_document).unwrap_or_default();
    Some(ReadSpec {
        // A further row shows that documents in different shards have the same `_id`.
        limit: Some(ids.len() as u64 + 1),
        filter: Some(DocBuf::encode(&doc! { "$and": [own, { "_id": { "$in": ids } }] }).ok()?),
        skip: 0,
        hint: Some(Hint::Key(doc! { "_id": 1 })),
        allowed_indexes: Vec::new(),
        memory_only: false,
        demand: None,
        ..read.clone()
    })
}
