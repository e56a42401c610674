//! Answers that leave when their entry is on the leader's disk, for a client whose node has a voter (`docs/decisions/157-two-disks.md`).
//!
//! Always holds: the client's acknowledgement is all that a vouched entry lacks for its commit, and the leader's reads wait for that entry.

use std::sync::atomic::Ordering;
use std::time::Duration;

use base::{LogIndex, MonoTime, NodeId, ReplicaId};
use raft::ProgressState;

use super::Leader;
use crate::bugs::Bug;
use crate::machine::StateMachine;
use crate::owner::core::Core;
use crate::owner::replication::read_leases::Grants;
use crate::owner::send;
use crate::vouch::{EntryId, Vouch};

/// A vouch saves a round trip, and a read waits half a round trip for it.
const READS_PER_VOUCH: u64 = 2;
/// When so many more reads have waited, there are no vouches for a while.
const EXCESS_READS_MAX: u64 = 32;
const PAUSE: Duration = Duration::from_secs(1);

/// What a leader's vouches have cost its reads.
#[derive(Default)]
pub(crate) struct VouchBudget {
    excess_reads: u64,
    paused_until: MonoTime,
}

impl VouchBudget {
    /// Whether another vouch pays.
    fn admits(&mut self, core: &Core) -> bool {
        let (now, waited) = (core.clock().monotonic(), core.shared.reads_behind.swap(0, Ordering::Relaxed));
        self.excess_reads = (self.excess_reads + waited).saturating_sub(READS_PER_VOUCH);
        if self.excess_reads > EXCESS_READS_MAX {
            *self = VouchBudget { excess_reads: 0, paused_until: now + PAUSE };
        }
        now >= self.paused_until
    }
}

impl<M: StateMachine> Leader<M> {
    /// Answers the clients whose entries have become durable here, as far as it can vouch for them. Called in each turn.
    #[inline]
    pub(crate) fn answer_vouched(&mut self, core: &Core, grants: &Grants) {
        if self.awaiting_commit.iter().any(|waiting| !waiting.vouchees.is_empty()) {
            self.vouch(core, grants);
        }
    }

    fn vouch(&mut self, core: &Core, grants: &Grants) {
        let is_durable =
            |index: LogIndex| index <= core.group.durable_index() || core.has_bug(Bug::VouchBeforeFsync);
        for waiting in self.awaiting_commit.iter_mut().take_while(|waiting| is_durable(waiting.index)) {
            // From the last one, so that the positions of the others hold.
            while let Some((position, client)) = waiting.vouchees.pop() {
                let follower = completing_follower(core, grants, client.node, waiting.index);
                let Some(follower) = follower.filter(|_| self.vouch_budget.admits(core)) else { continue };
                if !core.has_bug(Bug::ReadBehindVouch) {
                    core.shared.announced.raise(waiting.index.get());
                }
                let entry = EntryId { term: self.term, index: waiting.index };
                if client.vouch.send(Vouch { entry, follower }).is_ok() {
                    let (answer, reply) = waiting.answers.remove(position);
                    send(answer, reply);
                }
            }
        }
    }
}

/// The copy on a node, if it was sent an entry, and its acknowledgement would commit that.
fn completing_follower(core: &Core, grants: &Grants, node: NodeId, index: LogIndex) -> Option<ReplicaId> {
    let members = core.members();
    let is_there =
        |voter: &&ReplicaId| members.nodes.get(voter) == Some(&node) && !members.is_witness(**voter);
    let follower = *members.voters.iter().find(is_there).filter(|voter| **voter != core.own())?;
    let is_steady =
        !members.is_joint() && !core.group.has_pending_change() || core.has_bug(Bug::VouchDuringChange);
    let are_majority = is_steady && members.voters.contains(&core.own()) && members.voters.len() <= 3;
    let progress = core.group.progress(follower)?;
    let is_sent = progress.state == ProgressState::Replicate && progress.next_idx > index.get();
    let needs_others = !are_majority && !core.has_bug(Bug::VouchWithoutMajority)
        || grants.is_held_beside(follower) && !core.has_bug(Bug::VouchPastLeaseHolder);
    (is_sent && !needs_others).then_some(follower)
}
