//! The versions of one document. They are computed backwards: from the current one, or from one that an event has.
//!
//! Always holds: no document is decoded, and the events, the versions and the reply are reserved in the memory budget.

use std::collections::VecDeque;
use std::sync::Arc;

use access::Authority;
use base::{Namespace, Reservation, Result};
use bson::{Bson, Document, doc};
use cluster::OperationContext;
use cluster::command::history::{Choice, HistoryReply};
use cluster::command::{FindCommand, ReadSpec};
use coordinator::changes::Watched;
use document::edit::{Edit, EditKind};
use document::{Collation, DocBuf, RawDoc, Value};
use query::change_log::{Change, Event, HistoryRead, LoggedEvent, Past, Selection};

use crate::history::History;
use crate::listing::gaps;
use crate::shown::{Dates, LISTED_BYTES_MAX, events_from};

/// Most bytes of the events that are kept in memory. The oldest go first.
const EVENT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most changed fields that a version lists, and the longest of their names.
const FIELDS_MAX: usize = 32;
const FIELD_BYTES_MAX: usize = 128;
/// The memory of an edit besides its path and its values, and of the description of a version without its fields.
const EDIT_BYTES: usize = 384;
const DESCRIPTION_BYTES: usize = 2_048;
/// How many copies of a document or an event exist while it is read, or while its neighbouring versions are computed.
const COPIES: usize = 3;

impl History {
    pub(crate) async fn versions(
        &self,
        cx: &OperationContext,
        (namespace, id): (&Namespace, Bson),
        choice: &Choice,
        limit: usize,
        authority: Option<Arc<Authority>>,
    ) -> Result<HistoryReply> {
        let sight = self.sight(cx, &choice.scope, authority).await?;
        let (dates, memory) = (Dates::of(&self.cluster), self.cluster.contexts.memory_of(cx).reservation());
        dates.check_period(choice)?;
        let read = HistoryRead::Document(query::encoding::document_key(&Value::from(&id)).into());
        // Before the events, so that these lead to it.
        let record = self.cluster.names.collection(namespace).await?;
        let current = self.find_one(cx, namespace, doc! { "_id": { "$eq": id } }).await?;
        let mut working_bytes = COPIES * size_of_version(current.as_ref());
        memory.set(working_bytes)?;
        let now = self.changes.present(cx, &choice.scope).await?;
        let (selection, name, seen) = (dates.selection(choice, now), namespace.clone(), sight.clone());
        let is_wanted = move |own: &Watched| {
            own.namespace == name
                || record.as_ref().is_some_and(|record| record.id == own.id && seen.may_see(&own.namespace))
        };
        let mut reader = self.changes.read_past((events_from(selection.since), now), read, is_wanted);
        let (mut kept, mut bytes, mut selected, mut is_cut) = (VecDeque::new(), 0, 0, false);
        while let Some(events) = reader.next(cx).await? {
            for logged in
                events.into_iter().filter(|past| !sight.is_former_event(past)).map(|past| past.logged)
            {
                working_bytes = working_bytes.max(
                    COPIES * documents_of(&logged.event).map(|part| part.bytes().len()).max().unwrap_or(0),
                );
                bytes += size_bytes(&logged);
                selected += usize::from(is_selected(&logged, &selection));
                kept.push_back(logged);
            }
            // A version follows from the newer events alone.
            while kept.len() > 1
                && (selected > limit
                    || bytes > EVENT_BYTES_MAX
                    || !memory.could_hold(2 * bytes + working_bytes))
                && let Some(oldest) = kept.pop_front()
            {
                let was_selected = is_selected(&oldest, &selection);
                bytes -= size_bytes(&oldest);
                selected -= usize::from(was_selected);
                is_cut |= was_selected;
            }
            memory.set(bytes + working_bytes)?;
        }
        let mut reply = describe(cx, (kept, current), (&selection, limit), dates, &memory)?;
        reply.fields.insert("more", is_cut || selected > limit);
        reply.fields.insert(
            "gaps",
            gaps(
                &sight.own_losses(reader.into_losses()),
                &self.cluster.catalog.copy(),
                selection.since,
                dates,
            ),
        );
        Ok(reply)
    }

    pub(crate) async fn find_one(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        filter: Document,
    ) -> Result<Option<DocBuf>> {
        let filter = Some(DocBuf::encode(&filter)?);
        self.cluster.catalog.copy().check_no_view(namespace)?;
        let read =
            ReadSpec { filter, limit: Some(1), collation: Some(Collation::default()), ..ReadSpec::default() };
        let find = FindCommand { single_batch: true, ..FindCommand::new(namespace.clone(), read) };
        let cx = OperationContext { reads: Default::default(), ..cx.clone() };
        Ok(self.reads.find(&cx, find).await?.batch.pop())
    }
}

/// With the spare room of a queue.
fn size_bytes(logged: &LoggedEvent) -> usize {
    2 * size_of::<LoggedEvent>() + logged.event.size_bytes()
}

fn size_of_version(version: Option<&DocBuf>) -> usize {
    version.map_or(0, |document| document.bytes().len())
}

fn is_selected(logged: &LoggedEvent, selection: &Selection) -> bool {
    let time = logged.statement_time();
    let in_period = (selection.since..=selection.until).contains(&time);
    let is_anybody = selection.user.is_none() && selection.application.is_none();
    logged.event.stamp.as_ref().map_or(in_period && is_anybody, |stamp| selection.has(stamp, time))
}

/// The selected versions, newest first, and the earlier one before them. `memory` has the events, and room for the work.
fn describe(
    cx: &OperationContext,
    (mut events, mut known): (VecDeque<LoggedEvent>, Option<DocBuf>),
    (selection, limit): (&Selection, usize),
    dates: Dates,
    memory: &Reservation,
) -> Result<HistoryReply> {
    let (mut versions, mut earlier, mut bytes, of_reply) = (Vec::new(), None, 0, memory.clone());
    let mut event_bytes: usize = events.iter().map(size_bytes).sum();
    // The first document is shown whatever its size is.
    let mut fits_reply = |document: &DocBuf| {
        let is_first = bytes == 0;
        bytes += document.bytes().len();
        is_first || bytes <= LISTED_BYTES_MAX
    };
    while versions.len() < limit
        && let Some(logged) = events.pop_back()
    {
        cx.interrupt.check()?;
        let (event, time) = (&logged.event, logged.statement_time());
        memory
            .set(event_bytes + COPIES * size_of_version(known.as_ref()).max(size_of_version(event.old())))?;
        event_bytes -= size_bytes(&logged);
        let (before, after) = event.versions(known.as_ref());
        if after.is_some() || event.change == Change::Delete {
            known.clone_from(&before);
        }
        if !is_selected(&logged, selection) {
            continue;
        }
        let stamped = event.stamp.as_ref().map(|stamp| dates.statement(stamp, time));
        let mut version = stamped.unwrap_or_else(|| doc! { "time": dates.date(time) });
        version.insert("operation", operation(&event.change));
        if let Some(fields) = changed_fields(event, &memory.clone()) {
            of_reply.grow(fields.len() * 2 * FIELD_BYTES_MAX)?;
            version.insert("fields", fields);
        }
        let after = after.filter(&mut fits_reply);
        of_reply.grow(DESCRIPTION_BYTES + size_of_version(after.as_ref()))?;
        versions.push((version, after));
        earlier = before;
    }
    let earlier = earlier.filter(fits_reply);
    drop((events, known));
    memory.set(0)?;
    of_reply.set(2 * (of_reply.used() + DESCRIPTION_BYTES + size_of_version(earlier.as_ref())))?;
    Ok(HistoryReply { fields: Document::new(), versions: Some(versions), earlier, memory: of_reply })
}

/// The first fields that an event has changed. `None` also if the node has no memory to compare all fields.
fn changed_fields(event: &Event, memory: &Reservation) -> Option<Vec<String>> {
    matches!(event.change, Change::Replace(_) | Change::Update { .. }).then_some(())?;
    let bytes = documents_of(event).map(|part| comparison_bytes(part.as_raw(), 0)).sum();
    memory.set_spillable(bytes).ok().filter(|has_room| *has_room)?;
    let is_listed =
        |edit: &&Edit| !matches!(edit.kind, EditKind::Moved(_)) && edit.path.len() <= FIELD_BYTES_MAX;
    Some(event.edits()?.iter().filter(is_listed).take(FIELDS_MAX).map(Edit::field).collect())
}

/// What an event has written and what it has overwritten, each as a document or as a diff.
fn documents_of(event: &Event) -> impl Iterator<Item = &DocBuf> {
    let new = match &event.change {
        Change::Insert(new) | Change::Replace(new) | Change::Update { diff: new, .. } => Some(new),
        Change::Delete => None,
    };
    new.into_iter().chain(if let Some(Past::Diff(reversed, _)) = &event.past {
        Some(reversed)
    } else {
        event.old()
    })
}

/// The most memory that the edits of a document take. Each level copies its values, and an array is one value.
fn comparison_bytes(document: RawDoc<'_>, parent_bytes: usize) -> usize {
    let (mut fields, mut bytes) = (document.iter(), 0);
    while let Some(field) = fields.next_element() {
        let path_bytes = parent_bytes + field.name.len() + 1;
        bytes += EDIT_BYTES + path_bytes + 2 * field.value.len();
        if field.is_document() {
            bytes += comparison_bytes(RawDoc::new(field.value), path_bytes);
        }
    }
    bytes
}

fn operation(change: &Change) -> &'static str {
    match change {
        Change::Insert(_) => "insert",
        Change::Replace(_) => "replace",
        Change::Update { .. } => "update",
        Change::Delete => "delete",
    }
}
