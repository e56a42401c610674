//! The state that every part of an owner loop works with, in every role: the Raft group, its members, and the node.
//!
//! [`Core`] knows none of the other parts. They get it as an argument, and keep their own state to themselves.

mod fault_injection;
pub(crate) mod memberships;
pub(crate) mod peers;
pub(crate) mod quiesce;
pub(crate) mod ticks;

use std::sync::Arc;
use std::sync::atomic::Ordering;

use base::id::CATALOG_SHARD;
use base::{HybridClock, LogIndex, ReplicaId, ShardId, Timestamp};

use self::memberships::MembershipHistory;
use self::peers::Peers;
use self::quiesce::Quiescence;
use self::ticks::TickCounts;
use crate::activity::Slot;
use crate::bugs::Bug;
use crate::group::Group;
use crate::host_context::HostContext;
use crate::membership::Membership;
use crate::retention::LogSizes;
use crate::shared::Shared;
use crate::trace::Event;

/// A witness that lacks more bytes than this skips them with a snapshot.
const SENT_BYTES_MAX: u64 = 8 << 20;

/// One replica as a member of its Raft group.
pub(crate) struct Core {
    pub(crate) context: Arc<HostContext>,
    pub(crate) shared: Arc<Shared>,
    /// Its standing in the node's reports.
    pub(crate) slot: Arc<Slot>,
    pub(crate) group: Group,
    pub(crate) memberships: MembershipHistory,
    pub(crate) peers: Peers,
    pub(crate) ticks: TickCounts,
    pub(crate) quiescence: Quiescence,
    /// The highest index that the store has applied, as of the beginning of this turn.
    pub(crate) applied: LogIndex,
    /// The time of the newest entry that is known to be committed.
    pub(crate) newest_time: Timestamp,
    /// The sizes of the committed entries, with the cost of their deltas.
    pub(crate) log_sizes: LogSizes,
}

impl Core {
    pub(crate) fn own(&self) -> ReplicaId {
        self.shared.name.replica
    }

    pub(crate) fn shard(&self) -> ShardId {
        self.shared.name.shard
    }

    pub(crate) fn is_catalog(&self) -> bool {
        self.shard() == CATALOG_SHARD
    }

    /// The membership at the commit index.
    pub(crate) fn members(&self) -> &Membership {
        self.memberships.current()
    }

    pub(crate) fn clock(&self) -> &HybridClock {
        &self.context.options.clock
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.shared.stopping.load(Ordering::SeqCst)
    }

    pub(crate) fn has_bug(&self, bug: Bug) -> bool {
        self.context.has_bug(bug)
    }

    pub(crate) fn trace(&self, event: impl FnOnce() -> Event) {
        self.context.trace(self.own(), event);
    }

    pub(crate) fn holds_lease(&self) -> bool {
        self.shared.lease.holds(self.clock())
    }

    pub(crate) fn stored_bytes(&self) -> u64 {
        // The store reports its faults to the next flush.
        self.context.options.store.size_bytes(self.shared.name).unwrap_or(0)
    }

    /// Whether a member is a witness that gets a snapshot instead of the entries after `after`.
    pub(crate) fn skips_entries(&self, member: ReplicaId, after: LogIndex) -> bool {
        !self.shared.is_witness
            && self.members().is_witness(member)
            && !self.keeps_change()
            && self.log_sizes.between(after, self.applied).bytes > SENT_BYTES_MAX
    }

    /// Whether the log must keep the entry that has begun the joint configuration.
    pub(crate) fn keeps_change(&self) -> bool {
        let membership = self.members();
        membership.is_joint() && !membership.witnesses.is_empty()
    }
}
