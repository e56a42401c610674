//! Sends the steps of a plan as writes: in one transaction, in batches, or on trial for a preview.
//!
//! A step that meets a taken unique key waits for the others, which may free it. Those steps are tried again, newest first, as long as one
//! succeeds. Always holds: each step ends as done or as a conflict, and one that is refused has changed nothing.

use std::sync::atomic::{AtomicU64, Ordering};

use base::{Code, CollectionId, Error, Namespace, Result};
use catalog::{CollectionRecord, CollectionState};
use cluster::OperationContext;
use cluster::command::{Tolerance, WriteCommand, WriteReply};
use cluster::context::read_time::{ReadAt, TransactionStatement};
use cluster::retry::{aborts_transaction, ends_command};
use document::edit::Edit;
use document::{Collation, RawDoc};
use futures::FutureExt;
use futures::future::join;

use super::History;
use super::course::{Conflict, Remedy};
use super::plan::Plan;
use super::report::Report;
use super::spool::{Spool, Spooled};
use super::step::Step;

/// The most steps of a batch, and about its most bytes. A dozen shards get a full request each.
pub(super) const BATCH: (usize, usize) = (12_000, 16 * 1024 * 1024);
/// The same on trial. Such a transaction cannot be staged.
const TRIAL_BATCH: (usize, usize) = (1_000, 2 * 1024 * 1024);
/// How often a trial begins again because other clients have written its documents.
const TRIALS_MAX: usize = 3;
/// How often steps are tried again that wait for unique keys.
const ROUNDS_MAX: usize = 100;

/// How the writes of an undo are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Atomic,
    Batches,
    Preview,
}

/// Gets each step when it has ended.
type Ended<'a> = &'a mut (dyn FnMut(Step, Option<Conflict>) + Send);

/// Sends steps in one context.
struct Writer<'a> {
    history: &'a History,
    cx: OperationContext,
    /// The steps that wait for unique keys, by their collection and their position.
    waiting: Spool<Step>,
}

impl History {
    /// Sends all steps. `passed` follows the number of chosen events that are done.
    pub(super) async fn apply(
        &self,
        cx: &OperationContext,
        (mut plan, mode): (Plan, Mode),
        report: &mut Report,
        passed: &AtomicU64,
    ) -> Result<()> {
        let mut own =
            OperationContext { session: None, txn_number: None, reads: Default::default(), ..cx.clone() };
        if mode == Mode::Atomic {
            own.session = Some(self.cluster.next_request().as_session());
            own.at = ReadAt::Transaction(TransactionStatement { number: 1, starts: true });
        }
        let mut writer = Writer::new(self, own);
        let written = writer.write_plan((&mut plan, mode), report, passed).await;
        let cx = &writer.cx;
        match written {
            _ if !matches!(cx.at, ReadAt::Transaction(TransactionStatement { starts: false, .. })) => written,
            Ok(()) => self.transactions.commit(cx, None).boxed().await,
            Err(error) => {
                self.transactions.fail(cx);
                Err(error)
            }
        }
    }

    /// The next steps of a plan. None are left if the batch is empty.
    async fn next_batch(
        &self,
        cx: &OperationContext,
        (plan, batcher): (&mut Plan, &mut Batcher),
        report: &mut Report,
    ) -> Result<Vec<Step>> {
        let mut documents = 0;
        while !plan.is_done() {
            if let Some(batch) = plan.next(report)?.and_then(|step| batcher.add(step)) {
                return Ok(batch);
            }
            documents += 1;
            if documents % TRIAL_BATCH.0 == 0 {
                self.cluster.yield_and_check_deadline(cx).await?;
            }
        }
        Ok(batcher.take())
    }

    /// Tries a batch in a transaction that is never committed, if the collection may refuse a step. Returns the number of steps that
    /// could not be tried.
    async fn try_out(&self, cx: &OperationContext, batch: Vec<Step>, ended: Ended<'_>) -> Result<u64> {
        let (catalog, mut unchecked) = (self.cluster.catalog_copy(), 0);
        let record = batch.first().and_then(|step| catalog.collection(step.collection));
        if let Some(record) = record.filter(|record| may_refuse(record)) {
            for _ in (0..TRIALS_MAX).take_while(|_| record.state == CollectionState::Active) {
                let Some(transaction) = self.transactions.begin_internal(cx, record).await? else { continue };
                let (mut writer, mut ends) = (Writer::new(self, transaction.cx.clone()), Vec::new());
                let on_trial: Ended<'_> = &mut |step, conflict| ends.push((step, conflict));
                let tried = match writer.write(batch.clone(), on_trial).await {
                    Ok(()) => writer.write_waiting(on_trial).await,
                    failed => failed,
                };
                match tried {
                    Ok(()) => {
                        ends.into_iter().for_each(|(step, conflict)| ended(step, conflict));
                        return Ok(0);
                    }
                    Err(error) if aborts_transaction(&error) || error.code == Code::TRANSACTION_TOO_LARGE => {
                    }
                    Err(error) => return Err(error),
                }
            }
            unchecked = batch.len() as u64;
        }
        batch.into_iter().for_each(|step| ended(step, None));
        Ok(unchecked)
    }
}

impl Writer<'_> {
    fn new(history: &History, cx: OperationContext) -> Writer<'_> {
        Writer { history, waiting: Spool::new(&history.cluster, &cx), cx }
    }

    async fn write_plan(
        &mut self,
        (plan, mode): (&mut Plan, Mode),
        report: &mut Report,
        passed: &AtomicU64,
    ) -> Result<()> {
        let limits = if mode == Mode::Preview { TRIAL_BATCH } else { BATCH };
        let (history, cx, mut batcher) = (self.history, self.cx.clone(), Batcher::new(limits));
        let mut batch = history.next_batch(&cx, (plan, &mut batcher), report).await?;
        while !batch.is_empty() {
            let (reached, mut ends) = (plan.passed, Vec::with_capacity(batch.len()));
            let ended: Ended<'_> = &mut |step, conflict| ends.push((step, conflict));
            let write = async {
                match mode {
                    Mode::Preview => history.try_out(&cx, batch, ended).await,
                    _ => self.write(batch, ended).await.map(|()| 0),
                }
            };
            // The next batch is planned while the shards write this one.
            let (unchecked, next) = join(write, history.next_batch(&cx, (plan, &mut batcher), report)).await;
            report.unchecked += unchecked?;
            ends.into_iter().for_each(|(step, conflict)| note(report, &step, conflict));
            passed.store(reached, Ordering::Relaxed);
            batch = next?;
        }
        self.write_waiting(&mut |step, conflict| note(report, &step, conflict)).await
    }

    /// Writes steps of one collection. Those that meet a later write to one field are sent again without it.
    async fn write(&mut self, mut steps: Vec<Step>, ended: Ended<'_>) -> Result<()> {
        while let Some(collection) = steps.first().map(|step| step.collection) {
            let reply = self.send(collection, &steps).boxed().await?;
            let mut matched = vec![false; steps.len()];
            for count in reply.counts.iter().filter(|count| count.n > 0) {
                matched.get_mut(count.at).into_iter().for_each(|is_matched| *is_matched = true);
            }
            let mut errors = reply.write_errors;
            errors.sort_by_key(|(at, _)| *at);
            let mut errors = errors.into_iter().peekable();
            for (at, (step, is_matched)) in std::mem::take(&mut steps).into_iter().zip(matched).enumerate() {
                match errors.next_if(|(failed, _)| *failed == at) {
                    Some((_, error)) => steps.extend(self.after_error(step, error, ended)?),
                    None if is_matched || matches!(step.remedy, Remedy::Insert(_)) => ended(step, None),
                    None => ended(step, Some(Conflict::new("laterWrite"))),
                }
            }
        }
        Ok(())
    }

    async fn send(&mut self, collection: CollectionId, steps: &[Step]) -> Result<WriteReply> {
        let History { cluster, writes, .. } = self.history;
        let (namespace, is_simple) =
            name_of(cluster.catalog_copy().collection(collection).map(AsRef::as_ref))?;
        let collation = (!is_simple).then(Collation::default);
        let statements =
            steps.iter().map(|step| step.statement(collation.as_ref())).collect::<Result<_>>()?;
        let command =
            WriteCommand { ordered: false, counts: true, ..WriteCommand::new(namespace, statements) };
        if matches!(self.cx.at, ReadAt::Now) {
            return writes.write(&self.cx, command).await;
        }
        let reply = writes
            .write_in_transaction(&self.cx, WriteCommand { tolerance: Some(Tolerance::Refusals), ..command })
            .await?;
        if let ReadAt::Transaction(statement) = &mut self.cx.at {
            statement.starts = false;
        }
        Ok(reply)
    }

    /// Returns what is left of a step that was refused, if that can be sent at once.
    fn after_error(&mut self, mut step: Step, error: Error, ended: Ended<'_>) -> Result<Option<Step>> {
        let refused =
            |reason| Some(Conflict { message: Some(error.message.clone()), ..Conflict::new(reason) });
        match error.code {
            _ if ends_command(&error) => return Err(error),
            // The step is not at fault, and may have written a part.
            Code::TRANSACTION_TOO_LARGE | Code::EXCEEDED_MEMORY_LIMIT | Code::INTERNAL_ERROR => {
                return Err(error);
            }
            Code::DUPLICATE_KEY => {
                let key = step
                    .collection
                    .get()
                    .to_be_bytes()
                    .into_iter()
                    .chain(step.position.map(|byte| !byte))
                    .collect();
                self.waiting.add(key, Step { refusal: Some(error.message), ..step })?;
            }
            Edit::MISMATCH => {
                let field =
                    error.details.as_deref().and_then(|details| RawDoc::new(details).get("field")?.as_str());
                ended(
                    step.clone(),
                    Some(Conflict { field: field.map(str::to_owned), ..Conflict::new("laterWrite") }),
                );
                if let (Remedy::Revert(edits), Some(field)) = (&mut step.remedy, field) {
                    let before = edits.len();
                    edits.retain(|edit| edit.top() != field);
                    return Ok((1..before).contains(&edits.len()).then_some(step));
                }
            }
            Code::DOCUMENT_VALIDATION_FAILURE => ended(step, refused("validator")),
            _ => ended(step, refused("refused")),
        }
        Ok(None)
    }

    async fn write_waiting(&mut self, ended: Ended<'_>) -> Result<()> {
        let (cluster, mut before) = (&self.history.cluster, u64::MAX);
        for round in (0..=ROUNDS_MAX).rev() {
            let mut waiting = std::mem::replace(&mut self.waiting, Spool::new(cluster, &self.cx));
            let is_final = round == 0 || waiting.count == 0 || waiting.count >= before;
            waiting.finish(cluster, &self.cx).await?;
            let mut batcher = Batcher::new(BATCH);
            while let Some(mut step) = waiting.next()?.map(|keyed| *keyed.value) {
                if is_final {
                    let conflict = Conflict { message: step.refusal.take(), ..Conflict::new("uniqueKey") };
                    ended(step, Some(conflict));
                } else if let Some(batch) = batcher.add(step) {
                    self.write(batch, ended).await?;
                }
            }
            if is_final {
                break;
            }
            self.write(batcher.take(), ended).await?;
            before = waiting.count;
        }
        Ok(())
    }
}

/// Collects steps into batches for one collection each.
struct Batcher {
    limits: (usize, usize),
    steps: Vec<Step>,
    bytes: usize,
}

impl Batcher {
    fn new(limits: (usize, usize)) -> Batcher {
        Batcher { limits, steps: Vec::new(), bytes: 0 }
    }

    /// Returns the batch before the step, if the step begins another one.
    fn add(&mut self, step: Step) -> Option<Vec<Step>> {
        let bytes = step.size_bytes();
        let is_full = |last: &Step| {
            last.collection != step.collection
                || self.steps.len() >= self.limits.0
                || self.bytes + bytes > self.limits.1
        };
        let full = self.steps.last().is_some_and(is_full).then(|| self.take());
        self.steps.push(step);
        self.bytes += bytes;
        full
    }

    fn take(&mut self) -> Vec<Step> {
        self.bytes = 0;
        std::mem::take(&mut self.steps)
    }
}

fn note(report: &mut Report, step: &Step, conflict: Option<Conflict>) {
    match conflict {
        Some(conflict) => report.add_conflict(step.collection, Some(&step.key), conflict),
        None => report.add_done(step),
    }
}

/// Whether a collection has a validator, or a unique index on other fields than `_id`.
fn may_refuse(record: &CollectionRecord) -> bool {
    let mut indexes = record.indexes.iter().skip(1).map(|(spec, _)| &spec.options);
    record.options.validation.validator.is_some()
        || indexes.any(|options| options.refuses_duplicates() && !options.is_implicit)
}

/// The name of a collection, and whether it compares strings by their bytes. An insert by the name of a dropped one would make a new one.
fn name_of(record: Option<&CollectionRecord>) -> Result<(Namespace, bool)> {
    let record = record.filter(|record| record.state == CollectionState::Active);
    let dropped = || Error::new(Code::NAMESPACE_NOT_FOUND, "A collection was dropped while the undo ran");
    record.map(|record| (record.namespace.clone(), record.collation().is_simple())).ok_or_else(dropped)
}
