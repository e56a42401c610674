//! What an owner loop does wrong while a known bug is injected.
//!
//! The loop calls these functions where it would make the mistake. They have no effect without the bug, and so never in
//! a release build.

use std::sync::Arc;
use std::time::Duration;

use base::limits::SESSION_IDLE_MS_MAX;
use base::{LogIndex, MonoTime, Timestamp};
use bytes::Bytes;
use storage::{Direction, KeyRange, Scan, View};

use super::Core;
use crate::bugs::Bug;
use crate::group::LEASE;
use crate::machine::StateMachine;
use crate::shared::nanos;

/// The whole election timeout of a voter.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);

impl Core {
    /// A leader answers reads from its election on, although it may not know yet what is committed.
    pub(crate) fn serve_early(&self) {
        if self.group.leads() && self.has_bug(Bug::ReadBeforeFirstCommit) || self.serves_for_witness() {
            self.shared.proved_ns.raise(nanos(self.clock().monotonic()) + 1);
            self.shared.readers.notify_waiters();
        }
    }

    /// Whether a copy takes itself for the primary while a witness leads.
    pub(crate) fn serves_for_witness(&self) -> bool {
        self.has_bug(Bug::WitnessServesReads) && self.group.other_leader() != self.other_primary()
    }

    /// The wrong end of a lease.
    pub(crate) fn wrong_lease_end(&self, sent: MonoTime) -> Option<MonoTime> {
        if self.has_bug(Bug::LeaseWithoutMargin) {
            return Some(sent + ELECTION_TIMEOUT);
        }
        self.has_bug(Bug::LeaseFromReceipt).then(|| self.clock().monotonic() + LEASE)
    }

    /// The time that a command gives to the records that it writes.
    pub(crate) fn entry_time(&self, time: Timestamp) -> Timestamp {
        match self.has_bug(Bug::ExpireByWallClock) {
            true => Timestamp::from_millis(self.clock().wall_ms()),
            false => time,
        }
    }

    /// Up to which time records are idle by the wall clock alone.
    pub(crate) fn injected_idle_until(&self) -> Option<Timestamp> {
        let idle_ms = i64::try_from(SESSION_IDLE_MS_MAX).expect("minutes");
        let wall_ms = self.clock().wall_ms();
        self.has_bug(Bug::ExpireByWallClock).then(|| Timestamp::from_millis(wall_ms - idle_ms))
    }

    /// The view that a snapshot is made of.
    pub(crate) fn snapshot_view<M: StateMachine>(&self, view: Arc<dyn View>) -> Arc<dyn View> {
        match self.has_bug(Bug::SnapshotWithoutRetryRecords) {
            true => Arc::new(WithoutRetryRecords { view, is_retry_record: M::is_retry_record }),
            false => view,
        }
    }
}

/// A view whose scans skip retry records.
struct WithoutRetryRecords {
    view: Arc<dyn View>,
    is_retry_record: fn(&[u8]) -> bool,
}

impl View for WithoutRetryRecords {
    fn get(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        self.view.get(key)
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        let is_retry_record = self.is_retry_record;
        let is_kept = move |pair: &storage::Result<(Bytes, Bytes)>| {
            pair.as_ref().is_ok_and(|(key, _)| !is_retry_record(key))
        };
        Box::new(self.view.scan(range, direction).filter(is_kept))
    }

    fn applied_index(&self) -> storage::Result<LogIndex> {
        self.view.applied_index()
    }
}
