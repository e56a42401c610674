//! Carries a plan out: in one transaction, in batches, or only in the report for a preview.
//!
//! Always holds: the steps come in the order of their [`Phase`]s, and after a step has failed to restore something, no document is removed.

use std::sync::atomic::{AtomicU64, Ordering};

use base::{CollectionId, Result};
use cluster::OperationContext;
use document::DocBuf;
use futures::FutureExt;
use futures::future::join;
use minicbor::{Decode, Encode};

use super::goal::Goal;
use super::groups::Groups;
use super::pack::Pack;
use super::plan::Plan;
use super::rewrites::Rewrites;
use super::stranded::Stranded;
use super::writer::{Ends, Writer};
use crate::history::History;
use crate::report::{Conflict, Report, WITHHELD};
use crate::spool::{Spool, Spooled};
use crate::steps::step::{BATCH, Batcher, READ_BATCH, Remedy, Step};

/// How the writes of an undo are sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Atomic,
    Batches,
    Preview,
}

/// When a step is written that cannot be written at once.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Groups,
    GroupsThatRemove,
    /// Of documents, and of fields and values that may be copies.
    Removals,
}

impl Phase {
    fn of(step: &Step, groups: &Groups, (goal, may_move): (&Goal, bool)) -> Option<Phase> {
        let may_remove_copy = || match step.remedy {
            Remedy::Remove(_) => true,
            Remedy::Insert(_) => false,
            Remedy::Revert(_) if !goal.may_have_copied() => false,
            Remedy::Revert(_) => {
                let balance = step.balance();
                balance.only_adds() || may_move && balance.gained().any(|scalar| !scalar.is_common)
            }
        };
        match groups.slot(step.ordinal) {
            Some(slot) => Some(if slot.removes { Phase::GroupsThatRemove } else { Phase::Groups }),
            None => may_remove_copy().then_some(Phase::Removals),
        }
    }
}

/// A document or a field that is not removed. These are listed last, so that they do not hide their cause.
#[derive(Clone, Encode, Decode)]
#[cbor(array)]
struct Withheld(#[n(0)] CollectionId, #[n(1)] DocBuf, #[n(2)] Option<String>);

impl Spooled for Withheld {
    fn size_bytes(&self) -> usize {
        self.1.bytes().len() + self.2.as_ref().map_or(0, String::len)
    }
}

struct PlanApplier<'a> {
    history: &'a History,
    cx: &'a OperationContext,
    goal: &'a Goal,
    /// See [`super::rulings::Rulings::may_move`].
    may_move: bool,
    mode: Mode,
    report: &'a mut Report,
    /// By their phases, groups and documents.
    deferred: Spool<Step>,
    withheld: Spool<Withheld>,
    /// The old values of the steps that have failed, although the plan had no conflict for them.
    stranded: Stranded,
    rewrites: Rewrites<'a>,
    /// The steps in the transaction of an atomic undo.
    uncommitted: Spool<Step>,
    /// The number of chosen events that are done.
    passed: &'a AtomicU64,
}

impl History {
    /// Sends all steps. `passed` follows the number of chosen events that are done.
    pub(super) async fn apply(
        &self,
        cx: &OperationContext,
        (goal, plan, mode): (&Goal, Plan, Mode),
        report: &mut Report,
        passed: &AtomicU64,
    ) -> Result<()> {
        report.withholds |= plan.rulings.withholds;
        report.unchecked += plan.unchecked;
        let (deferred, withheld) = (Spool::new(&self.cluster, cx), Spool::new(&self.cluster, cx));
        let mut run = PlanApplier {
            history: self,
            cx,
            goal,
            may_move: plan.rulings.may_move,
            mode,
            report,
            deferred,
            withheld,
            stranded: Stranded::default(),
            rewrites: Rewrites::new(self, cx, goal, &plan),
            uncommitted: Spool::new(&self.cluster, cx),
            passed,
        };
        if mode != Mode::Preview && plan.begun < plan.time {
            // An interrupted run may owe some repeats.
            run.rewrites.repeat(run.report, &mut run.stranded).boxed().await?;
        }
        let mut writer = Writer::new(self, cx, mode == Mode::Atomic);
        let written = async {
            let groups = run.write_at_once(plan, &mut writer).boxed().await?;
            run.write_deferred(&groups, &mut writer).boxed().await?;
            run.list_withheld().await?;
            run.check_uncommitted().boxed().await
        };
        let written = written.await;
        writer.finish(written).await?;
        match mode {
            Mode::Preview => Ok(()),
            _ => run.rewrites.repeat(run.report, &mut run.stranded).boxed().await,
        }
    }
}

impl PlanApplier<'_> {
    /// Writes the steps that wait for no other.
    async fn write_at_once(&mut self, mut plan: Plan, writer: &mut Writer<'_>) -> Result<Groups> {
        let mut batcher = Batcher::new(BATCH);
        let mut batch = self.next_batch(&mut plan, &mut batcher).await?;
        while !batch.is_empty() {
            let reached = plan.passed.saturating_sub(self.deferred.count);
            // The next batch is planned while the shards write this one.
            let (ends, next) =
                join(write(writer, self.mode, batch), self.next_batch(&mut plan, &mut batcher)).await;
            ends?.into_iter().try_for_each(|(step, conflict)| self.note(step, conflict))?;
            self.passed.store(reached, Ordering::Relaxed);
            batch = next?;
        }
        self.passed.store(plan.passed.saturating_sub(self.deferred.count), Ordering::Relaxed);
        Ok(plan.groups)
    }

    /// None are left if the batch is empty.
    async fn next_batch(&mut self, plan: &mut Plan, batcher: &mut Batcher) -> Result<Vec<Step>> {
        while let Some(mut decision) = plan.next()? {
            self.report.withholds |= std::mem::take(&mut plan.found).has_loss;
            if (decision.ordinal.0 + 1).is_multiple_of(READ_BATCH.0 as u64) {
                self.history.cluster.threads.yield_and_check_deadline(self.cx).await?;
            }
            for conflict in decision.outcome.conflicts.drain(..) {
                if conflict.reason == WITHHELD && conflict.message.is_none() {
                    let withheld = Withheld(decision.collection, decision.key.clone(), conflict.field);
                    self.withheld.add(self.withheld.count.to_be_bytes().into(), withheld)?;
                } else {
                    self.report.add_conflict(decision.collection, Some(&decision.key), conflict);
                }
            }
            self.report.already_undone +=
                u64::from(decision.outcome.remedy.is_none() && decision.outcome.was_undone);
            let Some(step) = decision.into_step() else { continue };
            if let Some(phase) = Phase::of(&step, &plan.groups, (self.goal, self.may_move))
                .filter(|phase| *phase != Phase::Removals || self.goal.restores())
            {
                let group = plan.groups.slot(step.ordinal).map_or(step.ordinal, |slot| slot.group);
                self.deferred.add(
                    [&[phase as u8][..], &group.0.to_be_bytes(), &step.ordinal.0.to_be_bytes()].concat(),
                    step,
                )?;
            } else if let Some(batch) = batcher.add(step) {
                return Ok(batch);
            }
        }
        Ok(batcher.take())
    }

    async fn write_deferred(&mut self, groups: &Groups, writer: &mut Writer<'_>) -> Result<()> {
        self.deferred.finish(&self.history.cluster, self.cx).await?;
        let memory = self.history.cluster.contexts.memory_of(self.cx).reservation();
        memory.set(groups.size_bytes())?;
        let (mut next, group) =
            (self.deferred.next()?, |step: &Step| groups.slot(step.ordinal).map(|slot| slot.group));
        let mut begun = None;
        while let Some(phase) = next
            .as_ref()
            .and_then(|next| Phase::of(&next.value, groups, (self.goal, self.may_move)))
            .filter(|phase| *phase != Phase::Removals)
        {
            if begun.replace(phase) != Some(phase) {
                self.begin_phase().await?;
            }
            let (mut pack, mut last) = (Pack::new(self.history, self.cx, groups), None);
            while let Some(step) = next.take_if(|next| {
                Phase::of(&next.value, groups, (self.goal, self.may_move)) == Some(phase)
                    && (!pack.is_full() || group(&next.value) == last)
            }) {
                last = group(&step.value);
                pack.add(*step.value)?;
                next = self.deferred.next()?;
            }
            self.write_pack(pack, phase == Phase::GroupsThatRemove, writer).boxed().await?;
        }
        if next.is_some() {
            self.begin_phase().await?;
        }
        let mut batcher = Batcher::new(BATCH);
        while let Some(step) = next {
            if let Some(batch) = batcher.add(*step.value) {
                self.remove(batch, writer).await?;
            }
            next = self.deferred.next()?;
        }
        self.remove(batcher.take(), writer).await
    }

    /// A repeated write takes away what a step has restored, so a copy of that must stay.
    async fn begin_phase(&mut self) -> Result<()> {
        match self.mode {
            Mode::Batches => self.rewrites.repeat(self.report, &mut self.stranded).boxed().await,
            _ => Ok(()),
        }
    }

    async fn write_pack(&mut self, mut pack: Pack<'_>, removes: bool, writer: &mut Writer<'_>) -> Result<()> {
        pack.steps.finish(&self.history.cluster, self.cx).await?;
        match self.mode {
            _ if removes && self.report.withholds => pack.reason = Some(WITHHELD),
            Mode::Preview => self.history.cluster.threads.yield_and_check_deadline(self.cx).await?,
            Mode::Atomic => pack.write(writer).await?,
            Mode::Batches => pack.commit(removes && self.goal.restores(), &mut self.rewrites).await?,
        }
        while let Some(step) = pack.steps.next()? {
            let conflict = pack.conflict(&step.value);
            self.note(*step.value, conflict)?;
        }
        self.passed.fetch_add(pack.steps.count, Ordering::Relaxed);
        Ok(())
    }

    async fn remove(&mut self, batch: Vec<Step>, writer: &mut Writer<'_>) -> Result<()> {
        let is_withheld = |step: &Step| match step.remedy {
            Remedy::Remove(_) => self.report.withholds,
            _ => {
                !self.stranded.is_empty()
                    && (self.may_move
                        || step.balance().gained().any(|scalar| self.stranded.has(scalar, true)))
            }
        };
        let (withheld, batch): (Vec<_>, Vec<_>) = batch.into_iter().partition(is_withheld);
        let mut ends = write(writer, self.mode, batch).await?;
        ends.extend(withheld.into_iter().map(|step| (step, Some(Conflict::new(WITHHELD)))));
        self.passed.fetch_add(ends.len() as u64, Ordering::Relaxed);
        ends.into_iter().try_for_each(|(step, conflict)| self.note(step, conflict))
    }

    fn note(&mut self, step: Step, conflict: Option<Conflict>) -> Result<()> {
        let Some(conflict) = conflict else {
            self.report.add_done(&step);
            return match self.mode {
                Mode::Atomic => self.uncommitted.add(self.uncommitted.count.to_be_bytes().into(), step),
                _ => Ok(()),
            };
        };
        // No preview has shown what another client has caused since the plan.
        let is_accepted =
            self.goal.rulings.removes_anyway && !matches!(conflict.reason, "laterWrite" | "uniqueKey");
        let balance = step.balance();
        if !is_accepted && balance.lost().next().is_some() {
            self.report.withholds = true;
            self.stranded.add(&balance);
        }
        self.report.add_conflict(step.collection, Some(&step.key), conflict);
        Ok(())
    }

    /// Fails with `WriteConflict` (112) if a step has overwritten a write that it could not notice. The next plan has that write.
    async fn check_uncommitted(&mut self) -> Result<()> {
        if self.uncommitted.count > 0 && self.rewrites.catch_up().await? {
            self.uncommitted.finish(&self.history.cluster, self.cx).await?;
            while let Some(step) = self.uncommitted.next()? {
                if self.rewrites.conflict(&step.value).is_some() {
                    return Err(query::evaluate::conflict());
                }
            }
        }
        Ok(())
    }

    async fn list_withheld(&mut self) -> Result<()> {
        self.withheld.finish(&self.history.cluster, self.cx).await?;
        while let Some(Withheld(collection, key, field)) = self.withheld.next()?.map(|keyed| *keyed.value) {
            self.report.add_conflict(collection, Some(&key), Conflict { field, ..Conflict::new(WITHHELD) });
        }
        Ok(())
    }
}

async fn write(writer: &mut Writer<'_>, mode: Mode, batch: Vec<Step>) -> Result<Ends> {
    match mode {
        Mode::Preview => Ok(batch.into_iter().map(|step| (step, None)).collect()),
        _ => writer.write(batch).await,
    }
}
