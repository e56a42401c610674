//! A client that writes its own documents, and searches those of all clients: at once after a write, with slow cursors, in
//! snapshots and in transactions.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::{Code, Timestamp};
use bson::{Bson, Document, doc};
use document::DocBuf;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use router::command::{
    AggregateCommand, GetMoreCommand, ReadMode, ReadPreference, ReadSpec, WriteCommand, WriteReply,
    WriteStatement,
};
use router::read_time::ReadAt;
use router::{CursorBackend, ExecutionBackend, OperationContext, ReadBackend, Router, WriteBackend};

use super::model::{COMMON_WORD, Change, Model, Possible, Query, Scan, Version, exactly};
use crate::cluster::client::{Client, THINGS, Write, delete_statement, encode, namespace, update_statement};
use crate::cluster::cursors::has_lost_view;
use crate::cluster::transactions::Ended;
use crate::rpc::{CallFailure, call_router};

const WORDS: [&str; 8] = ["red", "green", "blue", "round", "flat", "old", "new", "heavy"];
/// Most documents of a client.
const OWN_MAX: usize = 8;
const BATCH: u64 = 60;
/// The timeout of a read that pauses between its batches, in milliseconds.
const SLOW_TIMEOUT_MS: u64 = 60_000;

pub(super) struct SearchClient<'m> {
    pub(super) client: Client,
    pub(super) model: &'m Mutex<Model>,
    /// Whether there is an index for `$search`.
    pub(super) has_text: bool,
    /// The `_id`s of its documents. None is used again after its deletion.
    pub(super) own: Vec<String>,
}

impl SearchClient<'_> {
    /// Runs random operations until the faults are over, and at least a few.
    pub(super) async fn run(mut self) {
        let world = self.client.world.clone();
        self.insert(OWN_MAX / 2).await;
        for done in 0.. {
            if done >= world.options.operations && !world.is_faulting.load(Ordering::SeqCst) {
                return;
            }
            world.pause(self.client.pause_ms.max(100)).await;
            match world.choose(12) {
                0..=3 => self.write_and_search().await,
                4..=7 => drop(self.transact().await),
                8 => drop(self.search_snapshot().await),
                9 => drop(self.search(&self.long_query(), 1_000).await),
                _ => drop(self.search(&self.query(&[]), 0).await),
            }
            world.history.lock().answered += 1;
        }
    }

    pub(super) async fn insert(&mut self, count: usize) {
        let changes = Vec::from_iter((0..count).map(|_| self.insertion()));
        self.write(&changes).await;
    }

    /// Searches all documents in each index, until there are answers.
    pub(super) async fn search_everything(&mut self) {
        for query in [self.everything(), self.all_points()] {
            while self.search(&query, 0).await.is_none() {}
        }
    }

    async fn write_and_search(&mut self) {
        let changes = self.changes(1);
        self.write(&changes).await;
        self.search_after(&changes).await;
    }

    /// Searches for what was just acknowledged, possibly through a node that has not heard of it.
    async fn search_after(&mut self, changes: &[Change]) -> Option<()> {
        self.client.node = self.client.world.pick(&self.client.world.members());
        self.search(&self.query(changes), 0).await
    }

    /// `None` if there is no answer, as in the functions below.
    async fn search(&mut self, query: &Query, pause_ms: u64) -> Option<()> {
        let invoked = self.client.now();
        let (rows, _) = self.aggregate(OperationContext::default(), query.pipeline(), pause_ms).await?;
        self.check(query, &rows, Ok(self.model.lock().since(invoked)));
        Some(())
    }

    /// Reads a snapshot, and searches it after the segments have moved on.
    async fn search_snapshot(&mut self) -> Option<()> {
        let at = |time| OperationContext { at: ReadAt::Snapshot(time), ..OperationContext::default() };
        let (all, time) = self.aggregate(at(None), Vec::new(), 0).await?;
        self.write_and_search().await;
        let mode =
            self.client.world.pick(&[ReadMode::Primary, ReadMode::Nearest, ReadMode::SecondaryPreferred]);
        let cx = OperationContext { reads: ReadPreference { mode, ..ReadPreference::default() }, ..at(time) };
        let query = if self.client.world.chance(50) { self.long_query() } else { self.query(&[]) };
        let (rows, _) = self.aggregate(cx, query.pipeline(), 100).await?;
        self.check(&query, &rows, exactly(&all));
        Some(())
    }

    /// Writes and searches in a transaction. Afterwards, a search must see all of its writes or none.
    async fn transact(&mut self) -> Option<()> {
        self.client.txn += 1;
        let (number, changes) = (self.client.txn, self.changes(4));
        if self.run_statements(number, &changes).await.is_none() || self.client.world.chance(10) {
            self.client.abort(number).await;
        } else {
            self.model.lock().send(&changes);
            match self.client.commit(number).await {
                Ended::Committed => {
                    self.acknowledge(&changes);
                    self.client.world.history.lock().transactions += 1;
                }
                Ended::Aborted => self.model.lock().settle(&changes, None),
            }
        }
        self.search_after(&changes).await
    }

    async fn run_statements(&mut self, number: i64, changes: &[Change]) -> Option<()> {
        let world = self.client.world.clone();
        for change in changes.chunks(1) {
            let (cx, command) = (self.statement_context(number), self.command(change));
            let write = |router: Arc<Router>| -> BoxFuture<'static, _> {
                Box::pin(async move { router.write(&cx, command).await })
            };
            match call_router(&world, self.client.node, self.client.timeout_ms, write).await {
                Ok(reply) => self.expect_all(&reply, change),
                Err(failure) => {
                    self.client.after_statement(failure).await;
                    return None;
                }
            }
            if world.chance(25) {
                let (query, cx) = (self.query(changes), self.statement_context(number));
                let (rows, _) = self.aggregate(cx, query.pipeline(), 0).await?;
                let cx = self.statement_context(number);
                let (all, _) = self.aggregate(cx, Vec::new(), 0).await?;
                self.check(&query, &rows, exactly(&all));
            }
        }
        Some(())
    }

    fn statement_context(&mut self, number: i64) -> OperationContext {
        self.client.transaction(number, self.client.begun != number)
    }

    async fn write(&mut self, changes: &[Change]) {
        self.model.lock().send(changes);
        let written = self.client.write(Write::Write(self.command(changes))).await;
        self.expect_all(&written.reply, changes);
        self.acknowledge(changes);
    }

    fn command(&self, changes: &[Change]) -> WriteCommand {
        let statements = changes.iter().map(|(id, version)| match version {
            None => delete_statement(doc! { "_id": id }),
            Some(Version { text, at, .. }) if self.own.contains(id) => update_statement(
                doc! { "_id": id },
                doc! { "$set": { "text": text, "at": at.as_slice() } },
                false,
            ),
            Some(version) => WriteStatement::Insert(encode(&version.to_document(id))),
        });
        WriteCommand { ordered: false, ..WriteCommand::new(namespace(THINGS), statements.collect()) }
    }

    fn expect_all(&self, reply: &WriteReply, changes: &[Change]) {
        if reply.n != changes.len() as u64 || !reply.write_errors.is_empty() {
            self.client.world.violation(format!("{changes:?} was answered {reply:?}"));
        }
    }

    fn acknowledge(&mut self, changes: &[Change]) {
        self.model.lock().settle(changes, Some(self.client.now()));
        for (id, version) in changes {
            self.own.retain(|own| own != id);
            self.own.extend(version.as_ref().map(|_| id.clone()));
        }
    }

    /// All rows of a pipeline, and the time of their snapshot.
    async fn aggregate(
        &mut self,
        cx: OperationContext,
        pipeline: Vec<Bson>,
        pause_ms: u64,
    ) -> Option<(Vec<Document>, Option<Timestamp>)> {
        let Client { world, node, number, timeout_ms, .. } = &self.client;
        let (at, shared) = (cx.at.clone(), world.clone());
        let time = if let ReadAt::Snapshot(time) = at { time } else { None };
        let first = pipeline.first().map(Bson::to_string).unwrap_or_default();
        world.trace(&format!("client {number} aggregates [{first}] at {at:?} through {node}"));
        let read = |router: Arc<Router>| -> BoxFuture<'static, _> {
            time.into_iter().for_each(|time| router.observe_cluster_time(time));
            Box::pin(async move {
                let batch_size = Some(BATCH);
                let command = AggregateCommand {
                    namespace: namespace(THINGS),
                    pipeline,
                    read: ReadSpec::default(),
                    batch_size,
                };
                let mut reply = router.aggregate(&cx, command).await?;
                let (mut rows, time) = (std::mem::take(&mut reply.batch), reply.read_time);
                // As from a driver, a `getMore` has no read concern of its own.
                let cx = if matches!(cx.at, ReadAt::Snapshot(_)) { OperationContext::default() } else { cx };
                while let Some(cursor) = reply.cursor {
                    shared.pause(pause_ms).await;
                    reply = router
                        .get_more(&cx, GetMoreCommand { cursor, namespace: reply.namespace, batch_size })
                        .await?;
                    rows.append(&mut reply.batch);
                }
                Ok((rows.iter().map(DocBuf::to_document).collect(), time))
            })
        };
        let timeout_ms = if pause_ms > 0 { SLOW_TIMEOUT_MS } else { *timeout_ms };
        let failure = match call_router(world, *node, timeout_ms, read).await {
            Ok(answer) => return Some(answer),
            Err(failure) => failure,
        };
        world.trace(&format!("client {number} gets no rows: {failure:?}"));
        let code = if let CallFailure::Refused(error) = &failure { Some(error.code) } else { None };
        match (at, code) {
            // A plain read of a snapshot fails in the same ways (`snapshots`, `cursors`).
            (ReadAt::Snapshot(_), Some(Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD))
            | (ReadAt::Snapshot(Some(_)), Some(Code::INVALID_OPTIONS))
            | (_, Some(Code::CURSOR_NOT_FOUND)) => {}
            // A long search reads a snapshot, which a replica does not take along when it moves.
            (ReadAt::Now, _) if matches!(&failure, CallFailure::Refused(error) if has_lost_view(error)) => {}
            (ReadAt::Transaction(_), _) => self.client.after_statement(failure).await,
            _ => self.client.wait_after(&failure).await,
        }
        None
    }

    fn check(&self, query: &Query, rows: &[Document], possible: Result<Possible, String>) {
        let Client { world, number, .. } = &self.client;
        world.trace(&format!("client {number} has {} rows for {query:?}", rows.len()));
        world.history.lock().searches += 1;
        if let Err(what) = possible.and_then(|possible| query.check(rows, &possible)) {
            world.violation(format!("client {number} searches {query:?}, and {what}"));
        }
    }

    /// Changes of up to so many different documents.
    fn changes(&mut self, count_max: u64) -> Vec<Change> {
        let world = self.client.world.clone();
        let mut changes = Vec::<Change>::new();
        for _ in 0..=world.choose(count_max) {
            match self.own.get(world.choose(OWN_MAX as u64) as usize) {
                Some(id) if changes.iter().any(|(changed, _)| changed == id) => {}
                Some(id) => changes.push((id.clone(), world.chance(80).then(|| self.version()))),
                None => changes.push(self.insertion()),
            }
        }
        changes
    }

    fn insertion(&mut self) -> Change {
        (self.client.new_name("thing"), Some(self.version()))
    }

    /// Its first word is in no other version.
    fn version(&self) -> Version {
        let world = &self.client.world;
        let mut words = vec![format!("w{:016x}", world.choose(u64::MAX)), COMMON_WORD.to_owned()];
        words.extend(self.words(5));
        Version { owner: self.client.number.into(), text: words.join(" "), at: self.point() }
    }

    fn words(&self, count_max: u64) -> Vec<String> {
        (0..=self.client.world.choose(count_max)).map(|_| self.client.world.pick(&WORDS).to_owned()).collect()
    }

    fn point(&self) -> [i32; 2] {
        [(); 2].map(|()| self.client.world.choose(100) as i32)
    }

    /// A random search, mostly for the last version among these changes.
    fn query(&self, changes: &[Change]) -> Query {
        let (world, owner) = (&self.client.world, i32::from(self.client.number));
        if self.scans() {
            let scans =
                [Scan::Listed, Scan::Grouped, Scan::Owned { owner }, Scan::Counted { owner }, Scan::Leftmost];
            return Query::Scan(world.pick(&scans));
        }
        let version = changes.iter().rev().find_map(|(_, version)| version.as_ref());
        let word = version.and_then(|version| version.text.split(' ').next()).map(str::to_owned);
        match (self.has_text.then(|| world.choose(8)), word) {
            (Some(0), _) => Query::Count { owner },
            (Some(1), Some(word)) => Query::Words(vec![word]),
            (Some(2..=3), Some(word)) => Query::Misspelled(word),
            (Some(1..=4), _) => Query::Words(self.words(2)),
            _ => Query::Near {
                at: version.map_or_else(|| self.point(), |version| version.at),
                owner: world.chance(40).then_some(owner),
                limit: world.pick(&[1, 5, 40]),
            },
        }
    }

    /// Whether the next query is a scan.
    fn scans(&self) -> bool {
        self.client.world.options.has_columns() && self.client.world.chance(40)
    }

    /// A query with several batches.
    fn long_query(&self) -> Query {
        if self.scans() { Query::Scan(Scan::Listed) } else { self.everything() }
    }

    fn everything(&self) -> Query {
        if self.has_text { Query::Words(vec![COMMON_WORD.to_owned()]) } else { self.all_points() }
    }

    fn all_points(&self) -> Query {
        Query::Near { at: self.point(), owner: None, limit: 200 }
    }
}
