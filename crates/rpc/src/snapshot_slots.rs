//! Limits the snapshots that a node sends, or receives, at a time.
//!
//! A snapshot may take hours. So urgent snapshots, repairs and all others have separate slots, and the node's scheduler divides the pace
//! among those that run. Always holds: no snapshot waits for the slot of one that began with a lower priority.

use base::limits::SNAPSHOTS_AT_A_TIME;
use replica::pace::Priority;
use tokio::sync::Semaphore;

pub(crate) struct SnapshotSlots([Semaphore; 3]);

impl SnapshotSlots {
    pub(crate) fn new() -> SnapshotSlots {
        SnapshotSlots(std::array::from_fn(|_| Semaphore::new(SNAPSHOTS_AT_A_TIME)))
    }

    pub(crate) fn of(&self, priority: Priority) -> &Semaphore {
        let [urgent, repairs, others] = &self.0;
        match priority {
            Priority::Urgent => urgent,
            Priority::Repair => repairs,
            _ => others,
        }
    }

    /// Fails all who wait for a slot, now or later.
    pub(crate) fn close(&self) {
        self.0.iter().for_each(Semaphore::close);
    }
}
