//! When an owner loop removes entries from its Raft log.
//!
//! Called at the end of every turn. Always holds: an entry is removed only after the store durably has its changes. Up
//! to a limit, the log keeps entries that a responding replica still needs: if the log is compacted past a snapshot
//! that is being sent, that snapshot is useless.

use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};
use storage::ReplicaWrites;

use super::Owner;
use crate::machine::StateMachine;
use crate::metrics::count;
use crate::trace::Event;

/// For replicas that are behind and respond, the log may grow to this many times the policy's limits.
const BEHIND_FACTOR: u64 = 8;
/// From this many times the policy's limits on, snapshots are no longer throttled, so that they arrive while they are useful.
const HURRY_FACTOR: u64 = 2;

impl<M: StateMachine> Owner<M> {
    /// Removes entries that are no longer needed, if there are enough of them.
    pub(super) fn compact(&mut self) -> storage::Result<()> {
        let durable = self.shared.durable.index().min(self.applied);
        let truncated = self.group.log().truncated().0;
        if durable <= truncated {
            return Ok(());
        }
        let policy = self.context.options.compaction;
        let wanted = self.shared.compaction_wanted.swap(false, Ordering::SeqCst);
        let entries = durable.get() - truncated.get();
        if !wanted && entries < policy.entries_max && self.log_bytes < policy.bytes_max {
            return Ok(());
        }
        let is_below = |factor: u64| {
            entries < policy.entries_max.saturating_mul(factor)
                && (self.log_bytes as u64) < (policy.bytes_max as u64).saturating_mul(factor)
        };
        if !is_below(HURRY_FACTOR) {
            self.sending.hurry();
        }
        let end = if is_below(BEHIND_FACTOR) { self.needed_from().min(durable) } else { durable };
        match end > truncated {
            true => self.compact_to(end),
            false => Ok(()),
        }
    }

    fn compact_to(&mut self, end: LogIndex) -> storage::Result<()> {
        let (truncated, last) = (self.group.log().truncated().0, self.group.last_index());
        let term =
            self.group.log().term_of(end)?.expect("an applied entry is in the log until it is compacted");
        self.group.log_mut().compact(end, term);
        self.memberships.set_last_timestamp(self.entry_times.newest());
        // The sizes of single entries are not known, so all count the same.
        let (kept, all) = (last.get() - end.get(), last.get() - truncated.get());
        let kept_bytes = self.log_bytes as u128 * u128::from(kept) / u128::from(all);
        let unapplied_bytes = self.role.leader().map_or(0, |leader| leader.unapplied_bytes);
        self.log_bytes = usize::try_from(kept_bytes).expect("less than before").max(unapplied_bytes);
        let state = Some(self.log_state());
        let writes = ReplicaWrites { state, compact_to: Some(end), ..ReplicaWrites::default() };
        self.submit(vec![(self.shared.name.replica, writes)], None);
        count(&self.context.metrics.compactions, 1);
        self.trace(|| Event::Compacted { index: end });
        Ok(())
    }

    /// The lowest index that a responding replica has, as far as a leader knows: it needs the entries after that. If
    /// its next entry is gone already, it gets a snapshot, and then needs the entries after that.
    fn needed_from(&self) -> LogIndex {
        let truncated = self.group.log().truncated().0;
        let has = |replica: ReplicaId| {
            let matched = self.group.matched(replica).filter(|matched| *matched >= truncated);
            matched.or_else(|| self.sending.index(replica))
        };
        self.responding()
            .filter(|replica| !self.is_paused(*replica))
            .filter_map(has)
            .min()
            .unwrap_or(LogIndex(u64::MAX))
    }
}
