//! Lets the Raft log's writer wait a moment for the rest of a burst, before it begins a slow fsync.
//!
//! A transaction prepares its shards at once, but their batches reach a node one by one. Without the wait, the first one would get an fsync
//! of its own, and the others would take twice as long.
//!
//! Invariant: no batch waits for more than half an fsync because of this. None waits on a fast disk, or while batches come alone.

use std::time::{Duration, Instant};

/// On a faster disk, a pause would be shorter than a timer can be.
const FSYNC_MIN: Duration = Duration::from_millis(1);
/// Bursts take no longer on a slower disk.
const FSYNC_MAX: Duration = Duration::from_millis(8);
/// The time of a larger write depends on its size, so sharing it saves little.
const BYTES_MAX: usize = 256 << 10;
/// A burst has ended after a pause of an fsync divided by this.
const PAUSES_PER_FSYNC: u32 = 8;
/// The share of batches that must follow another one within a pause. From half as many on, they gain more than the others lose.
const CLOSE_SHARE_MIN: f32 = 2.0 / PAUSES_PER_FSYNC as f32;
/// The averages cover about so many batches and fsyncs.
const SAMPLES: u32 = 16;

/// What the writer has seen of its disk and its batches.
pub(crate) struct Gathering {
    /// The average time of a small write.
    fsync: Duration,
    /// The share of batches that have followed another one within a pause.
    close_share: f32,
    /// When the first and the last batch of the queue have arrived.
    oldest: Instant,
    newest: Instant,
}

impl Default for Gathering {
    fn default() -> Gathering {
        let now = Instant::now();
        Gathering { fsync: Duration::ZERO, close_share: 0.0, oldest: now, newest: now }
    }
}

impl Gathering {
    /// Notes a batch, which `is_first` if the queue was empty. Reads the clock only on a slow disk.
    pub(crate) fn note_batch(&mut self, is_first: bool, clock: impl FnOnce() -> Instant) {
        if self.fsync < FSYNC_MIN {
            return;
        }
        let now = clock();
        let is_close = now < self.newest + self.fsync / PAUSES_PER_FSYNC;
        self.close_share += (f32::from(u8::from(is_close)) - self.close_share) / SAMPLES as f32;
        self.newest = now;
        if is_first {
            self.oldest = now;
        }
    }

    /// Notes how long a write of so many bytes took, with its fsync.
    pub(crate) fn note_write(&mut self, bytes: usize, took: Duration) {
        if bytes <= BYTES_MAX {
            self.fsync = (self.fsync * (SAMPLES - 1) + took.min(FSYNC_MAX)) / SAMPLES;
        }
    }

    /// Until when a queue of so many bytes should wait for a further batch, if at all.
    pub(crate) fn until(&self, bytes: usize) -> Option<Instant> {
        let pays = self.fsync >= FSYNC_MIN && self.close_share >= CLOSE_SHARE_MIN && bytes <= BYTES_MAX;
        pays.then(|| (self.newest + self.fsync / PAUSES_PER_FSYNC).min(self.oldest + self.fsync / 2))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many microseconds the last burst waits from its first batch on. Bursts have batches at these offsets.
    fn wait_us(fsync_us: u64, offsets_us: &[u64], bytes: usize) -> Option<u128> {
        let mut gathering = Gathering::default();
        let mut began = gathering.newest;
        for _ in 0..400 {
            began += Duration::from_millis(50);
            for offset in offsets_us {
                gathering.note_batch(*offset == 0, || began + Duration::from_micros(*offset));
            }
            gathering.note_write(bytes, Duration::from_micros(fsync_us));
        }
        gathering.until(bytes).map(|until| (until - began).as_nanos().div_ceil(1_000))
    }

    #[test]
    fn a_burst_on_a_slow_disk_ends_with_a_pause_or_after_half_an_fsync() {
        assert_eq!(wait_us(4_000, &[0, 200, 300], 100), Some(800));
        assert_eq!(wait_us(4_000, &[0, 400, 800, 1_200, 1_600], 100), Some(2_000));
        assert_eq!(wait_us(5_000_000, &[0, 200], 100), Some(1_200));
    }

    #[test]
    fn nothing_waits_on_a_fast_disk_or_without_bursts_or_with_large_batches() {
        assert_eq!(wait_us(900, &[0, 20, 40], 100), None);
        assert_eq!(wait_us(4_000, &[0], 100), None);
        assert_eq!(wait_us(4_000, &[0, 1_000, 2_000], 100), None);
        assert_eq!(wait_us(4_000, &[0, 200, 300], BYTES_MAX + 1), None);
    }
}
