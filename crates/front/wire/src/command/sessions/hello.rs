//! `hello` and its legacy names: describes the server, negotiates compression, and optionally waits for a topology
//! change.
//!
//! Every node describes itself as a router (`mongos`), so drivers distribute their commands over all nodes. With
//! `--replica-set`, it describes itself as a member of one (`crate::node::replica_set`). To a driver behind a load balancer it is always a
//! router, with a `serviceId` by which the driver tells the nodes apart.

use std::time::Duration;

use base::limits::{DOCUMENT_BYTES_MAX, MESSAGE_BYTES_MAX, WRITE_BATCH_MAX};
use base::{Code, Error, Result};
use document::{DocRef, Value};
use monitoring::usage::LatencyKind;
use protocol::compression::Compressor;
use protocol::reply::Reply;
use tracing::debug;

use crate::call::{Audit, Call, Needs, Spec};
use crate::checks::authentication::handshake;
use crate::checks::removed_node::is_command_line;
use crate::node::address_claim::Claim;
use crate::node::replica_set::Topology;
use crate::node::state::Phase;
use crate::node::version::WIRE_VERSION_MAX;
use crate::request::fields::{Accepts, Field, field, ignored};

const INCOMPLETE_AWAIT_OPTIONS: Code = Code(31_368);

/// The name by which `PSDB_LOG` selects the messages of this file.
const LOG_TARGET: &str = "wire::command::hello";

/// The longest time to wait for a topology change, in milliseconds.
const AWAIT_MS_MAX: u64 = 3_600_000;
/// How late an impaired node answers, so that drivers prefer even distant nodes (`crate::dispatch::dismissal`). Far below `connectTimeoutMS`.
const IMPAIRED_DELAY: Duration = Duration::from_millis(300);
/// How late a stopping node answers a measurement of the round trip (`crate::serving::planned_stop`). It moves a driver's average by a tenth or
/// a fifth of that. A driver that polls with the manual's `connectTimeoutMS` would take a second for a hung node.
const STOPPING_DELAY: Duration = Duration::from_millis(500);
/// The same for a handshake. It counts in full, and an operation may be waiting for it.
const STOPPING_HANDSHAKE_DELAY: Duration = Duration::from_millis(100);
/// The longest wait of a monitor on a stopping node. Drivers use a new round trip only after the next reply to their monitor.
const STOPPING_AWAIT_MS_MAX: u64 = 200;

const FIELDS: &[Field] = &[
    field("backpressure", Accepts::Any),
    field("client", Accepts::Object),
    field("compression", Accepts::Array),
    ignored("forShell", Accepts::Any, "informational"),
    ignored(
        "hangUpOnStepDown",
        Accepts::BoolOrNumber,
        "a node that is not the primary any more still executes all commands",
    ),
    field("helloOk", Accepts::BoolOrNumber),
    ignored("hostInfo", Accepts::Any, "informational"),
    ignored("internalClient", Accepts::Any, "only for communication between MongoDB servers"),
    field("loadBalanced", Accepts::BoolOrNumber),
    field("maxAwaitTimeMS", Accepts::Integer),
    field("saslSupportedMechs", Accepts::StringOrObject),
    field("speculativeAuthenticate", Accepts::Object),
    field("topologyVersion", Accepts::Object),
];

pub(crate) const SPEC: Spec = Spec {
    aliases: &["isMaster", "ismaster"],
    fields: FIELDS,
    // Newer drivers add fields that older servers do not know.
    any_fields: true,
    api_v1: true,
    latency: LatencyKind::None,
    needs: Needs::Nothing,
    audit: Audit::Never,
    ..Spec::asynchronous(
        "hello",
        "Describes the server; with `topologyVersion`, waits for a change.",
        |call| Box::pin(run(call)),
    )
};

async fn run(call: &Call<'_>) -> Result<Reply> {
    note_client(call);
    if call.fields.bool("loadBalanced") == Some(true) {
        call.client.set_load_balanced();
    }
    let awaited = awaited(call)?;
    let is_timed = awaited.is_none() && !call.client.is_load_balanced();
    if let Some(delay) = delay(call).filter(|_| is_timed && is_command_line(call) != Some(true)) {
        tokio::time::sleep(delay).await;
    }
    let topology = match awaited {
        Some((counter, await_ms)) => wait_for_change(call, counter, await_ms).await,
        None => call.state.topology(),
    };
    if call.state.phase() >= Phase::Quiescing {
        let message = "The server is in quiesce mode and will shut down";
        return Err(Error::new(Code::SHUTDOWN_IN_PROGRESS, message));
    }
    let sign_in = handshake::reply(call).await?;
    let mut reply = describe(call, &topology, &sign_in);
    reply.streams = awaited.is_some() && call.exhaust_allowed;
    *call.client.streamed_topology.lock() = reply.streams.then_some(topology.counter);
    Ok(reply)
}

/// How late this node answers, if drivers should prefer others.
fn delay(call: &Call<'_>) -> Option<Duration> {
    match call.state.phase() {
        Phase::Slow if call.fields.element("client").is_some() => Some(STOPPING_HANDSHAKE_DELAY),
        Phase::Slow => Some(STOPPING_DELAY),
        _ => call.state.impairment().map(|_| IMPAIRED_DELAY),
    }
}

/// The counter of the topology that the client knows, and how long to wait for another. `None` if it knows none of this process.
fn awaited(call: &Call<'_>) -> Result<Option<(i64, u64)>> {
    let await_ms = call.fields.non_negative("maxAwaitTimeMS")?;
    let known = call.fields.value("topologyVersion").and_then(|value| value.as_document());
    match (known, await_ms) {
        (None, None) => Ok(None),
        (Some(known), Some(await_ms)) => {
            Ok(known_counter(call, known)?.map(|counter| (counter, await_ms.min(AWAIT_MS_MAX))))
        }
        (Some(_), None) => {
            let message = "A request with a 'topologyVersion' must include 'maxAwaitTimeMS'";
            Err(Error::new(INCOMPLETE_AWAIT_OPTIONS, message))
        }
        (None, Some(_)) => {
            let message = "A request with 'maxAwaitTimeMS' must include a 'topologyVersion'";
            Err(Error::new(INCOMPLETE_AWAIT_OPTIONS, message))
        }
    }
}

fn known_counter(call: &Call<'_>, known: DocRef<'_>) -> Result<Option<i64>> {
    match (known.get("processId"), known.get("counter")) {
        (Some(Value::ObjectId(process)), Some(Value::Int64(counter))) => {
            let counter = call.client.streamed_topology.lock().unwrap_or(counter);
            Ok((process == call.state.process_id.bytes()).then_some(counter))
        }
        _ => Err(Error::type_mismatch("topologyVersion needs an ObjectId 'processId' and a long 'counter'")),
    }
}

async fn wait_for_change(call: &Call<'_>, known: i64, await_ms: u64) -> Topology {
    let (state, mut stopping) = (call.state, call.state.stopping());
    let phase = *stopping.borrow_and_update();
    let await_ms = match phase {
        Phase::Serving => await_ms,
        Phase::Slow => await_ms.min(STOPPING_AWAIT_MS_MAX),
        Phase::Quiescing | Phase::Closing => 0,
    };
    let changed = async {
        loop {
            let members = state.backend.members();
            if state.topology().counter != known {
                return;
            }
            state.backend.members_changed(&members).await;
        }
    };
    tokio::select! {
        () = changed => {}
        () = tokio::time::sleep(Duration::from_millis(await_ms)) => {}
        _ = stopping.changed() => {}
    }
    state.topology()
}

fn describe(call: &Call<'_>, topology: &Topology, sign_in: &bson::Document) -> Reply {
    let limit = |bytes: usize| i32::try_from(bytes).expect("limits fit 32 bits");
    let legacy = call.target.name != b"hello";
    let mut reply = Reply::new();
    if call.fields.bool("helloOk") == Some(true) {
        reply.bool("helloOk", true);
    }
    let is_load_balanced = call.client.is_load_balanced();
    let set = topology.set.as_ref().filter(|_| !is_load_balanced);
    reply.bool(if legacy { "ismaster" } else { "isWritablePrimary" }, set.is_none_or(|set| set.is_primary()));
    match set {
        Some(set) => {
            reply.fields(
                &set.describe(call.state.backend.operation_time(), *call.state.confirmed_primary.lock()),
            );
            // The command line stays with the node that it was given, also while there is no primary.
            reply.bool("psdbRouter", true);
        }
        None => reply.str("msg", "isdbgrid"),
    }
    if is_load_balanced {
        reply.value("serviceId", &bson::Bson::ObjectId(call.state.process_id));
    }
    reply.begin_document("topologyVersion");
    reply.value("processId", &bson::Bson::ObjectId(call.state.process_id));
    reply.i64("counter", topology.counter);
    reply.end();
    reply.i32("maxBsonObjectSize", limit(DOCUMENT_BYTES_MAX));
    reply.i32("maxMessageSizeBytes", limit(MESSAGE_BYTES_MAX));
    reply.i32("maxWriteBatchSize", limit(WRITE_BATCH_MAX));
    reply.date("localTime", call.state.clock.wall_ms());
    reply.i32("logicalSessionTimeoutMinutes", call.state.settings.session_minutes());
    reply.i32("connectionId", i32::try_from(call.client.id).unwrap_or(i32::MAX));
    reply.i32("minWireVersion", 0);
    reply.i32("maxWireVersion", WIRE_VERSION_MAX);
    reply.bool("readOnly", false);
    // Only the command line gets this far on such a node (`removed_node`, `other_cluster`), and then prefers the other nodes.
    if call.state.backend.is_removed() || call.state.open_claim() == Some(Claim::Member) {
        reply.bool("removed", true);
    }
    if call.state.impairment().is_some() || call.state.is_stopping() {
        reply.bool("psdbImpaired", true);
    }
    let compressors = agreed_compressors(call);
    if !compressors.is_empty() {
        reply.strings("compression", compressors);
    }
    reply.fields(sign_in);
    if call.context.session.is_none() {
        crate::checks::other_cluster::tell_times_in_hello(
            call,
            &mut reply,
            call.fields.value("client").is_some(),
        );
    }
    reply.ok()
}

/// The client's compressors that are supported here, in the client's order.
fn agreed_compressors(call: &Call<'_>) -> Vec<&'static str> {
    let Some(wanted) = call.fields.value("compression").and_then(|value| value.as_array()) else {
        return Vec::new();
    };
    let known = |value: Value<'_>| {
        let name = value.as_str()?;
        Compressor::NEGOTIABLE.into_iter().map(Compressor::name).find(|known| *known == name)
    };
    wanted.iter().filter_map(known).collect()
}

fn note_client(call: &Call<'_>) {
    let Some(client) = call.fields.value("client").and_then(|value| value.as_document()) else { return };
    let part = |section: &str, field: &str| -> Option<String> {
        Some(client.get(section)?.as_document()?.get(field)?.as_str()?.to_owned())
    };
    let (application, driver) = (part("application", "name"), part("driver", "name"));
    debug!(
        target: LOG_TARGET,
        connection = call.client.id,
        driver,
        version = part("driver", "version"),
        application,
        "client metadata"
    );
    *call.client.application.lock() = application;
    crate::checks::other_cluster::note_driver(call, driver.as_deref().unwrap_or_default());
}
