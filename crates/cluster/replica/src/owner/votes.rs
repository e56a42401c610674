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

use base::id::CATALOG_SHARD;
use base::{LogIndex, ReplicaId};
use raft::eraftpb::EntryType;

use super::changes::refused;
use super::{Owner, send};
use crate::bugs::Bug;
use crate::group::log_store::read_entries;
use crate::inbox::Answer;
use crate::machine::StateMachine;
use crate::membership::{MemberChange, Membership};

/// Evaluation pauses for at most so many ticks among near nodes. A copy that has nearly caught up needs one round trip.
const PAUSE_TICKS_MAX: u64 = 6;
const COPY_LAGS: &str = "a copy lacks entries that the witness may not have";

/// A change that is proposed once some copies have the leader's whole log.
pub(super) struct WaitingChange {
    from: Arc<Membership>,
    changes: Vec<MemberChange>,
    copies: Vec<ReplicaId>,
    until_tick: u64,
    pub(super) answer: Answer<LogIndex>,
}

impl<M: StateMachine> Owner<M> {
    /// Begins a change that was chosen for the membership `from`. The answer is the index of its entry, once that is committed.
    pub(super) fn change_membership(
        &mut self,
        from: Arc<Membership>,
        mut changes: Vec<MemberChange>,
        answer: Answer<LogIndex>,
    ) {
        self.wake();
        let checked = self.check_change(&from, &changes);
        let copies = match checked.and_then(|()| self.copies_to_await(&changes).map_err(refused)) {
            Ok(copies) if copies.is_empty() => return self.propose_change(&changes, answer),
            Ok(copies) => copies,
            Err(error) => return send(answer, Err(error)),
        };
        if changes.len() == 1 {
            // This changes nothing, but the library makes a joint configuration only for several steps.
            changes.push(MemberChange::Promote(self.shared.name.replica));
        }
        let until_tick = self.ticks.now() + PAUSE_TICKS_MAX * self.ticks.timeout_factor();
        if let Some(leader) = self.role.leader_mut() {
            leader.waiting_change = Some(WaitingChange { from, changes, copies, until_tick, answer });
        }
    }

    /// Whether evaluation pauses for a change of the voters.
    #[inline]
    pub(super) fn has_waiting_change(&self) -> bool {
        self.role.leader().is_some_and(|leader| leader.waiting_change.is_some())
    }

    /// Proposes the waiting change if its copies have caught up, or refuses it if they take too long. Called in each turn.
    #[inline]
    pub(super) fn propose_waiting_change(&mut self) {
        let Some(waiting) = self.role.leader().and_then(|leader| leader.waiting_change.as_ref()) else {
            return;
        };
        let last = self.group.last_index();
        let is_level = self.group.commit() == last
            && waiting.copies.iter().all(|copy| self.group.matched(*copy) == Some(last));
        let is_late = self.ticks.now() >= waiting.until_tick;
        let leader = self.role.leader_mut().filter(|_| is_level || is_late);
        let Some(WaitingChange { from, changes, answer, .. }) =
            leader.and_then(|own| own.waiting_change.take())
        else {
            return;
        };
        match self.check_change(&from, &changes) {
            Ok(()) if is_level => self.propose_change(&changes, answer),
            Ok(()) => send(answer, Err(refused(COPY_LAGS))),
            Err(error) => send(answer, Err(error)),
        }
    }

    /// The copies that a change lets vote beside a witness for the first time. Fails with the reason if it breaks a rule for witnesses.
    fn copies_to_await(&self, changes: &[MemberChange]) -> Result<Vec<ReplicaId>, &'static str> {
        let membership = self.memberships.current();
        let mut voters = BTreeSet::from_iter(membership.voters.iter().copied());
        for change in changes {
            match *change {
                MemberChange::AddWitness(..) if self.shard() == CATALOG_SHARD => {
                    return Err("the catalog has no witnesses");
                }
                MemberChange::AddWitness(replica, _) if membership.copies().contains(&replica) => {
                    return Err("a copy never becomes a witness");
                }
                MemberChange::Promote(replica) | MemberChange::ForcePromote(replica) => {
                    voters.insert(replica)
                }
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
                && !self.context.has_bug(Bug::NewWitnessVotesEarly)
        });
        // Clients do not wait for a copy that is silent, or that needs a snapshot.
        let is_near = |copy: &ReplicaId| {
            self.group.matched(*copy) == Some(self.group.last_index())
                || *copy == self.shared.name.replica
                || self.is_responding(*copy) && self.sending.index(*copy).is_none()
        };
        if copies.iter().all(is_near) { Ok(copies) } else { Err(COPY_LAGS) }
    }

    /// Whether the log must keep the entry that has begun the joint configuration.
    pub(super) fn keeps_change(&self) -> bool {
        let membership = self.memberships.current();
        membership.is_joint() && !membership.witnesses.is_empty()
    }

    /// The last entry and the membership of a witness's snapshot, given those of this copy's store.
    pub(super) fn start_of_witness(
        &self,
        applied: LogIndex,
        stored: Membership,
    ) -> storage::Result<(LogIndex, Membership)> {
        if !stored.is_joint() || !self.keeps_change() || self.context.has_bug(Bug::WitnessSkipsChange) {
            return Ok((applied, stored));
        }
        // Few entries follow the change, and this happens only while a copy or the witness fails during it.
        let (log, own) = (self.context.options.raft_log.as_ref(), self.shared.name.replica);
        for before in (self.group.log().truncated().0.get()..applied.get()).rev().map(LogIndex) {
            let entries = read_entries(log, own, before.next()..before.next().next(), 1)?;
            if entries.iter().any(|entry| entry.entry_type != EntryType::EntryNormal) {
                return Ok((before, stored.before_joint()));
            }
        }
        // This copy has got the change in a snapshot, from the other copy.
        Ok((applied, stored))
    }
}
