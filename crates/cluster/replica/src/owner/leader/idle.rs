//! When a leader quiesces its group, and for how long it stays awake ([`crate::owner::core::quiesce`]).

use base::ReplicaId;
use raft::eraftpb::{Message, MessageType};

use super::Leader;
use crate::group::TICK_MS;
use crate::machine::StateMachine;
use crate::owner::core::Core;

/// Ticks without anything to do after which a leader quiesces its group.
const IDLE_TICKS_MAX: u64 = 100;
/// For how many ticks a pre-vote, or a follower that is awake, keeps an idle leader awake, beyond the round trip to the sender. A node that has
/// restarted sends a pre-vote in each of its groups, and only needs to hear who leads.
const BRIEF_WAKE_TICKS: u64 = 12;

impl<M: StateMachine> Leader<M> {
    /// Wakes the replica if it is quiesced, and keeps it awake for a while.
    pub(crate) fn wake(&mut self, core: &mut Core) {
        core.end_quiescence();
        self.idle_ticks = 0;
    }

    /// Wakes the replica for a message. After a pre-vote, or the response of a follower that is awake, it quiesces again soon. Its
    /// heartbeats wake the followers, whose responses would wake it once more if they came too late. So it waits for a round trip to the
    /// sender, which may be a distant learner.
    pub(crate) fn wake_on_message(&mut self, core: &mut Core, message: &Message) {
        let idle_ticks = if core.quiescence.is_set() { IDLE_TICKS_MAX } else { self.idle_ticks };
        self.wake(core);
        if let MessageType::MsgRequestPreVote | MessageType::MsgHeartbeatResponse = message.get_msg_type() {
            let round_trip_ticks = core.round_trip(ReplicaId(message.from)).as_millis() as u64 / TICK_MS;
            self.idle_ticks =
                idle_ticks.min(IDLE_TICKS_MAX.saturating_sub(BRIEF_WAKE_TICKS + round_trip_ticks));
        }
    }

    pub(crate) fn count_idle_tick(&mut self, core: &Core) {
        self.idle_ticks += u64::from(!core.is_alone());
    }

    /// Whether the group was idle for long enough to be quiesced. The count of idle ticks then begins again.
    pub(crate) fn take_quiesce_due(&mut self, core: &Core) -> bool {
        let has_all =
            |member: &ReplicaId| *member == core.own() || core.group.matched(*member) == Some(core.applied);
        let is_idle = self.idle_ticks >= IDLE_TICKS_MAX
            && core.applied == core.group.last_index()
            && self.awaiting_commit.is_empty()
            && self.awaiting_proof.is_empty()
            && !core.members().is_joint()
            && core.group.is_idle()
            && core.members().nodes.keys().all(has_all);
        if is_idle {
            self.idle_ticks = 0;
        }
        is_idle
    }
}
