//! Executes the operations of a `bulkWrite` as ordinary writes.
//!
//! Ordered operations are executed one run after the other, up to the first that fails. A run consists of consecutive
//! operations on the same collection. Without an order, there is one run for each collection, and several are executed
//! at a time. In a transaction, operations are always ordered, because the first error aborts it.

use std::collections::BTreeMap;

use base::{Error, Namespace, Result};
use bson::Bson;
use futures::StreamExt;
use futures::stream;
use router::OperationContext;
use router::command::{WriteCommand, WriteReply, WriteStatement};
use router::read_time::ReadAt;

use super::operation::Operation;
use crate::call::Call;
use crate::command::writes::config_writes;
use crate::command::writes::empty_timestamps::fill_in_inserts;

/// How many collections are written at a time.
const RUNS_AT_A_TIME: usize = 16;

/// The result of an operation.
#[derive(Clone, Debug)]
pub(super) enum Outcome {
    /// It was executed, with the counts of an ordinary write.
    Done {
        n: u64,
        n_modified: u64,
        /// The `_id` of the document that an upsert has inserted.
        upserted: Option<Bson>,
    },
    Failed(Error),
}

/// The results of all operations.
pub(super) struct Executed {
    /// For each operation its result. `None` if it was not executed, because an earlier one has failed.
    pub(super) outcomes: Vec<Option<Outcome>>,
    /// The ids of operations that an earlier attempt has executed.
    pub(super) retried_statement_ids: Vec<i32>,
}

/// Operations on one collection.
#[derive(Default)]
struct WriteGroup {
    namespace: usize,
    /// The position of each statement in the command.
    positions: Vec<usize>,
    statements: Vec<WriteStatement>,
    /// See `WriteCommand::generated_ids`.
    generated_ids: Vec<usize>,
}

/// Executes operations. Fails if an error concerns the whole command, such as the end of its time.
pub(super) async fn execute(
    call: &Call<'_>,
    namespaces: &[Namespace],
    operations: Vec<Operation>,
    statement_ids: &[i32],
    ordered: bool,
) -> Result<Executed> {
    let outcomes = vec![None; operations.len()];
    let mut executed = Executed { outcomes, retried_statement_ids: Vec::new() };
    let ordered = ordered || call.is_in_transaction();
    let mut batch = Batch { call, context: call.context.clone(), namespaces, statement_ids, ordered };
    if ordered {
        let (runs, failure) = consecutive(operations);
        for run in runs {
            let (positions, done) = batch.write(run).await;
            if executed.add(&positions, done?) {
                return Ok(executed);
            }
            if let ReadAt::Transaction(statement) = &mut batch.context.at {
                statement.starts = false;
            }
        }
        if let Some((at, error)) = failure {
            executed.set(at, Outcome::Failed(error));
        }
        return Ok(executed);
    }
    let (runs, failures) = by_collection(operations);
    for (at, error) in failures {
        executed.set(at, Outcome::Failed(error));
    }
    let writes: Vec<_> = runs.into_iter().map(|run| batch.write(run)).collect();
    // All of them end, even if one fails, so that none is abandoned halfway.
    let (mut running, mut done) = (stream::iter(writes).buffer_unordered(RUNS_AT_A_TIME), Vec::new());
    // The error of the first operation that fails stays whole.
    let (mut bytes_left, mut first) = (base::limits::ERRORS_BYTES_MAX, None::<(usize, Error)>);
    while let Some((positions, mut reply)) = running.next().await {
        if let Ok(reply) = &mut reply {
            let own = reply
                .write_errors
                .first()
                .and_then(|(at, error)| Some((*positions.get(*at)?, error.clone())));
            first = first.into_iter().chain(own).min_by_key(|(at, _)| *at);
            reply.fit_errors(&mut bytes_left);
        }
        done.push((positions, reply));
    }
    for (positions, reply) in done {
        executed.add(&positions, reply?);
    }
    first.into_iter().for_each(|(at, error)| executed.set(at, Outcome::Failed(error)));
    Ok(executed)
}

/// Divides operations into runs of consecutive ones on the same collection, up to the first that cannot be executed.
fn consecutive(operations: Vec<Operation>) -> (Vec<WriteGroup>, Option<(usize, Error)>) {
    let mut runs: Vec<WriteGroup> = Vec::new();
    for (at, Operation { namespace, statement, has_generated_id, .. }) in operations.into_iter().enumerate() {
        let statement = match statement {
            Ok(statement) => statement,
            Err(error) => return (runs, Some((at, error))),
        };
        let earlier = runs.pop_if(|run| run.namespace == namespace);
        let mut run = earlier.unwrap_or(WriteGroup { namespace, ..WriteGroup::default() });
        run.add(at, statement, has_generated_id);
        runs.push(run);
    }
    (runs, None)
}

/// Divides operations into one run for each collection, and those that cannot be executed.
fn by_collection(operations: Vec<Operation>) -> (Vec<WriteGroup>, Vec<(usize, Error)>) {
    let mut runs: BTreeMap<usize, WriteGroup> = BTreeMap::new();
    let mut failures = Vec::new();
    for (at, Operation { namespace, statement, has_generated_id, .. }) in operations.into_iter().enumerate() {
        match statement {
            Ok(statement) => runs
                .entry(namespace)
                .or_insert_with(|| WriteGroup { namespace, ..WriteGroup::default() })
                .add(at, statement, has_generated_id),
            Err(error) => failures.push((at, error)),
        }
    }
    (runs.into_values().collect(), failures)
}

impl WriteGroup {
    fn add(&mut self, at: usize, statement: WriteStatement, has_generated_id: bool) {
        self.generated_ids.extend(has_generated_id.then_some(self.statements.len()));
        self.positions.push(at);
        self.statements.push(statement);
    }
}

/// What all runs of a command have in common.
struct Batch<'b, 'c> {
    call: &'b Call<'c>,
    /// The context of the next run. Only the first one starts a transaction.
    context: OperationContext,
    namespaces: &'b [Namespace],
    statement_ids: &'b [i32],
    ordered: bool,
}

impl Batch<'_, '_> {
    /// Executes a run. Returns the positions of its operations, too.
    async fn write(&self, run: WriteGroup) -> (Vec<usize>, Result<WriteReply>) {
        let WriteGroup { namespace, positions, statements, generated_ids } = run;
        let Some(namespace) = self.namespaces.get(namespace) else {
            return (positions, Err(Error::bad_value("an operation has an invalid nsInfo index")));
        };
        let default = |at: usize| i32::try_from(at).unwrap_or(i32::MAX);
        let ids = positions.iter().map(|at| self.statement_ids.get(*at).copied().unwrap_or(default(*at)));
        let mut command = WriteCommand {
            ordered: self.ordered,
            statement_ids: ids.collect(),
            counts: true,
            generated_ids,
            ..WriteCommand::new(namespace.clone(), statements)
        };
        let backend = &self.call.state.backend;
        let checked = config_writes::check(self.call.spec, &namespace.database);
        let written = match checked.and(fill_in_inserts(self.call, &mut command).await) {
            Ok(()) => backend.write(&self.context, command).await,
            Err(error) => Err(error),
        };
        let reply = match written {
            // The collection cannot be written, so each of the operations fails.
            Err(error) if !router::ends_command(&error) => {
                let failing = if self.ordered { 1 } else { positions.len() };
                let write_errors = (0..failing).map(|at| (at, error.clone())).collect();
                Ok(WriteReply { write_errors, ..WriteReply::default() })
            }
            other => other,
        };
        (positions, reply)
    }
}

impl Executed {
    /// Adds the results of a run. Returns whether an operation has failed.
    fn add(&mut self, positions: &[usize], reply: WriteReply) -> bool {
        let place = |at: usize| positions.get(at).copied().unwrap_or(at);
        for count in reply.counts {
            self.count(place(count.at), count.n, count.n_modified);
        }
        for (at, id) in reply.upserted {
            if let Some(Some(Outcome::Done { upserted, .. })) = self.outcomes.get_mut(place(at)) {
                *upserted = Some(id);
            }
        }
        self.retried_statement_ids.extend(reply.retried_statement_ids);
        let failed = !reply.write_errors.is_empty();
        for (at, error) in reply.write_errors {
            self.set(place(at), Outcome::Failed(error));
        }
        failed
    }

    fn count(&mut self, at: usize, more: u64, more_modified: u64) {
        match self.outcomes.get_mut(at) {
            Some(Some(Outcome::Done { n, n_modified, .. })) => {
                *n += more;
                *n_modified += more_modified;
            }
            Some(outcome @ None) => {
                *outcome = Some(Outcome::Done { n: more, n_modified: more_modified, upserted: None });
            }
            _ => {}
        }
    }

    fn set(&mut self, at: usize, outcome: Outcome) {
        if let Some(place) = self.outcomes.get_mut(at) {
            *place = Some(outcome);
        }
    }
}
