//! Whether the views of a read without a snapshot agree on all transactions (`docs/decisions/160-whole-reads.md`).
//!
//! Each view has everything that was committed before the read began. So if one view has a transaction that another lacks, the
//! replica of the first has applied it after that beginning. For a secondary, the beginning is when it is last known to have had everything.
//! Always holds: the times here never make a read look safer than it is, and only monotonic clocks are compared.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::MonoTime;
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use replica::Milestones;

use super::read_time::ReadTime;

/// How a read uses its views.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// It has one view of each shard.
    Exchange,
    /// It may have several of one shard.
    Join,
    /// The same, and it opens new ones for each page.
    Search,
}

/// What the views of one attempt at a read have reported.
#[derive(Debug)]
pub struct Overlap {
    shape: Shape,
    seen: Mutex<Seen>,
    /// Of a join that cannot be repeated: a snapshot with the same transactions as its first views.
    reserve: OnceLock<Arc<ReadTime>>,
}

#[derive(Clone, Copy, Debug)]
struct Seen {
    began: MonoTime,
    views: u64,
    /// When a document may last have changed its place in the read, and the last commits in one shard and in several.
    latest: [Option<MonoTime>; 3],
}

/// The same for the views of an operation, as it goes to its router.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Ages {
    /// The number of views.
    #[n(0)]
    pub views: u64,
    /// The microseconds since each of the latest events.
    #[n(1)]
    pub micros: [Option<u64>; 3],
}

impl Overlap {
    /// For a read that opens its views from this time on.
    pub fn new(began: MonoTime, shape: Shape) -> Overlap {
        let seen = Mutex::new(Seen { began, views: 0, latest: [None; 3] });
        Overlap { shape, seen, reserve: OnceLock::new() }
    }

    fn note(&self, views: u64, times: [Option<MonoTime>; 3]) {
        let mut seen = self.seen.lock();
        seen.views = seen.views.saturating_add(views);
        seen.latest.iter_mut().zip(times).for_each(|(latest, time)| *latest = time.max(*latest));
    }

    /// Notes a view, with the milestones that its replica had afterwards.
    pub fn note_view(&self, [moved, commit, spanning, _]: Milestones) {
        self.note(1, [moved, commit, spanning]);
    }

    /// Notes that the read continues in that view after a position, which a write may have taken a document across.
    pub fn note_position(&self, [.., written]: Milestones) {
        self.note(0, [written, None, None]);
    }

    /// Notes an answer of the key directory. Like a view, it may lack the keys of a transaction.
    pub fn note_lookup(&self) {
        self.note(1, [None; 3]);
    }

    /// Notes that a view may lack what was committed from this time on.
    pub fn note_lag(&self, since: MonoTime) {
        let mut seen = self.seen.lock();
        seen.began = seen.began.min(since);
    }

    /// A time up to which its views have everything.
    pub fn began(&self) -> MonoTime {
        self.seen.lock().began
    }

    /// What another node needs for [`Overlap::note_ages`].
    pub fn ages(&self, now: MonoTime) -> Ages {
        let seen = self.seen.lock();
        let age = |time: Option<MonoTime>| u64::try_from(now.since(time?).as_micros()).ok();
        Ages { views: seen.views, micros: seen.latest.map(age) }
    }

    /// Notes the views of another node, whose clock may run faster by an eighth.
    pub fn note_ages(&self, Ages { views, micros }: Ages, now: MonoTime) {
        let time = |age: u64| MonoTime(now.0.saturating_sub(Duration::from_micros(age - age / 8)));
        self.note(views, micros.map(|age| age.map(time)));
    }

    /// Whether one view may have a transaction that another one lacks.
    pub fn may_be_torn(&self) -> bool {
        let Seen { began, views, latest: [displaced, commit, spanning] } = *self.seen.lock();
        views > 1
            && displaced.max(spanning).max(commit.filter(|_| self.shape != Shape::Exchange)) >= Some(began)
    }

    /// Whether its views may disagree with any other that was opened since the beginning.
    pub fn has_changed(&self) -> bool {
        let Seen { began, latest, .. } = *self.seen.lock();
        latest.iter().any(|time| *time >= Some(began))
    }

    /// Gives a join its reserve.
    pub fn set_reserve(&self, at: Arc<ReadTime>) {
        assert!(self.reserve.set(at).is_ok(), "a join has one reserve");
    }

    /// Whether it has one.
    pub fn has_reserve(&self) -> bool {
        self.reserve.get().is_some()
    }

    /// The reserve, once a view has had a later transaction. That view does not count, and all further ones show the reserve.
    pub fn needed_reserve(&self) -> Option<&Arc<ReadTime>> {
        self.reserve.get().filter(|_| self.has_changed())
    }
}

#[cfg(test)]
mod tests {
    use replica::Milestone::{self, Commit, Move, SpanningCommit, Write};

    use super::*;

    fn at(ms: u64) -> MonoTime {
        MonoTime(Duration::from_millis(ms))
    }

    fn passed(milestone: Milestone, ms: u64) -> Milestones {
        let mut milestones = Milestones::default();
        milestones[milestone as usize] = Some(at(ms));
        milestones
    }

    #[test]
    fn only_what_can_tear_a_read_counts() {
        let is_torn = |shape, views, milestone, ms| {
            let overlap = Overlap::new(at(100), shape);
            (0..views).for_each(|_| overlap.note_view(passed(milestone, ms)));
            overlap.may_be_torn()
        };
        assert!(is_torn(Shape::Exchange, 2, SpanningCommit, 100));
        assert!(!is_torn(Shape::Exchange, 2, SpanningCommit, 99));
        assert!(!is_torn(Shape::Join, 1, SpanningCommit, 101));
        assert!(!is_torn(Shape::Exchange, 2, Commit, 101));
        assert!(is_torn(Shape::Join, 2, Commit, 101));
        assert!(is_torn(Shape::Exchange, 2, Move, 101));
        assert!(!is_torn(Shape::Join, 2, Write, 101));
    }

    #[test]
    fn a_write_counts_only_at_a_position_and_a_lag_lets_earlier_ones_count() {
        let overlap = Overlap::new(at(100), Shape::Join);
        overlap.note_view(passed(Write, 101));
        overlap.note_position(passed(Write, 99));
        assert!(!overlap.has_changed());
        overlap.note_lag(at(99));
        assert!(overlap.has_changed());
    }

    #[test]
    fn a_commit_during_the_read_counts_on_a_node_with_a_faster_clock() {
        let there = Overlap::new(at(5_000), Shape::Exchange);
        (0..2).for_each(|_| there.note_view(passed(SpanningCommit, 5_000)));
        let here = Overlap::new(at(100), Shape::Exchange);
        here.note_ages(there.ages(at(6_100)), at(1_100));
        assert!(here.may_be_torn());
    }
}
