//! `insert`, `update`, `delete` and `findAndModify`.
//!
//! 1. Each attempt looks up the collection, and gets a schedule (`route::writes`).
//! 2. The command goes to one shard as a whole, or is divided (`statements`, `ordered`). A single-document write without the shard key
//!    needs a search in all shards (`seek`), unless a placement key names its shard (`placement_key`).
//!    Writes that want the same documents are coordinated by one node (`queued`).
//! 3. If a shard has moved or was replaced, or a node does not answer, the write starts again, until its deadline. An ordered command with
//!    statements for many documents continues where it has stopped (`finished`).
//! 4. A statement that turns out to change the shard of its document is repeated as a transaction (`moves`).
//!
//! If this node leads the only shard, there is nothing to choose, and the first attempt goes straight to the shard service.
//!
//! Always holds: all attempts at a write have the same identity, and only one collection executes them (`former_names`). In a transaction, only the last attempt has an effect.

mod reply;
mod finished;
mod former_names;
mod generated_ids;
mod seek;
mod duplicates;
mod placement_key;
mod statements;
mod ordered;
mod moves;
mod queued;

use std::sync::Arc;

use base::{Error, Namespace, Result};
use catalog::CollectionRecord;
use cluster::collation::use_default;
use cluster::command::{FindAndModifyCommand, FindAndModifyReply, WriteCommand, WriteReply, WriteStatement};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{Attempt, Retries, has_moved, is_refusal, unavailable};
use cluster::{Cluster, OperationContext};
use controller::Definitions;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use query::series::with_sorted_source;
use replica::bugs::Bug;
use shard::client::unexpected;

use self::finished::FinishedStatements;
use self::former_names::dropped_meanwhile;
use self::generated_ids::GeneratedIds;
use self::moves::{MoveLocks, moves_document};
use self::ordered::OrderedWrite;
use self::reply::{UncountedWrites, sort_results, write_reply};
use self::seek::{Queueing, Seeker};
use self::statements::Sender;
use crate::dispatch::Dispatcher;
use crate::route::writes::{Destination, Destinations, Schedule, WriteRoute, may_move, schedule};
use crate::transactions::dependencies::depends_only_on_writes;
use crate::transactions::{Chosen, Repeats, Transactions};

/// Executes the writes of this node's clients, and those of `$merge` and `$out`.
pub struct Writes {
    cluster: Arc<Cluster>,
    dispatcher: Arc<Dispatcher>,
    definitions: Arc<Definitions>,
    transactions: Arc<Transactions>,
    seeker: Seeker,
    move_locks: MoveLocks,
}

impl Writes {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        dispatcher: &Arc<Dispatcher>,
        definitions: &Arc<Definitions>,
        transactions: &Arc<Transactions>,
    ) -> Writes {
        Writes {
            cluster: Arc::clone(cluster),
            dispatcher: Arc::clone(dispatcher),
            definitions: Arc::clone(definitions),
            transactions: Arc::clone(transactions),
            seeker: Seeker::new(cluster, dispatcher, transactions),
            move_locks: MoveLocks::default(),
        }
    }

    /// `insert`, `update` or `delete`. Creates the collection if it does not exist and a statement may insert. On
    /// return, the writes are fsynced on a majority.
    pub async fn write(&self, cx: &OperationContext, mut command: WriteCommand) -> Result<WriteReply> {
        self.check_filter_room(cx, &command.statements)?;
        let cx = &self.identified(cx, command.statements.len());
        let mut tried = None;
        if let Some(shard_ref) = self.led(cx, &command.namespace) {
            command.use_default_collation(&shard_ref.record);
            let targets = command.statements.iter_mut().filter_map(WriteStatement::target_mut);
            self.dispatcher.order_ties(targets, &shard_ref.record);
            sort_sources(cx, &mut command, &shard_ref.record);
            let first = command.statements.first().and_then(WriteStatement::target);
            self.cluster.work.count(&shard_ref.record, first, command.statements.len());
            let outcome = self.dispatcher.local().write(cx, &shard_ref, &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
            tried = may_be_done(&outcome).then_some(shard_ref.record);
        }
        self.cluster.ids.assign_upsert_ids(&mut command.statements);
        let create = command.statements.iter().any(WriteStatement::may_insert);
        let namespace = command.namespace.clone();
        let write = Operation::Write(command);
        let reply = write_reply(self.execute(cx, &namespace, create, &mut tried, &write).await?)?;
        match (write, tried) {
            (Operation::Write(command), Some(record))
                if reply.write_errors.iter().any(|(_, error)| moves_document(error)) =>
            {
                self.write_with_moves(cx, &record, &command, reply).boxed().await
            }
            _ => Ok(reply),
        }
    }

    /// `findAndModify`. On return, the change is fsynced on a majority.
    pub async fn find_and_modify(
        &self,
        cx: &OperationContext,
        mut command: FindAndModifyCommand,
    ) -> Result<FindAndModifyReply> {
        self.check_filter_room(cx, std::slice::from_ref(&command.statement))?;
        let cx = &self.identified(cx, 1);
        let mut tried = None;
        if let Some(shard_ref) = self.led(cx, &command.namespace) {
            let target = command.statement.target_mut();
            target.into_iter().for_each(|target| use_default(target, &shard_ref.record));
            self.dispatcher.order_ties(command.statement.target_mut(), &shard_ref.record);
            self.cluster.work.count(&shard_ref.record, command.statement.target(), 1);
            let outcome = self.dispatcher.local().find_and_modify(cx, &shard_ref, &command).await;
            if !has_moved(&outcome) {
                return outcome;
            }
            tried = may_be_done(&outcome).then_some(shard_ref.record);
        }
        let create = command.statement.may_insert();
        let namespace = command.namespace.clone();
        let operation = Operation::FindAndModify(command);
        let outcome = self.execute(cx, &namespace, create, &mut tried, &operation).await;
        match (outcome, tried, operation) {
            (Ok(OperationReply::FindAndModify(reply)), ..) => Ok(reply),
            (Ok(other), ..) => Err(unexpected(&other)),
            (Err(error), Some(record), Operation::FindAndModify(command)) if moves_document(&error) => {
                self.find_and_modify_with_move(cx, &record, &command).boxed().await
            }
            (Err(error), ..) => Err(error),
        }
    }

    /// `insert`, `update` or `delete` in a transaction.
    pub async fn write_in_transaction(
        &self,
        cx: &OperationContext,
        mut command: WriteCommand,
    ) -> Result<WriteReply> {
        self.cluster.ids.assign_upsert_ids(&mut command.statements);
        let create = command.statements.iter().any(WriteStatement::may_insert);
        let (namespace, is_tolerant) = (command.namespace.clone(), command.tolerance.is_some());
        let write = Operation::Write(command);
        match (self.execute_in_transaction(cx, &namespace, create, &write).await?, &write) {
            ((chosen, OperationReply::Write(reply)), Operation::Write(command)) => {
                // An error of one statement aborts the transaction.
                if reply.write_errors.is_empty() || is_tolerant {
                    self.transactions
                        .complete(chosen, depends_only_on_writes(&self.cluster, command, &reply));
                }
                Ok(reply)
            }
            ((_, other), _) => Err(unexpected(&other)),
        }
    }

    /// `findAndModify` in a transaction.
    pub async fn find_and_modify_in_transaction(
        &self,
        cx: &OperationContext,
        command: FindAndModifyCommand,
    ) -> Result<FindAndModifyReply> {
        let create = command.statement.may_insert();
        let namespace = command.namespace.clone();
        match self.execute_in_transaction(cx, &namespace, create, &Operation::FindAndModify(command)).await? {
            (chosen, OperationReply::FindAndModify(reply)) => {
                self.transactions.complete(chosen, false);
                Ok(reply)
            }
            (_, other) => Err(unexpected(&other)),
        }
    }

    /// See `router::WriteBackend::await_copies`.
    pub async fn await_copies(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        copies: usize,
    ) -> Result<()> {
        self.dispatcher.broadcast(cx, namespace, Operation::AwaitCopies(copies)).await.map(drop)
    }

    async fn execute_in_transaction(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        create: bool,
        operation: &Operation,
    ) -> Result<(Chosen, OperationReply)> {
        self.check_filter_room(cx, operation.statements())?;
        let count_conflict = |error: &Error| self.transactions.count_conflict(error);
        let execute = |cx| async move {
            self.execute(&cx, namespace, create, &mut None, operation).await.inspect_err(count_conflict)
        };
        let (chosen, reply) = self
            .transactions
            .run_at_time(cx, namespace, (Repeats::default(), Some(operation)), execute)
            .await?;
        self.insert_moved(&chosen, namespace).await.inspect_err(count_conflict)?;
        self.transactions.between_statements(&chosen).await?;
        Ok((chosen, reply))
    }

    #[inline]
    fn check_filter_room(&self, cx: &OperationContext, statements: &[WriteStatement]) -> Result<()> {
        let mut targets = statements.iter().filter_map(WriteStatement::target);
        targets.try_for_each(|target| self.cluster.contexts.check_filter_room(cx, target))
    }

    /// The only shard of a collection, if this node leads it and the write may go there at once.
    #[inline]
    fn led(&self, cx: &OperationContext, namespace: &Namespace) -> Option<ShardRef> {
        let led = self.cluster.replicas.led(namespace);
        led.filter(|shard_ref| {
            former_names::is_clear(&self.cluster, cx, namespace, Some(shard_ref.record.id))
        })
    }

    /// The context with an identity for a write, unless the client has identified it. Then the write ends an older
    /// transaction of its session.
    fn identified(&self, cx: &OperationContext, statements: usize) -> OperationContext {
        let mut cx = cx.clone();
        match cx.session.zip(cx.txn_number) {
            Some((session, number)) => self.transactions.supersede(session, number),
            // One attempt at a longer command may send a statement twice.
            None => {
                (cx.identity, cx.is_first_attempt) = (Some(self.cluster.ids.next_request()), statements == 1)
            }
        }
        cx
    }

    /// Attempts a write until it succeeds. Creates the collection if it does not exist and `create` is set. `tried` is the collection as
    /// it was when the write may first have been executed, before this call or in it. The write goes to no other collection.
    fn execute<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        create: bool,
        tried: &'a mut Option<Arc<CollectionRecord>>,
        write: &'a Operation,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        let mut own = cx.clone();
        own.identity.get_or_insert_with(|| self.cluster.ids.next_request());
        own.is_first_attempt &= tried.is_none();
        let finished = FinishedStatements::of(cx, write);
        let attempts = WriteAttempts {
            writes: self,
            cx: own,
            namespace,
            create,
            tried,
            write,
            finished,
            generated_ids: GeneratedIds::default(),
        };
        Box::pin(
            Retries::of_write()
                .run(&self.cluster.catalog, cx, attempts)
                .map_err(move |error| unavailable(namespace, error)),
        )
    }

    /// One attempt at a write whose collation is filled in.
    async fn attempt(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        write: Operation,
        (tried, queueing): (Option<&CollectionRecord>, Queueing),
    ) -> Result<OperationReply> {
        match schedule(record, &write, cx.at.writes().is_some())? {
            WriteRoute::Whole(Destination::One(shard)) => self.dispatcher.call_shard(cx, &shard, write).await,
            WriteRoute::Whole(Destination::Several(request)) => {
                if let Some(reply) =
                    placement_key::find_and_modify(&self.dispatcher, cx, &request, &write).boxed().await?
                {
                    return Ok(reply);
                }
                self.seeker.seek(cx, request, &write, queueing).boxed().await
            }
            WriteRoute::Divided(schedule, destinations) => {
                self.divide(cx, schedule, destinations, (tried, queueing), None).await
            }
        }
    }

    /// One attempt at the statements that earlier attempts have left.
    async fn attempt_rest(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        write: Operation,
        tried: Option<&CollectionRecord>,
        finished: &FinishedStatements,
    ) -> Result<OperationReply> {
        let positions = finished.count()..write.statements().len();
        // The whole command decides the schedule, on which all attempts must agree.
        match (schedule(record, &write, false)?, &write) {
            (WriteRoute::Divided(schedule, all), _) => {
                let rest = Destinations { positions, ..all };
                finished.complete(
                    self.divide(cx, schedule, rest, (tried, Queueing::Never), Some(finished)).await,
                    &[],
                )
            }
            (WriteRoute::Whole(Destination::One(shard)), Operation::Write(command)) => {
                let positions = Vec::from_iter(positions);
                let rest = Operation::Write(command.part(&positions));
                finished.complete(self.dispatcher.call_shard(cx, &shard, rest).await, &positions)
            }
            _ => unreachable!("a findAndModify has one statement"),
        }
    }

    /// One attempt at a command whose statements have destinations of their own.
    async fn divide(
        &self,
        cx: &OperationContext,
        schedule: Schedule,
        destinations: Destinations<'_>,
        (tried, queueing): (Option<&CollectionRecord>, Queueing),
        finished: Option<&FinishedStatements>,
    ) -> Result<OperationReply> {
        let Writes { dispatcher, transactions, seeker, .. } = self;
        let Destinations { record, command, .. } = destinations;
        let (uncounted, mut reply) = (&UncountedWrites::default(), WriteReply::default());
        let sender = Sender { dispatcher, seeker, cx, command, tried, finished, uncounted, queueing };
        dispatcher.note_inserts(record, &command.statements);
        let done = match schedule {
            Schedule::InOrder if cx.at.writes().is_some() && may_move(record, &command.statements) => {
                self.run_with_moves(sender, destinations, &mut reply).boxed().await
            }
            Schedule::InOrder => sender.run_in_order(destinations, &mut reply).await,
            Schedule::AtOnce => sender.run_at_once(destinations, &mut reply).boxed().await,
            Schedule::Batches => {
                OrderedWrite { transactions, sender, routed: record }
                    .execute(destinations.positions.start, &mut reply)
                    .boxed()
                    .await
            }
        };
        done.map_err(|error| uncounted.failure(error, &reply))?;
        sort_results(&mut reply);
        Ok(OperationReply::Write(reply))
    }
}

/// What the attempts at a write share. See [`Writes::execute`].
struct WriteAttempts<'a> {
    writes: &'a Writes,
    cx: OperationContext,
    namespace: &'a Namespace,
    create: bool,
    tried: &'a mut Option<Arc<CollectionRecord>>,
    write: &'a Operation,
    finished: Option<Box<FinishedStatements>>,
    generated_ids: GeneratedIds,
}

impl Attempt for WriteAttempts<'_> {
    type Output = OperationReply;

    async fn attempt(&mut self) -> Result<OperationReply> {
        let WriteAttempts { writes, ref cx, namespace, create, .. } = *self;
        let tried = self.tried.as_deref();
        let (cluster, in_transaction) = (&writes.cluster, cx.at.writes().is_some());
        if create && in_transaction {
            cluster.names.check_not_gone(cx, namespace).boxed().await?;
        }
        if create && cluster.catalog.copy().find(namespace).is_none() {
            // A retry that is refused must not create the collection.
            former_names::check(cluster, cx, namespace, None).await?;
        }
        let record = match create && tried.is_none() {
            true => Some(
                cluster
                    .names
                    .after_seal(cx, writes.definitions.collection_or_create(cx, namespace).await?)
                    .await,
            ),
            false => cluster.names.collection_for(cx, namespace).await?,
        };
        if tried.is_some_and(|tried| record.as_ref().is_none_or(|record| record.id != tried.id)) {
            return Err(dropped_meanwhile(namespace));
        }
        former_names::check(cluster, cx, namespace, record.as_ref().map(|record| record.id)).await?;
        let mut write = self.write.clone();
        let Some(record) = record else {
            return writes.dispatcher.without_collection(cx, namespace, write).await;
        };
        if create && in_transaction {
            cluster.names.note_new_collection(cx, &record).boxed().await?;
        }
        write.use_default_collation(&record);
        writes.dispatcher.order_ties(write.targets_mut(), &record);
        let mut has_generated_ids = false;
        if let Operation::Write(command) = &mut write {
            sort_sources(cx, command, &record);
            has_generated_ids = !command.generated_ids.is_empty();
            if has_generated_ids {
                self.generated_ids.fit(cluster, cx, &record, command).boxed().await?;
            }
        }
        let savepoint = cx.at.writes().map(|writes| (writes, writes.savepoint()));
        let statements = write.statements();
        cluster.work.count(&record, statements.first().and_then(WriteStatement::target), statements.len());
        let finished = self.finished.as_deref();
        // Another node coordinates a queued attempt. It does not know what a statement for many documents needs of earlier attempts,
        // nor which ids were generated.
        let may_queue =
            || !in_transaction && !has_generated_ids && !statements.iter().any(WriteStatement::is_multi);
        let key = || writes.queue_key(&record, &write).filter(|_| may_queue());
        let executed = match (writes.dispatcher.local().writer.contention.join(&cluster.clock, key), finished)
        {
            (Some(queue), _) => writes.attempt_queued(cx, &record, write, queue).await,
            (None, Some(finished)) => writes.attempt_rest(cx, &record, write, tried, finished).boxed().await,
            (None, None) => {
                let joins = statements.len() == 1 && may_queue();
                writes
                    .attempt(
                        cx,
                        &record,
                        write,
                        (tried, if joins { Queueing::AfterConflict } else { Queueing::Never }),
                    )
                    .await
            }
        };
        let Err(error) = executed else {
            self.tried.get_or_insert(record);
            return executed;
        };
        match savepoint {
            Some(_) if cluster.host.has_bug(Bug::StatementEvaluatedTwice) => {}
            // The shards keep nothing of a statement in a transaction.
            Some((writes, savepoint)) => writes.roll_back(savepoint),
            None if is_refusal(&error) || tried.is_some() => {}
            None => *self.tried = Some(Arc::clone(&record)),
        }
        cluster.names.after_refusal(cx, &record, &error).boxed().await;
        self.cx.is_first_attempt = false;
        Err(error)
    }
}

/// Whether a write may have been executed although it failed.
fn may_be_done<T>(outcome: &Result<T>) -> bool {
    !outcome.as_ref().is_err_and(is_refusal)
}

/// Gives new measurements the form in which their time series stores them. Their shard may depend on it.
fn sort_sources(cx: &OperationContext, command: &mut WriteCommand, record: &CollectionRecord) {
    let are_new = record.options.time_series.is_some() && !cx.keeps_sources;
    for statement in command.statements.iter_mut().take_while(|_| are_new) {
        if let WriteStatement::Insert(document) = statement
            && let Some(sorted) = with_sorted_source(&record.options, document)
        {
            *document = sorted;
        }
    }
}
