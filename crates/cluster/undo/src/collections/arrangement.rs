//! The plan of one undo for its collections, with the facts from which it is made: what it needs, and what it tells the client.
//!
//! Nothing here changes the cluster. Always holds: a preview and its undo describe the same plan by the same code.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access::actions;
use base::{Code, CollectionId, Error, Namespace, Result, StatementId, Timestamp};
use bson::doc;
use catalog::{CollectionRecord, Rearrangement};
use cluster::OperationContext;
use cluster::command::history::UndoCommand;
use controller::Definitions;
use futures::FutureExt;

use super::journal::{Alteration, Journal, Object};
use super::marks::{Marks, not_kept};
use super::merge::{copies_validator, is_side_name, side_name};
use super::names::{self, Obstacle, Plan, Reason, Rules, Subject};
use super::trace::{Trace, traces};
use super::usage::Usages;
use crate::documents::Pages;
use crate::history::History;
use crate::report::{Conflict, Report, WITHHELD};
use crate::survey::{Chooser, Survey};

/// The part of an undo that concerns collections and views.
pub(crate) struct Arrangement<'a> {
    pub(super) history: &'a History,
    pub(super) cx: &'a OperationContext,
    pub(super) command: &'a UndoCommand,
    pub(super) chooser: &'a Chooser,
    pub(super) journal: Journal,
    pub(super) usages: Usages,
    pub(super) rules: Rules,
    pub(super) subjects: BTreeMap<Object, Subject>,
    pub(super) plan: Plan,
    /// The collections that an earlier undo has removed to make room for the same collections, each with that undo.
    removed_before: BTreeMap<CollectionId, StatementId>,
    /// The collections whose documents stay as they are, each with the reason.
    spared: BTreeMap<CollectionId, String>,
}

impl<'a> Arrangement<'a> {
    /// It has no plan before [`Arrangement::refresh`].
    pub(crate) fn new(
        (history, cx): (&'a History, &'a OperationContext),
        (command, chooser): (&'a UndoCommand, &'a Chooser),
        journal: Journal,
        id: StatementId,
    ) -> Arrangement<'a> {
        // Without a preview, the reply is the first to list what gives way.
        let until = command.as_of.unwrap_or(Timestamp::from_u64(u64::MAX));
        let rules = Rules {
            forced_until: command.is_forced.then_some(until),
            waived_until: command.removes_anyway.then_some(until),
            merges: command.merges,
            withholds: false,
        };
        let (subjects, plan, removed_before, spared) = Default::default();
        Arrangement {
            history,
            cx,
            command,
            chooser,
            journal,
            usages: Usages::new(id),
            rules,
            subjects,
            plan,
            removed_before,
            spared,
        }
    }

    /// Plans with all that was acknowledged before.
    pub(crate) async fn refresh(&mut self) -> Result<()> {
        self.history.cluster.catalog.now().await?;
        self.journal.follow(&self.history.changes).await?;
        let traces = self.concerned_traces()?;
        let watched = traces.iter().filter(|(_, trace)| trace.needs_usage(self.command.merges));
        let watched = BTreeMap::from_iter(
            watched.filter_map(|(object, trace)| Some((object.collection()?, trace.watched_since()))),
        );
        self.usages
            .follow(self.cx, (&self.history.changes, &self.journal.catalog), self.chooser, &watched)
            .boxed()
            .await?;
        self.subjects =
            traces.into_iter().map(|(object, trace)| (object, self.subject(object, trace))).collect();
        self.plan = names::plan(&self.subjects, self.rules);
        Ok(())
    }

    /// The traces of the objects that the chosen statements have moved, and of those that have a name which the plan may need.
    fn concerned_traces(&mut self) -> Result<BTreeMap<Object, Trace>> {
        let mut others = traces(&self.journal.entries);
        for (object, trace) in &mut others {
            // The log may have lost the last moves of a collection, or a recovery the collection.
            object.collection().into_iter().for_each(|id| trace.now = self.journal.name_of(id).cloned());
        }
        self.spared =
            others.iter().filter_map(|(object, trace)| self.merged_by_other(*object, trace)).collect();
        if let Some(name) = &self.command.new_name {
            let successor = self.redirect(&mut others, name)?.and_then(Object::collection);
            self.spared.extend(
                successor.map(|id| (id, "it stays in use beside the collection that comes back".to_owned())),
            );
        }
        let mut concerned = BTreeMap::from_iter(others.extract_if(.., |_, trace| trace.origin.is_some()));
        let mut names =
            Vec::from_iter(concerned.values().filter_map(|trace| trace.origin.as_ref()?.name.clone()));
        let removed = others.iter().filter(|(_, trace)| {
            trace.removed_by().is_some() && trace.last.1.as_ref().is_some_and(|name| names.contains(name))
        });
        self.removed_before =
            removed.filter_map(|(object, trace)| object.collection().zip(trace.removed_by())).collect();
        while let Some(name) = names.pop() {
            if let Some(holder) = self.journal.holder(&name).filter(|holder| !concerned.contains_key(holder))
            {
                let trace = Trace { now: Some(name), ..others.remove(&holder).unwrap_or_default() };
                names.extend(trace.last.1.clone());
                concerned.insert(holder, trace);
            }
        }
        Ok(concerned)
    }

    /// Obeys `as`: the dropped collection gets this name, and its successor keeps the former one. Returns that successor.
    fn redirect(&self, traces: &mut BTreeMap<Object, Trace>, name: &Namespace) -> Result<Option<Object>> {
        let collections = traces
            .iter_mut()
            .filter(|(object, _)| object.collection().is_some() && self.journal.exists(**object));
        let mut dropped = Vec::from_iter(collections.filter_map(|(_, trace)| {
            trace.origin.as_mut().filter(|origin| origin.was_dropped && origin.name.is_some())
        }));
        if dropped.iter().any(|origin| !origin.is_own) {
            dropped.retain(|origin| !origin.is_own);
        }
        let [origin] = &mut dropped[..] else {
            return Err(Error::bad_value(format!(
                "A new name needs one dropped collection, and the statements have {}",
                dropped.len()
            )));
        };
        origin.is_own = false;
        let former = origin.name.replace(name.clone()).filter(|former| former != name);
        let successor = former.and_then(|former| self.journal.holder(&former));
        Ok(successor
            .inspect(|successor| _ = traces.entry(*successor).and_modify(|trace| trace.origin = None)))
    }

    /// A change of a collection that another undo has merged would not reach the copies.
    fn merged_by_other(&self, object: Object, trace: &Trace) -> Option<(CollectionId, String)> {
        let (id, (cause, former)) = (object.collection()?, &trace.last);
        let undo = cause
            .stamp
            .as_ref()
            .filter(|stamp| stamp.author.is_undo() && stamp.statement != self.usages.undo)?;
        let is_aside = trace
            .now
            .as_ref()
            .or(former.as_ref().filter(|_| trace.origin.is_none()))
            .is_some_and(|name| is_side_name(name, id));
        is_aside.then(|| (id, merged_by(undo.statement)))
    }

    /// Why the documents of a collection are not undone, although it exists or was merged.
    fn reason_to_spare(&self, id: CollectionId) -> Option<String> {
        let object = Object::Collection(id);
        let mut targets =
            self.plan.merges.values().map(|(target, _)| target).chain(self.plan.merged.values());
        // One that comes back is not the collection that the application uses.
        let comes_back = self.plan.moves.contains_key(&object)
            || self.subjects.get(&object).is_some_and(|own| own.trace.is_back());
        if targets.any(|target| *target == object) && !comes_back {
            return Some("a merge keeps all documents of the collection in use".to_owned());
        }
        self.merging_undo(object).map(merged_by).or_else(|| self.spared.get(&id).cloned())
    }

    /// The undo that has merged all of a collection.
    fn merging_undo(&self, object: Object) -> Option<StatementId> {
        self.subjects.get(&object).filter(|_| self.plan.merged.contains_key(&object))?.trace.removed_by()
    }

    fn subject(&self, object: Object, mut trace: Trace) -> Subject {
        let (catalog, record) = (&self.journal.catalog, self.record(object));
        let mut usage =
            object.collection().and_then(|id| self.usages.known.get(&id)).cloned().unwrap_or_default();
        if let Some((origin, id)) = trace.origin.as_mut().zip(object.collection())
            && origin.name.as_ref().is_some_and(|name| trace.now == Some(side_name(name, id)))
        {
            // The operator has corrected documents that a merge has left there.
            (usage.foreign, origin.is_own) = (None, false);
        }
        Subject {
            is_aside: trace
                .now
                .as_ref()
                .zip(object.collection())
                .is_some_and(|(name, id)| is_side_name(name, id)),
            trace,
            usage,
            exists: self.journal.exists(object),
            can_be_kept: catalog.logging().keeps_history()
                && record.is_none_or(|record| record.log.is_complete),
            can_merge: record.is_some_and(|record| Pages::can_read(record)),
        }
    }

    pub(super) fn record(&self, object: Object) -> Option<&Arc<CollectionRecord>> {
        self.journal.catalog.collection(object.collection()?)
    }

    pub(super) fn name_now(&self, object: Object) -> Option<&Namespace> {
        self.subjects.get(&object)?.trace.now.as_ref()
    }

    /// The name of a collection while the documents are undone. `None` if it stays dropped, or is removed.
    pub(super) fn name_later(&self, id: CollectionId) -> Option<Namespace> {
        let (object, now) = (Object::Collection(id), self.journal.name_of(id).cloned());
        let aside = || self.plan.merges.get(&object).map(|(_, name)| side_name(name, id));
        self.plan.moves.get(&object).cloned().unwrap_or_else(|| now.or_else(aside))
    }

    /// Plans without removals from now on.
    pub(crate) fn withhold(&mut self) {
        self.rules.withholds = true;
        self.plan = names::plan(&self.subjects, self.rules);
    }

    /// Whether the plan removes a collection that may have documents.
    pub(crate) fn removes_documents(&self) -> bool {
        let mut removed =
            self.plan.moves.iter().filter(|(object, to)| to.is_none() && object.collection().is_some());
        removed.any(|(object, _)| self.subjects.get(object).is_some_and(|subject| !subject.is_empty()))
    }

    /// Whether the plan changes anything.
    pub(crate) fn has_work(&self) -> bool {
        !self.plan.moves.is_empty() || !self.plan.merges.is_empty()
    }

    /// Whether a collection or a view cannot come back.
    pub(crate) fn is_incomplete(&self) -> bool {
        self.plan.is_incomplete
    }

    /// The collections that the plan moves or merges, and the time from which a second run needs their events.
    pub(crate) fn needs(&self) -> (Vec<CollectionId>, Option<Timestamp>) {
        let ids =
            self.plan.moves.keys().filter_map(|object| object.collection()).chain(self.merged_collections());
        let chosen = self.subjects.values().filter(|subject| subject.trace.origin.is_some());
        (ids.collect(), chosen.map(|subject| subject.trace.watched_since()).min())
    }

    /// The collections that go as a whole, or have gone, with all that the statements have written to them.
    pub(crate) fn leaving(&self) -> BTreeSet<CollectionId> {
        let removed = self.plan.moves.iter().filter(|(_, to)| to.is_none()).map(|(object, _)| object);
        removed
            .chain(&self.plan.gone)
            .chain(
                self.plan
                    .merged
                    .keys()
                    .filter(|source| self.merging_undo(**source) == Some(self.usages.undo)),
            )
            .filter_map(|object| object.collection())
            .chain(self.removed_before.keys().copied())
            .collect()
    }

    /// The collections of a survey whose documents can be undone.
    pub(crate) fn written(&self, survey: &Survey) -> BTreeSet<CollectionId> {
        survey
            .collections
            .keys()
            .copied()
            .filter(|id| {
                self.name_later(*id).is_some() && survey.can_write(*id) && self.reason_to_spare(*id).is_none()
            })
            .collect()
    }

    /// The collections whose change log was off at some time since the period began.
    pub(crate) fn unlogged(&self) -> BTreeSet<CollectionId> {
        let all = self.journal.entries.iter().flat_map(|entry| &entry.alterations);
        all.filter(|(.., what)| *what == Alteration::Unlogged).filter_map(|(id, ..)| *id).collect()
    }

    /// What the undo leaves as it is, besides the collections that are not kept.
    pub(crate) async fn marks(&self, survey: &Survey) -> Marks {
        let (mut marks, Chooser { sight, selection, .. }) =
            (self.journal.marks(self.chooser, &self.leaving()), self.chooser);
        let all = self.journal.catalog.active().filter(|_| selection.ids.is_empty());
        let unlogged = Vec::from_iter(
            all.filter(|record| record.options.skips_change_log && sight.sees(&record.namespace)),
        );
        for record in self.history.changes.maybe_written(unlogged, (selection.since, selection.until)).await {
            marks.unknown.push(format!(
                "{} has no change log, and may have been written in this period",
                record.namespace
            ));
        }
        marks.missing.extend(self.unlogged_halves(survey).await);
        let replaced =
            self.journal.replacements().into_iter().filter(|(id, _)| survey.collections.contains_key(id));
        marks.unknown.extend(replaced.map(|(_, name)| format!("the statements have filled a new collection, and other statements have since replaced {name} by it")));
        marks
    }

    /// A sentence about each collection that had no change log when a chosen transaction may have written to it. A transaction reaches any
    /// database, and its events do not tell where else it has written.
    async fn unlogged_halves(&self, survey: &Survey) -> Vec<String> {
        let Some((first, last)) = survey.commits().filter(|_| !survey.authors.is_empty()) else {
            return Vec::new();
        };
        let later = self.journal.entries.iter().filter(|entry| entry.time >= first);
        let former =
            later.flat_map(|entry| &entry.alterations).filter(|(.., what)| *what == Alteration::Unlogged);
        let current = self
            .journal
            .catalog
            .active()
            .filter(|record| record.options.skips_change_log && record.options.time_series.is_none());
        let current = self.history.changes.maybe_written(current.collect(), (first, last)).await;
        let names = former.map(|(_, name, _)| name).chain(current.iter().map(|record| &record.namespace));
        let shown = names
            .filter(|name| !name.is_temporary())
            .map(|name| self.chooser.sight.shown_change(None, name, first).1);
        shown
            .map(|name| format!("a chosen transaction may also have written to {name}, without a change log"))
            .collect()
    }

    /// The collections that are removed after everything else, because no other object needs their names.
    pub(super) fn late_removals(&self) -> BTreeSet<Object> {
        let claimed = BTreeSet::from_iter(self.plan.moves.values().flatten());
        let removed =
            self.plan.moves.iter().filter(|(object, to)| to.is_none() && object.collection().is_some());
        removed
            .map(|(object, _)| *object)
            .filter(|object| self.name_now(*object).is_some_and(|name| !claimed.contains(name)))
            .collect()
    }

    /// What changes before the documents are undone.
    pub(super) fn first_changes(&self) -> Rearrangement {
        let (mut wanted, late) = (Rearrangement::default(), self.late_removals());
        for (object, to) in self.plan.moves.iter().filter(|(object, _)| !late.contains(object)) {
            match (object, self.name_now(*object)) {
                (Object::Collection(id), _) => wanted.collections.push((*id, to.clone())),
                (Object::View(_), Some(name)) => wanted
                    .removed_views
                    .extend(self.journal.catalog.view(name).map(|view| view.as_ref().clone())),
                (Object::View(_), None) => {
                    wanted.restored_views.extend(self.journal.kept_views.get(object).cloned())
                }
            }
        }
        let dropped = self.plan.merges.keys().filter(|source| self.name_now(**source).is_none());
        wanted
            .collections
            .extend(dropped.filter_map(|source| source.collection()).map(|id| (id, self.name_later(id))));
        wanted
    }

    /// Fails unless the client may do what the plan does, and the cluster can.
    pub(crate) fn check(&self) -> Result<()> {
        let (sight, wanted) = (&self.chooser.sight, self.first_changes());
        let (create, drop) = const { (actions("createCollection insert"), actions("dropCollection")) };
        for (object, to) in &self.plan.moves {
            self.name_now(*object).map_or(Ok(()), |name| sight.check_undo(name, drop))?;
            let former = self
                .record(*object)
                .filter(|_| self.name_now(*object).is_none())
                .map(|record| &record.namespace);
            former.into_iter().chain(to).try_for_each(|name| sight.check_undo(name, create))?;
        }
        for (source, (target, name)) in &self.plan.merges {
            let Some((source, target)) = self.record(*source).zip(self.record(*target)) else { continue };
            for own in self.name_later(source.id).iter().chain([&source.namespace]) {
                sight.check_undo(own, create.and(drop))?;
            }
            let needs = [
                (true, const { actions("insert createIndex") }),
                (copies_validator(source, target), const { actions("collMod") }),
                (!source.search_indexes.is_empty(), const { actions("createSearchIndexes") }),
                (self.cx.bypasses_validator, const { actions("bypassDocumentValidation") }),
            ];
            needs
                .into_iter()
                .filter(|(is_needed, _)| *is_needed)
                .try_for_each(|(_, needed)| sight.check_undo(name, needed))?;
        }
        if let Some(view) =
            wanted.restored_views.iter().find(|view| !view.dependencies().all(|name| sight.may_see(&name)))
        {
            let message = format!(
                "not authorized to undo: the view {} reads a collection whose history you may not see",
                view.namespace
            );
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        let removals = self.late_removals().into_iter().chain(self.plan.merges.keys().copied());
        let mut all = wanted;
        all.collections.extend(removals.filter_map(|object| Some((object.collection()?, None))));
        Definitions::check_rearrangement(&self.journal.catalog, &all)
    }

    /// Reports the first changes and the conflicts.
    pub(crate) fn describe(&self, survey: &Survey, report: &mut Report) {
        let (late, leaving) = (self.late_removals(), self.leaving());
        for (object, to) in self.plan.moves.iter().filter(|(object, _)| !late.contains(object)) {
            self.describe_move(*object, to.as_ref(), report);
        }
        for (_, obstacle) in self.plan.overridden.iter().filter(|(object, _)| !late.contains(object)) {
            self.add_obstacle(obstacle, true, report);
        }
        self.plan.blocked.values().for_each(|obstacle| self.add_obstacle(obstacle, false, report));
        for (id, touched) in
            survey.collections.iter().filter(|(id, _)| !leaving.contains(id) && survey.can_write(**id))
        {
            if let Some(reason) = self.reason_to_spare(*id) {
                report.left_out.push(format!("the chosen writes to {} stay, because {reason}", touched.name));
                continue;
            }
            match self.name_later(*id) {
                Some(name) => _ = report.names.insert(*id, name),
                None => report.add_conflict_in(Some(&touched.name), None, Conflict::new("dropped")),
            }
        }
        report.has_earlier_collections = self.subjects.values().any(|subject| {
            // A client may have given the name back, which is no success of an undo.
            subject.trace.is_back()
                && subject.trace.last.0.stamp.as_ref().is_some_and(|stamp| stamp.author.is_undo())
                || subject.trace.removed_by().is_some()
                    && subject
                        .trace
                        .origin
                        .as_ref()
                        .is_some_and(|origin| origin.is_own || origin.name.is_none())
        }) || !self.plan.merged.is_empty();
        for undo in
            self.removed_before.values().filter(|undo| self.command.merges && **undo != self.usages.undo)
        {
            report.left_out.push(format!("the undo {undo} has already replaced the new collection. To merge its documents, undo {undo} with the option merge"));
        }
        report.withholds |= self.plan.withholds;
    }

    pub(super) fn describe_move(&self, object: Object, to: Option<&Namespace>, report: &mut Report) {
        let (from, full) = (self.name_now(object), |name: Option<&Namespace>| name.map(Namespace::full_name));
        report.renamed.extend(from.into_iter().chain(to).cloned());
        let action = match (object, from, to) {
            (_, _, None) => "remove",
            (Object::View(_), ..) => "view",
            (_, Some(_), _) => "rename",
            (_, None, _) => "restore",
        };
        let is_restored = |(other, name): (&Object, &Option<Namespace>)| {
            name.as_ref() == from && other.collection().is_some() && self.name_now(*other).is_none()
        };
        // The entry of the restored collection says what becomes of the one that it replaces.
        if from.is_some() && self.plan.moves.iter().any(is_restored) {
            return;
        }
        let mut described = doc! { "collection": full(to.or(from)), "action": action };
        if action == "rename" {
            described.insert("from", full(from));
        } else if let Some(holder_to) =
            to.filter(|_| action == "restore").and_then(|to| self.plan.moves.get(&self.journal.holder(to)?))
        {
            described.extend(doc! { "replaces": true, "renamesTo": full(holder_to.as_ref()) });
        }
        report.restored.push(described);
    }

    pub(super) fn add_obstacle(
        &self,
        Obstacle { name, reason, cause }: &Obstacle,
        is_overwritten: bool,
        report: &mut Report,
    ) {
        let name = Some(name).filter(|name| self.chooser.sight.may_see(name));
        let is_interim = *reason == Reason::InterimWrite;
        let reason = match reason {
            Reason::Lost => {
                return report.left_out.push(
                    name.map_or_else(|| "a collection that you may not see is not kept".to_owned(), not_kept),
                );
            }
            Reason::Dropped => "dropped",
            Reason::LaterWrite | Reason::InterimWrite => "laterWrite",
            Reason::NameTaken => "nameTaken",
            Reason::Withheld => WITHHELD,
        };
        let by = cause.stamp.clone().filter(|_| name.is_some()).map(|stamp| (stamp, cause.time));
        let message = match reason {
            _ if is_interim => Some(
                "The write went to a collection that a chosen statement has since dropped or replaced. Undo the statements one by one, the newest first",
            ),
            "nameTaken" if self.command.merges => {
                Some("Views, time series and capped collections cannot be merged")
            }
            "nameTaken"
                if self
                    .subjects
                    .values()
                    .any(|subject| subject.is_aside || !subject.usage.merges.is_empty()) =>
            {
                Some(
                    "Even force does not replace a collection that has got a merge. Repeat the merge, or undo it first",
                )
            }
            "nameTaken" | "laterWrite"
                if self.command.is_forced && self.subjects.values().any(|own| own.usage.has_transaction) =>
            {
                Some(
                    "Even force does not take back a part of a transaction. Choose the later transactions too, or merge",
                )
            }
            _ => None,
        };
        let message = message.filter(|_| !is_overwritten).map(str::to_owned);
        report.add_conflict_in(name, None, Conflict { by, is_overwritten, message, ..Conflict::new(reason) });
    }
}

fn merged_by(undo: StatementId) -> String {
    format!(
        "its documents were merged into another collection. Undo the merge {undo} first, and then these writes together with the drop"
    )
}
