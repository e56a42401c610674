//! Decides whether a disk is so quick that a thread should wait for it *in place*: without giving its tasks or its read to another thread.
//!
//! It is a token bucket. A quick read earns at most the CPU time of such a hand-over, and a slow one pays for its delay. Invariant: a
//! disk counts as slow until hundreds of reads have shown otherwise, so no read in place is a mere probe.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

/// A read is slow beyond this time.
const QUICK_US_MAX: u64 = 120;
const HAND_OVER_US: u64 = 30;
/// A read that was handed over pays at most this. Its thread is one of many, and may only have waited for a core.
const HANDED_OVER_COST_US_MAX: u64 = 120;
/// The disk is quick with more than half of this.
const CREDIT_US_MAX: u64 = 20_000;

/// What recent misses have shown of a disk. It is an estimate, so threads may overwrite each other's changes.
#[derive(Default)]
pub(crate) struct DiskSpeed {
    credit_us: AtomicU64,
}

impl DiskSpeed {
    pub(super) fn is_quick(&self) -> bool {
        self.credit_us.load(Relaxed) > CREDIT_US_MAX / 2
    }

    pub(super) fn time<T>(&self, read: impl FnOnce() -> T) -> T {
        let (is_in_place, began) = (self.is_quick(), Instant::now());
        let result = read();
        self.note(began.elapsed().as_micros() as u64, is_in_place);
        result
    }

    pub(super) fn note(&self, read_us: u64, is_in_place: bool) {
        let earned = QUICK_US_MAX.saturating_sub(read_us).min(HAND_OVER_US);
        let delay = read_us.saturating_sub(QUICK_US_MAX);
        let cost = if is_in_place { delay } else { delay.min(HANDED_OVER_COST_US_MAX) };
        let credit = (self.credit_us.load(Relaxed) + earned).saturating_sub(cost);
        self.credit_us.store(credit.min(CREDIT_US_MAX), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn few_slow_reads_wait_in_place() {
        let disk = DiskSpeed::default();
        let in_place = |reads: usize, us: u64| {
            (0..reads).map(|_| disk.is_quick()).inspect(|is| disk.note(us, *is)).filter(|is| *is).count()
        };
        assert_eq!([in_place(1_000, 2_000), in_place(1_000, 150), in_place(1_000, 60)], [0, 0, 666]);
        assert_eq!([in_place(1, 3_000), in_place(1_000, 60)], [1, 1_000], "a thread has lost its core");
        assert_eq!([in_place(1_000, 2_000), in_place(1_000, 60), in_place(1_000, 20_000)], [6, 666, 1]);
    }
}
