//! Groups the documents of a large collection scan on all idle cores.
//!
//! The scan is divided into ranges of keys of the same view. Each piece has its own stages, and the router merges their results like
//! those of several shards. Always holds: the results are returned in the order of the ranges, and no piece outlives its request.

use std::sync::Arc;

use base::{Code, Error, Result};
use futures::future::try_join_all;
use query::Failure;
use query::execute::Slice;
use tokio::sync::oneshot;

use super::ShardService;
use super::members::Members;
use super::scan::ScanCursor;
use crate::OperationContext;
use crate::cluster::Cluster;
use crate::command::ScanReply;

/// Fewer documents are grouped sooner than other threads have woken up.
const DOCUMENTS_MIN: u64 = 30_000;
/// Each piece may have a state for each group, which the router must merge.
const PIECES_MAX: usize = 8;

/// Starts the same scan again.
type NewPiece<'a> = &'a (dyn Fn(Members) -> Result<Option<Box<ScanCursor>>> + Sync);

impl ShardService {
    /// Groups all documents of a scan that has not begun, if other cores can take a part of them. Otherwise does nothing.
    pub(super) async fn group_in_parallel(
        &self,
        cx: &OperationContext,
        scan: &mut ScanCursor,
        new_piece: NewPiece<'_>,
    ) -> Result<()> {
        let pieces = PIECES_MAX.min(1 + self.cluster.spawner.idle_query_threads());
        let keys = match pieces {
            1 => Vec::new(),
            _ => self.step_of(&scan.members, scan.executor.dividing_keys(pieces, DOCUMENTS_MIN))?,
        };
        let Some(first_end) = keys.first() else { return Ok(()) };
        scan.executor.restrict(None, Some(first_end));
        let mut grouped = Vec::with_capacity(keys.len());
        for (position, start) in keys.iter().enumerate() {
            let members = Members::new(&scan.members.first, Some(&scan.members.others));
            let mut piece = new_piece(members)?.expect("a scan with a view has a plan");
            piece.executor.restrict(Some(start), keys.get(position + 1));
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
        let outcome = group(&self.cluster, cx, scan).await;
        self.counters.count_slice(cx, &mut scan.executor);
        self.step_of(&scan.members, outcome)?;
        let panicked = |_| Error::new(Code::INTERNAL_ERROR, "a part of the query has panicked");
        for (mut piece, outcome) in try_join_all(grouped).await.map_err(panicked)? {
            self.counters.count_slice(cx, &mut piece.executor);
            self.step_of(&scan.members, outcome)?;
            scan.pieces.extend(piece.into_output());
        }
        Ok(())
    }
}

async fn group(cluster: &Cluster, cx: &OperationContext, scan: &mut ScanCursor) -> Result<(), Failure> {
    while !scan.is_grouped() {
        scan.advance(&Slice::examining(Slice::EXAMINED_DEFAULT), &mut ScanReply::default())?;
        cluster.yield_and_check_deadline(cx).await?;
    }
    Ok(())
}
