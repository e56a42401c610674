//! Ordered writes to several shards (`docs/decisions/033-ordered-inserts.md`, `docs/decisions/073-ordered-runs-and-queues.md`).
//!
//! A *batch* consists of consecutive statements whose shards are known before any of them is executed. They are inserts, or name their
//! documents by `_id`, or cannot affect each other's search (`shard::writes::searched`). It is committed as an internal transaction.
//! A batch that fails has written nothing. It is shortened, until its statements are sent one by one.
//!
//! Always holds: the statements that were executed are the first ones of the command. Only a statement that is sent without a
//! transaction reports an error.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use base::{Code, Error, Result, ShardId};
use bytes::Bytes;
use catalog::{CollectionRecord, CollectionState};
use cluster::OperationContext;
use cluster::command::{
    JointOutcome, JointWork, RunCommand, RunReply, StatementCount, WriteReply, WriteStatement,
};
use cluster::context::transaction::WriteBuffer;
use cluster::resolve::{ShardRef, owner_of, shard_key};
use cluster::retry::is_stale;
use futures::FutureExt;
use query::transaction::{RetriedOutcome, RunOutcome, RunPart};
use shard::client::unexpected;
use shard::target;
use shard::writes::contention::QueueKey;

use super::reply::merge;
use super::seek::batch::{Part, Parts, SharedSearch, joint_call, joint_outcome};
use super::statements::Sender;
use crate::route::writes::{Destinations, SAVED_REQUESTS_MIN, widen_for_upsert};
use crate::route::{Kind, Request};
use crate::transactions::{InternalTransaction, Outcome, Transactions};

/// Most updates and deletes of a batch.
const CHANGES_MAX: usize = 1_000;
/// Most bytes of their changes and events. A transaction keeps all events up to this size.
const CHANGE_BYTES_MAX: usize = 12 * 1024 * 1024;
/// The same for each statement, on average. A batch sends and logs whole documents several times, so larger ones are cheaper one by one.
const STATEMENT_BYTES_MAX: usize = 64 * 1024;
/// Most inserts of a batch, and their bytes.
const INSERTS_MAX: usize = 20_000;
const INSERT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Most inserts for each shard of the collection. Other writes of a shard wait while it writes its part.
const INSERTS_PER_SHARD_MAX: usize = 2_000;
/// Most inserts that are validated on the threads that serve connections.
const SERVING_THREAD_MAX: usize = 2_000;
/// Most statements of a batch that is likely to fail.
const TRIAL_MAX: usize = 32;

/// Consecutive statements that can be committed together.
#[derive(Default)]
struct Batch {
    positions: Range<usize>,
    /// Whether a transaction costs less than its statements one by one.
    pays: bool,
    /// The statements whose shards are known.
    parts: Parts,
    /// The search that the statements share, unless they name their documents.
    search: Option<SharedSearch>,
    /// The request of each update or delete, by its position.
    requests: BTreeMap<usize, Request>,
}

/// What has become of a batch.
enum Attempt {
    Committed(WriteReply),
    /// Nothing was written. A batch that ends before this position may succeed.
    EndsBefore(usize),
    /// Nothing was written, for this reason if there is one: others write its documents, a unique key is taken, it was executed
    /// before, or a shard has changed.
    Refused(Option<Error>),
}

/// One attempt at an ordered command.
pub(super) struct OrderedWrite<'a> {
    pub(super) transactions: &'a Transactions,
    pub(super) sender: Sender<'a>,
    /// The collection by which the command was routed.
    pub(super) routed: &'a Arc<CollectionRecord>,
}

impl OrderedWrite<'_> {
    /// Executes the statements from the position `first` on, until one fails.
    pub(super) async fn execute(self, first: usize, reply: &mut WriteReply) -> Result<()> {
        let Sender { dispatcher, cx, command, .. } = self.sender;
        let (cluster, count) = (dispatcher.cluster(), command.statements.len());
        let inserts = command.statements.iter().all(|statement| statement.target().is_none());
        if !inserts || count > SERVING_THREAD_MAX {
            cluster.threads.offload(cx).await;
        }
        let mut length_max = match inserts {
            true => INSERTS_MAX.min(INSERTS_PER_SHARD_MAX * self.routed.shard_map.shards.len()),
            false => CHANGES_MAX,
        };
        // After each statement that moves its document, the rest of the command begins here again.
        let mut length = if inserts || !self.routed.moves_documents() { length_max } else { TRIAL_MAX };
        // The statements in `done..start` are sent without a transaction.
        let (mut done, mut start, mut backoff) = (first, first, SAVED_REQUESTS_MIN);
        while start < count {
            cx.check(cluster.clock.monotonic())?;
            let record = self.current_record();
            let batch = match inserts {
                true => self.inserts_from(&record, start, length),
                false => self.changes_from(&record, start, length),
            };
            let end = batch.positions.end;
            if !batch.pays {
                (start, length) = (end.max(start + 1), length_max.min(2 * length));
                continue;
            }
            self.send_plainly(done..start, reply).await?;
            if !self.sender.goes_on_at(start, reply) {
                return Ok(());
            }
            done = start;
            let attempt = match inserts {
                true => self.commit_inserts(&record, batch).boxed().await?,
                false => self.commit_changes(&record, batch).boxed().await?,
            };
            length = match attempt {
                Attempt::Committed(results) => {
                    merge(reply, results, &[]);
                    (done, start, backoff) = (end, end, SAVED_REQUESTS_MIN);
                    length_max.min(2 * length)
                }
                Attempt::EndsBefore(position) => position - start,
                Attempt::Refused(reason) => {
                    match reason.map(|error| error.code) {
                        Some(Code::TRANSACTION_TOO_LARGE) => length_max = TRIAL_MAX.max((end - start) / 4),
                        Some(Code::WRITE_CONFLICT) if !inserts => {
                            let queue = QueueKey::Runs(record.id);
                            dispatcher.local().writer.contention.open(&cluster.clock, queue);
                        }
                        _ => {}
                    }
                    (end - start) / 4
                }
            };
            if length < SAVED_REQUESTS_MIN {
                (start, length, backoff) = (start + backoff, TRIAL_MAX, CHANGES_MAX.min(2 * backoff));
            }
        }
        self.send_plainly(done..count, reply).await
    }

    /// The collection with its current shards and options. A long command outlasts splits, unless its generated ids fit only the
    /// shards by which it was routed.
    fn current_record(&self) -> Arc<CollectionRecord> {
        let (catalog, routed) = (self.sender.dispatcher.cluster().catalog.copy(), self.routed);
        let is_same = |record: &&Arc<CollectionRecord>| {
            record.state == CollectionState::Active && record.namespace == routed.namespace
        };
        let current = catalog.collection(routed.id).filter(|_| self.sender.command.generated_ids.is_empty());
        Arc::clone(current.filter(is_same).unwrap_or(routed))
    }

    async fn send_plainly(&self, positions: Range<usize>, reply: &mut WriteReply) -> Result<()> {
        let destinations = Destinations {
            record: &self.current_record(),
            command: self.sender.command,
            positions,
            has_batches: true,
        };
        self.sender.run_in_order(destinations, reply).boxed().await
    }

    /// The longest batch of inserts that begins at `start` and has at most `length` of them. It may be empty.
    fn inserts_from(&self, record: &Arc<CollectionRecord>, start: usize, length: usize) -> Batch {
        let (mut batch, mut bytes, key) =
            (Batch { positions: start..start, ..Batch::default() }, 0, shard_key(record));
        for (at, statement) in self.sender.command.statements.iter().enumerate().skip(start).take(length) {
            let WriteStatement::Insert(document) = statement else { break };
            bytes += document.bytes().len();
            let (Ok(hash), ..=INSERT_BYTES_MAX) = (key.hash(document.as_doc()), bytes) else { break };
            batch.parts.add(at, owner_of(record, hash), None);
            batch.positions.end = at + 1;
        }
        // A single shard keeps the order itself.
        Batch { pays: batch.parts.0.len() > 1, ..batch }
    }

    /// The same for updates and deletes.
    fn changes_from(&self, record: &Arc<CollectionRecord>, start: usize, length: usize) -> Batch {
        let (mut batch, mut requests) = (Batch { positions: start..start, ..Batch::default() }, 0);
        while batch.positions.len() < length
            && let Some(needs_request) = self.extend(record, &mut batch)
        {
            requests += usize::from(needs_request);
        }
        Batch { pays: requests >= SAVED_REQUESTS_MIN, ..batch }
    }

    /// Adds the next statement, and returns whether it would take a request of its own. `None` if it does not fit the others.
    fn extend(&self, record: &Arc<CollectionRecord>, batch: &mut Batch) -> Option<bool> {
        let (Sender { seeker, cx, command, .. }, at) = (self.sender, batch.positions.end);
        let statement = command.statements.get(at).filter(|statement| !statement.is_multi())?;
        let read = statement.target()?;
        let filter = read.parse_filter(&read.parse_variables()).ok()?;
        let mut request = Request::of_read(Kind::Probe, record, read, Some(&filter)).ok()?;
        widen_for_upsert(&mut request, statement).ok()?;
        let is_targeted = request.shards.len() == 1;
        let is_named =
            is_targeted && read.hint.is_none() && read.sort.is_none() && target::ids(&filter).is_some();
        let last = batch.requests.last_key_value().map(|(_, last)| last);
        let is_alike = last.is_some_and(|last| last.has_shards_of(&request));
        if let Some(last) = last {
            let fits = (is_alike || is_targeted && last.shards.len() == 1)
                && is_named == batch.search.is_none()
                && batch.search.as_mut().is_none_or(|search| seeker.add_to_batch(cx, command, at, search));
            fits.then_some(())?;
        } else {
            batch.search = (!is_named).then(|| seeker.begin_batch(cx, command, at));
        }
        if let [shard] = &request.shards[..] {
            batch.parts.add(at, shard.clone(), None);
        }
        batch.requests.insert(at, request);
        batch.positions.end = at + 1;
        Some(!is_targeted || !is_alike)
    }

    /// This node validates the documents, and each shard checks their keys when it prepares or commits.
    async fn commit_inserts(&self, record: &CollectionRecord, batch: Batch) -> Result<Attempt> {
        let Sender { dispatcher, cx, command, .. } = self.sender;
        let (transaction, mut results) = (self.transactions.begin_inserts(cx, record), WriteReply::default());
        for Part { shard_ref, positions, .. } in batch.parts.0.values() {
            match dispatcher.local().write(&transaction.cx, shard_ref, &command.part(positions)).await {
                Ok(done) if done.write_errors.is_empty() => merge(&mut results, done, positions),
                Ok(_) => return Ok(Attempt::Refused(None)),
                Err(error) if error.code == Code::TRANSACTION_TOO_LARGE => {
                    return Ok(Attempt::Refused(Some(error)));
                }
                Err(error) => return Err(error),
            }
        }
        let statements = batch.positions.map(|at| command.statement_id(at)).collect();
        commit(transaction, statements, RetriedOutcome::Inserted, results).await
    }

    /// All shards evaluate their parts at once on a snapshot.
    async fn commit_changes(&self, record: &CollectionRecord, batch: Batch) -> Result<Attempt> {
        let (Sender { seeker, cx, command, .. }, Batch { mut parts, search, requests, .. }) =
            (self.sender, batch);
        let is_conditional = search.as_ref().is_some_and(|search| search.known.is_conditional);
        let refused = |error| if is_stale(&error) { Err(error) } else { Ok(Attempt::Refused(Some(error))) };
        if let Some(search) = search.filter(|_| parts.0.is_empty()) {
            match seeker.locate_batch(cx, command, search, &requests).await {
                Ok((_, rest)) if !rest.is_empty() => return Ok(Attempt::EndsBefore(rest[0])),
                Ok((located, _)) => parts = located,
                Err(error) => return refused(error),
            }
        }
        let parts = Vec::from_iter(parts.0.into_values());
        let Some(transaction) = self.transactions.begin_internal(cx, record).await? else {
            return Ok(Attempt::Refused(None));
        };
        let replies = match self.evaluate(&transaction.cx, &parts, is_conditional).await {
            Ok(replies) => replies,
            Err(error) => return refused(error),
        };
        let (mut results, mut recorded, mut added, mut ends) =
            (WriteReply::default(), Vec::new(), Vec::new(), Vec::new());
        for (Part { shard_ref: ShardRef { shard, .. }, positions, found }, reply) in
            parts.into_iter().zip(replies)
        {
            match reply {
                RunReply::Evaluated { outcomes, new_keys } if outcomes.len() == positions.len() => {
                    positions
                        .iter()
                        .zip(&outcomes)
                        .for_each(|(at, outcome)| self.report(&mut results, *at, outcome));
                    let outcomes =
                        positions.iter().map(|at| command.statement_id(*at)).zip(outcomes).collect();
                    recorded.push(RunPart {
                        shard,
                        fence: found.first().and_then(|found| found.fence),
                        outcomes,
                    });
                    added.extend(new_keys.into_iter().map(|key| (key, shard)));
                }
                RunReply::EndsBefore(at) if at < positions.len() => ends.extend(positions.get(at).copied()),
                other => return refused(unexpected(&other)),
            }
        }
        if let Some(end) = ends.into_iter().min() {
            return Ok(Attempt::EndsBefore(end));
        }
        if passes_key_on(transaction.writes(), &added) {
            return Ok(Attempt::Refused(None));
        }
        results.counts.sort_unstable_by_key(|count| count.at);
        commit(transaction, Vec::new(), RetriedOutcome::Each(recorded), results).await
    }

    /// Lets each shard evaluate its part in a transaction.
    async fn evaluate(
        &self,
        own: &OperationContext,
        parts: &[Part],
        is_conditional: bool,
    ) -> Result<Vec<RunReply>> {
        let statements: usize = parts.iter().map(|part| part.positions.len()).sum();
        let ask = |Part { shard_ref, positions, found }: &Part| {
            let bytes_max = (positions.len() * STATEMENT_BYTES_MAX.min(CHANGE_BYTES_MAX / statements)) as u64;
            let command = self.sender.command.part(positions);
            joint_call(
                shard_ref,
                JointWork::Run(RunCommand { command, found: found.clone(), is_conditional, bytes_max }),
            )
        };
        let replies = self.sender.dispatcher.call_all(own, parts.iter().map(ask).collect()).boxed().await?;
        let run_reply = |reply| match joint_outcome(reply)? {
            JointOutcome::Run(reply) => Ok(reply),
            other => Err(unexpected(&other)),
        };
        replies.into_iter().map(run_reply).collect()
    }

    fn report(&self, reply: &mut WriteReply, at: usize, outcome: &RunOutcome) {
        let (n, n_modified) = match outcome {
            RunOutcome::Updated(matched, modified) => (u64::from(*matched), u64::from(*modified)),
            RunOutcome::Deleted(deleted) => (u64::from(*deleted), 0),
            RunOutcome::Upserted(id) => {
                reply.upserted.push((at, id.clone()));
                (1, 0)
            }
        };
        reply.n += n;
        reply.n_modified += n_modified;
        reply.counts.extend(self.sender.command.counts.then_some(StatementCount { at, n, n_modified }));
    }
}

async fn commit(
    transaction: InternalTransaction<'_>,
    statements: Vec<i32>,
    outcome: RetriedOutcome,
    results: WriteReply,
) -> Result<Attempt> {
    Ok(match transaction.commit(statements, outcome).await? {
        Outcome::Committed => Attempt::Committed(results),
        Outcome::Aborted(error) => Attempt::Refused(Some(error)),
    })
}

/// Whether one shard adds a unique key whose entry another one changes. Then the order of the two statements decides.
fn passes_key_on(writes: &WriteBuffer, added: &[(Bytes, ShardId)]) -> bool {
    writes.shards().into_iter().any(|other| {
        let changes = writes.changes_of(other.shard).unwrap_or_default();
        let is_changed = |key: &Bytes| {
            changes.range::<Bytes, _>(key..).next().is_some_and(|(entry, _)| entry.starts_with(key))
        };
        added.iter().any(|(key, shard)| *shard != other.shard && is_changed(key))
    })
}
