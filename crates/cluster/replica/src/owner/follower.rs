//! What a replica needs only while it does not lead.
//!
//! Created when the replica is opened or stops leading, and dropped when it wins an election.

use base::{NodeId, ReplicaId, Term};
use raft::eraftpb::{Message, MessageType};

use super::core::Core;

/// Ticks without a leader after which waiting commands are refused, so that their senders look for the primary
/// elsewhere.
const LEADERLESS_TICKS_MAX: u64 = 100;
/// The ticks between two attempts of a learner to find its leader.
const SEARCH_TICKS: u64 = 16;

/// The owner loop's state as a follower, candidate or learner.
#[derive(Default)]
pub(crate) struct Follower {
    /// Ticks since a leader was last known.
    leaderless_ticks: u64,
    /// The leader's request to campaign at once, until that is possible.
    pending_timeout_now: Option<Message>,
}

impl Follower {
    pub(crate) fn tick(&mut self, has_leader: bool) {
        self.leaderless_ticks = if has_leader { 0 } else { self.leaderless_ticks + 1 };
    }

    /// Whether a leader has asked this follower to campaign, and it has not done so yet.
    pub(crate) fn has_pending_timeout_now(&self) -> bool {
        self.pending_timeout_now.is_some()
    }

    /// Whether there has been no leader for so long that commands are refused.
    pub(crate) fn is_leaderless(&self) -> bool {
        self.leaderless_ticks >= LEADERLESS_TICKS_MAX
    }

    /// A leader that transfers its leadership asks this replica to campaign. A request of a newer term replaces an older one.
    pub(crate) fn receive_timeout_now(&mut self, core: &Core, from: NodeId, message: Message) {
        // A witness has served nothing that its successor could take over.
        if !core.members().is_witness(ReplicaId(message.from)) {
            let mut transfer = core.shared.transfer.lock();
            *transfer = (*transfer).max(Some((Term(message.term), from)));
        }
        let newer = self.pending_timeout_now.take().filter(|earlier| earlier.term > message.term);
        self.pending_timeout_now = newer.or(Some(message));
    }

    /// Campaigns if a leader has asked for it. This waits while a change of the membership is committed and not
    /// applied, because the library would drop the request. It also waits while the log of a sole voter is not durable.
    pub(crate) fn campaign_if_requested(&mut self, core: &mut Core) {
        let is_taken = core.shared.commit.index() >= core.group.commit();
        let may_campaign = is_taken && core.memberships.is_applied(core.applied) && core.group.may_campaign();
        if let Some(message) = self.pending_timeout_now.take_if(|_| may_campaign) {
            core.group.step(message);
        }
    }
}

/// Campaigns at once if this replica is a voter and nobody leads.
pub(crate) fn campaign(core: &mut Core) -> storage::Result<()> {
    let has_leader = core.group.leads() || core.group.other_leader().is_some();
    // A new campaign would discard the votes that are on their way.
    let awaits_votes = core.group.is_candidate() && core.ticks.has_round_trip();
    if has_leader || awaits_votes || !core.members().voters.contains(&core.own()) {
        return Ok(());
    }
    core.group.campaign()
}

/// The leader's node is probably lost. Each voting copy gets its own election timeout, so that they campaign one after
/// the other.
pub(crate) fn expect_election(core: &mut Core) {
    let Some(leader) = core.group.other_leader() else { return };
    let membership = core.members();
    let candidates =
        membership.voters.iter().filter(|voter| **voter != leader && !membership.is_witness(**voter));
    if let Some(rank) = candidates.copied().position(|voter| voter == core.own()) {
        core.group.expect_election(rank);
    }
}

/// The pre-votes with which a learner that knows no leader wakes its group. It never campaigns, so a quiesced leader would not hear of it.
/// Such a pre-vote names an empty log, so every voter refuses it.
pub(crate) fn search_leader(core: &Core) -> Option<Vec<Message>> {
    let is_due = core.group.other_leader().is_none()
        && core.ticks.now().is_multiple_of(SEARCH_TICKS)
        && core.members().learners.contains(&core.own());
    let pre_vote = |to: &ReplicaId| core.group.message(MessageType::MsgRequestPreVote, *to);
    is_due.then(|| core.members().voters.iter().map(pre_vote).collect())
}
