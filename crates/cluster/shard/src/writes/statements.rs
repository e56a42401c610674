//! `insert`, `update` and `delete`: converts their statements to requests to the shard's owner loop.
//!
//! Consecutive statements that need no search (inserts, and filters on `_id`) share one request and one Raft entry. A
//! statement that needs a search is sent with the documents that were found: by itself, or with others that cannot affect
//! its search (`searched`). If such a document was changed meanwhile and no longer matches, the search is repeated. A write is acknowledged when it is fsynced on a
//! majority.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::limits::{ENTRY_BYTES_MAX, MULTI_WRITE_BATCH};
use base::{Code, Error, Namespace, Reservation, Result};
use catalog::IndexState;
use cluster::command::{Found, UpdateStatement, WriteCommand, WriteReply, WriteStatement};
use cluster::placement_key::home_hashes;
use cluster::resolve::ShardRef;
use cluster::retry::{ends_command, is_refusal};
use cluster::{Cluster, OperationContext, ShardHandle};
use document::{Collation, Variables};
use futures::FutureExt;
use query::evaluate::{
    Candidates, Outcome, PreparedChanges, ReturnDocument, ShardCommand, ShardReply, Statement,
    StatementResult, WriteOp, WriteRequest,
};
use query::read::{ReadRequest, ReadSpec};

use super::admission::BULK_DOCUMENTS;
use super::searched::{Equalities, Searched, candidates};
use super::{Writer, time_series};
use crate::executor::metrics::lookups;
use crate::target;
use crate::target::{candidates_mut, exceeded_step_limit};

/// Maximum bytes of documents in one request. A larger command becomes several entries.
pub(crate) const REQUEST_BYTES_MAX: usize = ENTRY_BYTES_MAX / 2;
/// Maximum number of statements in one request.
pub(crate) const REQUEST_STATEMENTS_MAX: usize = 1_000;
/// The statements of a request take about so much memory once they are parsed. A larger reservation is refused sooner.
const PARSED_BYTES_MAX: usize = base::memory::SMALL_BYTES / 2;

/// How often an upsert finds nothing, but collides with a document that matches, before it fails. A hint for a sparse or partial
/// index can hide such a document from every search.
pub const UPSERT_ATTEMPTS_MAX: u32 = 100;

/// What the statements of a command have in common.
pub struct WriteContext<'a> {
    pub(crate) cx: &'a OperationContext,
    pub(crate) namespace: &'a Namespace,
    pub(crate) ordered: bool,
    /// Whether the reply counts the documents of each statement.
    pub(crate) counts: bool,
    /// The values of `let`, which all statements of a command share.
    pub variables: Variables,
    /// The shard that executes the operation. `None` if the collection does not exist, so that nothing matches.
    pub shard_ref: Option<&'a ShardRef>,
    /// Whether a part of the operation has been executed.
    pub(crate) is_begun: AtomicBool,
    /// For a single-document write without the shard key: the result of the coordinator's search in all shards.
    pub(crate) found: Option<&'a Found>,
    /// See `WriteRequest::placed`.
    pub(crate) placed: BTreeMap<i32, u64>,
    /// See `WriteRequest::followed`.
    pub(crate) followed: Option<Arc<BTreeMap<i32, bool>>>,
    /// See `UpdateStatement::failed_move`.
    pub(crate) failed_move: Option<Code>,
    /// The statement of an `update` that has only one.
    pub(crate) update: Option<&'a UpdateStatement>,
    /// The memory of the keys of the documents that a statement has found.
    pub(crate) key_memory: Reservation,
}

/// A parsed statement.
pub struct Prepared {
    pub(super) index: usize,
    pub(crate) statement_id: i32,
    /// Bytes of its document or its filter.
    pub bytes: usize,
    /// What its parsed form adds to the memory of [`WriteContext::variables`].
    parsed_bytes: usize,
    pub(crate) op: WriteOp,
    /// How to find its documents. `None` if `op` has their keys.
    pub search: Option<Box<ReadRequest>>,
    /// What it searches for, if it may share a request with other statements that search.
    pub equalities: Option<Equalities>,
}

impl<'a> WriteContext<'a> {
    /// The context of a command with these statements.
    pub fn new(
        cluster: &Cluster,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        shard_ref: Option<&'a ShardRef>,
        statements: &[WriteStatement],
    ) -> WriteContext<'a> {
        let target = statements.iter().find_map(WriteStatement::target);
        let variables = target.map(|target| cluster.contexts.for_parse(cx, target.parse_variables()));
        let mut variables = variables.unwrap_or_default();
        if target.is_some() {
            // A new primary has the index before its node's copy of the catalog may have it.
            let of_shard = |replica: &ShardHandle| {
                let state = replica.state();
                let ready = state.indexes.iter().filter(|index| index.state == IndexState::Ready);
                ready.map(|index| &index.spec.options).find_map(|options| options.text.clone())
            };
            variables.text_fields = shard_ref.and_then(|shard_ref| {
                shard_ref
                    .text_fields()
                    .or_else(|| cluster.host.with_shard(shard_ref.shard, of_shard).flatten())
            });
        }
        WriteContext {
            cx,
            namespace,
            ordered: true,
            counts: false,
            variables,
            shard_ref,
            is_begun: AtomicBool::new(false),
            found: None,
            placed: BTreeMap::new(),
            followed: None,
            failed_move: match statements {
                [WriteStatement::Update(only)] => only.failed_move.map(Code),
                _ => None,
            },
            update: None,
            key_memory: cluster.memory.reservation(),
        }
    }

    /// The error of the whole command. Once a part has been executed, it must not say that nothing was.
    pub(super) fn failure(&self, error: Error) -> Error {
        match is_refusal(&error) && self.is_begun.load(Ordering::Relaxed) {
            true => Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, error.message),
            false => error,
        }
    }

    /// The variables with the collation of a statement. Each statement of a command may have its own.
    fn variables_of(&self, target: &ReadSpec) -> Cow<'_, Variables> {
        let collation = target.collation.as_ref().unwrap_or(Collation::simple());
        match *collation == self.variables.collation {
            true => Cow::Borrowed(&self.variables),
            false => Cow::Owned(self.variables.clone().with_collation(collation.clone())),
        }
    }
}

impl Writer {
    /// `insert`, `update` or `delete` on this node's replica.
    pub(crate) async fn write_here(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        found: Option<&Found>,
        command: &WriteCommand,
    ) -> Result<WriteReply> {
        let context =
            WriteContext::new(&self.cluster, cx, &command.namespace, shard_ref, &command.statements);
        // The first error aborts a transaction.
        let ordered = command.ordered || cx.at.writes().is_some() && command.tolerance.is_none();
        let placed = home_hashes(&self.cluster, &command.statements, &|at| command.statement_id(at));
        let followed: BTreeMap<_, _> = command
            .followed_multi_writes()
            .map(|(at, own)| (command.statement_id(at), own.may_insert()))
            .collect();
        let followed = (!followed.is_empty()).then(|| Arc::new(followed));
        let update =
            if let [WriteStatement::Update(only)] = &command.statements[..] { Some(&**only) } else { None };
        let context =
            WriteContext { ordered, counts: command.counts, found, placed, followed, update, ..context };
        let shares_searches = command.statements.len() > 1 && found.is_none() && cx.at.writes().is_none();
        let prepared = command.statements.iter().enumerate().map(|(index, statement)| {
            let ids = (index, command.statement_id(index));
            let parsed = self.parse_statement(&context, ids, statement, ReturnDocument::None);
            let mut prepared = parsed.map_err(|error| (index, error))?;
            if shares_searches && prepared.search.is_some() {
                prepared.equalities = Equalities::of_op(statement, &prepared.op);
            }
            Ok(prepared)
        });
        self.run(&context, prepared).await.map_err(|error| context.failure(error))
    }

    /// Executes statements for one document each, whose documents were searched in all shards. Fails with `WriteConflict` if one of
    /// these searches must be repeated.
    pub(crate) async fn write_located(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &WriteCommand,
        found: &[Found],
    ) -> Result<WriteReply> {
        let is_for_one = |statement: &WriteStatement| statement.target().is_some() && !statement.is_multi();
        if found.len() != command.statements.len() || !command.statements.iter().all(is_for_one) {
            return Err(Error::new(
                Code::INTERNAL_ERROR,
                "the statements do not fit the documents that were found",
            ));
        }
        let context =
            WriteContext::new(&self.cluster, cx, &command.namespace, Some(shard_ref), &command.statements);
        let context = WriteContext {
            ordered: command.ordered,
            counts: command.counts,
            found: found.first(),
            ..context
        };
        let prepared = command.statements.iter().zip(found).enumerate().map(|(index, (statement, found))| {
            let parsed = self.parse_statement(
                &context,
                (index, command.statement_id(index)),
                statement,
                ReturnDocument::None,
            );
            let mut prepared = parsed.map_err(|error| (index, error))?;
            prepared.search = None;
            locate(&mut prepared.op, found);
            Ok(prepared)
        });
        self.run(&context, prepared).await.map_err(|error| context.failure(error))
    }

    /// Parses a statement, and determines whether its filter names its documents.
    pub(crate) fn parse_statement(
        &self,
        context: &WriteContext<'_>,
        (index, statement_id): (usize, i32),
        statement: &WriteStatement,
        return_document: ReturnDocument,
    ) -> Result<Prepared> {
        let target = match statement {
            WriteStatement::Insert(document) => {
                let (bytes, op) = (document.bytes().len(), WriteOp::Insert { document: document.clone() });
                return Ok(Prepared {
                    index,
                    statement_id,
                    bytes,
                    parsed_bytes: 0,
                    op,
                    search: None,
                    equalities: None,
                });
            }
            WriteStatement::Update(update) => &update.target,
            WriteStatement::Delete(target) => target,
        };
        let variables = &*context.variables_of(target);
        let held = variables.memory.used();
        let filter = Arc::new(target.parse_filter(variables)?);
        let series = context.shard_ref.and_then(|shard_ref| shard_ref.record.options.time_series.as_ref());
        // Any number of measurements may have an `_id`.
        let is_by_filter = target.hint.is_none() && target.sort.is_none() && series.is_none();
        let (candidates, search) = match is_by_filter.then(|| target::document_keys(&filter)).flatten() {
            Some(keys) => {
                // If the coordinator has found the document here and it is gone, it may have moved to another shard.
                let exact = context.found.is_none_or(|found| found.key.is_none());
                (Candidates { keys, exact, more: false }, None)
            }
            None => {
                let context = self.cluster.contexts.for_eval(context.cx, variables.clone());
                (Candidates::default(), Some(Box::new(target.parse_with(Arc::clone(&filter), context)?)))
            }
        };
        let upserts_by_expression = statement.may_insert() && !filter.allows_upsert();
        let filter = if search.is_some() || context.found.is_some() { filter.for_recheck() } else { filter };
        let multi = statement.is_multi();
        let op = match statement {
            WriteStatement::Update(statement) => {
                let update = Arc::new(statement.parse_update(variables)?);
                if upserts_by_expression {
                    let message = "$expr is not allowed in the query predicate for an upsert";
                    return Err(Error::new(Code::QUERY_FEATURE_NOT_ALLOWED, message));
                }
                if let Some(series) = series {
                    time_series::check_update(series, statement, &update, multi)?;
                }
                // The coordinator may have chosen this shard for the hash of a new `_id`.
                let routed_id = context.found.and_then(|found| found.upsert_id.clone());
                let upsert = statement
                    .upsert
                    .then(|| routed_id.unwrap_or_else(|| self.cluster.ids.upsert_id(statement)));
                WriteOp::Update { candidates, filter, update, upsert, multi, return_document }
            }
            _ => WriteOp::Delete { candidates, filter, multi, return_document },
        };
        let parsed_bytes = variables.memory.used().saturating_sub(held);
        // Variables with another collation are dropped here.
        if !std::ptr::eq(variables, &context.variables) {
            context.variables.memory.grow(parsed_bytes)?;
        }
        let bytes = target.filter.as_ref().map_or(0, |filter| filter.bytes().len());
        Ok(Prepared { index, statement_id, bytes, parsed_bytes, op, search, equalities: None })
    }

    /// Executes statements in order. `Err` items are statements that could not be parsed.
    async fn run(
        &self,
        context: &WriteContext<'_>,
        prepared: impl Iterator<Item = Result<Prepared, (usize, base::Error)>>,
    ) -> Result<WriteReply> {
        let mut reply = WriteReply::default();
        let mut pending = Pending::default();
        let mut searched: Option<Box<Searched>> = None;
        for item in prepared {
            context.cx.interrupt.check()?;
            // Statements that were located together are sent together.
            let is_full = context.found.is_none() && context.variables.memory.used() > PARSED_BYTES_MAX;
            let is_apart = |searched: &mut Box<Searched>| {
                is_full || !item.as_ref().is_ok_and(|statement| searched.takes(statement))
            };
            if let Some(searched) = searched.take_if(is_apart)
                && self.send_searched(context, *searched, &mut reply).boxed().await?.is_stop()
            {
                return Ok(reply);
            }
            let flush_first = match &item {
                Ok(statement) => is_full || statement.search.is_some() || !pending.takes(statement),
                Err(_) => true,
            };
            if flush_first && self.send_pending(context, &mut pending, &mut reply).await?.is_stop() {
                return Ok(reply);
            }
            if pending.statements.is_empty() && searched.is_none() {
                // Earlier statements were sent, and their parsed form is gone.
                context.variables.memory.set(item.as_ref().map_or(0, |statement| statement.parsed_bytes))?;
            }
            let progress = match item {
                Ok(statement) if statement.search.is_none() => {
                    pending.add(statement);
                    Progress::Continue
                }
                Ok(statement) if statement.equalities.is_some() => {
                    searched.get_or_insert_default().add(statement);
                    Progress::Continue
                }
                Ok(statement) => self.search_and_send(context, statement, &mut reply).boxed().await?,
                Err((index, error)) => {
                    reply.add_error(index, error);
                    Progress::after_error(context.ordered)
                }
            };
            if progress.is_stop() {
                return Ok(reply);
            }
        }
        match searched {
            Some(searched) => self.send_searched(context, *searched, &mut reply).boxed().await?,
            None => self.send_pending(context, &mut pending, &mut reply).await?,
        };
        Ok(reply)
    }

    async fn send_pending(
        &self,
        context: &WriteContext<'_>,
        pending: &mut Pending,
        reply: &mut WriteReply,
    ) -> Result<Progress> {
        if pending.statements.is_empty() {
            return Ok(Progress::Continue);
        }
        let Pending { mut indexes, statements, .. } = std::mem::take(pending);
        let mut statements: Arc<[Statement]> = statements.into();
        let mut progress = Progress::Continue;
        loop {
            let results = self.send_some(context, &statements).await?;
            let executed = results.len();
            for result in results {
                let index = *indexes
                    .get(result.statement)
                    .expect("a shard replies for the statements that it received");
                let statement = statements.get(result.statement);
                if let Some(keys) = statement.and_then(|statement| lookups(&statement.op)) {
                    self.executor.counters.count_lookups(context.cx, keys, &result);
                }
                let stmt_id = statement.map(|statement| statement.stmt_id);
                if context.collect(reply, index, stmt_id, result) {
                    progress = Progress::after_error(context.ordered);
                }
            }
            if progress.is_stop() || executed == statements.len() {
                return Ok(progress);
            }
            statements = statements.iter().skip(executed).cloned().collect();
            indexes.drain(..executed);
        }
    }

    /// Executes at least the first of these statements, and all of them unless the shard puts one off.
    pub(crate) async fn send_some(
        &self,
        context: &WriteContext<'_>,
        statements: &Arc<[Statement]>,
    ) -> Result<Vec<StatementResult>> {
        let mut turns = Vec::new();
        loop {
            let mut results = self.send(context, statements).await?;
            let Some(put_off) = results.last().and_then(PutOff::of) else { return Ok(results) };
            results.pop();
            if !results.is_empty() {
                return Ok(results);
            }
            match put_off {
                PutOff::Full => context.cx.check(self.cluster.clock.monotonic())?,
                PutOff::Locked => {
                    if let Some(first) = statements.first().filter(|_| turns.is_empty()) {
                        turns = self.queue_behind_readers(context, first).boxed().await?;
                    }
                    self.await_locks_of(context).await?;
                    // A transaction that has queued meanwhile waits for this place, and the write would wait for that transaction.
                    turns.retain(|turn| !turn.is_locked());
                }
                PutOff::TooManySteps => {
                    let first = statements.first().expect("one statement was put off").clone();
                    return Ok(vec![self.send_prepared(context, first).boxed().await?]);
                }
            }
        }
    }

    /// Waits until the shard has resolved the transactions that keep a statement from writing.
    pub(crate) async fn await_locks_of(&self, context: &WriteContext<'_>) -> Result<()> {
        match context.shard_ref {
            Some(shard_ref) => self.views.await_locks(context.cx, shard_ref).boxed().await,
            None => Ok(()),
        }
    }

    /// Executes one statement whose documents must be found first.
    pub(crate) async fn search_and_send(
        &self,
        context: &WriteContext<'_>,
        prepared: Prepared,
        reply: &mut WriteReply,
    ) -> Result<Progress> {
        let (index, statement_id) = (prepared.index, prepared.statement_id);
        let failed = match self.send_alone(context, prepared).await {
            Ok(result) => context.collect(reply, index, Some(statement_id), result),
            // An error of the node ends the command, so that the driver retries it. An error of the statement is
            // reported for the statement.
            Err(error) if ends_command(&error) => return Err(error),
            Err(error) => {
                reply.add_error(index, error);
                true
            }
        };
        Ok(if failed { Progress::after_error(context.ordered) } else { Progress::Continue })
    }

    /// Executes one statement in a request of its own.
    pub(crate) async fn send_alone(
        &self,
        context: &WriteContext<'_>,
        Prepared { statement_id, op, search, .. }: Prepared,
    ) -> Result<StatementResult> {
        let Some(search) = search else {
            let keys = lookups(&op).unwrap_or(0);
            let sent = self.send_one(context, Statement { stmt_id: statement_id, op }).await;
            return sent.inspect(|result| self.executor.counters.count_lookups(context.cx, keys, result));
        };
        if let Some(found) = context.found.filter(|found| !found.needs_search()) {
            return self.send_located(context, found, statement_id, op).await;
        }
        match search.limit {
            Some(_) => self.send_found(context, &search, statement_id, op).await,
            None => self.send_multi(context, &search, statement_id, op).await,
        }
    }

    /// Finds a document for a statement and sends both. Repeats this until the document still matches when the shard
    /// evaluates the statement.
    async fn send_found(
        &self,
        context: &WriteContext<'_>,
        search: &ReadRequest,
        stmt_id: i32,
        mut op: WriteOp,
    ) -> Result<StatementResult> {
        let (mut collisions, mut queue) = (0, self.queue_of(context, search));
        loop {
            context.cx.check(self.cluster.clock.monotonic())?;
            let keys = self.search_queued(context, search, queue.as_ref()).await?;
            let exact = keys.is_empty();
            *candidates_mut(&mut op) = Candidates { keys, exact, more: false };
            let result = self.send_one(context, Statement { stmt_id, op: op.clone() }).await?;
            collisions = if exact { collisions + 1 } else { 0 };
            if !is_lost(&result) || collisions >= UPSERT_ATTEMPTS_MAX {
                return Ok(result);
            }
            queue = self.open_queue(context, search);
            self.executor.counters.count_write_conflict();
        }
    }

    /// Executes a statement whose document was searched in all shards. Fails with `WriteConflict` if that search must
    /// be repeated.
    async fn send_located(
        &self,
        context: &WriteContext<'_>,
        found: &Found,
        stmt_id: i32,
        mut op: WriteOp,
    ) -> Result<StatementResult> {
        locate(&mut op, found);
        self.send_one(context, Statement { stmt_id, op }).await
    }

    /// Finds all documents for a statement on one read view, and sends them. An upsert searches again if a matching document was
    /// inserted meanwhile, or if none of its documents matches any more.
    async fn send_multi(
        &self,
        context: &WriteContext<'_>,
        search: &ReadRequest,
        stmt_id: i32,
        op: WriteOp,
    ) -> Result<StatementResult> {
        let is_upsert = matches!(op, WriteOp::Update { upsert: Some(_), .. });
        let _turn = match context.shard_ref.filter(|shard_ref| shard_ref.record.options.time_series.is_some())
        {
            Some(shard_ref) => {
                Some(self.series_permits.take(&self.cluster, context.cx, shard_ref.shard, &op).boxed().await?)
            }
            None => None,
        };
        let mut attempts = 0;
        loop {
            let keys = self.search(context, search).await?;
            let result = self.send_batches(context, keys, stmt_id, op.clone()).await?;
            let did_nothing = matches!(
                result.outcome,
                Ok(Outcome::LostCandidate | Outcome::Updated { matched: 0, upserted: None, .. })
            );
            attempts += 1;
            let is_final = result.repeated || context.shard_ref.is_none() || attempts >= UPSERT_ATTEMPTS_MAX;
            if !is_upsert || !did_nothing || is_final {
                return Ok(result);
            }
            self.executor.counters.count_write_conflict();
        }
    }

    async fn send_batches(
        &self,
        context: &WriteContext<'_>,
        mut keys: Vec<bytes::Bytes>,
        stmt_id: i32,
        mut op: WriteOp,
    ) -> Result<StatementResult> {
        // A retry continues after the last document of the batches that were executed.
        op.sort(&mut keys);
        // Only a statement that matches nothing may insert.
        if !keys.is_empty()
            && let WriteOp::Update { upsert, .. } = &mut op
        {
            *upsert = None;
        }
        let is_large_update = keys.len() > MULTI_WRITE_BATCH && matches!(op, WriteOp::Update { .. });
        let series = context
            .shard_ref
            .filter(|shard_ref| is_large_update && shard_ref.record.options.time_series.is_some());
        let (mut total, mut holds) = (None, Vec::new());
        // Without keys, there is one empty batch, so that the shard evaluates the statement.
        let mut start = 0;
        while start < keys.len() || total.is_none() {
            context.cx.check(self.cluster.clock.monotonic())?;
            if let Some(shard_ref) = series.filter(|_| start.is_multiple_of(time_series::UNPACKED_MAX)) {
                let next = &keys[start..keys.len().min(start + time_series::UNPACKED_MAX)];
                holds.extend(self.unpack(context.cx, shard_ref, next).boxed().await?);
            }
            let is_fixed =
                series.is_some() || keys.len() < BULK_DOCUMENTS || context.cx.at.writes().is_some();
            let end =
                keys.len().min(start + if is_fixed { MULTI_WRITE_BATCH } else { self.admission.batch() });
            *candidates_mut(&mut op) =
                Candidates { keys: keys[start..end].to_vec(), exact: true, more: end < keys.len() };
            let result = self.send_one(context, Statement { stmt_id, op: op.clone() }).await?;
            let failed = result.outcome.is_err();
            (total, start) = (Some(context.add_up(total, result)), end);
            if failed {
                break;
            }
        }
        Ok(total.expect("there is at least one batch, perhaps empty"))
    }

    pub(crate) async fn send_one(
        &self,
        context: &WriteContext<'_>,
        statement: Statement,
    ) -> Result<StatementResult> {
        let statements: Arc<[Statement]> = Arc::new([statement]);
        let results = self.send_some(context, &statements).await?;
        Ok(results.into_iter().next().expect("a shard replies for every statement until one fails"))
    }

    /// Sends statements to the shard's owner loop. Fails as stale if this node's replica does not lead.
    async fn send(
        &self,
        context: &WriteContext<'_>,
        statements: &Arc<[Statement]>,
    ) -> Result<Vec<StatementResult>> {
        self.send_with(context, Arc::clone(statements), None).await
    }

    /// Like `send`, with the prepared changes of the only statement.
    pub(crate) async fn send_with(
        &self,
        context: &WriteContext<'_>,
        statements: Arc<[Statement]>,
        prepared: Option<PreparedChanges>,
    ) -> Result<Vec<StatementResult>> {
        match context.shard_ref {
            Some(shard_ref) => self.send_to(context, shard_ref, statements, prepared).await,
            None => Ok(nothing_matched(&statements)),
        }
    }

    async fn send_to(
        &self,
        context: &WriteContext<'_>,
        shard_ref: &ShardRef,
        statements: Arc<[Statement]>,
        prepared: Option<PreparedChanges>,
    ) -> Result<Vec<StatementResult>> {
        let documents = statements.iter().map(|statement| candidates(statement).len().max(1)).sum();
        crate::pace::count_statements(&self.cluster, &statements, documents);
        // A transaction may hold locks, so it goes first.
        if (documents >= BULK_DOCUMENTS || shard_ref.record.reshard.is_some())
            && context.cx.at.writes().is_none()
        {
            self.admit(context, shard_ref, &statements, documents).boxed().await?;
        }
        let request = WriteRequest {
            namespace: context.namespace.clone(),
            epoch: shard_ref.since,
            session: context.cx.retry_identity(),
            followed: context.followed.clone(),
            placed: statements
                .iter()
                .filter_map(|own| Some((own.stmt_id, *context.placed.get(&own.stmt_id)?)))
                .collect(),
            statements,
            ordered: context.ordered,
            fence: context.found.and_then(|found| found.fence),
            tentative: context.found.and_then(|found| found.tentative),
            failed_move: context.failed_move,
            variables: context.variables.clone(),
            prepared,
            bypasses_validator: context.cx.bypasses_validator,
            stamp: context.cx.stamp.clone(),
            lacks_space: crate::disk_space::is_full(&self.cluster),
            breaks_locks: crate::transactions::open::breaks_locks(context.cx),
        };
        let _writing = context.cx.at.writes().is_none().then(|| self.begin_write(shard_ref.shard, &request));
        let written = match (self.cluster.replicas.shard_of(shard_ref), context.cx.at.writes()) {
            (_, Some(writes)) => self
                .participant
                .write_apart(context.cx, shard_ref, request, (writes, context.update))
                .boxed()
                .await
                .map(ShardReply::Write),
            (Ok(shard), None) => match shard.check_space(|| crate::disk_space::of_request(&request)) {
                Ok(()) if self.first_locked(context.cx, shard_ref.shard, &request, 0).is_some() => {
                    self.write_after_locks(context, &shard, request).boxed().await
                }
                Ok(()) => {
                    match crate::vouches::write(context.cx, shard.counted(), ShardCommand::Write(request))
                        .await
                    {
                        Ok(ShardReply::Reserved(reserved)) => {
                            self.participant.write_reserved(context.cx, &shard, reserved).boxed().await
                        }
                        written => written,
                    }
                }
                Err(error) => Err(error),
            },
            (Err(error), None) => Err(error),
        };
        match written {
            // The coordinator has searched all shards for the document, and must repeat the search.
            Ok(ShardReply::Write(results)) if context.found.is_some() && results.iter().any(is_lost) => {
                self.executor.counters.count_write_conflict();
                let message = "the document was changed, or another attempt at this write is under way";
                Err(Error::new(Code::WRITE_CONFLICT, message))
            }
            Ok(ShardReply::Write(results)) => {
                context.is_begun.store(true, Ordering::Relaxed);
                context.cx.offload.note_event(results.iter().filter_map(|result| result.time).max());
                Ok(results)
            }
            Ok(other) => unreachable!("a shard replied to a write with {other:?}"),
            Err(error) => Err(error),
        }
    }
}

/// Why a shard has put off a statement, with all later ones.
#[derive(Clone, Copy)]
pub(crate) enum PutOff {
    /// The request has changed so much that the rest must wait for the next one.
    Full,
    /// A transaction that writes the same document is being committed.
    Locked,
    /// It must be evaluated outside of the owner loop.
    TooManySteps,
}

impl PutOff {
    pub(crate) fn of(result: &StatementResult) -> Option<PutOff> {
        match &result.outcome {
            _ if result.paused_at.is_some() => Some(PutOff::Full),
            Err(error) if error.code == Code::LOCK_BUSY => Some(PutOff::Locked),
            _ if exceeded_step_limit(result) => Some(PutOff::TooManySteps),
            _ => None,
        }
    }
}

/// The error of an upsert that has lost its candidate and is not tried again.
pub fn upsert_collision() -> Error {
    let message = "E11000 duplicate key error: the upsert collides with a document that matches its filter, but that its \
                   search does not find. Check its hint";
    Error::new(Code::DUPLICATE_KEY, message)
}

pub(crate) fn is_lost(result: &StatementResult) -> bool {
    matches!(result.outcome, Ok(Outcome::LostCandidate))
}

/// Whether to go on with the next statement.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    /// The next statement runs.
    Continue,
    /// The command ends here.
    Stop,
}

impl Progress {
    pub(super) fn after_error(ordered: bool) -> Progress {
        if ordered { Progress::Stop } else { Progress::Continue }
    }

    pub(crate) fn is_stop(self) -> bool {
        self == Progress::Stop
    }
}

/// Statements that share a request.
#[derive(Default)]
struct Pending {
    indexes: Vec<usize>,
    statements: Vec<Statement>,
    bytes: usize,
}

impl Pending {
    fn takes(&self, statement: &Prepared) -> bool {
        self.statements.is_empty()
            || (self.statements.len() < REQUEST_STATEMENTS_MAX
                && self.bytes + statement.bytes <= REQUEST_BYTES_MAX)
    }

    fn add(&mut self, statement: Prepared) {
        self.indexes.push(statement.index);
        self.bytes += statement.bytes;
        self.statements.push(Statement { stmt_id: statement.statement_id, op: statement.op });
    }
}

/// Gives a statement the result of a search in all shards.
pub fn locate(op: &mut WriteOp, found: &Found) {
    let keys: Vec<_> = found.key.iter().cloned().collect();
    let exact = keys.is_empty();
    *candidates_mut(op) = Candidates { keys, exact, more: false };
    if let (WriteOp::Update { upsert: Some(id), .. }, Some(upsert_id)) = (op, &found.upsert_id) {
        *id = upsert_id.clone();
    }
}

/// The results of statements in a collection that does not exist.
fn nothing_matched(statements: &[Statement]) -> Vec<StatementResult> {
    let outcome = |op: &WriteOp| match op {
        WriteOp::Update { .. } => {
            Outcome::Updated { matched: 0, modified: 0, upserted: None, document: None }
        }
        WriteOp::Delete { .. } => Outcome::Deleted { deleted: 0, document: None },
        WriteOp::Insert { .. } => unreachable!("an insert creates its collection"),
    };
    let result =
        |(statement, sent): (usize, &Statement)| StatementResult::unchanged(statement, Ok(outcome(&sent.op)));
    statements.iter().enumerate().map(result).collect()
}
