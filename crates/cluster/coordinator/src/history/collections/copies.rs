//! Finds out whether an undo would remove the last copy of documents whose originals other statements have dropped or deleted.
//!
//! The history does not say what a statement has read. So a copy is recognised by its content: *twins* have the same `_id`, and one of them
//! has most values of the other one. A sample of one side is looked up in the other side. For inserted documents whose originals were
//! deleted, `documents::originals` decides about each document.
//!
//! Always holds: it changes nothing, and looks for originals only where the client may see the history.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use base::versions::Feature;
use base::{CollectionId, Namespace, Result, Timestamp};
use catalog::CollectionRecord;
use document::DocBuf;
use futures::FutureExt;
use query::change_log::{Change, HistoryRead, Selection};

use super::Arrangement;
use super::journal::{Alteration, Object};
use super::trace::traces;
use crate::changes::{PastEvent, Watched};
use crate::history::documents::{Forecast, Pages, are_twins, has_most_of, id_key, rare_values};
use crate::history::shown::events_from;
use crate::history::survey::Survey;

/// Most bytes of a sample. That is room for about 100,000 small documents.
const SAMPLE_BYTES_MAX: usize = 16 * 1024 * 1024;
const SAMPLED_OVERHEAD_BYTES: usize = 120;

/// Some documents by the keys of their `_id`s, each with the time at which it was copied or deleted, and the hashes of its values.
#[derive(Clone, Default)]
struct Sample {
    documents: BTreeMap<Vec<u8>, (Timestamp, Vec<u64>)>,
    bytes: usize,
}

impl Sample {
    fn is_full(&self) -> bool {
        self.bytes >= SAMPLE_BYTES_MAX
    }

    fn add(&mut self, document: &DocBuf, time: Timestamp) -> Result<()> {
        if !self.is_full() {
            let (key, values) = (id_key(document)?, rare_values(document));
            self.bytes += SAMPLED_OVERHEAD_BYTES + key.len() + size_of_val(&values[..]);
            self.documents.insert(key, (time, values));
        }
        Ok(())
    }

    fn within(&self, period: &Range<Timestamp>) -> Sample {
        let mut part = self.clone();
        part.documents.retain(|_, (time, _)| period.contains(time));
        part
    }

    /// Moves the twin of a document to another sample, with the values that both have.
    fn move_twin(&mut self, document: &DocBuf, twins: &mut Sample) -> Result<()> {
        self.move_if(document, twins, are_twins)
    }

    /// The same, only if the document has most values of its twin. A projection is a twin, but cannot take the other one's place.
    fn move_preserved(&mut self, document: &DocBuf, twins: &mut Sample) -> Result<()> {
        self.move_if(document, twins, |own, values| has_most_of(values, own))
    }

    fn move_if(
        &mut self,
        document: &DocBuf,
        to: &mut Sample,
        matches: fn(&[u64], &[u64]) -> bool,
    ) -> Result<()> {
        let Entry::Occupied(own) = self.documents.entry(id_key(document)?) else { return Ok(()) };
        let values = rare_values(document);
        if matches(&own.get().1, &values) {
            let (key, (time, mut shared)) = own.remove_entry();
            shared.retain(|value| values.binary_search(value).is_ok());
            to.documents.insert(key, (time, shared));
        }
        Ok(())
    }
}

/// A collection that another statement has dropped, or has cut down to a capped one.
struct Dropped {
    id: CollectionId,
    name: Namespace,
    lifetime: Range<Timestamp>,
}

struct Search<'a> {
    arrangement: &'a Arrangement<'a>,
    /// The collections that the plan removes, each with a time before which it had no name.
    removed: BTreeMap<CollectionId, Timestamp>,
    /// Those from which the undo removes inserted documents, each with a time before these inserts.
    filled: BTreeMap<CollectionId, Timestamp>,
    /// Those in which it takes updates back. What their documents have now may not stay.
    updated: BTreeSet<CollectionId>,
    /// The drops and deletes of this period count.
    period: (Timestamp, Timestamp),
}

impl Arrangement<'_> {
    /// Withholds all removals if one of them may take the last copy of something, and returns a sentence about that.
    pub(in crate::history) async fn keep_last_copies(
        &mut self,
        survey: &Survey,
        now: Timestamp,
    ) -> Result<Option<String>> {
        let removed = self
            .subjects
            .iter()
            .filter(|(object, subject)| self.plan.moves.get(object) == Some(&None) && !subject.is_empty());
        let removed = BTreeMap::from_iter(
            removed
                .filter_map(|(object, subject)| Some((object.collection()?, subject.trace.watched_since()))),
        );
        let is_filled =
            |id: &CollectionId| survey.collections.get(id).is_some_and(|touched| touched.counts.inserted > 0);
        let filled = BTreeMap::from_iter(
            self.written(survey).into_iter().filter(is_filled).filter_map(|id| Some((id, survey.first?))),
        );
        let first = removed.values().chain(filled.values()).min();
        let since = first.map(|first| self.rules.waived_until.unwrap_or_default().max(*first));
        let Some(since) = since.filter(|since| *since <= now && !self.plan.withholds) else {
            return Ok(None);
        };
        let updated = survey.collections.iter().filter(|(_, touched)| touched.counts.updated > 0);
        let updated = updated.map(|(id, _)| *id).collect();
        let search = Search { arrangement: self, removed, filled, updated, period: (since, now) };
        let loss = match search.dropped_original().boxed().await? {
            Some(name) => Some(format!("dropped or replaced {name}")),
            None => search.deleted_original().boxed().await?.map(|name| format!("deleted from {name}")),
        };
        Ok(loss.inspect(|_| self.withhold()).map(|loss| {
            format!("the statements may have made the last copy of some documents, because a later statement has {loss}. Choose that statement too")
        }))
    }
}

impl Search<'_> {
    /// Whether a name is in the undo's scope, or in the database of a copy.
    fn is_near(&self) -> impl Fn(&Namespace) -> bool + use<> {
        let Arrangement { journal, chooser, .. } = self.arrangement;
        let copies =
            self.removed.keys().chain(self.filled.keys()).filter_map(|id| journal.catalog.collection(*id));
        let databases = BTreeSet::from_iter(copies.map(|record| record.namespace.database.clone()));
        let sight = chooser.sight.clone();
        move |name| sight.sees(name) || databases.contains(&name.database) && sight.may_see(name)
    }

    fn drops(&self) -> Vec<Dropped> {
        let (is_near, entries) = (self.is_near(), &self.arrangement.journal.entries);
        let capped = entries.iter().flat_map(|entry| {
            let capped = entry.alterations.iter().filter(|(_, _, what)| *what == Alteration::Capped);
            capped.filter_map(|(id, name, _)| {
                Some(Dropped { id: (*id)?, name: name.clone(), lifetime: Timestamp::default()..entry.time })
            })
        });
        let traces = traces(entries).into_iter();
        let dropped = traces.filter(|(_, trace)| trace.now.is_none() && trace.is_moved_by_other);
        let dropped = dropped.filter_map(|(object, trace)| {
            let (cause, name) = trace.last;
            Some(Dropped { id: object.collection()?, name: name?, lifetime: trace.first_named..cause.time })
        });
        dropped
            .chain(capped)
            .filter(|dropped| dropped.lifetime.end > self.period.0 && is_near(&dropped.name))
            .collect()
    }

    /// The name of a dropped collection that had the original of a copy.
    async fn dropped_original(&self) -> Result<Option<Namespace>> {
        let (Arrangement { history, cx, .. }, drops) = (self.arrangement, self.drops());
        if drops.is_empty() {
            return Ok(None);
        }
        let memory = history.cluster.contexts.memory_of(cx).reservation();
        for (copy, since) in self.removed.iter().chain(&self.filled) {
            let copies = match self.removed.contains_key(copy) {
                true => self.stored(*copy, *since).await?,
                false => self.inserted(*copy, *since).await?,
            };
            memory.set(2 * copies.bytes)?;
            for Dropped { id, name, lifetime } in &drops {
                let mut copies = copies.within(lifetime);
                let twins = match self.readable(*id) {
                    _ if copies.documents.is_empty() => continue,
                    Some(_) => self.take(&mut copies, *id, Sample::move_twin).await?,
                    None => self.logged_twins(copies, *id).await?,
                };
                let successor = self.arrangement.journal.holder(name).and_then(Object::collection);
                if self.has_last_copy(twins, *copy, successor).await? {
                    return Ok(Some(name.clone()));
                }
            }
        }
        Ok(None)
    }

    /// The name of a collection that has lost the original of a document in a removed collection.
    async fn deleted_original(&self) -> Result<Option<Namespace>> {
        let Arrangement { history, cx, chooser, .. } = self.arrangement;
        if self.removed.is_empty() {
            return Ok(None);
        }
        let is_foreign_delete = |past: &PastEvent| {
            let event = &past.logged.event;
            event.change == Change::Delete
                && !chooser.has(past)
                && event.stamp.as_ref().is_none_or(|stamp| !stamp.author.is_undo())
        };
        let (is_near, leaving, mut places) = (self.is_near(), self.arrangement.leaving(), BTreeMap::new());
        let all = HistoryRead::Outlines(Selection { until: self.period.1, ..Selection::default() });
        let is_wanted = move |own: &Watched| is_near(&own.namespace) && !leaving.contains(&own.id);
        let mut reader = history.changes.read_past(self.period, all, is_wanted);
        while let Some(events) = reader.next(cx).await? {
            places.extend(
                events
                    .into_iter()
                    .filter(is_foreign_delete)
                    .map(|past| (past.collection.id, past.collection)),
            );
        }
        let memory = history.cluster.contexts.memory_of(cx).reservation();
        for (id, place) in places {
            let (mut deleted, mut restored) = (Sample::default(), Sample::default());
            let mut visit = |past: &PastEvent| match (&past.logged.event.change, past.logged.event.old()) {
                (Change::Insert(new), _) if !chooser.has(past) => deleted.move_preserved(new, &mut restored),
                (_, Some(old)) if is_foreign_delete(past) => deleted.add(old, past.logged.position.time),
                (Change::Delete, Some(old)) if !chooser.has(past) => restored.move_twin(old, &mut deleted),
                _ => Ok(()),
            };
            self.arrangement.visit_events(id, self.period, &mut visit).await?;
            memory.set(2 * deleted.bytes)?;
            for (copy, since) in &self.removed {
                let mut later = deleted.within(&(*since..Timestamp::from_u64(u64::MAX)));
                let twins = self.take(&mut later, *copy, Sample::move_twin).await?;
                // The ordinary deletes of an application must not keep a replaced collection from coming back.
                let is_in_the_way = !self.arrangement.late_removals().contains(&Object::Collection(*copy));
                if twins.documents.is_empty()
                    || is_in_the_way
                        && 2 * twins.documents.len() <= self.stored(*copy, *since).await?.documents.len()
                {
                    continue;
                }
                let successor =
                    self.arrangement.journal.holder(&place.namespace).and_then(Object::collection);
                if self.has_last_copy(twins, *copy, successor.filter(|successor| *successor != id)).await? {
                    return Ok(Some(place.namespace.clone()));
                }
            }
        }
        Ok(None)
    }

    /// Whether one of these documents of a copy is preserved neither in a collection that comes back, nor in the successor of its original.
    async fn has_last_copy(
        &self,
        mut twins: Sample,
        copy: CollectionId,
        successor: Option<CollectionId>,
    ) -> Result<bool> {
        let known = Vec::from_iter(self.arrangement.subjects.keys().filter_map(|object| object.collection()));
        for id in known.into_iter().chain(successor) {
            let is_changed = self.filled.contains_key(&id) || self.updated.contains(&id);
            if id != copy && !is_changed && self.arrangement.name_later(id).is_some() {
                self.take(&mut twins, id, Sample::move_preserved).await?;
            }
        }
        Ok(!twins.documents.is_empty())
    }

    fn readable(&self, id: CollectionId) -> Option<&Arc<CollectionRecord>> {
        let journal = &self.arrangement.journal;
        journal
            .catalog
            .collection(id)
            .filter(|_| journal.catalog.has(Feature::WholeUndos))
            .filter(|record| journal.exists(Object::Collection(id)) && Pages::can_read(record))
    }

    async fn stored(&self, id: CollectionId, time: Timestamp) -> Result<Sample> {
        let (mut sample, forecast) = (Sample::default(), Forecast::default());
        let Some(record) = self.readable(id) else { return Ok(sample) };
        let mut pages = Pages::of(record, &forecast);
        while !sample.is_full()
            && let Some(page) = pages.next(self.arrangement.history, self.arrangement.cx).await?
        {
            page.iter().try_for_each(|(_, document)| sample.add(document, time))?;
        }
        Ok(sample)
    }

    /// The documents that the chosen statements have inserted and that are still there, unless a deleted twin comes back in their place.
    async fn inserted(&self, id: CollectionId, since: Timestamp) -> Result<Sample> {
        let (mut inserted, mut deleted) = (Sample::default(), Sample::default());
        let mut visit = |past: &PastEvent| {
            let (event, time, is_chosen) =
                (&past.logged.event, past.logged.position.time, self.arrangement.chooser.has(past));
            match (&event.change, event.old()) {
                (Change::Insert(new), _) if is_chosen => {
                    let mut replaced = Sample::default();
                    deleted.move_twin(new, &mut replaced)?;
                    if replaced.documents.is_empty() { inserted.add(new, time) } else { Ok(()) }
                }
                (Change::Delete, Some(old)) => match inserted.documents.remove(&id_key(old)?) {
                    None if is_chosen => deleted.add(old, time),
                    _ => Ok(()),
                },
                _ => Ok(()),
            }
        };
        self.arrangement.visit_events(id, (events_from(since), self.period.1), &mut visit).await?;
        Ok(inserted)
    }

    /// Takes out of a sample what `moves` finds for the documents of a collection.
    async fn take(
        &self,
        sample: &mut Sample,
        id: CollectionId,
        moves: fn(&mut Sample, &DocBuf, &mut Sample) -> Result<()>,
    ) -> Result<Sample> {
        let (mut twins, forecast) = (Sample::default(), Forecast::default());
        let Some(record) = self.readable(id) else { return Ok(twins) };
        let (Arrangement { history, cx, .. }, mut pages) = (self.arrangement, Pages::of(record, &forecast));
        while let Some(page) = pages.next_with(history, cx, &sample.documents).await? {
            page.iter().try_for_each(|(_, document)| moves(sample, document, &mut twins))?;
        }
        Ok(twins)
    }

    /// A collection that was too young to be kept has its documents in its log. If that is incomplete, any document may have had a twin.
    async fn logged_twins(&self, mut sample: Sample, id: CollectionId) -> Result<Sample> {
        let mut twins = Sample::default();
        let mut visit = |past: &PastEvent| {
            past.logged.event.after().map_or(Ok(()), |new| sample.move_twin(&new, &mut twins))
        };
        if !self.arrangement.visit_events(id, (Timestamp::default(), self.period.1), &mut visit).await? {
            twins.documents.append(&mut sample.documents);
        }
        Ok(twins)
    }
}
