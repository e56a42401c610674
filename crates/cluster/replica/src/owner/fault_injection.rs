//! What an owner loop does wrong while a known bug is injected.
//!
//! The loop calls these functions where it would make the mistake. They have no effect without the bug, and so never in
//! a release build.

use std::sync::Arc;
use std::time::Duration;

use base::limits::SESSION_IDLE_MS_MAX;
use base::{LogIndex, MonoTime, Term, Timestamp};
use bytes::Bytes;
use storage::{Direction, KeyRange, ReplicaLogState, Scan, View};

use super::Owner;
use crate::apply::{Change, Committed};
use crate::bugs::Bug;
use crate::group::{LEASE, Logging};
use crate::machine::StateMachine;
use crate::overlay::Overlay;
use crate::shared::nanos;

/// The whole election timeout of a voter.
const ELECTION_TIMEOUT: Duration = Duration::from_millis(400);

/// State of the injected bugs.
#[derive(Default)]
pub(super) struct FaultInjection {
    /// The highest index that was applied before it was committed.
    pub(super) applied_early: Option<LogIndex>,
    /// The proposals of a former term as leader, which the next one evaluates against.
    pub(super) lost_overlay: Overlay,
    /// The term that was written last.
    written_term: Option<Term>,
    /// Whether the next write has to contain a newer term.
    owes_term: bool,
}

impl<M: StateMachine> Owner<M> {
    /// Whether log writes are wrong about term and vote.
    pub(super) fn damages_state(&self) -> bool {
        self.context.has_bug(Bug::VoteWithoutPersisting) || self.context.has_bug(Bug::TermAndVoteApart)
    }

    /// The wrong state that a log write contains instead.
    pub(super) fn damaged_state(&mut self, vote: bool) -> Option<ReplicaLogState> {
        if self.context.has_bug(Bug::VoteWithoutPersisting) {
            return None;
        }
        let state = self.log_state();
        let written = *self.fault_injection.written_term.get_or_insert(Term(state.term.get() - 1));
        if vote {
            self.fault_injection.owes_term = true;
            return Some(ReplicaLogState { term: written, ..state });
        }
        self.fault_injection.written_term = Some(state.term);
        std::mem::take(&mut self.fault_injection.owes_term).then_some(state)
    }

    /// A leader answers reads from its election on, although it may not know yet what is committed.
    pub(super) fn serve_early(&mut self) {
        if self.group.leads() && self.context.has_bug(Bug::ReadBeforeFirstCommit) || self.serves_for_witness()
        {
            self.shared.proved_ns.raise(nanos(self.context.options.clock.monotonic()) + 1);
            self.shared.readers.notify_waiters();
        }
    }

    /// Whether a copy takes itself for the primary while a witness leads.
    pub(super) fn serves_for_witness(&self) -> bool {
        self.context.has_bug(Bug::WitnessServesReads) && self.group.other_leader() != self.other_primary()
    }

    /// A follower applies entries that it is about to log.
    pub(super) fn apply_early(&mut self, logging: &Logging) {
        if self.group.leads() || !self.context.has_bug(Bug::ApplyBeforeCommit) {
            return;
        }
        let mut early = Vec::new();
        for entry in logging
            .runs
            .iter()
            .flatten()
            .filter(|entry| Some(entry.index) > self.fault_injection.applied_early)
        {
            let data = if entry.kind == 0 { entry.data.clone() } else { Bytes::new() };
            early.push(Committed { index: entry.index, change: Change::Data(data) });
        }
        if let Some(last) = early.last() {
            self.fault_injection.applied_early = Some(last.index);
            self.applier.submit(early);
        }
    }

    /// The wrong end of a lease.
    pub(super) fn wrong_lease_end(&self, sent: MonoTime) -> Option<MonoTime> {
        if self.context.has_bug(Bug::LeaseWithoutMargin) {
            return Some(sent + ELECTION_TIMEOUT);
        }
        self.context.has_bug(Bug::LeaseFromReceipt).then(|| self.context.options.clock.monotonic() + LEASE)
    }

    /// The time that a command gives to the records that it writes.
    pub(super) fn entry_time(&self, time: Timestamp) -> Timestamp {
        match self.context.has_bug(Bug::ExpireByWallClock) {
            true => Timestamp::from_millis(self.context.options.clock.wall_ms()),
            false => time,
        }
    }

    /// Up to which time records are idle by the wall clock alone.
    pub(super) fn injected_idle_until(&self) -> Option<Timestamp> {
        let idle_ms = i64::try_from(SESSION_IDLE_MS_MAX).expect("minutes");
        let wall_ms = self.context.options.clock.wall_ms();
        self.context.has_bug(Bug::ExpireByWallClock).then(|| Timestamp::from_millis(wall_ms - idle_ms))
    }

    /// Whether a leader changes the membership before it has committed an entry of its own term.
    pub(super) fn changes_early(&self) -> bool {
        self.group.leads() && self.context.has_bug(Bug::ChangeBeforeFirstCommit)
    }

    /// The view that a snapshot is made of.
    pub(super) fn snapshot_view(&self, view: Arc<dyn View>) -> Arc<dyn View> {
        match self.context.has_bug(Bug::SnapshotWithoutRetryRecords) {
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
