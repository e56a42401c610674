//! What an undo has done, or would do: its counts, a few examples, and its conflicts.
//!
//! Always holds: every conflict is counted, and those in the client's range are listed as far as a reply has room.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use base::{CollectionId, Namespace, Stamp, Timestamp};
use bson::{Bson, Document, doc};
use document::DocBuf;
use document::edit::{Edit, EditKind};

use crate::shown::{Dates, LISTED_BYTES_MAX, long};
use crate::steps::forecast::Forecast;
use crate::steps::step::{Remedy, Step, id_of};

const EXAMPLES_MAX: usize = 5;
/// Most fields of an example.
const FIELDS_MAX: usize = 10;
/// An example leaves larger values out.
const VALUE_BYTES_MAX: usize = 4 * 1024;

/// The reason of a change that stays with the rest of its transaction.
pub(crate) const TRANSACTION: &str = "transaction";
/// The reason of something that is not removed, because something else cannot come back.
pub(crate) const WITHHELD: &str = "withheld";
/// The message of a conflict with a write that has changed nothing.
pub(crate) const REWRITTEN: &str = "That statement has made the same change again";

/// Why something cannot be taken back as it is.
#[derive(Clone, Debug)]
pub(crate) struct Conflict {
    /// Its name in the manual.
    pub(crate) reason: &'static str,
    /// `None` for the whole document.
    pub(crate) field: Option<String>,
    /// The statement that is in the way, with its time.
    pub(crate) by: Option<(Stamp, Timestamp)>,
    /// Whether it is taken back all the same.
    pub(crate) is_overwritten: bool,
    /// The error of a write.
    pub(crate) message: Option<String>,
}

impl Conflict {
    pub(crate) fn new(reason: &'static str) -> Conflict {
        Conflict { reason, field: None, by: None, is_overwritten: false, message: None }
    }
}

/// Collects the results of an undo for its reply.
#[derive(Clone)]
pub(crate) struct Report {
    dates: Dates,
    /// The names that the collections have when the undo writes to them.
    pub(crate) names: BTreeMap<CollectionId, Namespace>,
    /// The names that collections and views get or lose.
    pub(crate) renamed: BTreeSet<Namespace>,
    /// Whether an earlier run has brought a collection or a view back.
    pub(crate) has_earlier_collections: bool,
    /// The documents that a merge has copied.
    pub(crate) merged: u64,
    pub(crate) forecast: Forecast,
    /// The collections in which a chosen write stays.
    pub(crate) conflicting: BTreeSet<CollectionId>,
    /// What happens to collections and views.
    pub(crate) restored: Vec<Document>,
    reverted: u64,
    reinserted: u64,
    removed: u64,
    /// The documents that an earlier run has done.
    pub(crate) already_undone: u64,
    /// Those that a preview could not try against unique indexes and validators.
    pub(crate) unchecked: u64,
    /// Whether something cannot come back, so that nothing is removed.
    pub(crate) withholds: bool,
    pub(crate) withheld: u64,
    /// A sentence about each part of the statements that has no history, or cannot be undone.
    pub(crate) left_out: Vec<String>,
    examples: Vec<Document>,
    conflict_count: u64,
    overwritten: u64,
    listed: Range<u64>,
    conflicts: Vec<Document>,
    conflict_bytes: usize,
}

impl Report {
    pub(crate) fn new(listed: Range<u64>, dates: Dates) -> Report {
        Report {
            dates,
            names: BTreeMap::new(),
            restored: Vec::new(),
            renamed: BTreeSet::new(),
            has_earlier_collections: false,
            merged: 0,
            forecast: Forecast::default(),
            conflicting: BTreeSet::new(),
            reverted: 0,
            reinserted: 0,
            removed: 0,
            already_undone: 0,
            unchecked: 0,
            withholds: false,
            withheld: 0,
            left_out: Vec::new(),
            examples: Vec::new(),
            conflict_count: 0,
            overwritten: 0,
            listed,
            conflicts: Vec::new(),
            conflict_bytes: 0,
        }
    }

    fn place(name: Option<&Namespace>, key: Option<&DocBuf>) -> Document {
        let mut place = doc! { "collection": name.map(Namespace::full_name) };
        place.extend(key.map(|key| ("id".to_owned(), id_of(key))));
        place
    }

    /// Counts a step that was written, or would be.
    pub(crate) fn add_done(&mut self, step: &Step) {
        let (action, count) = match step.remedy {
            Remedy::Revert(_) => ("revert", &mut self.reverted),
            Remedy::Insert(_) => ("reinsert", &mut self.reinserted),
            Remedy::Remove(_) => ("remove", &mut self.removed),
        };
        *count += 1;
        self.forecast.add(step);
        // Each kind of step has an example.
        if *count > 1 && self.examples.len() >= EXAMPLES_MAX {
            return;
        }
        let mut example = Report::place(self.names.get(&step.collection), Some(&step.key));
        example.insert("action", action);
        match &step.remedy {
            Remedy::Revert(edits) => {
                example.insert("fields", Vec::from_iter(edits.iter().filter_map(describe).take(FIELDS_MAX)));
            }
            Remedy::Insert(document) | Remedy::Remove(document)
                if document.bytes().len() <= VALUE_BYTES_MAX =>
            {
                example.insert("document", document.to_document());
            }
            _ => {}
        }
        self.examples.push(example);
    }

    /// Adds a conflict about a document, or about a whole collection.
    pub(crate) fn add_conflict(
        &mut self,
        collection: CollectionId,
        key: Option<&DocBuf>,
        conflict: Conflict,
    ) {
        self.conflicting.extend((!conflict.is_overwritten).then_some(collection));
        self.add_conflict_in(self.names.get(&collection).cloned().as_ref(), key, conflict);
    }

    /// The same by the collection's name, which is `None` if the client may not see it.
    pub(crate) fn add_conflict_in(
        &mut self,
        name: Option<&Namespace>,
        key: Option<&DocBuf>,
        conflict: Conflict,
    ) {
        let is_listed = self.listed.contains(&self.conflict_count) && self.conflict_bytes < LISTED_BYTES_MAX;
        self.conflict_count += 1;
        self.overwritten += u64::from(conflict.is_overwritten);
        self.withheld += u64::from(conflict.reason == WITHHELD);
        if !is_listed {
            return;
        }
        let cut = |mut text: String| {
            text.truncate(text.floor_char_boundary(VALUE_BYTES_MAX));
            Bson::String(text)
        };
        let mut described = Report::place(name, key);
        described.extend(conflict.field.map(|field| ("field".to_owned(), cut(field))));
        described.extend(doc! { "reason": conflict.reason, "overwritten": conflict.is_overwritten });
        described.extend(
            conflict.by.map(|(stamp, time)| ("by".to_owned(), self.dates.statement(&stamp, time).into())),
        );
        described.extend(conflict.message.map(|message| ("message".to_owned(), cut(message))));
        self.conflict_bytes += DocBuf::encode(&described).map_or(0, |encoded| encoded.bytes().len() + 8);
        self.conflicts.push(described);
    }

    /// How much of the statements is taken back afterwards, earlier runs included.
    fn outcome(&self) -> &'static str {
        let documents = self.reverted + self.reinserted + self.removed + self.already_undone;
        match () {
            () if self.conflict_count == self.overwritten && self.left_out.is_empty() => "all",
            () if documents > 0 || !self.restored.is_empty() || self.has_earlier_collections => "part",
            () => "nothing",
        }
    }

    pub(crate) fn into_document(self, has_statements: bool) -> Document {
        let namespaces =
            BTreeSet::from_iter(self.names.values().chain(&self.renamed).map(Namespace::full_name));
        doc! {
            "outcome": if has_statements { self.outcome() } else { "nothing" },
            "namespaces": Vec::from_iter(namespaces),
            "leftOut": self.left_out,
            "collections": self.restored,
            "reverted": long(self.reverted),
            "reinserted": long(self.reinserted),
            "removed": long(self.removed),
            "merged": long(self.merged),
            "alreadyUndone": long(self.already_undone),
            "unchecked": long(self.unchecked),
            "examples": self.examples,
            "conflictCount": long(self.conflict_count),
            "overwritten": long(self.overwritten),
            "withheld": long(self.withheld),
            "conflicts": self.conflicts,
        }
    }
}

/// A field with what it has `now`, and what it gets `back`. A side on which it does not exist is absent.
fn describe(edit: &Edit) -> Option<Document> {
    let mut described = doc! { "field": Some(edit.field()).filter(|field| field.len() <= VALUE_BYTES_MAX)? };
    let (now, back) = match &edit.kind {
        EditKind::Moved(_) => return None,
        EditKind::Added(now) if edit.size_bytes() <= VALUE_BYTES_MAX => (Some(now), None),
        EditKind::Set(back, now) if edit.size_bytes() <= VALUE_BYTES_MAX => (Some(now), Some(back)),
        EditKind::Removed(back, _) if edit.size_bytes() <= VALUE_BYTES_MAX => (None, Some(back)),
        _ => {
            described.insert("omitted", true);
            (None, None)
        }
    };
    for (name, held) in [("now", now), ("back", back)] {
        described.extend(
            held.and_then(|held| held.as_raw().get("")).map(|value| (name.to_owned(), value.to_bson())),
        );
    }
    Some(described)
}
