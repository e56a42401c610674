//! A pack: whole groups of steps that are written in one transaction.
//!
//! Always holds: a transaction in which a step of a group was refused is not committed.

use std::collections::{BTreeMap, BTreeSet};

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::retry::aborts_transaction;
use coordinator::ConflictRetries;
use document::DocBuf;
use futures::FutureExt;

use super::groups::Groups;
use super::rewrites::Rewrites;
use super::writer::Writer;
use crate::history::History;
use crate::report::{Conflict, TRANSACTION};
use crate::spool::{Spool, Spooled};
use crate::steps::step::{BATCH, Batcher, Ordinal, READ_BATCH, Remedy, Step};

/// The steps that one transaction of an undo writes.
pub(super) struct Pack<'a> {
    history: &'a History,
    cx: &'a OperationContext,
    groups: &'a Groups,
    /// In the order of their documents.
    pub(super) steps: Spool<Step>,
    bytes: usize,
    /// The steps that were refused, and their groups.
    refused: BTreeMap<Ordinal, Conflict>,
    failed: BTreeSet<Ordinal>,
    /// Why no step was written.
    pub(super) reason: Option<&'static str>,
}

impl<'a> Pack<'a> {
    pub(super) fn new(history: &'a History, cx: &'a OperationContext, groups: &'a Groups) -> Pack<'a> {
        let (steps, (refused, failed)) = (Spool::new(&history.cluster, cx), Default::default());
        Pack { history, cx, groups, steps, bytes: 0, refused, failed, reason: None }
    }

    pub(super) fn add(&mut self, step: Step) -> Result<()> {
        self.bytes += step.size_bytes();
        self.steps.add(step.ordinal.0.to_be_bytes().into(), step)
    }

    /// Whether the next group should begin another pack. A small transaction seldom meets other writers.
    pub(super) fn is_full(&self) -> bool {
        self.steps.count >= READ_BATCH.0 as u64 || self.bytes >= READ_BATCH.1
    }

    /// Why a step was not written.
    pub(super) fn conflict(&self, step: &Step) -> Option<Conflict> {
        let has_failed = self.groups.slot(step.ordinal).is_some_and(|slot| self.failed.contains(&slot.group));
        self.refused
            .get(&step.ordinal)
            .cloned()
            .or(has_failed.then_some(TRANSACTION).or(self.reason).map(Conflict::new))
    }

    /// Writes the steps in a transaction of their own, which is repeated without the groups that fail. If it `removes` documents, such a
    /// failure withholds all groups.
    pub(super) async fn commit(&mut self, removes: bool, rewrites: &mut Rewrites<'_>) -> Result<()> {
        let is_small = self.steps.count <= BATCH.0 as u64;
        let mut retries = if is_small { ConflictRetries::SMALL_UNDO } else { ConflictRetries::LARGE_UNDO };
        retries.begin_attempt(&self.history.cluster).await;
        while self.reason.is_none() {
            let (mut writer, failed) = (Writer::new(self.history, self.cx, true), self.failed.len());
            let written = async {
                self.write(&mut writer).await?;
                self.refuse_rewritten(rewrites).await
            };
            let written = written.await;
            match writer.finish(written).await {
                Err(_) if self.failed.len() > failed => {
                    self.reason = removes.then_some(crate::report::WITHHELD)
                }
                Err(error) if error.code == Code::TRANSACTION_TOO_LARGE => self.reason = Some("tooLarge"),
                Err(error) if aborts_transaction(&error) && retries.has_attempts_left() => {
                    retries.begin_attempt(&self.history.cluster).await;
                }
                Err(error) if aborts_transaction(&error) => {
                    let message = "Other clients keep writing documents that must be undone in one transaction. Pause them, and resume the undo";
                    return Err(Error::new(error.code, message));
                }
                done => return done,
            }
        }
        Ok(())
    }

    /// Writes the steps in a transaction. Fails with `WriteConflict` (112) if one is refused, because another client has written since the plan.
    pub(super) async fn write(&mut self, writer: &mut Writer<'_>) -> Result<()> {
        let (mut writes, mut batcher, mut layer) = (self.writes().boxed().await?, Batcher::new(BATCH), None);
        while let Some(next) = writes.next()? {
            let own = next.key.first_chunk::<2>().copied();
            if std::mem::replace(&mut layer, own) != own {
                self.send(writer, batcher.take()).await?;
            }
            self.send(writer, batcher.add(*next.value).unwrap_or_default()).await?;
        }
        self.send(writer, batcher.take()).await
    }

    async fn refuse_rewritten(&mut self, rewrites: &mut Rewrites<'_>) -> Result<()> {
        if !rewrites.catch_up().boxed().await? {
            return Ok(());
        }
        let failed = self.failed.len();
        self.steps.keep();
        while let Some(step) = self.steps.next()? {
            if let Some(conflict) = rewrites.conflict(&step.value) {
                self.refuse(&step.value, conflict);
            }
        }
        self.steps.rewind(&self.history.cluster, self.cx).await?;
        if self.failed.len() > failed { Err(query::evaluate::conflict()) } else { Ok(()) }
    }

    fn refuse(&mut self, step: &Step, conflict: Conflict) {
        self.failed.extend(self.groups.slot(step.ordinal).map(|slot| slot.group));
        self.refused.insert(step.ordinal, conflict);
    }

    async fn send(&mut self, writer: &mut Writer<'_>, batch: Vec<Step>) -> Result<()> {
        let mut outcome = Ok(());
        for (step, conflict) in writer.write(batch).await? {
            let Some(conflict) = conflict else { continue };
            outcome = Err(match conflict.message.as_ref().filter(|_| conflict.reason != "uniqueKey") {
                Some(message) => Error::new(
                    super::UNFORESEEN,
                    format!("No document was changed, because one was refused: {message}"),
                ),
                None => query::evaluate::conflict(),
            });
            self.refuse(&step, conflict);
        }
        outcome
    }

    /// The writes of the groups that have not failed, by their layers.
    async fn writes(&mut self) -> Result<Spool<Step>> {
        let (cluster, mut vacating) = (&self.history.cluster, Batcher::new(READ_BATCH));
        let mut writes = Spool::new(cluster, self.cx);
        self.steps.keep();
        while let Some(step) = self.steps.next()?.map(|keyed| Step { is_plain: false, ..*keyed.value }) {
            match self.groups.slot(step.ordinal).filter(|slot| !self.failed.contains(&slot.group)) {
                Some(slot) if slot.vacates && matches!(step.remedy, Remedy::Revert(_)) => {
                    self.vacate(vacating.add(step).unwrap_or_default(), &mut writes).await?;
                }
                Some(slot) => add_write(&mut writes, slot.layer, step)?,
                None => {}
            }
        }
        self.vacate(vacating.take(), &mut writes).await?;
        self.steps.rewind(cluster, self.cx).await?;
        writes.finish(cluster, self.cx).await.map(|()| writes)
    }

    /// Adds a removal and an insert for each of these updates.
    async fn vacate(&mut self, steps: Vec<Step>, writes: &mut Spool<Step>) -> Result<()> {
        let (groups, mut done) = (self.groups, BTreeSet::new());
        let mut visit = |step: &Step, current: Option<&DocBuf>, old: Option<&DocBuf>| {
            let (Some(current), Some(old), Some(slot)) = (current, old, groups.slot(step.ordinal)) else {
                return Ok(());
            };
            done.insert(step.ordinal);
            add_write(writes, 0, Step { remedy: Remedy::Remove(current.clone()), ..step.clone() })?;
            add_write(writes, slot.layer, Step { remedy: Remedy::Insert(old.clone()), ..step.clone() })
        };
        self.history.visit_versions(self.cx, &steps, &mut visit).await?;
        // The shard says why the others no longer fit.
        steps
            .into_iter()
            .filter(|step| !done.contains(&step.ordinal))
            .try_for_each(|step| add_write(writes, 0, step))
    }
}

fn add_write(writes: &mut Spool<Step>, layer: u16, step: Step) -> Result<()> {
    writes.add([&layer.to_be_bytes()[..], &step.ordinal.0.to_be_bytes()].concat(), step)
}
