//! Finds the data that the chosen statements may have read, and that others have destroyed (`docs/decisions/144-an-undo-destroys-nothing.md`).
//!
//! The history does not say what a statement has read. So any such loss may be the other half of a move, and what the statements have
//! written may be the last copy. A loss does not count while it is undone, or if the value was written by the statements or after them.
//! A client that writes an equal value again does not end a loss: that may be a coincidence, and can be undone itself.
//!
//! Always holds: it changes nothing, and its memory is bounded. What it has no room for counts as missing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use base::{CollectionId, Result, Stamp, StatementId, Timestamp};
use cluster::OperationContext;
use coordinator::changes::{PastEvent, Watched};
use query::change_log::{Change, HistoryRead, Selection};

use super::stranded::{COPIES_MAX, Stranded};
use super::transfers::{Transfers, is_insert};
use crate::history::History;
use crate::steps::entry::Act;
use crate::steps::values::{Balance, Scalar, Slot, by_slot};
use crate::survey::{Chooser, undo_of};

/// Most losses, and most copied values, that a search remembers.
const REMEMBERED_MAX: usize = 200_000;
/// About the memory of each.
const REMEMBERED_BYTES: usize = 160;
/// The same for the slots that were written.
const WRITTEN_MAX: usize = 1_000_000;
const WRITTEN_BYTES: usize = 32;

/// Where and when a loss is near the chosen statements.
pub(crate) struct Vicinity {
    /// The id of the undo.
    pub(crate) undo: StatementId,
    /// The users and applications of the statements. Their removals count from `since` on. Undos have none.
    pub(crate) authors: BTreeSet<(String, String)>,
    pub(crate) since: Timestamp,
    /// The times of the first and the last statement, and the databases of all.
    pub(crate) first: Timestamp,
    pub(crate) last: Timestamp,
    pub(crate) databases: BTreeSet<String>,
    /// Whether one of them is an undo.
    pub(crate) has_undo: bool,
    /// Whether one of them may have copied data from other documents.
    pub(crate) may_copy: bool,
    /// Whether they have updated so few documents that they may have been aimed at certain ones.
    pub(crate) is_small: bool,
    /// Whether they have inserted documents.
    pub(crate) has_inserts: bool,
    /// The collections that they have written to, and those that go as a whole.
    pub(crate) written: BTreeSet<CollectionId>,
    pub(crate) leaving: BTreeSet<CollectionId>,
}

/// How much a loss withholds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Weight {
    /// It counts only if the statements have written the same text.
    IfText,
    /// The same for a text or a number.
    IfCopied,
    /// It may be the source of a new document. Otherwise it counts as one of the above.
    Earlier,
    /// It may be the source of whatever a client has computed.
    Source,
    /// It is a debit, or a removal by an author of the statements.
    Own,
}

impl Vicinity {
    fn has_database(&self, collection: &Watched) -> bool {
        self.databases.contains(&collection.namespace.database)
    }

    /// Whether it is an earlier run of this undo, or the undo of that. A second run must find what the first has found.
    pub(crate) fn is_own_run(&self, stamp: &Stamp) -> bool {
        [self.undo, undo_of(self.undo)].contains(&stamp.statement)
    }

    /// Whether a step counts even if it belongs to a former owner of its database. It stays secret then.
    pub(crate) fn concerns(&self, time: Timestamp, stamp: Option<&Stamp>) -> bool {
        time >= self.first || self.has_author(stamp)
    }

    pub(crate) fn has_author(&self, stamp: Option<&Stamp>) -> bool {
        is_by(&self.authors, stamp)
    }

    /// Whether a write is near enough to be the debit for a chosen credit. If the statements may copy, any later overwrite counts anyway.
    fn may_debit(&self, past: &PastEvent) -> bool {
        let is_for_anybody =
            if self.may_copy { past.logged.position.time < self.first } else { self.is_small };
        let is_near = is_for_anybody && self.has_database(&past.collection) && !self.authors.is_empty()
            || self.has_author(past.logged.event.stamp.as_ref());
        is_near && !self.leaving.contains(&past.collection.id) && !is_undo(past) && !is_insert(past)
    }

    /// The weight of what an event has removed or overwritten.
    fn weight(
        &self,
        past @ PastEvent { collection, logged }: &PastEvent,
        is_removal: bool,
    ) -> Option<Weight> {
        let is_own = self.has_author(logged.event.stamp.as_ref());
        let is_later = logged.position.time >= self.first;
        let is_beside = self.has_database(collection);
        // Clients, and other undos, may have relied on what a chosen undo has brought back.
        let least = match (self.has_undo, is_undo(past)) {
            (true, true) => Some(Weight::Own),
            (true, false) | (false, true) => Some(Weight::IfCopied),
            (false, false) => None,
        };
        let of_client = match () {
            () if self.authors.is_empty() || is_undo(past) => None,
            () if is_own && is_removal => Some(Weight::Own),
            () if !self.may_copy && is_own => is_later.then_some(Weight::IfCopied),
            () if !self.may_copy => is_later.then_some(Weight::IfText),
            () if is_later => Some(Weight::Source),
            () if self.has_inserts => (is_own || is_beside).then_some(Weight::Earlier),
            () => (is_own || is_beside).then_some(Weight::IfCopied),
        };
        of_client.max(least.filter(|_| is_later)).filter(|_| !self.leaving.contains(&collection.id))
    }
}

/// What is gone near the chosen statements.
#[derive(Clone, Default)]
pub(crate) struct Missing {
    /// A sentence about one loss. `None` if nothing is missing.
    pub(crate) cause: Option<String>,
    pub(super) values: Stranded,
}

impl Missing {
    /// Adds a removal whose values are not known. If it `is_own`, any value that the statements have written may be one of them.
    pub(crate) fn add(&mut self, cause: String, is_own: bool) {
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
    place: Place,
    statement: Option<StatementId>,
    time: Timestamp,
    weight: Weight,
    is_removal: bool,
    is_by_undo: bool,
}

/// The loss of a value in one slot.
struct Lost {
    loss: Loss,
    scalar: Scalar,
    /// How often it is missing there. 0 while the loss is undone.
    count: u64,
}

/// How often each slot was filled. That excuses so many losses.
#[derive(Default)]
struct Written(BTreeMap<Slot, u64>);

impl Written {
    fn add(&mut self, slot: Slot, count: u64) {
        if count > 0 && self.0.len() < WRITTEN_MAX {
            *self.0.entry(slot).or_default() += count;
        }
    }

    /// Returns how many of so many losses are not excused.
    fn take(&mut self, slot: Slot, count: u64) -> u64 {
        let Some(written) = self.0.get_mut(&slot) else { return count };
        let taken = count.min(*written);
        *written -= taken;
        count - taken
    }
}

/// The documents that have got a value from the chosen statements, as far as they tell a copy from a constant.
struct Copies {
    places: Vec<Place>,
    /// When the first one has got it, and when that statement had begun.
    time: Timestamp,
    began: Timestamp,
}

#[derive(Default)]
struct Search {
    /// The time of the last chosen write.
    last: Timestamp,
    /// By the chosen statements.
    written: Written,
    /// What they have deleted or unset. If they put it back, it is still old.
    displaced: Written,
    /// By other statements after the last chosen write.
    newer: Written,
    /// By other statements before that, but after a chosen write of the same value. It is no original, but may be a source.
    derived: Written,
    /// By the statement of the last event. What a transaction writes and removes again has been nobody's source.
    interim: (Option<StatementId>, Written),
    /// The slot from which another statement has moved a value into each of these. One undo can take back the move and a later loss.
    origins: BTreeMap<Slot, Slot>,
    copies: BTreeMap<Scalar, Copies>,
    lost: BTreeMap<Slot, Lost>,
    transfers: Transfers<Loss>,
    /// The heaviest loss whose values are not known.
    unknown: Option<Loss>,
}

impl History {
    /// Adds the deletes, unsets and overwrites up to `now`, and the losses of the history since the statements.
    pub(crate) async fn find_removals(
        &self,
        cx: &OperationContext,
        (chooser, vicinity): (&Chooser, &Vicinity),
        now: Timestamp,
        missing: &mut Missing,
    ) -> Result<()> {
        let is_relevant = |past: &&PastEvent| {
            vicinity.concerns(past.logged.position.time, past.logged.event.stamp.as_ref())
                || !chooser.sight.is_former_event(past)
        };
        // Outlines are cheap, and tell which collections must be read: first those of the authors, then those of anybody.
        let only_author = vicinity.authors.first().filter(|_| vicinity.authors.len() == 1).cloned();
        let (mut suspects, mut losses, mut from) = (BTreeSet::new(), BTreeMap::new(), vicinity.first);
        let passes = [
            Some(((vicinity.since, now), only_author, false)),
            (vicinity.may_copy || vicinity.is_small).then_some((
                (vicinity.since, vicinity.first),
                None,
                true,
            )),
            Some(((vicinity.first, now), None, false)),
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
                // An upsert may be a debit.
                let may_lose = |past: &&PastEvent| {
                    !matches!(past.logged.event.change, Change::Insert(_))
                        && vicinity.weight(past, true).is_some()
                        || vicinity.may_debit(past)
                };
                for past in events.iter().filter(may_lose) {
                    if !chooser.has(past) && is_relevant(&past) {
                        suspects.insert(past.collection.id);
                        from = from.min(past.logged.position.time);
                    }
                }
            }
            losses.extend(reader.into_losses().collections);
        }
        let catalog = self.cluster.catalog.copy();
        for (id, (collection, until)) in losses {
            // The expiry of a time series has no stamps.
            let is_series = catalog.collection(id).is_some_and(|record| record.options.time_series.is_some());
            // The log loses the first half of a move before the second.
            let is_before = until >= vicinity.since
                && vicinity.may_copy
                && !is_series
                && vicinity.has_database(&collection)
                && catalog.active().any(|record| record.id == id);
            let is_near = until >= vicinity.first || is_before;
            if is_near && (vicinity.may_copy || !is_series && vicinity.has_database(&collection)) {
                let (_, name) = chooser.sight.shown_change(None, &collection.namespace, until);
                missing.add(format!("recent writes to {name} have no history"), false);
            }
        }
        if suspects.is_empty() {
            return Ok(());
        }
        suspects.extend(&vicinity.written);
        let mut search = Search { last: vicinity.last, ..Search::default() };
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        // The copies come first, because most losses count only if their values are among them.
        let written = vicinity.written.clone();
        let is_written = move |own: &Watched| written.contains(&own.id);
        let mut reader = self.changes.read_past((vicinity.first, now), HistoryRead::Everything, is_written);
        while let Some(events) = reader.next(cx).await? {
            events.iter().filter(|past| chooser.has(past)).for_each(|past| search.add_copies(vicinity, past));
            memory.set(search.bytes())?;
        }
        search.transfers.end_chosen();
        let is_suspect = move |own: &Watched| suspects.contains(&own.id);
        let mut reader = self.changes.read_past((from, now), HistoryRead::Everything, is_suspect);
        while search.unknown.as_ref().is_none_or(|loss| loss.weight < Weight::Own)
            && let Some(events) = reader.next(cx).await?
        {
            events.iter().filter(is_relevant).for_each(|past| search.add(chooser, vicinity, past));
            memory.set(search.bytes())?;
        }
        let known = search.lost.iter().filter(|(_, lost)| lost.count > 0);
        let known = known.map(|(slot, lost)| (Some((*slot, lost.scalar)), &lost.loss));
        let debit = search.transfers.open_debit();
        for (value, loss) in search.unknown.iter().chain(debit).map(|loss| (None, loss)).chain(known) {
            // The conflicts must not tell the values of a collection that the client may not see.
            let is_seen = chooser.sight.knows(&loss.collection.namespace, loss.time);
            // A chosen statement that only sets a field back to an overwritten value has made no copy.
            let is_set_back = |slot: Slot| {
                !loss.is_removal
                    && loss.time < vicinity.first
                    && !slot.is_in_array()
                    && search.written.0.contains_key(&slot)
            };
            let is_copied = is_seen
                && value.is_some_and(|(slot, scalar)| {
                    !is_set_back(slot) && search.is_copied(vicinity, scalar, loss)
                });
            if loss.weight < Weight::Earlier && !is_copied && (value.is_some() || !is_seen) {
                continue;
            }
            missing.cause.get_or_insert_with(|| {
                let (who, name) =
                    chooser.sight.shown_change(loss.statement, &loss.collection.namespace, loss.time);
                format!("{who} has deleted or overwritten data in {name}, and is not chosen")
            });
            if loss.weight == Weight::Earlier && !is_copied && (value.is_some() || !is_seen) {
                continue;
            }
            let (values, is_own) = (&mut missing.values, loss.weight == Weight::Own);
            values.lacks_source = true;
            values.is_anything |= is_own;
            // A client may have computed even the operand of an `updateMany` from what it then removes.
            values.is_unknown |= is_own && !loss.is_by_undo && loss.time >= vicinity.first;
            match value.filter(|_| is_seen) {
                Some((_, scalar)) if is_copied || loss.is_removal && is_own => {
                    values.add_value(scalar, is_copied)
                }
                Some(_) => {}
                None => values.is_unknown |= is_own,
            }
        }
        Ok(())
    }
}

/// Whether a write is by one of these users with that application.
pub(super) fn is_by(authors: &BTreeSet<(String, String)>, stamp: Option<&Stamp>) -> bool {
    stamp.is_some_and(|Stamp { author, .. }| {
        authors.iter().any(|(user, name)| user == author.user() && name == author.application())
    })
}

fn is_undo(past: &PastEvent) -> bool {
    past.logged.event.stamp.as_ref().is_some_and(|stamp| stamp.author.is_undo())
}

fn place_of(PastEvent { collection, logged }: &PastEvent) -> Option<Place> {
    Some((collection.id, document::key::hash(&logged.event.id_key()?)))
}

/// One hash for the collection and the document.
fn seed_of((collection, id): Place) -> u64 {
    id ^ collection.get().rotate_left(32)
}

impl Search {
    fn bytes(&self) -> usize {
        WRITTEN_BYTES
            * [&self.written, &self.displaced, &self.newer, &self.derived, &self.interim.1]
                .iter()
                .map(|own| own.0.len())
                .sum::<usize>()
            + REMEMBERED_BYTES * (self.copies.len() + self.lost.len() + self.origins.len())
            + self.transfers.size_bytes()
    }

    fn add_copies(&mut self, vicinity: &Vicinity, past: &PastEvent) {
        let (Some(place), time) = (place_of(past), past.logged.position.time) else { return };
        self.last = self.last.max(time);
        let began = past.logged.event.stamp.as_ref().map_or(time, |stamp| stamp.began);
        let acts = Act::all_of(&past.logged.event);
        self.transfers.add_chosen(past, seed_of(place), &acts, vicinity.may_copy);
        for scalar in Balance::of(&acts).gained().filter(|scalar| !scalar.is_common) {
            if self.copies.len() < REMEMBERED_MAX || self.copies.contains_key(&scalar) {
                let Copies { places, .. } = self.copies.entry(scalar).or_insert(Copies {
                    places: Vec::with_capacity(1),
                    time,
                    began,
                });
                places.extend((places.len() <= COPIES_MAX && !places.contains(&place)).then_some(place));
            }
        }
    }

    fn add(&mut self, chooser: &Chooser, vicinity: &Vicinity, past: &PastEvent) {
        let PastEvent { collection, logged } = past;
        let (stamp, time, is_by_undo) = (logged.event.stamp.as_ref(), logged.position.time, is_undo(past));
        let Some(place) = place_of(past).filter(|_| !stamp.is_some_and(|stamp| vicinity.is_own_run(stamp)))
        else {
            return;
        };
        let (acts, statement) = (Act::all_of(&logged.event), stamp.map(|stamp| stamp.statement));
        let (change, seed) = (Balance::of(&acts), seed_of(place));
        if chooser.has(past) {
            let has_removal = acts.iter().any(Balance::is_removal);
            for (slot, (scalar, difference)) in acts.iter().flat_map(|act| by_slot(act, seed)) {
                if difference < 0 {
                    let old = self.written.take(slot, difference.unsigned_abs());
                    self.displaced.add(slot, if has_removal { old } else { 0 });
                } else if change.has_gained(scalar) {
                    self.written.add(slot, self.displaced.take(slot, difference.unsigned_abs()));
                }
            }
            return;
        }
        if self.interim.0 != statement || statement.is_none() {
            self.interim = (statement, Written::default());
        }
        let loss_of = |weight, is_removal| Loss {
            collection: Arc::clone(collection),
            place,
            statement,
            time,
            weight,
            is_removal,
            is_by_undo,
        };
        if let Some(undo) = statement.filter(|_| is_by_undo) {
            self.transfers.add_undo(undo, seed, &acts);
        } else {
            let debit = vicinity.may_debit(past).then(|| loss_of(Weight::Own, false));
            self.transfers.add_write(past, seed, &acts, debit, vicinity.has_author(stamp));
        }
        let (mut left, mut entered) = (BTreeMap::new(), Vec::new());
        for act in &acts {
            let is_removal = Balance::is_removal(act);
            let loss = vicinity.weight(past, is_removal).map(|weight| loss_of(weight, is_removal));
            if let Some(loss) = loss.as_ref().filter(|loss| act.lacks_past() && loss.weight >= Weight::Source)
            {
                self.add_unknown(loss);
            }
            for (own, (scalar, difference)) in by_slot(act, seed) {
                let (slot, count) =
                    (self.origins.get(&own).copied().unwrap_or(own), difference.unsigned_abs());
                if !scalar.is_common && !change.has_gained(scalar) && !change.has_lost(scalar) {
                    // A value that has moved within its document is not lost.
                    if difference > 0 {
                        entered.push((own, scalar));
                    } else {
                        self.origins.remove(&own);
                        left.insert(scalar, slot);
                    }
                    continue;
                }
                if difference > 0 {
                    let is_derived = self.copies.get(&scalar).is_some_and(|copies| copies.time < time);
                    // An update that moves its document to another shard deletes and inserts it.
                    let is_return = |lost: &&mut Lost| {
                        lost.count > 0
                            && (is_by_undo || statement.is_some() && lost.loss.statement == statement)
                    };
                    match self.lost.get_mut(&slot).filter(is_return) {
                        Some(lost) => lost.count = lost.count.saturating_sub(count),
                        None if is_by_undo => {
                            let all = [&mut self.newer, &mut self.derived, &mut self.written];
                            all.into_iter()
                                .filter_map(|own| own.0.get_mut(&slot))
                                .take(1)
                                .for_each(|written| *written += count);
                        }
                        None if !change.has_gained(scalar) => {}
                        None if time > self.last => self.newer.add(slot, count),
                        None => {
                            self.interim.1.add(slot, count);
                            self.derived.add(slot, if is_derived { count } else { 0 });
                        }
                    }
                // The loss of a flag counts even if another field has got the same flag.
                } else if change.has_lost(scalar) || scalar.is_common {
                    let count = self.interim.1.take(slot, count);
                    let mut count = self.written.take(slot, self.newer.take(slot, count));
                    if loss.as_ref().is_none_or(|loss| loss.weight < Weight::Source) {
                        count = self.derived.take(slot, count);
                    }
                    let counts = |loss: &&Loss| {
                        count > 0
                            && (is_removal && !act.is_whole() || !scalar.is_void())
                            && (loss.weight >= Weight::Earlier || self.is_copied(vicinity, scalar, loss))
                    };
                    let loss = loss.as_ref().filter(counts);
                    match (self.lost.get_mut(&slot), loss) {
                        (Some(lost), _) if is_by_undo => lost.count += count,
                        (_, Some(loss)) => self.add_loss(slot, Lost { loss: loss.clone(), scalar, count }),
                        (_, None) => {}
                    }
                }
            }
        }
        let moves = entered.into_iter().filter_map(|(slot, scalar)| Some((slot, *left.get(&scalar)?)));
        self.origins.extend(moves.take(REMEMBERED_MAX.saturating_sub(self.origins.len())));
    }

    fn add_loss(&mut self, slot: Slot, mut new: Lost) {
        // The lighter losses leave room for the heavier ones, whose values matter more.
        let room = if new.loss.weight == Weight::Own { REMEMBERED_MAX } else { REMEMBERED_MAX / 2 };
        match self.lost.remove(&slot) {
            Some(old) if old.count > 0 && old.loss.weight > new.loss.weight => {
                new = Lost { count: old.count + new.count, ..old }
            }
            Some(old) => new.count += old.count,
            None if self.lost.len() >= room => return self.add_unknown(&new.loss),
            None => {}
        }
        self.lost.insert(slot, new);
    }

    fn add_unknown(&mut self, loss: &Loss) {
        if self.unknown.as_ref().is_none_or(|known| known.weight <= loss.weight) {
            self.unknown = Some(loss.clone());
        }
    }

    /// Whether the statements have written a lost value elsewhere. The operand of an `updateMany`, such as a status, agrees by chance.
    fn is_copied(&self, vicinity: &Vicinity, scalar: Scalar, loss: &Loss) -> bool {
        let Some(Copies { places, time, began }) = self.copies.get(&scalar) else {
            // An `updateMany` has few operands.
            return self.copies.len() >= REMEMBERED_MAX
                && !scalar.is_common
                && (vicinity.may_copy || vicinity.has_undo);
        };
        let is_constant = !vicinity.may_copy
            && places.len() > COPIES_MAX
            && (scalar.is_number && loss.weight < Weight::Own
                || places.iter().any(|place| place.0 == loss.place.0));
        // `judge` sees what clients have done to the document of a copy since then.
        let is_judged =
            !loss.is_by_undo && loss.time > *time && *places == [loss.place] && loss.weight < Weight::Own;
        let is_too_early = loss.is_by_undo && loss.time <= *began;
        !(is_constant || is_judged || is_too_early || scalar.is_number && loss.weight == Weight::IfText)
    }
}
