//! A client that reads and writes documents by a unique key, and records what the answers say.
//!
//! Invariant: each command and each transaction uses the keys of one group.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bson::{Bson, Document, doc};
use document::DocBuf;
use futures::future::BoxFuture;
use router::command::{AggregateCommand, FindAndModifyCommand, FindCommand, ReadSpec, WriteCommand};
use router::read_time::ReadAt;
use router::{OperationContext, ReadBackend, Router, WriteBackend};

use super::model::{Fact, Key, KeyOperation};
use super::records::{GROUP_KEYS, KeyRecords};
use super::statements::{Change, KeyWrite, filter, value};
use crate::cluster::client::{Client, THINGS, Write, Written, encode, namespace};
use crate::cluster::quiet::QUIET;
use crate::cluster::transactions::Ended;

use crate::request::list_items;
use crate::rpc::{CallFailure, call_router};

/// Most statements of a bulk write.
const BULK_MAX: u64 = 5;
/// Longest pause of a client that has sent many operations, in milliseconds.
const SLOW_PAUSE_MS: u64 = 600;

/// An error describes a violation.
type Checked = Result<(), String>;

/// A simulated client of the workload on unique keys.
pub(super) struct KeyClient<'a> {
    pub(super) client: Client,
    pub(super) records: &'a KeyRecords,
    /// The field by which it selects documents.
    pub(super) field: &'static str,
}

impl KeyClient<'_> {
    /// Runs random operations until the faults are over, and at least a few.
    pub(super) async fn run(mut self) {
        let world = self.client.world.clone();
        for done in 0.. {
            if done >= world.options.operations && !world.is_faulting.load(Ordering::SeqCst) {
                return;
            }
            // Long faults would make the run expensive.
            let is_slow = done >= 2 * world.options.operations;
            world.pause(if is_slow { SLOW_PAUSE_MS } else { self.client.pause_ms }).await;
            self.step().await.unwrap_or_else(|what| world.violation(what));
            world.history.lock().answered += 1;
        }
    }

    async fn step(&mut self) -> Checked {
        let world = self.client.world.clone();
        let keys = self.records.pick_group(&world);
        let [key, other, ..] = keys;
        // An `_id` cannot change.
        let rename = if self.field == "_id" { Change::Delete } else { Change::Rename(other) };
        let (insert, upsert) = (Some(Change::Insert), Some(Change::Upsert));
        match world.choose(26) {
            0..=4 => self.read(key).await,
            5 => self.read_snapshot(key).await?,
            6 => self.join(key).await?,
            7..=9 => self.write(key, Change::Insert).await?,
            10..=11 => self.write(key, Change::Update).await?,
            12..=13 => self.write(key, Change::Upsert).await?,
            14 => self.write(key, Change::Move).await?,
            15..=16 => self.write(key, rename).await?,
            17..=20 => self.write(key, Change::Delete).await?,
            21..=22 => self.upsert_many(keys).await?,
            23 => self.transact(&[(key, None), (key, upsert), (other, upsert), (key, None)]).await?,
            24 => {
                self.transact(&[(key, Some(Change::Delete)), (key, insert), (key, Some(Change::Move))])
                    .await?
            }
            _ => self.transact(&[(key, Some(rename)), (key, upsert), (other, None)]).await?,
        }
        Ok(())
    }

    /// Reads a key, and retries until there is an answer.
    pub(super) async fn read(&mut self, key: Key) {
        loop {
            let invoked = self.client.now();
            match self.find(OperationContext::default(), key).await {
                Ok(found) => return self.note_found(key, invoked, &found),
                Err(failure) => self.client.wait_after(&failure).await,
            }
        }
    }

    async fn read_snapshot(&self, key: Key) -> Checked {
        let cx = OperationContext { at: ReadAt::Snapshot(None), ..OperationContext::default() };
        let invoked = self.client.now();
        if let Ok(found) = self.find(cx, key).await {
            self.note(key, invoked, vec![found_in_snapshot(key, &found)?]);
            self.client.world.history.lock().snapshots += 1;
        }
        Ok(())
    }

    async fn find(&self, cx: OperationContext, key: Key) -> Result<Vec<Document>, CallFailure> {
        let Client { world, node, timeout_ms, .. } = &self.client;
        let read = ReadSpec::matching(encode(&filter(world, self.field, key, !matches!(cx.at, ReadAt::Now))));
        let command =
            FindCommand::new(namespace(THINGS), ReadSpec { limit: world.pick(&[None, Some(1)]), ..read });
        let find = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.find(&cx, command).await })
        };
        Ok(call_router(world, *node, *timeout_ms, find)
            .await?
            .batch
            .iter()
            .map(DocBuf::to_document)
            .collect())
    }

    /// Reads a key with `$lookup`, for the only document of another collection.
    async fn join(&mut self, key: Key) -> Checked {
        let Client { world, node, timeout_ms, .. } = &self.client;
        let lookup = doc! { "from": THINGS, "localField": "key", "foreignField": self.field, "as": "found" };
        let pipeline =
            vec![doc! { "$set": { "key": value(world, key) } }.into(), doc! { "$lookup": lookup }.into()];
        let command = AggregateCommand {
            namespace: namespace(QUIET),
            pipeline,
            read: ReadSpec::default(),
            batch_size: None,
        };
        let join = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.aggregate(&OperationContext::default(), command).await })
        };
        let invoked = self.client.now();
        match call_router(world, *node, *timeout_ms, join).await {
            Ok(reply) => {
                let joined = reply.batch.first().map(DocBuf::to_document).unwrap_or_default();
                let found = joined.get_array("found").map_err(|_| format!("a join has returned {joined}"))?;
                self.note_found(
                    key,
                    invoked,
                    &Vec::from_iter(found.iter().filter_map(Bson::as_document).cloned()),
                );
            }
            Err(failure) => self.client.wait_after(&failure).await,
        }
        Ok(())
    }

    /// Sends one statement, often as `findAndModify`.
    async fn write(&mut self, key: Key, change: Change) -> Checked {
        let write = self.stamped(key, change);
        let statement = write.statement(&self.client.world, self.field);
        let return_new = change != Change::Delete;
        let command = match change != Change::Insert && self.client.world.chance(40) {
            true => {
                Write::Modify(FindAndModifyCommand { namespace: namespace(THINGS), statement, return_new })
            }
            false => Write::Write(WriteCommand::new(namespace(THINGS), vec![statement])),
        };
        let invoked = self.client.now();
        let written = self.send(&command, &[write]).await;
        let mut facts = vec![write.fact(&written.reply, 0)?];
        if let Some(document) = &written.value {
            facts.insert(usize::from(return_new), Fact::Read(write.new_key(), list_items(document)));
        }
        self.note(key, invoked, facts);

        self.repeat_sometimes(&command, &written).await
    }

    /// Sends several upserts in one command, which is usually ordered. Keys may occur more than once.
    async fn upsert_many(&mut self, keys: [Key; GROUP_KEYS]) -> Checked {
        let world = self.client.world.clone();
        let length = 2 + world.choose(BULK_MAX - 1);
        let upsert =
            |key| self.stamped(if world.chance(20) { world.pick(&keys) } else { key }, Change::Upsert);
        let writes: Vec<_> = (0..length).zip(keys.into_iter().cycle()).map(|(_, key)| upsert(key)).collect();
        let statements = writes.iter().map(|write| write.statement(&world, self.field)).collect();
        let ordered = world.chance(75);
        let command =
            Write::Write(WriteCommand { ordered, ..WriteCommand::new(namespace(THINGS), statements) });
        let invoked = self.client.now();
        let written = self.send(&command, &writes).await;
        let (answered, mut failed) = (self.client.now(), Vec::new());
        for (at, write) in writes.iter().enumerate() {
            if ordered && !failed.is_empty() {
                failed.push(*write);
                continue;
            }
            let fact = write.fact(&written.reply, at)?;
            failed.extend(matches!(fact, Fact::Taken(..)).then_some(*write));
            let operation = KeyOperation { invoked, answered, follows: ordered && at > 0, facts: vec![fact] };
            self.records.add(&world, write.key, operation);
        }
        if written.reply.n + failed.len() as u64 != length {
            return Err(format!("{writes:?} were answered {written:?}"));
        }

        self.repeat_sometimes(&command, &written).await
    }

    async fn send(&mut self, command: &Write, writes: &[KeyWrite]) -> Written {
        self.client.txn += 1;
        let Client { world, number, txn, node, .. } = &self.client;
        world.trace(&format!("client {number} sends {txn} through {node}: {writes:?}"));
        self.client.send(command).await
    }

    /// Repeats a successful write through any router, when its key may belong to another document. The answer must be the same.
    async fn repeat_sometimes(&mut self, command: &Write, first: &Written) -> Checked {
        let world = self.client.world.clone();
        if first.reply.n == 0 || !first.reply.write_errors.is_empty() || !world.chance(25) {
            return Ok(());
        }
        world.pause(world.pick(&[0, 100, 1_500])).await;
        self.client.node = world.pick(&world.members());
        let again = self.client.send(command).await;
        match again.repeats(first) {
            true => Ok(()),
            false => Err(format!("client {} was answered {first:?}, and then {again:?}", self.client.number)),
        }
    }

    /// Makes one attempt at a transaction. A statement without a change reads its key.
    ///
    /// What it only reads holds in its snapshot. What it writes holds at its commit, which fails if another write has come between.
    async fn transact(&mut self, statements: &[(Key, Option<Change>)]) -> Checked {
        self.client.txn += 1;
        let (number, invoked) = (self.client.txn, self.client.now());
        let mut at_commit: Vec<Fact> = Vec::new();
        for (at, &(key, change)) in statements.iter().enumerate() {
            let cx = self.client.transaction(number, at == 0);
            let answer = match change {
                None => self.find(cx, key).await.map(|found| found_in_snapshot(key, &found)),
                Some(change) => self.write_in_transaction(cx, self.stamped(key, change)).await,
            };
            let fact = match answer {
                Ok(fact) => fact?,
                Err(failure) => {
                    self.client.after_statement(failure).await;
                    return Ok(());
                }
            };
            let is_written = at_commit.iter().any(|earlier| earlier.writes(key));
            match fact {
                Fact::Taken(..) if is_written => {
                    return Err(format!("a transaction gets {fact:?} after {at_commit:?}"));
                }
                // The error has aborted the transaction.
                Fact::Taken(..) => {
                    self.note(key, invoked, vec![fact]);
                    return Ok(());
                }
                _ if is_written || fact.writes(key) => at_commit.push(fact),
                _ => self.note(key, invoked, vec![fact]),
            }
        }
        if self.client.world.chance(10) {
            self.client.abort(number).await;
        } else if let Ended::Committed = self.client.commit(number).await {
            self.note(statements[0].0, invoked, at_commit);
            self.client.world.history.lock().transactions += 1;
        }
        Ok(())
    }

    async fn write_in_transaction(
        &self,
        cx: OperationContext,
        write: KeyWrite,
    ) -> Result<Result<Fact, String>, CallFailure> {
        let Client { world, node, timeout_ms, .. } = &self.client;
        let command = WriteCommand::new(namespace(THINGS), vec![write.statement(world, self.field)]);
        let send = |router: Arc<Router>| -> BoxFuture<'static, _> {
            Box::pin(async move { router.write(&cx, command).await })
        };
        Ok(write.fact(&call_router(world, *node, *timeout_ms, send).await?, 0))
    }

    fn stamped(&self, key: Key, change: Change) -> KeyWrite {
        KeyWrite { key, change, stamp: self.client.now().cast_signed() }
    }

    /// Records the result of a plain read. No state explains two documents.
    pub(super) fn note_found(&self, key: Key, invoked: u64, found: &[Document]) {
        let facts = found.iter().map(|document| Fact::Read(key, list_items(document)));
        self.note(key, invoked, facts.chain(found.is_empty().then_some(Fact::Absent(key))).collect());
    }

    fn note(&self, key: Key, invoked: u64, facts: Vec<Fact>) {
        let operation = KeyOperation { invoked, answered: self.client.now(), follows: false, facts };
        self.records.add(&self.client.world, key, operation);
    }
}

fn found_in_snapshot(key: Key, found: &[Document]) -> Result<Fact, String> {
    match found {
        [] => Ok(Fact::Absent(key)),
        [document] => Ok(Fact::Read(key, list_items(document))),
        _ => Err(format!("a snapshot has the key {key} in {found:?}")),
    }
}
