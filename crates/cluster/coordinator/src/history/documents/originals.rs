//! Recognises an inserted document as the last copy of one that a statement outside the undo has deleted from another collection.
//!
//! Always holds: it reads only collections that the client may see, in the undo's scope or in the databases that the undo writes to.

use std::collections::BTreeSet;

use base::{CollectionId, Result, Timestamp};
use cluster::OperationContext;
use document::DocBuf;
use query::change_log::{Change, Event, HistoryRead, Selection};

use super::entry::{Entry, Origin, Role, Source};
use super::goal::Goal;
use super::rulings::Refusal;
use super::values::{are_twins, has_most_of, rare_values};
use crate::changes::Watched;
use crate::history::History;
use crate::history::report::WITHHELD;
use crate::history::shown::events_from;

impl History {
    /// The collections besides those of a goal from which other statements have deleted documents.
    pub(super) async fn places_of_originals(
        &self,
        cx: &OperationContext,
        goal: &Goal,
        now: Timestamp,
    ) -> Result<BTreeSet<CollectionId>> {
        let (catalog, mut places) = (self.cluster.catalog.copy(), BTreeSet::new());
        if goal.filled.is_empty() {
            return Ok(places);
        }
        let filled = goal.filled.iter().filter_map(|id| catalog.collection(*id));
        let databases = BTreeSet::from_iter(filled.map(|record| record.namespace.database.clone()));
        let (sight, known) = (goal.chooser.sight.clone(), goal.collections.clone());
        let is_wanted = move |Watched { id, namespace: name, .. }: &Watched| {
            !known.contains(id)
                && (sight.sees(name) || databases.contains(&name.database) && sight.may_see(name))
        };
        let all = Selection { ids: Vec::new(), user: None, application: None, since: goal.first, until: now };
        let mut reader =
            self.changes.read_past((events_from(goal.first), now), HistoryRead::Outlines(all), is_wanted);
        while let Some(events) = reader.next(cx).await? {
            let deletes = events.iter().filter(|past| past.logged.event.change == Change::Delete);
            places.extend(
                deletes
                    .filter(|past| counts(goal, goal.source(past), &past.logged.event))
                    .map(|past| past.collection.id),
            );
        }
        Ok(places)
    }
}

/// Whether an event matters to the documents with its `_id` in other collections.
pub(super) fn counts(goal: &Goal, Source { role, .. }: Source, event: &Event) -> bool {
    let is_accepted = role == Role::Chosen || goal.rulings.removes_anyway && role != Role::Unseen;
    !is_accepted && matches!(event.change, Change::Insert(_) | Change::Delete)
}

/// How the twins of an inserted document in other collections have changed since.
#[derive(Default)]
pub(super) struct Twins {
    all: Tally,
    /// Those with most of the document's values. A stub is a twin, but cannot take the place of one of these.
    whole: Tally,
}

#[derive(Default)]
struct Tally {
    added: i64,
    /// Those that undos have brought back. Any other twin that an undo removes was itself only a copy.
    restored: u64,
}

impl Twins {
    pub(super) fn add(&mut self, document: &DocBuf, entry: &Entry) {
        let values = rare_values(document);
        self.all.add(entry, |other| are_twins(&rare_values(other), &values));
        self.whole.add(entry, |other| has_most_of(&rare_values(other), &values));
    }

    pub(super) fn is_one_lost(&self) -> bool {
        self.all.added < 0 || self.whole.added < 0
    }
}

impl Tally {
    fn add(&mut self, Entry { source, event }: &Entry, is_twin: impl Fn(&DocBuf) -> bool) {
        let by_undo = u64::from(source.origin != Origin::Client);
        match (&event.change, event.old()) {
            (Change::Insert(new), _) if is_twin(new) => {
                (self.added, self.restored) = (self.added + 1, self.restored + by_undo)
            }
            (Change::Delete, Some(old)) if self.restored >= by_undo && is_twin(old) => {
                (self.added, self.restored) = (self.added - 1, self.restored - by_undo);
            }
            _ => {}
        }
    }
}

pub(super) fn last_copy() -> Refusal {
    let message =
        "a later statement has deleted its original from another collection. Choose that statement too";
    Refusal { reason: WITHHELD, message: message.into() }
}
