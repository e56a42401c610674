//! Clients of the Raft groups. Each one runs one operation after the other, and sends every write repeatedly, possibly
//! to different nodes, until it gets an answer.
//!
//! Writes carry a session and a transaction number, so that retries must have no effect. Some writes are sent again
//! although they were answered, and some are sent twice at once. The answers are recorded in the history.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, Namespace, NodeId, ReplicaId, ShardId};
use bson::{Bson, Document, doc};
use catalog::{CollectionOptions, Command};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use query::encoding::decode_document;
use query::evaluate::{Outcome, ShardCommand, ShardReply, StatementResult, WriteOp, WriteRequest};
use router::Host;

use crate::groups::{SHARD, initial_state, sole_voter};
use crate::history::RegisterAction;
use crate::request::{deletion, insert, key_of, list_items, padding, request, update};
use crate::rpc::{CallFailure, call};
use crate::world::World;

/// Number of shared documents of each kind.
const SHARED: u64 = 3;
/// Number of seats, which are unique, for the documents that clients insert.
const SEATS: u64 = 12;
/// A claimed document has the seat of this value plus its number.
const CLAIM_SEATS: i64 = 100_000;
/// Number of values in the index that is not unique.
const TAGS: u64 = 5;
/// The first client number of administrators.
const ADMINISTRATOR: u8 = 200;
/// The first client number of the short-lived clients that faults use. Their numbers end before those of
/// administrators.
const FIRST_FAULT_CLIENT: u8 = 20;
/// Number of clients in a burst of writes.
const BURST_CLIENTS: u8 = 6;
/// Timeout of a read that need not be answered, in milliseconds.
const SHORT_TIMEOUT_MS: u64 = 20;

/// A client with its own session.
pub(crate) struct Client {
    world: Arc<World>,
    number: u8,
    txn: i64,
    /// Longest pause between two operations, in milliseconds.
    pause_ms: u64,
    /// Timeout of a request, in milliseconds.
    timeout_ms: u64,
    /// Probability of staying with a node that refused a request, in percent.
    stay_percent: u64,
    /// The node that the client uses.
    node: Mutex<NodeId>,
    /// The documents that this client inserted and did not delete.
    own: Vec<String>,
    inserted: u64,
}

/// The names of the registers, counters and lists.
fn shared_names() -> impl Iterator<Item = String> {
    ["register", "counter", "list"]
        .into_iter()
        .flat_map(|kind| (0..SHARED).map(move |at| format!("{kind}-{at}")))
}

/// Whether the shared documents exist.
fn is_set_up(world: &World) -> bool {
    let documents = &world.history.lock().documents;
    shared_names().all(|name| documents.contains_key(&name))
}

/// Commits a write in a group, through its Raft log, and waits for the answer.
pub(crate) async fn barrier(world: &Arc<World>, shard: ShardId) {
    let mut client = Client::short_lived(world, ADMINISTRATOR);
    match shard {
        CATALOG_SHARD => client.create_collection().await,
        _ => client.insert_marker().await,
    }
}

/// Starts several clients, one after the other, that first write through one node. Waits until all of them are
/// answered, possibly by other nodes.
pub(crate) async fn write_burst(world: &Arc<World>, node: NodeId) {
    if !is_set_up(world) {
        return;
    }
    let join = |number: u8| async move {
        tokio::time::sleep(Duration::from_millis(15 * u64::from(number))).await;
        let mut client = Client::for_fault(world);
        *client.node.lock() = node;
        client.increment().await;
    };
    futures::future::join_all((0..BURST_CLIENTS).map(join)).await;
}

/// Writes a register through one node, and immediately reads it from another one, which may not have received the
/// write.
pub(crate) async fn write_and_read_elsewhere(world: &Arc<World>, here: NodeId, there: NodeId) {
    if !is_set_up(world) {
        return;
    }
    let mut client = Client::for_fault(world);
    *client.node.lock() = here;
    let name = client.write_register().await;
    for _ in 0..3 {
        let invoked = client.now();
        if let Ok(Some(document)) = client.ask(there, SHORT_TIMEOUT_MS, &name).await {
            let value = document.get_i64("n").unwrap_or(-1);
            client.world.history.lock().note_register(name.clone(), invoked, RegisterAction::Read(value));
        }
    }
}

impl Client {
    /// Creates a client for a few operations. Its transaction numbers differ from those of earlier clients with the
    /// same session.
    fn short_lived(world: &Arc<World>, number: u8) -> Client {
        let txn = i64::try_from(world.history.lock().now()).expect("counts up");
        Client { txn, ..Client::new(world.clone(), number) }
    }

    /// Creates a client for a fault, with a session that no other client uses at that time.
    fn for_fault(world: &Arc<World>) -> Client {
        let passed = {
            let mut history = world.history.lock();
            history.fault_clients += 1;
            history.fault_clients % u64::from(ADMINISTRATOR - FIRST_FAULT_CLIENT)
        };
        Client::short_lived(
            world,
            FIRST_FAULT_CLIENT + u8::try_from(passed).expect("below the numbers of administrators"),
        )
    }

    pub(crate) fn new(world: Arc<World>, number: u8) -> Client {
        let nodes: Vec<NodeId> = world.nodes.keys().copied().collect();
        Client {
            number,
            txn: 0,
            pause_ms: world.pick(&[10, 60, 300]),
            timeout_ms: world.pick(&[100, 1_000, 4_000]),
            stay_percent: world.pick(&[0, 50, 95]),
            node: Mutex::new(world.pick(&nodes)),
            own: Vec::new(),
            inserted: 0,
            world,
        }
    }

    /// Inserts the shared documents.
    pub(crate) async fn set_up(&mut self) {
        for name in shared_names() {
            let seat = i64::try_from(name.bytes().map(u64::from).sum::<u64>()).expect("small") + 1_000;
            let mut document = doc! { "_id": &name, "n": 0_i64, "items": [], "seat": seat, "tag": 0 };
            document.insert("pad", padding(self.world.options.seed));
            let result = self.write(insert(&document)).await;
            self.expect(&result, |outcome| *outcome == Outcome::Inserted, &format!("insert {name}"));
            self.world.history.lock().documents.insert(name, seat);
        }
    }

    /// Runs random operations until the faults are over, and at least a few.
    pub(crate) async fn run(&mut self) {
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
        if self.world.is_read_only.load(Ordering::SeqCst) {
            return self.read_register().await;
        }
        match self.world.choose(24) {
            0..=3 => drop(self.write_register().await),
            4..=8 => self.read_register().await,
            9..=10 => self.increment().await,
            11 => self.read_counter().await,
            12..=13 => self.append().await,
            14 => self.read_list().await,
            15 => self.read_list_behind().await,
            16..=17 => self.insert().await,
            18 => self.delete().await,
            19..=22 => self.claim().await,
            _ if self.world.chance(60) => self.create_collection().await,
            _ => self.use_a_shard_and_drop_it().await,
        }
    }

    fn now(&self) -> u64 {
        self.world.history.lock().now()
    }

    async fn write_register(&mut self) -> String {
        let name = self.pick("register");
        let value = i64::from(self.number) * 1_000_000 + self.txn + 1;
        let invoked = self.now();
        let result = self.write(update(&name, doc! { "$set": { "n": value } })).await;
        self.expect(&result, is_single_update, &format!("write {name}"));
        self.world.history.lock().note_register(name.clone(), invoked, RegisterAction::Write(value));
        name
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
        let at = self.world.history.lock().begin_increment(&name);
        let result = self.write(update(&name, doc! { "$inc": { "n": 1_i64 } })).await;
        self.expect(&result, is_single_update, &format!("increment {name}"));
        self.world.history.lock().end_increment(&name, at);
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
        let result = self.write(update(&name, doc! { "$push": { "items": element } })).await;
        self.expect(&result, is_single_update, &format!("append to {name}"));
        self.world.history.lock().note_append(name, element);
    }

    async fn read_list(&mut self) {
        let name = self.pick("list");
        let invoked = self.now();
        let Some(document) = self.read_shared(&name).await else { return };
        self.world.history.lock().note_list(name, invoked, list_items(&document));
    }

    /// Reads a list from any replica. The result may be stale, but must never go backwards.
    async fn read_list_behind(&mut self) {
        let name = self.pick("list");
        let nodes: Vec<NodeId> = self.world.nodes.keys().copied().collect();
        let node = self.world.pick(&nodes);
        let (world, key) = (self.world.clone(), key_of(&name));
        let boot = world.node(node).process().map_or(0, |process| process.boot);
        let read = |host: Host| -> BoxFuture<'static, _> {
            Box::pin(async move {
                let Some(shard) = host.shard(SHARD) else { return Ok(()) };
                let (view, _) = shard.read_behind().await?;
                if let Ok(Some(value)) = view.get(&key) {
                    let stored = decode_document(&key, &value).map_err(|fault| shard.report(fault))?;
                    let items = list_items(&stored.document.to_document());
                    world.note_behind(&shard.replica().to_string(), boot, name, items);
                }
                Ok(())
            })
        };
        // Ignore errors: without an answer there is nothing to check.
        let _ = call(&self.world, node, Some(self.timeout_ms), read).await;
    }

    async fn insert(&mut self) {
        let id = format!("own-{}-{}", self.number, self.inserted);
        self.inserted += 1;
        let seat = i64::try_from(self.world.choose(SEATS)).expect("few seats");
        let tag = i64::try_from(self.world.choose(TAGS)).expect("few tags");
        let invoked = self.now();
        let result = self.write(insert(&doc! { "_id": &id, "tag": tag, "seat": seat })).await;
        let mut history = self.world.history.lock();
        let answered = history.now();
        let is_taken = match &result.outcome {
            Err(error) => error.code == Code::DUPLICATE_KEY && error.message.contains("seat"),
            // The seat was taken at an earlier attempt, and is free now.
            Ok(outcome) => *outcome == Outcome::Refused(Code::DUPLICATE_KEY),
        };
        match result.outcome {
            Ok(Outcome::Inserted) => {
                history.note_holding(&id, seat, invoked, answered);
                history.documents.insert(id.clone(), seat);
                self.own.push(id);
            }
            _ if is_taken => {
                history.refusals.push((seat, invoked, answered));
            }
            other => history.violation(format!("insert {id}: {other:?}")),
        }
    }

    async fn delete(&mut self) {
        let Some(id) = self.own.pop() else { return };
        let invoked = self.now();
        let result = self.write(deletion(&id)).await;
        let is_one = |outcome: &Outcome| matches!(outcome, Outcome::Deleted { deleted: 1, .. });
        self.expect(&result, is_one, &format!("delete {id}"));
        let mut history = self.world.history.lock();
        let answered = history.now();
        history.note_release(&id, invoked, answered);
    }

    /// Competes with other clients to insert a document that no client deletes. A refused client must find the
    /// document.
    async fn claim(&mut self) {
        if self.world.chance(40) {
            self.world.history.lock().claim += 1;
        }
        let number = self.world.history.lock().claim;
        let (id, seat) = (format!("claim-{number}"), CLAIM_SEATS + i64::try_from(number).expect("small"));
        let result = self.write(insert(&doc! { "_id": &id, "seat": seat, "tag": 0_i64 })).await;
        match result.outcome {
            Ok(Outcome::Inserted) => {
                let before = self.world.history.lock().documents.insert(id.clone(), seat);
                if before.is_some() {
                    self.world.violation(format!("{id} was inserted twice"));
                }
            }
            Err(error) if error.code == Code::DUPLICATE_KEY => {
                if self.read(&id).await.is_none() {
                    self.world.violation(format!("{id} was refused as a duplicate but does not exist"));
                }
            }
            other => self.world.violation(format!("insert {id}: {other:?}")),
        }
    }

    /// Inserts a document that no other client uses.
    async fn insert_marker(&mut self) {
        let id = format!("touched-{}", self.txn);
        let seat = 2 * CLAIM_SEATS + self.txn;
        self.world.history.lock().uncertain.insert(id.clone(), seat);
        let result = self.write(insert(&doc! { "_id": &id, "seat": seat, "tag": 1_i64 })).await;
        self.expect(&result, |outcome| *outcome == Outcome::Inserted, &format!("insert {id}"));
        self.world.history.lock().documents.insert(id, seat);
    }

    async fn create_collection(&mut self) {
        self.txn += 1;
        let name = format!("collection-{}-{}", self.number, self.txn);
        let command = Command::CreateCollection {
            namespace: Namespace::new("shop", &name).expect("a valid name"),
            uuid: [self.number; 16],
            options: CollectionOptions::default(),
            sharding: None,
            drops_seen: 0,
        };
        self.world.history.lock().uncertain_collections.insert(name.clone());
        loop {
            let (node, command) = (*self.node.lock(), command.clone());
            let create = |host: Host| -> BoxFuture<'static, _> {
                Box::pin(async move {
                    let catalog = host.catalog().ok_or_else(not_here)?;
                    catalog.write(command).await
                })
            };
            match call(&self.world, node, Some(self.timeout_ms), create).await {
                Ok(_) => break,
                // The answer to an earlier attempt was lost.
                Err(CallFailure::Refused(error)) if error.code == Code::NAMESPACE_EXISTS => break,
                Err(failure) => self.wait_after(&failure, CATALOG_SHARD).await,
            }
        }
        self.world.history.lock().collections.insert(name);
    }

    /// Creates a shard on one node, writes to it and drops it. Repeats each step until it succeeds.
    async fn use_a_shard_and_drop_it(&mut self) {
        self.txn += 1;
        let number = 10_000 * (1 + u64::from(self.number)) + u64::try_from(self.txn).expect("counts up");
        let (shard, replica) = (ShardId(number), ReplicaId(number));
        let node = *self.node.lock();
        let op = insert(&doc! { "_id": 1, "seat": 1_i64, "tag": 1_i64 });
        let write = ShardCommand::Write(request(self.number, self.txn, op));
        loop {
            let write = write.clone();
            let use_it = |host: Host| -> BoxFuture<'static, _> {
                Box::pin(async move {
                    let batch = initial_state().initial_batch();
                    let membership = sole_voter(replica, node);
                    host.create_replica(shard, replica, &membership, batch).await?.write(write).await
                })
            };
            match call(&self.world, node, None, use_it).await {
                Ok(_) => break,
                Err(failure) => self.wait_here(&failure).await,
            }
        }
        loop {
            let drop_it = |host: Host| -> BoxFuture<'static, _> {
                Box::pin(async move { host.drop_replica(shard).await })
            };
            match call(&self.world, node, None, drop_it).await {
                Ok(()) => return,
                Err(failure) => self.wait_here(&failure).await,
            }
        }
    }

    /// Sends a write until it gets a reply. Some writes are sent twice concurrently, or again after the reply.
    async fn write(&mut self, op: WriteOp) -> StatementResult {
        self.txn += 1;
        let request = request(self.number, self.txn, op);
        self.world.trace(&format!("client {} sends {}", self.number, self.txn));
        let result = match self.world.chance(5) {
            true => {
                let (one, other) = futures::join!(self.send(&request), self.send(&request));
                // A refused insert leaves no retry record. So one copy may be refused, and the other may find the seat
                // free after a crash. Then the write was executed exactly once.
                if one.outcome.is_ok() { one } else { other }
            }
            false => self.send(&request).await,
        };
        self.world.trace(&format!("client {} is answered {}", self.number, self.txn));
        if self.world.chance(10) && result.outcome.is_ok() {
            let again = self.send(&request).await;
            let is_same = match (&result.outcome, &again.outcome) {
                // A recorded refusal is never marked as repeated, and is the whole error while its reason exists.
                (Ok(Outcome::Refused(code)), Ok(Outcome::Refused(other))) => code == other,
                (Ok(Outcome::Refused(code)), Err(error)) => *code == error.code,
                (first, second) => first == second && again.repeated,
            };
            if !is_same {
                let what = format!("{:?} was answered {:?} when it was retried", result.outcome, again);
                self.world.violation(what);
            }
        }
        result
    }

    async fn send(&self, request: &WriteRequest) -> StatementResult {
        loop {
            let (node, command) = (*self.node.lock(), ShardCommand::Write(request.clone()));
            let write = |host: Host| -> BoxFuture<'static, _> {
                Box::pin(async move {
                    let shard = host.shard(SHARD).ok_or_else(not_here)?;
                    shard.write(command).await
                })
            };
            match call(&self.world, node, Some(self.timeout_ms), write).await {
                Ok(ShardReply::Write(results)) => match <[StatementResult; 1]>::try_from(results) {
                    Ok([result]) => return result,
                    Err(results) => panic!("one statement has one result, not {results:?}"),
                },
                Ok(other) => panic!("unexpected answer to a write: {other:?}"),
                Err(failure) => self.wait_after(&failure, SHARD).await,
            }
        }
    }

    async fn read_number(&self, id: &str) -> Option<i64> {
        match self.read_shared(id).await?.get("n") {
            Some(Bson::Int64(value)) => Some(*value),
            other => {
                self.world.violation(format!("{id} contains {other:?}"));
                None
            }
        }
    }

    /// Reads one of the shared documents, which are never deleted.
    async fn read_shared(&self, id: &str) -> Option<Document> {
        let document = self.read(id).await;
        if document.is_none() {
            self.world.violation(format!("{id} is missing"));
        }
        document
    }

    /// Performs a linearizable read of a document.
    async fn read(&self, id: &str) -> Option<Document> {
        loop {
            let node = *self.node.lock();
            match self.ask(node, self.timeout_ms, id).await {
                Ok(document) => return document,
                Err(failure) => self.wait_after(&failure, SHARD).await,
            }
        }
    }

    /// Reads a document from one node, without retries.
    async fn ask(&self, node: NodeId, timeout_ms: u64, id: &str) -> Result<Option<Document>, CallFailure> {
        let key = key_of(id);
        let read = |host: Host| -> BoxFuture<'static, _> {
            Box::pin(async move {
                let shard = host.shard(SHARD).ok_or_else(not_here)?;
                let (view, _) = shard.read().await?;
                let Some(value) = view.get(&key).map_err(|fault| shard.report(fault))? else {
                    return Ok(None);
                };
                let stored = decode_document(&key, &value).map_err(|fault| shard.report(fault))?;
                Ok(Some(stored.document.to_document()))
            })
        };
        call(&self.world, node, Some(timeout_ms), read).await
    }

    /// Pauses after a failure that a router would hide, and may switch to another node. Any other failure is a
    /// violation.
    async fn wait_after(&self, failure: &CallFailure, shard: ShardId) {
        let node = *self.node.lock();
        self.wait_here(failure).await;
        let hint = match failure {
            CallFailure::Refused(_) => self.world.node(node).process().and_then(|process| match shard {
                CATALOG_SHARD => process.host.catalog()?.leader_node(),
                _ => process.host.shard(shard)?.leader_node(),
            }),
            _ => None,
        };
        if self.world.chance(self.stay_percent) {
            return;
        }
        let nodes: Vec<NodeId> = self.world.nodes.keys().copied().collect();
        let random = self.world.pick(&nodes);
        *self.node.lock() = hint.filter(|hint| *hint != node).unwrap_or(random);
    }

    async fn wait_here(&self, failure: &CallFailure) {
        let retried = [
            Code::SHUTDOWN_IN_PROGRESS,
            Code::INTERRUPTED_AT_SHUTDOWN,
            Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE,
            Code::NOT_WRITABLE_PRIMARY,
            Code::STALE_CONFIG,
        ];
        self.world.history.lock().resent += 1;
        if let CallFailure::Refused(error) = failure
            && !retried.contains(&error.code)
        {
            self.world.violation(format!("client {} was answered {error}", self.number));
        }
        self.world.pause(20).await;
    }

    fn expect(&self, result: &StatementResult, is_expected: impl Fn(&Outcome) -> bool, what: &str) {
        if !result.outcome.as_ref().is_ok_and(is_expected) {
            self.world.violation(format!("{what}: {:?}", result.outcome));
        }
    }

    fn pick(&self, kind: &str) -> String {
        format!("{kind}-{}", self.world.choose(SHARED))
    }
}

/// The error of a node that has no replica of the shard.
fn not_here() -> base::Error {
    base::Error::new(Code::STALE_CONFIG, "the shard is not on this node")
}

fn is_single_update(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Updated { matched: 1, modified: 1, .. })
}
