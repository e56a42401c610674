//! `serverStatus`: the metrics of the server.

use std::sync::atomic::Ordering;
use std::time::Duration;

use access::action;
use base::{DurationHistogram, Result};
use bson::{Bson, Document, doc};
use monitoring::summary::{long, narrow};
use protocol::reply::Reply;
use protocol::value::is_truthy;

use crate::call::{Audit, Call, Needs, Spec};
use crate::command::find;
use crate::node::metrics::Counter;
use crate::node::state::WireState;
use crate::node::version::MONGODB_VERSION;

pub(crate) const SPEC: Spec = Spec {
    // Clients select sections with fields.
    any_fields: true,
    needs: Needs::Cluster(action("serverStatus")),
    audit: Audit::Never,
    ..Spec::sync("serverStatus", "The metrics of the server.", run)
};

const MIB: u64 = 1024 * 1024;
const CHANGE_STREAMS: &str = "psdbChangeStreams";

fn run(call: &Call<'_>) -> Result<Reply> {
    let mut document = status(call.state);
    // Only on request, because exporters of metrics cannot name the elements of a list.
    if call.body().get(CHANGE_STREAMS).is_some_and(|value| is_truthy(&value)) {
        document.insert(CHANGE_STREAMS, call.state.backend.change_metrics().describe_with_streams());
    }
    select_sections(call, &mut document);
    Ok(Reply::from_document(&document).ok())
}

/// All sections.
pub(crate) fn status(state: &WireState) -> Document {
    let uptime: Duration = state.clock.monotonic().since(state.started);
    let (resident_bytes, virtual_bytes) = state.facts.memory();
    let metrics = &state.metrics;
    doc! {
        "host": state.facts.host_name(),
        "version": MONGODB_VERSION,
        "process": "psdb",
        "pid": i64::from(std::process::id()),
        // Tools decode it as an integer, and fail if it has a fraction.
        "uptime": uptime.as_secs_f64().floor(),
        "uptimeMillis": i64::try_from(uptime.as_millis()).unwrap_or(i64::MAX),
        "uptimeEstimate": long(uptime.as_secs()),
        "localTime": bson::DateTime::from_millis(state.clock.wall_ms()),
        "asserts": asserts(state),
        "connections": connections(state),
        "extra_info": { "note": "fields vary by platform", "page_faults": long(state.facts.page_faults()) },
        "globalLock": active_clients(state, uptime),
        "network": {
            "bytesIn": count(&metrics.bytes_in),
            "bytesOut": count(&metrics.bytes_out),
            "physicalBytesIn": count(&metrics.bytes_in),
            "physicalBytesOut": count(&metrics.bytes_out),
            "numRequests": count(&metrics.requests),
        },
        "opLatencies": {
            "reads": latency(&metrics.durations.read),
            "writes": latency(&metrics.durations.write),
            "commands": latency(&metrics.durations.command),
        },
        "opcounters": {
            "insert": count(&metrics.operations.insert),
            "query": count(&metrics.operations.query),
            "update": count(&metrics.operations.update),
            "delete": count(&metrics.operations.delete),
            "getmore": count(&metrics.operations.get_more),
            "command": count(&metrics.operations.command),
        },
        // Secondaries apply keys and values, never operations.
        "opcountersRepl": {
            "insert": 0_i64, "query": 0_i64, "update": 0_i64, "delete": 0_i64, "getmore": 0_i64, "command": 0_i64,
        },
        "mem": {
            "bits": i32::try_from(usize::BITS).unwrap_or(64),
            "resident": narrow(long(resident_bytes / MIB)),
            "virtual": narrow(long(virtual_bytes / MIB)),
            "supported": true,
            "requests": long(state.settings.memory.reserved() as u64 / MIB),
        },
        "metrics": work(state),
        "transactions": transactions(state),
        "storageEngine": storage_engine(state),
        "repl": replica_set(state),
        "psdb": state.facts.status(),
        CHANGE_STREAMS: state.backend.change_metrics().describe(),
    }
}

fn storage_engine(state: &WireState) -> Document {
    doc! {
        "name": "psdb",
        "persistent": true,
        "readOnly": state.facts.is_read_only(),
        "supportsCommittedReads": true,
        "supportsSnapshotReadConcern": true,
    }
}

/// The section `repl`. Telegraf crashes without it if `replSetGetStatus` lists members, so a router has it too.
fn replica_set(state: &WireState) -> Document {
    let set = state.monitored_set();
    let mut section = set.describe(state.backend.operation_time(), *state.confirmed_primary.lock());
    section.insert("isWritablePrimary", set.is_primary());
    section
}

/// The section `metrics`.
fn work(state: &WireState) -> Document {
    let (cursors, queries) = (state.backend.cursor_metrics(), state.backend.query_metrics());
    let (documents, ttl) = (&state.metrics.documents, state.backend.expiry_metrics());
    doc! {
        "commands": commands(state),
        "cursor": {
            "timedOut": long(cursors.timed_out),
            "totalOpened": long(cursors.opened),
            // Idle cursors always expire.
            "open": { "noTimeout": 0_i64, "pinned": long(cursors.in_use), "total": long(cursors.open) },
        },
        "document": {
            "deleted": count(&documents.deleted),
            "inserted": count(&documents.inserted),
            "returned": count(&documents.returned),
            "updated": count(&documents.updated),
        },
        "operation": {
            "scanAndOrder": long(queries.sorts),
            "writeConflicts": long(queries.write_conflicts + state.transaction_metrics().conflicts),
        },
        "psdbColumns": {
            "scans": long(queries.columns.scans),
            "fallbacks": long(queries.columns.fallbacks),
            "builds": long(queries.columns.builds),
            "drops": long(queries.columns.drops),
            "bytes": long(queries.columns.bytes),
        },
        "queryExecutor": {
            "scanned": long(queries.keys_examined),
            "scannedObjects": long(queries.docs_examined),
            "collectionScans": { "total": long(queries.collection_scans) },
        },
        "ttl": { "deletedDocuments": long(ttl.deleted_documents), "passes": long(ttl.passes) },
    }
}

/// Removes the sections that the client does not want: those with `section: 0`, and with `none: 1` all others than those with
/// `section: 1`.
fn select_sections(call: &Call<'_>, document: &mut Document) {
    let is_wanted = |name: &str| call.body().get(name).map(|value| is_truthy(&value));
    let by_default = is_wanted("none") != Some(true);
    let mut kept = Document::new();
    for (name, section) in std::mem::take(document) {
        let is_section = matches!(section, Bson::Document(_));
        if !is_section || is_wanted(&name).unwrap_or(by_default) {
            kept.insert(name, section);
        }
    }
    *document = kept;
}

/// MongoDB counts errors by their cause. Here, all are the fault of a user until the node stops.
fn asserts(state: &WireState) -> Document {
    let failed = state.command_counts().map(|(_, counts)| counts.failed.get()).sum();
    doc! { "regular": 0, "warning": 0, "msg": 0, "user": narrow(long(failed)), "tripwire": 0, "rollovers": 0 }
}

/// The operations that run now. There is no global lock, and nobody waits for one.
fn active_clients(state: &WireState, uptime: Duration) -> Document {
    let (readers, writers) = state.clients.active_by_kind(|name| Some(find(name)?.writes));
    let number = |count: usize| narrow(long(count as u64));
    doc! {
        "totalTime": i64::try_from(uptime.as_micros()).unwrap_or(i64::MAX),
        "currentQueue": { "total": 0, "readers": 0, "writers": 0 },
        "activeClients": {
            "total": number(readers + writers), "readers": number(readers), "writers": number(writers),
        },
    }
}

/// The sum of all durations in microseconds, and their number.
fn latency(durations: &DurationHistogram) -> Document {
    let reading = durations.read();
    doc! { "latency": long(reading.sum_ns / 1_000), "ops": long(reading.count()) }
}

fn connections(state: &WireState) -> Document {
    let current = state.metrics.connections.load(Ordering::Relaxed);
    let limit = i64::try_from(state.settings.connections_max).unwrap_or(i64::MAX);
    doc! {
        "current": narrow(current),
        "available": narrow(limit.saturating_sub(current)),
        "totalCreated": narrow(count(&state.metrics.connections_created)),
        "rejected": narrow(count(&state.metrics.connections_rejected)),
        "active": narrow(long(state.active_connections() as u64)),
    }
}

/// The multi-document transactions of this node's clients.
pub(crate) fn transactions(state: &WireState) -> Document {
    let metrics = state.transaction_metrics();
    doc! {
        "currentActive": long(metrics.active),
        "currentInactive": long(metrics.open - metrics.active),
        "currentOpen": long(metrics.open),
        "totalStarted": long(metrics.started),
        "totalCommitted": long(metrics.committed),
        "totalAborted": long(metrics.aborted),
        "totalWriteConflicts": long(metrics.conflicts),
        "totalTimedOut": long(metrics.timed_out),
        "openDocuments": long(metrics.open_documents),
        "openBytes": long(metrics.open_bytes),
        "oldestOpenMillis": i64::try_from(metrics.oldest.as_millis()).unwrap_or(i64::MAX),
    }
}

fn commands(state: &WireState) -> Document {
    let by_name = state.command_counts();
    by_name
        .map(|(name, counts)| {
            let counts = doc! { "total": count(&counts.total), "failed": count(&counts.failed) };
            (name.to_owned(), Bson::Document(counts))
        })
        .collect()
}

fn count(counter: &Counter) -> i64 {
    long(counter.get())
}
