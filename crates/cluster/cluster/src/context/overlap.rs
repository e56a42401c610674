//! Whether a read without a snapshot may have seen a part of a transaction (`docs/decisions/160-whole-reads.md`).
//!
//! Each view has everything that was committed before the read began. So if one view has a transaction that another lacks, the
//! replica of the first has applied it after that beginning. Always holds: the times here are never earlier than the true ones, and
//! only monotonic clocks are compared.

use std::time::Duration;

use base::{Code, Error, MonoTime, Result};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use replica::Milestones;

/// How a read uses its views.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shape {
    /// It has one view of each shard.
    Exchange,
    /// It may have several of one shard.
    Join,
}

/// What the views of one attempt at a read have reported.
#[derive(Debug)]
pub struct Overlap {
    began: MonoTime,
    shape: Shape,
    seen: Mutex<Seen>,
}

#[derive(Debug, Default)]
struct Seen {
    views: u64,
    latest: Milestones,
    /// Whether the read can no longer be repeated.
    is_final: bool,
}

/// The same for the views of an operation, as it goes to its router.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Ages {
    /// The number of views.
    #[n(0)]
    pub views: u64,
    /// The microseconds since each milestone.
    #[n(1)]
    pub micros: [Option<u64>; 3],
}

impl Overlap {
    /// For a read that opens its views from now on.
    pub fn new(began: MonoTime, shape: Shape) -> Overlap {
        Overlap { began, shape, seen: Mutex::default() }
    }

    /// Notes views, with the milestones that their replicas had afterwards.
    pub fn note(&self, views: u64, milestones: Milestones) {
        let mut seen = self.seen.lock();
        seen.views = seen.views.saturating_add(views);
        seen.latest.iter_mut().zip(milestones).for_each(|(latest, time)| *latest = time.max(*latest));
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
        let Seen { views, latest: [relocation, commit, spanning], is_final } = *self.seen.lock();
        let began = Some(self.began);
        // Applications without transactions have relocations too, so these are a reason to read again, but not to fail.
        views > 1
            && (spanning >= began
                || self.shape == Shape::Join && commit >= began
                || !is_final && relocation > began)
    }

    /// When a shard of the read has last applied a transaction.
    pub fn last_commit(&self) -> Option<MonoTime> {
        let [_, commit, spanning] = self.seen.lock().latest;
        commit.max(spanning)
    }

    /// Notes that the read has had an effect, so that it cannot be repeated.
    pub fn make_final(&self) {
        self.seen.lock().is_final = true;
    }

    /// Fails with `QueryPlanKilled` (175) if the read may be torn.
    pub fn check(&self) -> Result<()> {
        let message = "The query has ended, because it might show a part of a transaction: that was the first one in its \
                       collections for a long time. Repeat the query, which will then read a snapshot";
        if self.may_be_torn() { Err(Error::new(Code::QUERY_PLAN_KILLED, message)) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> MonoTime {
        MonoTime(Duration::from_millis(ms))
    }

    #[test]
    fn only_what_can_tear_a_read_counts() {
        let is_torn = |shape, views, milestone: usize, ms| {
            let (overlap, mut milestones) = (Overlap::new(at(100), shape), Milestones::default());
            milestones[milestone] = Some(at(ms));
            overlap.note(views, milestones);
            let repeatable = overlap.may_be_torn();
            overlap.make_final();
            (repeatable, overlap.check().is_err())
        };
        assert_eq!(is_torn(Shape::Exchange, 2, 2, 100), (true, true));
        assert_eq!(is_torn(Shape::Exchange, 2, 2, 99), (false, false));
        assert_eq!(is_torn(Shape::Join, 1, 2, 101), (false, false));
        assert_eq!(is_torn(Shape::Exchange, 2, 1, 101), (false, false));
        assert_eq!(is_torn(Shape::Join, 2, 1, 101), (true, true));
        assert_eq!(is_torn(Shape::Exchange, 2, 0, 101), (true, false));
    }

    #[test]
    fn a_commit_during_the_read_counts_on_a_node_with_a_faster_clock() {
        let there = Overlap::new(at(5_000), Shape::Exchange);
        there.note(2, [None, None, Some(at(5_000))]);
        let here = Overlap::new(at(100), Shape::Exchange);
        here.note_ages(there.ages(at(6_100)), at(1_100));
        assert!(here.may_be_torn());
    }
}
