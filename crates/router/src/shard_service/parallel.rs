//! Groups the documents of a large collection scan on all idle cores.
//!
//! The scan is divided into ranges of keys of the same view. Each piece has its own stages, and the router merges their results like
//! those of several shards. Always holds: the results are returned in the order of the ranges, and no piece outlives its request.

use std::sync::Arc;

use base::{Code, Error, Result};
use document::filter::Node;
use futures::future::try_join_all;
use query::Failure;
use query::demand::Demand;
use query::execute::{Output, Progress, ShardRead, Slice, collection_count};
use query::plan::{Access, Plan};
use query::read::ReadRequest;
use storage::View;
use tokio::sync::oneshot;

use super::ShardService;
use super::members::Members;
use super::scan::ScanCursor;
use crate::OperationContext;
use crate::cluster::Cluster;

/// Fewer documents are grouped sooner than other threads have woken up.
const DOCUMENTS_MIN: u64 = 30_000;
/// The rows of columns that are worth a piece.
const PIECE_ROWS_MIN: u64 = 100_000;
/// Each piece may have a state for each group, which the router must merge.
const PIECES_MAX: usize = 8;

impl ShardService {
    /// Whether a read looks at all documents of its shards, and these are many.
    pub(super) fn is_large_scan(
        &self,
        members: &Members,
        plan: &Plan,
        request: &ReadRequest,
        view: &Arc<dyn View>,
    ) -> Result<bool> {
        let is_stored_count = request.demand == Demand::Number && matches!(request.filter.root(), Node::True);
        let reads_all = matches!(plan.access, Access::Collection { .. })
            && (request.limit.is_none() || plan.sort_needed)
            && !is_stored_count;
        Ok(reads_all && self.step_of(members, collection_count(view.as_ref()))?.documents >= DOCUMENTS_MIN)
    }

    /// Divides a scan into as many pieces as can run now, and groups their documents, the later ones on other cores.
    pub(super) async fn group_in_parallel(
        &self,
        cx: &OperationContext,
        scan: &mut ScanCursor,
        output: Box<Output>,
    ) -> Result<()> {
        self.cluster.offload(cx).await;
        self.offer_columns(cx, &scan.members, &mut scan.read).await;
        let parts = PIECES_MAX.min(1 + self.cluster.spawner.idle_query_threads());
        let pieces = scan.read.divided(&output, parts, (DOCUMENTS_MIN, PIECE_ROWS_MIN));
        scan.pieces = self.step_of(&scan.members, pieces)?;
        let Some(first) = scan.pieces.pop_front() else { return Ok(()) };
        scan.read = first;
        let mut grouped = Vec::with_capacity(scan.pieces.len());
        for mut piece in scan.pieces.drain(..) {
            let ((mut done, told), cluster, cx) = (oneshot::channel(), Arc::clone(&self.cluster), cx.clone());
            self.cluster.spawn_query(Box::pin(async move {
                tokio::select! {
                    biased;
                    () = done.closed() => {}
                    outcome = group(&cluster, &cx, &mut piece) => drop(done.send((piece, outcome))),
                }
            }));
            grouped.push(told);
        }
        self.drive(cx, &scan.members, &mut scan.read, &mut |read| read.prefetch(&Slice::DEFAULT)).await?;
        let panicked = |_| Error::new(Code::INTERNAL_ERROR, "a part of the query has panicked");
        for (mut piece, outcome) in try_join_all(grouped).await.map_err(panicked)? {
            self.counters.count_examined(cx, piece.take_examined());
            self.step_of(&scan.members, outcome)?;
            scan.pieces.push_back(piece);
        }
        Ok(())
    }
}

async fn group(cluster: &Cluster, cx: &OperationContext, piece: &mut ShardRead) -> Result<(), Failure> {
    while piece.prefetch(&Slice::DEFAULT)? == Progress::Paused {
        cluster.yield_and_check_deadline(cx).await?;
    }
    Ok(())
}
