//! Finds out whether other statements have written to the collections that an undo would rename or remove.
//!
//! Writes that were undone do not count. To tell that in constant memory, each event adds the hashes of the values that it has stored to a
//! *balance*, and subtracts those of the values that it has overwritten. Writes whose balance is zero have together changed nothing.
//!
//! Always holds: a collection whose events may be missing counts as written.

use std::collections::{BTreeMap, BTreeSet};
use std::num::Wrapping;
use std::sync::Arc;

use base::{CollectionId, Result, Stamp, StatementId, Timestamp};
use catalog::Catalog;
use cluster::OperationContext;
use cluster::command::Scope;
use coordinator::changes::{ChangeStreams, PastEvent};
use document::edit::{Edit, EditKind, value_of};
use document::value::RawElement;
use document::{RawDoc, diff};
use query::change_log::{Change, Event, HistoryRead, Selection};

use super::trace::Cause;
use crate::steps::entry::UnitId;
use crate::survey::{Chooser, undo_of};

/// What the shape of a merge's inserts has in place of the chosen statements.
pub(super) const MERGE: &str = "merge";

type Balance = Wrapping<u128>;

/// The writes to one collection since a time.
#[derive(Clone, Debug, Default)]
pub(super) struct Usage {
    /// The first write of another statement, and the time of the last one.
    pub(super) foreign: Option<(Cause, Timestamp)>,
    /// Whether any statement has left a change.
    pub(super) is_changed: bool,
    /// The merges that have copied documents into it, and were not undone.
    pub(super) merges: BTreeSet<StatementId>,
    /// The time of the last write of a chosen statement.
    pub(super) last_chosen: Option<Timestamp>,
    /// Whether a transaction is among the writes of other statements.
    pub(super) has_transaction: bool,
    /// Whether a chosen transaction has written to it. A statement that removes those writes may have relied on the rest of the transaction.
    has_chosen_transaction: bool,
    /// Whether its balance does not tell all writes.
    is_incomplete: bool,
    /// The events from the first time up to the second were read.
    read: (Timestamp, Option<Timestamp>),
}

impl Usage {
    pub(super) fn add_foreign(&mut self, cause: Cause) {
        let time = cause.time;
        let (_, last) = self.foreign.get_or_insert((cause, time));
        (*last, self.is_changed) = (time.max(*last), true);
    }

    fn next(&self) -> Timestamp {
        self.read.1.map_or(self.read.0, |until| Timestamp::from_u64(until.to_u64().saturating_add(1)))
    }
}

/// Reads the usage of collections for one undo. A later read costs only the events since the earlier one.
pub(super) struct Usages {
    pub(super) undo: StatementId,
    pub(super) known: BTreeMap<CollectionId, Usage>,
}

impl Usages {
    pub(super) fn new(undo: StatementId) -> Usages {
        Usages { undo, known: BTreeMap::new() }
    }

    /// On return, it knows all acknowledged writes to these collections since their times.
    pub(super) async fn follow(
        &mut self,
        cx: &OperationContext,
        (changes, catalog): (&Arc<ChangeStreams>, &Catalog),
        chooser: &Chooser,
        wanted: &BTreeMap<CollectionId, Timestamp>,
    ) -> Result<()> {
        self.known.retain(|id, usage| wanted.get(id) == Some(&usage.read.0));
        for (id, since) in wanted {
            self.known.entry(*id).or_insert_with(|| Usage { read: (*since, None), ..Usage::default() });
        }
        let Some(from) = self.known.values().map(Usage::next).min() else { return Ok(()) };
        let names = wanted.keys().filter_map(|id| catalog.collection(*id)).map(|record| &record.namespace);
        let is_elsewhere = names.into_iter().any(|name| !chooser.sight.scope.includes(name));
        let now =
            changes.present(cx, if is_elsewhere { &Scope::Everything } else { &chooser.sight.scope }).await?;
        let (ids, mut undone) = (BTreeSet::from_iter(wanted.keys().copied()), BTreeSet::new());
        let all =
            HistoryRead::Outlines(Selection { until: Timestamp::from_u64(u64::MAX), ..Selection::default() });
        let mut reader = changes.read_past((from, now), all, move |own| ids.contains(&own.id));
        reader.has_unchanged = true;
        while let Some(events) = reader.next(cx).await? {
            undone
                .extend(events.iter().filter(|past| self.add(past, chooser)).map(|past| past.collection.id));
        }
        let losses = reader.into_losses();
        for (id, usage) in &mut self.known {
            let is_unlogged = catalog.collection(*id).is_some_and(|record| !record.log.is_complete);
            let lost = losses.collections.get(id).map(|(_, until)| *until).max(losses.all);
            if let Some(time) =
                if is_unlogged { Some(usage.read.0) } else { lost.filter(|until| *until >= usage.next()) }
            {
                usage.add_foreign(Cause { time, stamp: None });
                usage.is_incomplete = true;
            }
            undone.retain(|other| other != id || !usage.is_incomplete);
            usage.read.1 = Some(now);
        }
        self.cancel(cx, changes, chooser, (undone, now)).await
    }

    /// Returns whether the event may take an earlier one back.
    fn add(&mut self, past: &PastEvent, chooser: &Chooser) -> bool {
        let (time, stamp, is_own) =
            (past.logged.position.time, past.logged.event.stamp.as_ref(), self.is_own(past));
        let Some(usage) = self.known.get_mut(&past.collection.id).filter(|usage| time >= usage.next()) else {
            return false;
        };
        if past.logged.event.is_unchanged() {
            if chooser.has(past) {
                return false;
            }
            usage.is_incomplete = true;
        }
        let undo = stamp.filter(|stamp| stamp.author.is_undo());
        if let Some(undo) = undo {
            usage.merges.retain(|merge| undo_of(*merge) != undo.statement);
            usage.merges.extend(is_merge(undo).then_some(undo.statement));
        }
        usage.is_changed = true;
        // Another undo takes back either chosen writes, or foreign ones that are noted already.
        let is_harmless = is_own || usage.last_chosen.is_some() && undo.is_some_and(|undo| !is_merge(undo));
        if chooser.has(past) {
            usage.last_chosen = Some(time);
            usage.has_chosen_transaction |= UnitId::of(&past.logged).is_some();
        } else if !is_harmless {
            usage.add_foreign(Cause { time, stamp: stamp.cloned() });
            usage.has_transaction |= UnitId::of(&past.logged).is_some();
        }
        // Clients take writes back too, and the plan must not change when an undo's event comes. Later reads are short, because clients wait.
        let may_cancel = match past.logged.event.change {
            Change::Insert(_) => false,
            Change::Delete => true,
            _ => usage.foreign.is_some(),
        };
        undo.is_some_and(|undo| !is_merge(undo)) || may_cancel && usage.read.1.is_none()
    }

    /// Whether an earlier run of this undo has taken a chosen write back by this event, or the undo of that run has made it again.
    fn is_own(&self, past: &PastEvent) -> bool {
        let stamp = past.logged.event.stamp.as_ref().filter(|stamp| !is_merge(stamp));
        stamp.is_some_and(|stamp| [self.undo, undo_of(self.undo)].contains(&stamp.statement))
    }

    /// Forgets the foreign writes to those of the collections in which they have left no change.
    async fn cancel(
        &mut self,
        cx: &OperationContext,
        changes: &Arc<ChangeStreams>,
        chooser: &Chooser,
        (ids, now): (BTreeSet<CollectionId>, Timestamp),
    ) -> Result<()> {
        let Some(from) = ids.iter().filter_map(|id| Some(self.known.get(id)?.read.0)).min() else {
            return Ok(());
        };
        let mut written_by_run = BTreeSet::new();
        let mut balances = BTreeMap::from_iter(ids.iter().map(|id| (*id, [Balance::default(); 2])));
        let mut reader =
            changes.read_past((from, now), HistoryRead::Everything, move |own| ids.contains(&own.id));
        while let Some(events) = reader.next(cx).await? {
            for past in &events {
                let id = past.collection.id;
                if self.known.get(&id).is_none_or(|usage| past.logged.position.time < usage.read.0) {
                    continue;
                }
                written_by_run.extend(self.is_own(past).then_some(id));
                match balance(&past.logged.event).zip(balances.get_mut(&id)) {
                    Some((one, [own, _])) if chooser.has(past) || self.is_own(past) => *own += one,
                    Some((one, [_, foreign])) => *foreign += one,
                    None => _ = balances.remove(&id),
                }
            }
        }
        let losses = reader.into_losses();
        for (id, [own, foreign]) in
            balances.into_iter().filter(|(id, _)| !losses.collections.contains_key(id))
        {
            self.known.entry(id).and_modify(|usage| {
                usage.is_changed = (own + foreign).0 != 0;
                // A second run must not plan otherwise because the first has emptied the collection.
                let is_emptied = !usage.is_changed && !written_by_run.contains(&id);
                usage.foreign.take_if(|_| foreign.0 == 0 || is_emptied && !usage.has_chosen_transaction);
            });
        }
        Ok(())
    }
}

/// Whether a merge has written an event with this stamp.
pub(super) fn is_merge(stamp: &Stamp) -> bool {
    stamp.author.is_undo() && stamp.author.shape().contains(MERGE)
}

/// `None` if the event lacks what it has overwritten.
fn balance(event: &Event) -> Option<Balance> {
    let id = event.id_key()?;
    match &event.change {
        Change::Insert(new) => Some(of_fields(&id, new.as_raw())),
        Change::Delete => Some(-of_fields(&id, event.old()?.as_raw())),
        Change::Replace(_) | Change::Update { .. } => of_edits(&id, &event.edits()?),
    }
}

fn of_edits(parent: &[u8], edits: &[Edit]) -> Option<Balance> {
    let of_edit = |Edit { path, kind }: &Edit| {
        let place = [parent, path.as_bytes()].concat();
        let of_held = |held| Some(of_value(&place, &value_of(held)?));
        match kind {
            EditKind::Added(new) => of_held(new),
            EditKind::Set(old, new) => Some(of_held(new)? - of_held(old)?),
            EditKind::Removed(old, _) => Some(-of_held(old)?),
            // An array is stored like a document whose names are positions.
            EditKind::Elements(diff, reversed) => {
                of_edits(&place, &diff::edits(diff.as_raw(), reversed.as_raw())?)
            }
            EditKind::Moved(_) => Some(Balance::default()),
        }
    };
    edits.iter().map(of_edit).sum()
}

fn of_fields(parent: &[u8], document: RawDoc<'_>) -> Balance {
    let mut fields = document.iter();
    let fields = std::iter::from_fn(|| fields.next_element());
    fields.map(|field| of_value(&[parent, field.name, &[0]].concat(), &field)).sum()
}

fn of_value(place: &[u8], field: &RawElement<'_>) -> Balance {
    match field.is_document() || field.is_array() {
        true => hash(&[place, &[field.tag]]) + of_fields(place, RawDoc::new(field.value)),
        false => hash(&[place, &[field.tag], field.value]),
    }
}

fn hash(parts: &[&[u8]]) -> Balance {
    Wrapping(u128::from_le_bytes(document::key::wide_hash(&parts.concat())))
}
