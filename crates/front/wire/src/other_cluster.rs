//! Keeps one client from using two clusters (`docs/decisions/138-one-cluster-at-an-address.md`).
//!
//! Every node looks like a router, so a driver spreads its commands over all its addresses, whatever clusters they belong to. `dispatch`
//! therefore checks two things before every command:
//!
//! 1. A node whose address another cluster lists serves nobody (`address_claim`).
//! 2. Each `$clusterTime` names its cluster, and drivers send the latest one with every command. A client that has moved here from
//!    another cluster brings that cluster's last time, which never changes again. If a connection brings a newer one, its client is
//!    still using the other cluster, and is refused.
//!
//! Always holds: a refusal has no `$clusterTime`. The client thus stays with the other cluster, and that cluster accepts it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Error, Result, Timestamp};
use catalog::RecoveryId;

use crate::address_claim::{CLAIM_ADVICE, CLAIM_REASON};
use crate::call::{Call, Needs};
use crate::removed_node::is_answered;

/// After a connection has brought the same time of another cluster for so long, its client has left that cluster.
const REFUSAL_MAX: Duration = Duration::from_secs(5);

/// The `keyId` by which `$clusterTime` names a cluster. A recovery makes another cluster.
pub fn cluster_key(cluster_id: &str, recoveries: &[RecoveryId]) -> i64 {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    digest.update(cluster_id.as_bytes());
    recoveries.iter().for_each(|recovery| digest.update(&recovery.0.to_be_bytes()));
    // JavaScript drivers read a number below 2^53 as a double, and would send it back as one.
    digest.finish().as_ref().iter().take(7).fold(1, |key, byte| (key << 8) | i64::from(*byte))
}

pub(crate) fn check(call: &Call<'_>) -> Result<()> {
    if call.state.is_claimed() {
        return check_claimed(call);
    }
    let Some((time, key)) = call.gossiped_time().filter(|_| !matches!(call.spec.needs, Needs::Nothing))
    else {
        return Ok(());
    };
    // Earlier releases name no cluster.
    let is_foreign = key != 0 && key != call.state.settings.cluster_key;
    if is_foreign && time.to_u64() > call.client.gossiped.load(Ordering::Relaxed) {
        check_still_used(call, time)?;
    }
    call.client.gossiped.store(time.to_u64(), Ordering::Relaxed);
    Ok(())
}

/// Whether a reply may have this cluster's time.
pub(crate) fn tells_time(call: &Call<'_>, has_failed: bool) -> bool {
    let is_refused = || {
        let refused = *call.client.refused_gossip.lock();
        refused.is_some_and(|(time, _)| time.to_u64() > call.client.gossiped.load(Ordering::Relaxed))
    };
    !(call.state.is_claimed() || has_failed && is_refused())
}

/// Fails with `ShutdownInProgress` (91), after which drivers avoid the node, and retry on another one.
#[cold]
fn check_claimed(call: &Call<'_>) -> Result<()> {
    let decides = call.spec.name == "psdbNode" && call.fields.bool("keepAddress") == Some(true);
    if decides || is_answered(call) {
        return Ok(());
    }
    let message = format!("This node serves no clients, because {CLAIM_REASON}. {CLAIM_ADVICE}.");
    Err(Error::new(Code::SHUTDOWN_IN_PROGRESS, message))
}

#[cold]
fn check_still_used(call: &Call<'_>, time: Timestamp) -> Result<()> {
    let (mut refused, now) = (call.client.refused_gossip.lock(), call.state.clock.monotonic());
    let since = refused.filter(|(known, _)| *known == time).map_or(now, |(_, since)| since);
    *refused = Some((time, since));
    if now.since(since) >= REFUSAL_MAX {
        return Ok(());
    }
    let message = "This client also uses a node of another cluster, which has other data. Nothing was changed. List only the nodes of \
                   one cluster in the connection string or the load balancer: 'psdb node list' shows them. To make one cluster of \
                   separate nodes, start all but one on empty data directories with --join.";
    Err(Error::new(Code::ILLEGAL_OPERATION, message))
}
