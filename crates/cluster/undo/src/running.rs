//! Finds the chosen statements that still run, among the operations that `currentOp` lists.
//!
//! Always holds: an undo asks the nodes before it fixes the time up to which it reads events. So it either reads all events of a statement,
//! or reports that statement as running. The exception is a node that does not answer, which must not hold an undo up.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Author, Namespace, Result, Stamp, StatementId, Timestamp};
use bson::Document;
use cluster::command::history::Choice;
use cluster::{ClientRequest, OperationContext};

use crate::history::History;
use crate::shown::{Dates, time_in};
use crate::sight::Sight;
use crate::survey::{Chooser, Survey};

/// How long an undo waits for its statements to end. The ordinary writes of an application end within this time.
const PATIENCE: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

/// The work that has not ended.
pub(crate) struct Running {
    pub(crate) statements: Vec<RunningStatement>,
    /// The applications of the open transactions that have written something. These writes have no events before their commit.
    /// `None` stands for one whose first connection has closed.
    pub(crate) writing: BTreeSet<Option<String>>,
}

fn writing_application(operation: &Document) -> Option<Option<String>> {
    let written = operation.get_document("transaction").ok()?.get_i64("documentsWritten").ok()?;
    (written > 0).then(|| operation.get_str("appName").ok().map(str::to_owned))
}

/// A command that writes outside a transaction, and has not ended.
pub(crate) struct RunningStatement {
    /// Its `opid`.
    operation: String,
    stamp: Stamp,
    /// The collection that it writes to, unless it may write to several.
    target: Option<Namespace>,
}

impl RunningStatement {
    fn read(operation: &Document) -> Option<RunningStatement> {
        let own = operation.get_document("psdbStatement").ok()?;
        Some(RunningStatement {
            operation: operation.get_str("opid").ok()?.to_owned(),
            stamp: Stamp {
                statement: StatementId::range(own.get_str("id").ok()?)?.0,
                began: time_in(own, "began")?,
                author: Author::new(own.get_str("user").ok()?, operation.get_str("appName").ok()?, ""),
            },
            target: own.get_str("ns").ok().and_then(|name| Namespace::parse(name).ok()),
        })
    }

    /// The sentence for `leftOut`, if the statement is chosen. It need not have written anything yet.
    pub(crate) fn left_out(&self, chooser: &Chooser, survey: &Survey) -> Option<String> {
        let RunningStatement { operation, stamp, target } = self;
        let is_chosen = survey.has(stamp.statement)
            || chooser.has_statement(stamp, stamp.began)
                && target.as_ref().is_some_and(|name| chooser.sight.sees(name));
        is_chosen.then(|| {
            format!(
                "the further writes of the statement {}, which was still running. Stop it with \
                 db.killOp(\"{operation}\") in psdb shell, and repeat the undo",
                stamp.statement
            )
        })
    }
}

impl History {
    /// What runs on any node, after a short wait for the statements that a choice may have up to `as_of`.
    pub(crate) async fn running_statements(
        &self,
        cx: &OperationContext,
        (sight, dates): (&Sight, Dates),
        choice: &Choice,
        as_of: Timestamp,
    ) -> Result<Running> {
        let (clock, selection) = (&self.cluster.clock, dates.selection(choice, as_of));
        let has_only_loops = choice.ids.is_empty() && !choice.loops.is_empty();
        let is_awaited = |RunningStatement { stamp, target, .. }: &RunningStatement| {
            let is_during_loop = choice.loops.iter().any(|own| (own.first..=own.last).contains(&stamp.began));
            (is_during_loop || !has_only_loops && selection.has(stamp, stamp.began))
                && target.as_ref().is_none_or(|name| sight.sees(name))
        };
        let started = clock.monotonic();
        loop {
            let answers =
                self.cluster.clients.survey(None, ClientRequest::List { idle: false }).await?.answers;
            let operations = || answers.iter().flat_map(|answer| &answer.documents);
            let statements = Vec::from_iter(operations().filter_map(RunningStatement::read));
            if !statements.iter().any(is_awaited) || clock.monotonic().since(started) >= PATIENCE {
                return Ok(Running {
                    statements,
                    writing: operations().filter_map(writing_application).collect(),
                });
            }
            tokio::time::sleep(LOOK_INTERVAL).await;
            cx.check(clock.monotonic())?;
        }
    }
}
