//! Takes the changes of documents back (`docs/decisions/110-whole-undos.md`).
//!
//! 1. The `plan` sorts the chosen events, and all later ones of the same documents, by document.
//! 2. The `course` of a document lets earlier undos `cancel` their statements, has the `judge` find the conflicts, and ends with a `step`.
//! 3. Where documents depend on each other, a `rehearsal` repeats that without writing. It collects `rulings` about transactions and removals,
//!    checks `constraints`, and forms `groups`.
//! 4. `apply` sends the steps, and each `pack` of groups as a transaction. A step is conditional, so its shard finds the writes that the plan
//!    has not seen. `rewrites` finds those that have left the values as they were.

mod paths;
mod pages;

mod stranded;
mod transfers;
mod removals;
mod rulings;
mod goal;
mod cancel;
mod judge;
mod pending;
mod course;

mod groups;
mod plan;
mod lookup;
mod expiry;
mod constraints;
mod rehearsal;

mod writer;
mod rewrites;
mod pack;
mod apply;

#[cfg(test)]
mod tests;

use std::sync::atomic::AtomicU64;

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::command::history::UndoCommand;
use cluster::retry::aborts_transaction;
use futures::FutureExt;
use query::staged::Size;

use self::apply::Mode;
pub(crate) use self::expiry::{EXPIRED, Expiry};
pub(crate) use self::goal::{Goal, Terms};
pub(crate) use self::pages::{Pages, id_key};
pub(crate) use self::removals::{Missing, Vicinity};
pub(crate) use self::stranded::COPIES_MAX;
use crate::history::History;
use crate::report::Report;
use crate::shown::Dates;
use crate::steps::step::BATCH;
use crate::survey;
use coordinator::ConflictRetries;

/// The code of a transaction in which a shard has refused a step that the rehearsal had accepted.
const UNFORESEEN: Code = Code::OPERATION_FAILED;

impl History {
    /// Whether a document or a field cannot come back, so that nothing may be removed. Changes nothing.
    pub(crate) async fn strands_values(&self, cx: &OperationContext, goal: &Goal) -> Result<bool> {
        if goal.rulings.withholds || !goal.restores() && goal.leaving_units.is_empty() {
            return Ok(goal.rulings.withholds);
        }
        let (mut plan, _) = self.plan(cx, goal).boxed().await?;
        self.rehearse(cx, goal, &mut plan).boxed().await?;
        Ok(plan.rulings.withholds)
    }

    /// Returns whether the documents were written in one transaction, or would be. `recorded` is the progress, if the caller records it.
    pub(crate) async fn undo_documents(
        &self,
        cx: &OperationContext,
        (command, goal): (&UndoCommand, &Goal),
        recorded: Option<&AtomicU64>,
        report: &mut Report,
    ) -> Result<bool> {
        let own = AtomicU64::new(0);
        let (is_atomic, passed) = (goal.is_one_transaction(command)?, recorded.unwrap_or(&own));
        report.withholds |= goal.rulings.withholds;
        if goal.collections.is_empty() {
            return Ok(is_atomic);
        }
        let run = |mode, mut report: Report| async move {
            let (mut plan, losses) = self.plan(cx, goal).boxed().await?;
            let gaps =
                survey::gaps(&losses, goal.first, &|_| true, (&goal.chooser.sight, Dates::of(&self.cluster)));
            if !gaps.is_empty() && !command.is_partial {
                return Err(survey::history_lost(&gaps));
            }
            plan.rulings.withholds |= report.withholds || !gaps.is_empty() && !command.removes_anyway;
            if self.needs_rehearsal(cx, (goal, &plan), command.is_dry_run) {
                self.rehearse(cx, goal, &mut plan).boxed().await?;
            }
            self.apply(cx, (goal, plan, mode), &mut report, passed).boxed().await?;
            Ok(report)
        };
        if command.is_dry_run {
            *report = run(Mode::Preview, report.clone()).await?;
            return Ok(is_atomic);
        }
        let is_small = goal.counts.total() <= BATCH.0 as u64;
        let mut retries = if is_small { ConflictRetries::SMALL_UNDO } else { ConflictRetries::LARGE_UNDO };
        while is_atomic && retries.has_attempts_left() {
            retries.begin_attempt(&self.cluster).await;
            let may_divide = command.is_atomic.is_none();
            match run(Mode::Atomic, report.clone()).await {
                Ok(done) => {
                    *report = done;
                    return Ok(true);
                }
                Err(error)
                    if matches!(error.code, Code::TRANSACTION_TOO_LARGE | UNFORESEEN) && may_divide =>
                {
                    break;
                }
                Err(error) if !aborts_transaction(&error) => return Err(error),
                Err(_) if retries.has_attempts_left() => {}
                Err(_) if may_divide && !is_small => break,
                Err(error) => {
                    let message = "No document was changed, because other clients keep writing the same documents. An undo in batches \
                                   (atomic: false) does not need them to pause";
                    return Err(Error::new(error.code, message));
                }
            }
        }
        let batches = run(Mode::Batches, report.clone()).boxed();
        *report = match recorded {
            Some(_) => batches.await?,
            None => {
                self.with_progress(cx, (goal, &command.fields), Default::default(), passed, batches).await?
            }
        };
        Ok(false)
    }
}

impl Goal {
    /// Fails with `TransactionTooLarge` (257) if the client insists on a transaction that cannot write so much.
    pub(crate) fn is_one_transaction(&self, command: &UndoCommand) -> Result<bool> {
        match command.is_atomic {
            Some(true) => self.size.check().map(|()| true),
            Some(false) => Ok(false),
            // Documents may have grown, so one that is just at a limit would hardly fit.
            None => {
                Ok(Size { documents: self.size.documents.saturating_add(1), ..self.size }.check().is_ok())
            }
        }
    }
}
