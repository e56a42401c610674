//! Finds the data that the chosen statements may have read, and that others have destroyed (`docs/decisions/144-an-undo-destroys-nothing.md`).
//!
//! The history does not say what a statement has read. So any such loss may be the other half of a move, and what the statements have
//! written may be the last copy. A loss does not count if its values are back, or were written by the statements or after them.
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
use crate::changes::{PastEvent, Watched};
use crate::history::History;
use crate::history::survey::{Chooser, undo_of};

/// Most entries in each set of a search.
const REMEMBERED_MAX: usize = 200_000;
/// About the memory of each.
const REMEMBERED_BYTES: usize = 160;
/// Paths that agree in so many bytes count as one.
const PATH_BYTES_MAX: usize = 64;

/// Where and when a loss is near the chosen statements.
pub(in crate::history) struct Vicinity {
    /// The id of the undo.
    pub(in crate::history) undo: StatementId,
    /// The users and applications of the statements. Their removals count from `since` on.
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
            () if is_undo(past) || self.leaving.contains(&collection.id) => None,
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

/// A collection, and the hash of an `_id`.
type Place = (CollectionId, u64);

#[derive(Clone)]
struct Loss {
    collection: Arc<Watched>,
    statement: Option<StatementId>,
    weight: Weight,
    is_removal: bool,
    is_back: bool,
}

/// Values that were written, each with the beginning of its path. `None` stands for an inserted document.
#[derive(Default)]
struct Written(BTreeSet<(Place, Option<Scalar>, String)>);

impl Written {
    fn add(&mut self, place: Place, acts: &[Act], change: &Balance) {
        for (act, path) in acts.iter().filter_map(|act| Some((act, act.path()?))) {
            let path = path.split_at(path.floor_char_boundary(PATH_BYTES_MAX)).0;
            match act {
                _ if self.0.len() >= REMEMBERED_MAX => {}
                Act::Insert(_) => _ = self.0.insert((place, None, String::new())),
                _ => {
                    let own = Balance::of([act]);
                    let gained = own.gained().filter(|scalar| change.has_gained(*scalar));
                    self.0.extend(gained.map(|scalar| (place, Some(scalar), path.to_owned())));
                }
            }
        }
    }

    /// The same value at another path of the document may be the original of the written one.
    fn has(&self, place: Place, value: Option<Scalar>, path: &str) -> bool {
        let own = self.0.range((place, value, String::new())..);
        own.take_while(|(at, known, _)| (*at, *known) == (place, value))
            .any(|(.., known)| known.starts_with(path) || path.starts_with(known))
    }
}

#[derive(Default)]
struct Search {
    /// By the chosen statements.
    written: Written,
    /// By other statements after the last chosen write.
    newer: Written,
    /// How many documents have got each value from the chosen statements.
    copies: BTreeMap<Scalar, usize>,
    lost: BTreeMap<Place, BTreeMap<Scalar, Loss>>,
    lost_count: usize,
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
            let Search { written, newer, copies, lost_count, .. } = &search;
            memory.set(REMEMBERED_BYTES * (written.0.len() + newer.0.len() + copies.len() + lost_count))?;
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
        if !is_undo(past) && chooser.has(past) {
            self.written.add(place, &acts, &change);
            self.newer.0.clear();
            let has_room = self.copies.len() < REMEMBERED_MAX;
            for scalar in change.gained().filter(|scalar| has_room && !scalar.is_common) {
                *self.copies.entry(scalar).or_default() += 1;
            }
            return;
        }
        let is_new =
            |value, path: &str| self.written.has(place, value, path) || self.newer.has(place, value, path);
        let mut found = Vec::new();
        for act in acts.iter().filter(|_| !is_insert && !is_new(None, "")) {
            let is_removal = Balance::is_removal(act);
            let Some(weight) = vicinity.weight(past, is_removal) else { continue };
            let loss =
                Loss { collection: Arc::clone(collection), statement, weight, is_removal, is_back: false };
            // The lighter losses leave room for the heavier ones, whose values matter more.
            let room = match weight {
                Weight::IfText => REMEMBERED_MAX / 4,
                Weight::IfCopied | Weight::Source => REMEMBERED_MAX / 2,
                Weight::Own => REMEMBERED_MAX,
            };
            let is_full = self.lost_count >= room;
            if act.lacks_past() {
                found.push((None, loss));
                continue;
            }
            for scalar in Balance::of([act]).lost().filter(|scalar| is_removal || !scalar.is_common) {
                let may_count = weight > Weight::IfCopied
                    || logged.position.time < vicinity.last && (weight > Weight::IfText || !scalar.is_number)
                    || self.is_copied(vicinity, (place, scalar), &loss);
                if may_count
                    && change.has_lost(scalar)
                    && !is_new(Some(scalar), act.path().unwrap_or_default())
                {
                    found.push(((!is_full).then_some(scalar), loss.clone()));
                }
            }
        }
        for (scalar, loss) in found {
            match scalar {
                Some(scalar) => {
                    let known = self.lost.entry(place).or_default().insert(scalar, loss);
                    self.lost_count += usize::from(known.is_none());
                }
                None => {
                    self.unknown = self.unknown.take().into_iter().chain([loss]).max_by_key(|own| own.weight)
                }
            }
        }
        let is_foreign_overwrite =
            !is_undo(past) && !vicinity.has_author(stamp) && !acts.iter().any(Balance::is_removal);
        for (scalar, earlier) in self.lost.get_mut(&place).into_iter().flatten() {
            // A value that was back weighs only as much as its second loss.
            if earlier.is_back && is_foreign_overwrite && change.has_lost(*scalar) {
                (earlier.weight, earlier.is_removal) = (earlier.weight.min(Weight::IfCopied), false);
            }
            // An undo that removes a newer copy leaves the original.
            let loses_original = |act: &Act| {
                Balance::of([act]).has_lost(*scalar)
                    && !self.newer.has(place, Some(*scalar), act.path().unwrap_or_default())
            };
            let is_lost = change.has_lost(*scalar)
                && (!is_undo(past) || acts.iter().any(|act| act.is_whole() || loses_original(act)));
            earlier.is_back = change.has_gained(*scalar) || earlier.is_back && !is_lost;
        }
        if is_undo(past) {
            return;
        }
        // An update that moves its document to another shard deletes and inserts it.
        let is_old = is_insert && self.lost.contains_key(&place);
        if event.change == Change::Delete {
            self.written.0.remove(&(place, None, String::new()));
        } else if logged.position.time > vicinity.last && !is_old && vicinity.weight(past, true).is_some() {
            self.newer.add(place, &acts, &change);
        }
    }

    /// Whether the statements have written a lost value elsewhere. A constant such as a status agrees by chance.
    fn is_copied(&self, vicinity: &Vicinity, (place, scalar): (Place, Scalar), loss: &Loss) -> bool {
        let Some(count) = self.copies.get(&scalar) else { return false };
        let is_elsewhere = loss.is_removal && !vicinity.written.contains(&place.0);
        !self.written.has(place, Some(scalar), "")
            && match scalar.is_number {
                true => *count <= COPIES_MAX && loss.weight > Weight::IfText,
                false => *count <= COPIES_MAX || is_elsewhere,
            }
    }
}
