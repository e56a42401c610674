//! The role of a replica in its Raft group, with the state that only this role needs.
//!
//! The consensus library decides on the role. [`Role::update`] follows it: it drops the state of the old role and
//! creates that of the new one. So no state of a former role, or of a former term as leader, can be used by mistake.

use std::sync::atomic::Ordering;

use base::{LogIndex, ReplicaId};

use super::core::Core;
use super::follower::Follower;
use super::leader::Leader;
use super::replication::catch_up::CatchUps;
use super::{not_primary, send};
use crate::bugs::Bug;
use crate::inbox::Answer;
use crate::machine::StateMachine;
use crate::overlay::Overlay;

/// Whether the replica leads or follows.
pub(crate) enum Role<M: StateMachine> {
    /// It leads one term.
    Leader(Box<Leader<M>>),
    /// It follows a leader, or looks for one: candidates and learners are followers here.
    Follower(Follower),
}

impl<M: StateMachine> Role<M> {
    pub(crate) fn leader(&self) -> Option<&Leader<M>> {
        match self {
            Role::Leader(leader) => Some(leader),
            Role::Follower(_) => None,
        }
    }

    pub(crate) fn leader_mut(&mut self) -> Option<&mut Leader<M>> {
        match self {
            Role::Leader(leader) => Some(leader),
            Role::Follower(_) => None,
        }
    }

    /// The leader with the answer to a request that needs one. A follower refuses the request.
    pub(crate) fn leader_for<R>(&mut self, answer: Answer<R>) -> Option<(&mut Leader<M>, Answer<R>)> {
        let Role::Leader(leader) = self else {
            send(answer, Err(not_primary()));
            return None;
        };
        Some((leader, answer))
    }

    pub(crate) fn may_evaluate(&self, core: &Core) -> bool {
        self.leader().is_some_and(|leader| leader.may_evaluate(core))
    }

    /// The witness whose entries a leader holds, and the last one that it was sent.
    pub(crate) fn held_witness(&self) -> Option<(ReplicaId, LogIndex)> {
        self.leader()?.feed.held_witness()
    }

    /// Wakes the replica if it is quiesced, and keeps a leader awake for a while.
    pub(crate) fn wake(&mut self, core: &mut Core) {
        match self {
            Role::Leader(leader) => leader.wake(core),
            Role::Follower(_) => core.end_quiescence(),
        }
    }

    /// Takes over the role that the group has by now. Returns whether a term as leader has ended. Only `Owner::update_role` calls it.
    #[must_use]
    pub(crate) fn update(
        &mut self,
        core: &mut Core,
        catch_ups: &CatchUps,
        lost_overlay: &mut Overlay,
    ) -> bool {
        let term = core.group.term();
        let is_new_term = core.shared.term.get() < term.get();
        core.shared.term.raise(term.get());
        publish_leader(core);
        let leads = core.group.leads();
        let is_same = match self {
            Role::Leader(leader) => leads && leader.term() == term,
            Role::Follower(_) => !leads,
        };
        if is_new_term || !is_same {
            let offers = leads && (!M::IS_WITNESS || core.has_bug(Bug::WitnessClosesTime));
            core.context.activity.set_role(&core.slot, term, offers.then(|| core.group.last_index()));
        }
        if is_same {
            return false;
        }
        let has_led = self.leader().is_some();
        if let Role::Leader(lost) = std::mem::replace(self, Role::Follower(Follower::default())) {
            lost.end(core, catch_ups, lost_overlay);
        }
        if leads {
            *self = Role::Leader(Box::new(Leader::begin(core, std::mem::take(lost_overlay))));
        }
        has_led
    }
}

/// Publishes the leader, for tasks that look for the primary.
fn publish_leader(core: &Core) {
    let own = core.own();
    let leader =
        if core.group.leads() || core.serves_for_witness() { Some(own) } else { core.other_primary() };
    let number = leader.map_or(0, ReplicaId::get);
    if core.shared.leader.swap(number, Ordering::SeqCst) != number {
        core.shared.leader_changes.notify_waiters();
        core.shared.readers.notify_waiters();
    }
}
