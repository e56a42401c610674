//! The events of an evaluation (`crate::change_log`).
//!
//! Statements and commits make events. Copies from other shards make none, which is why `maintain` does not. Always holds: an
//! event is added after the step that it describes was kept, and only to a command that is answered with success.

use base::{ShardId, Stamp, Timestamp};
use document::update::{Reach, Update};
use document::{DocBuf, DocWriter, Value, diff};
use storage::Result;

use crate::change_log::{Change, Event, Past, PendingEvent, TransactionEvents};
use crate::state::ShardState;
use crate::transaction::{DocumentChange, TransactionId};

/// What MongoDB adds to the size of a diff when it decides whether a pipeline has replaced the document.
const DIFF_OVERHEAD_BYTES: usize = 15;
/// Most bytes of old versions in events that are derived from the changes of a transaction. A prepared one cannot be refused later.
const DERIVED_IMAGES_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Derived events have numbers from this one on, which no router gives to an event.
const DERIVED_NUMBERS: u64 = 1 << 63;
/// The bits of a number from this one on tell whether its event was derived, and whether that is an insert.
pub(super) const KIND_SHIFT: u32 = 62;

/// Where the events of a command are in the order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Origin {
    /// After those of the earlier commands of the entry.
    #[default]
    Command,
    /// At the end of the entry, where the other shards of the transaction put theirs too.
    Anchor,
    /// At the end of this entry of another shard, which has committed the transaction.
    Other(Timestamp, ShardId),
}

/// The events of a command.
#[derive(Debug, Default)]
pub(super) struct Events {
    is_on: bool,
    /// The stamp of the events that are made here, and whether these keep what they overwrite.
    stamp: Option<Stamp>,
    keeps_past: bool,
    pub(super) origin: Origin,
    pub(super) transaction: Option<TransactionId>,
    /// Each with its number.
    pub(super) list: Vec<(u64, Event)>,
    pub(super) bytes: usize,
}

impl Events {
    /// Begins to keep the events that are added, if the shard has a log.
    pub(super) fn begin(&mut self, state: &ShardState) {
        self.is_on = state.log_switch.is_on();
    }

    /// Gives the next events a stamp. Nobody can undo writes to capped collections and time series, so those need no past.
    pub(super) fn stamp(&mut self, state: &ShardState, stamp: Option<&Stamp>, has_room: bool) {
        let options = &state.options;
        let is_needed = !options.keeps_images && options.capped.is_none() && options.time_series.is_none();
        (self.stamp, self.keeps_past) = (stamp.cloned(), stamp.is_some() && is_needed && has_room);
    }

    pub(super) fn insert(&mut self, state: &ShardState, document: &DocBuf) {
        if self.is_on {
            self.push(self.list.len() as u64, self.inserted(state, document));
        }
    }

    pub(super) fn update(&mut self, state: &ShardState, old: &DocBuf, new: &DocBuf, update: &Update) {
        if self.is_on {
            self.push(self.list.len() as u64, self.updated(state, old, new, &update.reach()));
        }
    }

    /// Whether an undo can take back what is written here, and so must know the writes that change nothing.
    pub(super) fn are_undoable(&self, state: &ShardState) -> bool {
        self.is_on && self.stamp.is_some() && (self.keeps_past || state.options.keeps_images)
    }

    /// Adds the paths that were written with the values that they had: to the last event if the document `is_changed`.
    pub(super) fn rewrite(&mut self, state: &ShardState, old: &DocBuf, is_changed: bool, paths: Vec<String>) {
        let changed = if is_changed { self.list.pop() } else { None };
        self.bytes -= changed.as_ref().map_or(0, |(_, event)| event.size_bytes());
        let (number, event) = changed.unwrap_or_else(|| {
            let unchanged = Event::unchanged(Some(state.shard_key.document_key(old.as_raw())));
            (self.list.len() as u64, Event { stamp: self.stamp.clone(), ..unchanged })
        });
        self.push(number, Event { rewritten: Some(paths), ..event });
    }

    /// Adds a delete that has found no document, so that no undo brings the document back. An undo's own steps need no such event.
    pub(super) fn missed_delete(&mut self, key: DocBuf) {
        if let Some(stamp) = self.stamp.clone().filter(|stamp| !stamp.author.is_undo()) {
            let event =
                Event { stamp: Some(stamp), rewritten: Some(Vec::new()), ..Event::unchanged(Some(key)) };
            self.push(self.list.len() as u64, event);
        }
    }

    pub(super) fn delete(&mut self, state: &ShardState, old: &DocBuf) {
        if self.is_on {
            self.push(self.list.len() as u64, self.of_stored(state, old, Change::Delete));
        }
    }

    pub(super) fn push(&mut self, number: u64, event: Event) {
        self.bytes += event.size_bytes();
        self.list.push((number, event));
    }

    /// Takes the events of a statement in a transaction.
    pub(super) fn take(&mut self) -> Vec<PendingEvent> {
        self.list.drain(..).map(|(_, event)| PendingEvent::Made(event)).collect()
    }

    /// Adds the events of a transaction, before its `changes` are written. `stored` returns the version that one replaces.
    pub(super) fn commit(
        &mut self,
        (state, shard): (&ShardState, ShardId),
        changes: &[DocumentChange],
        pending: Option<&TransactionEvents>,
        stored: impl Fn(&DocumentChange) -> Result<Option<DocBuf>>,
    ) -> Result<()> {
        if !state.log_switch.is_on() {
            return Ok(());
        }
        self.transaction = pending.and_then(|pending| pending.transaction);
        self.stamp(state, pending.and_then(|pending| pending.stamp.as_ref()), true);
        let Some(pending) = pending.filter(|pending| !pending.events.is_empty()) else {
            return self.derive((state, shard), 0, changes, stored);
        };
        for (number, event) in &pending.events {
            let event = match event {
                PendingEvent::Made(event) => Some(event.clone()),
                PendingEvent::Insert(key) => {
                    let found = changes.binary_search_by(|change| change.key.cmp(key)).ok();
                    found.and_then(|at| Some(self.inserted(state, changes.get(at)?.document.as_ref()?)))
                }
            };
            event.into_iter().for_each(|event| self.push(*number, event));
        }
        self.list.sort_by_key(|(number, _)| *number);
        Ok(())
    }

    /// One event for each changed document. The transaction began before the log, or its statements had too many events.
    /// `first` is the number of its documents before these.
    pub(super) fn derive(
        &mut self,
        (state, shard): (&ShardState, ShardId),
        first: u32,
        changes: &[DocumentChange],
        stored: impl Fn(&DocumentChange) -> Result<Option<DocBuf>>,
    ) -> Result<()> {
        let is_undo = self.stamp.as_ref().is_some_and(|stamp| stamp.author.is_undo());
        let (reach, mut images_bytes) = (if is_undo { Reach::Fields } else { Reach::Computed }, 0);
        for (count, change) in (u64::from(first)..).zip(changes.iter().filter(|change| change.is_written())) {
            let mut event = match (stored(change)?, &change.document) {
                (None, Some(new)) => self.inserted(state, new),
                (Some(old), Some(new)) if old != *new => self.updated(state, &old, new, &reach),
                (Some(old), None) => self.of_stored(state, &old, Change::Delete),
                _ => continue,
            };
            images_bytes += event.old().map_or(0, |image| image.bytes().len());
            if let Some(Past::Diff(reversed, _)) = &event.past {
                images_bytes += reversed.bytes().len();
            }
            if images_bytes > DERIVED_IMAGES_BYTES_MAX {
                (event.before, event.past) = (None, None);
            }
            // A document that has moved to another shard is deleted before it is inserted.
            let is_insert = u64::from(matches!(event.change, Change::Insert(_)));
            self.push(
                DERIVED_NUMBERS | is_insert << KIND_SHIFT | (shard.get() & 0x3FFF_FFFF) << 32 | count,
                event,
            );
        }
        self.list.sort_by_key(|(number, _)| *number);
        Ok(())
    }

    fn inserted(&self, state: &ShardState, document: &DocBuf) -> Event {
        let key = (!state.shard_key.acts_as_id()).then(|| state.shard_key.document_key(document.as_raw()));
        Event { stamp: self.stamp.clone(), ..Event::new(Change::Insert(document.clone()), key) }
    }

    fn updated(&self, state: &ShardState, old: &DocBuf, new: &DocBuf, reach: &Reach<'_>) -> Event {
        let diff = (!matches!(reach, Reach::Whole)).then(|| diff::between(old.as_raw(), new.as_raw(), reach));
        let is_worth = |diff: &DocBuf| {
            !matches!(reach, Reach::Computed | Reach::Fields)
                || diff::mongodb_bytes(diff.as_raw(), false) + DIFF_OVERHEAD_BYTES < new.bytes().len()
        };
        let change = match diff.filter(is_worth) {
            Some(diff) => Change::Update { diff, checksum: crc32fast::hash(new.bytes()) },
            None => Change::Replace(new.clone()),
        };
        self.of_stored(state, old, change)
    }

    fn of_stored(&self, state: &ShardState, old: &DocBuf, change: Change) -> Event {
        let key = state.shard_key.document_key(old.as_raw());
        let key = if state.options.time_series.is_some() { with_checksum(&key, old) } else { key };
        let past = match &change {
            _ if !self.keeps_past => None,
            Change::Update { diff, .. } => diff::reverse(old.as_raw(), diff.as_raw())
                .zip(old.bytes().len().try_into().ok())
                .map(|(reversed, bytes)| Past::Diff(reversed, bytes)),
            _ => Some(Past::Document(old.clone())),
        };
        let before = state.options.keeps_images.then(|| old.clone());
        Event { change, key: Some(key), before, stamp: self.stamp.clone(), past, rewritten: None }
    }
}

/// Measurements may have equal keys. The CRC-32 of the old version tells a backup which one has changed.
fn with_checksum(key: &DocBuf, old: &DocBuf) -> DocBuf {
    let (mut out, mut fields) = (DocWriter::with_capacity(key.bytes().len() + 16), key.as_raw().iter());
    std::iter::from_fn(|| fields.next_element()).for_each(|field| out.element(&field));
    out.field("$crc", &Value::Int64(crc32fast::hash(old.bytes()).into()));
    out.finish().expect("the key has the names and the values of a document")
}
