//! Changes of a group's membership: how a leader proposes one, and what every replica does when it is committed.

use std::collections::VecDeque;
use std::sync::Arc;

use base::{Code, Error, LogIndex, ReplicaId, Timestamp};
use raft::eraftpb::Entry;

use super::{Owner, send};
use crate::apply::Change;
use crate::bugs::Bug;
use crate::inbox::Answer;
use crate::machine::StateMachine;
use crate::membership::{MemberChange, Membership};
use crate::trace::Event;

const INCOMPLETE: &str = "an earlier change of the membership is not complete";

/// The memberships that a restart of this replica may find.
pub(super) struct MembershipHistory {
    /// At the commit index.
    current: Membership,
    /// At the durable index of the store, or older. It is written to the Raft log. A restart may find a store that has
    /// no membership, and then applies later changes to this one.
    durable: Membership,
    /// Memberships that are committed and not known to be durable in the store.
    newer: VecDeque<(LogIndex, Membership)>,
}

impl MembershipHistory {
    /// `current` is the membership at the applied index of the store.
    pub(super) fn new(applied: LogIndex, current: Membership, durable: Membership) -> MembershipHistory {
        MembershipHistory { newer: VecDeque::from([(applied, current.clone())]), current, durable }
    }

    pub(super) fn current(&self) -> &Membership {
        &self.current
    }

    pub(super) fn durable(&self) -> &Membership {
        &self.durable
    }

    /// Whether the newest change is applied.
    pub(super) fn is_applied(&self, applied: LogIndex) -> bool {
        self.newer.back().is_none_or(|(index, _)| *index <= applied)
    }

    /// The store is durable up to this index. The membership in the Raft log tells a start that a replica is a `witness`, so it keeps
    /// naming one that was removed.
    pub(super) fn note_durable(&mut self, durable: LogIndex, witness: Option<ReplicaId>) {
        while let Some((_, membership)) = self.newer.pop_front_if(|(index, _)| *index <= durable) {
            if witness.is_some_and(|own| !membership.is_witness(own)) {
                continue;
            }
            let last_timestamp = self.durable.last_timestamp.max(membership.last_timestamp);
            self.durable = Membership { last_timestamp, ..membership };
        }
    }

    /// Entries up to this time may be removed from the Raft log.
    pub(super) fn set_last_timestamp(&mut self, time: Timestamp) {
        self.durable.last_timestamp = time;
    }

    fn change(&mut self, index: LogIndex, next: Membership) {
        self.newer.push_back((index, next.clone()));
        self.current = next;
    }
}

impl<M: StateMachine> Owner<M> {
    /// Fails unless this replica may propose a change that was chosen for the membership `from`.
    pub(super) fn check_change(&mut self, from: &Membership, changes: &[MemberChange]) -> base::Result<()> {
        // Controls that were handled before in this turn may have ended the term.
        self.update_role();
        if !self.may_evaluate() && !self.changes_early() {
            return Err(Error::new(Code::NOT_WRITABLE_PRIMARY, "this replica is not the primary"));
        }
        if !self.memberships.current().has_members_of(from) {
            return Err(refused("the membership has changed since this change was chosen"));
        }
        if changes.contains(&MemberChange::Remove(self.shared.name.replica)) {
            return Err(refused("a primary cannot remove itself: transfer its leadership first"));
        }
        if changes.iter().any(|change| self.promotes_empty(change)) {
            return Err(refused("a replica gets a vote only once it has the shard's state"));
        }
        if self.has_waiting_change() {
            return Err(refused(INCOMPLETE));
        }
        Ok(())
    }

    /// Proposes a checked change. The answer is the index of its entry, once that is committed.
    pub(super) fn propose_change(&mut self, changes: &[MemberChange], answer: Answer<LogIndex>) {
        if self.shard() == base::id::CATALOG_SHARD {
            // The new voters have promised nothing, so they must hear of these times.
            self.context.options.clock.keep_catalog_promises();
        }
        match self.group.propose_change(changes).zip(self.role.leader_mut()) {
            Some((index, leader)) => leader.membership_changes.push((index, answer)),
            None => send(answer, Err(refused(INCOMPLETE))),
        }
    }

    /// Whether a change gives a vote to a replica without any state. It could neither vote nor ask for a snapshot while
    /// nobody leads.
    fn promotes_empty(&self, change: &MemberChange) -> bool {
        match *change {
            MemberChange::Promote(replica) => {
                let is_empty = self.group.matched(replica).is_none_or(|index| index.get() == 0);
                is_empty && !self.context.has_bug(Bug::PromoteEmptyLearner)
            }
            MemberChange::AddLearner(..)
            | MemberChange::AddWitness(..)
            | MemberChange::ForcePromote(_)
            | MemberChange::Remove(_) => false,
        }
    }

    /// A committed change takes effect. Returns what the apply side has to store.
    pub(super) fn apply_change(&mut self, entry: &Entry) -> storage::Result<Change> {
        let (state, added) = self.group.apply_change(&entry.data)?;
        let membership = self.memberships.current().changed(&state, &added);
        self.memberships.change(LogIndex(entry.index), membership.clone());
        self.peers.retain_members(&membership.nodes);
        self.feed_witness(None);
        self.publish_awaited(None);
        self.shared.read_lease.members_changed.raise(entry.index);
        self.shared.membership.store(Arc::new(membership.clone()));
        if !self.context.has_bug(Bug::VotersNotReported) {
            self.context.activity.set_membership(&self.slot, self.shared.membership.load_full());
        }
        self.shared.members_since.raise(self.context.options.clock.now().to_u64());
        if !self.group.is_sole_voter() {
            // The lease of a sole voter has no end, but others may be elected from now on.
            self.shared.lease.revoke();
        }
        let stored = Change::Membership(membership.encode());
        self.trace(|| Event::Changed { membership });
        Ok(stored)
    }

    /// Answers those whose change of the membership is committed.
    pub(super) fn answer_changes(&mut self, commit: LogIndex) {
        let Some(leader) = self.role.leader_mut() else { return };
        for (index, answer) in leader.membership_changes.extract_if(.., |(index, _)| *index <= commit) {
            send(answer, Ok(index));
        }
    }
}

/// The error of a change that may succeed later.
pub(super) fn refused(message: &str) -> Error {
    Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message)
}
