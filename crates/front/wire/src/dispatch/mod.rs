//! Executes requests: finds the command, checks its fields, runs it, and converts errors to replies.
//!
//! The connection task calls [`start`] for each request. Every request results in a reply, unless the connection
//! is closed. Commands that may take long to parse run on the query threads.

pub(crate) mod operations;
mod acknowledgement;
pub(crate) mod departure;
pub(crate) mod dismissal;
mod author;
mod migration_target;
mod deferred_stream;
mod stream_labels;

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Interrupt, MemoryAccount, Result};
use document::memory::decoded_bytes;
use document::{DocRef, Value};
use monitoring::profiler::Ended;
use monitoring::profiler::shape_statistics::Execution;
use monitoring::usage::LatencyKind;
use protocol::message::Request;
use protocol::reply::{Effects, Reply, is_retryable_write_error};
use protocol::value::is_truthy;
use router::command::UpdateStatement;
use router::offload;

use self::operations::namespace;
use crate::call::{Call, CommandFn, Control, HELP, OpCounter, Spec, transaction};
use crate::checks::audited_command::AuditedCommand;
use crate::checks::authorization;
use crate::checks::collection_uuid;
use crate::command;
use crate::command::reads::aggregate;
use crate::command::writes::batch::refused_write;
use crate::command::writes::{bulk_write, config_writes};
use crate::node::clients::Client;
use crate::node::fail_point::Fault;
use crate::node::state::{Phase, WireState};
use crate::request::write_concern::WriteConcern;

/// How many times larger a parsed command may be than its message.
const PARSED_FACTOR: usize = 8;

/// Largest command that is parsed on the serving threads, in bytes. Does not apply to inserts, whose documents are not
/// parsed.
const SERVED_COMMAND_BYTES_MAX: usize = 16 * 1024;

/// The result of a request.
pub(crate) enum Outcome {
    /// The reply to send. A box costs less than a copy at each level of futures.
    Reply(Box<Reply>),
    /// Close the connection without a reply.
    Close,
}

/// The database of a command that its client was allowed to run. `None` for other commands, which statistics ignore.
type Authorized<'r> = Option<&'r str>;

/// Executes a request in the caller's task, or on the query threads. Results in `None` if it panicked there.
pub(crate) fn start<'s>(
    state: &'s Arc<WireState>,
    client: &Arc<Client>,
    request: Arc<Request>,
    default_database: String,
    interrupt: &Interrupt,
    account: MemoryAccount,
) -> impl Future<Output = Option<Outcome>> + use<'s> {
    let command = {
        let (state, client, interrupt) = (Arc::clone(state), Arc::clone(client), interrupt.clone());
        move |offload| async move {
            let control = Control { interrupt, account, offload, started: state.clock.monotonic() };
            run(&state, &client, &request, &default_database, control).await
        }
    };
    offload::run(|task| state.backend.spawn_query(task), interrupt.clone(), command)
}

/// Executes a request.
pub(crate) async fn run(
    state: &WireState,
    client: &Client,
    request: &Request,
    default_database: &str,
    control: Control,
) -> Outcome {
    let (position, spec) = match command::locate_request(state, request.body.as_raw()) {
        Ok(located) => located,
        Err(error) => {
            count_error(state, client, None, request, error.code);
            return Outcome::Reply(Box::new(Reply::from_error(&error, &[])));
        }
    };
    count_command(state, position, spec);
    let (started, offload) = (control.started, control.offload.clone());
    let mut authorized = None;
    let outcome =
        run_with_fail_point(state, client, spec, request, default_database, control, &mut authorized).await;
    let failure = match &outcome {
        Outcome::Reply(reply) => reply.effects.failure,
        Outcome::Close => None,
    };
    if failure == Some(Code::UNAUTHORIZED) {
        let body = DocRef::Raw(request.body.as_raw());
        let database = body.get("$db").and_then(|name| name.as_str()).unwrap_or(default_database);
        authorization::record_refusal(state, client, spec, database, body);
    }
    if failure == Some(Code::REAUTHENTICATION_REQUIRED) && request.more_to_come {
        // The client reads no reply, so it would never sign in again, and lose all further writes.
        return Outcome::Close;
    }
    if failure == Some(Code::SHUTDOWN_IN_PROGRESS)
        && state.phase() >= Phase::Quiescing
        && is_awaited_hello(spec, request)
    {
        // Only a network error makes the Node.js driver forget this node's late answers (`crate::serving::planned_stop`). After a quick
        // restart, it would keep that round trip for ever.
        return Outcome::Close;
    }
    let now = state.clock.monotonic();
    let mut elapsed = now.since(started);
    client.is_tailing.store(offload.data_wait().is_some(), std::sync::atomic::Ordering::Relaxed);
    match offload.data_wait() {
        // What is left would only dilute the latencies of other reads.
        Some(waited) => elapsed = elapsed.saturating_sub(waited),
        None => {
            record_latency(state, spec, elapsed);
            if spec.is_work() {
                client.note_work(now);
            }
        }
    }
    state.monitor.usage.record(spec.name, spec.latency, || namespace(request.body.as_raw()), now, elapsed);
    let reply = match &outcome {
        Outcome::Reply(reply) => Some(&**reply),
        Outcome::Close => None,
    };
    if let Some(reply) = reply {
        count_documents(state, spec, &reply.effects);
        if let Some(database) = authorized {
            let (command, connection, offload) = (spec.name, client.id, &offload);
            let execution =
                Execution { command, database, connection, request, reply, offload, ended: now, elapsed };
            state.monitor.profiler.shapes.record(&execution);
        }
        if let Some(code) = reply.effects.failure.filter(|_| spec.latency != LatencyKind::None) {
            count_error(state, client, Some(spec), request, code);
        }
    }
    // How long a command without a latency waits is the client's decision.
    if state.monitor.profiler.may_concern(elapsed) && spec.latency != LatencyKind::None {
        let plans = offload.plan_statistics();
        let namespace = namespace(request.body.as_raw());
        let (name, latency) = (spec.name, spec.latency);
        let ended =
            Ended { client: client.sender(), name, latency, namespace, request, reply, elapsed, plans };
        state.monitor.profiler.observe(
            &ended,
            state.clock.as_ref(),
            state.entropy.as_ref(),
            state.settings.memory,
        );
    }
    outcome
}

/// Whether a request comes from a monitor that waits for changes.
fn is_awaited_hello(spec: &Spec, request: &Request) -> bool {
    spec.name == "hello" && DocRef::Raw(request.body.as_raw()).get("maxAwaitTimeMS").is_some()
}

async fn run_with_fail_point<'r>(
    state: &'r WireState,
    client: &'r Client,
    spec: &'static Spec,
    request: &'r Request,
    default_database: &'r str,
    control: Control,
    authorized: &mut Authorized<'r>,
) -> Outcome {
    let fault = state.fail_points.check(spec.name, || client.application.lock().clone());
    let Some(fault) = fault.map(Box::new) else {
        return Outcome::Reply(
            execute(state, client, spec, request, default_database, control, None, authorized).await,
        );
    };
    if let Some(delay) = fault.delay {
        tokio::time::sleep(delay).await;
    }
    if fault.close_connection {
        return Outcome::Close;
    }
    Outcome::Reply(
        execute(state, client, spec, request, default_database, control, Some(fault), authorized).await,
    )
}

#[expect(clippy::too_many_arguments, reason = "all but two are those of `Call::new`")]
async fn execute<'r>(
    state: &'r WireState,
    client: &'r Client,
    spec: &'static Spec,
    request: &'r Request,
    default_database: &'r str,
    control: Control,
    fault: Option<Box<Fault>>,
    authorized: &mut Authorized<'r>,
) -> Box<Reply> {
    let mut call = match Call::new(state, client, spec, request, default_database, control) {
        Ok(call) => call,
        Err(error) => {
            return help(spec, request)
                .map(Box::new)
                .unwrap_or_else(|| error_reply(state, spec, &error, false, None));
        }
    };
    call.context.stamp = author::stamp(&call, request);
    call.context.reads.is_majority |= stream_labels::opens_stream(&call);
    let retryable = call.context.txn_number.is_some();
    let continues_stream = stream_labels::continues_stream(&call);
    if let Some(fault) = &fault
        && let Some(error) = &fault.error
    {
        if let Some(cursor) = stream_labels::cursor(&call).filter(|_| fault.has_taken_cursor) {
            // The client gets the fail point's error in any case.
            let _ = state.backend.kill_cursors(&call.context, &[cursor], &|_| false).await;
        }
        client.end();
        let labels =
            fault.labels.clone().or_else(|| labels(&call, continues_stream && fault.has_taken_cursor, error));
        return error_reply(state, spec, error, retryable, labels.as_deref());
    }
    let renew = || call.context.session.inspect(|id| state.cursor_sessions.renew(*id, state.clock.as_ref()));
    renew();
    let mut audited = None;
    let result = check_and_run(&call, authorized, &mut audited).await;
    if let Some(mut audited) = audited {
        audited.set_outcome(&result);
    }
    renew();
    if call.is_in_transaction()
        && spec.transactional
        && !result.as_ref().is_ok_and(|reply| reply.effects.write_error.is_none())
    {
        // The router has not seen the statements that were refused here.
        state.backend.fail_transaction(&call.context);
    }
    let mut reply = match result {
        Ok(reply) => {
            with_write_concern_error(&call, request, in_transaction(&call, Box::new(reply)), fault.as_deref())
                .await
        }
        Err(error) => {
            error_reply(state, spec, &error, retryable, labels(&call, continues_stream, &error).as_deref())
        }
    };
    client.end();
    // Only sessions use these times.
    if call.context.session.is_some() {
        // A client may wait for the event of its write by this time, or watch for what its read lacks.
        let now = state.backend.operation_time();
        let offload = &call.context.offload;
        let cutoff = || offload.cutoff().filter(|_| !spec.writes);
        crate::checks::other_cluster::tell_times(
            &call,
            &mut reply,
            offload.event_time().or_else(cutoff).unwrap_or(now),
            now,
        );
    }
    reply
}

/// The command's summary, if the request asks for it. Like `listCommands`, it needs no authentication.
#[cold]
fn help(spec: &Spec, request: &Request) -> Option<Reply> {
    request.body.as_raw().get(HELP).filter(is_truthy)?;
    let mut reply = Reply::new();
    reply.str(HELP, spec.summary);
    Some(reply.ok())
}

/// The labels of an error in a transaction or of a change stream. `None` for others.
fn labels(call: &Call<'_>, continues_stream: bool, error: &Error) -> Option<Vec<String>> {
    match call.is_in_transaction() {
        true => {
            Some(transaction::error_label(call.spec.name, error).map(str::to_owned).into_iter().collect())
        }
        false => stream_labels::of(call, continues_stream, error),
    }
}

/// Adds what the client needs to commit its transaction through another node.
fn in_transaction(call: &Call<'_>, mut reply: Box<Reply>) -> Box<Reply> {
    // The end of a transaction must not replace the token, since clients may repeat it.
    if call.is_in_transaction() && call.spec.transactional {
        let token = call.state.backend.recovery_token(&call.context);
        reply.document("recoveryToken", &token);
    }
    reply
}

/// Whether a command may take long outside of the router, because it is large or evaluates expressions or filters.
fn may_take_long(call: &Call<'_>) -> bool {
    match call.spec.name {
        "explain" | "listCollections" | "listDatabases" => true,
        "insert" => false,
        _ => {
            call.message().len() > SERVED_COMMAND_BYTES_MAX
                || call.fields.element("let").is_some()
                || call.has_regex()
        }
    }
}

async fn check_and_run<'c, 'r>(
    call: &'c Call<'r>,
    authorized: &mut Authorized<'r>,
    audited: &mut Option<Box<AuditedCommand<'c, 'r>>>,
) -> Result<Reply> {
    if may_take_long(call) {
        call.state.backend.offload(&call.context).await;
    }
    crate::checks::removed_node::check(call)?;
    crate::checks::other_cluster::check(call)?;
    authorization::check(call)?;
    *authorized = Some(call.database);
    *audited = AuditedCommand::begin(call)?;
    if let Some(audited) = audited.as_deref() {
        Box::pin(audited.announce()).await?;
    }
    crate::checks::read_only::check(call)?;
    config_writes::check(call.spec, call.database)?;
    if migration_target::may_refuse(call) {
        Box::pin(migration_target::check(call)).await?;
    }
    if call.fields.element("collectionUUID").is_some()
        && let Err(error) = Box::pin(collection_uuid::check(call)).await
    {
        return match call.spec.op_counter {
            OpCounter::ByStatement => Ok(refused_write(call, error)),
            _ => Err(error),
        };
    }
    let (parsed, bytes) = (call.reservation(), parsed_bytes(call)?);
    if parsed.grow(bytes).is_err() {
        Box::pin(crate::request::transfer::reserve(&parsed, bytes)).await?;
    }
    if let Some(reply) = deferred_stream::open(call)? {
        return Ok(reply);
    }
    if deferred_stream::is_continued(call) {
        Box::pin(deferred_stream::pause(call)).await?;
    }
    match call.spec.run {
        CommandFn::Sync(run) => run(call),
        CommandFn::Async(run) => run(call).await,
    }
}

/// About the memory of the parsed form of a command, without the trees that its parsers count.
fn parsed_bytes(call: &Call<'_>) -> Result<usize> {
    let (message_bytes, decoded_bytes) =
        (call.message().len(), || decoded_bytes(&Value::Document(call.body())));
    Ok(match call.spec.name {
        // The documents of an insert are not parsed.
        "insert" => 0,
        "bulkWrite" => {
            let (statements, bytes) = bulk_write::parsed_size(call)?;
            (PARSED_FACTOR * bytes).max(statements * size_of::<UpdateStatement>())
        }
        "update" => (PARSED_FACTOR * message_bytes)
            .max(call.count_documents("updates") * size_of::<UpdateStatement>()),
        "delete" => (PARSED_FACTOR * message_bytes)
            .max(call.count_documents("deletes") * size_of::<UpdateStatement>()),
        // A pipeline is decoded as a whole. An explanation has the command once more, and sends it to the shards.
        "aggregate" if message_bytes > SERVED_COMMAND_BYTES_MAX => {
            decoded_bytes().max(PARSED_FACTOR * message_bytes)
        }
        "explain" | "mapReduce" if message_bytes > SERVED_COMMAND_BYTES_MAX => {
            (3 * decoded_bytes()).max(PARSED_FACTOR * message_bytes)
        }
        _ => PARSED_FACTOR * message_bytes,
    })
}

fn error_reply(
    state: &WireState,
    spec: &Spec,
    error: &Error,
    retryable: bool,
    labels: Option<&[String]>,
) -> Box<Reply> {
    if let Some(counts) = command::position(spec).and_then(|position| state.metrics.commands.get(position)) {
        counts.failed.add(1);
    }
    let own = match labels {
        Some(labels) => labels.to_vec(),
        None if retryable && is_retryable_write_error(error.code) => vec!["RetryableWriteError".to_owned()],
        None => Vec::new(),
    };
    Box::new(Reply::from_error(error, &own))
}

/// Adds the error for a write concern that was not satisfied, or that of a fail point.
async fn with_write_concern_error(
    call: &Call<'_>,
    request: &Request,
    mut reply: Box<Reply>,
    fault: Option<&Fault>,
) -> Box<Reply> {
    if let Some(forced) = fault.and_then(|fault| fault.write_concern_error.as_ref()) {
        let code = Code(forced.get_i32("code").unwrap_or_default());
        reply.value("writeConcernError", &bson::Bson::Document(forced.clone()));
        let labels = fault.and_then(|fault| fault.labels.clone()).unwrap_or_else(|| {
            let is_retried = call.context.txn_number.is_some() || transaction::is_end(call);
            let retryable = is_retried && is_retryable_write_error(code);
            if retryable { vec!["RetryableWriteError".to_owned()] } else { Vec::new() }
        });
        reply.labels(&labels);
        return reply;
    }
    // Only the commit of a transaction writes anything.
    let writes = call.spec.writes || aggregate::output(call).is_some();
    if !writes || call.is_in_transaction() && !transaction::is_commit(call) {
        return reply;
    }
    let default = match call.write_concern {
        Some(_) => None,
        None => call.state.followed.write_concern(),
    };
    let majority = WriteConcern::default();
    let concern = match call.write_concern.as_ref().or(default.as_deref()) {
        Some(concern) => concern,
        None if call.state.backend.has_pairs() => &majority,
        None => return reply,
    };
    if call.spec.op_counter == OpCounter::ByStatement && concern.is_unacknowledged() {
        // The client has asked not to hear about errors.
        let mut reply = Reply::new();
        reply.i32("n", 0);
        return Box::new(reply.ok());
    }
    if let Err(error) = Box::pin(acknowledgement::satisfy(concern, call)).await {
        count_error(call.state, call.client, Some(call.spec), request, error.code);
        reply.begin_document("writeConcernError");
        reply.i32("code", error.code.0);
        reply.str("codeName", &error.code.name());
        reply.str("errmsg", &error.message);
        if let Some(details) = &error.details {
            reply.fields_of(details);
        }
        reply.end();
    }
    reply
}

fn count_command(state: &WireState, position: usize, spec: &Spec) {
    if let Some(counts) = state.metrics.commands.get(position) {
        counts.total.add(1);
    }
    match spec.op_counter {
        OpCounter::Query => state.metrics.operations.query.add(1),
        OpCounter::GetMore => state.metrics.operations.get_more.add(1),
        OpCounter::Command => state.metrics.operations.command.add(1),
        // The command file counts the statements.
        OpCounter::ByStatement => {}
    }
}

/// Counts the error of a whole command. A client that has yet to sign in adds no names to the statistics.
#[cold]
fn count_error(state: &WireState, client: &Client, spec: Option<&Spec>, request: &Request, code: Code) {
    let is_stranger = state.settings.authorization && client.identity.current().users.is_empty();
    let namespace = if is_stranger { String::new() } else { namespace(request.body.as_raw()) };
    let sent = request.body.as_raw().iter().next().filter(|_| !is_stranger).map_or("", |(name, _)| name);
    let command = spec.map_or(sent, |spec| spec.name);
    state.monitor.profiler.errors.record(state.clock.monotonic(), command, &namespace, code, 1);
}

/// Adds the documents and the write errors of a reply to the metrics.
fn count_documents(state: &WireState, spec: &Spec, effects: &Effects) {
    if effects.write_error.is_some() {
        state.metrics.write_errors.add(1);
    }
    let documents = &state.metrics.documents;
    if let Some(returned) = effects.returned {
        documents.returned.add(returned);
    }
    match (spec.name, effects.written) {
        ("insert", Some(inserted)) => documents.inserted.add(inserted),
        ("delete", Some(deleted)) => documents.deleted.add(deleted),
        (_, Some(_)) => documents.updated.add(effects.modified.unwrap_or(0)),
        (_, None) => {}
    }
}

fn record_latency(state: &WireState, spec: &Spec, elapsed: Duration) {
    let durations = &state.metrics.durations;
    let histogram = match spec.latency {
        LatencyKind::Read => &durations.read,
        LatencyKind::Write => &durations.write,
        LatencyKind::Command => &durations.command,
        LatencyKind::None => return,
    };
    histogram.record(elapsed);
}
