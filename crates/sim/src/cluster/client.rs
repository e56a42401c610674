//! Clients of a whole cluster, which behave like drivers: each one uses one router at a time, and retries a request
//! without an answer with this router or another one.
//!
//! Retryable writes carry a session and a transaction number. Multi-document updates do not, so they are sent only
//! once, and the outcome is unknown if there is no answer. The answers are recorded in the history.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Code, Namespace, NodeId, Result, SessionId, Stamp, StatementId};
use bson::{Bson, Document, doc};
use catalog::{CollectionOptions, IndexSpec};
use document::DocBuf;
use document::sort::SortDirection;
use futures::future::BoxFuture;
use router::command::history::{Choice, UndoCommand};
use router::command::{
    CountCommand, CreateCommand, CreateIndexesCommand, FindAndModifyCommand, FindAndModifyReply, FindCommand,
    IndexSelector, ReadMode, ReadPreference, ReadSpec, Scope, UpdateSpec, UpdateStatement, WriteCommand,
    WriteReply, WriteStatement,
};
use router::{DefinitionBackend, OperationContext, ReadBackend, Router, WriteBackend};

use super::journals::{JOURNAL, MOVER};
use super::quiet::QUIET;
use super::shards::{self, Layout};
use super::snapshots::ECHO;
use super::transactions::TWINS;
use crate::history::{NEVER, RegisterAction};
use crate::request::{list_items, padding};
use crate::rpc::{CallFailure, call_router};
use crate::world::World;

/// The collection that all clients share.
pub(super) const THINGS: &str = "things";
/// Number of shared documents of each kind.
pub(super) const SHARED: u64 = 3;
/// Number of documents that are updated together.
const MANY: usize = 6;
/// The tag of these documents.
pub(super) const MANY_TAG: i64 = 100;
/// Number of seats, which are unique, for the documents that clients insert.
const SEATS: u64 = 12;
/// Timeout of a request that must not be abandoned, in milliseconds: longer than a router retries.
pub(super) const TIMEOUT_MS_MAX: u64 = 40_000;
/// After so many attempts at a write, each of its statements gets the client's timeout.
const IMPATIENT_SENDS: u64 = 100;

/// A client with its own session.
pub(super) struct Client {
    pub(super) world: Arc<World>,
    pub(super) layout: Layout,
    pub(super) number: u8,
    pub(super) txn: i64,
    /// The transaction to which this client has last sent a statement.
    pub(super) begun: i64,
    /// Longest pause between two operations, in milliseconds.
    pub(super) pause_ms: u64,
    /// Timeout of a request, in milliseconds.
    pub(super) timeout_ms: u64,
    /// The node whose router the client uses.
    pub(super) node: NodeId,
    /// The documents that this client inserted and did not delete.
    pub(super) own: Vec<String>,
    named: u64,
}

/// A write of one document, which can be retried.
#[derive(Clone, Debug)]
pub(super) enum Write {
    Write(WriteCommand),
    Modify(FindAndModifyCommand),
}

impl Write {
    fn namespace(&self) -> &Namespace {
        match self {
            Write::Write(command) => &command.namespace,
            Write::Modify(command) => &command.namespace,
        }
    }

    /// Sets the numbers of the statements, as drivers do in a batch.
    fn number(&mut self, first: i32) {
        if let Write::Write(command) = self {
            command.statement_ids = (first..).take(command.statements.len()).collect();
        }
    }

    async fn send(self, router: &Router, cx: &OperationContext) -> Result<Written> {
        let (reply, value) = match self {
            Write::Write(command) => (router.write(cx, command).await?, None),
            Write::Modify(command) => match router.find_and_modify(cx, command).await {
                Ok(FindAndModifyReply { value, n, updated_existing, upserted, .. }) => {
                    let n_modified = u64::from(updated_existing == Some(true));
                    let upserted = Vec::from_iter(upserted.map(|id| (0, id)));
                    (WriteReply { n, n_modified, upserted, ..WriteReply::default() }, value)
                }
                Err(error) if error.code == Code::DUPLICATE_KEY => {
                    (WriteReply { write_errors: vec![(0, error)], ..WriteReply::default() }, None)
                }
                Err(error) => return Err(error),
            },
        };
        Ok(Written { reply, value: value.map(|value| value.to_document()) })
    }
}

/// The answer to a write.
#[derive(Debug)]
pub(super) struct Written {
    pub(super) reply: WriteReply,
    /// The document, if the write returns it.
    pub(super) value: Option<Document>,
}

impl Written {
    /// Whether this is the right answer to a retry of a write that has succeeded.
    pub(super) fn repeats(&self, first: &Written) -> bool {
        let outcome =
            |reply: &WriteReply| (reply.n, reply.n_modified, BTreeMap::from_iter(reply.upserted.clone()));
        outcome(&self.reply) == outcome(&first.reply)
            && self.reply.write_errors.is_empty()
            && self.value == first.value
    }
}

fn shared_names() -> impl Iterator<Item = String> {
    ["register", "counter", ECHO, "list", JOURNAL, MOVER]
        .into_iter()
        .chain(TWINS)
        .flat_map(|kind| (0..SHARED).map(move |at| format!("{kind}-{at}")))
}

pub(super) fn many_names() -> impl Iterator<Item = String> {
    (0..MANY).map(|at| format!("many-{at}"))
}

pub(crate) fn namespace(collection: &str) -> Namespace {
    Namespace::new("shop", collection).expect("a valid name")
}

pub(crate) fn encode(document: &Document) -> DocBuf {
    DocBuf::encode(document).expect("small")
}

impl Client {
    pub(super) fn new(world: Arc<World>, layout: Layout, number: u8) -> Client {
        Client {
            layout,
            number,
            txn: 0,
            begun: 0,
            pause_ms: world.pick(&[10, 60, 300]),
            timeout_ms: world.pick(&[200, 2_000, TIMEOUT_MS_MAX]),
            node: world.pick(&world.members()),
            own: Vec::new(),
            named: 0,
            world,
        }
    }

    /// Creates the quiet collection. The caller creates the shared one.
    pub(super) async fn create_quiet_collection(&mut self) {
        {
            let mut history = self.world.history.lock();
            for name in [THINGS, QUIET] {
                history.collections.insert(name.to_owned());
                history.uncertain_collections.insert(name.to_owned());
            }
        }
        let Written { reply, .. } = self.write(insert(QUIET, &doc! { "_id": "first" })).await;
        self.expect_one(&reply, "insert into the quiet collection");
    }

    /// Creates the collection, its indexes, and the shared documents.
    pub(super) async fn set_up(&mut self) {
        self.create_quiet_collection().await;
        self.create_index(THINGS, "tag", false).await;
        self.create_index(THINGS, "seat", self.layout.unique_seats).await;
        let shared = shared_names().map(|name| (name, 0)).chain(many_names().map(|name| (name, MANY_TAG)));
        for (seat, (name, tag)) in (1_000_i64..).zip(shared) {
            let mut document =
                doc! { "_id": &name, "alias": &name, "n": 0_i64, "items": [], "seat": seat, "tag": tag };
            document.insert("pad", padding(self.world.options.seed));
            let Written { reply, .. } = self.write(insert(THINGS, &document)).await;
            self.expect_one(&reply, &format!("insert {name}"));
            self.world.history.lock().documents.insert(name, seat);
        }
    }

    /// Runs random operations until the faults are over, and at least a few.
    pub(super) async fn run(&mut self) {
        for done in 0.. {
            if done >= self.world.options.operations && !self.world.is_faulting.load(Ordering::SeqCst) {
                return;
            }
            self.world.pause(self.pause_ms).await;
            self.step().await;
            self.world.history.lock().answered += 1;
        }
    }

    async fn step(&mut self) {
        match self.world.choose(56) {
            0..=3 => self.write_register().await,
            4..=7 => self.read_register().await,
            8..=9 => self.increment().await,
            10 => self.read_counter().await,
            26..=27 => self.increment_and_see().await,
            28..=29 => self.read_own().await,
            30..=31 => self.increment_two().await,
            32..=33 => self.read_snapshot().await,
            34..=37 => self.increment_twins().await,
            38..=39 => self.read_twins().await,
            11..=12 => self.append().await,
            13 => self.read_list().await,
            14..=15 => self.read_list_behind().await,
            40..=42 => self.use_journals().await,
            43 => self.append_to_journal().await,
            44..=46 => self.move_document().await,
            47 => self.find_mover().await,
            16..=17 | 48 => self.insert().await,
            49..=51 => self.insert_batch().await,
            52..=53 => self.upsert_mover().await,
            54..=55 => self.increment_batch().await,
            18 => self.delete().await,
            19..=20 => self.update_many().await,
            21..=22 => self.read_many().await,
            23 => self.count_many().await,
            _ => self.use_a_collection_and_drop_it().await,
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.world.history.lock().now()
    }

    async fn write_register(&mut self) {
        let name = self.pick("register");
        let value = i64::from(self.number) * 1_000_000 + self.txn + 1;
        let invoked = self.now();
        let Written { reply, .. } = self.write(self.update(&name, doc! { "$set": { "n": value } })).await;
        self.expect_one(&reply, &format!("write {name}"));
        self.world.history.lock().note_register(name, invoked, RegisterAction::Write(value));
    }

    async fn read_register(&mut self) {
        let name = self.pick("register");
        let invoked = self.now();
        if let Some(value) = self.read_number(&name).await {
            self.world.history.lock().note_register(name, invoked, RegisterAction::Read(value));
        }
    }

    async fn increment(&mut self) {
        let name = self.pick("counter");
        self.increment_counter(&name).await;
    }

    pub(super) async fn increment_counter(&mut self, name: &str) {
        let at = self.world.history.lock().begin_increment(name);
        let Written { reply, .. } = self.write(self.update(name, doc! { "$inc": { "n": 1_i64 } })).await;
        self.expect_one(&reply, &format!("increment {name}"));
        self.world.history.lock().end_increment(name, at);
    }

    /// Increments a counter with `findAndModify`, and uses its result as a read.
    async fn increment_and_see(&mut self) {
        let name = self.pick("counter");
        let at = self.world.history.lock().begin_increment(&name);
        let invoked = self.now();
        let update = update_statement(self.filter(&name), doc! { "$inc": { "n": 1_i64 } }, false);
        let command =
            FindAndModifyCommand { namespace: namespace(THINGS), statement: update, return_new: true };
        let Written { reply, value } = self.write(Write::Modify(command)).await;
        self.expect_one(&reply, &format!("increment and see {name}"));
        let mut history = self.world.history.lock();
        history.end_increment(&name, at);
        match value.as_ref().and_then(|document| document.get_i64("n").ok()) {
            Some(seen) => history.note_counter(name, invoked, seen),
            None => history.violation(format!("{name} was incremented and is {value:?}")),
        }
    }

    async fn read_counter(&mut self) {
        let name = self.pick("counter");
        let invoked = self.now();
        if let Some(value) = self.read_number(&name).await {
            self.world.history.lock().note_counter(name, invoked, value);
        }
    }

    async fn append(&mut self) {
        let name = self.pick("list");
        let element = i64::from(self.number) * 1_000_000 + self.txn + 1;
        let push = self.update(&name, doc! { "$push": { "items": element } });
        let Written { reply, .. } = self.write(push).await;
        self.expect_one(&reply, &format!("append to {name}"));
        self.world.history.lock().note_append(name, element);
    }

    async fn read_list(&mut self) {
        let name = self.pick("list");
        let invoked = self.now();
        let Some(document) = self.read(THINGS, &name, ReadMode::Primary).await else {
            return self.world.violation(format!("{name} is missing"));
        };
        self.world.history.lock().note_list(name, invoked, list_items(&document));
    }

    /// Reads a list from any replica, possibly a stale one. The results that a client gets from one router must never
    /// go backwards.
    async fn read_list_behind(&mut self) {
        let name = self.pick("list");
        let mode = self.world.pick(&[ReadMode::Secondary, ReadMode::SecondaryPreferred, ReadMode::Nearest]);
        let node = self.node;
        let Some(boot) = self.world.node(node).process().map(|process| process.boot) else { return };
        let Ok(found) = self.find_once(THINGS, self.filter(&name), mode).await else { return };
        if self.world.node(node).process().is_none_or(|process| process.boot != boot) {
            return;
        }
        // The replica may be so stale that the document does not exist there yet.
        let items = found.first().map(list_items).unwrap_or_default();
        let shown_by = format!("the router of {node} to client {}", self.number);
        self.world.note_behind(&shown_by, boot, name, items);
    }

    async fn insert(&mut self) {
        let id = self.new_name("own");
        let seat = match self.layout.unique_seats {
            true => i64::try_from(self.world.choose(SEATS)).expect("few seats"),
            // Without a unique index, the client keeps it unique.
            false => i64::from(self.number) * 1_000_000 + self.txn,
        };
        let invoked = self.now();
        let document =
            doc! { "_id": &id, "alias": &id, "tag": 1, "seat": seat, "owner": i32::from(self.number) };
        let Written { reply, .. } = self.write(insert(THINGS, &document)).await;
        let mut history = self.world.history.lock();
        let answered = history.now();
        match reply.write_errors.first() {
            None if reply.n == 1 => {
                history.note_holding(&id, seat, invoked, answered);
                history.documents.insert(id.clone(), seat);
                self.own.push(id);
            }
            Some((_, error)) if is_taken_seat(error) => history.refusals.push((seat, invoked, answered)),
            _ => history.violation(format!("insert {id}: {reply:?}")),
        }
    }

    async fn delete(&mut self) {
        let Some(id) = self.own.pop() else { return };
        let invoked = self.now();
        let command = WriteCommand::new(namespace(THINGS), vec![delete_statement(self.filter(&id))]);
        let Written { reply, .. } = self.write(Write::Write(command)).await;
        self.expect_one(&reply, &format!("delete {id}"));
        let mut history = self.world.history.lock();
        let answered = history.now();
        history.note_release(&id, invoked, answered);
    }

    /// Updates several documents with one command. Each document must be changed once, even if the primary changes in
    /// between.
    async fn update_many(&mut self) {
        let at = {
            let mut history = self.world.history.lock();
            let invoked = history.now();
            history.multi_updates.push((invoked, NEVER));
            history.multi_updates.len() - 1
        };
        let update = update_statement(doc! { "tag": MANY_TAG }, doc! { "$inc": { "n": 1_i64 } }, true);
        let command = WriteCommand::new(namespace(THINGS), vec![update]);
        let update_many = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.write(&OperationContext::default(), command).await })
        };
        match call_router(&self.world, self.node, self.timeout_ms, update_many).await {
            Ok(reply) => {
                let all = u64::try_from(MANY).expect("a few");
                if reply.n != all || reply.n_modified != all || !reply.write_errors.is_empty() {
                    self.world.violation(format!("an update of {MANY} documents was answered {reply:?}"));
                }
                let mut history = self.world.history.lock();
                let answered = history.now();
                history.multi_updates.get_mut(at).expect("pushed above").1 = answered;
            }
            Err(failure) => self.wait_after(&failure).await,
        }
    }

    async fn count_many(&mut self) {
        let read = ReadSpec::matching(encode(&doc! { "tag": MANY_TAG }));
        let command = CountCommand { namespace: namespace(THINGS), read };
        let count = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.count(&OperationContext::default(), command).await })
        };
        match call_router(&self.world, self.node, self.timeout_ms, count).await {
            Ok(counted) if counted == MANY as u64 => {}
            Ok(counted) => self.world.violation(format!("{counted} documents were counted, not {MANY}")),
            Err(failure) => self.wait_after(&failure).await,
        }
    }

    /// Uses a collection from its creation to its drop.
    async fn use_a_collection_and_drop_it(&mut self) {
        let name = self.new_name("extra");
        self.world.history.lock().uncertain_collections.insert(name.clone());
        if self.world.chance(50) {
            let command =
                CreateCommand { namespace: namespace(&name), options: CollectionOptions::default() };
            self.until_done(&format!("creates {name}"), move |router| {
                let command = command.clone();
                Box::pin(async move { router.create(&OperationContext::default(), command).await })
            })
            .await;
        }
        let Written { reply, .. } = self.write(insert(&name, &doc! { "_id": "first", "v": 1 })).await;
        self.expect_one(&reply, &format!("insert into {name}"));
        self.world.history.lock().collections.insert(name.clone());
        if self.world.chance(50) {
            self.index_and_refuse(&name).await;
        }
        if self.world.chance(40) {
            // Its shards may still be changing when it is dropped.
            shards::reshard_with_timeout(&self.world, self.node, &name).await;
        }
        if self.read(&name, "first", ReadMode::Primary).await.is_none() {
            self.world.violation(format!("an inserted document is missing in {name}"));
        }
        self.world.history.lock().collections.remove(&name);
        self.drop_collection(&name).await;
        self.world.history.lock().uncertain_collections.remove(&name);
        if self.read(&name, "first", ReadMode::Primary).await.is_some() {
            self.world.violation(format!("{name} was read after its drop"));
        }
    }

    /// Checks that a unique index refuses duplicates until it is dropped.
    async fn index_and_refuse(&mut self, name: &str) {
        self.create_index(name, "v", true).await;
        let Written { reply: refused, .. } =
            self.write(insert(name, &doc! { "_id": "second", "v": 1 })).await;
        if !refused.write_errors.iter().any(|(_, error)| error.code == Code::DUPLICATE_KEY) {
            self.world.violation(format!("a unique index of {name} accepted a duplicate: {refused:?}"));
        }
        let namespace = namespace(name);
        self.until_done(&format!("drops an index of {name}"), move |router| {
            let (namespace, index) = (namespace.clone(), IndexSelector::Names(vec!["v_1".to_owned()]));
            Box::pin(async move {
                match router.drop_indexes(&OperationContext::default(), namespace, index).await {
                    // An earlier attempt dropped it.
                    Err(error) if error.code == Code::INDEX_NOT_FOUND => Ok(()),
                    other => other.map(drop),
                }
            })
        })
        .await;
        let Written { reply, .. } = self.write(insert(name, &doc! { "_id": "third", "v": 1 })).await;
        self.expect_one(&reply, &format!("insert into {name} without its index"));
    }

    pub(super) async fn create_index(&mut self, collection: &str, field: &str, unique: bool) {
        let index = IndexSpec::new(vec![(field.to_owned(), SortDirection::Ascending)], unique);
        let command = CreateIndexesCommand { namespace: namespace(collection), indexes: vec![index] };
        self.until_done(&format!("indexes {field} of {collection}"), move |router| {
            let command = command.clone();
            Box::pin(
                async move { router.create_indexes(&OperationContext::default(), command).await.map(drop) },
            )
        })
        .await;
    }

    async fn drop_collection(&mut self, name: &str) {
        let namespace = namespace(name);
        self.until_done(&format!("drops {name}"), move |router| {
            let namespace = namespace.clone();
            Box::pin(async move {
                match router.drop_collection(&OperationContext::default(), namespace).await {
                    // An earlier attempt dropped it.
                    Err(error) if error.code == Code::NAMESPACE_NOT_FOUND => Ok(()),
                    other => other.map(drop),
                }
            })
        })
        .await;
    }

    /// Repeats an idempotent request until it succeeds.
    pub(super) async fn until_done(
        &mut self,
        what: &str,
        ask: impl Fn(Arc<Router>) -> BoxFuture<'static, Result<()>>,
    ) {
        loop {
            let done = call_router(&self.world, self.node, TIMEOUT_MS_MAX, &ask).await;
            self.world.trace(&format!(
                "client {} {what} through {}: {}",
                self.number,
                self.node,
                outcome(&done)
            ));
            match done {
                Ok(()) => return,
                Err(failure) => self.wait_after(&failure).await,
            }
        }
    }

    /// Sends a write until it is answered, and sometimes once more after that. Returns the answer and the number of
    /// attempts.
    pub(super) async fn write(&mut self, mut write: Write) -> Written {
        self.txn += 1;
        // Also use statement numbers of large batches, whose results are stored in a different place.
        write.number(i32::try_from(self.txn % 5).expect("below five") * 700);
        self.world.trace(&format!("client {} sends {}: {write:?}", self.number, self.txn));
        let written = self.send(&write).await;
        self.world.trace(&format!("client {} is answered {}", self.number, self.txn));
        let reply = &written.reply;
        if self.world.chance(10) && reply.write_errors.is_empty() {
            let again = self.send(&write).await;
            if !again.repeats(&written) {
                self.world.violation(format!("{written:?} was answered {again:?} when it was retried"));
            }
        }
        written
    }

    pub(super) async fn send(&mut self, write: &Write) -> Written {
        let cx = OperationContext {
            session: Some(SessionId([self.number; 16])),
            txn_number: Some(self.txn),
            ..OperationContext::default()
        };
        // A router could still create a collection after the client has given up and dropped it. Drivers do not give up
        // by default, either.
        let timeout_ms =
            if write.namespace().collection == THINGS { self.timeout_ms } else { TIMEOUT_MS_MAX };
        let statements = if let Write::Write(command) = write { command.statements.len() as u64 } else { 1 };
        for sent in 1.. {
            // The retry of a batch may ask all shards for each statement, and never fit into a short timeout.
            let timeout_ms = if sent > IMPATIENT_SENDS { statements * timeout_ms } else { timeout_ms };
            let (cx, write) = (cx.clone(), write.clone());
            let work = |router: Arc<Router>| -> BoxFuture<'static, _> {
                Box::pin(async move { write.send(&router, &cx).await })
            };
            match call_router(&self.world, self.node, timeout_ms, work).await {
                Ok(written) => return written,
                Err(failure) => self.wait_after(&failure).await,
            }
        }
        unreachable!("the loop has no end")
    }

    pub(super) async fn read_number(&mut self, id: &str) -> Option<i64> {
        match self.read(THINGS, id, ReadMode::Primary).await?.get("n") {
            Some(Bson::Int64(value)) => Some(*value),
            other => {
                self.world.violation(format!("{id} contains {other:?}"));
                None
            }
        }
    }

    /// Reads a document, and retries until there is an answer.
    async fn read(&mut self, collection: &str, id: &str, mode: ReadMode) -> Option<Document> {
        loop {
            let filter = match collection == THINGS {
                true => self.filter(id),
                false => doc! { "_id": id },
            };
            match self.find_once(collection, filter, mode).await {
                Ok(found) => return found.into_iter().next(),
                Err(failure) => self.wait_after(&failure).await,
            }
        }
    }

    pub(super) async fn find_once(
        &self,
        collection: &str,
        filter: Document,
        mode: ReadMode,
    ) -> std::result::Result<Vec<Document>, CallFailure> {
        let read = ReadSpec::matching(encode(&filter));
        let command = FindCommand {
            batch_size: filter.is_empty().then_some(u64::MAX),
            ..FindCommand::new(namespace(collection), read)
        };
        let reads = ReadPreference { mode, ..ReadPreference::default() };
        let cx = OperationContext { reads, ..OperationContext::default() };
        let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.find(&cx, command).await })
        };
        let what = format!("client {} reads {filter} of {collection} through {}", self.number, self.node);
        self.world.trace(&what);
        let found = call_router(&self.world, self.node, self.timeout_ms, find).await;
        self.world.trace(&format!("{what}: {}", outcome(&found)));
        let reply = found?;
        Ok(reply.batch.iter().map(DocBuf::to_document).collect())
    }

    /// Pauses after a failure that a driver would hide, and switches to another node. Any other failure is a violation.
    pub(super) async fn wait_after(&mut self, failure: &CallFailure) {
        let retried = [
            Code::SHUTDOWN_IN_PROGRESS,
            Code::INTERRUPTED_AT_SHUTDOWN,
            Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
            Code::NOT_WRITABLE_PRIMARY,
            Code::STALE_CONFIG,
            Code::HOST_UNREACHABLE,
            Code::SOCKET_EXCEPTION,
            Code::FAILED_TO_SATISFY_READ_PREFERENCE,
            // Two connections were lost during this read, which only happens with injected faults.
            Code::OPERATION_FAILED,
        ];
        self.world.history.lock().resent += 1;
        if let CallFailure::Refused(error) = failure
            && !retried.contains(&error.code)
        {
            self.world.violation(format!("client {} was answered {error}", self.number));
        }
        self.world.pause(20).await;
        self.node = self.world.pick(&self.world.members());
    }

    /// A filter for a document of the shared collection, often without its shard key.
    pub(super) fn filter(&self, id: &str) -> Document {
        match self.world.choose(4) {
            0..=1 => doc! { "_id": id },
            2 => doc! { "alias": id },
            _ => doc! { "alias": id, "_id": { "$in": [id] } },
        }
    }

    pub(super) fn update(&self, id: &str, change: Document) -> Write {
        Write::Write(WriteCommand::new(
            namespace(THINGS),
            vec![update_statement(self.filter(id), change, false)],
        ))
    }

    pub(super) fn expect_one(&self, reply: &WriteReply, what: &str) {
        if reply.n != 1 || !reply.write_errors.is_empty() {
            self.world.violation(format!("{what}: {reply:?}"));
        }
    }

    pub(super) fn pick(&self, kind: &str) -> String {
        format!("{kind}-{}", self.world.choose(SHARED))
    }

    pub(super) fn new_name(&mut self, kind: &str) -> String {
        self.named += 1;
        format!("{kind}-{}-{}", self.number, self.named)
    }
}

/// Describes whether there was an answer, for the trace.
fn outcome<T>(answer: &std::result::Result<T, CallFailure>) -> String {
    answer.as_ref().map_or_else(|failure| format!("{failure:?}"), |_| "answered".to_owned())
}

fn insert(collection: &str, document: &Document) -> Write {
    Write::Write(WriteCommand::new(namespace(collection), vec![WriteStatement::Insert(encode(document))]))
}

pub(crate) fn update_statement(filter: Document, change: Document, is_multi: bool) -> WriteStatement {
    let target = ReadSpec { limit: (!is_multi).then_some(1), ..ReadSpec::matching(encode(&filter)) };
    WriteStatement::Update(Box::new(UpdateStatement {
        target,
        update: UpdateSpec::Document(encode(&change)),
        upsert: false,
        array_filters: vec![],
        constants: None,
        failed_move: None,
        new_id: None,
    }))
}

pub(crate) fn upsert_statement(filter: Document, change: Document) -> WriteStatement {
    let mut statement = update_statement(filter, change, false);
    if let WriteStatement::Update(update) = &mut statement {
        update.upsert = true;
    }
    statement
}

pub(crate) fn delete_statement(filter: Document) -> WriteStatement {
    WriteStatement::Delete(Box::new(ReadSpec { limit: Some(1), ..ReadSpec::matching(encode(&filter)) }))
}

/// The statements in these ranges of ids, or all if there is no range.
pub(crate) fn choice_of(ids: Vec<(StatementId, StatementId)>) -> Choice {
    let scope = Scope::Everything;
    Choice { scope, ids, loops: Vec::new(), user: None, application: None, since: None, until: None }
}

/// The undo of one statement, without options.
pub(crate) fn undo_command(stamp: &Stamp) -> UndoCommand {
    UndoCommand {
        choice: choice_of(vec![(stamp.statement, stamp.statement)]),
        as_of: None,
        is_dry_run: false,
        is_forced: false,
        is_partial: false,
        removes_anyway: false,
        merges: false,
        is_atomic: None,
        new_name: None,
        listed: 0..10,
        fields: encode(&doc! {}),
    }
}

/// Whether an insert has failed because its seat is taken, or was at an earlier attempt.
fn is_taken_seat(error: &base::Error) -> bool {
    error.code == Code::DUPLICATE_KEY
        && (error.message.contains("seat") || *error == query::evaluate::earlier_refusal(error.code))
}
