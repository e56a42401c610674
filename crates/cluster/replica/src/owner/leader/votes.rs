//! How the voters of a group with a witness change, so that no gap opens between a copy and the witness's log ([`crate::witness`]).
//!
//! The old voters may commit entries without a copy that is about to vote beside the witness. If that copy then fails, the group needs
//! the witness, which may be empty, and cannot wait for the copy. So the witness must be able to begin where that copy ends:
//!
//! 1. The leader pauses its evaluation until the copies have its whole log. Only then it proposes the change.
//! 2. Every such change passes through a joint configuration. Meanwhile, no copy compacts its log, and a snapshot for a witness has the
//!    state just before the change.
//! 3. The new voters commit the end of the joint configuration. If the witness was not among them, the copies have all entries so far.
//!
//! Always holds: a snapshot of a voting witness ends at an entry that every voting copy has fsynced.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{LogIndex, ReplicaId};

use super::Leader;
use super::changes::refused;
use crate::bugs::Bug;
use crate::inbox::Answer;
use crate::machine::StateMachine;
use crate::membership::{MemberChange, Membership};
use crate::owner::core::Core;
use crate::owner::replication::snapshots::Sending;
use crate::owner::{not_primary, send};

/// Evaluation pauses for at most so many ticks among near nodes. A copy that has nearly caught up needs one round trip.
const PAUSE_TICKS_MAX: u64 = 6;
const COPY_LAGS: &str = "a copy lacks entries that the witness may not have";

/// A change that is proposed once some copies have the leader's whole log.
pub(crate) struct WaitingChange {
    from: Arc<Membership>,
    changes: Vec<MemberChange>,
    copies: Vec<ReplicaId>,
    until_tick: u64,
    pub(super) answer: Answer<LogIndex>,
}

impl<M: StateMachine> Leader<M> {
    /// Begins a change that was chosen for the membership `from`. The answer is the index of its entry, once that is committed.
    pub(crate) fn change_membership(
        &mut self,
        core: &mut Core,
        sending: &Sending,
        from: Arc<Membership>,
        mut changes: Vec<MemberChange>,
        answer: Answer<LogIndex>,
    ) {
        let checked = self.check_change(core, &from, &changes);
        let copies = match checked.and_then(|()| copies_to_await(core, sending, &changes).map_err(refused)) {
            Ok(copies) if copies.is_empty() => return self.propose_change(core, &changes, answer),
            Ok(copies) => copies,
            Err(error) => return send(answer, Err(error)),
        };
        if changes.len() == 1 {
            // This changes nothing, but the library makes a joint configuration only for several steps.
            changes.push(MemberChange::Promote(core.own()));
        }
        let until_tick = core.ticks.now() + PAUSE_TICKS_MAX * core.ticks.timeout_factor();
        self.waiting_change = Some(WaitingChange { from, changes, copies, until_tick, answer });
    }

    /// Whether evaluation pauses for a change of the voters.
    #[inline]
    pub(crate) fn has_waiting_change(&self) -> bool {
        self.waiting_change.is_some()
    }

    /// Takes the waiting change if its copies have caught up, or if they take too long. Called in each turn.
    #[inline]
    pub(crate) fn take_due_change(&mut self, core: &Core) -> Option<WaitingChange> {
        self.waiting_change
            .take_if(|waiting| waiting.is_level(core) || core.ticks.now() >= waiting.until_tick)
    }
}

impl WaitingChange {
    /// Proposes the change if its copies have caught up and this replica still leads. Otherwise refuses it.
    pub(crate) fn finish<M: StateMachine>(self, core: &mut Core, leader: Option<&mut Leader<M>>) {
        let Some(leader) = leader else { return send(self.answer, Err(not_primary())) };
        match leader.check_change(core, &self.from, &self.changes) {
            Ok(()) if self.is_level(core) => leader.propose_change(core, &self.changes, self.answer),
            Ok(()) => send(self.answer, Err(refused(COPY_LAGS))),
            Err(error) => send(self.answer, Err(error)),
        }
    }

    fn is_level(&self, core: &Core) -> bool {
        let last = core.group.last_index();
        core.group.commit() == last && self.copies.iter().all(|copy| core.group.matched(*copy) == Some(last))
    }
}

/// The copies that a change lets vote beside a witness for the first time. Fails with the reason if it breaks a rule for witnesses.
fn copies_to_await(
    core: &Core,
    sending: &Sending,
    changes: &[MemberChange],
) -> Result<Vec<ReplicaId>, &'static str> {
    let membership = core.members();
    let mut voters = BTreeSet::from_iter(membership.voters.iter().copied());
    for change in changes {
        match *change {
            MemberChange::AddWitness(..) if core.is_catalog() => {
                return Err("the catalog has no witnesses");
            }
            MemberChange::AddWitness(replica, _) if membership.copies().contains(&replica) => {
                return Err("a copy never becomes a witness");
            }
            MemberChange::Promote(replica) | MemberChange::ForcePromote(replica) => voters.insert(replica),
            MemberChange::AddLearner(replica, _)
            | MemberChange::AddWitness(replica, _)
            | MemberChange::Remove(replica) => voters.remove(&replica),
        };
    }
    let (witnesses, mut copies): (Vec<ReplicaId>, Vec<ReplicaId>) =
        voters.into_iter().partition(|voter| membership.is_witness(*voter));
    if copies.is_empty() && !witnesses.is_empty() {
        return Err("a group needs a copy among its voters");
    }
    let node = |member: &ReplicaId| membership.nodes.get(member);
    if witnesses.iter().any(|witness| copies.iter().any(|copy| node(copy) == node(witness))) {
        return Err("a copy and a witness on one node cannot both vote");
    }
    let is_new = |voter: &ReplicaId| !membership.voters.contains(voter);
    copies.retain(|copy| {
        witnesses.iter().any(|witness| is_new(witness) || is_new(copy))
            && !core.has_bug(Bug::NewWitnessVotesEarly)
    });
    // Clients do not wait for a copy that is silent, or that needs a snapshot.
    let is_near = |copy: &ReplicaId| {
        core.group.matched(*copy) == Some(core.group.last_index())
            || *copy == core.own()
            || core.is_responding(*copy) && sending.index(*copy).is_none()
    };
    if copies.iter().all(is_near) { Ok(copies) } else { Err(COPY_LAGS) }
}
