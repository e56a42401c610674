//! The plan of an undo: the events of the chosen statements, and the later ones of their documents, in the order of the documents.
//!
//! Always holds: the plan has read all that it needs before it gives its first step. So nothing that the undo writes can take that away.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use base::{Author, CollectionId, EventPosition, Reservation, Result, Timestamp};
use catalog::Catalog;
use cluster::{Cluster, OperationContext};
use coordinator::changes::Losses;
use document::{DocBuf, DocWriter};
use query::change_log::{Change, Event, HistoryRead};

use super::course::{Course, Outcome};
use super::goal::Goal;
use super::groups::Groups;
use super::rulings::{Findings, Rulings};
use crate::history::History;
use crate::shown::events_from;
use crate::spool::{Keyed, Spool};
use crate::steps::entry::{Entry, Origin, Role};
use crate::steps::step::{Ordinal, Step};

/// The bits of the filter for each chosen event, and the most that it has.
const FILTER_BITS: u64 = 16;
const FILTER_BITS_MAX: u64 = 1 << 27;
/// Most documents with one `_id` that are told apart.
const NAMESAKES_MAX: usize = 1_024;
/// Judging a document takes about so many times the memory of its writes.
const JUDGING_FACTOR: usize = 2;

/// What a plan has decided about a document.
pub(super) struct Decision {
    pub(super) collection: CollectionId,
    /// See [`Step::key`].
    pub(super) key: DocBuf,
    pub(super) ordinal: Ordinal,
    pub(super) outcome: Outcome,
}

impl Decision {
    pub(super) fn into_step(self) -> Option<Step> {
        let Decision { collection, key, ordinal, outcome: Outcome { remedy, is_plain, .. } } = self;
        Some(Step { collection, key, remedy: remedy?, ordinal, is_plain })
    }
}

/// The sorted events from which an undo computes its steps.
pub(super) struct Plan {
    catalog: Arc<Catalog>,
    /// It has the events up to this time.
    pub(super) time: Timestamp,
    /// When the first run of the undo has begun that has written something. Without one, it is `time`.
    pub(super) begun: Timestamp,
    /// The key of an entry is its collection, the key of its `_id`, and its position.
    pub(super) entries: Spool<Entry>,
    ahead: Option<Keyed<Entry>>,
    ready: VecDeque<Decision>,
    /// The number of documents, and of chosen events, that this pass has passed.
    documents: u64,
    pub(super) passed: u64,
    /// Whether it takes transactions back, or has to tell which ones another undo has taken back.
    pub(super) has_units: bool,
    /// Whether it has events of other statements.
    pub(super) may_conflict: bool,
    pub(super) rulings: Rulings,
    pub(super) found: Findings,
    pub(super) groups: Groups,
    /// The steps that the rehearsal could not check.
    pub(super) unchecked: u64,
    memory: Reservation,
}

impl History {
    /// Also returns what the logs have lost.
    pub(super) async fn plan(&self, cx: &OperationContext, goal: &Goal) -> Result<(Plan, Losses)> {
        let now = self.changes.present(cx, &goal.chooser.sight.scope).await?;
        let collections = goal.collections.clone();
        let period = (events_from(goal.first), now);
        let mut reader =
            self.changes.read_past(period, HistoryRead::Everything, move |own| collections.contains(&own.id));
        reader.has_unchanged = true;
        let (mut entries, mut touched) = (Spool::new(&self.cluster, cx), KeyFilter::new(goal.counts.total()));
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        memory.set(touched.size_bytes())?;
        let (mut has_units, mut may_conflict, mut begun) = (false, false, now);
        let (mut rulings, mut first_kind) = (goal.rulings.clone(), None);
        while let Some(events) = reader.next(cx).await? {
            for past in events {
                let source = goal.source(&past);
                let is_chosen = source.role == Role::Chosen;
                let Some(id_key) = past.logged.event.id_key() else { continue };
                if is_chosen && past.logged.event.is_unchanged() {
                    continue;
                }
                let mut key = Vec::with_capacity(8 + id_key.len() + EventPosition::BYTES);
                key.extend(past.collection.id.get().to_be_bytes().iter().chain(&id_key));
                if !touched.has(&key, is_chosen) {
                    continue;
                }
                key.extend(past.logged.position.to_bytes());
                let mut event = past.logged.event;
                if is_chosen && goal.has_bulk && !rulings.may_move {
                    let kind = (past.collection.id, fields_of(&event));
                    rulings.may_move = *first_kind.get_or_insert_with(|| kind.clone()) != kind;
                }
                // Only conflicts show their authors.
                event
                    .stamp
                    .iter_mut()
                    .filter(|_| is_chosen && source.unit.is_none())
                    .for_each(|stamp| stamp.author = Author::default());
                has_units |= source.unit.is_some() && (is_chosen || source.origin != Origin::Client);
                may_conflict |= !is_chosen;
                if let Some(stamp) = event.stamp.as_ref().filter(|_| source.origin == Origin::EarlierRun) {
                    begun = begun.min(stamp.began);
                }
                entries.add(key, Entry { source, event })?;
            }
        }
        entries.finish(&self.cluster, cx).await?;
        let plan = Plan {
            catalog: self.cluster.catalog.copy(),
            time: now,
            begun,
            entries,
            ahead: None,
            ready: VecDeque::new(),
            documents: 0,
            passed: 0,
            has_units,
            may_conflict,
            rulings,
            found: Findings::default(),
            groups: Groups::default(),
            unchecked: 0,
            memory,
        };
        Ok((plan, reader.into_losses()))
    }
}

impl Plan {
    /// The decision about the next document. `None` after the last one.
    pub(super) fn next(&mut self) -> Result<Option<Decision>> {
        while self.ready.is_empty() {
            let first = if self.ahead.is_some() { self.ahead.take() } else { self.entries.next()? };
            let Some(first) = first else { break };
            self.follow(first)?;
        }
        Ok(self.ready.pop_front())
    }

    /// Ends a pass that has kept the entries, and returns what it has found.
    pub(super) async fn rewind(&mut self, cluster: &Cluster, cx: &OperationContext) -> Result<Findings> {
        self.entries.rewind(cluster, cx).await?;
        (self.documents, self.passed) = (0, 0);
        Ok(std::mem::take(&mut self.found))
    }

    /// Follows the events with the `_id` of this one.
    fn follow(&mut self, first: Keyed<Entry>) -> Result<()> {
        let Some((name, _)) = first.key.split_last_chunk::<{ EventPosition::BYTES }>() else { return Ok(()) };
        let Some(collection) = name.first_chunk().map(|id| CollectionId(u64::from_be_bytes(*id))) else {
            return Ok(());
        };
        let has_own_key = self.catalog.collection(collection).is_some_and(|record| record.moves_documents());
        let (name, mut next, mut tracks) = (name.to_vec(), Some(first), Vec::<Track>::new());
        let shared_bytes = self.rulings.size_bytes() + self.found.size_bytes() + self.groups.size_bytes();
        while let Some(Keyed { key, value: entry }) = next {
            if key.strip_prefix(&name[..]).is_none_or(|position| position.len() != EventPosition::BYTES) {
                self.ahead = Some(Keyed { key, value: entry });
                break;
            }
            next = self.entries.next()?;
            self.passed += u64::from(entry.source.role == Role::Chosen);
            let at = if has_own_key { track_of(&tracks, &entry.event) } else { 0 };
            if at == tracks.len() {
                tracks.extend(Track::new(&entry.event));
            }
            if let Some(track) = tracks.get_mut(at) {
                track.add(*entry, has_own_key);
            }
            self.memory.set(
                shared_bytes + JUDGING_FACTOR * tracks.iter().map(|track| track.course.bytes).sum::<usize>(),
            )?;
        }
        for Track { course, id, key, .. } in tracks {
            let ordinal = Ordinal(self.documents);
            self.documents += 1;
            let rulings = (&self.rulings, self.rulings.refused.get(&ordinal));
            let outcome = course.finish(rulings, &mut self.found, &self.entries.context);
            self.ready.push_back(Decision { collection, key: key.unwrap_or(id), ordinal, outcome });
        }
        Ok(())
    }
}

/// The paths that an update has changed.
fn fields_of(event: &Event) -> BTreeSet<String> {
    event.edits().into_iter().flatten().map(|edit| edit.path).collect()
}

/// A document with only the `_id` of an event.
pub(super) fn only_id(event: &Event) -> Option<DocBuf> {
    let (mut id, mut fields) = (DocWriter::with_capacity(32), event.identity()?.as_raw().iter());
    id.element(&std::iter::from_fn(|| fields.next_element()).find(|field| field.name == b"_id")?);
    id.finish()
}

/// The key of an event, unless the event has changed it.
pub(super) fn lasting_key(event: &Event) -> Option<&DocBuf> {
    event.key.as_ref().filter(|key| {
        let is_in_key = |top: &str| key.as_raw().iter().any(|(path, _)| path.split('.').next() == Some(top));
        matches!(event.change, Change::Insert(_) | Change::Delete)
            || event.edits().is_some_and(|edits| !edits.iter().any(|edit| is_in_key(edit.top())))
    })
}

/// One document. Under a shard key of its own, several may have the same `_id`.
struct Track {
    course: Course,
    /// A document with only its `_id`.
    id: DocBuf,
    /// With its shard key, if the collection has one and the last event has not changed it.
    key: Option<DocBuf>,
    is_deleted: bool,
}

impl Track {
    fn new(first: &Event) -> Option<Track> {
        Some(Track { course: Course::default(), id: only_id(first)?, key: None, is_deleted: false })
    }

    fn add(&mut self, entry: Entry, has_own_key: bool) {
        let event = &entry.event;
        if event.is_missed_delete() {
            return self.course.add(entry);
        }
        self.key = lasting_key(event).filter(|_| has_own_key).cloned();
        self.is_deleted = event.change == Change::Delete;
        self.course.add(entry);
    }
}

/// The position of an event's document among those with its `_id`, or the next free one.
fn track_of(tracks: &[Track], event: &Event) -> usize {
    let is_absent = matches!(event.change, Change::Insert(_)) || event.is_missed_delete();
    let names = |key: &DocBuf| Vec::from_iter(key.as_raw().iter().map(|(name, _)| name.to_owned()));
    // A reshard may have given the collection another key.
    let is_other = |track: &Track| {
        track.key.as_ref().zip(event.key.as_ref()).is_some_and(|(own, key)| names(own) == names(key))
    };
    let may_be = |track: &Track| track.is_deleted == is_absent && (is_absent || !is_other(track));
    let same = tracks.iter().position(|track| track.key.is_some() && track.key == event.key);
    same.or_else(|| tracks.iter().rposition(may_be)).unwrap_or(tracks.len().min(NAMESAKES_MAX))
}

/// A Bloom filter of documents.
pub(super) struct KeyFilter(Vec<u64>);

impl KeyFilter {
    pub(super) fn new(keys: u64) -> KeyFilter {
        KeyFilter(vec![0; (keys.saturating_mul(FILTER_BITS).min(FILTER_BITS_MAX) / 64 + 1) as usize])
    }

    pub(super) fn size_bytes(&self) -> usize {
        size_of_val(&self.0[..])
    }

    /// Whether it may have a key, after that was `added` or not.
    pub(super) fn has(&mut self, key: &[u8], is_added: bool) -> bool {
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
