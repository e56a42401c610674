//! Refuses a driver's retry of a write that a former collection of the name may have executed (`catalog::watermarks`).
//!
//! Always holds: the check uses a catalog that is at least as new as the collection's record. If that record is outdated, its shards refuse
//! the write, and the next attempt checks again.

use std::time::Duration;

use base::{Code, CollectionId, Error, Namespace, Result};
use catalog::Catalog;
use catalog::watermarks::{Handover, is_expired};
use cluster::{Cluster, OperationContext};
use futures::FutureExt;

/// How long one attempt waits for handovers.
const HANDOVER_WAIT: Duration = Duration::from_secs(2);

/// Whether a write may go at once to `holder`, which has its name now.
#[inline]
pub(super) fn is_clear(
    cluster: &Cluster,
    cx: &OperationContext,
    namespace: &Namespace,
    holder: Option<CollectionId>,
) -> bool {
    let Some(write) = cx.session.zip(cx.txn_number).filter(|_| cx.at.writes().is_none()) else { return true };
    let catalog = cluster.catalog.copy();
    !catalog.watermarks().covers(namespace, holder, write)
        && missing(cluster, &catalog, namespace, holder).is_none()
}

/// Waits until a write may go to `holder`. Fails with `QueryPlanKilled` (175) if it must not, and as stale if that is not known yet.
pub(super) async fn check(
    cluster: &Cluster,
    cx: &OperationContext,
    namespace: &Namespace,
    holder: Option<CollectionId>,
) -> Result<()> {
    if is_clear(cluster, cx, namespace, holder) {
        return Ok(());
    }
    let is_known = |catalog: &Catalog| {
        missing(cluster, catalog, namespace, holder)
            .is_none_or(|handover| handover.has_overflowed)
            .then_some(())
    };
    if is_known(&cluster.catalog.copy()).is_none() {
        let waited =
            async { tokio::time::timeout(HANDOVER_WAIT, cluster.catalog.wait_for(cx, is_known)).await };
        waited.boxed().await.unwrap_or(Ok(()))?;
    }
    if let Some(handover) = missing(cluster, &cluster.catalog.copy(), namespace, holder) {
        if handover.has_overflowed {
            return Err(overflowed(namespace));
        }
        let shard = handover.shard;
        let message = format!(
            "shard {shard} of the dropped or renamed collection with this name has not told which writes it has executed. Run `psdb status` \
             to see which nodes are down, and start or remove them. Writes with retryWrites=false do not wait"
        );
        return Err(Error::new(Code::HOST_UNREACHABLE, message));
    }
    if is_clear(cluster, cx, namespace, holder) { Ok(()) } else { Err(dropped_meanwhile(namespace)) }
}

/// A handover whose sessions the watermarks of a name lack. That of a shard without replicas never comes.
#[inline]
fn missing<'c>(
    cluster: &Cluster,
    catalog: &'c Catalog,
    namespace: &Namespace,
    holder: Option<CollectionId>,
) -> Option<&'c Handover> {
    catalog.watermarks().handovers_for(namespace).find(|handover| {
        Some(handover.collection) != holder
            && (handover.has_overflowed
                || catalog
                    .placement(handover.shard)
                    .is_some_and(|(_, shard)| shard.members().next().is_some()))
            && !is_expired(handover.time, cluster.clock.now())
    })
}

fn overflowed(namespace: &Namespace) -> Error {
    let message = format!(
        "collection {namespace} was dropped or renamed, and too many sessions had written to remember them all. For 30 minutes after that, \
         a retryable write to this name is refused, because it may be the retry of an executed write. Write with retryWrites=false, or \
         to another name"
    );
    Error::new(Code::QUERY_PLAN_KILLED, message)
}

/// The error of a write whose attempts would go to different collections.
pub(super) fn dropped_meanwhile(namespace: &Namespace) -> Error {
    let message = format!(
        "collection {namespace} was dropped or renamed during this write, which may have been executed in whole or in part. It is \
         not executed again"
    );
    Error::new(Code::QUERY_PLAN_KILLED, message)
}
