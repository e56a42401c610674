//! The first statements of an ordered command, which later attempts leave out.
//!
//! Retry records do not suffice for a statement for many documents. A shard in which it has changed nothing has no record of it, and would
//! apply it to the documents that later statements have written. Drivers do not retry such a command, so one router makes all attempts.
//!
//! Always holds: these statements have ended without an error, and the router notes that before it sends the next one.

use base::Result;
use cluster::OperationContext;
use cluster::command::WriteReply;
use cluster::peer::{Operation, OperationReply};
use parking_lot::Mutex;

use super::reply::{merge, not_as_refused, sort_results, write_reply};

/// The number of those statements, and their results.
#[derive(Default)]
pub(super) struct FinishedStatements(Mutex<(usize, WriteReply)>);

impl FinishedStatements {
    /// `None` if each attempt may begin with the first statement. In a transaction, a failed attempt has no effect.
    pub(super) fn of(cx: &OperationContext, write: &Operation) -> Option<Box<FinishedStatements>> {
        let Operation::Write(command) = write else { return None };
        (command.ordered && cx.at.writes().is_none() && command.followed_multi_writes().next().is_some())
            .then(Box::default)
    }

    pub(super) fn count(&self) -> usize {
        self.0.lock().0
    }

    /// Notes that the statements before `end` have ended, and takes their results from the reply of the attempt.
    pub(super) fn advance(&self, end: usize, reply: &mut WriteReply) {
        let (count, results) = &mut *self.0.lock();
        *count = end;
        merge(results, std::mem::take(reply), &[]);
    }

    /// The outcome of the whole command, given that of the remaining statements. `positions` are theirs, unless `rest` already uses these.
    pub(super) fn complete(
        &self,
        rest: Result<OperationReply>,
        positions: &[usize],
    ) -> Result<OperationReply> {
        let results = &mut self.0.lock().1;
        let rest = write_reply(rest.map_err(|error| not_as_refused(error, results))?)?;
        merge(results, rest, positions);
        sort_results(results);
        Ok(OperationReply::Write(std::mem::take(results)))
    }
}
