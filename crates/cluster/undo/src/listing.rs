//! Lists the largest statements of a period, and the dropped collections that are kept.

use std::sync::Arc;

use access::Authority;
use base::{Result, Timestamp};
use bson::{Document, doc};
use catalog::{Catalog, CollectionRecord, KeptDrop};
use cluster::OperationContext;
use cluster::command::history::Choice;
use coordinator::changes::Losses;
use query::change_log::{HistoryRead, Selection};

use crate::history::History;
use crate::loops::Folder;
use crate::shown::{Dates, events_from, timestamp};
use crate::sight::Sight;

/// Most dropped collections, and most gaps, in a reply.
const LISTED_MAX: usize = 1_000;

impl History {
    pub(crate) async fn list(
        &self,
        cx: &OperationContext,
        choice: &Choice,
        limit: usize,
        authority: Option<Arc<Authority>>,
    ) -> Result<Document> {
        let (sight, dates) = (self.sight(cx, &choice.scope, authority).await?, Dates::of(&self.cluster));
        dates.check_period(choice)?;
        let now = self.changes.present(cx, &choice.scope).await?;
        let (selection, own) = (dates.selection(choice, now), sight.clone());
        let read = HistoryRead::Outlines(selection.clone());
        let period = (events_from(selection.since), now);
        let mut reader =
            self.changes.read_past(period, read, move |collection| own.sees(&collection.namespace));
        let mut loops = Folder::default();
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        while let Some(events) = reader.next(cx).await? {
            for past in events.iter().filter(|past| !sight.is_former_event(past)) {
                past.logged.event.stamp.iter().for_each(|stamp| loops.add(past, stamp));
            }
            memory.set(loops.size_bytes())?;
        }
        let reach = self.reach(cx, &sight).await?;
        let definitions = self.list_definitions(&sight, &selection).await?;
        let catalog = self.cluster.catalog.copy();
        let describe = |(record, kept): (&Arc<CollectionRecord>, &KeptDrop)| {
            let mut described = dates.statement(&kept.stamp, kept.stamp.began);
            described.insert("collection", record.namespace.full_name());
            described
        };
        let dropped =
            kept_drops(&catalog, &sight, &selection).into_iter().rev().take(LISTED_MAX).map(describe);
        Ok(doc! {
            "enabled": catalog.logging().keeps_history(),
            "statements": loops.statements.largest(limit, dates),
            "folded": loops.largest(limit, dates),
            "reach": reach,
            "asOf": timestamp(now),
            "dropped": Vec::from_iter(dropped),
            "definitions": definitions,
            "gaps": gaps(&sight.own_losses(reader.into_losses()), &catalog, selection.since, dates),
        })
    }
}

/// The kept collections that the selected statements have dropped, in the order of these drops.
fn kept_drops<'c>(
    catalog: &'c Catalog,
    sight: &Sight,
    selection: &Selection,
) -> Vec<(&'c Arc<CollectionRecord>, &'c KeptDrop)> {
    let all = catalog.collections().filter_map(|record| Some((record, record.kept_drop.as_deref()?)));
    let mut chosen = Vec::from_iter(all.filter(|(record, kept)| {
        sight.sees(&record.namespace)
            && !sight.is_former(&record.namespace, kept.time)
            && selection.has(&kept.stamp, kept.stamp.began)
    }));
    chosen.sort_by_key(|(_, kept)| kept.time);
    chosen
}

/// What is missing from a time on: each entry has a `collection` or concerns all, and the date `until` which it may lack statements.
pub(crate) fn gaps(losses: &Losses, catalog: &Catalog, since: Timestamp, dates: Dates) -> Vec<Document> {
    let all = losses.all.filter(|until| *until >= since).map(|until| doc! { "until": dates.date(until) });
    // Their expiry has no stamps, and nothing of them can be undone.
    let is_series = |id| catalog.collection(id).is_some_and(|record| record.options.time_series.is_some());
    let own = losses
        .collections
        .values()
        .filter(|(collection, until)| *until >= since && !is_series(collection.id));
    let own = own.map(|(collection, until)| {
        doc! {
            "collection": collection.namespace.full_name(),
            "until": dates.date(*until),
            "forgotten": catalog.forgotten().covers(collection.id, *until),
        }
    });
    all.into_iter().chain(own).take(LISTED_MAX).collect()
}
