//! A follower's read lease: until when it may answer linearizable reads (`owner::replication::read_leases`).
//!
//! Always holds: an acknowledgement is published here before it is sent, and a change of the membership before it is applied.

use std::time::Duration;

use base::{LogIndex, MonoTime};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;

use super::Mark;

/// The longest read lease, and so the longest time for which a follower that fails can delay a write.
pub const READ_LEASE_MAX: Duration = Duration::from_millis(200);

/// A leader's promise to commit no entry after `index` before the follower has acknowledged it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ReadLease {
    /// The follower must have applied this entry.
    #[n(0)]
    pub index: LogIndex,
    /// For how long the leader keeps the promise, by its own clock.
    #[n(1)]
    pub duration_ms: u64,
}

impl ReadLease {
    /// For how long after its request the follower relies on it. Its clock may be a tenth slow, and the leader's a tenth fast.
    pub fn usable(&self) -> Duration {
        Duration::from_millis(self.duration_ms).min(READ_LEASE_MAX) * 4 / 5
    }
}

/// The read lease that this follower holds, and what it has acknowledged.
#[derive(Default)]
pub(crate) struct HeldLease {
    /// The end of the lease, and its index.
    lease: Mutex<Option<(MonoTime, LogIndex)>>,
    /// The highest index that this replica has acknowledged to any leader.
    pub(crate) acknowledged: Mark,
    /// The last change of the membership. It ends all earlier leases.
    pub(crate) members_changed: Mark,
}

impl HeldLease {
    pub(crate) fn accept(&self, lease: ReadLease, asked: MonoTime) {
        let mut held = self.lease.lock();
        *held = (*held).max(Some((asked + lease.usable(), lease.index)));
    }

    /// The end of the lease, if the replica has applied all that the leader can have committed under it.
    pub(crate) fn current_until(&self, applied: &Mark) -> Option<MonoTime> {
        let (until, index) = (*self.lease.lock())?;
        let needed = index.max(self.acknowledged.index());
        (applied.index() >= needed && self.members_changed.index() <= index).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lease_needs_all_acknowledged_entries_and_ends_with_a_change_of_members() {
        let (held, applied) = (HeldLease::default(), Mark::new(4));
        let lease = ReadLease { index: LogIndex(5), duration_ms: u64::MAX };
        held.accept(lease, MonoTime::default());
        assert_eq!(held.current_until(&applied), None);
        applied.raise(5);
        assert_eq!(held.current_until(&applied), Some(MonoTime(Duration::from_millis(160))));
        held.acknowledged.raise(6);
        assert_eq!(held.current_until(&applied), None);
        held.members_changed.raise(6);
        applied.raise(6);
        held.accept(lease, MonoTime(Duration::from_millis(1)));
        assert_eq!(held.current_until(&applied), None, "a late reply does not renew it");
    }
}
