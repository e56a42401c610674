//! The steps of a group that has a witness, or is to get one.
//!
//! It lists the changes that would bring the group closer to its placement, the largest first, and takes the first safe one. After a safe change:
//!
//! - no node has two votes, and at most one witness votes, beside at least two copies;
//! - most voters respond, so that the change can be committed;
//! - as many copies have the data as before, or as are placed.
//!
//! A new witness has no old entries, so it gets its vote only while all voting copies have caught up. An empty copy never gets one.

use std::collections::BTreeSet;

use base::ReplicaId;

use super::{GroupNow, GroupWanted, Step, voters_among};
use crate::ReplicaPlacement;
use crate::witness::COPIES;

/// A group whose placed copies are all members.
struct Group<'a> {
    wanted: &'a GroupWanted<'a>,
    now: &'a GroupNow<'a>,
    witness: Option<ReplicaPlacement>,
}

/// Learners that get votes, and voters that lose theirs.
struct Swap {
    gain: Vec<ReplicaId>,
    lose: Vec<ReplicaId>,
}

pub(super) fn next_step<'a>(wanted: &'a GroupWanted<'a>, now: &'a GroupNow<'a>) -> Option<Step> {
    let witness = wanted.witness;
    let group = Group { wanted, now, witness };
    if let Some(new) = witness.filter(|placed| !now.witnesses.contains(&placed.replica)) {
        return Some(Step::AddWitness(new.replica, new.node));
    }
    let (placed, voters_min) = (wanted.placed.len(), wanted.quorum.voters_min);
    if placed + usize::from(witness.is_some()) < voters_min || witness.is_some() && placed != COPIES {
        // The catalog is about to complete the placement.
        return None;
    }
    let is_built = wanted.placed.iter().all(|placed| group.has_data(&placed.replica));
    let is_needless =
        |learner: &&ReplicaId| !group.is_placed(learner) && (is_built || !group.is_copy(learner));
    if let Some(needless) = now.learners.iter().find(is_needless) {
        return Some(Step::Remove(*needless));
    }
    let mut swaps = Vec::from_iter(group.final_swap().into_iter().chain(group.partial_swaps()));
    swaps.retain(|swap| group.is_safe(swap));
    swaps.iter().find_map(|swap| group.step(swap)).or_else(|| {
        // Each change removes the leader, and no voter can take over. One more copy votes for a moment.
        let copies = swaps.iter().flat_map(|swap| &swap.gain).filter(|learner| group.is_copy(learner));
        let mut additions = copies.map(|copy| Swap { gain: vec![*copy], lose: Vec::new() });
        additions.find(|swap| group.is_safe(swap)).map(|swap| Step::Promote(swap.gain))
    })
}

impl Group<'_> {
    fn placed(&self) -> impl Iterator<Item = ReplicaId> {
        self.wanted.placed.iter().chain(&self.witness).map(|placed| placed.replica)
    }

    fn is_placed(&self, replica: &ReplicaId) -> bool {
        self.placed().any(|placed| placed == *replica)
    }

    fn is_copy(&self, replica: &ReplicaId) -> bool {
        !self.now.witnesses.contains(replica)
    }

    fn responds(&self, replica: &ReplicaId) -> bool {
        self.now.caught_up.contains(replica)
    }

    fn has_data(&self, replica: &ReplicaId) -> bool {
        self.is_copy(replica) && (self.now.voters.contains(replica) || self.responds(replica))
    }

    /// The change to the intended voters, if it exists yet.
    fn final_swap(&self) -> Option<Swap> {
        let now = self.now;
        let mut voters = Vec::from_iter(self.placed());
        let count = voters_among(voters.len());
        voters.sort_by_key(|replica| {
            (!self.responds(replica), !now.voters.contains(replica), *replica != now.leader)
        });
        voters.truncate(count);
        let gain = Vec::from_iter(voters.iter().copied().filter(|replica| !now.voters.contains(replica)));
        let lose = Vec::from_iter(now.voters.iter().copied().filter(|replica| !voters.contains(replica)));
        (!gain.is_empty() || !lose.is_empty()).then_some(Swap { gain, lose })
    }

    /// The changes that remove one voter which is not placed, and leave an odd number. Silent voters go first.
    fn partial_swaps(&self) -> Vec<Swap> {
        let now = self.now;
        if now.voters.len() <= COPIES {
            return Vec::new();
        }
        let mut outgoing = Vec::from_iter(now.voters.iter().copied().filter(|voter| !self.is_placed(voter)));
        outgoing.sort_by_key(|voter| (self.responds(voter), *voter == now.leader));
        let gains: Vec<Vec<ReplicaId>> = match now.voters.len().is_multiple_of(2) {
            true => vec![Vec::new()],
            false => {
                self.placed().filter(|placed| now.learners.contains(placed)).map(|new| vec![new]).collect()
            }
        };
        let swaps =
            |old: ReplicaId| gains.iter().map(move |gain| Swap { gain: gain.clone(), lose: vec![old] });
        outgoing.into_iter().flat_map(swaps).collect()
    }

    fn is_safe(&self, Swap { gain, lose }: &Swap) -> bool {
        let now = self.now;
        let voters =
            Vec::from_iter(now.voters.iter().filter(|voter| !lose.contains(voter)).chain(gain).copied());
        let copies = Vec::from_iter(voters.iter().copied().filter(|voter| self.is_copy(voter)));
        let may_vote = |learner: &ReplicaId| match self.witness.filter(|placed| placed.replica == *learner) {
            None => self.responds(learner),
            Some(witness) => {
                copies.iter().all(|copy| self.responds(copy))
                    && (self.responds(learner) || self.wanted.quorum.absent.contains(&witness.node))
            }
        };
        let with_data = now.voters.iter().chain(now.learners).filter(|member| self.has_data(member)).count();
        let removed = lose.iter().filter(|voter| self.is_copy(voter) && !self.is_placed(voter)).count();
        gain.iter().all(may_vote)
            && BTreeSet::from_iter(voters.iter().map(|voter| now.nodes.get(voter))).len() == voters.len()
            && voters.len() - copies.len() <= usize::from(copies.len() >= COPIES)
            && 2 * voters.iter().filter(|voter| self.responds(voter)).count() > voters.len()
            && removed <= with_data.saturating_sub(self.wanted.placed.len())
    }

    /// `None` if the leader would lose its vote, and no copy can take over.
    fn step(&self, Swap { gain, lose }: &Swap) -> Option<Step> {
        if lose.contains(&self.now.leader) {
            let mut staying =
                self.now.voters.iter().filter(|voter| self.is_placed(voter) && !lose.contains(voter));
            return staying
                .find(|voter| self.is_copy(voter) && self.responds(voter))
                .copied()
                .map(Step::HandOver);
        }
        let promote = Vec::from_iter(gain.iter().copied().filter(|learner| self.responds(learner)));
        let remove = Vec::from_iter(lose.iter().copied().filter(|voter| !self.is_placed(voter)));
        if let Some(witness) = gain.iter().copied().find(|learner| !self.responds(learner)) {
            return Some(Step::ForceWitness { witness, promote, remove });
        }
        let demoted = self.wanted.placed.iter().filter(|placed| lose.contains(&placed.replica));
        let demote = demoted.map(|placed| (placed.replica, placed.node)).collect();
        Some(Step::of(promote, demote, remove))
    }
}
