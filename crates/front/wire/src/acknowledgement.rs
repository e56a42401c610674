//! Delays the reply to a write until the write is on as many nodes as its write concern requires.

use std::time::Duration;

use base::{Code, Namespace, Result};
use router::OperationContext;
use router::buckets::series_of;

use crate::call::{Call, transaction};
use crate::command::reads::aggregate;
use crate::command::writes::bulk_write;
use crate::metrics::LatencyKind;
use crate::write_concern::{Nodes, WriteConcern};

/// Waits until the writes of a command are on as many nodes as required. Fails like [`WriteConcern::check`], and with
/// `WriteConcernFailed` (64) after `wtimeout`.
pub(crate) async fn satisfy(concern: &WriteConcern, call: &Call<'_>) -> Result<()> {
    let backend = &call.state.backend;
    let written_to = backend.copies_max();
    let listed = call.state.settings.node.as_ref().map_or(1, |node| node.nodes_listed);
    match &concern.nodes {
        Some(Nodes::Number(copies)) if (written_to + 1..=listed).contains(copies) => {
            backend.await_listed_nodes(&until_timeout(concern, call), *copies, listed).await;
            concern.check(backend.copies_max())?;
        }
        _ => concern.check(written_to)?,
    }
    let Some(Nodes::Number(wanted @ 2..)) = concern.nodes else { return Ok(()) };
    // The catalog has a replica on every node, and does not wait for each of them.
    if !matches!(call.spec.latency, LatencyKind::Write | LatencyKind::Read) && !transaction::is_commit(call) {
        return Ok(());
    }
    let context = until_timeout(concern, call);
    let (copies, namespaces) = if wanted > written_to / 2 + 1 {
        (wanted, written(call)?)
    } else {
        // A majority has the write already, but that may be one of two copies and their witness.
        (2, witnessed(call)?)
    };
    for namespace in namespaces {
        let waited = backend.await_copies(&context, &namespace, copies).await;
        waited.map_err(
            |error| if error.code == Code::MAX_TIME_MS_EXPIRED { concern.timed_out() } else { error },
        )?;
    }
    Ok(())
}

/// The command's context, which also ends after `wtimeout`.
fn until_timeout(concern: &WriteConcern, call: &Call<'_>) -> OperationContext {
    let mut context = call.context.clone();
    if let Ok(timeout_ms @ 1..) = u64::try_from(concern.timeout_ms) {
        let until = call.state.clock.monotonic() + Duration::from_millis(timeout_ms);
        context.deadline = Some(context.deadline.map_or(until, |deadline| deadline.min(until)));
    }
    context
}

/// The collections with witnesses that a command writes.
fn witnessed(call: &Call<'_>) -> Result<Vec<Namespace>> {
    let backend = &call.state.backend;
    match written(call) {
        Ok(all) => Ok(all.into_iter().filter(|namespace| backend.has_witness(Some(namespace))).collect()),
        // Another node has executed the transaction.
        Err(error) if transaction::is_commit(call) && backend.has_witness(None) => Err(error),
        Err(_) => Ok(Vec::new()),
    }
}

/// The collections that a command writes.
fn written(call: &Call<'_>) -> Result<Vec<Namespace>> {
    match call.spec.name {
        "bulkWrite" => bulk_write::namespaces(call),
        "aggregate" | "mapReduce" => Ok(Vec::from_iter(aggregate::output(call))),
        _ if transaction::is_commit(call) => call.state.backend.committed_namespaces(&call.context),
        _ => call.namespace().map(|namespace| vec![series_of(&namespace).unwrap_or(namespace)]),
    }
}
