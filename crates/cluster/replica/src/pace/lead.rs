//! Keeps the copy of a shard ahead of the shard's writers, so that a reshard ends (`docs/decisions/124-splits-side-by-side.md`).
//!
//! The copy must handle a multiple of the documents that are written meanwhile. While it does not, its task is urgent. If that is not
//! enough, it builds up a debt of documents, and each written document waits (`throttle`). The wait grows with the square of the debt, so
//! the debt stops growing where the writers, however many, have the rate that the copy allows.
//!
//! Always holds: writers wait only after the copy has been too slow for [`GRACE_S`].

use base::ShardId;
use tokio::time::Instant;

use super::kind::Priority;
use super::task::Task;
use super::throttle::{STALL, Throttle};

/// A scan reads so many documents for each inserted one. So its source grows by at most a half.
const SCAN_LEAD: f64 = 3.0;
/// The same for the changes after the scan, as far as writers wait for it.
const FOLLOW_LEAD: f64 = 1.25;
/// Those changes are urgent up to this lead. With the lower one, they would take four times as long as the scan before them.
const FOLLOW_LEAD_WANTED: f64 = 3.0;
/// Rates are means over about so many seconds.
const MEAN_S: f64 = 1.0;
/// An urgent copy gets so many seconds to gain its lead.
const GRACE_S: f64 = 2.0;
/// With a debt of so many seconds of the copy, a single writer has just the allowed rate.
const DEBT_UNIT_S: f64 = 2.0;
/// A step counts as at most so many times as long as the one before, or as a short one. So one pause of the copy does not stop the writers.
const STEP_RISE_MAX: f64 = 4.0;
const SHORT_STEP_S: f64 = 0.125;
/// Once the copy has caught up, a delay fades over so many seconds. Otherwise writers would run away again just before the seal.
const FADE_S: f64 = 10.0;

/// Compares the copy of one shard with its writers. The leader of the shard has it while it copies.
pub struct CopyLead {
    task: Task,
    shard: ShardId,
    /// The copy is urgent unless it has this multiple of its lead.
    margin: f64,
    /// When the copy last made progress, and how long that step counts.
    sampled: Instant,
    step_s: f64,
    /// Sums in which older samples fade.
    seconds: f64,
    copied: f64,
    written: f64,
    /// For how long the copy has been too slow, and the documents that it has fallen short by since its grace.
    slow_s: f64,
    debt: f64,
    /// The wait for each document.
    delay_s: f64,
    /// When the copy was last too slow.
    outrun: Option<Instant>,
    has_caught_up: bool,
}

impl CopyLead {
    /// Begins to count the writes to a shard. From now on, it sets the priority of the task.
    ///
    /// `batches` is the number of reshards like this one that the collection needs in turn. All of them together must be faster than its growth.
    pub fn new(task: &Task, shard: ShardId, batches: usize) -> CopyLead {
        task.0.scheduler.throttles().0.lock().insert(shard, Throttle::default());
        CopyLead {
            task: task.clone(),
            shard,
            margin: batches as f64,
            sampled: Instant::now(),
            step_s: 0.0,
            seconds: 0.0,
            copied: 0.0,
            written: 0.0,
            slow_s: 0.0,
            debt: 0.0,
            delay_s: 0.0,
            outrun: None,
            has_caught_up: false,
        }
    }

    /// Notes a piece of the scan.
    pub fn scanned(&mut self, documents: usize, is_last: bool) {
        let is_outrun = self.sample(documents, SCAN_LEAD, false);
        if is_last {
            // The sorts and snapshots may be slower, and the same debt would then stop the writers.
            self.debt = 0.0;
        }
        // The targets sort their indexes with the last priority.
        let is_urgent = is_outrun || is_last && self.outrun.is_some_and(|outrun| outrun.elapsed() < STALL);
        // An urgent scan would ignore the operator's ceiling.
        self.set_urgent(is_urgent && self.task.0.scheduler.limits().bytes_per_s_max.is_none());
    }

    /// Whether documents were written since the last progress, or their writers may be waiting.
    pub fn has_writers(&self) -> bool {
        self.slow_s > 0.0 || self.with_throttle(|throttle| throttle.written > 0)
    }

    /// Notes for how many documents the targets have sorted their indexes and sent their snapshots, after the scan. Returns whether
    /// that work should be urgent.
    pub fn built(&mut self, documents: usize) -> bool {
        let is_outrun = if documents > 0 {
            self.sample(documents, SCAN_LEAD, false)
        } else {
            // Slower writers would not help, but the snapshots may be waiting behind those of moves.
            let written = self.with_throttle(|throttle| throttle.written) as f64;
            self.slow_s > 0.0 || self.sampled.elapsed() >= STALL && SCAN_LEAD * written > self.copied
        };
        // After an urgent scan, each further insert would have to pass through the targets' Raft logs.
        (is_outrun || self.task.priority() == Priority::Urgent)
            && self.task.0.scheduler.limits().bytes_per_s_max.is_none()
    }

    /// Notes the changes of documents that were sent since the last call, and whether so few are left that the shard can be sealed.
    pub fn followed(&mut self, documents: usize, is_caught_up: bool) {
        if !self.with_throttle(|throttle| std::mem::replace(&mut throttle.is_following, true)) {
            (self.slow_s, self.debt, self.margin) = (0.0, 0.0, FOLLOW_LEAD_WANTED / FOLLOW_LEAD);
        }
        // The seal may come at any time now, and clients wait for what is left then.
        self.has_caught_up |= is_caught_up;
        let is_outrun = self.sample(documents, FOLLOW_LEAD, is_caught_up);
        self.set_urgent(is_outrun || self.has_caught_up);
    }

    /// Sets the delay. Returns whether the copy is too slow.
    fn sample(&mut self, copied: usize, lead: f64, is_caught_up: bool) -> bool {
        let now = Instant::now();
        let elapsed = now - std::mem::replace(&mut self.sampled, now);
        let written = self.with_throttle(|throttle| std::mem::take(&mut throttle.written));
        let step_s = elapsed.as_secs_f64().min(STEP_RISE_MAX * self.step_s.max(SHORT_STEP_S));
        let part = if elapsed.is_zero() { 1.0 } else { step_s / elapsed.as_secs_f64() };
        let (written, kept) = (written as f64 * part, MEAN_S / (MEAN_S + step_s));
        (self.step_s, self.seconds) = (step_s, self.seconds * kept + step_s);
        self.copied = (self.copied * kept + copied as f64).max(1.0);
        self.written = self.written * kept + written;
        if is_caught_up {
            (self.slow_s, self.debt) = (0.0, 0.0);
        } else if self.slow_s >= GRACE_S {
            // Not from the means: they follow late, and the delay would overshoot.
            self.debt = (self.debt + lead * written - copied as f64).max(0.0);
        }
        if !is_caught_up {
            let is_slow = self.debt > 0.0 || lead * self.written > self.copied;
            self.slow_s = (self.slow_s + if is_slow { step_s } else { -step_s }).clamp(0.0, 2.0 * GRACE_S);
        }
        let document_s = self.seconds / self.copied;
        let units = self.debt * document_s / DEBT_UNIT_S;
        let fading_s = if self.has_caught_up { self.delay_s * FADE_S / (FADE_S + step_s) } else { 0.0 };
        self.delay_s = fading_s.max(units * units * lead * document_s);
        self.with_throttle(|throttle| throttle.delay = Some((self.delay_s, now)));
        let is_outrun = self.margin * lead * self.written > self.copied || self.slow_s > 0.0;
        self.outrun = is_outrun.then_some(now).or(self.outrun);
        is_outrun
    }

    fn set_urgent(&self, is_urgent: bool) {
        self.task.set_priority(if is_urgent { Priority::Urgent } else { Priority::Growth });
    }

    fn with_throttle<T>(&self, change: impl FnOnce(&mut Throttle) -> T) -> T {
        change(self.task.0.scheduler.throttles().0.lock().entry(self.shard).or_default())
    }
}

impl Drop for CopyLead {
    fn drop(&mut self) {
        self.task.0.scheduler.throttles().0.lock().remove(&self.shard);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::sync::Arc;
    use std::time::Duration;

    use futures::future::join_all;
    use storage::CompactionPacer;
    use tokio::time::sleep;

    use super::super::{Compactions, Kind, Scheduler, Written};
    use super::*;

    const SHARD: ShardId = ShardId(100);
    const STEP: Duration = Duration::from_millis(100);

    /// Writers that need a step for each of these inserts, beside a scan of 30,000 documents a second. Returns their documents a second
    /// in the second minute, and the longest wait of each.
    async fn beside_scan(batches: &[usize]) -> (usize, Vec<Duration>) {
        let (scheduler, began, total) = (Arc::new(Scheduler::default()), Instant::now(), Cell::new(0));
        let mut lead = CopyLead::new(&scheduler.begin(Kind::Reshard, None), SHARD, 1);
        let scan = async {
            loop {
                sleep(5 * STEP).await;
                lead.scanned(15_000, false);
            }
        };
        let write = async |&documents: &usize| {
            let mut longest = Duration::ZERO;
            while began.elapsed().as_secs() < 120 {
                let asked = Instant::now();
                scheduler.throttles().admit(SHARD, Written { documents, inserted: documents }).await;
                longest = longest.max(asked.elapsed());
                total.set(total.get() + if began.elapsed().as_secs() >= 60 { documents } else { 0 });
                sleep(STEP).await;
            }
            longest
        };
        tokio::select! {
            waits = join_all(batches.iter().map(write)) => (total.get() / 60, waits),
            never = scan => never,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_writers_that_outrun_a_copy_wait_and_no_longer_than_they_must() {
        assert_eq!(beside_scan(&[400, 400]).await.1, [Duration::ZERO; 2]);
        for batches in [&[1, 5_000][..], &[1, 1_000, 1_000, 1_000, 1_000], &[100; 60]] {
            let (rate, waits) = beside_scan(batches).await;
            assert!((9_000..11_000).contains(&rate), "{rate} for {batches:?}");
            assert!(waits.iter().all(|wait| *wait < 8 * STEP), "{waits:?}");
            assert_eq!(waits[0].is_zero(), batches[0] == 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn changes_with_a_small_lead_are_urgent_but_delay_nobody() {
        for (copied, priority) in [(200, Priority::Urgent), (400, Priority::Growth)] {
            let (scheduler, began) = (Arc::new(Scheduler::default()), Instant::now());
            let task = scheduler.begin(Kind::Reshard, None);
            let mut lead = CopyLead::new(&task, SHARD, 1);
            for _ in 0..100 {
                scheduler.throttles().admit(SHARD, Written { documents: 100, inserted: 0 }).await;
                sleep(STEP).await;
                lead.followed(copied, false);
            }
            assert_eq!((task.priority(), began.elapsed()), (priority, 100 * STEP));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_copy_goes_before_the_compaction_of_its_source() {
        let scheduler = Arc::new(Scheduler::default());
        let _lead = CopyLead::new(&scheduler.begin(Kind::Reshard, None), SHARD, 1);
        let priorities = [(SHARD, false), (SHARD, true), (SHARD.next(), false)].map(|(shard, is_urgent)| {
            let mut compaction = Compactions(Arc::clone(&scheduler)).begin(shard, 1);
            compaction.end_step(1, is_urgent);
            scheduler.tasks()[1].priority
        });
        assert_eq!(priorities, [Priority::Routine, Priority::Urgent, Priority::Compaction]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_stalled_or_ended_copy_delays_nobody() {
        let scheduler = Arc::new(Scheduler::default());
        let task = scheduler.begin(Kind::Reshard, None);
        let is_delayed = async |shard| {
            let update = scheduler.throttles().admit(shard, Written { documents: 1_000, inserted: 0 });
            tokio::time::timeout(STEP, update).await.is_err()
        };
        for is_stalled in [true, false] {
            let mut lead = CopyLead::new(&task, SHARD, 1);
            for _ in 0..50 {
                is_delayed(SHARD).await;
                sleep(STEP).await;
                lead.followed(100, false);
            }
            assert!(task.priority() == Priority::Urgent && is_delayed(SHARD).await);
            assert!(!is_delayed(SHARD.next()).await);
            match is_stalled {
                true => sleep(STALL).await,
                false => drop(lead),
            }
            assert!(!is_delayed(SHARD).await);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn inserts_that_outrun_a_birth_hurry_it_and_wait_only_while_it_advances() {
        for (built, is_hurried, is_delayed) in [(10_000, false, false), (100, true, true), (0, true, false)] {
            let scheduler = Arc::new(Scheduler::default());
            let mut lead = CopyLead::new(&scheduler.begin(Kind::Reshard, Some(SHARD)), SHARD, 1);
            let [birth, other] =
                [SHARD.next(), SHARD].map(|shard| scheduler.begin(Kind::SnapshotSent, Some(shard)));
            let mut has_waited = false;
            for _ in 0..60 {
                let insert =
                    scheduler.throttles().admit(SHARD, Written { documents: 1_000, inserted: 1_000 });
                has_waited = tokio::time::timeout(STEP, insert).await.is_err();
                sleep(STEP).await;
                if lead.has_writers() && lead.built(built) {
                    scheduler.hurry_target(SHARD.next(), STEP);
                }
            }
            assert_eq!(
                (birth.priority() == Priority::Urgent, has_waited),
                (is_hurried, is_delayed),
                "{built}"
            );
            assert_eq!(other.priority(), Priority::Growth);
            sleep(STEP).await;
            assert_eq!(birth.priority(), Priority::Growth);
        }
    }
}
