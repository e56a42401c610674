//! Follows each object through the journal, to the name that it had before the chosen statements.
//!
//! A trace compares that name with the present one, and does not count the moves of undos as later changes. So it gives the same goal
//! before and after an undo, and a statement and its undo cancel each other.

use std::collections::BTreeMap;
use std::ops::Range;

use base::{Namespace, Stamp, StatementId, Timestamp};

use super::journal::{Entry, Move, Object};

/// Something that another statement has done.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Cause {
    pub(super) time: Timestamp,
    pub(super) stamp: Option<Stamp>,
}

/// Where the chosen statements have found an object.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    /// Its name before their first move. `None` if that move has put it there with its documents.
    pub(super) name: Option<Namespace>,
    /// The time of that move.
    pub(super) time: Timestamp,
    /// Whether they have also created it.
    pub(super) is_own: bool,
    /// Whether they have dropped it.
    pub(super) was_dropped: bool,
}

/// What the journal says about one object.
#[derive(Clone, Debug, Default)]
pub(super) struct Trace {
    pub(super) now: Option<Namespace>,
    /// `None` if the chosen statements have at most created it.
    pub(super) origin: Option<Origin>,
    /// The time and the name of its creation.
    pub(super) creation: Option<(Timestamp, Namespace)>,
    /// When it was created or put in place by `$out`. Zero if it is older than the journal.
    pub(super) first_named: Timestamp,
    /// Whether a chosen statement has created it.
    pub(super) is_created_by_chosen: bool,
    /// The move of another statement that was not taken back, and the name before that move.
    pub(super) diverted: Option<(Cause, Option<Namespace>)>,
    /// Its last move, and the name before that move.
    pub(super) last: (Cause, Option<Namespace>),
    /// The names that the chosen statements have given it and taken again, each with the period in which it had the name.
    pub(super) interims: Vec<(Namespace, Range<Timestamp>)>,
    /// The time of the last chosen move.
    pub(super) arrival: Timestamp,
    /// Its name after that move.
    pub(super) destination: Option<Namespace>,
}

impl Trace {
    fn add(&mut self, entry: &Entry, moved: &Move) {
        let cause = Cause { time: entry.time, stamp: entry.stamp.clone() };
        if moved.from.is_none() && !entry.is_undo() {
            self.first_named = entry.time;
        }
        if moved.is_creation {
            self.creation = moved.to.clone().map(|name| (entry.time, name));
            self.is_created_by_chosen = moved.is_chosen;
        } else if moved.is_chosen {
            // The move of another statement stays, so the undo goes back only that far.
            let is_diverted = self.diverted.take().is_some();
            self.origin.take_if(|_| is_diverted);
            match &self.origin {
                Some(origin) if origin.name == moved.from => {}
                Some(_) => {
                    self.interims.extend(moved.from.clone().map(|name| (name, self.arrival..entry.time)))
                }
                None => self.interims.clear(),
            }
            (self.arrival, self.destination) = (entry.time, moved.to.clone());
            let is_own = self.is_created_by_chosen && !is_diverted;
            let first = || Origin { name: moved.from.clone(), time: entry.time, is_own, was_dropped: false };
            self.origin.get_or_insert_with(first).was_dropped |= moved.to.is_none();
        } else if self.diverted.take_if(|(_, name)| *name == moved.to).is_none() && !entry.is_undo() {
            self.diverted.get_or_insert_with(|| (cause.clone(), moved.from.clone()));
        }
        (self.now, self.last) = (moved.to.clone(), (cause, moved.from.clone()));
    }

    /// The time from which the writes to it decide whether it may lose its name.
    pub(super) fn watched_since(&self) -> Timestamp {
        match (&self.origin, &self.creation) {
            (Some(origin), _) if !origin.is_own => origin.time,
            (_, Some((time, _))) => *time,
            _ => self.last.0.time,
        }
    }

    /// Whether the plan depends on the writes to it. A merge must know what it has copied into a collection that is back.
    pub(super) fn needs_usage(&self, merges: bool) -> bool {
        !self.interims.is_empty()
            || self.origin.as_ref().is_none_or(|origin| {
                origin.is_own || self.now.is_some() && (merges || self.now != origin.name)
            })
    }

    /// Whether it has its former name again, and not through the chosen statements themselves.
    pub(super) fn is_back(&self) -> bool {
        self.now != self.destination
            && self.origin.as_ref().is_some_and(|origin| origin.name.is_some() && origin.name == self.now)
    }

    /// The undo that has removed it.
    pub(super) fn removed_by(&self) -> Option<StatementId> {
        let stamp = self.last.0.stamp.as_ref().filter(|stamp| self.now.is_none() && stamp.author.is_undo());
        stamp.map(|stamp| stamp.statement)
    }
}

/// The traces of all objects that the entries have moved.
pub(super) fn traces(entries: &[Entry]) -> BTreeMap<Object, Trace> {
    let mut traces = BTreeMap::<Object, Trace>::new();
    for entry in entries {
        entry.moves.iter().for_each(|moved| traces.entry(moved.object).or_default().add(entry, moved));
    }
    traces
}
