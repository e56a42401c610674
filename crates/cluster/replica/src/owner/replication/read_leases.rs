//! Read leases: how a leader lets followers answer linearizable reads (`docs/decisions/071-reads-of-many-shards.md`).
//!
//! These are quorum leases. While a follower holds one, it is a part of every quorum that commits an entry. So if it has applied all
//! entries that it has acknowledged, it has every committed write (`shared::read_lease`). The consensus library does not know of
//! this: the leader only delays the acknowledgements of the other followers, as a network might.
//!
//! Always holds, until the last lease has ended:
//! - No other leader is elected. A read lease ends no later than the leader's own. The replica that has granted it neither votes
//!   nor campaigns, even after it has stepped down, and postpones a transfer.
//! - The leader's own reads have all entries that it has announced as committed, because a holder may have shown them.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LogIndex, MonoTime, NodeId, ReplicaId, Term};
use raft::eraftpb::{Message, MessageType};

use crate::bugs::Bug;
use crate::group::begins_election;
use crate::owner::core::Core;
use crate::shared::{READ_LEASE_MAX, ReadLease};
use crate::vouch::EntryId;

/// For how long commits may wait for a holder between two renewals.
const DELAY_MAX: Duration = Duration::from_millis(20);
/// A follower with a longer round trip gets no lease. That of a busy node is far longer than its distance explains.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(50);
/// For how long a follower gets no lease after one that has cost the writes too much.
const PAUSE: Duration = Duration::from_secs(2);

/// The leases that a replica has granted. They outlast its term.
#[derive(Default)]
pub(crate) struct Grants {
    running: BTreeMap<ReplicaId, Grant>,
    /// The highest acknowledgement of each follower that is ahead of a holder.
    delayed: BTreeMap<u64, Message>,
    paused_until: BTreeMap<ReplicaId, MonoTime>,
    /// The replica that takes over when the leases have ended.
    successor: Option<ReplicaId>,
}

struct Grant {
    until: MonoTime,
    /// The holder reads only if it has applied this entry, so that one may be committed.
    covered: LogIndex,
    /// The last entry at the last renewal.
    renewed_at: LogIndex,
    /// For how long the holder has been behind another follower since then, without the time since `late_since`.
    delay: Duration,
    late_since: Option<MonoTime>,
}

impl Grants {
    pub(crate) fn is_held_by(&self, replica: ReplicaId) -> bool {
        self.running.contains_key(&replica)
    }

    pub(crate) fn is_held_beside(&self, replica: ReplicaId) -> bool {
        self.running.keys().any(|holder| *holder != replica)
    }

    /// The last entry that may be committed.
    fn commit_max(&self) -> u64 {
        self.running.values().map(|grant| grant.covered.get()).min().unwrap_or(u64::MAX)
    }

    /// Counts the delays, and ends the leases whose time is over.
    fn advance(&mut self, now: MonoTime) {
        let highest = self.delayed.values().map(|message| LogIndex(message.index)).max();
        self.running.retain(|holder, grant| {
            grant.delay += grant.late_since.map_or(Duration::ZERO, |since| now.since(since));
            grant.late_since = (highest > Some(grant.covered)).then_some(now);
            if grant.delay > DELAY_MAX {
                self.paused_until.insert(*holder, now + PAUSE);
            }
            now < grant.until
        });
    }

    /// The replica on a node, if it may get a lease.
    pub(crate) fn holder_on(&mut self, core: &mut Core, node: NodeId) -> Option<ReplicaId> {
        self.release_acknowledgements(core);
        let members = core.members();
        let holder = *members.voters.iter().find(|voter| members.nodes.get(voter) == Some(&node))?;
        // The request is then that of a learner beside the witness.
        if members.is_witness(holder) && !core.has_bug(Bug::WitnessHoldsLease) {
            return None;
        }
        let is_steady = !members.is_joint()
            && !core.group.has_pending_change()
            && self.successor.is_none()
            && !core.is_stopping();
        let has_all = core.group.matched(holder)? >= core.group.commit();
        let is_near = core.context.options.transport.round_trip(node) <= ROUND_TRIP_MAX;
        (holder != core.own() && is_steady && has_all && is_near).then_some(holder)
    }

    /// Grants or renews the lease of such a replica. It is not renewed after more entries than `entries_max`.
    pub(crate) fn grant(&mut self, core: &Core, holder: ReplicaId, entries_max: u64) -> Option<ReadLease> {
        let (now, last) = (core.clock().monotonic(), core.group.last_index());
        let Grants { running, paused_until, .. } = self;
        paused_until.retain(|_, until| now < *until);
        let earlier = running.get(&holder);
        if earlier.is_some_and(|grant| last.get().saturating_sub(grant.renewed_at.get()) > entries_max) {
            paused_until.insert(holder, now + PAUSE);
        }
        let until = core.shared.lease.end().min(now + READ_LEASE_MAX);
        if until <= now || paused_until.contains_key(&holder) {
            return None;
        }
        let (covered, late_since) = earlier.map_or((last, None), |grant| (grant.covered, grant.late_since));
        running.insert(holder, Grant { until, covered, renewed_at: last, delay: Duration::ZERO, late_since });
        self.publish_announced(core);
        Some(ReadLease { index: covered, duration_ms: until.since(now).as_millis() as u64 })
    }

    /// Passes a peer's message to the group, as far as the leases allow it.
    pub(crate) fn step_within_leases(&mut self, core: &mut Core, message: Message) {
        if self.running.is_empty() {
            return core.group.step(message);
        }
        let acknowledges = is_acknowledgement(&message) && message.term == core.group.term().get();
        if acknowledges && !core.has_bug(Bug::CommitWithoutLeaseHolder) {
            if let Some(grant) = self.running.get_mut(&ReplicaId(message.from)) {
                grant.covered = grant.covered.max(LogIndex(message.index));
            }
            if self.delayed.get(&message.from).is_none_or(|earlier| earlier.index < message.index) {
                self.delayed.insert(message.from, message);
            }
            self.release_acknowledgements(core);
        } else if !begins_election(&message) || core.has_bug(Bug::TransferDuringReadLease) {
            core.group.step(message);
        }
    }

    /// Tells the group of the delayed acknowledgements, up to the entry that all holders have.
    fn release_acknowledgements(&mut self, core: &mut Core) {
        self.advance(core.clock().monotonic());
        let commit_max = self.commit_max();
        self.delayed.retain(|_, message| {
            let part = Message { index: message.index.min(commit_max), ..message.clone() };
            core.group.step(part);
            message.index > commit_max
        });
    }

    /// Called before messages leave. The group may have committed entries that are not durable here yet.
    pub(crate) fn publish_announced(&self, core: &Core) {
        if !self.running.is_empty() && !core.has_bug(Bug::LeaderBehindLeaseHolder) {
            core.shared.announced.raise(core.group.commit().get());
        }
    }

    /// Whether a transfer of leadership has to wait for leases. It then begins with the tick after their end.
    pub(crate) fn postpones_transfer(&mut self, core: &Core, to: ReplicaId) -> bool {
        let waits = !self.running.is_empty() && !core.has_bug(Bug::TransferDuringReadLease);
        self.successor = waits.then_some(to);
        waits
    }

    /// Returns the successor of a postponed transfer, to try it again.
    pub(crate) fn tick(&mut self, core: &mut Core) -> Option<ReplicaId> {
        if !self.running.is_empty() {
            self.release_acknowledgements(core);
        }
        self.successor.take()
    }
}

/// Called before a message of a follower leaves.
pub(crate) fn publish_acknowledged(core: &Core, message: &Message) {
    if !is_acknowledgement(message) {
        return;
    }
    if !core.has_bug(Bug::LeasedReadBeforeApply) {
        core.shared.read_lease.acknowledged.raise(message.index);
    }
    let mut newest = core.shared.acknowledged.lock();
    *newest = Some(EntryId { term: Term(message.term), index: LogIndex(message.index) }).max(*newest);
    drop(newest);
    core.shared.acknowledgements.notify_waiters();
}

fn is_acknowledgement(message: &Message) -> bool {
    message.get_msg_type() == MessageType::MsgAppendResponse && !message.reject
}
