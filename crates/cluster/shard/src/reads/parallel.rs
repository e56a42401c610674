//! Groups the documents of a large collection scan on all idle cores.
//!
//! The scan is divided into ranges of keys of the same view. Each piece has its own stages, and the router merges their results like
//! those of several shards. Always holds: the results are returned in the order of the ranges, and no piece outlives its request.

use std::sync::Arc;

use base::{Code, Error, Result};
use cluster::{Cluster, OperationContext};
use futures::future::try_join_all;
use query::Failure;
use query::execute::{Output, Progress, ShardRead, Slice};
use tokio::sync::oneshot;

use super::Reader;
use super::scan::ScanCursor;
use crate::executor::drive::DOCUMENTS_MIN;

/// The rows of columns that are worth a piece.
const PIECE_ROWS_MIN: u64 = 100_000;
/// Each piece may have a state for each group, which the router must merge.
const PIECES_MAX: usize = 8;

impl Reader {
    /// Divides a scan into as many pieces as can run now, and groups their documents, the later ones on other cores.
    pub(crate) async fn group_in_parallel(
        &self,
        cx: &OperationContext,
        scan: &mut ScanCursor,
        output: Box<Output>,
    ) -> Result<()> {
        self.cluster.threads.offload(cx).await;
        self.executor.offer_columns(cx, &scan.members, &mut scan.read).await;
        let parts = PIECES_MAX.min(1 + self.cluster.spawner.idle_query_threads());
        let pieces = scan.read.divided(&output, parts, (DOCUMENTS_MIN, PIECE_ROWS_MIN));
        scan.pieces = self.views.step_of(&scan.members, pieces)?;
        let Some(first) = scan.pieces.pop_front() else { return Ok(()) };
        scan.read = first;
        let mut grouped = Vec::with_capacity(scan.pieces.len());
        for mut piece in scan.pieces.drain(..) {
            let ((mut done, told), cluster, cx) = (oneshot::channel(), Arc::clone(&self.cluster), cx.clone());
            self.cluster.spawner.spawn_query(Box::pin(async move {
                tokio::select! {
                    biased;
                    () = done.closed() => {}
                    outcome = group(&cluster, &cx, &mut piece) => drop(done.send((piece, outcome))),
                }
            }));
            grouped.push(told);
        }
        self.executor
            .drive(cx, &scan.members, &mut scan.read, &mut |read| read.prefetch(&Slice::DEFAULT))
            .await?;
        let panicked = |_| Error::new(Code::INTERNAL_ERROR, "a part of the query has panicked");
        for (mut piece, outcome) in try_join_all(grouped).await.map_err(panicked)? {
            self.executor.counters.count_examined(cx, piece.take_examined());
            self.views.step_of(&scan.members, outcome)?;
            scan.pieces.push_back(piece);
        }
        Ok(())
    }
}

async fn group(cluster: &Cluster, cx: &OperationContext, piece: &mut ShardRead) -> Result<(), Failure> {
    while piece.prefetch(&Slice::DEFAULT)? == Progress::Paused {
        cluster.threads.yield_and_check_deadline(cx).await?;
    }
    Ok(())
}
