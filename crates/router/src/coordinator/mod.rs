//! The coordinator: takes a client's command to the shards that it affects, and merges their replies.
//!
//! 1. The collection is looked up in this node's copy of the catalog. Before the coordinator reports that a
//!    collection does not exist, a linearizable read of the catalog confirms it.
//! 2. If the collection has one shard and its primary is on this node, the shard service executes the command at
//!    once. Otherwise the command is routed (`route`). It goes as a whole to the only shard, or is divided into one
//!    operation for each affected shard (`spread`). A single-document write without the shard key needs a search in all
//!    shards (`seek`).
//! 3. Reads of several shards are merged (`gather`). The rest of an aggregation runs here (`aggregate`). What does
//!    not fit into a batch waits in a cursor (`cursors`). A snapshot read sees all shards at one time (`read_times`), and
//!    so does a statement of a transaction (`transactions`). Both begin in `at_time`.
//! 4. If a shard has moved or was replaced, or a node does not answer, the operation starts again at step 1, until
//!    its deadline.
//!
//! Always holds: a write has an identity before its first attempt, because it may be sent twice.

pub(crate) mod advice;
pub(crate) mod aggregate;
mod at_time;
mod backup;
mod catalog_views;
pub(crate) mod changes;
mod chunk_read;
mod cursors;
mod explain;
mod gather;
mod get_more;
mod index_statistics;
mod ordered_insert;
mod own_transactions;
mod read_times;
mod route;
mod seek;
mod seek_many;
mod shard_statistics;
mod spread;
mod statistics;
mod tail;
mod together;
pub(crate) mod transactions;

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use base::{Code, Error, Namespace, Result};
use bson::{Bson, Document};
use catalog::CollectionRecord;
use document::DocBuf;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::cluster::Cluster;
use crate::cluster::collation::use_default;
use crate::cluster::resolve::{Place, places_of_read, sole_place};
use crate::cluster::retry::{is_refusal, is_stale};
use crate::command::buckets::is_buckets;
use crate::command::config_database::is_catalog_view;
use crate::command::{
    CollectionStats, CountCommand, CursorReply, DistinctCommand, ExplainCommand, FindAndModifyCommand,
    FindAndModifyReply, FindCommand, IndexRange, ReadMode, ScanCommand, ScanReply, Tailable, Verbosity,
    WriteCommand, WriteReply, WriteStatement,
};
use crate::context::read_time::ReadAt;
use crate::controller::Controller;
use crate::coordinator::gather::Gather;
use crate::peer::{Operation, OperationReply};
use crate::shard_client::ShardClient;
use crate::shard_client::unexpected;
use crate::shard_service::ShardService;
use cursors::{Cursor, Cursors, first_batch, scan_of};
use own_transactions::moves_document;
use read_times::ReadTimes;
use transactions::Transactions;

use crate::OperationContext;

/// The result of the first step of a find.
enum FindStart {
    /// All documents.
    Complete(Vec<DocBuf>),
    /// The shards to read from. Nothing was read.
    Divided(Arc<CollectionRecord>, Vec<Place>),
    /// The first batch of the only shard.
    Begun(Place, Box<ScanReply>),
    /// The read of a chunk. Nothing was read.
    Chunk(Box<Gather>),
    /// The name is that of a view. Nothing was read.
    View,
}

/// See the module's comment.
pub(crate) struct Coordinator {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    client: Arc<ShardClient>,
    controller: Arc<Controller>,
    /// The cursors of this node's clients.
    pub(crate) cursors: Arc<Cursors>,
    /// The highest ballot round that this node has used.
    ballots: AtomicU64,
    read_times: Arc<ReadTimes>,
    changes: Arc<changes::Parts>,
    /// The transactions of this node's clients.
    pub(crate) transactions: Transactions,
}

impl Coordinator {
    /// A coordinator without cursors.
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        shards: Arc<ShardService>,
        client: Arc<ShardClient>,
        controller: Arc<Controller>,
    ) -> Coordinator {
        let cursors = Arc::new(Cursors::new(Arc::clone(&cluster)));
        let read_times = Arc::new(ReadTimes::new(Arc::clone(&cluster)));
        let transactions =
            Transactions::new(cluster.clone(), client.clone(), read_times.clone(), cursors.clone());
        Coordinator {
            changes: changes::Parts::new(cluster.clone(), shards.clone()),
            cluster,
            shards,
            client,
            controller,
            cursors,
            ballots: AtomicU64::new(0),
            read_times,
            transactions,
        }
    }

    /// Forgets what is known of the shards of dropped collections.
    pub(crate) fn forget_dropped_shards(&self) {
        self.client.forget_dropped();
    }

    /// `insert`, `update` or `delete`. Creates the collection if it does not exist and a statement may insert. On
    /// return, the writes are fsynced on a majority.
    pub(crate) async fn write(&self, cx: &OperationContext, mut command: WriteCommand) -> Result<WriteReply> {
        let cx = &self.identified(cx);
        let mut tried = None;
        if let Some(place) = self.cluster.led(&command.namespace) {
            command.use_default_collation(&place.record);
            let outcome = self.shards.write_here(cx, Some(&place), &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
            tried = may_be_done(&outcome).then_some(place.record.id);
        }
        let create = command.statements.iter().any(WriteStatement::may_insert);
        let namespace = command.namespace.clone();
        let is_update = |statement: &WriteStatement| matches!(statement, WriteStatement::Update(_));
        let updates = command.statements.iter().any(is_update).then(|| command.clone());
        let reply = match self.route(cx, &namespace, create, tried, Operation::Write(command)).await? {
            OperationReply::Write(reply) => reply,
            other => return Err(unexpected(&other)),
        };
        match updates {
            Some(command) if reply.write_errors.iter().any(|(_, error)| moves_document(error)) => {
                self.write_with_moves(cx, &command, reply).boxed().await
            }
            _ => Ok(reply),
        }
    }

    /// `findAndModify`. On return, the change is fsynced on a majority.
    pub(crate) async fn find_and_modify(
        &self,
        cx: &OperationContext,
        mut command: FindAndModifyCommand,
    ) -> Result<FindAndModifyReply> {
        let cx = &self.identified(cx);
        let mut tried = None;
        if let Some(place) = self.cluster.led(&command.namespace) {
            let target = command.statement.target_mut();
            target.into_iter().for_each(|target| use_default(target, &place.record));
            let outcome = self.shards.find_and_modify_here(cx, Some(&place), &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
            tried = may_be_done(&outcome).then_some(place.record.id);
        }
        let create = command.statement.may_insert();
        let namespace = command.namespace.clone();
        let operation = Operation::FindAndModify(command.clone());
        match self.route(cx, &namespace, create, tried, operation).await {
            Ok(OperationReply::FindAndModify(reply)) => Ok(reply),
            Ok(other) => Err(unexpected(&other)),
            Err(error) if moves_document(&error) => {
                self.find_and_modify_with_move(cx, &command).boxed().await
            }
            Err(error) => Err(error),
        }
    }

    /// `find`. A collection that does not exist has no documents. The future is on the heap and belongs to one kind of find, so
    /// that the common one stays small.
    pub(crate) fn find<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: FindCommand,
    ) -> BoxFuture<'a, Result<CursorReply>> {
        if is_catalog_view(&command.namespace) {
            return Box::pin(self.find_config(cx, command));
        }
        if let Some(Tailable { waits }) = command.tailable {
            return Box::pin(self.find_tailable(cx, command, waits));
        }
        let (size, batch_size) = (first_batch(command.batch_size), command.batch_size);
        let (mut scan, single_batch) = scan_of(command, &size);
        Box::pin(async move {
            let start = self.begin_find(cx, &mut scan).await?;
            let full_name = scan.namespace.full_name();
            let mut gather = match start {
                FindStart::Complete(batch) => return self.reply(cx, full_name, None, batch),
                FindStart::Divided(record, places) => {
                    Box::new(Gather::new(&self.client, cx, &record, places, scan))
                }
                FindStart::Begun(place, reply) => {
                    Box::new(Gather::after_first_batch(&self.client, cx, place, scan, *reply))
                }
                FindStart::Chunk(gather) => gather,
                FindStart::View => {
                    let ScanCommand { namespace, read, .. } = scan;
                    let command = FindCommand { namespace, read, batch_size, single_batch, tailable: None };
                    return self.find_in_view(cx, command).boxed().await;
                }
            };
            let mut batch = Vec::new();
            let more = gather.fill(cx, &size, &mut batch).boxed().await?;
            let cursor = (more && !single_batch).then_some(Cursor::Find(gather));
            self.reply(cx, full_name, cursor, batch)
        })
    }

    /// Finds the shards that may have matching documents. If there is only one and it is led here, reads its first
    /// batch. Gives the scan the collection's default collation.
    async fn begin_find(&self, cx: &OperationContext, scan: &mut ScanCommand) -> Result<FindStart> {
        let Some(record) = self.cluster.collection_for(cx, &scan.namespace).await? else {
            if self.cluster.catalog_for(cx).view(&scan.namespace).is_some() || is_buckets(&scan.namespace) {
                return Ok(FindStart::View);
            }
            // An invalid command fails whether or not the collection exists.
            self.shards.scan_here(cx, None, scan).boxed().await?;
            return Ok(FindStart::Complete(Vec::new()));
        };
        use_default(&mut scan.read, &record);
        let IndexRange { min, max } = &scan.read.index_range;
        if (min.is_some() || max.is_some())
            && let Some(chunk) = self.begin_chunk(cx, &record, scan)?
        {
            return Ok(chunk);
        }
        let place = match sole_place(&record) {
            Some(place) => place,
            None => {
                let mut places = places_of_read(&record, &scan.read)?;
                match places.len() {
                    1 => places.remove(0),
                    _ => return Ok(FindStart::Divided(record, places)),
                }
            }
        };
        if cx.reads.mode == ReadMode::Primary && self.cluster.leads(&place) {
            let outcome = self.shards.scan_here(cx, Some(&place), scan).await;
            if !has_moved(&outcome) {
                let reply = outcome?;
                return Ok(match reply.is_done && !gather::exceed_batch(&reply.documents) {
                    true => FindStart::Complete(reply.documents),
                    false => FindStart::Begun(place, Box::new(reply)),
                });
            }
        }
        Ok(FindStart::Divided(record, vec![place]))
    }

    /// `count`. Without a filter, it reads one key for each shard, however large the collection is.
    pub(crate) async fn count(&self, cx: &OperationContext, mut command: CountCommand) -> Result<u64> {
        if is_catalog_view(&command.namespace) {
            return self.count_config(cx, &command).await;
        }
        if let Some(place) = self.led_for_read(cx, &command.namespace) {
            use_default(&mut command.read, &place.record);
            let outcome = self.shards.count_here(cx, Some(&place), &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
        }
        let namespace = command.namespace.clone();
        match self.route(cx, &namespace, false, None, Operation::Count(command.clone())).await {
            Ok(OperationReply::Count(reply)) => Ok(reply),
            Ok(other) => Err(unexpected(&other)),
            Err(error) if is_view(&error) || is_buckets(&namespace) => {
                self.count_in_view(cx, command).boxed().await
            }
            Err(error) => Err(error),
        }
    }

    /// `distinct`, in BSON order. Fails with 17217 if the values exceed the size of a document.
    pub(crate) async fn distinct(
        &self,
        cx: &OperationContext,
        mut command: DistinctCommand,
    ) -> Result<Vec<Bson>> {
        if is_catalog_view(&command.namespace) {
            return self.distinct_config(cx, &command).await;
        }
        if let Some(place) = self.led_for_read(cx, &command.namespace) {
            use_default(&mut command.read, &place.record);
            let outcome = self.shards.distinct_here(cx, Some(&place), &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
        }
        let namespace = command.namespace.clone();
        match self.route(cx, &namespace, false, None, Operation::Distinct(command.clone())).await {
            Ok(OperationReply::Values(reply)) => Ok(reply),
            Ok(other) => Err(unexpected(&other)),
            Err(error) if is_view(&error) || is_buckets(&namespace) => {
                self.distinct_in_view(cx, command).boxed().await
            }
            Err(error) => Err(error),
        }
    }

    /// `explain`. The reply does not contain the command itself, which the caller adds.
    pub(crate) async fn explain(
        &self,
        cx: &OperationContext,
        command: ExplainCommand,
        verbosity: Verbosity,
    ) -> Result<Document> {
        if let ExplainCommand::Aggregate(aggregate) = &command
            && let Some(explained) = self.explain_without_shards(aggregate).boxed().await?
        {
            return Ok(explained);
        }
        let namespace = command.namespace().clone();
        let command = command.for_version(self.cluster.version());
        let explained =
            self.routed_document(cx, namespace, Operation::Explain(command.clone(), verbosity)).await;
        match explained {
            Err(error) if is_view(&error) => self.explain_view(cx, command, verbosity).await,
            Ok(mut explanation) => {
                if let Some(index) = self.suggest_index(cx, &command, &explanation).await {
                    explanation.insert("suggestedIndex", index);
                }
                Ok(explanation)
            }
            other => other,
        }
    }

    /// `validate`: reads every document and every index entry. Fails with `NamespaceNotFound` (26).
    pub(crate) async fn validate(&self, cx: &OperationContext, namespace: Namespace) -> Result<Document> {
        self.routed_document(cx, namespace.clone(), Operation::Validate(namespace)).await
    }

    /// See [`crate::WriteBackend::await_copies`].
    pub(crate) async fn await_copies(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        copies: usize,
    ) -> Result<()> {
        self.route(cx, namespace, false, None, Operation::AwaitCopies(copies)).await.map(drop)
    }

    /// `collStats`. All values are zero if the collection does not exist.
    pub(crate) async fn collection_stats(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
    ) -> Result<CollectionStats> {
        let operation = Operation::CollectionStats(namespace.clone());
        match self.route(cx, &namespace, false, None, operation).await? {
            OperationReply::CollectionStats(stats) => Ok(stats),
            other => Err(unexpected(&other)),
        }
    }

    /// Like `Cluster::led`, but only for reads of the current state that must go to the primary.
    fn led_for_read(&self, cx: &OperationContext, namespace: &Namespace) -> Option<Place> {
        let is_current = matches!(cx.at, ReadAt::Now);
        (is_current && cx.reads.mode == ReadMode::Primary).then(|| self.cluster.led(namespace)).flatten()
    }

    async fn routed_document(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        operation: Operation,
    ) -> Result<Document> {
        match self.route(cx, &namespace, false, None, operation).await? {
            OperationReply::Document(document) => Ok(document),
            other => Err(unexpected(&other)),
        }
    }

    /// The context with an identity for a write, unless the client has identified it. Then the write ends an older
    /// transaction of its session.
    fn identified(&self, cx: &OperationContext) -> OperationContext {
        let mut cx = cx.clone();
        match cx.session.zip(cx.txn_number) {
            Some((session, number)) => self.transactions.supersede(session, number),
            None => cx.identity = Some(self.cluster.next_request()),
        }
        cx
    }
}

/// Whether an operation was refused because its collection is a view.
fn is_view(error: &Error) -> bool {
    error.code == Code::COMMAND_NOT_SUPPORTED_ON_VIEW
}

/// Whether the shard's primary is elsewhere or is about to change.
fn has_moved<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(is_stale)
}

/// Whether a write may have been executed although it failed.
fn may_be_done<T>(outcome: &Result<T>) -> bool {
    !outcome.as_ref().is_err_and(is_refusal)
}
