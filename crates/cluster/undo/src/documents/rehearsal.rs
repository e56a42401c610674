//! Passes over a plan without writing, until no document changes the fate of another one any more.
//!
//! Always holds: a preview and an undo rehearse alike, so they agree if nobody writes.

use base::{Code, Error, Result};
use cluster::OperationContext;
use futures::FutureExt;

use super::constraints::{Constraints, expiries, has_validator, unique_indexes};
use super::goal::Goal;
use super::groups::Groups;
use super::plan::Plan;
use crate::history::History;
use crate::steps::step::{READ_BATCH, Remedy};

/// A pass follows whole chains of transactions or of keys. Only a chain that alternates between them takes more passes.
const PASSES_MAX: usize = 100;
/// With more changes than these, a rehearsal is left out if the writes would meet the same refusals.
const CHEAP_CHANGES_MAX: u64 = 100_000;

/// Up to so many changes and bytes, documents that have exchanged values come back together. Such a group always fits a transaction.
const EXCHANGES_MAX: (u64, u64) = (10_000, 16 * 1024 * 1024);

fn groups_exchanges(goal: &Goal) -> bool {
    goal.may_have_copied()
        && goal.counts.total() <= EXCHANGES_MAX.0
        && goal.size.document_bytes <= EXCHANGES_MAX.1
}

impl History {
    /// Whether the steps of a plan may depend on each other, or a preview has to find refusals.
    pub(super) fn needs_rehearsal(
        &self,
        cx: &OperationContext,
        (goal, plan): (&Goal, &Plan),
        is_preview: bool,
    ) -> bool {
        let catalog = self.cluster.catalog.copy();
        let records = || goal.collections.iter().filter_map(|id| catalog.collection(*id));
        let has_keys = records().any(|record| unique_indexes(record).next().is_some());
        let may_refuse = goal.restores() && (has_keys || records().any(|record| has_validator(record, cx)));
        plan.has_units
            || groups_exchanges(goal)
            || plan.rulings.stranded.count() > 0
            || !goal.unlogged.is_disjoint(&goal.collections)
            || !expiries(self, goal).is_empty()
            || goal.may_have_copied() && (plan.may_conflict || may_refuse)
            || has_keys && goal.counts.updated > 0
            || may_refuse && (is_preview || goal.counts.total() <= CHEAP_CHANGES_MAX)
    }

    /// Completes the rulings and the groups of a plan, which is then at its beginning again.
    pub(super) async fn rehearse(&self, cx: &OperationContext, goal: &Goal, plan: &mut Plan) -> Result<()> {
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        for _ in 0..PASSES_MAX {
            let (mut groups, mut constraints) = (Groups::default(), Constraints::new(self, cx, goal));
            let mut first = None;
            plan.entries.keep();
            while let Some(decision) = plan.next()? {
                let document = decision.ordinal;
                decision.outcome.units.iter().for_each(|unit| groups.add_to_unit(document, *unit));
                if let Some(step) = decision.into_step() {
                    groups.removed.extend(matches!(step.remedy, Remedy::Remove(_)).then_some(document));
                    if groups_exchanges(goal) && plan.rulings.may_move {
                        // Nothing tells from which document a value was computed.
                        groups.unite(*first.get_or_insert(document), document);
                    } else if groups_exchanges(goal) {
                        groups.add_values(&step);
                    }
                    constraints.add(step).await?;
                }
                if document.0.is_multiple_of(READ_BATCH.0 as u64) {
                    memory.set(groups.size_bytes() + constraints.checked.size_bytes())?;
                    self.cluster.threads.yield_and_check_deadline(cx).await?;
                }
            }
            let mut found = plan.rewind(&self.cluster, cx).await?;
            if !goal.may_have_copied() {
                found.stranded = Default::default();
            }
            let splits_unit =
                |plan: &Plan| plan.rulings.staying.keys().any(|unit| goal.leaving_units.contains(unit));
            found.has_loss |= !plan.rulings.removes_anyway && splits_unit(plan);
            if plan.rulings.adopt(found) {
                continue;
            }
            let mut checked = constraints.finish().boxed().await?;
            memory.set(groups.size_bytes() + checked.size_bytes())?;
            if checked.refused.is_empty() {
                groups.finish(&checked.handovers);
                (plan.groups, plan.unchecked) = (groups, checked.unchecked);
                return Ok(());
            }
            plan.rulings.refused.append(&mut checked.refused);
        }
        let message = "No document was changed, because too many conflicts depend on each other. Undo shorter periods, the newest first";
        Err(Error::new(Code::ILLEGAL_OPERATION, message))
    }
}
