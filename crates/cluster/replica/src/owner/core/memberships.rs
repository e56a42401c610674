//! The memberships of a group that one replica knows: the current one, and those that a restart may find.

use std::collections::VecDeque;

use base::{LogIndex, ReplicaId, Timestamp};

use crate::membership::Membership;

/// The memberships that a restart of this replica may find.
pub(crate) struct MembershipHistory {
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
    pub(crate) fn new(applied: LogIndex, current: Membership, durable: Membership) -> MembershipHistory {
        MembershipHistory { newer: VecDeque::from([(applied, current.clone())]), current, durable }
    }

    pub(crate) fn current(&self) -> &Membership {
        &self.current
    }

    pub(crate) fn durable(&self) -> &Membership {
        &self.durable
    }

    /// Whether the newest change is applied.
    pub(crate) fn is_applied(&self, applied: LogIndex) -> bool {
        self.newer.back().is_none_or(|(index, _)| *index <= applied)
    }

    /// The store is durable up to this index. The membership in the Raft log tells a start that a replica is a `witness`, so it keeps
    /// naming one that was removed.
    pub(crate) fn note_durable(&mut self, durable: LogIndex, witness: Option<ReplicaId>) {
        while let Some((_, membership)) = self.newer.pop_front_if(|(index, _)| *index <= durable) {
            if witness.is_some_and(|own| !membership.is_witness(own)) {
                continue;
            }
            let last_timestamp = self.durable.last_timestamp.max(membership.last_timestamp);
            self.durable = Membership { last_timestamp, ..membership };
        }
    }

    /// Entries up to this time may be removed from the Raft log.
    pub(crate) fn set_last_timestamp(&mut self, time: Timestamp) {
        self.durable.last_timestamp = time;
    }

    pub(crate) fn change(&mut self, index: LogIndex, next: Membership) {
        self.newer.push_back((index, next.clone()));
        self.current = next;
    }
}
