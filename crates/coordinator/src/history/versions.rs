//! The versions of one document. They are computed backwards: from the current one, or from one that an event has.

use std::collections::VecDeque;
use std::sync::Arc;

use access::Authority;
use base::{Namespace, Result};
use bson::{Bson, Document, doc};
use cluster::OperationContext;
use cluster::command::history::Choice;
use cluster::command::{FindCommand, ReadSpec};
use document::edit::{Edit, EditKind};
use document::{Collation, DocBuf, Value};
use query::change_log::{Change, HistoryRead, LoggedEvent, Selection};

use super::History;
use super::listing::gaps;
use super::shown::{Dates, LISTED_BYTES_MAX, events_from};
use super::sight::Sight;
use crate::changes::Watched;

/// Most bytes of the events that are kept in memory. The oldest go first.
const EVENT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most changed fields that a version lists, and the longest of their names.
const FIELDS_MAX: usize = 32;
const FIELD_BYTES_MAX: usize = 128;

impl History {
    pub(super) async fn versions(
        &self,
        cx: &OperationContext,
        (namespace, id): (&Namespace, Bson),
        choice: &Choice,
        limit: usize,
        authority: Option<Arc<Authority>>,
    ) -> Result<Document> {
        let sight = Sight::new(&choice.scope, authority)?;
        let read = HistoryRead::Document(query::encoding::document_key(&Value::from(&id)).into());
        // Before the events, so that these lead to it.
        let record = self.cluster.collection(namespace).await?;
        let current = self.find_one(cx, namespace, doc! { "_id": { "$eq": id } }).await?;
        let (dates, now) = (Dates::of(&self.cluster), self.changes.present(cx, &choice.scope).await?);
        let (selection, name) = (dates.selection(choice, now), namespace.clone());
        let is_wanted = move |own: &Watched| {
            own.namespace == name
                || record.as_ref().is_some_and(|record| record.id == own.id && sight.may_see(&own.namespace))
        };
        let mut reader = self.changes.read_past((events_from(selection.since), now), read, is_wanted);
        let (mut kept, mut bytes, memory) = (VecDeque::new(), 0, self.cluster.memory_of(cx).reservation());
        let size_bytes = |logged: &LoggedEvent| size_of::<LoggedEvent>() + logged.event.size_bytes();
        let mut is_cut = false;
        while let Some(events) = reader.next(cx).await? {
            bytes += events.iter().map(|past| size_bytes(&past.logged)).sum::<usize>();
            kept.extend(events.into_iter().map(|past| past.logged));
            while let Some(oldest) = kept.pop_front_if(|_| bytes > EVENT_BYTES_MAX) {
                (bytes, is_cut) = (bytes - size_bytes(&oldest), true);
            }
            memory.set(bytes)?;
        }
        let mut reply = describe(kept, current, (&selection, limit), dates);
        if is_cut {
            reply.insert("more", true);
        }
        reply.insert(
            "gaps",
            gaps(&reader.into_losses(), &self.cluster.catalog_copy(), selection.since, dates),
        );
        Ok(reply)
    }

    pub(super) async fn find_one(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        filter: Document,
    ) -> Result<Option<DocBuf>> {
        let filter = Some(DocBuf::encode(&filter)?);
        self.cluster.catalog_copy().check_no_view(namespace)?;
        let read =
            ReadSpec { filter, limit: Some(1), collation: Some(Collation::default()), ..ReadSpec::default() };
        let find = FindCommand { single_batch: true, ..FindCommand::new(namespace.clone(), read) };
        let cx = OperationContext { reads: Default::default(), ..cx.clone() };
        Ok(self.reads.find(&cx, find).await?.batch.pop())
    }
}

/// The selected `versions`, newest first, and the `earlier` one before them.
fn describe(
    events: VecDeque<LoggedEvent>,
    mut known: Option<DocBuf>,
    (selection, limit): (&Selection, usize),
    dates: Dates,
) -> Document {
    let (mut versions, mut earlier, mut has_more, mut bytes) = (Vec::new(), None, false, 0);
    // The first document is shown whatever its size is.
    let mut within_reply = |document: &DocBuf| {
        let is_first = bytes == 0;
        bytes += document.bytes().len();
        (is_first || bytes <= LISTED_BYTES_MAX).then(|| document.to_document())
    };
    for logged in events.into_iter().rev() {
        let (event, time) = (&logged.event, logged.statement_time());
        let (before, after) = event.versions(known.as_ref());
        if after.is_some() || event.change == Change::Delete {
            known.clone_from(&before);
        }
        let in_period = (selection.since..=selection.until).contains(&time);
        let is_anybody = selection.user.is_none() && selection.application.is_none();
        if !event.stamp.as_ref().map_or(in_period && is_anybody, |stamp| selection.has(stamp, time)) {
            continue;
        }
        if versions.len() == limit {
            has_more = true;
            break;
        }
        let stamped = event.stamp.as_ref().map(|stamp| dates.statement(stamp, time));
        let mut version = stamped.unwrap_or_else(|| doc! { "time": dates.date(time) });
        version.insert("operation", operation(&event.change));
        let is_listed =
            |edit: &&Edit| !matches!(edit.kind, EditKind::Moved(_)) && edit.path.len() <= FIELD_BYTES_MAX;
        if let Some(edits) = event.edits() {
            version.insert(
                "fields",
                Vec::from_iter(edits.iter().filter(is_listed).take(FIELDS_MAX).map(Edit::field)),
            );
        }
        version.extend(
            after.as_ref().and_then(&mut within_reply).map(|after| ("document".to_owned(), after.into())),
        );
        versions.push(version);
        earlier = before;
    }
    let mut reply = doc! { "versions": versions, "more": has_more };
    reply.extend(
        earlier.as_ref().and_then(within_reply).map(|earlier| ("earlier".to_owned(), earlier.into())),
    );
    reply
}

fn operation(change: &Change) -> &'static str {
    match change {
        Change::Insert(_) => "insert",
        Change::Replace(_) => "replace",
        Change::Update { .. } => "update",
        Change::Delete => "delete",
    }
}
