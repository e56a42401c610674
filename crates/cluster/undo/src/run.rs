//! `psdbUndo`: checks the chosen statements, restores collections, then documents, removes last, and reports.
//!
//! Always holds: privileges, refusals and lost history are checked before anything changes. Sending the same command again does only what
//! is left.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use access::Authority;
use base::words::listed;
use base::{Code, Error, Result, Stamp, StatementId, Timestamp};
use bson::{Document, doc};
use cluster::OperationContext;
use cluster::command::history::{Choice, UndoCommand};
use document::DocBuf;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::collections::{Arrangement, Journal};
use crate::documents::{Goal, Missing, Terms};
use crate::history::History;
use crate::repeats::{self, OpenRun};
use crate::report::Report;
use crate::running::Running;
use crate::shown::{Dates, long, timestamp};
use crate::sight::Sight;
use crate::steps::entry::OF_TRANSACTIONS;
use crate::steps::forecast::Forecast;
use crate::survey::{Chooser, Survey, history_lost};

/// Most statements that a reply describes.
const STATEMENTS_MAX: usize = 20;
/// Most sentences of `leftOut`.
const SENTENCES_MAX: usize = 100;
/// How often an undo plans again because other clients have changed its collections.
const SWAPS_MAX: usize = 20;

impl History {
    /// `psdbUndo`. `authority` is `None` if nobody's privileges are checked. Errors:
    ///
    /// - `NoMatchingDocument` (47): no statement has one of the ids.
    /// - `ChangeStreamHistoryLost` (286): a part of the history is gone.
    /// - `IllegalOperation` (20): a statement has written to a collection whose writes cannot be undone.
    pub fn undo<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: UndoCommand,
        authority: Option<Arc<Authority>>,
    ) -> BoxFuture<'a, Result<Document>> {
        Box::pin(self.run_undo(cx, command, authority))
    }

    async fn run_undo(
        &self,
        cx: &OperationContext,
        command: UndoCommand,
        authority: Option<Arc<Authority>>,
    ) -> Result<Document> {
        check_merge(&command)?;
        self.cluster.threads.offload(cx).await;
        let (sight, dates) =
            (self.sight(cx, &command.choice.scope, authority).await?, Dates::of(&self.cluster));
        let mut unfinished = self.await_undos(cx, &command.choice.ids).boxed().await?;
        let Choice { ids, loops, until, .. } = &command.choice;
        let is_period = ids.is_empty() && loops.is_empty();
        let is_open = is_period && until.is_none();
        let as_of = match command.as_of {
            Some(as_of) => as_of,
            // A period must end before the nodes are asked, or it could have a statement that begins after their answers.
            None if is_period => self.changes.present(cx, &sight.scope).await?,
            None => Timestamp::from_u64(u64::MAX),
        };
        let Running { statements: running, writing } =
            self.running_statements(cx, (&sight, dates), &command.choice, as_of).boxed().await?;
        let now = self.changes.present(cx, &sight.scope).await?;
        let as_of = as_of.min(now);
        let (mut chooser, mut journal, mut survey) =
            self.find_statements(cx, (sight.clone(), dates), &command.choice, (as_of, now)).boxed().await?;
        let earlier_end = repeats::earlier_end(
            &self.cluster.catalog.copy(),
            (&command.choice, &chooser.selection),
            &survey,
        )
        .filter(|_| is_open);
        if let Some(end) = earlier_end {
            (chooser, journal, survey) =
                self.find_statements(cx, (sight, dates), &command.choice, (end, now)).boxed().await?;
        }
        // The audit log names them also if the undo fails.
        survey
            .collections
            .keys()
            .chain(&chooser.sight.followed)
            .for_each(|id| cx.offload.note_collection(*id));
        let catalog = self.cluster.catalog.now().await?;
        chooser.sight.settings = Arc::clone(catalog.settings());
        survey.check_rights(&chooser.sight, &catalog, (command.is_forced, cx.bypasses_validator))?;
        survey.check_ids(&chooser.selection, &catalog)?;
        // The first digits of an id may also fit an undo that the client may not see.
        unfinished.retain(|id| survey.has(*id));

        let (id, (statements, count)) = (survey.undo_id(&command), statements(&survey, dates));
        let cx = &stamped(cx, id, (&statements, count), &survey);
        let running = Vec::from_iter(running.iter().filter_map(|own| own.left_out(&chooser, &survey)));
        if is_open && earlier_end.is_none() && !command.is_dry_run && (count > 0 || !running.is_empty()) {
            let began = cx.stamp.as_ref().map_or(now, |stamp| stamp.began.max(as_of));
            let run =
                OpenRun::new(&command.choice, [chooser.selection.since, as_of, began], cx.stamp.as_ref());
            // A catalog that has no room for the record must not prevent the undo.
            let _ = self.cluster.catalog.change_settings(run.changes(&catalog)?).boxed().await;
        }
        let mut fields = command.fields.to_document();
        fields.insert("asOf", timestamp(as_of));
        let command = &UndoCommand { fields: DocBuf::encode(&fields)?, ..command };
        let mut arrangement = Arrangement::new((self, cx), (command, &chooser), journal, id);
        arrangement.refresh().boxed().await?;
        let mut marks = arrangement.marks(&survey).boxed().await;
        marks.refused.extend(survey.take_refused(&catalog, &arrangement.leaving()));
        marks.missing.extend(survey.missing(&chooser, &catalog, dates));
        let mut report = Report::new(command.listed.clone(), dates);
        report.left_out = [accept_gaps(marks.refused, marks.missing, command)?, marks.unknown].concat();

        let has_gaps = !report.left_out.is_empty();
        let missing = arrangement.find_missing(&survey, &writing).boxed().await?;
        let run = CheckedUndo {
            history: self,
            cx,
            command,
            chooser: &chooser,
            survey,
            arrangement,
            as_of,
            has_gaps,
            missing: &missing,
            may_remove: false,
        };
        let is_atomic = run.execute(&mut report).boxed().await?;
        if let Some(cause) = missing.cause.filter(|_| report.withheld > 0) {
            report.left_out.push(format!("what may be the last copy of something, because {cause}"));
        }
        if !command.is_dry_run && !unfinished.is_empty() {
            self.abandon(unfinished).await?;
        }
        report
            .left_out
            .splice(..0, running.into_iter().chain(earlier_end.map(|end| after_earlier_run(end, dates))));
        report.left_out.extend(marks.notes.into_iter().chain(chooser.misdated.iter().cloned()));
        shorten(&mut report.left_out);
        let mut reply = doc! {
            "undo": (count > 0).then(|| id.to_string()),
            "dryRun": command.is_dry_run,
            "asOf": timestamp(as_of),
            "until": is_period.then(|| dates.date(chooser.selection.until)),
            "statementCount": long(count),
            "statements": statements,
            "atomic": is_atomic,
        };
        reply.extend(report.into_document(count > 0));
        Ok(reply)
    }

    /// The chosen statements up to `as_of`.
    async fn find_statements(
        &self,
        cx: &OperationContext,
        (sight, dates): (Sight, Dates),
        choice: &Choice,
        (as_of, now): (Timestamp, Timestamp),
    ) -> Result<(Chooser, Journal, Survey)> {
        let mut chooser = self.chooser(cx, (sight, dates), choice, as_of, now).boxed().await?;
        let mut journal = Journal::read(&self.changes, &chooser.sight, chooser.selection.since).await?;
        chooser.sight.followed = journal
            .choose(&chooser.sight, &chooser.selection, &|stamp| chooser.has_statement(stamp, stamp.began));
        let definers = journal.statements(&chooser);
        let survey = self.survey(cx, &mut chooser, definers, now).boxed().await?;
        Ok((chooser, journal, survey))
    }
}

/// An undo whose statements are found and checked.
struct CheckedUndo<'a> {
    history: &'a History,
    cx: &'a OperationContext,
    command: &'a UndoCommand,
    chooser: &'a Chooser,
    survey: Survey,
    arrangement: Arrangement<'a>,
    as_of: Timestamp,
    /// Whether a step has no history, or cannot be undone.
    has_gaps: bool,
    missing: &'a Missing,
    /// Whether it has found that all documents can come back, so that collections may be removed.
    may_remove: bool,
}

impl CheckedUndo<'_> {
    /// Returns whether the documents were written in one transaction, or would be.
    async fn execute(mut self, report: &mut Report) -> Result<bool> {
        let (history, cx, command, passed) = (self.history, self.cx, self.command, &AtomicU64::new(0));
        let goal = self.prepare().boxed().await?;
        let has_steps = self.arrangement.has_work() || history.record_of(goal.id).is_some();
        if command.is_dry_run || !has_steps {
            return self.complete(&goal, None, report).boxed().await;
        }
        let needs = self.arrangement.needs();
        let work = async {
            for _ in 0..SWAPS_MAX {
                if self.arrangement.swap(self.may_remove).boxed().await? {
                    return self.complete(&self.goal().await?, Some(passed), report).boxed().await;
                }
                self.prepare().boxed().await?;
            }
            let message = "Nothing was changed, because other clients keep creating or changing the collections of the undo. Try again";
            Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message))
        };
        history.with_progress(cx, (&goal, &command.fields), needs, passed, work.boxed()).await
    }

    /// Decides whether the plan for the collections may remove any, and checks that plan.
    async fn prepare(&mut self) -> Result<Goal> {
        if !self.may_remove && self.arrangement.removes_documents() {
            self.may_remove = !self.history.strands_values(self.cx, &self.goal().await?).await?;
            if !self.may_remove {
                self.arrangement.withhold();
            }
        }
        self.arrangement.check()?;
        let goal = self.goal().await?;
        goal.is_one_transaction(self.command).map(|_| goal)
    }

    async fn goal(&self) -> Result<Goal> {
        let (written, leaving) = (self.arrangement.written(&self.survey), self.arrangement.leaving());
        let is_stranded = |id| !written.contains(id) && !leaving.contains(id);
        let is_incomplete = self.has_gaps
            || self.arrangement.is_incomplete()
            || self.survey.collections.keys().any(is_stranded);
        let terms = Terms {
            id: self.survey.undo_id(self.command),
            as_of: self.as_of,
            written,
            leaving,
            unlogged: self.arrangement.unlogged(),
            carried: self.arrangement.carried_units(&self.survey).boxed().await?,
            is_incomplete,
            missing: self.missing.clone(),
        };
        Ok(Goal::new(self.chooser.clone(), &self.survey, self.command, terms))
    }

    /// Does what follows the change of the names.
    async fn complete(
        &mut self,
        goal: &Goal,
        passed: Option<&AtomicU64>,
        report: &mut Report,
    ) -> Result<bool> {
        self.arrangement.describe(&self.survey, report);
        if self.command.is_dry_run {
            report.forecast = Forecast::of(self.arrangement.merged_collections());
        }
        let is_atomic =
            self.history.undo_documents(self.cx, (self.command, goal), passed, report).boxed().await?;
        self.arrangement.finish(report).boxed().await?;
        Ok(is_atomic && !self.arrangement.has_merges())
    }
}

fn check_merge(command: &UndoCommand) -> Result<()> {
    let reason = match () {
        () if !command.merges => return Ok(()),
        () if command.new_name.is_some() => "as: a merge keeps the collection's name",
        () if command.is_atomic == Some(true) => "atomic: a merge copies in batches",
        () => return Ok(()),
    };
    Err(Error::bad_value(format!("The option merge cannot be combined with {reason}")))
}

/// The descriptions of the largest statements and of the first changes of definitions, and the number of all statements.
fn statements(survey: &Survey, dates: Dates) -> (Vec<Document>, u64) {
    let mut definers =
        Vec::from_iter(survey.definers.values().filter(|(_, loss)| loss.is_none()).map(|(stamp, _)| stamp));
    definers.sort_by_key(|stamp| stamp.began);
    let mut statements = survey.tallies.largest(STATEMENTS_MAX, dates);
    statements.extend(definers.iter().take(STATEMENTS_MAX).map(|stamp| dates.statement(stamp, stamp.began)));
    (statements, survey.tallies.count + definers.len() as u64)
}

/// Fails unless the undo may begin. Returns a sentence about each part that a partial undo leaves out.
fn accept_gaps(refused: Vec<String>, missing: Vec<String>, command: &UndoCommand) -> Result<Vec<String>> {
    match () {
        () if command.is_partial => Ok([refused, missing].concat()),
        () if !refused.is_empty() => {
            let message =
                format!("Nothing was changed: {}. The option partial takes the rest back", listed(&refused));
            Err(Error::new(Code::ILLEGAL_OPERATION, message))
        }
        () if !missing.is_empty() => Err(history_lost(&missing)),
        () => Ok(Vec::new()),
    }
}

/// The sentence for `leftOut` about the statements after the end of an earlier run's period.
fn after_earlier_run(end: Timestamp, dates: Dates) -> String {
    let date = dates.date(end).try_to_rfc3339_string().unwrap_or_default();
    format!(
        "the statements after {date}, where this period has ended in an earlier run. To choose them too, give the \
         period an end (until)"
    )
}

/// Leaves out repeated sentences, and counts those for which a reply has no room.
fn shorten(sentences: &mut Vec<String>) {
    let mut known = BTreeSet::new();
    sentences.retain(|sentence| known.insert(sentence.clone()));
    if sentences.len() > SENTENCES_MAX {
        let further = sentences.drain(SENTENCES_MAX..).count();
        sentences.push(format!("further steps that are not undone: {further}"));
    }
}

/// The context whose writes belong to the undo with this id. Its shape names the first of its statements.
fn stamped(
    cx: &OperationContext,
    id: StatementId,
    (statements, count): (&[Document], u64),
    survey: &Survey,
) -> OperationContext {
    let first = statements.first().and_then(|first| first.get_str("statement").ok()).unwrap_or_default();
    let chosen = if count > 1 { format!("{first} and {} more", count - 1) } else { first.to_owned() };
    let chosen = chosen + if survey.units.is_empty() { "" } else { OF_TRANSACTIONS };
    let restamp =
        |stamp: &Stamp| Stamp { statement: id, began: stamp.began, author: stamp.author.undoing(&chosen) };
    OperationContext { stamp: cx.stamp.as_ref().map(restamp), ..cx.clone() }
}
