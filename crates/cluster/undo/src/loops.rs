//! Folds equal statements into loops for a listing, and finds the statements of a loop again for an undo.
//!
//! The *pattern* of an event is a hash of its author, its shape and its collection. A *run* has the statements of one pattern that follow
//! each other without a long pause, and a long run is a *loop*. A transaction has a pattern for each of its commands, so loops that have
//! the same statements become one row.
//!
//! Always holds: the id of a loop chooses no more statements than its row has counted. Memory is bounded: if there are too many runs, the
//! smaller half is forgotten.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use base::{Author, Code, CollectionId, Error, Reservation, Result, Stamp, StatementId, Timestamp};
use bson::{Document, doc};
use cluster::OperationContext;
use cluster::command::history::LoopId;
use coordinator::changes::PastEvent;
use query::change_log::{HistoryRead, Selection};

use crate::history::History;
use crate::shown::{Dates, events_from, long};
use crate::sight::Sight;
use crate::tally::{Tallies, Tally};

/// The fewest statements of a loop, and the most that one undo takes from loops.
const STATEMENTS_MIN: u64 = 10;
const STATEMENTS_MAX: usize = 2_000_000;
/// A longer pause ends a run.
const PAUSE_MS_MAX: i64 = 10_000;
/// A statement that is so many times larger than the others of its loop also gets a row of its own.
const OUTLIER_FACTOR: u64 = 10;
const RUNS_MAX: usize = 10_000;
/// A statement is counted again if so many others come between two of its events.
const RECENT_MAX: usize = 50_000;
/// About the memory of a tally, and of an id in a set.
const TALLY_BYTES: usize = 384;
const ID_BYTES: usize = 24;

#[derive(Clone)]
struct StatementRun {
    id: LoopId,
    /// The time of its newest event. A slow statement is no pause.
    active: Timestamp,
    /// The sum of the ids of its statements.
    digest: u64,
    tally: Tally,
}

/// Adds events up by statement and by loop.
#[derive(Default)]
pub(crate) struct Folder {
    pub(crate) statements: Tallies,
    /// The first statements of each run. A long loop pushes single statements out of `statements`, but not out of these.
    early: Tallies,
    /// By pattern and first time. The runs of a pattern do not overlap.
    runs: BTreeMap<(u32, Timestamp), StatementRun>,
    /// The statements that were counted lately, with their patterns: the newer half and the older half.
    recent: [BTreeSet<(StatementId, u32)>; 2],
}

impl Folder {
    pub(crate) fn add(&mut self, past: &PastEvent, stamp: &Stamp) {
        self.statements.add(past, stamp);
        let (pattern, time) = (pattern_of(past, stamp), past.logged.statement_time());
        let is_new = self.is_new((stamp.statement, pattern));
        let mut run = self.take_run(pattern, time).unwrap_or_else(|| StatementRun {
            id: LoopId { count: 0, first: time, last: time, pattern },
            active: time,
            digest: 0,
            tally: Tally::new(past, stamp),
        });
        (run.id.first, run.id.last) = (run.id.first.min(time), run.id.last.max(time));
        run.active = run.active.max(time).max(past.logged.position.time);
        run.tally.counts.add(&past.logged.event);
        if is_new {
            run.id.count += 1;
            run.digest = run.digest.wrapping_add(stamp.statement.get());
        }
        if !run.is_loop() {
            self.early.add(past, stamp);
        }
        if self.runs.len() >= RUNS_MAX {
            let mut all = Vec::from_iter(std::mem::take(&mut self.runs));
            all.sort_by_key(|(_, run)| Reverse((run.is_near(time), run.is_loop(), run.tally.counts.total())));
            self.runs.extend(all.into_iter().take(RUNS_MAX / 2));
        }
        self.runs.insert((pattern, run.id.first), run);
    }

    pub(crate) fn size_bytes(&self) -> usize {
        TALLY_BYTES * (self.statements.known.len() + self.early.known.len() + self.runs.len())
            + ID_BYTES * self.recent.iter().map(BTreeSet::len).sum::<usize>()
    }

    fn is_new(&mut self, part: (StatementId, u32)) -> bool {
        let [newer, older] = &mut self.recent;
        if newer.len() >= RECENT_MAX {
            *older = std::mem::take(newer);
        }
        newer.insert(part) && !older.contains(&part)
    }

    /// Takes out the run that a statement continues. Concurrent statements do not arrive in the order of their times.
    fn take_run(&mut self, pattern: u32, time: Timestamp) -> Option<StatementRun> {
        let fits = |(_, run): &(_, &StatementRun)| run.id.pattern == pattern && run.is_near(time);
        let before = self.runs.range(..=(pattern, time)).next_back().filter(fits);
        let key = *before.or_else(|| self.runs.range((pattern, time)..).next().filter(fits))?.0;
        self.runs.remove(&key)
    }

    /// The largest loops and the largest statements outside them, in the order of [`Tallies::largest`].
    pub(crate) fn largest(&self, limit: usize, dates: Dates) -> Vec<Document> {
        let mut loops = BTreeMap::<_, StatementRun>::new();
        for run in self.runs.values().filter(|run| run.is_loop()) {
            loops
                .entry(run.digest)
                .and_modify(|same| same.tally.absorb(&run.tally))
                .or_insert_with(|| run.clone());
        }
        let early = self.early.known.iter().filter(|(id, _)| !self.statements.known.contains_key(id));
        let singles = early.chain(&self.statements.known).filter(|(_, tally)| !self.is_folded(tally));
        let mut rows = Vec::from_iter(singles.map(|(_, tally)| (tally, None)));
        rows.extend(loops.values().map(|run| (&run.tally, Some(run.id))));
        rows.sort_by_key(|(tally, _)| Reverse((tally.counts.rank(), tally.time)));
        let describe = |(tally, id): (&Tally, Option<LoopId>)| {
            let mut row = tally.describe(dates);
            if let Some(id) = id {
                row.extend(doc! {
                    "statement": id.to_string(),
                    "count": long(id.count),
                    "time": dates.date(id.first),
                    "until": dates.date(id.last),
                });
            }
            row
        };
        rows.into_iter().take(limit).map(describe).collect()
    }

    /// Whether loops show all shapes and all collections of a statement, and it does not stand out among their statements.
    fn is_folded(&self, tally: &Tally) -> bool {
        let (mut collections, mut usual, size) = (BTreeSet::new(), 0, tally.counts.total());
        for author in tally.authors() {
            let before = usual;
            for collection in &tally.collections {
                let pattern = pattern(author, collection.id, tally.is_transaction);
                if let Some((_, run)) = self.runs.range(..=(pattern, tally.time)).next_back()
                    && run.id.pattern == pattern
                    && tally.time <= run.id.last
                    && run.is_loop()
                {
                    collections.insert(collection.id);
                    usual += (run.tally.counts.total().saturating_sub(size) / (run.id.count - 1)).max(1);
                }
            }
            if usual == before {
                return false;
            }
        }
        collections.len() == tally.collections.len() && size < OUTLIER_FACTOR * usual
    }
}

impl StatementRun {
    fn is_loop(&self) -> bool {
        self.id.count >= STATEMENTS_MIN && !self.tally.stamp.author.is_undo()
    }

    fn is_near(&self, time: Timestamp) -> bool {
        (self.id.first.millis() - PAUSE_MS_MAX..=self.active.millis() + PAUSE_MS_MAX).contains(&time.millis())
    }
}

fn pattern_of(past: &PastEvent, stamp: &Stamp) -> u32 {
    pattern(&stamp.author, past.collection.id, past.logged.transaction.is_some())
}

fn pattern(author: &Author, collection: CollectionId, is_transaction: bool) -> u32 {
    // The last batch of a script is smaller than the others.
    let batch = author.shape().strip_suffix(" more").and_then(|shape| shape.rsplit_once(" and "));
    let shape = batch.map_or(author.shape(), |(first, _)| first);
    let place = (collection.0 << 1 | u64::from(is_transaction)).to_le_bytes();
    let parts = [author.user().as_bytes(), author.application().as_bytes(), shape.as_bytes(), &place];
    let hash = parts.into_iter().fold(0, |all: u64, part| all.rotate_left(17) ^ document::key::hash(part));
    (hash >> 32) as u32
}

/// The statements of some loops.
#[derive(Clone)]
pub(crate) struct Members {
    pub(crate) statements: BTreeSet<StatementId>,
    /// From the first of their times to the last one.
    pub(crate) period: (Timestamp, Timestamp),
    /// A sentence about each loop that has lost statements since it was listed.
    pub(crate) missing: Vec<String>,
    memory: Reservation,
}

impl History {
    /// Fails with `NoMatchingDocument` (47) if a loop has no statement, and with `BadValue` (2) if it has more than its row had.
    pub(crate) async fn members_of(
        &self,
        cx: &OperationContext,
        loops: &[LoopId],
        sight: &Sight,
        now: Timestamp,
    ) -> Result<Members> {
        let since = loops.iter().map(|id| id.first).min().unwrap_or_default();
        let until = loops.iter().map(|id| id.last).max().unwrap_or_default();
        let (read, own) =
            (HistoryRead::Outlines(Selection { since, until, ..Selection::default() }), sight.clone());
        let mut reader = self
            .changes
            .read_past((events_from(since), now), read, move |collection| own.may_see(&collection.namespace));
        let memory = self.cluster.contexts.memory_of(cx).reservation();
        let mut members =
            Members { statements: BTreeSet::new(), period: (since, until), missing: Vec::new(), memory };
        let (mut found, mut count) = (vec![BTreeSet::new(); loops.len()], 0);
        while let Some(events) = reader.next(cx).await? {
            for past in events.iter().filter(|past| !sight.is_former_event(past)) {
                let Some(stamp) = &past.logged.event.stamp else { continue };
                let (pattern, time) = (pattern_of(past, stamp), past.logged.statement_time());
                for (id, found) in loops.iter().zip(&mut found) {
                    if id.pattern == pattern
                        && (id.first..=id.last).contains(&time)
                        && found.insert(stamp.statement)
                    {
                        count += 1;
                        members.memory.grow(ID_BYTES)?;
                    }
                }
            }
            if count > STATEMENTS_MAX {
                return Err(Error::bad_value(
                    "An undo takes at most two million statements from loops. List a shorter time, and undo its loops",
                ));
            }
        }
        let losses = reader.into_losses();
        let lost = losses.collections.values().map(|(_, until)| *until).max().max(losses.all);
        for (id, found) in loops.iter().zip(found) {
            match found.len() as u64 {
                0 => {
                    let message = format!(
                        "The history has no loop {id}: the id is not complete, or its events are no longer kept"
                    );
                    return Err(Error::new(Code::NO_MATCHING_DOCUMENT, message));
                }
                count if count > id.count => {
                    return Err(Error::bad_value(format!(
                        "The loop {id} has {count} statements by now. List the history again for its new id"
                    )));
                }
                count if count < id.count && lost >= Some(events_from(id.first)) => {
                    members.missing.push(format!("only {count} statements of the loop {id} are left"));
                }
                _ => {}
            }
            members.statements.extend(found);
        }
        Ok(members)
    }
}
