//! The running commands of this node's clients, for `currentOp`, `killOp` and `killSessions`.
//!
//! Each connection runs one command at a time. Its number consists of the connection's id and a counter, so that a late
//! `killOp` never cancels the next command.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use access::user_digest;
use base::{MonoTime, Namespace, NodeId, Result, SessionId};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use catalog::AccessName;
use document::{RawDoc, Value};
use futures::future::BoxFuture;
use monitoring::history::Periods;
use monitoring::profiler::shown_command::{self, ShownCommand};
use monitoring::summary::{EXAMPLE, SHOWN_BYTES_MAX, example, kind, long, shown_user};
use monitoring::survey::LONGEST_MAX;
use monitoring::usage::LatencyKind;
use router::{ClientOperations, ClientRequest, OpenTransaction, OperationContext, OperationId};

use crate::call::Spec;
use crate::command;
use crate::command::diagnostics::{psdb_log, psdb_unused_indexes, server_status};
use crate::node::clients::{Client, Running};
use crate::node::state::WireState;

/// Bits of the counter in an operation's number. The connection's id is above them.
const COUNTER_BITS: u32 = 20;

/// The commands whose first field has the database and the collection.
const WITH_FULL_NAME: &[&str] = &[
    "abortReshardCollection",
    "balancerCollectionStatus",
    "dataSize",
    "getShardVersion",
    "mergeChunks",
    "moveChunk",
    "psdbMove",
    "psdbReshard",
    "psdbSuggestShardKey",
    "renameCollection",
    "reshardCollection",
    "shardCollection",
    "split",
    "splitVector",
];

/// An operation that has run this long is listed with its plan.
const PLANNED_FROM: Duration = Duration::from_millis(100);

impl ClientOperations for WireState {
    fn execute(&self, node: NodeId, request: &ClientRequest) -> Vec<Document> {
        match request {
            ClientRequest::List { idle } => {
                let clients = self.clients.all();
                let running = clients.iter().filter_map(|client| describe(self, node, client, *idle));
                let open = self.backend.open_transactions();
                return running
                    .chain(open.iter().map(|open| describe_transaction(self, node, open)))
                    .collect();
            }
            ClientRequest::Kill(number) => self.kill(*number),
            ClientRequest::ListProfile(database) => return self.monitor.profiler.entries(database),
            ClientRequest::ForgetProfile(database) => self.monitor.profiler.forget(database),
            ClientRequest::ListUsage => return self.monitor.usage.list(self.clock.monotonic()),
            ClientRequest::ListLongest => return self.longest(node),
            ClientRequest::ListSlowQueries => {
                return self.monitor.profiler.slow_queries.list(self.clock.monotonic());
            }
            ClientRequest::ListQueryShapes { namespace, period_s } => {
                return self.monitor.profiler.shapes.list(
                    self.clock.monotonic(),
                    namespace.as_deref(),
                    *period_s,
                );
            }
            ClientRequest::ListErrors { period_s } => {
                return self.monitor.profiler.errors.list(self.clock.monotonic(), *period_s);
            }
            ClientRequest::ListUnusedIndexes { period_s } => {
                return psdb_unused_indexes::answer(self, *period_s);
            }
            ClientRequest::ListTransactions => return self.transactions_and_waits(node),
            ClientRequest::ListClients(connections) => {
                let own = connections
                    .iter()
                    .filter(|(of, _)| *of == node)
                    .filter_map(|(_, id)| self.clients.get(*id));
                return own.map(|client| describe_client(node, &client)).collect();
            }
            ClientRequest::ListHistory { age_ms, step_ms, points } => {
                let [age, step] = [*age_ms, *step_ms].map(|ms| Duration::from_millis(ms.into()));
                return vec![
                    self.monitor
                        .history
                        .answer(node, Periods::new(self.clock.monotonic(), age, step, *points)),
                ];
            }
            ClientRequest::ListLog { level, limit, after } => {
                let after_us = after.iter().find(|(of, _)| *of == node).map_or(0, |(_, time_us)| *time_us);
                return psdb_log::entries(self, level, *limit, after_us);
            }
            ClientRequest::RefreshSessions(sessions) => {
                sessions.iter().for_each(|session| self.cursor_sessions.renew(*session, self.clock.as_ref()));
            }
            ClientRequest::KillSessions(selection) => {
                let ended = |session, user| selection.selects(session, user);
                self.clients.interrupt_sessions(0, |_| false, ended);
                self.backend.end_sessions(&ended);
            }
        }
        Vec::new()
    }

    fn query_statistics<'a>(
        &'a self,
        cx: &'a OperationContext,
        seconds: Option<i64>,
    ) -> BoxFuture<'a, Result<Vec<Document>>> {
        Box::pin(self.monitor.query_statistics(cx, seconds))
    }

    fn reveal_values(&self, cx: &OperationContext, operations: &mut [Document]) {
        let privileges = self.settings.authorization.then(|| {
            let granted =
                cx.roles.as_ref().map(|roles| access::roles::privileges(&self.backend.access(), &**roles));
            granted.unwrap_or_default()
        });
        let reader = cx.user_name.as_ref().map(|user| shown_user(user));
        shown_command::reveal_values(operations, privileges.as_ref(), reader.as_ref());
    }

    fn effort(&self) -> (u64, base::DurationReading) {
        let (mut all, writes) = (self.metrics.durations.read.read(), self.metrics.durations.write.read());
        all.buckets.iter_mut().zip(writes.buckets).for_each(|(all, writes)| *all += writes);
        all.sum_ns = all.sum_ns.saturating_add(writes.sum_ns);
        (self.facts.effort().cpu_us, all)
    }

    fn status(&self) -> Document {
        let mut status = doc! { "transactions": server_status::transactions(self) };
        if let Some(duration) = self.refusals.duration(self.clock.monotonic()) {
            let refusing = doc! {
                "seconds": long(duration.as_secs()),
                "limit": long(self.settings.connections_max as u64),
                "advice": self.settings.connections_advice(),
            };
            status.insert(router::REFUSALS, refusing);
        }
        if let Some(reason) = self.refusal() {
            status.insert(router::REFUSES_CLIENTS, reason);
        }
        if let Some(claim) = self.open_claim() {
            status.insert(router::REFUSAL_ADVICE, claim.advice());
        }
        status
    }
}

impl WireState {
    /// The operations that have run longest, without those that only watch the cluster.
    fn longest(&self, node: NodeId) -> Vec<Document> {
        let mut by_start = BTreeMap::new();
        for client in self.clients.all() {
            if let Some(command) = &client.running.lock().command
                && command::find(command.name).is_some_and(|spec| spec.latency != LatencyKind::None)
            {
                by_start.insert((command.started, client.id), Arc::clone(&client));
            }
        }
        let listed = |((started, _), client): ((MonoTime, u64), Arc<Client>)| {
            let mut entry = describe(self, node, &client, false)?;
            let running = client.running.lock();
            // The connection may have begun its next command meanwhile.
            let command = running.command.as_ref().filter(|command| command.started == started)?;
            if self.clock.monotonic().since(started) >= PLANNED_FROM {
                entry.insert(EXAMPLE, example(command.name, RawDoc::new(&command.body), &[]));
            }
            if command.cursor().is_some_and(|cursor| self.backend.cursor_watch(cursor).is_some()) {
                entry.insert("isChangeStream", true);
            }
            Some(entry)
        };
        by_start.into_iter().take(LONGEST_MAX).filter_map(listed).collect()
    }

    /// The oldest transactions of this node's clients, and the waits at its primaries. `holder` joins the two.
    fn transactions_and_waits(&self, node: NodeId) -> Vec<Document> {
        let holder =
            |session: SessionId, number: i64| format!("{:x} {number}", u128::from_be_bytes(session.0));
        let collection = |shard| self.backend.namespace_of(shard).map(|namespace| namespace.full_name());
        let mut open = self.backend.open_transactions();
        open.sort_by_key(|open| std::cmp::Reverse(open.age));
        let transactions = open.iter().take(LONGEST_MAX).map(|open| {
            let collections = BTreeSet::from_iter(open.shards.iter().copied().filter_map(collection));
            let mut entry = describe_transaction(self, node, open);
            entry.insert("collections", Vec::from_iter(collections));
            entry.insert("holder", holder(open.shard_session, open.number));
            entry
        });
        let waits = self.backend.lock_waits().into_iter().map(|wait| {
            doc! {
                "holder": holder(wait.holder.session, wait.holder.number),
                "nodeId": i64::from(wait.connection.0.get()),
                "connectionId": long(wait.connection.1),
                "ns": collection(wait.shard),
                "count": long(wait.count),
                "waitedMicros": wait.waited.as_micros() as i64,
                "waiting": wait.is_waiting,
            }
        });
        transactions.chain(waits).collect()
    }

    fn kill(&self, number: u64) {
        if let Some(client) = self.clients.get(number >> COUNTER_BITS) {
            let running = client.running.lock();
            if running.command.is_some() && number_of(&client, &running) == number {
                running.interrupt.raise(base::InterruptReason::Killed);
            }
        }
    }
}

/// The number of the command that a connection runs.
fn number_of(client: &Client, running: &Running) -> u64 {
    (client.id << COUNTER_BITS) | (running.count & ((1 << COUNTER_BITS) - 1))
}

/// An entry of `currentOp`. `None` for an idle connection, unless they are listed too.
fn describe(state: &WireState, node: NodeId, client: &Client, idle: bool) -> Option<Document> {
    let application = client.application.lock().clone();
    let running = client.running.lock();
    if running.command.is_none() && !idle {
        return None;
    }
    let mut entry = doc! {
        "type": "op",
        "host": state.facts.host_name(),
        "desc": format!("conn{}", client.id),
        "connectionId": long(client.id),
        "client": client.peer.to_string(),
        "appName": application.unwrap_or_default(),
        "active": running.command.is_some(),
        "effectiveUsers": client.shown_users(),
    };
    let Some(command) = &running.command else { return Some(entry) };
    let elapsed = state.clock.monotonic().since(command.started);
    let id = OperationId { node, number: number_of(client, &running) };
    let body = RawDoc::new(&command.body);
    let ShownCommand { public, withheld } = ShownCommand::of(command.name, body, SHOWN_BYTES_MAX);
    entry.extend(doc! {
        "opid": id.to_string(),
        "secs_running": long(elapsed.as_secs()),
        "microsecs_running": i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX),
        "op": kind(command.name),
        "ns": namespace(body),
        "command": public,
    });
    entry.extend(withheld);
    if let Some((stamp, output)) = &command.statement {
        let target = || output.as_ref().map_or_else(|| namespace(body), Namespace::full_name);
        let statement = doc! {
            "id": stamp.statement.to_string(),
            "began": bson::Timestamp { time: stamp.began.seconds, increment: stamp.began.counter },
            "user": stamp.author.user(),
            "ns": (command.name != "bulkWrite").then(target),
        };
        entry.insert("psdbStatement", statement);
    }
    if let Some(Bson::Document(session)) = body.get("lsid").map(|session| session.to_bson()) {
        entry.insert(
            "lsid",
            with_owner(session, client.identity.current().users.first().map(|user| &user.name)),
        );
    }
    Some(entry)
}

/// Who has a connection.
fn describe_client(node: NodeId, client: &Client) -> Document {
    doc! {
        "nodeId": i64::from(node.get()),
        "connectionId": long(client.id),
        "client": client.peer.to_string(),
        "appName": client.application.lock().clone().unwrap_or_default(),
        "effectiveUsers": client.shown_users(),
    }
}

/// An entry of `currentOp` for an open transaction. `killSessions` with its `lsid` aborts it.
fn describe_transaction(state: &WireState, node: NodeId, open: &OpenTransaction) -> Document {
    let user = open.user.as_deref();
    let id = Binary { subtype: BinarySubtype::Uuid, bytes: open.session.0.to_vec() };
    let mut entry = doc! {
        "type": "idleSession",
        "host": state.facts.host_name(),
        "node": node.to_string(),
        "desc": if open.is_committing { "committing transaction" } else { "open transaction" },
        "connectionId": long(open.connection),
        "active": open.is_running || open.is_committing,
        "effectiveUsers": Vec::from_iter(user.map(shown_user)),
        "lsid": with_owner(doc! { "id": id }, user),
        "transaction": {
            "parameters": { "txnNumber": open.number, "autocommit": false },
            "timeOpenMicros": i64::try_from(open.age.as_micros()).unwrap_or(i64::MAX),
            "documentsWritten": long(open.documents),
            "bytesWritten": long(open.bytes),
            "shardsWritten": open.shards.iter().map(ToString::to_string).collect::<Vec<_>>(),
        },
    };
    if let Some(client) = state.clients.get(open.connection) {
        entry.insert("client", client.peer.to_string());
        entry.insert("appName", client.application.lock().clone().unwrap_or_default());
    }
    entry
}

/// Adds the digest of its user to a session id. Another user needs it to name the session.
fn with_owner(mut session: Document, user: Option<&AccessName>) -> Document {
    if let Some(user) = user.filter(|_| !session.contains_key("uid")) {
        session.insert("uid", Binary { subtype: BinarySubtype::Generic, bytes: user_digest(user).to_vec() });
    }
    session
}

/// The database, and the collection if the command has one.
pub(crate) fn namespace(body: RawDoc<'_>) -> String {
    let database = match body.get("$db") {
        Some(Value::String(database)) => database,
        _ => "admin",
    };
    let first = body.iter().next().and_then(|(name, value)| Some((command::find(name)?, value)));
    let collection = match first {
        Some((spec, _)) if spec.name == "getMore" => body.get("collection"),
        Some((spec, Value::String(full_name))) if WITH_FULL_NAME.contains(&spec.name) => {
            return full_name.to_owned();
        }
        Some((spec, value)) if names_collection(spec) => Some(value),
        _ => None,
    };
    match collection {
        Some(Value::String(collection)) => format!("{database}.{collection}"),
        _ => format!("{database}.$cmd"),
    }
}

/// Whether a string in the first field is a collection of the command's database, and not a user, a role or something else.
fn names_collection(spec: &Spec) -> bool {
    !spec.admin_only && !["User", "Role", "usersInfo", "rolesInfo"].iter().any(|end| spec.name.ends_with(end))
}

#[cfg(test)]
mod tests {
    use document::DocBuf;

    use super::*;

    #[test]
    fn the_namespace_of_a_command_is_its_collection() {
        let of = |body: Document| namespace(DocBuf::encode(&body).expect("encodes").as_raw());
        assert_eq!(of(doc! { "find": "c.d", "$db": "s" }), "s.c.d");
        assert_eq!(of(doc! { "getMore": 1_i64, "collection": "c", "$db": "s" }), "s.c");
        assert_eq!(of(doc! { "createUser": "ada", "$db": "s" }), "s.$cmd");
        assert_eq!(of(doc! { "enableSharding": "s", "$db": "admin" }), "admin.$cmd");
        for name in WITH_FULL_NAME {
            assert_eq!(of(doc! { *name: "s.c", "$db": "admin" }), "s.c");
        }
    }
}
