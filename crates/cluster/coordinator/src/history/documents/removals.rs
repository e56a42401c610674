//! Finds the data that the chosen statements may have read, and that others have destroyed (`docs/decisions/144-an-undo-destroys-nothing.md`).
//!
//! The history does not say what a statement has read. So any such loss may be the other half of a move, and what the statements have
//! written may be the last copy. A loss does not count if its values are back in their fields, or were written by the statements or after them.
//!
//! Always holds: it changes nothing, and its memory is bounded. What it has no room for counts as missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{CollectionId, Result, Stamp, StatementId, Timestamp};
use cluster::OperationContext;
use query::change_log::{Change, HistoryRead, Selection};

use super::entry::Act;
use super::stranded::{COPIES_MAX, Stranded};
use super::values::{Balance, Scalar};
use super::written::{Place, REMEMBERED_BYTES, REMEMBERED_MAX, Written};
use crate::changes::{PastEvent, Watched};
use crate::history::History;
use crate::history::survey::{Chooser, undo_of};

/// Where and when a loss is near the chosen statements.
pub(in crate::history) struct Vicinity {
    /// The id of the undo.
    pub(in crate::history) undo: StatementId,
    /// The users and applications of the statements. Their removals count from `since` on. Undos have none.
    pub(in crate::history) authors: BTreeSet<(String, String)>,
    pub(in crate::history) since: Timestamp,
    /// The times of the first and the last statement, and the databases of all.
    pub(in crate::history) first: Timestamp,
    pub(in crate::history) last: Timestamp,
    pub(in crate::history) databases: BTreeSet<String>,
    /// Whether one of them may have copied data from other documents.
    pub(in crate::history) may_copy: bool,
    /// The collections that they have written to, and those that go as a whole.
    pub(in crate::history) written: BTreeSet<CollectionId>,
    pub(in crate::history) leaving: BTreeSet<CollectionId>,
}

/// How much a loss withholds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// It counts only if the statements have written the same text.
    IfText,
    /// The same for a text or a number.
    IfCopied,
    /// It may be the source of whatever a client has computed.
    Source,
    /// It is a removal by an author of the statements.
    Own,
}

impl Vicinity {
    fn has_database(&self, collection: &Watched) -> bool {
        self.databases.contains(&collection.namespace.database)
    }

    pub(in crate::history) fn has_author(&self, stamp: Option<&Stamp>) -> bool {
        stamp.is_some_and(|Stamp { author, .. }| {
            self.authors.iter().any(|(user, name)| user == author.user() && name == author.application())
        })
    }

    /// The weight of what an event has removed or overwritten.
    fn weight(
        &self,
        past @ PastEvent { collection, logged }: &PastEvent,
        is_removal: bool,
    ) -> Option<Weight> {
        let is_own = self.has_author(logged.event.stamp.as_ref());
        let is_later = logged.position.time >= self.first;
        let deletes_beside = logged.event.change == Change::Delete && self.has_database(collection);
        match () {
            () if self.leaving.contains(&collection.id) => None,
            // An undo computes nothing, and others may have relied on the values that it has brought back.
            () if self.authors.is_empty() => is_later.then_some(Weight::IfCopied),
            () if is_undo(past) => (is_later && self.may_copy).then_some(Weight::IfCopied),
            () if is_own && is_removal => Some(Weight::Own),
            () if !self.may_copy => (is_later && deletes_beside).then_some(Weight::IfText),
            () if !is_later => (is_own || deletes_beside).then_some(Weight::IfText),
            () if is_own || is_removal => Some(Weight::Source),
            () => Some(Weight::IfCopied),
        }
    }
}

/// What is gone near the chosen statements.
#[derive(Clone, Default)]
pub(in crate::history) struct Missing {
    /// A sentence about one loss. `None` if nothing is missing.
    pub(in crate::history) cause: Option<String>,
    pub(super) values: Stranded,
}

impl Missing {
    /// Adds a removal whose values are not known. If it `is_own`, any value that the statements have written may be one of them.
    pub(in crate::history) fn add(&mut self, cause: String, is_own: bool) {
        self.cause.get_or_insert(cause);
        self.values.is_anything = true;
        self.values.is_unknown |= is_own;
    }
}

#[derive(Clone)]
struct Loss {
    collection: Arc<Watched>,
    statement: Option<StatementId>,
    path: Arc<str>,
    weight: Weight,
    is_removal: bool,
    is_back: bool,
}

#[derive(Default)]
struct Search {
    /// By the chosen statements.
    written: Written,
    /// By other statements after the last chosen write.
    newer: Written,
    /// How many documents have got each value from the chosen statements.
    copies: BTreeMap<Scalar, usize>,
    /// Where other statements have written these values afterwards. Their undo removes no source.
    derived: BTreeSet<(Place, Scalar)>,
    lost: BTreeMap<Place, BTreeMap<Scalar, Loss>>,
    lost_count: usize,
    lost_path_bytes: usize,
    /// The heaviest loss whose values are not known.
    unknown: Option<Loss>,
}

impl History {
    /// Adds the deletes, unsets and overwrites up to `now`, and the losses of the history since the statements.
    pub(in crate::history) async fn find_removals(
        &self,
        cx: &OperationContext,
        (chooser, vicinity): (&Chooser, &Vicinity),
        now: Timestamp,
        missing: &mut Missing,
    ) -> Result<()> {
        // Outlines are cheap, and tell which collections must be read: first those of the authors, then those of anybody.
        let only_author = vicinity.authors.first().filter(|_| vicinity.authors.len() == 1).cloned();
        let (mut suspects, mut losses, mut from) = (BTreeSet::new(), BTreeMap::new(), vicinity.first);
        let passes = [
            Some(((vicinity.since, now), only_author, false)),
            vicinity.may_copy.then_some(((vicinity.since, vicinity.first), None, true)),
            Some(((vicinity.first, now), None, !vicinity.may_copy)),
        ];
        for (period, author, is_beside) in passes.into_iter().flatten() {
            let (user, application) = author.unzip();
            let databases = is_beside.then(|| vicinity.databases.clone());
            let read =
                HistoryRead::Outlines(Selection { user, application, until: now, ..Selection::default() });
            let mut reader =
                self.changes.read_past(period, read, move |Watched { namespace, .. }: &Watched| {
                    !namespace.is_temporary()
                        && databases.as_ref().is_none_or(|all| all.contains(&namespace.database))
                });
            while let Some(events) = reader.next(cx).await? {
                for past in
                    events.iter().filter(|past| !matches!(past.logged.event.change, Change::Insert(_)))
                {
                    if vicinity.weight(past, true).is_some() && !chooser.has(past) {
                        suspects.insert(past.collection.id);
                        from = from.min(past.logged.position.time);
                    }
                }
            }
            losses = reader.into_losses().collections;
        }
        let catalog = self.cluster.catalog.copy();
        for (id, (collection, until)) in losses {
            // The expiry of a time series has no stamps.
            let is_series = catalog.collection(id).is_some_and(|record| record.options.time_series.is_some());
            if until >= vicinity.first
                && (vicinity.may_copy || !is_series && vicinity.has_database(&collection))
            {
                let name = chooser.sight.shown(&collection.namespace);
                missing.add(format!("later writes to {name} have no history"), false);
            }
        }
        if suspects.is_empty() {
            return Ok(());
        }
        suspects.extend(&vicinity.written);
        let mut search = Search::default();
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        let is_suspect = move |own: &Watched| suspects.contains(&own.id);
        let mut reader = self.changes.read_past((from, now), HistoryRead::Everything, is_suspect);
        while search.unknown.as_ref().is_none_or(|loss| loss.weight < Weight::Own)
            && let Some(events) = reader.next(cx).await?
        {
            events.iter().for_each(|past| search.add(chooser, vicinity, past));
            let Search { written, newer, copies, derived, lost_count, lost_path_bytes, .. } = &search;
            memory.set(
                written.bytes
                    + newer.bytes
                    + lost_path_bytes
                    + REMEMBERED_BYTES * (copies.len() + derived.len() + lost_count),
            )?;
        }
        let known = search
            .lost
            .iter()
            .flat_map(|(place, all)| all.iter().map(move |(scalar, loss)| (Some((*place, *scalar)), loss)));
        for (value, loss) in search.unknown.iter().map(|loss| (None, loss)).chain(known) {
            // The conflicts must not tell the values of a collection that the client may not see.
            let value = value.filter(|_| chooser.sight.may_see(&loss.collection.namespace));
            let is_copied = value.is_some_and(|value| search.is_copied(vicinity, value, loss));
            if loss.is_back || loss.weight < Weight::Source && !is_copied {
                continue;
            }
            missing.cause.get_or_insert_with(|| {
                let who = chooser.sight.shown_statement(loss.statement, &loss.collection.namespace);
                let name = chooser.sight.shown(&loss.collection.namespace);
                format!("{who} has deleted or overwritten data in {name}, and is not chosen")
            });
            let (values, is_own) = (&mut missing.values, loss.weight == Weight::Own);
            values.lacks_source = true;
            values.is_anything |= is_own;
            match value {
                Some((_, scalar)) if loss.is_removal && (is_own || is_copied) => {
                    values.add_value(scalar, is_copied)
                }
                Some(_) => {}
                None => values.is_unknown |= is_own,
            }
        }
        Ok(())
    }
}

fn is_undo(past: &PastEvent) -> bool {
    past.logged.event.stamp.as_ref().is_some_and(|stamp| stamp.author.is_undo())
}

impl Search {
    fn add(&mut self, chooser: &Chooser, vicinity: &Vicinity, past: &PastEvent) {
        let PastEvent { collection, logged } = past;
        let (event, stamp) = (&logged.event, logged.event.stamp.as_ref());
        let Some(id) = event.id_key().map(|key| document::key::hash(&key)) else { return };
        let (place, statement) = ((collection.id, id), stamp.map(|stamp| stamp.statement));
        // A second run must find what the first has found.
        if statement.is_some_and(|own| [vicinity.undo, undo_of(vicinity.undo)].contains(&own)) {
            return;
        }
        let (acts, is_insert) = (Act::all_of(event), matches!(event.change, Change::Insert(_)));
        let change = Balance::of(&acts);
        let parts = acts.iter().map(|act| (act, act.path().unwrap_or_default(), Balance::of([act])));
        let parts = Vec::from_iter(parts);
        let gains = || {
            let all = parts.iter().flat_map(|(_, path, own)| {
                own.gained().map(move |scalar| (*path, scalar, own.count(scalar)))
            });
            all.filter(|(_, scalar, _)| change.has_gained(*scalar))
        };
        if chooser.has(past) {
            self.newer = Written::default();
            for (_, path, own) in &parts {
                own.lost().for_each(|scalar| _ = self.written.take((place, scalar), path, own.count(scalar)));
            }
            match is_insert {
                true => self.written.add_document(place),
                false => {
                    gains().for_each(|(path, scalar, count)| self.written.add((place, scalar), path, count))
                }
            }
            let has_room = self.copies.len() < REMEMBERED_MAX;
            for scalar in change.gained().filter(|scalar| has_room && !scalar.is_common) {
                *self.copies.entry(scalar).or_default() += 1;
            }
            return;
        }
        let is_new = self.written.has_document(place) || self.newer.has_document(place);
        let is_foreign_overwrite =
            !is_undo(past) && !vicinity.has_author(stamp) && !acts.iter().any(Balance::is_removal);
        for (act, path, own) in &parts {
            let is_removal = Balance::is_removal(act);
            let loss = vicinity.weight(past, is_removal).filter(|_| !is_new).map(|weight| Loss {
                collection: Arc::clone(collection),
                statement,
                path: (*path).into(),
                weight,
                is_removal,
                is_back: false,
            });
            if let Some(loss) = loss.as_ref().filter(|_| act.lacks_past()) {
                self.add_unknown(loss);
            }
            for scalar in own.lost() {
                let older = self.newer.take((place, scalar), path, own.count(scalar));
                if self.written.take((place, scalar), path, older) == 0 || !change.has_lost(scalar) {
                    continue;
                }
                self.lose_again((place, scalar), path, is_foreign_overwrite);
                let Some(loss) = loss.as_ref().filter(|_| is_removal || !scalar.is_common) else { continue };
                let is_copied = || self.is_copied(vicinity, (place, scalar), loss);
                let may_be_copied_later = logged.position.time < vicinity.last
                    && (loss.weight > Weight::IfText || !scalar.is_number);
                let may_count = match is_undo(past) {
                    true => is_copied() && !self.derived.contains(&(place, scalar)),
                    false => loss.weight > Weight::IfCopied || may_be_copied_later || is_copied(),
                };
                if may_count {
                    self.add_loss((place, scalar), loss);
                }
            }
        }
        // An update that moves its document to another shard deletes and inserts it.
        let is_old = is_insert
            && self
                .lost
                .get(&place)
                .is_some_and(|all| change.gained().any(|scalar| all.contains_key(&scalar)));
        let is_newer = !is_undo(past)
            && logged.position.time > vicinity.last
            && !is_old
            && vicinity.weight(past, true).is_some();
        for (path, scalar, count) in gains() {
            if !is_undo(past) && self.copies.contains_key(&scalar) && self.derived.len() < REMEMBERED_MAX {
                self.derived.insert((place, scalar));
            }
            // In another field, an equal value is a coincidence.
            let lost = self.lost.get_mut(&place).and_then(|all| all.get_mut(&scalar));
            let returned = lost.filter(|loss| {
                !loss.is_back && (loss.path.starts_with(path) || path.starts_with(&*loss.path))
            });
            let count = count
                - returned.map_or(0, |loss| {
                    loss.is_back = true;
                    1
                });
            if is_undo(past) {
                let left = self.written.put_back((place, scalar), path, count);
                self.newer.put_back((place, scalar), path, left);
            } else if is_newer && !is_insert && count > 0 {
                self.newer.add((place, scalar), path, count);
            }
        }
        if is_newer && is_insert {
            self.newer.add_document(place);
        } else if event.change == Change::Delete && !is_undo(past) {
            self.written.remove_document(place);
        }
    }

    /// A value that was back is missing again. After another author's overwrite, it has a successor.
    fn lose_again(&mut self, (place, scalar): (Place, Scalar), path: &str, is_foreign_overwrite: bool) {
        let known = self.lost.get_mut(&place).and_then(|all| all.get_mut(&scalar));
        let Some(earlier) = known.filter(|loss| loss.is_back) else { return };
        earlier.is_back = false;
        if *earlier.path != *path {
            self.lost_path_bytes += path.len();
            earlier.path = path.into();
        }
        if is_foreign_overwrite {
            (earlier.weight, earlier.is_removal) = (earlier.weight.min(Weight::IfCopied), false);
        }
    }

    fn add_loss(&mut self, (place, scalar): (Place, Scalar), loss: &Loss) {
        // The lighter losses leave room for the heavier ones, whose values matter more.
        let room = match loss.weight {
            Weight::IfText => REMEMBERED_MAX / 4,
            Weight::IfCopied | Weight::Source => REMEMBERED_MAX / 2,
            Weight::Own => REMEMBERED_MAX,
        };
        if let Some(known) = self.lost.get_mut(&place).and_then(|all| all.get_mut(&scalar)) {
            if known.weight <= loss.weight {
                *known = Loss { path: Arc::clone(&known.path), ..loss.clone() };
            }
        } else if self.lost_count >= room {
            self.add_unknown(loss);
        } else {
            self.lost.entry(place).or_default().insert(scalar, loss.clone());
            self.lost_count += 1;
            self.lost_path_bytes += loss.path.len();
        }
    }

    fn add_unknown(&mut self, loss: &Loss) {
        if self.unknown.as_ref().is_none_or(|known| known.weight <= loss.weight) {
            self.unknown = Some(loss.clone());
        }
    }

    /// Whether the statements have written a lost value elsewhere. A constant such as a status agrees by chance.
    fn is_copied(&self, vicinity: &Vicinity, (place, scalar): (Place, Scalar), loss: &Loss) -> bool {
        let Some(count) = self.copies.get(&scalar) else { return false };
        let is_elsewhere = !vicinity.written.contains(&place.0);
        // `judge` looks after the copies in the same document.
        *count > usize::from(self.written.has((place, scalar)))
            && match scalar.is_number {
                true => *count <= COPIES_MAX && loss.weight > Weight::IfText,
                false => *count <= COPIES_MAX || is_elsewhere,
            }
    }
}
