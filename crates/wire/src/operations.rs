//! The running commands of this node's clients, for `currentOp`, `killOp` and `killSessions`.
//!
//! Each connection runs one command at a time. Its number consists of the connection's id and a counter, so that a late
//! `killOp` never cancels the next command.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{MonoTime, NodeId, Reservation, Result};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, Document, doc};
use bytes::Bytes;
use catalog::UserRecord;
use document::display::show_document;
use document::{DocRef, RawDoc, Value};
use router::{ClientOperations, ClientRequest, OpenTransaction, OperationId};

use crate::authorization::user_digest;
use crate::call::Call;
use crate::command::{self, LatencyKind, Spec, bulk_write, psdb_log, server_status};
use crate::monitor::advice::{self, EXAMPLE};
use crate::state::{Client, Running, WireState};

/// Bits of the counter in an operation's number. The connection's id is above them.
const COUNTER_BITS: u32 = 20;
/// Longest command that is shown as a document. A longer one is shown as a truncated text.
const SHOWN_BYTES_MAX: usize = 1024;
/// The commands that contain secrets. Only their names are shown.
const SECRET: &[&str] = &["authenticate", "createUser", "saslContinue", "saslStart", "updateUser"];
/// Fields that every command has and that are shown elsewhere, or not at all.
pub(crate) const HIDDEN: &[&str] = &["$clusterTime", "$db", "$readPreference", "lsid"];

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
    "renameCollection",
    "reshardCollection",
    "shardCollection",
    "split",
];

/// Most operations in a list of those that have run longest.
pub(crate) const LONGEST_MAX: usize = 200;
/// An operation that has run this long is listed with its plan.
const PLANNED_FROM: Duration = Duration::from_millis(100);

/// How many times larger a parsed command may be than its message.
const PARSED_FACTOR: usize = 8;

/// The command that a connection runs.
#[derive(Debug)]
pub(crate) struct RunningCommand {
    /// Its name.
    pub(crate) name: &'static str,
    /// The command as the client sent it. It is validated.
    pub(crate) body: Bytes,
    pub(crate) started: MonoTime,
}

/// Whether a command contains secrets.
pub(crate) fn is_secret(command: &str) -> bool {
    SECRET.contains(&command)
}

/// Reserves memory for the parsed form of a command.
pub(crate) fn reserve_parsed(call: &Call<'_>) -> Result<Reservation> {
    let memory = call.state.settings.memory.reservation();
    let bytes = match call.spec.name {
        // The documents of an insert are not parsed.
        "insert" => 0,
        "bulkWrite" => bulk_write::parsed_bytes(call)?,
        _ => call.message().len(),
    };
    memory.grow(PARSED_FACTOR * bytes)?;
    Ok(memory)
}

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
            ClientRequest::ListProfile(database) => return self.profiler.entries(database),
            ClientRequest::ForgetProfile(database) => self.profiler.forget(database),
            ClientRequest::ListUsage => return self.usage.list(self.clock.monotonic()),
            ClientRequest::ListLongest => return self.longest(node),
            ClientRequest::ListSlowQueries => return self.slow_queries.list(self.clock.monotonic()),
            ClientRequest::ListHistory { age_ms, step_ms, points } => {
                let [age, step] = [*age_ms, *step_ms].map(|ms| Duration::from_millis(ms.into()));
                let bytes = self.history.points(self.clock.monotonic(), age, step, *points);
                return vec![doc! { "points": Binary { subtype: BinarySubtype::Generic, bytes } }];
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
                self.clients.interrupt_sessions(0, false, ended);
                self.backend.end_sessions(&ended);
            }
        }
        Vec::new()
    }

    fn status(&self) -> Document {
        doc! { "transactions": server_status::transactions(self) }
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
                entry.insert(EXAMPLE, advice::example(command.name, RawDoc::new(&command.body), &[]));
            }
            Some(entry)
        };
        by_start.into_iter().take(LONGEST_MAX).filter_map(listed).collect()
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
        "effectiveUsers": effective_users(client),
    };
    let Some(command) = &running.command else { return Some(entry) };
    let elapsed = state.clock.monotonic().since(command.started);
    let id = OperationId { node, number: number_of(client, &running) };
    let body = RawDoc::new(&command.body);
    entry.extend(doc! {
        "opid": id.to_string(),
        "secs_running": long(elapsed.as_secs()),
        "microsecs_running": i64::try_from(elapsed.as_micros()).unwrap_or(i64::MAX),
        "op": kind(command.name),
        "ns": namespace(body),
        "command": shown(command.name, body),
    });
    if let Some(Bson::Document(session)) = body.get("lsid").map(|session| session.to_bson()) {
        entry.insert("lsid", with_owner(session, client.identity.current().users.first()));
    }
    Some(entry)
}

/// An entry of `currentOp` for an open transaction. `killSessions` with its `lsid` aborts it.
fn describe_transaction(state: &WireState, node: NodeId, open: &OpenTransaction) -> Document {
    let access = state.backend.access();
    let user = access.users.values().find(|user| Some(user.user_id()) == open.user);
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
fn with_owner(mut session: Document, user: Option<&Arc<UserRecord>>) -> Document {
    if let Some(user) = user.filter(|_| !session.contains_key("uid")) {
        session.insert(
            "uid",
            Binary { subtype: BinarySubtype::Generic, bytes: user_digest(&user.name).to_vec() },
        );
    }
    session
}

/// The users who have signed in on a connection.
pub(crate) fn effective_users(client: &Client) -> Vec<Bson> {
    client.identity.current().users.iter().map(shown_user).collect()
}

fn shown_user(user: &Arc<UserRecord>) -> Bson {
    doc! { "user": &user.name.name, "db": &user.name.database }.into()
}

/// A count as BSON has it.
pub(crate) fn long(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// MongoDB's name for the kind of an operation.
pub(crate) fn kind(command: &str) -> &str {
    match command {
        "delete" => "remove",
        "find" => "query",
        "getMore" => "getmore",
        "insert" | "update" => command,
        _ => "command",
    }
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

/// A command as lists of operations show it, without secrets.
pub(crate) fn shown(name: &str, body: RawDoc<'_>) -> Document {
    if is_secret(name) {
        return doc! { name: 1 };
    }
    if body.bytes().len() > SHOWN_BYTES_MAX {
        return doc! { "$truncated": show_document(DocRef::Raw(body)) };
    }
    let fields = body.iter().filter(|(name, _)| !HIDDEN.contains(name));
    fields.map(|(name, value)| (name.to_owned(), value.to_bson())).collect()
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
