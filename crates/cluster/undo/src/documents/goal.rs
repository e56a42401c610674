//! What the undo of documents is to achieve, after the survey and the plan for the collections.

use std::collections::BTreeSet;

use base::limits::WRITE_BATCH_MAX;
use base::{CollectionId, StatementId, Timestamp};
use cluster::command::history::UndoCommand;
use coordinator::changes::PastEvent;
use query::staged::Size;

use super::removals::Missing;
use super::rulings::Rulings;
use crate::report::TRANSACTION;
use crate::steps::entry::{Origin, Reads, Role, Source, UnitId};
use crate::survey::{Chooser, Survey};
use crate::tally::Counts;

/// What the rest of an undo has decided.
pub(crate) struct Terms {
    /// The id of the undo.
    pub(crate) id: StatementId,
    /// The time of its preview.
    pub(crate) as_of: Timestamp,
    /// The collections whose documents are undone.
    pub(crate) written: BTreeSet<CollectionId>,
    /// Those that go as a whole. Writes to any further collection stay, and so do their transactions.
    pub(crate) leaving: BTreeSet<CollectionId>,
    /// Those whose change log was off for a while, so that their events may not tell what their documents are now.
    pub(crate) unlogged: BTreeSet<CollectionId>,
    /// Further transactions that stay.
    pub(crate) carried: BTreeSet<UnitId>,
    /// Whether a collection cannot come back, or a step has no history.
    pub(crate) is_incomplete: bool,
    /// What statements that are not chosen have removed.
    pub(crate) missing: Missing,
}

/// The parameters of an undo of documents, such as the statements that it takes back.
pub(crate) struct Goal {
    pub(super) chooser: Chooser,
    pub(crate) id: StatementId,
    as_of: Timestamp,
    pub(crate) collections: BTreeSet<CollectionId>,
    /// See [`Terms::unlogged`].
    pub(super) unlogged: BTreeSet<CollectionId>,
    /// No chosen event is older.
    pub(crate) first: Timestamp,
    /// The chosen events.
    pub(crate) counts: Counts,
    /// How much the undo writes at most.
    pub(super) size: Size,
    statement_count: u64,
    /// Whether it is one statement that has read no value.
    pub(super) is_plain: bool,
    is_loop: bool,
    /// Whether only the events can tell if the statements have made different kinds of changes.
    pub(super) has_bulk: bool,
    /// The transactions that have written to a collection that goes as a whole.
    pub(super) leaving_units: BTreeSet<UnitId>,
    /// What is known before the first document.
    pub(super) rulings: Rulings,
}

impl Goal {
    pub(crate) fn new(chooser: Chooser, survey: &Survey, command: &UndoCommand, terms: Terms) -> Goal {
        let Terms { id, as_of, written: mut collections, leaving, unlogged, carried, is_incomplete, missing } =
            terms;
        collections.retain(|id| survey.collections.contains_key(id));
        let (mut counts, mut document_bytes) = (Counts::default(), 0);
        for touched in collections.iter().filter_map(|id| survey.collections.get(id)) {
            counts.inserted += touched.counts.inserted;
            counts.updated += touched.counts.updated;
            counts.deleted += touched.counts.deleted;
            document_bytes += touched.bytes;
        }
        let UndoCommand { is_forced, removes_anyway, .. } = *command;
        let mut rulings =
            Rulings { is_forced, removes_anyway, stranded: missing.values, ..Rulings::default() };
        rulings.may_move = survey.may_copy && survey.shapes.len() > 1;
        rulings.counters.clone_from(&survey.counters);
        rulings.filters.clone_from(&survey.filters);
        rulings.authors.clone_from(&survey.authors);
        rulings.doubtful_until = survey.lost_until().filter(|_| command.is_partial);
        rulings.withholds = is_incomplete && !removes_anyway || missing.cause.is_some();
        rulings.stranded.is_anything |= is_incomplete && !removes_anyway;
        rulings.staying.extend(carried.into_iter().map(|unit| (unit, TRANSACTION)));
        let mut leaving_units = BTreeSet::new();
        for (collection, unit) in
            survey.units.iter().filter(|(collection, _)| !collections.contains(collection))
        {
            match leaving.contains(collection) {
                true => _ = leaving_units.insert(*unit),
                false => _ = rulings.staying.insert(*unit, TRANSACTION),
            }
        }
        Goal {
            chooser,
            unlogged,
            id,
            as_of,
            collections,
            first: survey.first.unwrap_or(as_of),
            counts,
            size: Size { documents: counts.total(), document_bytes, bytes: 0 },
            statement_count: survey.tallies.count,
            is_plain: survey.tallies.count == 1 && !survey.may_read,
            is_loop: survey.is_loop,
            has_bulk: survey.has_bulk && survey.may_copy,
            leaving_units,
            rulings,
        }
    }

    /// Whether the statements have overwritten or deleted anything.
    pub(super) fn restores(&self) -> bool {
        self.counts.updated + self.counts.deleted > 0
    }

    /// Whether they may have copied a value to another document, and removed the original.
    pub(super) fn may_have_copied(&self) -> bool {
        let Counts { inserted, updated, deleted } = self.counts;
        // One bulk write can have many different updates.
        let may_differ = self.statement_count > 1 || (2..=WRITE_BATCH_MAX as u64).contains(&updated);
        self.restores() && inserted > 0 || updated > 0 && (deleted > 0 || may_differ)
    }

    pub(super) fn source(&self, past: &PastEvent) -> Source {
        let unit = UnitId::of(&past.logged);
        let role = match () {
            () if self.chooser.has(past) => Role::Chosen,
            () if past.logged.position.time > self.as_of => Role::Unseen,
            () if self.rulings.is_forced && unit.is_none() => Role::Overruled,
            () => Role::Other,
        };
        let origin = match past.logged.event.stamp.as_ref().filter(|_| role != Role::Chosen) {
            Some(stamp) if stamp.statement == self.id => Origin::EarlierRun,
            Some(stamp) if stamp.author.is_undo() => Origin::OtherUndo,
            _ => Origin::Client,
        };
        Source {
            role,
            origin,
            unit,
            time: past.logged.statement_time(),
            reads: Reads::of(&past.logged, self.is_loop),
        }
    }
}
