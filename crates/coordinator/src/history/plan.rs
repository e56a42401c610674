//! The plan of an undo: the events of the chosen statements, and the later ones of their documents, in the order of the documents.
//!
//! Always holds: the plan has read all that it needs before it gives its first step. So nothing that the undo writes can take that away.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Author, CollectionId, EventPosition, Result, StatementId, Timestamp};
use catalog::Catalog;
use cluster::OperationContext;
use document::{DocBuf, DocWriter, EvalContext};
use query::change_log::{Change, Event, HistoryRead};

use super::History;
use super::course::{Course, Entry, Role};
use super::report::Report;
use super::shown::events_from;
use super::spool::{Keyed, Spool};
use super::step::Step;
use super::survey::{Chooser, undo_of};
use crate::changes::{Losses, PastEvent};

/// The bits of the filter for each chosen event, and the most that it has.
const FILTER_BITS: u64 = 16;
const FILTER_BITS_MAX: u64 = 1 << 27;
/// Most documents with one `_id` that are told apart.
const NAMESAKES_MAX: usize = 1_024;

/// What a plan is made for.
pub(super) struct Goal {
    pub(super) chooser: Chooser,
    /// The id of the undo.
    pub(super) id: StatementId,
    pub(super) collections: BTreeSet<CollectionId>,
    /// No chosen event is older.
    pub(super) first: Timestamp,
    /// Their number.
    pub(super) changes: u64,
    /// The time up to which later writes give way. `None` unless the undo is forced.
    pub(super) overrules_until: Option<Timestamp>,
}

impl Goal {
    fn role(&self, past: &PastEvent) -> Role {
        match past.logged.event.stamp.as_ref().map(|stamp| stamp.statement) {
            Some(statement) if statement == self.id => Role::Own,
            _ if self.chooser.has(past) => Role::Chosen,
            Some(statement) if statement == undo_of(self.id) => Role::Redo,
            _ if self.overrules_until.is_some_and(|until| past.logged.position.time <= until) => {
                Role::Overruled
            }
            _ => Role::Other,
        }
    }
}

/// See the module's comment.
pub(super) struct Plan {
    catalog: Arc<Catalog>,
    is_forced: bool,
    /// The key of an entry is its collection, the key of its `_id`, and its position.
    entries: Spool<Entry>,
    ahead: Option<Keyed<Entry>>,
    ready: VecDeque<Step>,
    /// The number of chosen events that it has passed.
    pub(super) passed: u64,
}

impl History {
    /// Also returns what the logs have lost.
    pub(super) async fn plan(&self, cx: &OperationContext, goal: &Goal) -> Result<(Plan, Losses)> {
        let (now, collections) =
            (self.changes.present(cx, &goal.chooser.sight.scope).await?, goal.collections.clone());
        let period = (events_from(goal.first), now);
        let mut reader =
            self.changes.read_past(period, HistoryRead::Everything, move |own| collections.contains(&own.id));
        let (mut entries, mut touched) = (Spool::new(&self.cluster, cx), KeyFilter::new(goal.changes));
        let memory = self.cluster.memory_of(cx).reservation();
        memory.set(size_of_val(&touched.0[..]))?;
        while let Some(events) = reader.next(cx).await? {
            for past in events {
                let (role, time) = (goal.role(&past), past.logged.statement_time());
                let Some(id_key) = past.logged.event.id_key() else { continue };
                let mut key = Vec::with_capacity(8 + id_key.len() + EventPosition::BYTES);
                key.extend(past.collection.id.get().to_be_bytes().into_iter().chain(id_key));
                if !touched.has(&key, role == Role::Chosen) {
                    continue;
                }
                key.extend(past.logged.position.to_bytes());
                let mut event = past.logged.event;
                // Only conflicts show their authors.
                event
                    .stamp
                    .iter_mut()
                    .filter(|_| role == Role::Chosen)
                    .for_each(|stamp| stamp.author = Author::default());
                entries.add(key, Entry { role, time, event })?;
            }
        }
        entries.finish(&self.cluster, cx).await?;
        let (catalog, is_forced, ahead) =
            (self.cluster.catalog_copy(), goal.overrules_until.is_some(), entries.next()?);
        Ok((
            Plan { catalog, is_forced, entries, ahead, ready: VecDeque::new(), passed: 0 },
            reader.into_losses(),
        ))
    }
}

impl Plan {
    pub(super) fn is_done(&self) -> bool {
        self.ahead.is_none() && self.ready.is_empty()
    }

    /// The next step, if the next document has one. Reports the conflicts of that document.
    pub(super) fn next(&mut self, report: &mut Report) -> Result<Option<Step>> {
        if self.ready.is_empty()
            && let Some(first) = self.ahead.take()
        {
            self.follow(first, report)?;
        }
        Ok(self.ready.pop_front())
    }

    /// Follows the events with the `_id` of this one.
    fn follow(&mut self, first: Keyed<Entry>, report: &mut Report) -> Result<()> {
        let Some((name, _)) = first.key.split_last_chunk::<{ EventPosition::BYTES }>() else { return Ok(()) };
        let Some(collection) = name.first_chunk().map(|id| CollectionId(u64::from_be_bytes(*id))) else {
            return Ok(());
        };
        let has_own_key = self.catalog.collection(collection).is_some_and(|record| record.moves_documents());
        let (name, mut next, mut tracks) = (name.to_vec(), Some(first), Vec::<Track>::new());
        while let Some(Keyed { key, value: entry }) = next {
            let Some(position) = key.strip_prefix(&name[..]).and_then(|rest| rest.try_into().ok()) else {
                self.ahead = Some(Keyed { key, value: entry });
                break;
            };
            self.passed += u64::from(entry.role == Role::Chosen);
            let at = if has_own_key { track_of(&tracks, &entry.event) } else { 0 };
            if at == tracks.len() {
                tracks.extend(Track::new(&entry.event, self.is_forced));
            }
            if let Some(track) = tracks.get_mut(at) {
                track.add(*entry, (position, has_own_key), &self.entries.context);
                track.report(collection, report);
            }
            next = self.entries.next()?;
        }
        for mut track in tracks {
            let remedy = track.course.finish(&self.entries.context);
            track.report(collection, report);
            let Track { id, key, position, course, .. } = track;
            report.already_undone += u64::from(remedy.is_none() && course.was_undone);
            let key = key.unwrap_or(id);
            self.ready.extend(remedy.map(|remedy| Step { collection, key, remedy, position, refusal: None }));
        }
        Ok(())
    }
}

/// One document. Under a shard key of its own, several may have the same `_id`.
struct Track {
    course: Course,
    /// A document with only its `_id`.
    id: DocBuf,
    /// With its shard key, if the collection has one and the last event has not changed it.
    key: Option<DocBuf>,
    is_deleted: bool,
    /// That of the last chosen event.
    position: [u8; EventPosition::BYTES],
}

impl Track {
    fn new(first: &Event, is_forced: bool) -> Option<Track> {
        let (mut id, mut fields) = (DocWriter::with_capacity(32), first.identity()?.as_raw().iter());
        id.element(&std::iter::from_fn(|| fields.next_element()).find(|field| field.name == b"_id")?);
        let (course, position) = (Course::new(is_forced), [0; EventPosition::BYTES]);
        Some(Track { course, id: id.finish()?, key: None, is_deleted: false, position })
    }

    fn add(
        &mut self,
        entry: Entry,
        (position, has_own_key): ([u8; EventPosition::BYTES], bool),
        cx: &EvalContext,
    ) {
        let event = &entry.event;
        let is_kept = |key: &&DocBuf| {
            let is_in_key =
                |top: &str| key.as_raw().iter().any(|(path, _)| path.split('.').next() == Some(top));
            matches!(event.change, Change::Insert(_) | Change::Delete)
                || event.edits().is_some_and(|edits| !edits.iter().any(|edit| is_in_key(edit.top())))
        };
        self.key = event.key.as_ref().filter(|_| has_own_key).filter(is_kept).cloned();
        self.is_deleted = event.change == Change::Delete;
        if entry.role == Role::Chosen {
            self.position = position;
        }
        self.course.add(entry, cx);
    }

    fn report(&mut self, collection: CollectionId, report: &mut Report) {
        self.course
            .conflicts
            .drain(..)
            .for_each(|conflict| report.add_conflict(collection, Some(&self.id), conflict));
    }
}

/// The position of an event's document among those with its `_id`, or the next free one.
fn track_of(tracks: &[Track], event: &Event) -> usize {
    let is_insert = matches!(event.change, Change::Insert(_));
    let names = |key: &DocBuf| Vec::from_iter(key.as_raw().iter().map(|(name, _)| name.to_owned()));
    // A reshard may have given the collection another key.
    let is_other = |track: &Track| {
        track.key.as_ref().zip(event.key.as_ref()).is_some_and(|(own, key)| names(own) == names(key))
    };
    let may_be = |track: &Track| track.is_deleted == is_insert && (is_insert || !is_other(track));
    let same = tracks.iter().position(|track| track.key.is_some() && track.key == event.key);
    same.or_else(|| tracks.iter().rposition(may_be)).unwrap_or(tracks.len().min(NAMESAKES_MAX))
}

/// A Bloom filter of the documents that have a chosen event so far.
struct KeyFilter(Vec<u64>);

impl KeyFilter {
    fn new(keys: u64) -> KeyFilter {
        KeyFilter(vec![0; (keys.saturating_mul(FILTER_BITS).min(FILTER_BITS_MAX) / 64 + 1) as usize])
    }

    /// Whether it may have a key, after that was `added` or not.
    fn has(&mut self, key: &[u8], is_added: bool) -> bool {
        let hash = document::key::hash(key);
        let (at, bits) = (
            (hash >> 32) as usize % self.0.len(),
            [0, 6, 12].iter().fold(0, |bits, shift| bits | 1 << (hash >> shift & 63)),
        );
        self.0.get_mut(at).is_some_and(|word| {
            *word |= if is_added { bits } else { 0 };
            *word & bits == bits
        })
    }
}
