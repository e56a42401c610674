//! Finds what is missing near the chosen statements: drops, steps without a history, and through `documents::removals` the lost values.
//!
//! Always holds: it changes nothing, and its sentences have only names that the client may see.

use std::collections::BTreeSet;

use base::{Code, CollectionId, Namespace, Result, Timestamp};
use cluster::command::Scope;
use futures::FutureExt;
use shard::writes::expire::ExpiryRule;

use super::Arrangement;
use super::journal::{Alteration, Entry, Journal, Object};
use super::trace::traces;
use crate::documents::{COPIES_MAX, Missing, Vicinity};
use crate::survey::Survey;

/// A client can remove data first, and write it elsewhere from its memory. Its removals count for so long before a statement.
const BEFORE_MS: i64 = 10 * 60 * 1_000;

impl Arrangement<'_> {
    /// Finds nothing if the undo destroys nothing anyway, or if the client has accepted the risk. `writing` has the applications of the open
    /// transactions that have written something.
    pub(crate) async fn find_missing(
        &self,
        survey: &Survey,
        writing: &BTreeSet<Option<String>>,
    ) -> Result<Missing> {
        let (history, cx, mut missing) = (self.history, self.cx, Missing::default());
        let Some(vicinity) = self.vicinity(survey).filter(|_| !self.command.removes_anyway) else {
            return Ok(missing);
        };
        self.find_expiring(&vicinity, survey, &mut missing);
        let is_writing = |name: &String| writing.iter().any(|own| own.as_ref().is_none_or(|own| own == name));
        if vicinity.authors.iter().any(|(_, application)| is_writing(application)) {
            missing
                .add("the same application has an open transaction, which may remove data".to_owned(), false);
        }
        let searched = async {
            let now = history.changes.present(cx, &Scope::Everything).await?;
            history.find_removals(cx, (self.chooser, &vicinity), now, &mut missing).boxed().await?;
            self.find_steps(&vicinity, now, &mut missing).boxed().await
        };
        match searched.await {
            // A shard of another database must not keep old values from coming back.
            Err(error) if error.code == Code::HOST_UNREACHABLE => missing.add(
                "a part of the history cannot be read, because a shard has no primary".to_owned(),
                false,
            ),
            searched => searched?,
        }
        Ok(missing)
    }

    fn vicinity(&self, survey: &Survey) -> Option<Vicinity> {
        let (written, leaving) = (self.written(survey), self.leaving());
        let touched =
            || survey.collections.iter().filter(|(id, _)| written.contains(id) || leaving.contains(id));
        let has_writes = touched().any(|(_, own)| own.counts.inserted + own.counts.updated > 0);
        let removes_collection = self.removes_documents();
        let definers = survey.definers.values().map(|(stamp, _)| stamp.began);
        let first = definers.chain(survey.first).chain(survey.began).min()?;
        let moved = self.plan.moves.keys().filter_map(|object| self.name_now(*object));
        let names = survey.collections.values().map(|own| &own.name).chain(moved);
        (has_writes || removes_collection).then(|| Vicinity {
            undo: self.usages.undo,
            authors: survey.authors.clone(),
            // What only `$out`, a rename or an undo has put in place cannot come from a client's memory.
            since: if has_writes && !survey.authors.is_empty() {
                Timestamp::from_millis(first.millis() - BEFORE_MS)
            } else {
                first
            },
            databases: names.map(|name| name.database.clone()).collect(),
            first,
            last: survey.last_time(),
            has_undo: survey.has_undo || survey.definers.values().any(|(stamp, _)| stamp.author.is_undo()),
            may_copy: survey.may_copy || removes_collection,
            is_small: touched().map(|(_, own)| own.counts.updated).sum::<u64>() <= COPIES_MAX as u64,
            has_inserts: touched().any(|(_, own)| own.counts.inserted > 0),
            written: touched().map(|(id, _)| *id).collect(),
            leaving: leaving.clone(),
        })
    }

    /// A dropped collection comes back with the documents that have expired meanwhile, and then loses them.
    fn find_expiring(&self, vicinity: &Vicinity, survey: &Survey, missing: &mut Missing) {
        let was_dropped = |object: &Object| {
            self.subjects
                .get(object)
                .is_some_and(|own| own.trace.origin.as_ref().is_some_and(|origin| origin.was_dropped))
        };
        let has_copies =
            |id: &CollectionId| !vicinity.leaving.contains(id) && !was_dropped(&Object::Collection(*id));
        if !survey.may_copy || !vicinity.written.iter().any(has_copies) {
            return;
        }
        for record in self
            .subjects
            .keys()
            .filter(|object| was_dropped(object))
            .filter_map(|object| self.record(*object))
        {
            if ExpiryRule::all_of(record).next().is_some() {
                missing.add(
                    format!("documents of {} may have expired", self.chooser.sight.shown(&record.namespace)),
                    false,
                );
            }
        }
    }

    /// Adds the drops, and the collections that were written without a change log. The chosen statements cannot have read a collection
    /// that is newer than the last of them.
    async fn find_steps(&self, vicinity: &Vicinity, now: Timestamp, missing: &mut Missing) -> Result<()> {
        let (changes, sight) = (&self.history.changes, &self.chooser.sight);
        let journal =
            Journal::read_with(changes, sight, vicinity.since, &|time, stamp| vicinity.concerns(time, stamp))
                .await?;
        let (traces, is_here) =
            (traces(&journal.entries), |name: &Namespace| vicinity.databases.contains(&name.database));
        let chosen =
            self.journal.entries.iter().flat_map(|entry| &entry.moves).filter(|moved| moved.is_chosen);
        let made_or_dropped = BTreeSet::from_iter(
            chosen.filter(|moved| moved.names().count() < 2 && !moved.is_creation).map(|moved| moved.object),
        );
        // Only a chosen undo can have made another undo's removal possible.
        let counts = |entry: &&Entry| match entry.stamp.as_ref().filter(|_| entry.is_undo()) {
            Some(stamp) => {
                vicinity.has_undo
                    && !vicinity.is_own_run(stamp)
                    && !self.chooser.has_statement(stamp, entry.time)
            }
            None => !entry.is_undo(),
        };
        for entry in journal.entries.iter().filter(|entry| entry.time >= vicinity.since).filter(counts) {
            let (is_own, is_later) =
                (vicinity.has_author(entry.stamp.as_ref()), entry.time >= vicinity.first);
            let is_near = |name: &Namespace| is_later || vicinity.may_copy && is_here(name);
            let dropped = entry.moves.iter().filter(|moved| {
                moved.to.is_none()
                    && moved.object.collection().is_some_and(|id| journal.name_of(id).is_none())
                    && !made_or_dropped.contains(&moved.object)
                    && traces.get(&moved.object).is_none_or(|trace| trace.first_named <= vicinity.last)
            });
            let altered = |kind: Alteration| {
                entry.alterations.iter().filter(move |(.., what)| *what == kind).map(|(_, name, _)| name)
            };
            for name in dropped.filter_map(|moved| moved.from.as_ref()).chain(altered(Alteration::Capped)) {
                if is_own || is_near(name) {
                    let (who, name) = sight.shown_change(
                        entry.stamp.as_ref().map(|stamp| stamp.statement),
                        name,
                        entry.time,
                    );
                    let cause = format!("{who} has dropped or replaced {name}, and is not chosen");
                    missing.add(cause, is_own && is_later);
                }
            }
            for name in altered(Alteration::Unlogged)
                .filter(|name| is_here(name) || vicinity.may_copy && is_later && !name.is_temporary())
            {
                missing.add(
                    format!("{} had no change log for a while", sight.shown_change(None, name, entry.time).1),
                    false,
                );
            }
        }
        let unlogged = journal.catalog.active().filter(|record| {
            record.options.skips_change_log
                && !record.namespace.is_temporary()
                && (is_here(&record.namespace) || vicinity.may_copy && record.options.time_series.is_none())
        });
        let (here, elsewhere) = unlogged.partition(|record| is_here(&record.namespace));
        for (records, since) in [(here, vicinity.since), (elsewhere, vicinity.first)] {
            for record in changes.maybe_written(records, (since, now)).await {
                let name = sight.shown(&record.namespace);
                missing.add(format!("{name} has no change log, and was written"), false);
            }
        }
        Ok(())
    }
}
