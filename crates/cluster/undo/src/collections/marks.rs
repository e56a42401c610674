//! Describes the journal to clients: the `definitions` of `psdbHistory`, and the steps of a period that an undo cannot take back.
//!
//! Always holds: a description has only names that the client may see.

use std::collections::BTreeSet;

use base::{CollectionId, Namespace, Result, Stamp, Timestamp};
use bson::{Document, doc};
use cluster::command::Scope;
use query::change_log::Selection;

use super::journal::{Alteration, Entry, Journal, Move, Object};
use super::trace::{Trace, traces};
use crate::history::History;
use crate::shown::Dates;
use crate::sight::Sight;
use crate::survey::Chooser;

/// Most rows of `definitions`.
const ROWS_MAX: usize = 1_000;

/// Sentences about what an undo leaves as it is.
#[derive(Default)]
pub(crate) struct Marks {
    /// Conversions for which the undo fails unless it is partial.
    pub(crate) refused: Vec<String>,
    /// Statements of which only a part has a history. The undo fails for them too.
    pub(crate) missing: Vec<String>,
    /// Steps without history, which may have destroyed the only other copy of something.
    pub(crate) unknown: Vec<String>,
    /// Changes that have destroyed no documents.
    pub(crate) notes: Vec<String>,
}

pub(super) fn not_kept(name: &Namespace) -> String {
    format!("{name} was dropped or replaced, and was not kept or is no longer kept")
}

impl Journal {
    /// The statements whose moves or conversions are chosen. One that has only dropped what is not kept comes with a sentence about that.
    pub(crate) fn statements(&self, chooser: &Chooser) -> Vec<(Stamp, Option<String>)> {
        let mut statements = Vec::new();
        for entry in &self.entries {
            let Some(stamp) = entry.stamp.as_ref().filter(|stamp| chooser.has_statement(stamp, stamp.began))
            else {
                continue;
            };
            let moves =
                Vec::from_iter(entry.moves.iter().filter(|moved| moved.is_chosen && !moved.is_creation));
            if !moves.is_empty() || entry.alterations.iter().any(|(_, name, _)| chooser.sight.sees(name)) {
                let is_lost = moves.iter().all(|moved| moved.to.is_none() && !self.exists(moved.object));
                let name = moves
                    .iter()
                    .flat_map(|moved| moved.names())
                    .find(|name| is_lost && chooser.sight.may_see(name));
                statements.push((stamp.clone(), name.map(not_kept)));
            }
        }
        statements
    }

    /// The collections that are `leaving` are no loss.
    pub(super) fn marks(&self, chooser: &Chooser, leaving: &BTreeSet<CollectionId>) -> Marks {
        let (Chooser { sight, selection, .. }, mut marks) = (chooser, Marks::default());
        for entry in &self.entries {
            let is_selected =
                entry.stamp.as_ref().is_some_and(|stamp| chooser.has_statement(stamp, stamp.began));
            let is_implied = entry.may_be_in(selection);
            for (id, name, alteration) in entry.alterations.iter().filter(|(_, name, _)| sight.sees(name)) {
                let is_gone = id.is_some_and(|id| leaving.contains(&id));
                match alteration {
                    Alteration::Unlogged if selection.ids.is_empty() && entry.time >= selection.since => {
                        marks.unknown.push(format!("{name} had no change log, so its writes have no history"))
                    }
                    _ if is_gone || !is_selected && !is_implied => {}
                    Alteration::Unlogged => {}
                    Alteration::Capped => {
                        // Without a stamp, it may be the work of somebody else.
                        let list = if is_selected { &mut marks.refused } else { &mut marks.unknown };
                        list.push(format!("{name} was converted to a capped collection, and its former documents were not kept"));
                    }
                    Alteration::IndexDropped(index) => marks.notes.push(format!(
                        "the index {index} of {name} was dropped in this period, which no undo takes back"
                    )),
                    Alteration::Options => marks.notes.push(format!(
                        "the options of {name} were changed in this period, which no undo takes back"
                    )),
                    Alteration::View => marks.notes.push(format!(
                        "the view {name} was changed or dropped in this period, without a history"
                    )),
                }
            }
            for moved in
                entry.moves.iter().filter(|moved| is_implied && moved.is_seen(sight) && moved.from.is_some())
            {
                let what = if moved.to.is_some() { "part of a rename" } else { "dropped" };
                let name = moved.names().find(|name| sight.sees(name));
                marks
                    .unknown
                    .extend(name.map(|name| format!("{name} was {what} while that left no history")));
            }
            if !matches!(sight.scope, Scope::Collection(_)) {
                marks.missing.extend(self.lacking(entry, leaving));
                let is_hidden = |moved: &Move| {
                    !moved.is_chosen && moved.names().all(|name| !name.is_temporary() && !sight.may_see(name))
                };
                if entry.moves.iter().any(|moved| moved.is_chosen) && entry.moves.iter().any(is_hidden) {
                    marks.unknown.push(
                        "a chosen statement has also dropped a collection or a view that you may not see"
                            .to_owned(),
                    );
                }
            }
        }
        marks
    }

    /// The collections that chosen statements have created, and that others have put in the place of another one. Such a copy is in use now.
    pub(super) fn replacements(&self) -> Vec<(CollectionId, Namespace)> {
        let replaced = |(object, trace): (Object, Trace)| {
            let is_diverted = trace.is_created_by_chosen && trace.diverted.is_some();
            let ((created, _), name) = trace.creation.zip(trace.now).filter(|_| is_diverted)?;
            let mut later =
                self.entries.iter().filter(|entry| entry.time >= created).flat_map(|entry| &entry.moves);
            later.find(|moved| {
                moved.object != object && !moved.is_chosen && moved.from.as_ref() == Some(&name)
            })?;
            Some((object.collection()?, name))
        };
        traces(&self.entries).into_iter().filter_map(replaced).collect()
    }

    /// A sentence if the entry has dropped more collections than are kept.
    fn lacking(&self, entry: &Entry, leaving: &BTreeSet<CollectionId>) -> Option<String> {
        let dropped = Vec::from_iter(
            entry.moves.iter().filter(|moved| moved.to.is_none() && moved.object.collection().is_some()),
        );
        dropped.iter().find(|moved| moved.is_chosen && self.exists(moved.object))?;
        let is_fine = |object: Object| {
            self.exists(object) || object.collection().is_some_and(|id| leaving.contains(&id))
        };
        let count =
            entry.together.saturating_sub(dropped.iter().filter(|moved| is_fine(moved.object)).count());
        let statement = entry.stamp.as_ref().filter(|_| count > 0)?.statement;
        Some(format!(
            "{statement} has also dropped collections that were too young to be kept, or are no longer kept: {count}"
        ))
    }

    /// The row of a move, unless it is a kept drop, or a part of another row.
    fn row(&self, entry: &Entry, moved: &Move, sight: &Sight) -> Option<Document> {
        let exists = self.exists(moved.object);
        let action = match (moved.object, &moved.from, &moved.to) {
            (Object::View(_), Some(_), _) if !exists || self.kept_views.contains_key(&moved.object) => {
                "dropView"
            }
            (_, Some(_), Some(_)) => "rename",
            (_, Some(_), None) if entry.is_conversion => "convertToCapped",
            (_, Some(_), None) if !exists => "drop",
            (_, None, Some(_)) if entry.is_undo() => "restore",
            (_, None, Some(_)) if entry.moves.len() == 1 && entry.stamp.is_some() => "create",
            _ => return None,
        };
        let mut names = moved.names().filter(|name| sight.may_see(name)).map(Namespace::full_name);
        let mut row = doc! { "action": action, "collection": names.next()? };
        row.extend(names.next().map(|to| ("to".to_owned(), to.into())));
        row.insert("undoable", exists && entry.stamp.is_some());
        Some(row)
    }
}

impl History {
    /// The `definitions` of `psdbHistory`, newest first.
    pub(crate) async fn list_definitions(
        &self,
        sight: &Sight,
        selection: &Selection,
    ) -> Result<Vec<Document>> {
        let (journal, dates, mut rows) = (
            Journal::read(&self.changes, sight, selection.since).await?,
            Dates::of(&self.cluster),
            Vec::new(),
        );
        for entry in journal.entries.iter().rev() {
            let statement = match &entry.stamp {
                _ if rows.len() >= ROWS_MAX => break,
                Some(stamp) if selection.has(stamp, stamp.began) => dates.statement(stamp, stamp.began),
                _ if entry.may_be_in(selection) => unknown_statement(dates, entry.time),
                _ => continue,
            };
            let moves = entry
                .moves
                .iter()
                .filter(|moved| moved.is_seen(sight))
                .filter_map(|moved| journal.row(entry, moved, sight));
            let capped = entry
                .alterations
                .iter()
                .filter(|(_, name, what)| *what == Alteration::Capped && sight.sees(name));
            let capped = capped.map(|(_, name, _)| doc! { "action": "convertToCapped", "collection": name.full_name(), "undoable": false });
            let own = moves.chain(capped).take(ROWS_MAX - rows.len());
            rows.extend(own.map(|row| Document::from_iter(statement.clone().into_iter().chain(row))));
        }
        Ok(rows)
    }
}

fn unknown_statement(dates: Dates, time: Timestamp) -> Document {
    doc! { "statement": "", "time": dates.date(time), "user": "", "application": "", "shape": "" }
}
