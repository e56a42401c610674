//! The read times of snapshot reads, and the states of this node's replicas at these times.
//!
//! A snapshot read sees all shards as of one time, its read time (`docs/decisions/026-snapshot-reads.md`). The router that
//! chooses it opens it on the nodes before the node's clock reaches it. When a replica is about to apply the first entry
//! with a later time, it keeps a view of its store here. Without such an entry nothing is kept: the replica's current state
//! is the one at the read time.
//!
//! Always holds: a kept view contains exactly the entries of its shard up to the read time.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::limits::{READ_TIME_BYTES_MAX, READ_TIME_IDLE_MS_MAX, READ_TIMES_MAX};
use base::{HybridClock, MonoTime, ShardId, Timestamp};
use parking_lot::{Mutex, MutexGuard};

use crate::machine::ReadView;

/// A read time stays until so much was applied since, however much memory is pinned: other views must be the cause.
const KEPT_BYTES_MIN: u64 = 32 << 20;
/// Most brief read times, and how long one stays open after its last use.
const BRIEF_TIMES_MAX: usize = 4_096;
const BRIEF_IDLE: Duration = Duration::from_secs(10);
/// A read time that is still used at this age is pushed out later than others. Most transactions have ended by then.
pub const LASTING_AGE: Duration = Duration::from_millis(250);

/// For how long a read time is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// A client may come back to it.
    Client,
    /// One operation uses it. Such times have a limit of their own, so that they push out no client's.
    Brief,
}

/// A view of a replica with its published state, whose type depends on the replica's state machine.
type Kept = ReadView<dyn Any + Send + Sync>;

/// The open read times of this node, with the views that are kept for them.
#[derive(Default)]
pub(crate) struct ReadTimes {
    /// At least as late as every open read time. Zero if there has been none.
    newest: AtomicU64,
    open: Mutex<BTreeMap<Timestamp, OpenTime>>,
    /// Those of them that are brief, and some that were closed. Locked after `open`.
    brief: Mutex<BTreeSet<Timestamp>>,
    /// The times of clients that are not known to be lasting, and some that were closed. Locked after `brief`.
    unproven: Mutex<BTreeSet<Timestamp>>,
}

/// What the node has for an open read time.
struct OpenTime {
    opened: MonoTime,
    /// When it was last used.
    used: MonoTime,
    /// The bytes that the node has applied since it was opened.
    bytes_applied: u64,
    /// Whether a large transaction reads it.
    is_held: bool,
    /// The states of the shards that have applied later entries.
    kept: BTreeMap<ShardId, Kept>,
}

impl ReadTimes {
    /// Opens a read time. Returns false if it is too late for that: the node's clock has reached the time, so a replica may
    /// have applied a later entry. That also holds for a time that is open: another router has chosen it, and what was written
    /// since is not in its snapshot. Then it only stays open for longer.
    pub(crate) fn open(&self, time: Timestamp, lifetime: Lifetime, clock: &HybridClock) -> bool {
        let mut open = self.open.lock();
        // The clock is read after this. An entry that a replica applies without having seen the read time was received
        // before, so its time is at most that reading.
        self.newest.fetch_max(time.to_u64(), Ordering::SeqCst);
        let is_early = clock.now() < time;
        match open.get_mut(&time) {
            Some(open) => {
                open.used = clock.monotonic();
                if lifetime == Lifetime::Client {
                    self.brief.lock().remove(&time);
                }
            }
            None if is_early => self.insert(open, time, lifetime, clock.monotonic()),
            None => {}
        }
        is_early
    }

    /// Keeps a read time open for longer. If it is not open, the states that are still current are kept from now on.
    pub(crate) fn renew(&self, time: Timestamp, now: MonoTime) {
        let mut open = self.open.lock();
        match open.get_mut(&time) {
            Some(open) => open.used = now,
            None => {
                self.newest.fetch_max(time.to_u64(), Ordering::SeqCst);
                self.insert(open, time, Lifetime::Client, now);
            }
        }
    }

    /// Keeps a read time open for longer. Returns false if it is no longer open.
    pub(crate) fn renew_open(&self, time: Timestamp, now: MonoTime) -> bool {
        let mut open = self.open.lock();
        open.get_mut(&time).map(|open| open.used = now).is_some()
    }

    /// Lets the limits of an open read time begin again.
    pub(crate) fn hold(&self, time: Timestamp, now: MonoTime) {
        if let Some(open) = self.open.lock().get_mut(&time) {
            (open.used, open.bytes_applied, open.is_held) = (now, 0, true);
        }
    }

    /// Whether there may be an open read time at or after `applied`, the time of a replica's last applied entry. False
    /// while there are no snapshot reads.
    pub(crate) fn may_follow(&self, applied: Timestamp) -> bool {
        let newest = self.newest.load(Ordering::SeqCst);
        newest != 0 && newest >= applied.to_u64()
    }

    /// Whether a shard must keep its state before it applies an entry with the time `next`. Its last applied entry has the
    /// time `applied`.
    pub(crate) fn are_between(&self, shard: ShardId, applied: Timestamp, next: Timestamp) -> bool {
        applied < next
            && self.open.lock().range(applied..next).any(|(_, open)| !open.kept.contains_key(&shard))
    }

    /// Keeps the state of a shard for the read times between its last applied entry and the next one.
    pub(crate) fn keep(&self, shard: ShardId, applied: Timestamp, next: Timestamp, state: &Kept) {
        for (_, open) in self.open.lock().range_mut(applied..next) {
            open.kept.entry(shard).or_insert_with(|| state.clone());
        }
    }

    /// The state that was kept of a shard. `None` if the shard has applied no later entry, or if the state is lost.
    pub(crate) fn kept<S: Any + Send + Sync>(&self, shard: ShardId, time: Timestamp) -> Option<ReadView<S>> {
        let (view, state) = self.open.lock().get(&time)?.kept.get(&shard).cloned()?;
        Some((view, state.downcast().expect("all replicas of a shard have the same state machine")))
    }

    /// The read times that are lasting, or too young to tell, each with the state that is kept of a shard.
    pub(crate) fn in_use<S: Any + Send + Sync>(
        &self,
        shard: ShardId,
        now: MonoTime,
    ) -> Vec<(Timestamp, Option<Arc<S>>)> {
        let is_in_use = |open: &OpenTime| {
            open.used.since(open.opened) >= LASTING_AGE || now.since(open.opened) < 4 * LASTING_AGE
        };
        let kept = |open: &OpenTime| Arc::clone(&open.kept.get(&shard)?.1).downcast().ok();
        let open = self.open.lock();
        open.iter().filter(|(_, open)| is_in_use(open)).map(|(time, open)| (*time, kept(open))).collect()
    }

    /// Forgets the states that were kept of a shard, because its replica is damaged.
    pub(crate) fn forget(&self, shard: ShardId) {
        let kept = Vec::from_iter(self.open.lock().values_mut().filter_map(|open| open.kept.remove(&shard)));
        drop(kept);
    }

    pub(crate) fn is_open(&self, time: Timestamp) -> bool {
        self.open.lock().contains_key(&time)
    }

    /// Closes read times that keep old states, the least recently used first, for as long as memory is short.
    pub(crate) fn close_while(&self, is_short: impl Fn() -> bool) {
        if !is_short() {
            return;
        }
        let is_costly =
            |open: &OpenTime| !open.is_held && !open.kept.is_empty() && open.bytes_applied >= KEPT_BYTES_MIN;
        let mut costly: Vec<_> = self
            .open
            .lock()
            .iter()
            .filter(|(_, open)| is_costly(open))
            .map(|(time, open)| (open.used, *time))
            .collect();
        costly.sort_unstable();
        for (_, time) in costly.into_iter().take_while(|_| is_short()) {
            let closed = self.open.lock().remove(&time);
            drop(closed);
        }
    }

    /// Closes read times that nobody has used for long, or that keep too much for a disk that lacks space. `bytes_applied` were
    /// applied since the last call.
    pub(crate) fn expire(&self, now: MonoTime, bytes_applied: u64, lacks_space: bool) {
        let idle_max = Duration::from_millis(READ_TIME_IDLE_MS_MAX);
        let mut open = self.open.lock();
        let mut brief = self.brief.lock();
        let expired = open.extract_if(.., |time, open| {
            open.bytes_applied += bytes_applied;
            let idle_max = if brief.contains(time) { BRIEF_IDLE } else { idle_max };
            lacks_space && open.bytes_applied > READ_TIME_BYTES_MAX || now.since(open.used) > idle_max
        });
        let expired: Vec<_> = expired.collect();
        brief.retain(|time| open.contains_key(time));
        self.unproven.lock().retain(|time| open.contains_key(time));
        drop((brief, open));
        drop(expired);
    }

    /// Adds a read time. If there are too many with its lifetime, the oldest one ends that is not held. Lasting ones are spared, while
    /// they are at most half of all.
    fn insert(
        &self,
        mut open: MutexGuard<'_, BTreeMap<Timestamp, OpenTime>>,
        time: Timestamp,
        lifetime: Lifetime,
        now: MonoTime,
    ) {
        open.insert(
            time,
            OpenTime { opened: now, used: now, bytes_applied: 0, is_held: false, kept: BTreeMap::new() },
        );
        let (mut brief, mut unproven) = (self.brief.lock(), self.unproven.lock());
        if lifetime == Lifetime::Brief { &mut brief } else { &mut unproven }.insert(time);
        let oldest = if brief.len() > BRIEF_TIMES_MAX {
            brief.pop_first().and_then(|oldest| open.remove_entry(&oldest))
        } else if open.len() > READ_TIMES_MAX + brief.len() {
            let is_abandoned = |open: &OpenTime| !open.is_held && open.used.since(open.opened) < LASTING_AGE;
            let candidates = unproven.len().saturating_sub(READ_TIMES_MAX / 2);
            let mut candidates = std::iter::from_fn(|| unproven.pop_first()).take(candidates);
            match candidates.find(|time| open.get(time).is_some_and(is_abandoned)) {
                Some(time) => open.remove_entry(&time),
                None => open.extract_if(.., |time, open| !open.is_held && !brief.contains(time)).next(),
            }
        } else {
            None
        };
        drop((unproven, brief, open));
        // Dropping views may take a moment.
        drop(oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_memory_closes_the_least_recently_used_of_the_old_read_times() {
        use storage::Store;
        let (times, time) = (ReadTimes::default(), Timestamp::from_u64);
        let name = storage::KeyspaceName {
            shard: ShardId(2),
            replica: base::ReplicaId(1),
            generation: base::Generation(1),
        };
        let (store, _) = storage::MemoryDisk::new().open().expect("it opens");
        let view = store.create_keyspace(name).and_then(|()| store.view(name)).expect("a view");
        let at = |seconds| MonoTime(Duration::from_secs(seconds));
        [(1, 3), (2, 2), (3, 1)].into_iter().for_each(|(number, used)| times.renew(time(number), at(used)));
        times.hold(time(3), at(1));
        times.expire(at(4), KEPT_BYTES_MIN, false);
        times.renew(time(4), at(0));
        times.keep(name.shard, time(0), time(9), &(view, Arc::new(())));
        let open = || [1, 2, 3, 4].map(|number| times.is_open(time(number)));
        times.close_while(|| open() == [true; 4]);
        assert_eq!(open(), [true, false, true, true]);
        times.close_while(|| true);
        assert_eq!(open(), [false, false, true, true]);
    }

    #[test]
    fn brief_read_times_push_out_only_each_other_and_end_sooner() {
        let (times, now) = (ReadTimes::default(), MonoTime::default());
        let time = |number: usize| Timestamp::from_u64(number as u64);
        let last = 2 * READ_TIMES_MAX;
        times.renew(time(1), now);
        (2..=last).for_each(|number| times.insert(times.open.lock(), time(number), Lifetime::Brief, now));
        let open = || [1, 2, last].map(|number| times.is_open(time(number)));
        assert_eq!(open(), [true, false, true]);
        times.expire(now + 2 * BRIEF_IDLE, 0, false);
        assert_eq!(open(), [true, false, false]);
    }

    #[test]
    fn changes_end_a_read_time_only_on_a_disk_that_lacks_space() {
        let (times, now, time) = (ReadTimes::default(), MonoTime::default(), Timestamp::from_u64(1));
        times.renew(time, now);
        times.expire(now, 10 * READ_TIME_BYTES_MAX, false);
        assert!(times.is_open(time));
        times.expire(now, 0, true);
        assert!(!times.is_open(time));
    }

    #[test]
    fn only_lasting_read_times_push_out_a_lasting_one() {
        let (times, now) = (ReadTimes::default(), MonoTime::default());
        let time = |number: usize| Timestamp::from_u64(number as u64);
        let last = |number| [now, now + LASTING_AGE].into_iter().for_each(|at| times.renew(time(number), at));
        last(1);
        (2..2 * READ_TIMES_MAX).for_each(|number| times.renew(time(number), now));
        assert_eq!([1, 2].map(|number| times.is_open(time(number))), [true, false]);
        (2 * READ_TIMES_MAX..4 * READ_TIMES_MAX).for_each(last);
        assert_eq!((times.is_open(time(1)), times.open.lock().len()), (false, READ_TIMES_MAX));
    }

    #[test]
    fn newer_read_times_do_not_push_out_one_that_is_held() {
        let (times, now) = (ReadTimes::default(), MonoTime::default());
        let time = |number: usize| Timestamp::from_u64(number as u64);
        times.renew(time(1), now);
        times.hold(time(1), now);
        (2..=READ_TIMES_MAX + 1).for_each(|number| times.renew(time(number), now));
        assert_eq!([1, 2, 3].map(|number| times.renew_open(time(number), now)), [true, false, true]);
    }
}
