//! Finds the statements that an undo takes back, and checks that it can.
//!
//! Always holds: a survey changes nothing. It has all events of a chosen transaction, also outside the client's scope.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use access::{ActionSet, actions};
use base::words::listed;
use base::{Code, CollectionId, Error, Namespace, Result, Stamp, StatementId, Timestamp};
use catalog::Catalog;
use cluster::OperationContext;
use cluster::command::history::{Choice, UndoCommand};
use coordinator::changes::{Losses, PastEvent, PastReader, Watched};
use query::change_log::{Change, HistoryRead, Past, Selection};

use crate::history::History;
use crate::loops::Members;
use crate::shown::{Dates, events_from};
use crate::sight::Sight;
use crate::steps::entry::{Reads, UnitId};
use crate::tally::{Counts, Tallies, may_be_wide};

/// Most transactions that one undo takes back.
const TRANSACTIONS_MAX: usize = 1_000_000;
/// A slip is made once or twice. A script that repeats an `updateMany` so often takes its operands from somewhere.
const LOOP_UPDATES_MIN: usize = 3;
/// Further shapes count as one.
const SHAPES_MAX: usize = 1_000;
/// Stands for the statements of loops among the ids of a selection. Shards send all statements of its period, and [`Chooser`] picks.
const ANY_ID: (StatementId, StatementId) = (StatementId::of_hash(0), StatementId::of_hash(u64::MAX));

/// Decides which events an undo takes back.
#[derive(Clone)]
pub(crate) struct Chooser {
    pub(crate) sight: Sight,
    /// It may have more than the chosen statements. [`Chooser::has_statement`] decides.
    pub(crate) selection: Selection,
    loops: Option<Members>,
    /// The chosen transactions.
    transactions: BTreeSet<StatementId>,
    /// A sentence about each end of the period at which statements are left out, because their dates are in doubt.
    pub(crate) misdated: Vec<String>,
}

impl Chooser {
    /// An undo is chosen only by its id. Otherwise one that is sent again would choose its own first run.
    pub(crate) fn has_statement(&self, stamp: &Stamp, time: Timestamp) -> bool {
        let is_named = |range: &(StatementId, StatementId)| {
            *range != ANY_ID && (range.0..=range.1).contains(&stamp.statement)
        };
        self.selection.has(stamp, time)
            && !(self.selection.ids.is_empty() && stamp.author.is_undo())
            && self.loops.as_ref().is_none_or(|loops| {
                loops.statements.contains(&stamp.statement) || self.selection.ids.iter().any(is_named)
            })
    }

    pub(crate) fn has(&self, past @ PastEvent { collection, logged }: &PastEvent) -> bool {
        logged.event.stamp.as_ref().is_some_and(|stamp| {
            self.has_statement(stamp, logged.statement_time())
                && (self.transactions.contains(&stamp.statement)
                    || self.sight.follows(collection) && !self.sight.is_former_event(past))
        })
    }
}

/// What the chosen statements have done in a collection.
pub(crate) struct Touched {
    /// Its name at the last of their events.
    pub(crate) name: Namespace,
    pub(crate) counts: Counts,
    /// About the size of the documents that the undo writes.
    pub(crate) bytes: u64,
    lacks_past: bool,
}

/// The collections and transactions that the chosen statements have touched.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) tallies: Tallies,
    pub(crate) collections: BTreeMap<CollectionId, Touched>,
    /// The transactions, each with every collection that it has written to.
    pub(crate) units: BTreeSet<(CollectionId, UnitId)>,
    /// The chosen statements that have changed definitions and no documents. One that cannot be undone at all has a sentence about that.
    pub(crate) definers: BTreeMap<StatementId, (Stamp, Option<String>)>,
    /// The users and applications of the statements, except those of undos.
    pub(crate) authors: BTreeSet<(String, String)>,
    /// Whether one of them may have copied data from other documents.
    pub(crate) may_copy: bool,
    /// Whether [`LOOP_UPDATES_MIN`] of them are an `updateMany` with one shape.
    pub(crate) is_loop: bool,
    /// Whether one of them is a bulk write with updates. Its shape shows only the first.
    pub(crate) has_bulk: bool,
    /// The fields that they change by `$inc` or `$mul`. The results equal the numbers of other documents only by chance.
    pub(crate) counters: BTreeSet<String>,
    /// Whether one of them may have computed a value from another one.
    pub(crate) may_read: bool,
    /// The shapes of the filters of `updateMany`. What it writes tells the values that their fields had.
    pub(crate) filters: BTreeSet<String>,
    /// How many have each shape, by its hash.
    pub(crate) shapes: BTreeMap<u64, usize>,
    /// The collections whose writes cannot be undone one by one.
    unwritable: BTreeSet<CollectionId>,
    /// No chosen event is older.
    pub(crate) first: Option<Timestamp>,
    /// The sum of the hashes of the statements' ids.
    digest: u64,
    /// Two statements at most for each range of ids.
    matches: BTreeMap<(StatementId, StatementId), BTreeSet<StatementId>>,
    /// The first and the last time of the statements that may have written to collections in which none of their events is left.
    wide: Option<(Timestamp, Timestamp)>,
    losses: Losses,
    /// The time of the last statement that has events.
    last: Timestamp,
    /// Whether one of the statements with events is an undo.
    pub(crate) has_undo: bool,
    /// When the first of them has begun, which for a transaction is long before its events.
    pub(crate) began: Option<Timestamp>,
}

impl History {
    /// The chooser of the statements that a client has chosen, up to `as_of`.
    pub(crate) async fn chooser(
        &self,
        cx: &OperationContext,
        (sight, dates): (Sight, Dates),
        choice: &Choice,
        as_of: Timestamp,
        now: Timestamp,
    ) -> Result<Chooser> {
        dates.check_period(choice)?;
        let (mut selection, mut loops) = (dates.selection(choice, as_of), None);
        if !choice.loops.is_empty() {
            let (first, last) = loops.insert(self.members_of(cx, &choice.loops, &sight, now).await?).period;
            if selection.ids.is_empty() {
                (selection.since, selection.until) = (selection.since.max(first), selection.until.min(last));
            }
            selection.ids.push(ANY_ID);
        }
        let misdated = self.spare_misdated(cx, (&sight, dates), choice, &mut selection, as_of).await?;
        Ok(Chooser { sight, selection, loops, transactions: BTreeSet::new(), misdated })
    }

    pub(crate) async fn survey(
        &self,
        cx: &OperationContext,
        chooser: &mut Chooser,
        definers: Vec<(Stamp, Option<String>)>,
        now: Timestamp,
    ) -> Result<Survey> {
        let (mut survey, mut first_commit) = (Survey::default(), None);
        for (stamp, loss) in definers {
            if loss.is_none() {
                survey.add_match(stamp.statement, &chooser.selection);
            }
            survey.add_author(&stamp);
            survey.definers.insert(stamp.statement, (stamp, loss));
        }
        let sight = chooser.sight.clone();
        let mut reader =
            self.read_outlines(chooser, (chooser.selection.since, now), move |own| sight.follows(own));
        while let Some(events) = reader.next(cx).await? {
            for past in &events {
                let Some(stamp) = past.logged.event.stamp.as_ref().filter(|_| chooser.has(past)) else {
                    continue;
                };
                survey.add(past, stamp, &chooser.selection);
                if past.logged.transaction.is_some() {
                    first_commit = first_commit.or(Some(past.logged.position.time));
                    chooser.transactions.insert(stamp.statement);
                }
            }
            if chooser.transactions.len() > TRANSACTIONS_MAX {
                return Err(Error::bad_value(
                    "An undo takes at most a million transactions back. Choose a shorter time",
                ));
            }
        }
        survey.losses = chooser.sight.own_losses(reader.into_losses());
        let Some(first_commit) = first_commit else { return Ok(survey) };
        let sight = chooser.sight.clone();
        let is_elsewhere = move |own: &Watched| !sight.follows(own) && !own.namespace.is_temporary();
        let mut reader = self.read_outlines(chooser, (first_commit, now), is_elsewhere);
        while let Some(events) = reader.next(cx).await? {
            for past in events.iter().filter(|past| chooser.has(past)) {
                past.logged.event.stamp.iter().for_each(|stamp| survey.add(past, stamp, &chooser.selection));
            }
        }
        let lost = reader.into_losses().collections.into_iter();
        survey.losses.collections.extend(lost.filter(|(_, (_, until))| *until >= first_commit));
        Ok(survey)
    }

    fn read_outlines(
        &self,
        chooser: &Chooser,
        (since, now): (Timestamp, Timestamp),
        is_wanted: impl Fn(&Watched) -> bool + Send + Sync + 'static,
    ) -> PastReader {
        self.changes.read_past(
            (events_from(since), now),
            HistoryRead::Outlines(chooser.selection.clone()),
            is_wanted,
        )
    }
}

impl Survey {
    fn add(&mut self, past: &PastEvent, stamp: &Stamp, selection: &Selection) {
        let PastEvent { collection, logged } = past;
        if self.tallies.add(past, stamp) {
            self.last = self.last.max(logged.statement_time());
            self.has_undo |= stamp.author.is_undo();
            self.began = Some(self.began.map_or(stamp.began, |began| began.min(stamp.began)));
            self.add_author(stamp);
            let (shape, is_full) = (stamp.author.shape(), self.shapes.len() >= SHAPES_MAX);
            let count = self
                .shapes
                .entry(if is_full { 0 } else { document::key::hash(shape.as_bytes()) })
                .or_default();
            *count += 1;
            self.is_loop |= *count >= LOOP_UPDATES_MIN && shape.starts_with("updateMany");
            self.has_bulk |= shape == "bulkWrite" || shape.starts_with("update") && !shape.ends_with(')');
            if *count == 1 {
                self.counters.extend(counters_in(shape).map(str::to_owned));
                self.filters.extend(filter_in(shape).map(str::to_owned));
            }
            self.definers.remove(&stamp.statement);
            self.digest = self.digest.wrapping_add(hash(stamp.statement.get()));
            self.add_match(stamp.statement, selection);
        }
        self.may_copy |=
            logged.event.change != Change::Delete && Reads::of(logged, self.is_loop) == Reads::Anything;
        self.may_read |= Reads::of(logged, self.is_loop) != Reads::Nothing;
        self.units.extend(UnitId::of(logged).map(|unit| (collection.id, unit)));
        let earliest = logged.statement_time().min(logged.position.time);
        if may_be_wide(logged) {
            let (first, last) = self.wide.unwrap_or((earliest, earliest));
            self.wide =
                Some((first.min(earliest), last.max(logged.statement_time()).max(logged.position.time)));
        }
        self.first = Some(self.first.map_or(earliest, |first| first.min(earliest)));
        let touched = self.collections.entry(collection.id).or_insert_with(|| Touched {
            name: collection.namespace.clone(),
            counts: Counts::default(),
            bytes: 0,
            lacks_past: false,
        });
        if touched.name != collection.namespace {
            touched.name = collection.namespace.clone();
        }
        touched.counts.add(&logged.event);
        match logged.event.past {
            Some(Past::Outline { bytes, .. }) => touched.bytes += u64::from(bytes),
            _ => touched.lacks_past = true,
        }
    }

    fn add_author(&mut self, Stamp { author, .. }: &Stamp) {
        if !author.is_undo() {
            self.authors.insert((author.user().to_owned(), author.application().to_owned()));
        }
    }

    /// The time up to which some log has lost events.
    pub(crate) fn lost_until(&self) -> Option<Timestamp> {
        self.losses.collections.values().map(|(_, until)| *until).chain(self.losses.all).max()
    }

    /// Notes that the selection has a statement.
    fn add_match(&mut self, statement: StatementId, selection: &Selection) {
        for range in selection.ids.iter().filter(|(first, last)| (first..=last).contains(&&statement)) {
            let matches = self.matches.entry(*range).or_default();
            matches.extend((matches.len() < 2).then_some(statement));
        }
    }

    /// Whether it has found a statement. Of very many statements, it may have forgotten a small one.
    pub(crate) fn has(&self, statement: StatementId) -> bool {
        self.tallies.has(statement) || self.definers.contains_key(&statement)
    }

    /// When the first and the last chosen transaction were committed.
    pub(crate) fn commits(&self) -> Option<(Timestamp, Timestamp)> {
        let times = self.units.iter().map(|(_, unit)| unit.commit);
        times.clone().min().zip(times.max())
    }

    /// The time of the last chosen statement.
    pub(crate) fn last_time(&self) -> Timestamp {
        self.definers.values().map(|(stamp, _)| stamp.began).fold(self.last, Ord::max)
    }

    /// The id of the undo as a statement. It is the same whenever the same statements are chosen with the same options. So an operator can
    /// take back a forced run, and keep the run before it. A merge and its undo are found by their ids, which depend on no option.
    pub(crate) fn undo_id(&self, command: &UndoCommand) -> StatementId {
        let options = if command.merges || self.has_undo {
            0
        } else {
            u64::from(command.is_forced) + 2 * u64::from(command.removes_anyway)
        };
        let digest =
            self.definers.keys().fold(self.digest, |sum, statement| sum.wrapping_add(hash(statement.get())));
        StatementId::of_hash(hash(digest.wrapping_add(options)))
    }

    /// Fails unless each range of ids stands for one statement.
    pub(crate) fn check_ids(&self, selection: &Selection, catalog: &Catalog) -> Result<()> {
        for range @ (first, last) in selection.ids.iter().filter(|range| **range != ANY_ID) {
            let (first, last) = (first.to_string(), last.to_string());
            let digits = String::from_iter(
                first.chars().zip(last.chars()).map_while(|(own, other)| (own == other).then_some(own)),
            );
            match Vec::from_iter(self.matches.get(range).into_iter().flatten())[..] {
                [_] => {}
                [one, other, ..] => {
                    return Err(Error::bad_value(format!(
                        "The ids of {one} and {other} both begin with {digits}. Give more digits"
                    )));
                }
                [] => {
                    if let Some(loss) =
                        self.definers.range(range.0..=range.1).find_map(|(_, (_, loss))| loss.as_ref())
                    {
                        return Err(Error::new(
                            Code::NO_MATCHING_DOCUMENT,
                            format!("The statement {digits} cannot be undone: {loss}"),
                        ));
                    }
                    let reason = match catalog.logging().keeps_history() {
                        true => {
                            "it has changed nothing that you may see, or its events or its dropped collections are no longer kept"
                        }
                        false => "the cluster keeps no history (historyEnabled)",
                    };
                    return Err(Error::new(
                        Code::NO_MATCHING_DOCUMENT,
                        format!("The history has no statement {digits}: {reason}"),
                    ));
                }
            }
        }
        Ok(())
    }

    /// Fails with `Unauthorized` (13) unless the client may write what the undo may have to.
    pub(crate) fn check_rights(
        &self,
        sight: &Sight,
        catalog: &Catalog,
        (is_forced, bypasses_validator): (bool, bool),
    ) -> Result<()> {
        for (id, Touched { name, counts, .. }) in &self.collections {
            let updates = counts.updated > 0 || counts.deleted > 0 && (counts.inserted > 0 || is_forced);
            let needs = [
                (counts.inserted > 0, const { actions("remove") }),
                (counts.deleted > 0, const { actions("insert") }),
                (updates, const { actions("update") }),
                (bypasses_validator, const { actions("bypassDocumentValidation") }),
            ];
            let needed = needs
                .into_iter()
                .filter(|(is_needed, _)| *is_needed)
                .fold(ActionSet::EMPTY, |all, (_, one)| all.and(one));
            sight.check_undo(catalog.collection(*id).map_or(name, |record| &record.namespace), needed)?;
        }
        Ok(())
    }

    /// Whether an undo can write to a collection, as far as [`Survey::take_refused`] has found.
    pub(crate) fn can_write(&self, collection: CollectionId) -> bool {
        !self.unwritable.contains(&collection)
    }

    /// Takes out the collections whose writes cannot be undone, and returns a sentence about each. Those that are `leaving` need no writes.
    pub(crate) fn take_refused(
        &mut self,
        catalog: &Catalog,
        leaving: &BTreeSet<CollectionId>,
    ) -> Vec<String> {
        let mut refused = Vec::new();
        self.collections.retain(|id, _| {
            let Some(record) = catalog.collection(*id) else { return true };
            let kind = match () {
                () if record.options.time_series.is_some() => "a time series",
                () if record.options.capped.is_some() => "a capped collection",
                () => return true,
            };
            self.unwritable.insert(*id);
            if leaving.contains(id) {
                return true;
            }
            refused.push(format!("{} is {kind}, whose writes cannot be undone", record.namespace));
            false
        });
        refused
    }

    /// A sentence about each part of the history that the undo needs and that is gone.
    pub(crate) fn missing(&self, chooser: &Chooser, catalog: &Catalog, dates: Dates) -> Vec<String> {
        let is_by_id = !chooser.selection.ids.is_empty();
        let Some(since) = (if is_by_id { self.first } else { Some(chooser.selection.since) }) else {
            return Vec::new();
        };
        let may_have_written = |id: CollectionId| match catalog.collection(id) {
            _ if self.collections.contains_key(&id) => true,
            Some(record) if record.options.time_series.is_some() => false,
            _ => (!is_by_id || self.wide.is_some()) && !self.needs_nothing_forgotten(id, chooser, catalog),
        };
        let mut missing = gaps(&self.losses, since, &may_have_written, (&chooser.sight, dates));
        let lacking = self.collections.values().filter(|touched| touched.lacks_past);
        missing.extend(
            lacking.map(|touched| format!("{} had no room for some of the overwritten values", touched.name)),
        );
        missing.extend(chooser.loops.iter().flat_map(|loops| loops.missing.iter().cloned()));
        missing
    }

    /// Whether a collection has lost only events that were removed on request, and no chosen statement can have written one of them.
    fn needs_nothing_forgotten(&self, id: CollectionId, chooser: &Chooser, catalog: &Catalog) -> bool {
        let Some((known, (collection, lost))) =
            catalog.forgotten().of(id).zip(self.losses.collections.get(&id))
        else {
            return false;
        };
        let Selection { ids, since, until, .. } = &chooser.selection;
        let is_in_period = ids.is_empty()
            && chooser.sight.sees(&collection.namespace)
            && known.written.overlaps(*since, *until);
        *lost <= known.until
            && !is_in_period
            && self.wide.is_none_or(|(first, last)| !known.shared.overlaps(first, last))
    }
}

/// The fields of `$inc` and `$mul` in a shape such as `updateOne({ _id: ? }, { $inc: { views: ? } })`.
fn counters_in(shape: &str) -> impl Iterator<Item = &str> {
    let operands = ["$inc: { ", "$mul: { "]
        .into_iter()
        .filter_map(|start| shape.split_once(start)?.1.split(" }").next());
    operands
        .flat_map(|fields| fields.split(", "))
        .filter_map(|field| Some(field.strip_suffix(": ?")?.trim_matches('"')))
}

/// The filter in a shape such as `updateMany({ status: ? }, { $set: { banned: ? } })`. A long shape may end within it.
fn filter_in(shape: &str) -> Option<&str> {
    let (rest, mut depth) = (shape.strip_prefix("updateMany(")?, 0);
    rest.split_inclusive(|letter| {
        depth += i32::from(letter == '{') - i32::from(letter == '}');
        depth == 0
    })
    .next()
}

/// A sentence about each loss from a time on.
pub(crate) fn gaps(
    losses: &Losses,
    since: Timestamp,
    matters: &dyn Fn(CollectionId) -> bool,
    (sight, dates): (&Sight, Dates),
) -> Vec<String> {
    let date = |time| dates.date(time).try_to_rfc3339_string().unwrap_or_default();
    let all = losses
        .all
        .filter(|until| *until >= since)
        .map(|until| format!("the cluster's history begins after {}", date(until)));
    let describe =
        |(collection, until): &(Arc<Watched>, Timestamp)| match sight.may_see(&collection.namespace) {
            true => format!("the history of {} begins after {}", collection.namespace, date(*until)),
            false => "the history of a collection that you may not see begins later".to_owned(),
        };
    let own =
        losses.collections.values().filter(|(collection, until)| *until >= since && matters(collection.id));
    all.into_iter().chain(own.map(describe)).collect()
}

pub(crate) fn history_lost(gaps: &[String]) -> Error {
    let message = format!(
        "No document was changed, because a part of the history is gone: {}. The option partial takes the rest back",
        listed(gaps)
    );
    Error::new(Code::CHANGE_STREAM_HISTORY_LOST, message)
}

/// The id of the undo of one statement.
pub(crate) fn undo_of(statement: StatementId) -> StatementId {
    StatementId::of_hash(hash(hash(statement.get())))
}

/// Its ids with all options (see [`Survey::undo_id`]).
pub(crate) fn undos_of(statement: StatementId) -> [StatementId; 4] {
    [0, 1, 2, 3].map(|options| StatementId::of_hash(hash(hash(statement.get()).wrapping_add(options))))
}

fn hash(number: u64) -> u64 {
    document::key::hash(&number.to_le_bytes())
}
