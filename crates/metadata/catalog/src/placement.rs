//! Decides on which nodes new replicas are placed, and which replicas vote. All functions are pure.
//!
//! The catalog calls them when it creates a collection, and the node of a group's leader calls them for the next
//! membership change. `balance` decides on later moves.
//!
//! Invariants: equal catalogs give equal results. No node has two votes in a group. A group reaches an
//! odd number of voters, because two are less available than one. No failure lowers that number (`crate::quorum`).

mod witnessed;

use std::collections::{BTreeMap, BTreeSet};

use base::id::CATALOG_SHARD;
use base::{NodeId, ReplicaId, ShardId};

use crate::balance::Model;
use crate::locality::Locality;
use crate::policy::Policy;
pub use crate::policy::voters_among;
use crate::quorum::QuorumFloor;
use crate::record::Copyset;
use crate::witness::{COPIES, WitnessRule, count_move};
use crate::{Catalog, ReplicaPlacement, voters};

/// Largest replication factor.
pub const REPLICATION_FACTOR_MAX: u32 = 7;

/// A membership change that brings a group closer to its placement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Adds a learner.
    AddLearner(ReplicaId, NodeId),
    /// Adds a witness, as a learner.
    AddWitness(ReplicaId, NodeId),
    /// Promotes learners to voters, all at once.
    Promote(Vec<ReplicaId>),
    /// The same, although some of them are on absent nodes, and may be empty.
    ForcePromote(Vec<ReplicaId>),
    /// Gives a vote to a witness on an absent node, which may be empty, together with other changes.
    ForceWitness {
        /// The witness.
        witness: ReplicaId,
        /// Copies to promote, which have caught up.
        promote: Vec<ReplicaId>,
        /// Voters to remove.
        remove: Vec<ReplicaId>,
    },
    /// Promotes learners, and demotes or removes voters, all at once.
    Replace {
        /// Learners to promote.
        promote: Vec<ReplicaId>,
        /// Voters to demote, with their nodes.
        demote: Vec<(ReplicaId, NodeId)>,
        /// Replicas to remove.
        remove: Vec<ReplicaId>,
    },
    /// Removes a replica that is no longer placed.
    Remove(ReplicaId),
    /// Transfers the leadership to this voter, because the leader must leave or lose its vote.
    HandOver(ReplicaId),
}

impl Step {
    /// The simplest form of these changes.
    fn of(promote: Vec<ReplicaId>, demote: Vec<(ReplicaId, NodeId)>, remove: Vec<ReplicaId>) -> Step {
        match (promote.as_slice(), demote.as_slice(), remove.as_slice()) {
            (_, [], []) => Step::Promote(promote),
            ([], [], [replica]) => Step::Remove(*replica),
            _ => Step::Replace { promote, demote, remove },
        }
    }
}

/// The intended state of a group, according to the catalog.
#[derive(Clone, Copy, Debug)]
pub struct GroupWanted<'a> {
    /// The shard.
    pub shard: ShardId,
    /// Its copies.
    pub placed: &'a [ReplicaPlacement],
    /// Its witness.
    pub witness: Option<ReplicaPlacement>,
    /// Nodes whose replicas do not vote if others can: [`unfit_voters`].
    pub unfit: &'a BTreeSet<NodeId>,
    /// See [`voters_max`].
    pub voters_max: usize,
    /// The quorum that it must reach and keep.
    pub quorum: &'a QuorumFloor,
}

impl GroupWanted<'_> {
    /// How many replicas must have the data. Every node has one of the catalog, so no step waits for those beyond its voters.
    fn needed(&self) -> usize {
        self.placed.len().min(self.voters_max)
    }
}

/// The current state of a group, as known to its leader.
#[derive(Clone, Copy, Debug)]
pub struct GroupNow<'a> {
    /// The leader.
    pub leader: ReplicaId,
    /// The voters.
    pub voters: &'a [ReplicaId],
    /// The learners.
    pub learners: &'a [ReplicaId],
    /// The voters and learners that are witnesses.
    pub witnesses: &'a [ReplicaId],
    /// The node of each member.
    pub nodes: &'a BTreeMap<ReplicaId, NodeId>,
    /// Replicas that have almost caught up with the leader.
    pub caught_up: &'a [ReplicaId],
}

/// Nodes whose replicas must not vote if others can, while these are the `voters`.
pub fn unfit_voters(catalog: &Catalog, shard: ShardId, voters: &[NodeId]) -> BTreeSet<NodeId> {
    match shard {
        CATALOG_SHARD => voters::unfit(catalog, voters),
        _ => catalog
            .placed(shard)
            .and_then(|placed| surplus_node(catalog, placed, voters))
            .into_iter()
            .collect(),
    }
}

/// The node of a shard's witness, once the balancer has taken it off a node that drains or is outside of the area. That node may be dead or full.
pub fn next_witness(catalog: &Catalog, shard: ShardId) -> Option<NodeId> {
    let (record, placement) = catalog.placement(shard)?;
    let (now, policy) = (catalog.node(placement.witness?.node)?, catalog.policies().of(&record.namespace));
    if policy.allows(&now.facts) && now.may_witness() {
        return Some(now.id);
    }
    let rule = WitnessRule::new(catalog, &policy, &catalog.confinement().policies_in_outdated(record));
    rule.required(&placement.copyset().0, Some(now.id), &catalog.witness_counts())
}

/// Of an even number of replicas, the one that does without a vote, so that the others are spread best over regions and zones. `None` if
/// the choice makes no difference.
fn surplus_node(catalog: &Catalog, placed: &[ReplicaPlacement], voters: &[NodeId]) -> Option<NodeId> {
    if voters_among(placed.len()) == placed.len() {
        return None;
    }
    let localities = Locality::of_all(catalog);
    let all = || placed.iter().filter_map(|other| localities.get(&other.node).copied());
    let crowding = |own: &ReplicaPlacement| localities.get(&own.node).map(|own| own.crowding(all()));
    let surplus =
        placed.iter().max_by_key(|own| (crowding(own), !voters.contains(&own.node), own.replica))?;
    placed.iter().any(|other| crowding(other) < crowding(surplus)).then_some(surplus.node)
}

/// The most voters that a group may have.
pub fn voters_max(catalog: &Catalog, shard: ShardId) -> usize {
    if shard == CATALOG_SHARD { voters::count(catalog) } else { usize::MAX }
}

/// The next step towards the `wanted` state, or `None` if the group has reached it or must wait for learners. No step
/// leaves fewer voters, or fewer replicas with the group's data, than both the current and the wanted state have. Of the catalog,
/// only as many replicas as vote are wanted in this sense. There
/// is one additional voter only when no current voter stays, because the leader needs another voter to transfer its
/// role to. A group gets fewer voters only if most of those respond.
pub fn next_step(wanted: &GroupWanted<'_>, now: &GroupNow<'_>) -> Option<Step> {
    let is_member = |replica: &ReplicaId| now.voters.contains(replica) || now.learners.contains(replica);
    if let Some(new) = wanted.placed.iter().find(|placed| !is_member(&placed.replica)) {
        return Some(Step::AddLearner(new.replica, new.node));
    }
    if wanted.witness.is_some() || !now.witnesses.is_empty() {
        return witnessed::next_step(wanted, now);
    }
    if wanted.placed.len() < wanted.quorum.voters_min {
        // The catalog is about to place the missing replicas. Lost ones keep their votes until then.
        return None;
    }
    let votes = Votes::chosen(wanted, now);
    if votes.is_no_change() {
        return promotion_of_absent(wanted, now);
    }
    if votes.shrinks_to_silent(now) {
        return None;
    }
    if votes.lost().all(|replica| replica != now.leader) {
        return Some(votes.step());
    }
    // A leader does not remove itself. A voter that stays and is up to date takes over first.
    let stays =
        |voter: &&ReplicaId| now.caught_up.contains(voter) && votes.lost().all(|lost| lost != **voter);
    if let Some(successor) = now.voters.iter().find(stays) {
        return Some(Step::HandOver(*successor));
    }
    let votes = votes.without_losing(now.leader);
    (votes.is_complete && !votes.is_no_change()).then(|| votes.step())
}

/// Gives a group that has too few voters its quorum, although some learners cannot catch up. Most of the voters must respond afterwards.
fn promotion_of_absent(wanted: &GroupWanted<'_>, now: &GroupNow<'_>) -> Option<Step> {
    let count = wanted.quorum.voters_min.min(voters_among(wanted.voters_max));
    let missing = count.checked_sub(now.voters.len()).filter(|missing| *missing > 0)?;
    let learners = wanted.placed.iter().filter(|placed| now.learners.contains(&placed.replica));
    let (ready, behind): (Vec<&ReplicaPlacement>, Vec<_>) =
        learners.partition(|placed| now.caught_up.contains(&placed.replica));
    let absent = behind.into_iter().filter(|placed| wanted.quorum.absent.contains(&placed.node));
    let promote = Vec::from_iter(ready.into_iter().chain(absent).take(missing).map(|placed| placed.replica));
    let responding = now.voters.iter().chain(&promote).filter(|voter| now.caught_up.contains(voter)).count();
    (promote.len() == missing && 2 * responding > count).then_some(Step::ForcePromote(promote))
}

/// The members of a group by their future role, in the order of preference.
struct Members {
    /// Voters that are placed, and stay.
    staying: Vec<(ReplicaId, NodeId)>,
    /// Learners that are placed and have caught up.
    ready: Vec<(ReplicaId, NodeId)>,
    /// Voters that are not placed, the leader last.
    outgoing: Vec<ReplicaId>,
    /// Learners that are not placed.
    unplaced: Vec<ReplicaId>,
    /// Number of learners that are not placed but have the group's data.
    unplaced_with_data: usize,
}

impl Members {
    fn sorted(wanted: &GroupWanted<'_>, now: &GroupNow<'_>) -> Members {
        let node_of = |replica: &ReplicaId| {
            wanted.placed.iter().find(|placed| placed.replica == *replica).map(|placed| placed.node)
        };
        let has_data = |replica: &ReplicaId| now.caught_up.contains(replica);
        let placed = |replicas: &[ReplicaId]| {
            let placed = replicas.iter().filter_map(|replica| Some((*replica, node_of(replica)?)));
            let mut placed: Vec<_> = placed.collect();
            placed.sort_by_key(|(replica, node)| {
                (wanted.unfit.contains(node), *replica != now.leader, !has_data(replica), *replica)
            });
            placed
        };
        let others = |replicas: &[ReplicaId]| {
            let mut others: Vec<_> =
                replicas.iter().copied().filter(|replica| node_of(replica).is_none()).collect();
            others.sort_by_key(|replica| (*replica == now.leader, *replica));
            others
        };
        let (staying, mut ready) = (placed(now.voters), placed(now.learners));
        ready.retain(|(replica, _)| has_data(replica));
        let unplaced = others(now.learners);
        Members {
            unplaced_with_data: unplaced.iter().filter(|replica| has_data(replica)).count(),
            outgoing: others(now.voters),
            staying,
            ready,
            unplaced,
        }
    }

    /// The number of replicas that can leave while at least as many with the data remain as are needed.
    fn spare(&self, wanted: &GroupWanted<'_>) -> usize {
        let unplaced_with_data =
            self.staying.len() + self.ready.len() + self.outgoing.len() + self.unplaced_with_data;
        unplaced_with_data.saturating_sub(wanted.needed())
    }
}

/// A change of the voters.
struct Votes {
    promote: Vec<ReplicaId>,
    demote: Vec<(ReplicaId, NodeId)>,
    remove: Vec<ReplicaId>,
    /// Whether the group then has exactly the wanted voters.
    is_complete: bool,
}

impl Votes {
    /// The change that brings the group closest to the wanted state, using the replicas that have caught up.
    fn chosen(wanted: &GroupWanted<'_>, now: &GroupNow<'_>) -> Votes {
        let members = Members::sorted(wanted, now);
        let count = voters_among(wanted.needed());
        let has_enough_data = members.staying.len() + members.ready.len() >= wanted.needed();
        let is_fit = |(_, node): &&(ReplicaId, NodeId)| !wanted.unfit.contains(node);
        let fit = members.staying.iter().filter(is_fit).count().min(count);
        let stand_ins = members.ready.iter().filter(is_fit).count().min(count - fit);
        // An unfit replica is only promoted if there are too few fit voters.
        let kept = members.staying.len().min(count - stand_ins);
        let mut promote: Vec<ReplicaId> =
            members.ready.iter().take(count - kept).map(|(replica, _)| *replica).collect();
        let (spare, outgoing) = (members.spare(wanted), members.outgoing);
        let is_complete = kept + promote.len() == count && outgoing.len() <= spare;
        if !is_complete {
            // Promote as many as are removed, so that the number of voters stays the same, and odd.
            promote.truncate(outgoing.len().min(spare));
            let remove = outgoing.into_iter().take(promote.len()).collect();
            return Votes { promote, demote: Vec::new(), remove, is_complete };
        }
        let demote = members.staying.into_iter().skip(kept).collect();
        let mut remove = outgoing;
        if has_enough_data {
            remove.extend(members.unplaced);
        }
        Votes { promote, demote, remove, is_complete }
    }

    /// The same change, but this replica keeps its vote for now.
    fn without_losing(mut self, kept: ReplicaId) -> Votes {
        self.demote.retain(|(replica, _)| *replica != kept);
        self.remove.retain(|replica| *replica != kept);
        self
    }

    /// Whether the change leaves fewer voters, of which no majority responds. The group could neither complete nor undo it.
    fn shrinks_to_silent(&self, now: &GroupNow<'_>) -> bool {
        let staying = now.voters.iter().filter(|voter| self.lost().all(|lost| lost != **voter));
        let voters = Vec::from_iter(staying.chain(&self.promote));
        let responding = voters.iter().filter(|voter| now.caught_up.contains(voter)).count();
        voters.len() < now.voters.len() && 2 * responding <= voters.len()
    }

    fn is_no_change(&self) -> bool {
        self.promote.is_empty() && self.demote.is_empty() && self.remove.is_empty()
    }

    /// Replicas that lose their vote or leave the group.
    fn lost(&self) -> impl Iterator<Item = ReplicaId> {
        self.demote.iter().map(|(replica, _)| *replica).chain(self.remove.iter().copied())
    }

    fn step(self) -> Step {
        Step::of(self.promote, self.demote, self.remove)
    }
}

/// The nodes for the copies of `count` shards that are created at once. The shards are evenly distributed over the nodes that accept
/// replicas, and each shard has its replicas in different zones if there are enough. The first node of a shard
/// campaigns first, and these first places are also evenly distributed. Their number is odd, or two beside a witness, so that all of them
/// vote. Of a pair, only the first one votes. If too few nodes accept replicas, draining nodes and then dead ones fill that number. It is
/// zero if the policy allows no node.
pub fn for_new_shards(catalog: &Catalog, policy: &Policy, count: usize) -> Vec<Vec<NodeId>> {
    let mut model = Model::for_new_shards(catalog, policy);
    let is_paired = catalog.pairs().begin_under(policy);
    let replicas = if is_paired { COPIES } else { catalog.policies().voting_copies_under(policy).max(1) };
    (0..count).map(|_| model.place_shard(replicas)).collect()
}

/// The same, each with the node of its witness.
pub(crate) fn new_copysets(catalog: &Catalog, policy: &Policy, count: usize) -> Vec<Copyset> {
    let shards = for_new_shards(catalog, policy, count).into_iter();
    if !catalog.policies().wants_witness(policy) {
        return shards.map(|copies| (copies, None)).collect();
    }
    let (rule, mut counts) = (WitnessRule::new(catalog, policy, &[]), catalog.witness_counts());
    let with_witness = |copies: Vec<NodeId>| {
        let witness = rule.required(&copies, None, &counts);
        count_move(&mut counts, None, witness);
        (copies, witness)
    };
    shards.map(with_witness).collect()
}

/// The nodes of the voters of one new shard: its first primary, its other copies, and then its witness.
pub fn voters_of_new_shard(catalog: &Catalog, policy: &Policy) -> Vec<NodeId> {
    let copysets = new_copysets(catalog, policy, 1).into_iter();
    let voters = if catalog.pairs().begin_under(policy) { 1 } else { usize::MAX };
    copysets.flat_map(|(copies, witness)| copies.into_iter().chain(witness)).take(voters).collect()
}

#[cfg(test)]
mod properties;

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(100);

    fn placed(replicas: &[u64]) -> Vec<ReplicaPlacement> {
        let place = |&id: &u64| ReplicaPlacement {
            replica: ReplicaId(id),
            node: NodeId(id as u32),
            founder: id == 1,
            successor: None,
        };
        replicas.iter().map(place).collect()
    }

    fn ids(replicas: &[u64]) -> Vec<ReplicaId> {
        replicas.iter().copied().map(ReplicaId).collect()
    }

    /// The next step of a group whose first voter is the leader.
    fn step(
        shard: ShardId,
        wanted: &[u64],
        voters: &[u64],
        learners: &[u64],
        caught_up: &[u64],
    ) -> Option<Step> {
        step_with(shard, wanted, &[], voters, learners, caught_up)
    }

    /// The same, with nodes whose replicas must not vote.
    fn step_with(
        shard: ShardId,
        wanted: &[u64],
        unfit: &[u32],
        voters: &[u64],
        learners: &[u64],
        caught_up: &[u64],
    ) -> Option<Step> {
        let (voters, learners) = (ids(voters), ids(learners));
        let caught_up: Vec<_> = ids(caught_up).into_iter().chain(voters.iter().copied()).collect();
        let unfit = unfit.iter().copied().map(NodeId).collect();
        let placed = placed(wanted);
        let wanted = GroupWanted {
            shard,
            placed: &placed,
            witness: None,
            unfit: &unfit,
            voters_max: if shard == CATALOG_SHARD { 3 } else { usize::MAX },
            quorum: &QuorumFloor::default(),
        };
        let leader = voters[0];
        next_step(
            &wanted,
            &GroupNow {
                leader,
                voters: &voters,
                learners: &learners,
                witnesses: &[],
                nodes: &BTreeMap::new(),
                caught_up: &caught_up,
            },
        )
    }

    #[test]
    fn a_learner_leaves_the_catalog_while_another_one_is_down() {
        let step = |shard| step(shard, &[1, 2, 3, 5], &[1, 2, 3], &[4, 5], &[4]);
        assert_eq!([step(CATALOG_SHARD), step(SHARD)], [Some(Step::Remove(ReplicaId(4))), None]);
    }

    fn replace(promote: &[u64], demote: &[u64], remove: &[u64]) -> Option<Step> {
        let demote = demote.iter().map(|id| (ReplicaId(*id), NodeId(*id as u32))).collect();
        Some(Step::Replace { promote: ids(promote), demote, remove: ids(remove) })
    }

    #[test]
    fn a_group_that_shrinks_keeps_a_majority_that_responds() {
        let (voters, caught_up, unfit) = (ids(&[1, 2, 3, 4, 5]), ids(&[1, 4, 5]), BTreeSet::new());
        let now = GroupNow {
            leader: voters[0],
            voters: &voters,
            learners: &[],
            witnesses: &[],
            nodes: &BTreeMap::new(),
            caught_up: &caught_up,
        };
        let step = |wanted: &[u64]| {
            next_step(
                &GroupWanted {
                    shard: SHARD,
                    placed: &placed(wanted),
                    witness: None,
                    unfit: &unfit,
                    voters_max: 3,
                    quorum: &QuorumFloor::default(),
                },
                &now,
            )
        };
        assert_eq!(step(&[1, 2, 3, 4, 5]), replace(&[], &[2, 3], &[]));
        assert_eq!(step(&[1, 2, 3]), None);
    }

    #[test]
    fn a_group_reaches_and_keeps_its_quorum_without_absent_nodes() {
        let step = |wanted: &[u64], voters: &[u64], caught_up: &[u64], absent: &[u32]| {
            let learners =
                Vec::from_iter(wanted.iter().filter(|id| !voters.contains(id)).copied().map(ReplicaId));
            let quorum = QuorumFloor {
                voters_min: wanted.len().max(3),
                absent: absent.iter().copied().map(NodeId).collect(),
            };
            next_step(
                &GroupWanted {
                    shard: SHARD,
                    placed: &placed(wanted),
                    witness: None,
                    unfit: &BTreeSet::new(),
                    voters_max: usize::MAX,
                    quorum: &quorum,
                },
                &GroupNow {
                    leader: ReplicaId(1),
                    voters: &ids(voters),
                    learners: &learners,
                    witnesses: &[],
                    nodes: &BTreeMap::new(),
                    caught_up: &ids(caught_up),
                },
            )
        };
        assert_eq!(step(&[1, 2, 3], &[1], &[1, 2], &[3]), Some(Step::ForcePromote(ids(&[2, 3]))));
        assert_eq!(
            step(&[1, 2, 3, 4, 5], &[1, 2, 3], &[1, 2, 3], &[4, 5]),
            Some(Step::ForcePromote(ids(&[4, 5])))
        );
        assert_eq!(step(&[1, 2, 3], &[1], &[1, 2], &[]), None, "the third is catching up");
        assert_eq!(step(&[1, 2, 3], &[1], &[1], &[2, 3]), None, "the change could not be committed");
        assert_eq!(step(&[1, 2], &[1, 2, 3], &[1, 2], &[]), None, "a lost replica has no successor yet");
    }

    #[test]
    fn two_replicas_are_a_voter_and_a_learner() {
        let add = Step::AddLearner(ReplicaId(2), NodeId(2));
        assert_eq!(step(SHARD, &[1, 2], &[1], &[], &[]), Some(add));
        assert_eq!(step(SHARD, &[1, 2], &[1], &[2], &[2]), None);
        assert_eq!(step(SHARD, &[1, 2], &[1, 2], &[], &[]), replace(&[], &[2], &[]), "a move was cancelled");
    }

    #[test]
    fn with_the_third_replica_both_learners_get_votes_at_once() {
        let add = Step::AddLearner(ReplicaId(3), NodeId(3));
        assert_eq!(step(SHARD, &[1, 2, 3], &[1], &[2], &[2]), Some(add));
        assert_eq!(step(SHARD, &[1, 2, 3], &[1], &[2, 3], &[2]), None, "one of them is behind");
        let promote = Step::Promote(ids(&[2, 3]));
        assert_eq!(step(SHARD, &[1, 2, 3], &[1], &[2, 3], &[2, 3]), Some(promote));
        assert_eq!(step(SHARD, &[1, 2, 3], &[1, 2, 3], &[], &[]), None);
    }

    #[test]
    fn a_replica_leaves_when_its_successor_gets_its_vote() {
        let add = Step::AddLearner(ReplicaId(4), NodeId(4));
        assert_eq!(step(SHARD, &[1, 2, 4], &[1, 2, 3], &[], &[]), Some(add));
        assert_eq!(step(SHARD, &[1, 2, 4], &[1, 2, 3], &[4], &[]), None, "it is behind");
        assert_eq!(step(SHARD, &[1, 2, 4], &[1, 2, 3], &[4], &[4]), replace(&[4], &[], &[3]));
        assert_eq!(step(SHARD, &[1, 2, 4], &[1, 2, 4], &[], &[]), None);
        assert_eq!(step(SHARD, &[1, 2, 4], &[1, 2, 3, 4], &[], &[]), Some(Step::Remove(ReplicaId(3))));
    }

    #[test]
    fn of_two_moves_the_one_whose_learner_has_caught_up_is_completed() {
        assert_eq!(step(SHARD, &[1, 4, 5], &[1, 2, 3], &[4, 5], &[5]), replace(&[5], &[], &[2]));
        assert_eq!(step(SHARD, &[1, 4, 5], &[1, 2, 3], &[4, 5], &[4, 5]), replace(&[4, 5], &[], &[2, 3]));
    }

    #[test]
    fn a_leaving_leader_transfers_its_role_once_another_voter_is_ready() {
        assert_eq!(step(SHARD, &[2, 3, 4], &[1, 2, 3], &[4], &[]), None);
        let hand_over = Some(Step::HandOver(ReplicaId(2)));
        assert_eq!(step(SHARD, &[2, 3, 4], &[1, 2, 3], &[4], &[4]), hand_over);
        assert_eq!(step(SHARD, &[2, 3, 4], &[2, 1, 3], &[4], &[4]), replace(&[4], &[], &[1]));
    }

    #[test]
    fn a_leaving_sole_voter_gets_a_second_voter_to_transfer_its_role_to() {
        assert_eq!(step(SHARD, &[2, 3], &[1], &[2, 3], &[2, 3]), Some(Step::Promote(ids(&[2]))));
        assert_eq!(step(SHARD, &[2, 3], &[1, 2], &[3], &[3]), Some(Step::HandOver(ReplicaId(2))));
        assert_eq!(step(SHARD, &[2, 3], &[2, 1], &[3], &[3]), Some(Step::Remove(ReplicaId(1))));
        assert_eq!(step(SHARD, &[2, 3], &[2], &[3], &[3]), None);
    }

    #[test]
    fn a_learner_only_leaves_when_all_placed_replicas_have_the_data() {
        assert_eq!(step(SHARD, &[1, 3], &[1], &[2, 3], &[2]), None);
        assert_eq!(step(SHARD, &[1, 3], &[1], &[2, 3], &[2, 3]), Some(Step::Remove(ReplicaId(2))));
    }

    #[test]
    fn removing_one_of_three_voters_leaves_a_voter_and_a_learner() {
        assert_eq!(step(SHARD, &[1, 2], &[1, 2, 3], &[], &[]), replace(&[], &[2], &[3]));
    }

    #[test]
    fn another_node_gets_the_catalog_vote_of_a_draining_or_dead_node() {
        let all = [1, 2, 3, 4, 5];
        let step = |unfit: &[u32], voters: &[u64], learners: &[u64], caught_up: &[u64]| {
            step_with(CATALOG_SHARD, &all, unfit, voters, learners, caught_up)
        };
        assert_eq!(step(&[3], &[1, 2, 3], &[4, 5], &[]), None, "no learner has caught up");
        assert_eq!(step(&[3], &[1, 2, 3], &[4, 5], &[4, 5]), replace(&[4], &[3], &[]));
        assert_eq!(step(&[3, 4], &[1, 2, 3], &[4, 5], &[4, 5]), replace(&[5], &[3], &[]));
        assert_eq!(step(&[3, 4, 5], &[1, 2, 3], &[4, 5], &[4, 5]), None, "the others are unfit, too");
        assert_eq!(step(&[1], &[1, 2, 3], &[4, 5], &[4, 5]), Some(Step::HandOver(ReplicaId(2))));
    }

    #[test]
    fn the_catalog_has_three_voters_however_many_nodes_there_are() {
        assert_eq!(step(CATALOG_SHARD, &[1, 2, 3, 4, 5], &[1, 2, 3], &[4, 5], &[4, 5]), None);
    }
}
