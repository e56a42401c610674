//! Decides for each act on one document whether it is taken back, from the newest act to the oldest.
//!
//! Always holds: an act stays if a later act that overlaps it stays. A chosen act stays, and an act of another statement is taken back,
//! only with a conflict that says so.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use document::edit::EditKind;

use super::entry::{Act, Role, UnitId, Write};
use super::paths::{self, inside, overlapping, overlaps};
use super::rulings::{Findings, Refusal, Rulings};
use super::values::{Balance, Scalar, moves_value};
use crate::history::report::{Conflict, TRANSACTION, WITHHELD};

/// After so many rounds in which one kept copy has led to the next, all of a document stays.
const ROUNDS_MAX: usize = 16;

#[derive(Clone, Copy, PartialEq)]
enum Fate {
    Taken,
    /// It stays without a conflict.
    Left,
    /// The later act at this position is in its way.
    Blocked(usize),
    /// It stays for this reason.
    Held(&'static str),
}

struct Part<'w> {
    write: &'w Write,
    act: &'w Act,
    fate: Fate,
    /// Whether it stays with the other acts of a write that has moved a value.
    is_tied: bool,
}

impl Part<'_> {
    fn stays(&self) -> bool {
        matches!(self.fate, Fate::Blocked(_) | Fate::Held(_))
    }

    fn is_conflict(&self) -> bool {
        self.stays() && self.write.is_chosen() && self.act.path().is_some()
    }
}

/// See the module's comment.
pub(super) struct Judgement<'w> {
    rulings: &'w Rulings,
    refusal: Option<&'w Refusal>,
    /// Newest first.
    parts: Vec<Part<'w>>,
}

impl<'w> Judgement<'w> {
    /// `writes` has the newest first.
    pub(super) fn new(
        writes: &'w [Write],
        rulings: &'w Rulings,
        refusal: Option<&'w Refusal>,
    ) -> Judgement<'w> {
        let part = |write: &'w Write, act: &'w Act| {
            let fate = match write.source.role {
                Role::Chosen if act.lacks_past() => Fate::Held("historyLost"),
                Role::Chosen => {
                    let of_unit = || rulings.reason_to_stay(write.source.unit?);
                    refusal.map(|refusal| refusal.reason).or_else(of_unit).map_or(Fate::Taken, Fate::Held)
                }
                Role::Overruled if !matches!(act, Act::Delete(_) | Act::Unknown) => Fate::Taken,
                _ => Fate::Left,
            };
            Part { write, act, fate, is_tied: false }
        };
        let parts =
            writes.iter().flat_map(|write| write.acts.iter().map(move |act| part(write, act))).collect();
        let mut judgement = Judgement { rulings, refusal, parts };
        judgement.pass_over_removed();
        for round in 0.. {
            judgement.block();
            if rulings.withholds && judgement.removes_document() || round == ROUNDS_MAX {
                judgement.hold(0..judgement.parts.len(), WITHHELD);
            }
            if !judgement.keep_last_copies() {
                break;
            }
        }
        judgement.spare_unrelated();
        judgement
    }

    /// The acts to take back, in that order.
    pub(super) fn taken(&self) -> impl Iterator<Item = (&'w Write, &'w Act)> {
        self.parts.iter().filter(|part| part.fate == Fate::Taken).map(|part| (part.write, part.act))
    }

    /// Nothing is left of a document that a chosen statement has inserted, and another one has deleted. But if the insert is part of a
    /// transaction, the other statement may have relied on the rest of it.
    fn pass_over_removed(&mut self) {
        let mut delete = None;
        for at in 0..self.parts.len() {
            let Part { write, act, .. } = self.parts[at];
            match (act, delete) {
                (Act::Delete(_), _) => delete = Some(at).filter(|_| !write.is_chosen()),
                (Act::Insert(_), Some(from)) if write.is_chosen() => {
                    let plain =
                        self.parts[from..=at].iter_mut().filter(|part| part.write.source.unit.is_none());
                    plain.for_each(|part| part.fate = Fate::Left);
                }
                _ => {}
            }
        }
    }

    fn hold(&mut self, range: Range<usize>, reason: &'static str) {
        let taken =
            self.parts[range].iter_mut().filter(|part| part.fate == Fate::Taken && part.write.is_chosen());
        taken.for_each(|part| part.fate = Fate::Held(reason));
    }

    fn block(&mut self) {
        // The oldest staying act so far, for each path. A conflict names another statement if it can.
        let (mut foreign, mut chosen, mut start) = (BTreeMap::new(), BTreeMap::new(), 0);
        while let Some(write) = self.parts.get(start).map(|part| part.write) {
            let own = start..start + write.acts.len();
            for part in self.parts[own.clone()].iter_mut().filter(|part| part.fate != Fate::Left) {
                let Some(path) = part.act.path() else { continue };
                let first_in = |later: &BTreeMap<String, usize>| match part.act {
                    Act::Nest(_) => overlapping(later, path)
                        .take_while(|(other, _)| other.len() <= path.len())
                        .map(|(_, at)| *at)
                        .max(),
                    _ => overlapping(later, path).map(|(_, at)| *at).max(),
                };
                let blocker =
                    first_in(&foreign).or_else(|| first_in(&chosen).filter(|_| part.fate == Fate::Taken));
                part.fate = blocker.map_or(part.fate, Fate::Blocked);
            }
            if own.len() > 1
                && self.parts[own.clone()].iter().any(|part| part.is_conflict() && !part.is_tied)
                && moves_value(write.acts.iter().filter_map(Act::edit))
            {
                self.hold(own.clone(), "movedValue");
                self.parts[own.clone()].iter_mut().for_each(|part| part.is_tied = true);
            }
            let staying = own.clone().filter(|at| self.parts[*at].fate != Fate::Taken);
            let staying = staying.filter_map(|at| Some((self.parts[at].act.path()?.to_owned(), at)));
            if write.is_chosen() {
                chosen.extend(staying)
            } else {
                foreign.extend(staying)
            }
            start = own.end;
        }
    }

    /// The chosen inserts and deletes that are taken back.
    fn taken_whole(&self) -> impl Iterator<Item = &'w Act> {
        self.taken().filter(|(write, act)| write.is_chosen() && act.edit().is_none()).map(|(_, act)| act)
    }

    fn removes_document(&self) -> bool {
        let newest = self.parts.iter().map(|part| part.act).find(|act| act.edit().is_none());
        matches!((newest, self.taken_whole().last()), (Some(Act::Insert(_)), Some(Act::Insert(_))))
    }

    /// The acts whose old values cannot come back, unless the operator has seen and accepted that.
    fn losses(&self) -> impl Iterator<Item = &Part<'w>> {
        // A document that the chosen statements have inserted has nothing to lose before another statement writes to it.
        let is_new = self
            .parts
            .iter()
            .rfind(|part| part.write.is_chosen())
            .is_none_or(|oldest| matches!(oldest.act, Act::Insert(_)));
        let first_foreign = || self.parts.iter().rposition(|part| !part.write.is_chosen()).unwrap_or(0);
        self.parts.iter().take(if is_new { first_foreign() } else { usize::MAX }).filter(move |part| {
            let is_unseen =
                matches!(part.fate, Fate::Blocked(at) if self.parts[at].write.source.role == Role::Unseen);
            let has_overwritten = || part.act.lacks_past() || Balance::of([part.act]).lost().next().is_some();
            part.is_conflict() && (is_unseen || !self.rulings.removes_anyway) && has_overwritten()
        })
    }

    /// Holds the acts that may have made the last copy of a value. Returns whether it has found any.
    fn keep_last_copies(&mut self) -> bool {
        let (mut lost_at, mut lacks_field) = (BTreeMap::<_, BTreeSet<_>>::new(), false);
        // A later statement may have removed the original, because it has relied on the copy.
        let may_rely = |part: &&Part<'_>| {
            !part.write.is_chosen()
                && part.act.edit().is_some()
                && (!self.rulings.removes_anyway || part.write.source.role == Role::Unseen)
        };
        for part in self.losses().chain(self.parts.iter().filter(may_rely)) {
            let own = Balance::of([part.act]);
            for scalar in own.lost().filter(|_| part.write.is_chosen() || own.only_removes()) {
                lost_at.entry(scalar).or_default().insert(part.act.path());
            }
            let is_blanked = own.only_removes() && own.lost().any(|scalar| scalar.is_telling());
            lacks_field |= part.write.is_chosen()
                && !part.is_tied
                && (is_blanked || matches!(part.act.kind(), Some(EditKind::Removed(..))));
        }
        let stranded = &self.rulings.stranded;
        let ends_absent = matches!(self.taken_whole().last(), Some(Act::Insert(_)));
        if lost_at.is_empty() && stranded.is_empty() || ends_absent {
            return false;
        }
        let destroyed = Balance::of(self.taken().filter(|(write, _)| write.is_chosen()).map(|(_, act)| act));
        let overwritten =
            self.losses().flat_map(|part| Vec::from_iter(Balance::of_words(part.act.edit()).lost()));
        let (lost_words, mut is_found) = (BTreeSet::from_iter(overwritten), false);
        let gone = self.overruled_removals();
        for part in self.parts.iter_mut().filter(|part| part.fate == Fate::Taken && part.write.is_chosen()) {
            let own = Balance::of([part.act]);
            let only_adds = own.only_adds();
            // A new or filled field may have been computed from the missing one.
            let is_new = matches!(part.act, Act::Edit(edit) if matches!(edit.kind, EditKind::Added(_)));
            let is_filled = only_adds
                && own.gained().any(|scalar| !scalar.is_common)
                && own.lost().all(|scalar| !scalar.is_number);
            let is_successor = lacks_field && (is_new || is_filled)
                || has_text_of(part.act, &lost_words)
                || stranded.has(own.growth(), false);
            let is_suspect = stranded.is_anything && only_adds && may_add(part.act);
            let is_last = own.gained().filter(|scalar| destroyed.has_gained(*scalar)).any(|scalar| {
                let is_from_here = lost_at
                    .get(&scalar)
                    .is_some_and(|paths| paths.iter().any(|path| *path != part.act.path()));
                is_successor
                    || !scalar.is_common && (is_from_here || is_suspect || stranded.has(scalar, only_adds))
            });
            if is_last && !part.act.path().is_some_and(|path| gone.contains(path)) {
                (part.fate, is_found) = (Fate::Held(WITHHELD), true);
            }
        }
        is_found
    }

    /// The fields whose newest act is an overruled removal. They are absent, so they have no copy to keep.
    fn overruled_removals(&self) -> BTreeSet<&'w str> {
        let (mut later, mut removed) = (BTreeMap::new(), BTreeSet::new());
        for &Part { write, act, .. } in &self.parts {
            let Some(path) = act.path() else { continue };
            let is_removal = matches!(act.kind(), Some(EditKind::Removed(..)));
            if is_removal && write.source.role == Role::Overruled && !overlaps(&later, path) {
                removed.insert(path);
            }
            later.insert(path.to_owned(), ());
        }
        removed
    }

    /// Leaves the overruled acts that are in nobody's way, and the nested documents that keep fields.
    fn spare_unrelated(&mut self) {
        let mut taken = BTreeMap::new();
        for part in self.parts.iter_mut().rev().filter(|part| part.fate == Fate::Taken) {
            match part.act.path() {
                path if !part.write.is_chosen() && !path.is_some_and(|path| overlaps(&taken, path)) => {
                    part.fate = Fate::Left
                }
                Some(path) if !matches!(part.act, Act::Nest(_)) => _ = taken.insert(path.to_owned(), ()),
                _ => {}
            }
        }
        let mut staying = BTreeMap::new();
        for part in &mut self.parts {
            let Some(path) = part.act.path() else { continue };
            if part.fate == Fate::Taken
                && matches!(part.act, Act::Nest(_))
                && inside(&staying, path).next().is_some()
            {
                part.fate = Fate::Left;
            }
            staying.extend((part.fate != Fate::Taken).then(|| (path.to_owned(), ())));
        }
        // A write of which no value comes back keeps its order of fields too.
        for own in self.parts.chunk_by_mut(|one, next| std::ptr::eq(one.write, next.write)) {
            if own.iter().any(Part::stays) && own.iter().all(|part| part.stays() || part.act.path().is_none())
            {
                own.iter_mut().filter(|part| !part.stays()).for_each(|part| part.fate = Fate::Left);
            }
        }
    }

    /// Oldest first.
    pub(super) fn conflicts(&self) -> Vec<Conflict> {
        let (mut conflicts, mut listed, mut is_whole) = (Vec::new(), BTreeSet::new(), false);
        for part in self.parts.iter().rev() {
            let Some(path) = part.act.path() else { continue };
            is_whole |= part.fate == Fate::Taken && path.is_empty();
            let conflict = match part.fate {
                Fate::Taken if !part.write.is_chosen() => Conflict {
                    is_overwritten: true,
                    message: part
                        .write
                        .source
                        .unit
                        .map(|_| "that is a transaction, whose other writes stay".to_owned()),
                    ..meeting(if is_whole { "" } else { path }, part)
                },
                _ if !part.is_conflict() => continue,
                Fate::Blocked(at) => meeting(path, &self.parts[at]),
                Fate::Held(reason) => match self.refusal.filter(|refusal| refusal.reason == reason) {
                    Some(refusal) => refusal.conflict(),
                    None => Conflict {
                        field: paths::field(path).filter(|_| reason != TRANSACTION),
                        ..Conflict::new(reason)
                    },
                },
                Fate::Taken | Fate::Left => continue,
            };
            let overwritten =
                conflict.by.as_ref().filter(|_| conflict.is_overwritten).map(|(stamp, _)| stamp.statement);
            if !listed.contains(&(conflict.reason, None, overwritten))
                && listed.insert((conflict.reason, conflict.field.clone(), overwritten))
            {
                conflicts.push(conflict);
            }
        }
        conflicts
    }

    /// Notes what this document means for the others.
    pub(super) fn note(&self, found: &mut Findings) {
        for part in self.losses() {
            found.has_loss = true;
            found.stranded.is_anything |= part.act.lacks_past();
            found.stranded.add(&Balance::of([part.act]));
        }
        if self.rulings.stranded.count() > 0 {
            let mut taken =
                Vec::from_iter(self.taken().filter(|(write, _)| write.is_chosen()).map(|(_, act)| act));
            taken.sort_by_key(|act| act.path());
            for field in taken.chunk_by(|one, next| one.path() == next.path()) {
                found.exchanges.add(&Balance::of(field.iter().copied()), &self.rulings.stranded);
            }
        }
        let mut later_units = BTreeMap::<String, UnitId>::new();
        for part in self.parts.iter().filter(|part| part.write.is_chosen()) {
            let Some((unit, path)) = part.write.source.unit.zip(part.act.path()) else { continue };
            if part.stays() {
                let reason = self
                    .rulings
                    .reason_to_stay(unit)
                    .or((part.fate == Fate::Held(WITHHELD)).then_some(WITHHELD));
                found.staying.entry(unit).or_insert(reason.unwrap_or(TRANSACTION));
            } else if !matches!(part.act, Act::Nest(_)) {
                let later = BTreeSet::from_iter(overlapping(&later_units, path).map(|(_, later)| *later));
                found.overwrites.extend(later.into_iter().map(|later| (later, unit)));
                later_units.insert(path.to_owned(), unit);
            }
        }
    }
}

/// Whether an act has written a part of a text with these words, or a text that includes most of it.
fn has_text_of(act: &Act, words: &BTreeSet<Scalar>) -> bool {
    let own = Balance::of_words(act.edit().filter(|_| !words.is_empty()));
    2 * own.gained().filter(|word| words.contains(word)).count() > own.gained().count().min(words.len())
}

/// Whether an act may have added a field, or elements to an array.
fn may_add(act: &Act) -> bool {
    match act.kind() {
        Some(EditKind::Added(_) | EditKind::Elements(..)) => true,
        Some(EditKind::Set(_, after)) => {
            document::edit::value_of(after).is_some_and(|after| after.is_array() || after.is_document())
        }
        _ => false,
    }
}

/// The conflict of a chosen act at a path with a later act.
fn meeting(path: &str, later: &Part<'_>) -> Conflict {
    let reason = match later.act {
        _ if later.fate == Fate::Held(WITHHELD) => WITHHELD,
        Act::Insert(_) => "idTaken",
        Act::Delete(_) => "deleted",
        _ => "laterWrite",
    };
    let outermost = later.act.path().filter(|other| other.len() < path.len()).unwrap_or(path);
    let by = later.write.stamp.clone().map(|stamp| (stamp, later.write.source.time));
    Conflict { field: paths::field(outermost), by, ..Conflict::new(reason) }
}
