//! When the disk of a leader's Raft log counts as stalled. No client of that leader gets an answer, although the other replicas may have all
//! entries. So it transfers its leadership.

use crate::group::TICK_MS;
use crate::owner::core::Core;

/// A write is stalled after this many times the usual ticks. The least is longer than a healthy disk takes, and about as long as an election.
const STALL_TIMES_USUAL: u64 = 8;
const STALLED_TICKS_MIN: u64 = 10;
const STALLED_TICKS_MAX: u64 = 60;

/// For how long the Raft log's disk has completed no write.
#[derive(Default)]
pub(crate) struct LogStall {
    /// The number up to which log writes were durable in the last tick.
    durable_number: u64,
    ticks: u64,
    /// A moving average of the ticks that writes took, in eighths.
    usual_eighths: u64,
}

impl LogStall {
    /// Whether the leader should transfer its leadership now. Called in each tick.
    pub(crate) fn demands_transfer(&mut self, core: &Core) -> bool {
        let ticks = self.tick(core.group.durable_number(), core.group.is_idle());
        let is_due = ticks > 0 && ticks.is_multiple_of(self.ticks_max()) && core.has_successors();
        if is_due {
            let (shard, stalled_ms) = (core.shard(), ticks * TICK_MS);
            tracing::warn!(%shard, stalled_ms, "the Raft log's disk is stalled: transferring leadership");
        }
        is_due
    }

    /// For how many ticks a log write may take. Where all disks are slow, leadership would otherwise go round and round.
    fn ticks_max(&self) -> u64 {
        (self.usual_eighths * STALL_TIMES_USUAL / 8).clamp(STALLED_TICKS_MIN, STALLED_TICKS_MAX)
    }

    /// Counts a tick. Returns for how many ticks no write has completed although some are under way.
    fn tick(&mut self, durable_number: u64, is_idle: bool) -> u64 {
        let is_stalled = !is_idle && durable_number == self.durable_number;
        if durable_number != self.durable_number {
            self.usual_eighths = self.usual_eighths * 7 / 8 + self.ticks;
        }
        (self.durable_number, self.ticks) = (durable_number, if is_stalled { self.ticks + 1 } else { 0 });
        self.ticks
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_that_is_always_slow_may_take_longer_than_one_that_was_slow_once() {
        let limit = |writes: &[u64]| {
            let mut stall = LogStall::default();
            for (number, ticks) in (1..).zip(writes) {
                (0..=*ticks).for_each(|_| _ = stall.tick(number, false));
            }
            stall.ticks_max()
        };
        assert_eq!([limit(&[0, 9, 0]), limit(&[3; 40]), limit(&[50; 40])], [10, 17, 60]);
    }
}
