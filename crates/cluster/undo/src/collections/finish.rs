//! The last steps of an undo, after its documents: the merges, and the removal of collections whose names no other one has needed.
//!
//! Always holds: a collection is removed only if everything has come back, or if a merge has copied all of it.

use std::collections::BTreeMap;

use base::{Code, CollectionId, Error, Namespace, Result, Stamp, Timestamp};
use bson::doc;
use catalog::Rearrangement;
use cluster::OperationContext;
use futures::FutureExt;

use super::Arrangement;
use super::clashes::TargetPast;
use super::journal::Object;
use super::merge::Merge;
use super::names::{Obstacle, Reason, Rules};
use super::trace::Cause;
use super::usage::MERGE;
use crate::report::Report;

/// The collections to remove, each with its name and the time from which other statements' writes are in the way.
type Removals = BTreeMap<CollectionId, (Namespace, Timestamp)>;

impl Arrangement<'_> {
    /// Whether [`Arrangement::finish`] copies documents.
    pub(crate) fn has_merges(&self) -> bool {
        !self.plan.merges.is_empty()
    }

    /// The sources and the targets of its merges.
    pub(crate) fn merged_collections(&self) -> impl Iterator<Item = CollectionId> {
        let objects = self.plan.merges.iter().flat_map(|(source, (target, _))| [source, target]);
        objects.filter_map(|object| object.collection())
    }

    /// In a preview, it only reports.
    pub(crate) async fn finish(&mut self, report: &mut Report) -> Result<()> {
        let mut removals = self.merge_all(report).boxed().await?;
        for object in self.late_removals() {
            let (Some(id), Some(name), Some(subject)) =
                (object.collection(), self.name_now(object), self.subjects.get(&object))
            else {
                continue;
            };
            match report.withholds && !subject.is_empty() {
                true => self.add_obstacle(
                    &Obstacle { name: name.clone(), reason: Reason::Withheld, cause: Cause::default() },
                    false,
                    report,
                ),
                false => _ = removals.insert(id, (name.clone(), subject.trace.watched_since())),
            }
        }
        if self.command.is_dry_run || removals.is_empty() {
            removals.retain(|id, _| !self.plan.merges.contains_key(&Object::Collection(*id)));
            self.judge_removals(&removals, report);
            return Ok(());
        }
        let token = self.new_token();
        let removed = self.remove(&removals, token, report).boxed().await;
        let message = "Everything is back, but another client has changed a collection that the undo was about to remove. Repeat the undo";
        self.end_fence(token, removed.map(|()| true))
            .await?
            .then_some(())
            .ok_or_else(|| Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message))
    }

    /// Returns the sources that are no longer needed.
    async fn merge_all(&self, report: &mut Report) -> Result<Removals> {
        let (history, mut copied) = (self.history, Removals::new());
        let forecast = &std::mem::take(&mut report.forecast);
        report.unchecked += forecast.missed;
        let stamp = self
            .cx
            .stamp
            .as_ref()
            .map(|stamp| Stamp { author: stamp.author.undoing(MERGE), ..stamp.clone() });
        let cx = &OperationContext {
            stamp,
            session: None,
            txn_number: None,
            reads: Default::default(),
            ..self.cx.clone()
        };
        let mut previewed = BTreeMap::new();
        for (source, (target, name)) in &self.plan.merges {
            let catalog = history.cluster.catalog.now().await?;
            let record = |object: &Object| object.collection().and_then(|id| catalog.collection(id)).cloned();
            let gone =
                || Error::new(Code::NAMESPACE_NOT_FOUND, format!("{name} was dropped during the undo"));
            let (old, new) = record(source).zip(record(target)).ok_or_else(gone)?;
            let (id, aside) = (old.id, self.name_later(old.id).ok_or_else(gone)?);
            let mut described = doc! { "collection": name.full_name(), "action": "merge" };
            if old.key_pattern != new.key_pattern || old.collation() != new.collation() {
                described.insert("keepsOptions", true);
            }
            report.restored.push(described);
            report.renamed.extend([name.clone(), aside.clone()]);
            let past = self.subjects.get(target).map(|subject| TargetPast {
                since: subject.trace.watched_since(),
                merges: &subject.usage.merges,
                chooser: self.chooser,
            });
            let began =
                history.changes.present(cx, &cluster::command::Scope::Collection(aside.clone())).await?;
            let (is_dry_run, can_be_kept) = (self.command.is_dry_run, old.log.is_complete);
            if !is_dry_run {
                let aged = Rearrangement { aged: vec![new.id], ..Rearrangement::default() };
                history.definitions.rearrange(cx, &aged, self.new_token()).await?;
            }
            let merge = Merge {
                history,
                cx,
                is_dry_run,
                forecast,
                source: (old, aside.clone()),
                target: (new, name.clone()),
                report,
                is_whole: true,
            };
            match merge.run(past, previewed.entry(*target).or_default()).await? {
                // A later run needs it to know which chosen writes have stayed.
                true if report.conflicting.contains(&id) => report
                    .left_out
                    .push(format!("{aside} is merged, and stays because chosen writes to it have conflicts")),
                true => copied.extend(can_be_kept.then_some((id, (aside, began)))),
                false => report.withholds |= !self.command.removes_anyway,
            }
        }
        Ok(copied)
    }

    async fn remove(&mut self, removals: &Removals, token: u64, report: &mut Report) -> Result<()> {
        let (history, watched) =
            (self.history, BTreeMap::from_iter(removals.iter().map(|(id, (_, since))| (*id, *since))));
        history.definitions.fence(self.cx, &Vec::from_iter(watched.keys().copied()), token).await?;
        let catalog = history.cluster.catalog.now().await?;
        if removals.iter().any(|(id, (name, _))| catalog.find(name).is_none_or(|record| record.id != *id)) {
            return Err(Error::new(Code::NAMESPACE_NOT_FOUND, "a collection was renamed during the undo"));
        }
        self.usages.follow(self.cx, (&history.changes, &catalog), self.chooser, &watched).await?;
        let collections = self.judge_removals(removals, report).into_iter().map(|id| (id, None)).collect();
        history
            .definitions
            .rearrange(self.cx, &Rearrangement { collections, ..Rearrangement::default() }, token)
            .await
    }

    /// Reports the removals and their conflicts. Returns the collections that may go.
    fn judge_removals(&self, removals: &Removals, report: &mut Report) -> Vec<CollectionId> {
        let mut allowed = Vec::new();
        for (id, (name, since)) in removals {
            let is_merged = self.plan.merges.contains_key(&Object::Collection(*id));
            let rules = if is_merged { Rules::default() } else { self.rules };
            if let Some((cause, is_forced)) =
                self.usages.known.get(id).and_then(|usage| rules.foreign_write(usage, *since))
            {
                self.add_obstacle(
                    &Obstacle { name: name.clone(), reason: Reason::LaterWrite, cause },
                    is_forced,
                    report,
                );
                if !is_forced {
                    continue;
                }
            }
            if !is_merged {
                self.describe_move(Object::Collection(*id), None, report);
            }
            allowed.push(*id);
        }
        allowed
    }
}
