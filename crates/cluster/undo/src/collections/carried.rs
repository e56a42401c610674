//! Finds the chosen transactions whose writes may have been carried into a collection that stays in use, as by `$out`.
//!
//! The undo cannot take such a write back, so the whole transaction has to stay. Always holds: nothing here changes the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{Result, Timestamp};
use catalog::CollectionRecord;
use cluster::resolve::live_indexes;
use futures::FutureExt;
use query::change_log::HistoryRead;

use super::Arrangement;
use super::clashes::{Claims, Side};
use super::journal::Object;
use crate::documents::{Pages, id_key};
use crate::shown::events_from;
use crate::steps::entry::UnitId;
use crate::steps::forecast::Forecast;
use crate::survey::Survey;

/// About the memory that a write takes besides its key.
const WRITE_BYTES: usize = 160;

impl Arrangement<'_> {
    /// The transactions that stay because of the plan.
    pub(crate) async fn carried_units(&self, survey: &Survey) -> Result<BTreeSet<UnitId>> {
        let superseded =
            BTreeSet::from_iter(self.plan.gone.iter().filter(|object| self.has_staying_successor(**object)));
        let units = survey.units.iter().filter(|(id, _)| superseded.contains(&Object::Collection(*id)));
        let mut units = BTreeSet::from_iter(units.map(|(_, unit)| *unit));
        let catalog = self.history.cluster.catalog.copy();
        let record = |object: &Object| catalog.collection(object.collection()?);
        for (source, (target, _)) in &self.plan.merges {
            if let (Some(source), Some(target), Some(first)) = (record(source), record(target), survey.first)
                && survey.units.iter().any(|(id, _)| *id == source.id)
            {
                units.append(&mut self.clashing_units(source, target, first).boxed().await?);
            }
        }
        Ok(units)
    }

    /// Whether the statements have dropped a collection, and have put one in its place that stays there.
    fn has_staying_successor(&self, object: Object) -> bool {
        let Some((_, Some(name))) = self.subjects.get(&object).map(|subject| &subject.trace.last) else {
            return false;
        };
        let holder = self.journal.holder(name).filter(|holder| !self.plan.moves.contains_key(holder));
        holder.and_then(|holder| self.subjects.get(&holder)).is_some_and(|holder| {
            holder
                .trace
                .origin
                .as_ref()
                .map_or(holder.usage.last_chosen.is_some(), |origin| origin.name.as_ref() != Some(name))
        })
    }

    /// The transactions that have written a document of a merge's source whose `_id` or unique key the target has.
    async fn clashing_units(
        &self,
        source: &Arc<CollectionRecord>,
        target: &Arc<CollectionRecord>,
        first: Timestamp,
    ) -> Result<BTreeSet<UnitId>> {
        let (history, cx, forecast) = (self.history, self.cx, &Forecast::default());
        let (memory, mut bytes) = (history.cluster.contexts.memory_of(cx).reservation(), 0);
        let (mut written, mut units) = (BTreeMap::<Vec<u8>, Vec<UnitId>>::new(), BTreeSet::new());
        let (now, id) = (history.changes.present(cx, &self.chooser.sight.scope).await?, source.id);
        let mut reader =
            history
                .changes
                .read_past((events_from(first), now), HistoryRead::Everything, move |own| own.id == id);
        while let Some(events) = reader.next(cx).boxed().await? {
            for past in &events {
                let unit = UnitId::of(&past.logged).filter(|_| self.chooser.has(past));
                let Some((unit, key)) = unit.zip(past.logged.event.id_key()) else { continue };
                bytes += WRITE_BYTES + key.len();
                written.entry(key).or_default().push(unit);
            }
            memory.set(bytes)?;
        }
        let mut pages = Pages::of(target, forecast);
        while let Some(page) = pages.next_with(history, cx, &written).await? {
            for (_, document) in page {
                units.extend(written.remove(&id_key(&document)?).into_iter().flatten());
            }
        }
        let unique = Vec::from_iter(
            live_indexes(source)
                .chain(live_indexes(target))
                .filter(|spec| spec.options.unique && spec.id.get() != 0 && !spec.options.is_implicit),
        );
        if unique.is_empty() || written.is_empty() {
            return Ok(units);
        }
        let mut claims = Claims::new(history, cx, unique);
        claims.add_documents(target, forecast, Side::Target).await?;
        claims.add_documents(source, forecast, Side::Source).await?;
        let (mut clashes, mut pages) = (claims.judge(&mut |_, _| {}).await?, Pages::of(source, forecast));
        while let Some(page) = pages.next_with(history, cx, &written).await? {
            for (place, document) in page {
                if clashes.at(&place)?.is_some() {
                    units.extend(written.remove(&id_key(&document)?).into_iter().flatten());
                }
            }
        }
        Ok(units)
    }
}
