//! Keeps what read views pin within the memory budget (`docs/decisions/054-deletes-and-views.md`).
//!
//! A view keeps memtables and files that the store has replaced. Its memtables go to the disk. On a newer view, a cursor could miss or
//! repeat a document that has changed, so it gives its own up only if the disk has no room, or for an erasure. Snapshots then end.

use std::time::Duration;

use base::limits::READ_VIEW_AGE_MS_MAX;
use base::{MonoTime, Reservation};
use storage::Purpose;

use super::Reader;

/// One snapshot alone can pin nearly this much. It must work with the smallest budget too.
const SNAPSHOT_BYTES_MIN: u64 = 128 << 20;
/// While little is pinned, the cursors are visited this often.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The share of the memory budget that views have.
pub struct PinnedMemory {
    reservation: Reservation,
    swept: MonoTime,
}

impl Reader {
    /// The state of [`Reader::limit_pinned`], before its first call.
    pub fn pinned_memory(&self) -> PinnedMemory {
        PinnedMemory { reservation: self.cluster.memory.reservation(), swept: self.cluster.clock.monotonic() }
    }

    /// Spills or releases views that pin too much, and counts what stays pinned. Blocks while memory and files are freed.
    pub fn limit_pinned(&self, pinned: &mut PinnedMemory) {
        let (host, now) = (&self.cluster.host, self.cluster.clock.monotonic());
        let budget = self.cluster.memory.bytes_max().unwrap_or(usize::MAX) as u64;
        if host.pinned_bytes() > budget / 4 && !host.spill_pinned(budget / 4) {
            self.release_idle_views(Duration::ZERO);
            host.close_read_times_beyond((budget / 2).max(SNAPSHOT_BYTES_MIN));
        } else if now.since(pinned.swept) >= SWEEP_INTERVAL {
            self.release_idle_views(self.age_in_the_way());
            pinned.swept = now;
        }
        // Running operations keep their views, and must not lock out the requests that would end them.
        pinned.reservation.set_allocated(host.pinned_bytes().min(budget / 2) as usize);
    }

    /// The age from which a view keeps files that must go. The history of an erasure is removed a little after its request.
    fn age_in_the_way(&self) -> Duration {
        let age_min = Duration::from_millis(READ_VIEW_AGE_MS_MAX);
        if !self.cluster.host.disk().allows(Purpose::Background) {
            return age_min;
        }
        let requests = self.cluster.catalog.copy().forgotten().erasures();
        let Some(latest) = requests.iter().map(|request| request.time).max() else { return Duration::MAX };
        let since_ms = u64::try_from(self.cluster.clock.now().millis() - latest.millis()).unwrap_or(0);
        Duration::from_millis(since_ms).saturating_sub(age_min).max(age_min)
    }

    fn release_idle_views(&self, age_min: Duration) {
        let (now, mut released) = (self.cluster.clock.monotonic(), Vec::new());
        self.cursors.visit_idle(|scan| {
            let is_released = match scan.read_time {
                Some(time) => !self.cluster.host.keeps_read_time(time),
                None => now.since(scan.view_since) >= age_min,
            };
            if is_released {
                released.extend(scan.read.release_view());
            }
        });
        // Only now, because other operations need the registry's lock.
        drop(released);
    }
}
