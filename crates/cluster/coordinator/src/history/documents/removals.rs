//! Finds the deletes and unsets near the chosen statements that are not chosen (`docs/decisions/144-an-undo-destroys-nothing.md`).
//!
//! The history does not say what a statement has read. So any such removal may be the other half of a move, and what the statements have
//! written may be the last copy. A removal does not count if its values are back, or if the chosen statements had written them.
//!
//! Always holds: it changes nothing, and its memory is bounded. What it has no room for counts as missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{CollectionId, Result, Stamp, StatementId, Timestamp};
use cluster::OperationContext;
use query::change_log::{Change, Event, HistoryRead, Selection};

use super::entry::Act;
use super::stranded::{COPIES_MAX, Stranded};
use super::values::{Balance, Scalar};
use crate::changes::{PastEvent, Watched};
use crate::history::History;
use crate::history::survey::{Chooser, undo_of};

/// Most removed values, and most values and documents of the chosen statements, that a search remembers.
const REMEMBERED_MAX: usize = 200_000;
/// About the memory of each.
const REMEMBERED_BYTES: usize = 96;

/// Where and when a removal is near the chosen statements.
pub(in crate::history) struct Vicinity {
    /// The id of the undo.
    pub(in crate::history) undo: StatementId,
    /// The users and applications of the statements. Their removals count in all databases, from `since` on.
    pub(in crate::history) authors: BTreeSet<(String, String)>,
    pub(in crate::history) since: Timestamp,
    /// The databases of the statements. Some removals of other authors count there, from the `first` statement on.
    pub(in crate::history) databases: BTreeSet<String>,
    pub(in crate::history) first: Timestamp,
    /// The collections into which the statements have inserted. Anybody's delete of one of these `_id`s counts in all
    /// databases, and an unset under such an `_id` counts in `databases`.
    pub(in crate::history) filled: BTreeSet<CollectionId>,
    /// Whether the undo removes a collection, whose `_id`s have no events. Then anybody's delete counts.
    pub(in crate::history) removes_collection: bool,
    /// The collections that go as a whole.
    pub(in crate::history) leaving: BTreeSet<CollectionId>,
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
}

/// What is gone near the chosen statements.
#[derive(Clone, Default)]
pub(in crate::history) struct Missing {
    /// A sentence about one removal. `None` if nothing is missing.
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

/// A collection, and the hash of an `_id`.
type Place = (CollectionId, u64);

#[derive(Clone)]
struct Removal {
    collection: Arc<Watched>,
    statement: Option<StatementId>,
    /// Whether an author of the chosen statements has made it.
    is_own: bool,
    is_back: bool,
}

#[derive(Default)]
struct Search {
    /// The values that the chosen statements have written. `None` stands for an inserted document.
    written: BTreeSet<(Place, Option<Scalar>)>,
    inserted_ids: BTreeSet<u64>,
    /// How many inserted documents have each value. To overwrite the original of such a copy is a removal too.
    copies: BTreeMap<Scalar, usize>,
    removed: BTreeMap<Place, BTreeMap<Scalar, Removal>>,
    removed_count: usize,
    /// A removal whose values are not known.
    unknown: Option<Removal>,
}

impl History {
    /// Adds the deletes and unsets up to `now`, and the losses of the history since the statements.
    pub(in crate::history) async fn find_removals(
        &self,
        cx: &OperationContext,
        (chooser, vicinity): (&Chooser, &Vicinity),
        now: Timestamp,
        missing: &mut Missing,
    ) -> Result<()> {
        // Outlines are cheap, and tell which collections must be read: first those of the authors, then those of anybody.
        let only_author = vicinity.authors.first().filter(|_| vicinity.authors.len() == 1).cloned();
        let (mut suspects, mut losses) = (BTreeSet::new(), BTreeMap::new());
        let has_inserted = !vicinity.filled.is_empty();
        for (since, author, is_anybody) in
            [(vicinity.since, only_author, false), (vicinity.first, None, true)]
        {
            let (user, application) = author.unzip();
            let databases = (is_anybody && !has_inserted).then(|| vicinity.databases.clone());
            let read =
                HistoryRead::Outlines(Selection { user, application, until: now, ..Selection::default() });
            let mut reader =
                self.changes.read_past((since, now), read, move |Watched { namespace, .. }: &Watched| {
                    !namespace.is_temporary()
                        && databases.as_ref().is_none_or(|all| all.contains(&namespace.database))
                });
            while let Some(events) = reader.next(cx).await? {
                for past in &events {
                    let event = &past.logged.event;
                    let is_beside = vicinity.has_database(&past.collection);
                    let may_remove = match event.change {
                        Change::Insert(_) => false,
                        Change::Delete if is_anybody && (has_inserted || vicinity.removes_collection) => true,
                        _ if is_anybody && has_inserted && is_beside => true,
                        _ => vicinity.has_author(event.stamp.as_ref()),
                    };
                    suspects.extend(
                        (may_remove && !is_undo(past) && !chooser.has(past)).then_some(past.collection.id),
                    );
                }
            }
            losses = reader.into_losses().collections;
        }
        let catalog = self.cluster.catalog.copy();
        for (id, (collection, until)) in losses {
            // The expiry of a time series has no stamps.
            let is_series = catalog.collection(id).is_some_and(|record| record.options.time_series.is_some());
            if until >= vicinity.first && !is_series && vicinity.has_database(&collection) {
                let name = chooser.sight.shown(&collection.namespace);
                missing.add(format!("later writes to {name} have no history"), false);
            }
        }
        if suspects.is_empty() {
            return Ok(());
        }
        suspects.extend(&vicinity.filled);
        let mut search = Search::default();
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        let is_suspect = move |own: &Watched| suspects.contains(&own.id);
        let mut reader = self.changes.read_past((vicinity.since, now), HistoryRead::Everything, is_suspect);
        while search.unknown.as_ref().is_none_or(|removal| !removal.is_own)
            && let Some(events) = reader.next(cx).await?
        {
            events.iter().for_each(|past| search.add(chooser, vicinity, past));
            let Search { written, inserted_ids, copies, removed_count, .. } = &search;
            memory.set(
                REMEMBERED_BYTES * (written.len() + inserted_ids.len() + copies.len() + removed_count),
            )?;
        }
        let describe = |Removal { collection, statement, .. }: &Removal| {
            let who = statement
                .map_or_else(|| "a write without a history".to_owned(), |id| format!("the statement {id}"));
            let name = chooser.sight.shown(&collection.namespace);
            format!("{who} has deleted or unset data in {name}, and is not chosen")
        };
        search.unknown.iter().for_each(|removal| missing.add(describe(removal), removal.is_own));
        for (scalar, removal) in search.removed.values().flatten().filter(|(_, removal)| !removal.is_back) {
            if missing.cause.is_none() {
                missing.add(describe(removal), false);
            }
            // The conflicts must not tell the values of a collection that the client may not see.
            match chooser.sight.may_see(&removal.collection.namespace) {
                true if scalar.is_common => {}
                true if removal.is_own => missing.values.add_removed(*scalar),
                _ => missing.values.is_unknown |= removal.is_own,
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
        let (is_undo, is_delete) = (is_undo(past), event.change == Change::Delete);
        if !is_undo && chooser.has(past) {
            return self.add_chosen(place, event);
        }
        // A second run must find what the first has found.
        if statement.is_some_and(|own| [vicinity.undo, undo_of(vicinity.undo)].contains(&own)) {
            return;
        }
        let is_own = vicinity.has_author(stamp);
        let is_beside = vicinity.has_database(collection);
        let is_inserted = self.inserted_ids.contains(&id) || self.inserted_ids.len() >= REMEMBERED_MAX;
        let may_be_original = logged.position.time >= vicinity.first
            && (is_inserted && (is_delete || is_beside)
                || vicinity.removes_collection && is_delete && is_beside);
        let is_near = (is_own || may_be_original) && !is_undo && !vicinity.leaving.contains(&collection.id);
        let is_near = is_near && !self.written.contains(&(place, None));
        if is_delete && !is_undo {
            self.written.remove(&(place, None));
        }
        if !is_near && !self.removed.contains_key(&place) {
            return;
        }
        let acts = Act::all_of(event);
        let removal = Removal { collection: Arc::clone(collection), statement, is_own, is_back: false };
        let is_copied = |scalar: Scalar| self.copies.get(&scalar).is_some_and(|count| *count <= COPIES_MAX);
        let removes =
            |act: &&Act| is_near && (Balance::is_removal(act) || Balance::of([*act]).lost().any(is_copied));
        let (change, removing) = (Balance::of(&acts), Vec::from_iter(acts.iter().filter(removes)));
        if removing.iter().any(|act| act.lacks_past() || self.removed_count >= REMEMBERED_MAX) {
            self.unknown = self.unknown.take().filter(|earlier| earlier.is_own).or(Some(removal));
            return;
        }
        for scalar in Balance::of(removing).lost().filter(|scalar| change.has_lost(*scalar)) {
            if !self.written.contains(&(place, Some(scalar))) {
                self.removed.entry(place).or_default().insert(scalar, removal.clone());
                self.removed_count += 1;
            }
        }
        for (scalar, earlier) in self.removed.get_mut(&place).into_iter().flatten() {
            // The undo of an undo removes the value again.
            earlier.is_back =
                change.has_gained(*scalar) || earlier.is_back && !(is_undo && change.has_lost(*scalar));
        }
    }

    fn add_chosen(&mut self, place: Place, event: &Event) {
        let is_insert = matches!(event.change, Change::Insert(_));
        self.inserted_ids.extend((is_insert && self.inserted_ids.len() < REMEMBERED_MAX).then_some(place.1));
        if self.written.len() >= REMEMBERED_MAX {
            return;
        }
        self.written.extend(is_insert.then_some((place, None)));
        for scalar in Balance::of(&Act::all_of(event)).gained() {
            if !is_insert {
                self.written.insert((place, Some(scalar)));
            } else if scalar.is_telling() && self.copies.len() < REMEMBERED_MAX {
                *self.copies.entry(scalar).or_default() += 1;
            }
        }
    }
}
