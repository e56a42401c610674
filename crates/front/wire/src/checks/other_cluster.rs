//! Keeps one client from using two clusters (`docs/decisions/138-one-cluster-at-an-address.md`).
//!
//! Every node looks like a router, so a driver spreads its commands over all its addresses, whatever clusters they belong to. But each
//! `$clusterTime` names its cluster, and drivers send the latest one with every command. A client that has outlived its cluster brings a time
//! from before this node's start, which never changes again. `dispatch` checks every command for the signs of a cluster that still runs:
//!
//! 1. A command is refused if its time was issued while this node ran, or is later than that of the connection's previous command.
//! 2. A client that sends only one command shows no sign until its `endSessions`, whose errors nobody sees. If such clients keep bringing
//!    new times, a node without other members opens a claim (`address_claim`). A node with an open claim serves nobody.
//! 3. The Node.js driver keeps a time for each connection, so another cluster's time comes only with a retry. If a session of this driver
//!    skips a transaction number, a node without other members asks for a retry. The driver takes it to another address if it has one,
//!    where rule 1 applies. Otherwise the retry comes back, and runs.
//!
//! Always holds: a refusal by rule 1 or 2 has no `$clusterTime`. The client thus stays with the other cluster, and that cluster accepts it.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{Code, Error, Result, Timestamp};
use catalog::RecoveryId;
use protocol::reply::Reply;
use protocol::signature::Signature;

use crate::call::{Call, Needs};
use crate::checks::removed_node::is_answered;
use crate::node::address_claim::Claim;

/// After a connection has brought the same time of another cluster for so long, its client has left that cluster.
const REFUSAL_MAX: Duration = Duration::from_secs(5);
/// A signature that is further in the future comes from a wrong clock, and does not show when its cluster ran.
const CLOCK_ERROR_MAX_MS: i64 = 1000;
/// The weight of departures that opens a claim, and that of one whose time was issued just now. Any other weighs 1, because an idle client
/// of a former cluster whose clock was ahead looks the same.
const DEPARTURES_WEIGHT_MAX: u8 = 6;
const FRESH_DEPARTURE_WEIGHT: u8 = 3;
/// Not `IllegalOperation`: for a write, the Node.js driver replaces its message with the advice to turn retries off.
const REFUSAL: Code = Code::OPERATION_FAILED;
const ADVICE: &str = "Nothing was changed. List only the nodes of one cluster in the connection string or the load balancer: 'psdb node \
                      list' shows them. To make one cluster of separate nodes, start all but one on empty data directories with --join.";

/// The `keyId` by which `$clusterTime` names a cluster. A recovery makes another cluster.
pub fn cluster_key(cluster_id: &str, recoveries: &[RecoveryId]) -> i64 {
    let mut digest = ring::digest::Context::new(&ring::digest::SHA256);
    digest.update(cluster_id.as_bytes());
    recoveries.iter().for_each(|recovery| digest.update(&recovery.0.to_be_bytes()));
    // JavaScript drivers read a number below 2^53 as a double, and would send it back as one.
    digest.finish().as_ref().iter().take(7).fold(1, |key, byte| (key << 8) | i64::from(*byte))
}

pub(crate) fn check(call: &Call<'_>) -> Result<()> {
    if let Some(claim) = call.state.open_claim() {
        return check_claimed(call, claim);
    }
    if let Some((time, signature)) = call.gossiped_time() {
        match signature.cluster_key == call.state.settings.cluster_key {
            true => call.client.gossiped.store(time.to_u64(), Ordering::Relaxed),
            false => check_foreign(call, time, signature)?,
        }
    }
    if call.client.has_checked_numbers.load(Ordering::Relaxed) { check_number(call) } else { Ok(()) }
}

/// Turns rule 3 on for a connection, by the name of the driver in its handshake.
pub(crate) fn note_driver(call: &Call<'_>, name: &str) {
    call.client.has_checked_numbers.store(name.starts_with("nodejs") && is_alone(call), Ordering::Relaxed);
}

fn is_alone(call: &Call<'_>) -> bool {
    call.state.backend.members().nodes.len() <= 1
}

/// An empty transaction skips a number too, so a gap alone proves nothing.
fn check_number(call: &Call<'_>) -> Result<()> {
    let (Some(session), Ok(Some(number))) = (call.context.session, call.generic.integer("txnNumber")) else {
        return Ok(());
    };
    let mut sightings = call.state.sightings.lock();
    let known = sightings.session(session, number);
    // The first write of a connection may itself be a retry, and the driver has only one.
    let is_first = !call.client.has_written.swap(true, Ordering::Relaxed);
    if is_first
        || number <= known.accepted.saturating_add(1)
        || known.returned == Some(number)
        || call.is_in_transaction()
    {
        known.accepted = known.accepted.max(number);
        return Ok(());
    }
    known.returned = Some(number);
    drop(sightings);
    if !is_alone(call) {
        call.client.has_checked_numbers.store(false, Ordering::Relaxed);
        return Ok(());
    }
    // Drivers retry after this code, and go on using the node.
    let message = format!(
        "This client has sent earlier writes elsewhere, perhaps to a node of another cluster. {ADVICE}"
    );
    Err(Error::new(Code::HOST_UNREACHABLE, message))
}

/// Adds `operationTime` and `$clusterTime` to a reply, unless it is a refusal of this module.
pub(crate) fn tell_times(call: &Call<'_>, reply: &mut Reply, operation: Timestamp, now: Timestamp) {
    let is_refused = || {
        let refused = *call.client.refused_gossip.lock();
        refused.is_some_and(|(time, _)| time.to_u64() > call.client.gossiped.load(Ordering::Relaxed))
    };
    if !(call.state.open_claim().is_some() || reply.effects.failure.is_some() && is_refused()) {
        reply.times(operation, now, signature(call, call.state.clock.wall_ms()));
    }
}

/// Adds these times to a `hello` without a session. Drivers take their first cluster time from a handshake. It has that of the node's
/// start, because the present would replace the time that the client has from another cluster.
pub(crate) fn tell_times_in_hello(call: &Call<'_>, reply: &mut Reply, is_handshake: bool) {
    let now = call.state.backend.operation_time();
    let (time, issued_ms) = match is_handshake {
        true => (now.min(Timestamp::from_millis(call.state.started_ms)), call.state.started_ms),
        false => (now, call.state.clock.wall_ms()),
    };
    reply.times(now, time, signature(call, issued_ms));
}

fn signature(call: &Call<'_>, issued_ms: i64) -> Signature {
    Signature { cluster_key: call.state.settings.cluster_key, issued_ms }
}

#[cold]
fn check_claimed(call: &Call<'_>, claim: Claim) -> Result<()> {
    let decides = call.spec.name == "psdbNode" && call.fields.bool("keepAddress") == Some(true);
    // Drivers avoid a node that refuses `hello`, and retry elsewhere after `ShutdownInProgress`. That is right if the other cluster is the
    // real one. Of separate nodes, none has all data, so the application must see the error.
    let (is_greeting, code) = match claim {
        Claim::Member => (false, Code::SHUTDOWN_IN_PROGRESS),
        Claim::SharedClients => (call.spec.name == "hello", REFUSAL),
    };
    if decides || is_greeting || is_answered(call) {
        return Ok(());
    }
    Err(Error::new(
        code,
        format!("This node serves no clients, because {}. {}.", claim.reason(), claim.advice()),
    ))
}

#[cold]
fn check_foreign(call: &Call<'_>, time: Timestamp, signature: Signature) -> Result<()> {
    let now_ms = call.state.clock.wall_ms();
    let ran_beside = ran_beside(call, signature, now_ms);
    if matches!(call.spec.needs, Needs::Nothing) {
        if ran_beside && call.spec.name == "endSessions" {
            note_departure(call, signature, now_ms);
        }
        return Ok(());
    }
    let previous = call.client.gossiped.load(Ordering::Relaxed);
    if time.to_u64() > previous && (previous != 0 || ran_beside) {
        check_still_used(call, time)?;
    }
    call.client.gossiped.store(time.to_u64(), Ordering::Relaxed);
    Ok(())
}

/// Whether `signature` was issued while this node ran, as far as the clocks can show that.
fn ran_beside(call: &Call<'_>, signature: Signature, now_ms: i64) -> bool {
    if signature.issued_ms < call.state.started_ms {
        return false;
    }
    let mut sightings = call.state.sightings.lock();
    let known = sightings.cluster(signature.cluster_key);
    if signature.issued_ms > now_ms.saturating_add(CLOCK_ERROR_MAX_MS) {
        known.ahead_ms = known.ahead_ms.max(signature.issued_ms);
    }
    signature.issued_ms > known.ahead_ms.saturating_add(CLOCK_ERROR_MAX_MS)
}

fn check_still_used(call: &Call<'_>, time: Timestamp) -> Result<()> {
    let (mut refused, now) = (call.client.refused_gossip.lock(), call.state.clock.monotonic());
    let since = refused.filter(|(known, _)| *known == time).map_or(now, |(_, since)| since);
    *refused = Some((time, since));
    if now.since(since) >= REFUSAL_MAX {
        return Ok(());
    }
    Err(Error::new(
        REFUSAL,
        format!("This client also uses a node of another cluster, which has other data. {ADVICE}"),
    ))
}

/// One departing client may have moved here for good. But if the other cluster has served the next one since, both clusters are in use.
fn note_departure(call: &Call<'_>, signature: Signature, now_ms: i64) {
    let state = call.state;
    // A signature can be made up, so only a user who could destroy data anyway may stop the node.
    let may_write = call.authority.as_ref().is_some_and(|authority| authority.may_write());
    let is_stranger = state.settings.authorization && !may_write;
    let Some(claims) = &state.settings.address_claim else { return };
    if is_stranger || !is_alone(call) {
        return;
    }
    let mut sightings = state.sightings.lock();
    let known = sightings.cluster(signature.cluster_key);
    if signature.issued_ms <= known.departed_ms {
        return;
    }
    let is_fresh = now_ms.saturating_sub(signature.issued_ms) <= CLOCK_ERROR_MAX_MS;
    known.departed_ms = now_ms.max(signature.issued_ms);
    known.departures_weight += if is_fresh { FRESH_DEPARTURE_WEIGHT } else { 1 };
    if known.departures_weight >= DEPARTURES_WEIGHT_MAX {
        // Clients that have begun before the operator's decision prove nothing after it.
        sightings.forget_clusters();
        drop(sightings);
        claims.note_shared_clients();
    }
}
