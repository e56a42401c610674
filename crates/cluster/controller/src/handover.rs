//! Reports a shard's sessions to the catalog when its collection has lost its name (`catalog::watermarks`).
//!
//! The primary's node does that after it has adopted a rename, and as a part of closing a dropped shard. Always holds: the report is read
//! after the last entry that the shard has executed under the name, and before any replica of the shard is removed.

use std::sync::Arc;

use base::versions::Feature;
use base::{Code, Error, Interrupt, Result};
use catalog::Command;
use catalog::watermarks::{Handover, RECORDS_MAX};
use cluster::context::offload;
use cluster::{Cluster, OperationContext, ShardHandle};
use query::Failure;
use query::evaluate::SessionScan;

/// Completes the handovers of a shard that this node leads. Returns whether none is left.
pub(crate) async fn hand_over(cluster: &Arc<Cluster>, replica: &ShardHandle) -> bool {
    let owed = Vec::from_iter(cluster.catalog.copy().watermarks().handovers_of(replica.shard()).cloned());
    for handover in owed {
        if let Err(error) = report(cluster, replica, handover).await {
            // The next reconciliation tries again.
            tracing::debug!(%error, shard = %replica.shard(), "the sessions of a shard are not handed over yet");
            return false;
        }
    }
    true
}

async fn report(cluster: &Arc<Cluster>, replica: &ShardHandle, handover: Handover) -> Result<()> {
    let (view, state) = replica.read_internal().await?;
    if state.epoch < handover.epoch || state.epoch == handover.epoch && !state.is_closed() {
        return Err(Error::new(Code::STALE_CONFIG, format!("the shard still serves {}", handover.namespace)));
    }
    let (own, shard) = (Arc::clone(cluster), replica.shard());
    let scan = |offload| async move {
        let cx = OperationContext { offload, ..OperationContext::default() };
        // With more sessions, the handover overflows before its last page.
        let mut scan = SessionScan::new(RECORDS_MAX);
        while !own.replicas.step(shard, scan.step(view.as_ref()).map_err(Failure::from))? {
            own.threads.yield_and_check_deadline(&cx).await?;
        }
        own.replicas.step(shard, scan.finish(view.as_ref(), &state).map_err(Failure::from))
    };
    let sessions = offload::run(|task| cluster.spawner.spawn_query(task), Interrupt::new(), scan).await;
    let sessions =
        sessions.ok_or_else(|| Error::new(Code::INTERNAL_ERROR, "the scan of sessions has failed"))??;
    if sessions.len() >= Handover::PAGE_SESSIONS && !cluster.catalog.has(Feature::PagedHandovers) {
        return Err(Error::new(
            Code::STALE_CONFIG,
            "the catalog would take the first page for the whole report",
        ));
    }
    for start in (0..=sessions.len()).step_by(Handover::PAGE_SESSIONS) {
        let sessions = sessions.iter().skip(start).take(Handover::PAGE_SESSIONS).copied().collect();
        cluster.catalog.change(Command::HandOverSessions { handover: handover.clone(), sessions }).await?;
    }
    Ok(())
}
