//! Finds the writes that have left a field with the value that it had, if they arrived between the plan of an undo and the step of their
//! document: one that has changed nothing, or several that have changed it and changed it back. A write that removes another field of
//! the document counts too, because the step may destroy the last copy of that field.
//!
//! A step is conditional on values, so its shard cannot notice such writes. A transaction of the undo looks for them before it commits, while
//! it holds its locks. After any other step, they are repeated. A run also repeats those that earlier runs of its undo have met, because
//! these may have been interrupted. A repeat is such a step itself, so a write that it has overwritten is repeated in turn.
//!
//! Always holds: a repeat halves neither a transaction nor a move of a value.

use std::collections::BTreeMap;

use base::{CollectionId, Reservation, Result, Stamp, Timestamp};
use cluster::OperationContext;
use document::DocBuf;
use document::edit::EditKind;
use query::change_log::{Change, Event, HistoryRead, LoggedEvent};

use super::goal::Goal;
use super::paths::{field, overlapping, overlaps};
use super::plan::{KeyFilter, Plan, lasting_key, only_id};
use super::removals::is_by;
use super::stranded::Stranded;
use super::writer::Writer;
use crate::history::History;
use crate::report::{Conflict, REWRITTEN, Report};
use crate::steps::entry::Act;
use crate::steps::step::{BATCH, Batcher, Ordinal, Remedy, Step, are_independent, id_key};
use crate::steps::values::Balance;

/// About the memory of a [`Rewrite`] without its paths and acts.
const REWRITE_BYTES: usize = 256;

/// Writes of other statements to a document.
#[derive(Default)]
struct Writes {
    /// With the time of the last write.
    paths: BTreeMap<String, Timestamp>,
    /// When a delete has last left the document absent.
    deleted: Option<Timestamp>,
}

/// The undo's last write to a document.
struct Undone {
    key: DocBuf,
    /// Without those whose fields were written again since.
    acts: Vec<Act>,
    /// The writes since the plan, or since the undo's previous write.
    met: Writes,
    /// Whether the acts are repeated together or not at all. An event does not show which fields were computed from each other.
    is_tied: bool,
    /// Whether a repeat could halve something: a transaction that has lost its lock, or tied acts of which one was written again.
    is_final: bool,
}

/// The writes of the undo and of other statements to a document.
#[derive(Default)]
struct Rewrite {
    /// With the shard key, if that is known. Under a shard key, several documents can have the same `_id`.
    key: Option<DocBuf>,
    undone: Option<Undone>,
    newer: Writes,
    by: Option<(Stamp, Timestamp)>,
    is_listed: bool,
}

/// Follows the events of an undo's collections while it runs.
pub(super) struct Rewrites<'a> {
    history: &'a History,
    cx: &'a OperationContext,
    goal: &'a Goal,
    /// The times up to which the plan has read the events, and this has.
    planned: Timestamp,
    read: Timestamp,
    found: BTreeMap<(CollectionId, Vec<u8>), Vec<Rewrite>>,
    changed: KeyFilter,
    memory: Reservation,
    bytes: usize,
}

impl<'a> Rewrites<'a> {
    pub(super) fn new(history: &'a History, cx: &'a OperationContext, goal: &'a Goal, plan: &Plan) -> Self {
        let changed = KeyFilter::new(goal.counts.total());
        let (memory, bytes) = (history.cluster.contexts.memory_of(cx).reservation(), changed.size_bytes());
        let (planned, read, found) = (plan.time, plan.begun, BTreeMap::new());
        Rewrites { history, cx, goal, planned, read, found, changed, memory, bytes }
    }

    /// Reads the events up to now. Returns whether any may be such a write.
    pub(super) async fn catch_up(&mut self) -> Result<bool> {
        let (changes, goal) = (&self.history.changes, self.goal);
        let (from, now) = (self.read, changes.present(self.cx, &goal.chooser.sight.scope).await?);
        let ids = goal.collections.clone();
        let mut reader =
            changes.read_past((from, now), HistoryRead::Everything, move |own| ids.contains(&own.id));
        reader.has_unchanged = true;
        while let Some(events) = reader.next(self.cx).await? {
            for past in
                events.iter().filter(|past| past.logged.position.time > from && !goal.chooser.has(past))
            {
                self.bytes += self.add(past.collection.id, &past.logged);
            }
            self.memory.set(self.bytes)?;
        }
        self.read = now.max(from);
        Ok(!self.found.is_empty())
    }

    /// Returns the bytes by which it has grown.
    fn add(
        &mut self,
        collection: CollectionId,
        logged @ LoggedEvent { event, position, .. }: &LoggedEvent,
    ) -> usize {
        let Some(id) = event.id_key() else { return 0 };
        // Most documents are changed only once, which their steps notice.
        let is_changed_again = !event.is_unchanged() && self.changed.has(&id, false);
        let place = (collection, id);
        let known = self.found.get_mut(&place).and_then(|all| all.iter_mut().find(|own| own.follows(event)));
        if let Some(stamp) = event.stamp.as_ref().filter(|stamp| stamp.statement == self.goal.id) {
            let seen = if position.time > self.planned { self.planned } else { stamp.began };
            return known.map_or(0, |rewrite| rewrite.add_undo(logged, seen, self.goal));
        }
        self.changed.has(&place.1, !event.is_unchanged());
        let rulings = &self.goal.rulings;
        let is_source = |act: &Act| {
            Balance::is_removal(act)
                || rulings.filters_by(act) && is_by(&rulings.authors, event.stamp.as_ref())
        };
        let takes_source = event.change != Change::Delete && Act::all_of(event).iter().any(is_source);
        if let Some(known) = known {
            known.add(logged, takes_source)
        } else if is_changed_again || takes_source || event.rewritten.is_some() {
            let mut new = Rewrite::default();
            let bytes = REWRITE_BYTES + 2 * place.1.len() + new.add(logged, takes_source);
            self.found.entry(place).or_default().push(new);
            bytes
        } else {
            0
        }
    }

    /// The conflict of a step that is not committed yet with a write since the plan.
    pub(super) fn conflict(&self, step: &Step) -> Option<Conflict> {
        let namesakes = self.found.get(&(step.collection, id_key(&step.key)?))?;
        namesakes.iter().filter(|own| own.may_have(&step.key)).find_map(|own| self.conflict_with(own, step))
    }

    fn conflict_with(&self, Rewrite { newer, by, .. }: &Rewrite, step: &Step) -> Option<Conflict> {
        let is_written = |path: &str| overlapping(&newer.paths, path).any(|(_, time)| *time > self.planned);
        let field = match &step.remedy {
            Remedy::Insert(_) => newer.deleted.filter(|time| *time > self.planned).map(|_| None)?,
            Remedy::Remove(_) => is_written("").then_some(None)?,
            Remedy::Revert(edits) => {
                let mut written = edits.iter().filter(|edit| !matches!(edit.kind, EditKind::Moved(_)));
                field(&written.find(|edit| is_written(&edit.path))?.path)
            }
        };
        Some(Conflict { field, by: by.clone(), ..Conflict::new("laterWrite") })
    }

    /// Repeats the writes that committed steps have overwritten. The values that these steps had restored are then `stranded`.
    pub(super) async fn repeat(&mut self, report: &mut Report, stranded: &mut Stranded) -> Result<()> {
        let (mut writer, mut batcher) = (Writer::new(self.history, self.cx, false), Batcher::new(BATCH));
        let mut has_written = true;
        while std::mem::take(&mut has_written) && self.catch_up().await? {
            let all = self
                .found
                .iter_mut()
                .flat_map(|((collection, _), all)| std::iter::repeat(*collection).zip(all));
            for (collection, rewrite) in all {
                let Some(remedy) = rewrite.undone.as_ref().and_then(Undone::remedy) else { continue };
                let Some(Undone { key, is_final, .. }) = rewrite.undone.take() else { continue };
                let step = Step { collection, key, remedy, ordinal: Ordinal(0), is_plain: false };
                if !std::mem::replace(&mut rewrite.is_listed, true) {
                    let conflict = Conflict { is_overwritten: is_final, ..rewrite.conflict(&step) };
                    report.add_conflict(step.collection, Some(&step.key), conflict);
                }
                if !is_final {
                    for scalar in step.balance().gained() {
                        report.withholds = true;
                        stranded.add_value(scalar, false);
                    }
                    has_written = true;
                    // A step that fails has met a still later write, which stays.
                    writer.write(batcher.add(step).unwrap_or_default()).await?;
                }
            }
            writer.write(batcher.take()).await?;
        }
        Ok(())
    }
}

impl Rewrite {
    /// Whether its document may have a key. An `_id` alone tells nothing.
    fn may_have(&self, key: &DocBuf) -> bool {
        let is_full = |key: &DocBuf| key.as_raw().iter().nth(1).is_some();
        self.key.as_ref().is_none_or(|own| own == key || !is_full(own) || !is_full(key))
    }

    /// Whether an event may be of its document, which the undo may have deleted in order to move it.
    fn follows(&self, event: &Event) -> bool {
        let is_moving =
            self.undone.as_ref().is_some_and(|undone| matches!(undone.acts[..], [Act::Delete(_)]));
        is_moving && matches!(event.change, Change::Insert(_))
            || event.key.as_ref().is_none_or(|key| self.may_have(key))
    }

    /// Adds a write of another statement. One that `takes_source` may leave any other field as the last copy of a value. Returns the bytes by
    /// which it has grown.
    fn add(
        &mut self,
        logged @ LoggedEvent { event, position, .. }: &LoggedEvent,
        takes_source: bool,
    ) -> usize {
        let (acts, is_delete) =
            (Act::all_of(event), event.is_missed_delete() || event.change == Change::Delete);
        let paths =
            acts.iter().filter_map(Act::path).chain(event.rewritten.iter().flatten().map(String::as_str));
        let paths = paths.chain((takes_source && self.undone.is_none()).then_some(""));
        let is_new = |path: &&str| self.newer.paths.insert((*path).to_owned(), position.time).is_none();
        let bytes = paths.filter(is_new).map(str::len).sum();
        self.newer.deleted = is_delete.then_some(position.time).or(self.newer.deleted);
        self.key = lasting_key(event).cloned();
        match &mut self.undone {
            Some(Undone { acts, is_tied, is_final, .. }) => {
                let count = acts.len();
                acts.retain(|act| {
                    !is_delete && !act.path().is_some_and(|path| overlaps(&self.newer.paths, path))
                });
                *is_final |= *is_tied && acts.len() < count;
            }
            None => self.by = event.stamp.clone().map(|stamp| (stamp, logged.statement_time())),
        }
        bytes
    }

    /// The same for a write of the undo, whose plan has `seen` the writes up to a time. It deletes and inserts a document to move it or to
    /// free its keys.
    fn add_undo(
        &mut self,
        LoggedEvent { event, transaction, .. }: &LoggedEvent,
        seen: Timestamp,
        goal: &Goal,
    ) -> usize {
        let (mut acts, mut met) = (Act::all_of(event), std::mem::take(&mut self.newer));
        met.paths.retain(|_, time| *time > seen);
        met.deleted.take_if(|time| *time <= seen);
        if let Some(earlier) = self.undone.take().filter(|_| met.paths.is_empty() && met.deleted.is_none())
            && let Some(both) = Act::replacing(&earlier.acts, &acts)
        {
            (acts, met) = (both, earlier.met);
        }
        self.key = lasting_key(event).cloned();
        let is_tied = !(goal.is_plain && are_independent(acts.iter().filter_map(Act::edit)));
        let key = self.key.clone().or_else(|| only_id(event));
        let undone = key.map(|key| Undone { key, acts, met, is_tied, is_final: transaction.is_some() });
        self.undone = undone.filter(|undone| undone.remedy().is_some() || event.change == Change::Delete);
        if self.undone.is_some() { event.size_bytes() } else { 0 }
    }

    fn conflict(&self, repeat: &Step) -> Conflict {
        let field = match &repeat.remedy {
            Remedy::Revert(edits) => edits.first().and_then(|edit| field(&edit.path)),
            _ => None,
        };
        let message = Some(REWRITTEN.to_owned());
        Conflict { field, by: self.by.clone(), message, ..Conflict::new("laterWrite") }
    }
}

impl Undone {
    /// What takes it back where it has met a write.
    fn remedy(&self) -> Option<Remedy> {
        let Writes { paths, deleted } = &self.met;
        match &self.acts[..] {
            [Act::Insert(new)] => deleted.map(|_| Remedy::Remove(new.clone())),
            [Act::Delete(old)] => old.clone().filter(|_| !paths.is_empty()).map(Remedy::Insert),
            acts => {
                let is_written = |act: &&Act| act.path().is_some_and(|path| overlaps(paths, path));
                let is_whole = self.is_tied && acts.iter().any(|act| is_written(&act));
                let written = acts.iter().filter(|act| is_whole || is_written(act));
                let edits = Vec::from_iter(written.filter_map(Act::edit).cloned());
                (!edits.is_empty()).then_some(Remedy::Revert(edits))
            }
        }
    }
}
