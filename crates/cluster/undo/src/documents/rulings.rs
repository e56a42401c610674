//! What the documents of an undo mean for each other. A pass over all documents collects [`Findings`], which become the [`Rulings`] of the
//! next pass.
//!
//! Always holds: rulings are only added, so the passes end.

use std::collections::{BTreeMap, BTreeSet};

use base::Timestamp;
use document::edit::Edit;

use super::stranded::{Stranded, with_key};
use crate::report::{Conflict, TRANSACTION};
use crate::steps::entry::{Act, UnitId};
use crate::steps::step::Ordinal;

/// About the memory of an entry of these sets and maps.
const ITEM_BYTES: usize = 64;

/// Why a whole document stays, such as that its collection would not accept the old version.
#[derive(Clone)]
pub(super) struct Refusal {
    pub(super) reason: &'static str,
    pub(super) message: std::sync::Arc<str>,
}

impl Refusal {
    pub(super) fn conflict(&self) -> Conflict {
        Conflict { message: Some(self.message.as_ref().to_owned()), ..Conflict::new(self.reason) }
    }
}

/// The decisions across documents that one pass must obey.
#[derive(Clone, Default)]
pub(super) struct Rulings {
    pub(super) is_forced: bool,
    pub(super) removes_anyway: bool,
    /// Whether one kind of statement may have overwritten what another kind has copied or computed from.
    pub(super) may_move: bool,
    /// See [`crate::survey::Survey::counters`].
    pub(super) counters: BTreeSet<String>,
    /// See [`crate::survey::Survey::filters`].
    pub(super) filters: BTreeSet<String>,
    /// The users and applications of the statements.
    pub(super) authors: BTreeSet<(String, String)>,
    /// Transactions up to this commit may have written where the history is gone.
    pub(super) doubtful_until: Option<Timestamp>,
    /// The transactions that stay, each with the reason that its documents show.
    pub(super) staying: BTreeMap<UnitId, &'static str>,
    /// The transactions that an undo has taken back, each with whether that was an earlier run of this one.
    pub(super) undone: BTreeMap<UnitId, bool>,
    pub(super) refused: BTreeMap<Ordinal, Refusal>,
    /// Whether no document is removed, because something cannot come back.
    pub(super) withholds: bool,
    pub(super) stranded: Stranded,
}

/// The conflicts and dependencies that one pass has found.
#[derive(Default)]
pub(super) struct Findings {
    /// The transactions with a conflict.
    pub(super) staying: BTreeMap<UnitId, &'static str>,
    /// Pairs of a transaction and an earlier one whose values it has overwritten. If the first stays, so does the second.
    pub(super) overwrites: Vec<(UnitId, UnitId)>,
    pub(super) undone: BTreeMap<UnitId, bool>,
    pub(super) has_loss: bool,
    pub(super) stranded: Stranded,
    /// Whether a step removes a document.
    pub(super) removes_documents: bool,
}

impl Findings {
    pub(super) fn size_bytes(&self) -> usize {
        ITEM_BYTES * (self.staying.len() + self.overwrites.len() + self.undone.len() + self.stranded.count())
    }
}

impl Rulings {
    /// Whether one of the filters may read the field of an act.
    pub(super) fn filters_by(&self, act: &Act) -> bool {
        let Some(field) = act.edit().map(Edit::top) else { return false };
        const READING_ANY: [&str; 5] = ["$expr", "$where", "$text", "$jsonSchema", "..."];
        let names = [format!(" {field}:"), format!(" {field}.")];
        let signs = || READING_ANY.into_iter().chain(names.iter().map(String::as_str));
        self.filters.iter().any(|filter| !filter.ends_with('}') || signs().any(|sign| filter.contains(sign)))
    }

    pub(super) fn size_bytes(&self) -> usize {
        ITEM_BYTES * (self.staying.len() + self.undone.len() + self.refused.len() + self.stranded.count())
    }

    /// Why the writes of a chosen transaction stay.
    pub(super) fn reason_to_stay(&self, unit: UnitId) -> Option<&'static str> {
        match self.staying.get(&unit) {
            Some(reason) => Some(reason),
            None if !self.is_forced && self.undone.get(&unit) == Some(&false) => Some(TRANSACTION),
            None => (Some(unit.commit) <= self.doubtful_until).then_some("historyLost"),
        }
    }

    /// Returns whether another pass may give other steps.
    pub(super) fn adopt(&mut self, mut found: Findings) -> bool {
        found.undone.retain(|unit, _| !self.undone.contains_key(unit));
        if !found.undone.is_empty() {
            // The other findings may come from writes that are cancelled.
            self.undone.append(&mut found.undone);
            return true;
        }
        let (count, mut waiting) = (self.staying.len(), Vec::from_iter(found.staying));
        found.overwrites.sort_unstable();
        while let Some((unit, reason)) = waiting.pop() {
            if let std::collections::btree_map::Entry::Vacant(vacant) = self.staying.entry(unit) {
                vacant.insert(reason);
                waiting
                    .extend(with_key(&found.overwrites, &unit).iter().map(|(_, earlier)| (*earlier, reason)));
            }
        }
        let begins_to_withhold = found.has_loss && !std::mem::replace(&mut self.withholds, true);
        let strands_more = self.stranded.merge(found.stranded);
        self.staying.len() > count || begins_to_withhold && found.removes_documents || strands_more
    }
}
