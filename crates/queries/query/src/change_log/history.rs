//! The history in a change log: what an event has overwritten, and which events a reader of the history gets.
//!
//! Always holds: a change stream gets neither the stamp nor the past of an event, and no event of a write that has changed nothing.

use base::{Author, EventPosition, Stamp, StatementId, Timestamp};
use bytes::Bytes;
use document::edit::Edit;
use document::{DocBuf, diff};
use minicbor::{Decode, Encode};

use super::{Change, Event, LoggedEvent};
use crate::encoding;

/// What an event has overwritten.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub enum Past {
    /// The document that was replaced or deleted.
    #[n(0)]
    Document(#[n(0)] DocBuf),
    /// The reverse of the update's diff, and the size of the old version.
    #[n(1)]
    Diff(#[n(0)] DocBuf, #[n(1)] u32),
    /// Only in an outline: an undo can take its events back.
    #[n(2)]
    Outline {
        /// How many consecutive events it stands for. They have one kind, one stamp and one time.
        #[n(0)]
        events: u32,
        /// About the size of the documents that an undo writes.
        #[n(1)]
        bytes: u32,
    },
}

impl Past {
    pub(super) fn document(&self) -> Option<&DocBuf> {
        match self {
            Past::Document(document) | Past::Diff(document, _) => Some(document),
            Past::Outline { .. } => None,
        }
    }
}

pub(super) fn empty_document() -> DocBuf {
    DocBuf::from_validated(Bytes::from_static(&[5, 0, 0, 0, 0]))
}

impl Event {
    /// The whole document before the change, if the event has it.
    pub fn old(&self) -> Option<&DocBuf> {
        match &self.past {
            Some(Past::Document(old)) => Some(old),
            _ => self.before.as_ref(),
        }
    }

    /// What an update or a replacement has done to each field. `None` if the event lacks its past.
    pub fn edits(&self) -> Option<Vec<Edit>> {
        match (&self.change, &self.past) {
            _ if self.is_unchanged() => Some(Vec::new()),
            (Change::Update { diff, .. }, Some(Past::Diff(reversed, _))) => {
                diff::edits(diff.as_raw(), reversed.as_raw())
            }
            (Change::Update { diff, .. }, _) => {
                diff::edits(diff.as_raw(), diff::reverse(self.old()?.as_raw(), diff.as_raw())?.as_raw())
            }
            (Change::Replace(new), _) => diff::edits_between(self.old()?.as_raw(), new.as_raw()),
            (Change::Insert(_) | Change::Delete, _) => None,
        }
    }

    /// The document before the change and after it, as far as they follow from the event and from a version that may be the new one.
    pub fn versions(&self, candidate: Option<&DocBuf>) -> (Option<DocBuf>, Option<DocBuf>) {
        let is_new = |candidate: &&DocBuf| matches!(self.change, Change::Update { checksum, .. } if checksum == crc32fast::hash(candidate.bytes()));
        let after = self.after().or_else(|| candidate.filter(is_new).cloned());
        let before = match (&self.past, &after) {
            (Some(Past::Diff(reversed, _)), Some(after)) => diff::apply(after.as_raw(), reversed.as_raw()),
            _ => self.old().cloned(),
        };
        (before, after)
    }

    /// The key of its document's `_id`.
    pub fn id_key(&self) -> Option<Vec<u8>> {
        Some(encoding::document_key(&self.identity()?.as_raw().get("_id")?))
    }

    /// The event with empty documents.
    fn into_outline(self) -> Event {
        if self.is_unchanged() {
            return Event { stamp: self.stamp, rewritten: Some(Vec::new()), ..Event::unchanged(None) };
        }
        let bytes = match (&self.change, &self.past) {
            (Change::Insert(_), _) => Some(0),
            (_, Some(Past::Diff(_, bytes))) => Some(*bytes),
            _ => self.old().and_then(|old| old.bytes().len().try_into().ok()),
        };
        let change = match self.change {
            Change::Insert(_) => Change::Insert(empty_document()),
            Change::Replace(_) | Change::Update { .. } => Change::Replace(empty_document()),
            Change::Delete => Change::Delete,
        };
        let past = bytes.map(|bytes| Past::Outline { events: 1, bytes });
        Event { stamp: self.stamp, past, ..Event::new(change, None) }
    }

    /// The number of events that it stands for.
    pub fn count(&self) -> u64 {
        match self.past {
            Some(Past::Outline { events, .. }) => events.into(),
            _ => 1,
        }
    }
}

impl LoggedEvent {
    /// The time of its statement. A transaction has that of its commit, so a period has all events of a statement or none.
    pub fn statement_time(&self) -> Timestamp {
        let stamp = self.event.stamp.as_ref().filter(|_| self.transaction.is_none());
        stamp.map_or(self.position.time, |stamp| stamp.began)
    }

    /// Lets an outline also stand for the next one of its page, if they are alike. Returns whether it does.
    pub(super) fn absorb(&mut self, next: &LoggedEvent) -> bool {
        let (Some(Past::Outline { events, bytes }), Some(Past::Outline { bytes: more, .. })) =
            (&mut self.event.past, &next.event.past)
        else {
            return false;
        };
        let has_same_stamp = |(own, next): (&Stamp, &Stamp)| {
            (own.statement, own.began) == (next.statement, next.began) && next.author.size_bytes() == 0
        };
        let is_alike = self.position.time == next.position.time
            && self.event.change == next.event.change
            && self.transaction == next.transaction
            && self.event.stamp.as_ref().zip(next.event.stamp.as_ref()).is_some_and(has_same_stamp);
        let sums = events.checked_add(1).zip(bytes.checked_add(*more)).filter(|_| is_alike);
        sums.inspect(|sums| (*events, *bytes) = *sums).is_some()
    }
}

/// The author of the previous event of a record or a page. The next one has a placeholder if it has the same.
#[derive(Debug, Default)]
pub struct Authors(Author);

impl Authors {
    /// Replaces a repeated author.
    pub fn omit(&mut self, event: &mut Event) {
        match &mut event.stamp {
            Some(stamp) if stamp.author == self.0 => stamp.author = Author::default(),
            Some(stamp) => self.0 = stamp.author.clone(),
            None => {}
        }
    }

    /// The inverse of [`Authors::omit`].
    pub fn fill(&mut self, event: &mut Event) {
        match &mut event.stamp {
            Some(stamp) if stamp.author.size_bytes() == 0 => stamp.author = self.0.clone(),
            Some(stamp) => self.0 = stamp.author.clone(),
            None => {}
        }
    }
}

/// The statements that meet all of some conditions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Selection {
    /// Their ids are in one of these ranges, if there is any.
    #[n(0)]
    pub ids: Vec<(StatementId, StatementId)>,
    /// The name of their user, with or without its database.
    #[n(1)]
    pub user: Option<String>,
    /// The name of their application.
    #[n(2)]
    pub application: Option<String>,
    /// The first of their times.
    #[n(3)]
    pub since: Timestamp,
    /// The last one.
    #[n(4)]
    pub until: Timestamp,
}

impl Selection {
    /// Whether it has the statement with this stamp and this time.
    pub fn has(&self, Stamp { statement, author, .. }: &Stamp, time: Timestamp) -> bool {
        let is_user = |name: &String| {
            author.user() == name || author.user().rsplit_once('@').is_some_and(|(own, _)| own == name)
        };
        (self.since..=self.until).contains(&time)
            && self.has_id(*statement)
            && self.user.as_ref().is_none_or(is_user)
            && self.application.as_ref().is_none_or(|name| author.application() == name)
    }

    fn has_id(&self, id: StatementId) -> bool {
        self.ids.is_empty() || self.ids.iter().any(|(first, last)| (*first..=*last).contains(&id))
    }
}

/// What a reader of the history gets of a log.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub enum HistoryRead {
    /// The outlines of the events of these statements.
    #[n(0)]
    Outlines(#[n(0)] Selection),
    /// The events of the documents with this [`Event::id_key`].
    #[n(1)]
    Document(#[cbor(n(0), with = "base::cbor::bytes")] Bytes),
    /// All events.
    #[n(2)]
    Everything,
}

/// Only the ids of the statements in a [`super::Record`]. The types have the positions of its fields, and skip the others.
#[derive(Decode)]
struct SkimmedRecord(#[n(1)] Vec<SkimmedStored>);
#[derive(Decode)]
struct SkimmedStored(#[n(2)] SkimmedEvent);
#[derive(Decode)]
struct SkimmedEvent(#[n(3)] Option<SkimmedStamp>);
#[derive(Decode)]
struct SkimmedStamp(#[n(0)] StatementId);

impl HistoryRead {
    /// Whether the reader wants nothing of a record, as far as that shows without decoding its documents. An id has no time, so its
    /// search passes the whole log.
    pub(super) fn skips(&self, record: &[u8]) -> bool {
        let HistoryRead::Outlines(selection) = self else { return false };
        let is_other = |SkimmedStored(SkimmedEvent(stamp)): &SkimmedStored| {
            stamp.as_ref().is_none_or(|SkimmedStamp(id)| !selection.has_id(*id))
        };
        !selection.ids.is_empty()
            && minicbor::decode(record).is_ok_and(|SkimmedRecord(events)| events.iter().all(is_other))
    }

    /// What the reader gets of an event. Raises `lost` if the event has no stamp, and may be one of those that it wants.
    pub(super) fn select(
        &self,
        logged: LoggedEvent,
        lost: &mut Option<EventPosition>,
    ) -> Option<LoggedEvent> {
        let time = logged.statement_time();
        match (self, &logged.event.stamp) {
            (HistoryRead::Outlines(selection), Some(stamp)) => selection
                .has(stamp, time)
                .then(|| LoggedEvent { event: logged.event.into_outline(), ..logged }),
            (HistoryRead::Outlines(Selection { ids, until, .. }), None) => {
                *lost = (*lost).max((ids.is_empty() && time <= *until).then_some(logged.position));
                None
            }
            (HistoryRead::Document(key), _) => {
                logged.event.id_key().is_some_and(|own| own == *key).then_some(logged)
            }
            (HistoryRead::Everything, _) => Some(logged),
        }
    }
}
