//! Sends steps as ordinary writes, in a transaction or without one.
//!
//! Always holds: each step ends as done or as a conflict, and one that is refused has changed nothing.

use base::{Code, CollectionId, Error, Result};
use cluster::OperationContext;
use cluster::command::{Tolerance, WriteCommand, WriteReply};
use cluster::context::read_time::{ReadAt, TransactionStatement};
use cluster::retry::ends_command;
use document::edit::Edit;
use document::{Collation, RawDoc};
use futures::FutureExt;

use crate::history::History;
use crate::report::Conflict;
use crate::steps::step::{Remedy, Step, active};

/// Steps that have ended. Those with a conflict were not written.
pub(super) type Ends = Vec<(Step, Option<Conflict>)>;

/// Executes the steps of an undo in one operation context.
pub(super) struct Writer<'a> {
    history: &'a History,
    cx: OperationContext,
}

impl<'a> Writer<'a> {
    pub(super) fn new(history: &'a History, cx: &OperationContext, is_transaction: bool) -> Writer<'a> {
        let mut cx =
            OperationContext { session: None, txn_number: None, reads: Default::default(), ..cx.clone() };
        if is_transaction {
            cx.session = Some(history.cluster.ids.next_request().as_session());
            cx.at = ReadAt::Transaction(TransactionStatement { number: 1, starts: true });
        }
        Writer { history, cx }
    }

    /// Commits its transaction if all was `written`, and otherwise aborts it.
    pub(super) async fn finish(self, written: Result<()>) -> Result<()> {
        match written {
            _ if !matches!(self.cx.at, ReadAt::Transaction(TransactionStatement { starts: false, .. })) => {
                written
            }
            Ok(()) => self.history.transactions.commit(&self.cx, None).boxed().await,
            Err(error) => {
                self.history.transactions.fail(&self.cx);
                Err(error)
            }
        }
    }

    /// Writes steps of one collection. Those that meet a later write to an independent field are sent again without that field.
    pub(super) async fn write(&mut self, mut steps: Vec<Step>) -> Result<Ends> {
        let mut ends = Vec::with_capacity(steps.len());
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
                let mut conflict = match errors.next_if(|(failed, _)| *failed == at) {
                    Some((_, error)) => Some(conflict_of(error)?),
                    None if is_matched || matches!(step.remedy, Remedy::Insert(_)) => None,
                    None => Some(Conflict::new("laterWrite")),
                };
                if let Some(Conflict { field, .. }) = &mut conflict {
                    field.take_if(|_| !step.is_divisible());
                    steps.extend(field.as_deref().and_then(|field| step.without(field)));
                }
                ends.push((step, conflict));
            }
        }
        Ok(ends)
    }

    async fn send(&mut self, collection: CollectionId, steps: &[Step]) -> Result<WriteReply> {
        let (catalog, writes) = (self.history.cluster.catalog.copy(), &self.history.writes);
        let record = active(&catalog, collection)?;
        let collation = (!record.collation().is_simple()).then(Collation::default);
        let statements =
            steps.iter().map(|step| step.statement(collation.as_ref())).collect::<Result<_>>()?;
        let command = WriteCommand {
            ordered: false,
            counts: true,
            ..WriteCommand::new(record.namespace.clone(), statements)
        };
        if matches!(self.cx.at, ReadAt::Now) {
            // Each batch waits for the transactions of applications as a command of its own would.
            self.cx.offload.forget_lock_wait();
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
}

/// Fails if the error of a write ends the undo.
fn conflict_of(error: Error) -> Result<Conflict> {
    let reason = match error.code {
        _ if ends_command(&error) => return Err(error),
        // The step is not at fault, and may have written a part.
        Code::TRANSACTION_TOO_LARGE | Code::EXCEEDED_MEMORY_LIMIT | Code::INTERNAL_ERROR => {
            return Err(error);
        }
        Edit::MISMATCH => {
            let field =
                error.details.as_deref().and_then(|details| RawDoc::new(details).get("field")?.as_str());
            return Ok(Conflict { field: field.map(str::to_owned), ..Conflict::new("laterWrite") });
        }
        Code::DUPLICATE_KEY => "uniqueKey",
        Code::DOCUMENT_VALIDATION_FAILURE => "validator",
        _ => "refused",
    };
    Ok(Conflict { message: Some(error.message), ..Conflict::new(reason) })
}
