//! Ordered updates and deletes in several shards (`docs/decisions/073-ordered-runs-and-queues.md`).
//!
//! A *run* consists of consecutive statements whose documents are known before any of them is executed: they name them by `_id`, or
//! cannot affect each other's search (`shard::writes::searched`). All shards evaluate their parts at once on a snapshot, and the run is
//! committed as a transaction. A run that fails has written nothing. It is shortened, until its statements are sent one by one.
//!
//! Always holds: the statements that were executed are the first ones of the command. Only a statement that is sent without a
//! transaction reports an error.

use std::ops::Range;
use std::sync::Arc;

use base::{Code, Result, ShardId};
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::{JointOutcome, JointWork, RunCommand, RunReply, StatementCount, WriteReply};
use cluster::context::transaction::WriteBuffer;
use cluster::resolve::{ShardRef, shards_matching};
use cluster::retry::is_stale;
use futures::FutureExt;
use futures::future::BoxFuture;
use query::transaction::{RetriedOutcome, RunOutcome, RunPart};
use shard::client::unexpected;
use shard::target;
use shard::writes::contention::QueueKey;

use super::reply::merge;
use super::route::{Destinations, RUN_MIN};
use super::seek::batch::{Batch, Part, Parts};
use super::statements::Sender;
use crate::together;
use crate::transactions::{NotCommitted, Transactions};

/// Most statements of a run.
const RUN_MAX: usize = 1_000;
/// The same for a run that is likely to fail.
const TRIAL_MAX: usize = 32;
/// Most bytes of the changes and events of a run. A transaction keeps all events up to this size.
const RUN_BYTES_MAX: usize = 12 * 1024 * 1024;
/// The same for each statement, on average. A run sends and logs whole documents several times, so larger ones are cheaper one by one.
const STATEMENT_BYTES_MAX: usize = 64 * 1024;

/// Consecutive statements that can be committed together.
#[derive(Default)]
struct Run {
    positions: Range<usize>,
    /// The number of requests that they would take one after the other.
    requests: usize,
    /// `None` if they name their documents.
    batch: Option<Batch>,
    /// The shards that the last statement may go to. If these are several, they are the same for all.
    shard_refs: Vec<ShardRef>,
    /// The statements, if their filters determine their shards.
    parts: Parts,
}

/// What has become of a run.
enum Attempt {
    Committed(WriteReply),
    /// Nothing was written. A run that ends before this position may succeed.
    EndsBefore(usize),
    /// Nothing was written: others write its documents, a unique key is taken, it was executed before, or a shard has changed.
    Refused,
}

/// One attempt at an ordered command of updates or deletes.
pub(super) struct OrderedRuns<'a> {
    pub(super) transactions: &'a Transactions,
    pub(super) sender: Sender<'a>,
    pub(super) record: &'a Arc<CollectionRecord>,
}

impl<'a> OrderedRuns<'a> {
    /// Executes the statements up to the first that fails.
    pub(super) fn execute(self, reply: &'a mut WriteReply) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let Sender { client, cx, command, .. } = self.sender;
            client.cluster().offload(cx).await;
            // After each statement that moves its document, the rest of the command begins here again.
            let mut length = if self.record.shard_key == ["_id"] { RUN_MAX } else { TRIAL_MAX };
            // The statements in `done..start` are sent without a transaction.
            let (mut done, mut start, mut backoff) = (0, 0, RUN_MIN);
            while start < command.statements.len() {
                cx.check(client.cluster().clock.monotonic())?;
                let run = self.run_from(start, length);
                let end = run.positions.end;
                if run.requests < RUN_MIN {
                    (start, length) = (end.max(start + 1), RUN_MAX.min(2 * length));
                    continue;
                }
                self.send_plainly(done..start, reply).await?;
                if !reply.write_errors.is_empty() {
                    return Ok(());
                }
                done = start;
                length = match self.attempt(run).boxed().await.or_else(|error| self.after_failure(error))? {
                    Attempt::Committed(results) => {
                        merge(reply, results, &[]);
                        (done, start, backoff) = (end, end, RUN_MIN);
                        RUN_MAX.min(2 * length)
                    }
                    Attempt::EndsBefore(position) => position - start,
                    Attempt::Refused => (end - start) / 4,
                };
                if length < RUN_MIN {
                    (start, length, backoff) = (start + backoff, TRIAL_MAX, RUN_MAX.min(2 * backoff));
                }
            }
            self.send_plainly(done..command.statements.len(), reply).await
        })
    }

    async fn send_plainly(&self, positions: Range<usize>, reply: &mut WriteReply) -> Result<()> {
        let destinations = Destinations { record: self.record, command: self.sender.command, positions };
        self.sender.run_in_order(destinations, reply).boxed().await
    }

    /// The longest run that begins at `start` and has at most `length` statements. It may be empty.
    fn run_from(&self, start: usize, length: usize) -> Run {
        let mut run = Run { positions: start..start, ..Run::default() };
        while run.positions.len() < length && self.extend(&mut run).is_some() {}
        run
    }

    /// Adds the next statement. `None` if it does not fit the others.
    fn extend(&self, run: &mut Run) -> Option<()> {
        let (Sender { seeker, cx, command, .. }, at) = (self.sender, run.positions.end);
        let read = command.statements.get(at).filter(|statement| !statement.is_multi())?.target()?;
        let filter = read.parse_filter(&read.parse_variables()).ok()?;
        let shard_refs = shards_matching(self.record, &filter);
        let is_targeted = shard_refs.len() == 1;
        let is_named =
            is_targeted && read.hint.is_none() && read.sort.is_none() && target::ids(&filter).is_some();
        let is_alike = shard_refs
            .iter()
            .map(|shard_ref| shard_ref.shard)
            .eq(run.shard_refs.iter().map(|shard_ref| shard_ref.shard));
        if run.positions.is_empty() {
            run.batch = (!is_named).then(|| seeker.begin_batch(cx, command, at));
        } else {
            let fits = (is_alike || is_targeted && run.shard_refs.len() == 1)
                && is_named == run.batch.is_none()
                && run.batch.as_mut().is_none_or(|batch| seeker.add_to_batch(cx, command, at, batch));
            fits.then_some(())?;
        }
        if let [shard_ref] = &shard_refs[..] {
            run.parts.add(at, shard_ref.clone(), None);
        }
        run.requests += usize::from(!is_targeted || !is_alike);
        (run.shard_refs, run.positions.end) = (shard_refs, at + 1);
        Some(())
    }

    /// Ends this attempt at the command, unless the statements may succeed in another way.
    fn after_failure(&self, failure: NotCommitted) -> Result<Attempt> {
        let client = self.sender.client;
        match failure {
            NotCommitted::Aborted(error) if !is_stale(&error) => {
                if error.code == Code::WRITE_CONFLICT {
                    client
                        .service()
                        .writer
                        .contention
                        .open(&client.cluster().clock, QueueKey::Runs(self.record.id));
                }
                Ok(Attempt::Refused)
            }
            NotCommitted::Aborted(error) | NotCommitted::Unknown(error) => Err(error),
        }
    }

    async fn attempt(&self, Run { batch, shard_refs, mut parts, .. }: Run) -> Result<Attempt, NotCommitted> {
        let Sender { seeker, cx, command, .. } = self.sender;
        let is_conditional = batch.as_ref().is_some_and(|batch| batch.known.is_conditional);
        if let Some(batch) = batch.filter(|_| shard_refs.len() > 1) {
            let (located, rest) =
                seeker.locate_batch(cx, command, batch, &shard_refs).await.map_err(NotCommitted::Aborted)?;
            if let Some(first) = rest.first() {
                return Ok(Attempt::EndsBefore(*first));
            }
            parts = located;
        }
        let parts = Vec::from_iter(parts.0.into_values());
        let snapshot = self.transactions.snapshot_for_write(cx).await.map_err(NotCommitted::Aborted)?;
        let Some(snapshot) = snapshot else { return Ok(Attempt::Refused) };
        let own = self.transactions.own_transaction(cx, &snapshot);
        let replies = self.evaluate(&own, &parts, is_conditional).await.map_err(NotCommitted::Aborted)?;
        let (mut results, mut recorded, mut added, mut ends) =
            (WriteReply::default(), Vec::new(), Vec::new(), Vec::new());
        for (Part { shard_ref, positions, found }, reply) in parts.into_iter().zip(replies) {
            match reply {
                RunReply::Evaluated { outcomes, new_keys } if outcomes.len() == positions.len() => {
                    positions
                        .iter()
                        .zip(&outcomes)
                        .for_each(|(at, outcome)| self.report(&mut results, *at, outcome));
                    let outcomes =
                        positions.iter().map(|at| command.statement_id(*at)).zip(outcomes).collect();
                    recorded.push(RunPart {
                        shard: shard_ref.shard,
                        fence: found.first().and_then(|found| found.fence),
                        outcomes,
                    });
                    added.extend(new_keys.into_iter().map(|key| (key, shard_ref.shard)));
                }
                RunReply::EndsBefore(at) if at < positions.len() => ends.extend(positions.get(at).copied()),
                other => return Err(NotCommitted::Aborted(unexpected(&other))),
            }
        }
        if let Some(end) = ends.into_iter().min() {
            return Ok(Attempt::EndsBefore(end));
        }
        if own.at.writes().is_some_and(|writes| passes_key_on(writes, &added)) {
            return Ok(Attempt::Refused);
        }
        self.transactions
            .commit_for_command(cx, &own, Vec::new(), RetriedOutcome::Each(recorded))
            .boxed()
            .await?;
        results.counts.sort_unstable_by_key(|count| count.at);
        Ok(Attempt::Committed(results))
    }

    /// Lets each shard evaluate its part in the transaction with the context `own`.
    async fn evaluate(
        &self,
        own: &OperationContext,
        parts: &[Part],
        is_conditional: bool,
    ) -> Result<Vec<RunReply>> {
        let statements: usize = parts.iter().map(|part| part.positions.len()).sum();
        let ask = |Part { shard_ref, positions, found }: &Part| {
            let bytes_max = (positions.len() * STATEMENT_BYTES_MAX.min(RUN_BYTES_MAX / statements)) as u64;
            let command = self.sender.command.part(positions);
            together::asked(
                shard_ref,
                &[],
                JointWork::Run(RunCommand { command, found: found.clone(), is_conditional, bytes_max }),
            )
        };
        let replies = self.sender.client.ask_each(own, parts.iter().map(ask).collect()).boxed().await?;
        let run_reply = |reply| match together::outcome(reply)? {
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
