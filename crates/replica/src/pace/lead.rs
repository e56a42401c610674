//! Keeps the copy of a shard ahead of the shard's writers, so that a reshard ends (`docs/decisions/124-splits-side-by-side.md`).
//!
//! The copy must handle a multiple of the documents that are written meanwhile. While it does not, its task is urgent. If that is not
//! enough, it builds up a lag in seconds, and each written document waits (`throttle`). The wait grows with the square of the lag, so
//! the lag stops growing where the writers, however many, have the rate that the copy allows.
//!
//! Always holds: writers wait only after the copy has been too slow for [`LAG_S_FREE`].

use base::ShardId;
use tokio::time::Instant;

use super::kind::Priority;
use super::task::Task;
use super::throttle::{STALL, Throttle};

/// A scan reads so many documents for each inserted one. So its source grows by at most a half.
const SCAN_LEAD: f64 = 3.0;
/// The same for the changes after the scan.
const FOLLOW_LEAD: f64 = 1.5;
/// Rates are means over about so many seconds.
const MEAN_S: f64 = 1.0;
/// The lag that delays no writer, and the further lag at which a single writer would have just the allowed rate.
const LAG_S_FREE: f64 = 2.0;
const LAG_S_UNIT: f64 = 2.0;
/// Once the copy has caught up, a delay fades over so many seconds. Otherwise writers would run away again just before the seal.
const FADE_S: f64 = 10.0;

/// Compares the copy of one shard with its writers. The leader of the shard has it while it copies.
pub struct CopyLead {
    task: Task,
    shard: ShardId,
    batches: f64,
    /// When the copy last made progress.
    sampled: Instant,
    /// Sums in which older samples fade.
    seconds: f64,
    copied: f64,
    written: f64,
    lag_s: f64,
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
            batches: batches as f64,
            sampled: Instant::now(),
            seconds: 0.0,
            copied: 0.0,
            written: 0.0,
            lag_s: 0.0,
            delay_s: 0.0,
            outrun: None,
            has_caught_up: false,
        }
    }

    /// Notes a piece of the scan.
    pub fn scanned(&mut self, documents: usize, is_last: bool) {
        let is_outrun = self.sample(documents, SCAN_LEAD, false);
        // The targets sort their indexes with the last priority.
        let is_urgent = is_outrun || is_last && self.outrun.is_some_and(|outrun| outrun.elapsed() < STALL);
        // An urgent scan would ignore the operator's ceiling.
        self.set_urgent(is_urgent && self.task.0.scheduler.limits().bytes_per_s_max.is_none());
    }

    /// Notes the changes of documents that were sent since the last call, and whether so few are left that the shard can be sealed.
    pub fn followed(&mut self, documents: usize, is_caught_up: bool) {
        if !self.with_throttle(|throttle| std::mem::replace(&mut throttle.is_following, true)) {
            (self.lag_s, self.batches) = (0.0, 1.0);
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
        let (elapsed_s, kept) = (elapsed.as_secs_f64(), MEAN_S / (MEAN_S + elapsed.as_secs_f64()));
        self.seconds = self.seconds * kept + elapsed_s;
        self.copied = (self.copied * kept + copied as f64).max(1.0);
        self.written = self.written * kept + written as f64;
        let excess = (lead * self.written / self.copied - 1.0).min(1.0);
        self.lag_s = match is_caught_up || elapsed >= STALL {
            true => 0.0,
            false => (self.lag_s + excess * elapsed_s.min(MEAN_S)).max(0.0),
        };
        let units = (self.lag_s - LAG_S_FREE).max(0.0) / LAG_S_UNIT;
        let fading_s = if self.has_caught_up { self.delay_s * FADE_S / (FADE_S + elapsed_s) } else { 0.0 };
        self.delay_s = fading_s.max(units * units * lead * self.seconds / self.copied);
        self.with_throttle(|throttle| throttle.delay = Some((self.delay_s, now)));
        let is_outrun = self.batches * lead * self.written > self.copied || self.lag_s > 0.0;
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
    use tokio::time::sleep;

    use super::super::{Kind, Scheduler, Written};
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
}
