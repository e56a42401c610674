//! Decides for each act on one document whether it is taken back, from the newest act to the oldest.
//!
//! Always holds: an act stays if a later act that overlaps it stays. A chosen act stays, and an act of another statement is taken back,
//! only with a conflict that says so.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

use document::edit::EditKind;

use super::paths::{self, inside, overlapping, overlaps};
use super::removals::is_by;
use super::rulings::{Findings, Refusal, Rulings};
use crate::report::{Conflict, REWRITTEN, TRANSACTION, WITHHELD};
use crate::steps::entry::{Act, Reads, Role, UnitId, Write};
use crate::steps::values::{Balance, Scalar, Slot, by_slot};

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
    /// Whether it has overwritten only what the chosen writes, or later ones, had written to its field.
    lacks_original: bool,
}

impl Part<'_> {
    fn stays(&self) -> bool {
        matches!(self.fate, Fate::Blocked(_) | Fate::Held(_))
    }

    fn is_conflict(&self) -> bool {
        self.stays() && self.write.is_chosen() && self.act.path().is_some()
    }
}

/// The decisions on the acts of one document so far.
pub(super) struct Judgement<'w> {
    rulings: &'w Rulings,
    refusal: Option<&'w Refusal>,
    /// Newest first.
    parts: Vec<Part<'w>>,
}

impl<'w> Judgement<'w> {
    /// `writes` has the newest first. `has_forgotten_loss` says whether a write that it lacks has overwritten a value.
    pub(super) fn new(
        (writes, has_forgotten_loss): (&'w [Write], bool),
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
            Part { write, act, fate, is_tied: false, lacks_original: false }
        };
        let parts =
            writes.iter().flat_map(|write| write.acts.iter().map(move |act| part(write, act))).collect();
        let mut judgement = Judgement { rulings, refusal, parts };
        judgement.pass_over_removed();
        if writes.iter().any(|write| !write.is_chosen()) {
            judgement.find_originals();
        }
        for round in 0.. {
            judgement.block();
            if rulings.withholds && judgement.removes_document() || round == ROUNDS_MAX {
                judgement.hold(0..judgement.parts.len(), WITHHELD);
            }
            if !judgement.keep_last_copies(has_forgotten_loss && !rulings.removes_anyway) {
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

    /// An original is any value that a chosen write may have read, and that no chosen write has made.
    fn find_originals(&mut self) {
        let last_chosen = self.parts.iter().position(|part| part.write.is_chosen()).unwrap_or(0);
        let (mut written, mut is_new) = (BTreeMap::<Slot, i64>::new(), BTreeMap::new());
        for (at, part) in
            self.parts.iter_mut().enumerate().rev().filter(|(_, part)| part.act.edit().is_some())
        {
            let makes_originals = !part.write.is_chosen() && at > last_chosen;
            let mut loses_original = false;
            for (slot, (_, difference)) in by_slot(part.act, 0) {
                let count = written.entry(slot).or_default();
                loses_original |= *count + difference < 0;
                *count = (*count + if makes_originals { difference.min(0) } else { difference }).max(0);
            }
            // That a field is unset counts even if its original had been overwritten before.
            let is_new =
                is_new.entry(part.act.path()).or_insert(matches!(part.act.kind(), Some(EditKind::Added(_))));
            *is_new &= !makes_originals;
            part.lacks_original = !loses_original && (*is_new || !Balance::is_removal(part.act));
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
            let is_stuck = |part: &Part<'_>| part.stays() && part.act.path().is_some() && !part.is_tied;
            if own.len() > 1 && self.parts[own.clone()].iter().any(is_stuck) && write.moves_value() {
                self.hold(own.clone(), "movedValue");
                for part in &mut self.parts[own.clone()] {
                    part.is_tied = true;
                    part.fate = if part.fate == Fate::Taken { Fate::Left } else { part.fate };
                }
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
        self.taken().filter(|(write, act)| write.is_chosen() && act.is_whole()).map(|(_, act)| act)
    }

    fn removes_document(&self) -> bool {
        let newest = self.parts.iter().map(|part| part.act).find(|act| act.is_whole());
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
    fn keep_last_copies(&mut self, has_forgotten_loss: bool) -> bool {
        // A later statement may have removed or overwritten the original, because it has relied on the copy.
        let may_rely = |(_, part): &(usize, &Part<'_>)| {
            !part.write.is_chosen()
                && (!self.rulings.removes_anyway || part.write.source.role == Role::Unseen)
                && part.act.edit().is_some()
                && !part.lacks_original
        };
        let mut lost_at = BTreeMap::<_, BTreeSet<_>>::new();
        // The fields that have lost a value for good, and whether one of them was unset.
        let (mut sources, mut is_unset) = (BTreeSet::new(), false);
        // The oldest chosen act that is taken back, for each path.
        let taken = self
            .parts
            .iter()
            .enumerate()
            .filter(|(_, part)| part.write.is_chosen() && part.fate == Fate::Taken);
        let taken =
            BTreeMap::from_iter(taken.filter_map(|(at, part)| Some((part.act.path()?.to_owned(), at))));
        // What gives way to such an act gets its old value back. A second run would no longer see it.
        let gives_way = |(at, part): &(usize, &Part<'_>)| {
            let is_in_the_way = |act: &Act| {
                act.path().is_some_and(|path| overlapping(&taken, path).any(|(_, older)| older > at))
            };
            part.fate == Fate::Taken
                && (is_in_the_way(part.act)
                    || part.write.moves_value() && part.write.acts.iter().any(is_in_the_way))
        };
        let later = self.parts.iter().enumerate().filter(|later| may_rely(later) && !gives_way(later));
        // The fields by which the chosen statements have selected the document, and which cannot come back or which their author has overwritten.
        let mut filtered = BTreeSet::new();
        for part in self.losses().chain(later.map(|(_, part)| part)) {
            if (part.write.is_chosen() || is_by(&self.rulings.authors, part.write.stamp.as_ref()))
                && self.rulings.filters_by(part.act)
            {
                filtered.insert(part.act.path());
            }
            let (own, path) = (Balance::of([part.act]), part.act.path());
            own.lost().for_each(|scalar| _ = lost_at.entry(scalar).or_default().insert(path));
            let is_removal = Balance::is_removal(part.act);
            if is_removal || own.lost().any(|scalar| !scalar.is_void()) {
                sources.insert(path);
                let has_moved = if part.write.is_chosen() { part.is_tied } else { part.write.moves_value() };
                is_unset |= is_removal && !has_moved;
            }
        }
        let stranded = &self.rulings.stranded;
        let ends_absent = matches!(self.taken_whole().last(), Some(Act::Insert(_)));
        if lost_at.is_empty() && stranded.is_empty() && !has_forgotten_loss || ends_absent {
            return false;
        }
        let destroyed = Balance::of(self.taken().filter(|(write, _)| write.is_chosen()).map(|(_, act)| act));
        let is_deleted = matches!(self.taken_whole().next(), Some(Act::Delete(_)));
        let (gone, mut is_found) = (self.overruled_removals(), false);
        // A pipeline may have read what another chosen write has copied into its document.
        let has_copy = self
            .parts
            .iter()
            .any(|part| part.write.is_chosen() && part.write.source.reads == Reads::Anything);
        let writes = self.parts.chunk_by_mut(|one, next| std::ptr::eq(one.write, next.write));
        let parts = writes.flat_map(|own| {
            let is_taken = |part: &Part<'_>| part.fate == Fate::Taken && part.write.is_chosen();
            let of_write =
                Rc::new(Balance::of(own.iter().filter(|part| is_taken(part)).map(|part| part.act)));
            own.iter_mut().filter(move |part| is_taken(part)).map(move |part| (part, Rc::clone(&of_write)))
        });
        for (part, of_write) in parts {
            let (own, reads) = (Balance::of([part.act]), part.write.source.reads);
            let lacks_source = has_forgotten_loss || sources.iter().any(|path| *path != part.act.path());
            let may_be_computed = reads >= Reads::Document && lacks_source
                || filtered.iter().any(|path| *path != part.act.path())
                || reads >= Reads::Document && has_copy && (stranded.lacks_source || stranded.is_anything);
            let keeps_added = may_be_computed || stranded.is_anything || is_unset;
            let is_new = matches!(part.act, Act::Edit(edit) if matches!(edit.kind, EditKind::Added(_)));
            let is_filled = own.lost().all(|scalar| scalar.is_blank || scalar.is_common && !scalar.is_number);
            let is_kept = may_be_computed
                || stranded.is_unknown
                || is_unset && stranded.is_anything
                || is_filled && keeps_added;
            let is_counter = || {
                part.act
                    .path()
                    .and_then(paths::field)
                    .is_some_and(|field| self.rulings.counters.contains(&field))
            };
            let sets_number = reads == Reads::Anything && !is_counter();
            // A common value that another write has overwritten is a coincidence, and no original that comes back.
            let has_no_original = |scalar: &Scalar| match scalar.is_common {
                true if !is_deleted => of_write.has_gained(*scalar),
                // The deleted version has the nested document too, though not empty.
                true if matches!(part.act, Act::Nest(_)) => false,
                _ => destroyed.has_gained(*scalar),
            };
            let is_last = own.gained().filter(has_no_original).any(|scalar| {
                let is_from_here = lost_at
                    .get(&scalar)
                    .is_some_and(|paths| paths.iter().any(|path| *path != part.act.path()));
                let is_stranded = stranded.has(scalar, own.only_adds() || sets_number);
                match scalar.is_common {
                    // The blank that a removal has left is no data.
                    true => is_new && keeps_added || is_kept && !Balance::is_removal(part.act),
                    false => is_new && keeps_added || is_kept || is_from_here || is_stranded,
                }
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
        for own in self.parts.chunk_by_mut(|one, next| std::ptr::eq(one.write, next.write)).rev() {
            let Some(write) = own.first().map(|part| part.write) else { continue };
            let is_in_the_way = |part: &Part<'_>, taken: &BTreeMap<String, ()>| {
                part.fate == Fate::Taken && part.act.path().is_some_and(|path| overlaps(taken, path))
            };
            // A later write that has moved a value gives way as a whole.
            let goes_whole = !write.is_chosen()
                && own.iter().any(|part| !part.act.is_rewrite() && is_in_the_way(part, &taken))
                && write.moves_value();
            for part in own.iter_mut().rev().filter(|part| part.fate == Fate::Taken) {
                let is_change = part.act.path().is_some() && !part.act.is_rewrite();
                if !(write.is_chosen() || goes_whole && is_change || is_in_the_way(part, &taken)) {
                    part.fate = Fate::Left;
                } else if is_change && !matches!(part.act, Act::Nest(_)) {
                    taken.extend(part.act.path().map(|path| (path.to_owned(), ())));
                }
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
            is_whole |= part.fate == Fate::Taken && part.act.is_whole();
            let conflict = match part.fate {
                Fate::Taken if !part.write.is_chosen() => {
                    Conflict { is_overwritten: true, ..meeting(if is_whole { "" } else { path }, part) }
                }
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
            let own = Balance::of([part.act]);
            // A field that keeps a last copy cannot get its own old value back, which may have a copy too. This ends such chains at once.
            let keeps_copy = part.fate == Fate::Held(WITHHELD)
                && own.gained().any(|scalar| self.rulings.stranded.has(scalar, false));
            found.has_loss = true;
            found.stranded.is_anything |= part.act.is_whole();
            found.stranded.lacks_source |= keeps_copy
                || Balance::is_removal(part.act) && !part.is_tied
                || self.rulings.may_move && own.lost().any(|scalar| !scalar.is_void());
            found.stranded.add(&own);
        }
        let withheld = self.parts.iter().filter(|part| part.fate == Fate::Held(WITHHELD));
        let withheld = BTreeSet::from_iter(withheld.filter_map(|part| part.write.source.unit));
        let mut later_units = BTreeMap::<String, UnitId>::new();
        for part in self.parts.iter().filter(|part| part.write.is_chosen()) {
            let Some((unit, path)) = part.write.source.unit.zip(part.act.path()) else { continue };
            if part.stays() {
                let reason =
                    self.rulings.reason_to_stay(unit).or(withheld.contains(&unit).then_some(WITHHELD));
                found.staying.entry(unit).or_insert(reason.unwrap_or(TRANSACTION));
            } else if !matches!(part.act, Act::Nest(_)) {
                let later = BTreeSet::from_iter(overlapping(&later_units, path).map(|(_, later)| *later));
                found.overwrites.extend(later.into_iter().map(|later| (later, unit)));
                later_units.insert(path.to_owned(), unit);
            }
        }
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
    let is_outside = |other: &&str| other.len() < path.len() && !later.act.is_rewrite();
    let outermost = later.act.path().filter(is_outside).unwrap_or(path);
    let message = match later.write.source.unit {
        Some(_) if !later.write.is_chosen() => {
            Some("That is a transaction, which gives way only if it is chosen too")
        }
        _ => later.act.is_rewrite().then_some(REWRITTEN),
    };
    let by = later.write.stamp.clone().map(|stamp| (stamp, later.write.source.time));
    Conflict {
        field: paths::field(outermost),
        by,
        message: message.map(str::to_owned),
        ..Conflict::new(reason)
    }
}
