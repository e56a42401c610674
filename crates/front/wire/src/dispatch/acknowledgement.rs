//! Delays the reply to a write until the write is on as many nodes as its write concern requires.
//!
//! Raft commits a write on a majority of the voters. That is too little for a higher `w`, and for a pair, whose second copy has no vote.

use base::{Code, Namespace, Result};
use catalog::policy::voters_among;
use monitoring::usage::LatencyKind;
use router::buckets::series_of;
use router::command::Scope;
use router::{Changed, OperationContext};

use crate::call::{Call, transaction};
use crate::command::reads::aggregate;
use crate::command::writes::bulk_write;
use crate::request::write_concern::{Nodes, WriteConcern};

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
    if !matches!(concern.nodes, Some(Nodes::Number(0 | 1))) && backend.has_pairs() {
        await_second_disk(concern, call).await?;
    }
    let Some(Nodes::Number(wanted @ 2..)) = concern.nodes else { return Ok(()) };
    // The catalog has a replica on every node, and does not wait for each of them.
    if !writes_documents(call) {
        return Ok(());
    }
    let context = until_timeout(concern, call);
    let (copies, namespaces) = if wanted > voters_among(written_to) / 2 + 1 {
        (wanted, written(call)?)
    } else {
        // A majority has the write already, but that may be one of two copies and their witness.
        (2, witnessed(call)?)
    };
    for namespace in namespaces {
        let waited = backend.await_copies(&context, &namespace, copies).await;
        waited.map_err(|error| {
            if error.code == Code::MAX_TIME_MS_EXPIRED { concern.timed_out(None) } else { error }
        })?;
    }
    Ok(())
}

/// Waits until the second copies of pairs have what a command has changed.
async fn await_second_disk(concern: &WriteConcern, call: &Call<'_>) -> Result<()> {
    let collections = |all: Vec<Namespace>| Vec::from_iter(all.into_iter().map(Scope::Collection));
    let scopes = match call.spec.name {
        // A backup must go on with the last copy.
        "psdbHold" => return Ok(()),
        "renameCollection" => {
            collections(Vec::from_iter(call.fields.str("to").and_then(|to| Namespace::parse(to).ok())))
        }
        "cloneCollectionAsCapped" => {
            collections(Vec::from_iter(call.namespace_of(call.fields.value("toCollection")).ok()))
        }
        _ => match written(call) {
            Ok(namespaces) => collections(namespaces),
            // Another node has executed the transaction.
            Err(_) if transaction::is_commit(call) => vec![Scope::Everything],
            Err(_) => Vec::new(),
        },
    };
    let is_definition = !writes_documents(call) || call.spec.latency == LatencyKind::Read;
    let changed = Changed { scopes, is_definition };
    let waited = call.state.backend.await_second_disk(&call.context, &changed, concern.timeout()).await;
    waited.map_err(|error| match error.code {
        Code::WRITE_CONCERN_FAILED => concern.timed_out(Some(&error.message)),
        _ => error,
    })
}

/// Whether a command that writes is a write of documents, a pipeline with an output, or a commit.
fn writes_documents(call: &Call<'_>) -> bool {
    matches!(call.spec.latency, LatencyKind::Write | LatencyKind::Read) || transaction::is_commit(call)
}

/// The command's context, which also ends after `wtimeout`.
fn until_timeout(concern: &WriteConcern, call: &Call<'_>) -> OperationContext {
    let mut context = call.context.clone();
    if let Some(timeout) = concern.timeout() {
        let until = call.state.clock.monotonic() + timeout;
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
