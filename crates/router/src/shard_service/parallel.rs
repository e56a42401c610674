//! Groups the documents of a large collection scan on all idle cores.
//!
//! The scan is divided into ranges of keys of the same view. Each piece has its own stages, and the router merges their results like
//! those of several shards. Always holds: the results are returned in the order of the ranges, and no piece outlives its request.

use std::sync::Arc;

use base::{Code, Error, Result};
use futures::future::try_join_all;
use query::Failure;
use query::execute::{Progress, ShardRead, Slice};
use tokio::sync::oneshot;

use super::ShardService;

use super::scan::ScanCursor;
use crate::OperationContext;
use crate::cluster::Cluster;

/// Fewer documents are grouped sooner than other threads have woken up.
pub(super) const DOCUMENTS_MIN: u64 = 30_000;
/// Each piece may have a state for each group, which the router must merge.
const PIECES_MAX: usize = 8;

impl ShardService {
    /// The number of pieces that can run at once now.
    pub(super) fn idle_pieces(&self) -> usize {
        PIECES_MAX.min(1 + self.cluster.spawner.idle_query_threads())
    }

    /// Groups the documents of all pieces of a scan, the later ones on other cores.
    pub(super) async fn group_in_parallel(&self, cx: &OperationContext, scan: &mut ScanCursor) -> Result<()> {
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
