//! The catalog, the balancer and the steps of groups together, under any order of failures and commands: no step loses a vote or a copy, and
//! every group ends as intended.

use std::collections::{BTreeMap, BTreeSet};

use base::{NodeId, ReplicaId};
use proptest::prelude::*;
use proptest::sample::Index;

use super::examples::{factor, join, layout};
use crate::balance::testing::Cluster;
use crate::placement::{GroupNow, GroupWanted, Step, next_step};
use crate::policy::Policy;
use crate::quorum::QuorumFloor;
use crate::{Catalog, Command, ShardPlacement};

const PLACES: [&str; 5] = ["", "", "a", "b", "c!"];
/// Within so many rounds without events, a shard must be as intended.
const ROUNDS_MAX: usize = 80;

/// A group without messages, in which every step takes effect at once.
#[derive(Clone, Debug)]
struct Group {
    leader: ReplicaId,
    nodes: BTreeMap<ReplicaId, NodeId>,
    voters: Vec<ReplicaId>,
    witnesses: Vec<ReplicaId>,
    /// The members that are not empty.
    built: BTreeSet<ReplicaId>,
}

impl Group {
    fn founded(placed: &ShardPlacement) -> Group {
        let nodes = BTreeMap::from_iter(placed.all_members().map(|member| (member.replica, member.node)));
        Group {
            leader: placed.replicas[0].replica,
            voters: nodes.keys().copied().collect(),
            witnesses: placed.witnesses().map(|member| member.replica).collect(),
            built: nodes.keys().copied().collect(),
            nodes,
        }
    }

    fn live(&self, catalog: &Catalog) -> Vec<ReplicaId> {
        let is_up = |node| catalog.node(node).is_some_and(|node| node.is_member() && !node.dead);
        self.nodes.iter().filter(|(_, node)| is_up(**node)).map(|(member, _)| *member).collect()
    }

    fn responding(&self, catalog: &Catalog) -> Vec<ReplicaId> {
        self.live(catalog).into_iter().filter(|member| self.built.contains(member)).collect()
    }

    /// The copies that could win an election.
    fn electable(&self, catalog: &Catalog) -> Vec<ReplicaId> {
        let mut voters = self.responding(catalog);
        voters.retain(|member| self.voters.contains(member));
        let has_majority = 2 * voters.len() > self.voters.len();
        voters.retain(|voter| has_majority && !self.witnesses.contains(voter));
        voters
    }

    /// The copies that have the data, or had it as far as the leader of these `voters` knew.
    fn copies(&self, voters: &[ReplicaId]) -> usize {
        let copies = self.nodes.keys().filter(|member| !self.witnesses.contains(member));
        copies.filter(|copy| self.built.contains(copy) || voters.contains(copy)).count()
    }

    fn take(&mut self, step: Step) {
        let (promote, demote, remove) = match step {
            Step::AddLearner(new, node) | Step::AddWitness(new, node) => {
                assert_eq!(self.nodes.insert(new, node), None);
                return self.witnesses.extend(matches!(step, Step::AddWitness(..)).then_some(new));
            }
            Step::HandOver(successor) => return self.leader = successor,
            Step::Promote(promote) | Step::ForcePromote(promote) => (promote, vec![], vec![]),
            Step::ForceWitness { witness, promote, remove } => {
                ([promote, vec![witness]].concat(), vec![], remove)
            }
            Step::Replace { promote, demote, remove } => (promote, demote, remove),
            Step::Remove(member) => (vec![], vec![], vec![member]),
        };
        self.voters
            .retain(|voter| !remove.contains(voter) && demote.iter().all(|(demoted, _)| demoted != voter));
        self.voters.extend(promote);
        self.nodes.retain(|member, _| !remove.contains(member));
        self.witnesses.retain(|member| !remove.contains(member));
    }

    /// Takes and checks the next step. Returns whether there is one.
    fn step(&mut self, catalog: &Catalog, placed: &ShardPlacement) -> bool {
        let (before, quorum, caught_up) =
            (self.clone(), &QuorumFloor::of(catalog, placed.shard), &self.responding(catalog));
        let Group { leader, nodes, voters, witnesses, .. } = &before;
        let learners = &Vec::from_iter(nodes.keys().copied().filter(|member| !voters.contains(member)));
        let (shard, witness, unfit) = (placed.shard, placed.witness, &BTreeSet::new());
        let wanted =
            GroupWanted { shard, placed: &placed.replicas, witness, unfit, voters_max: usize::MAX, quorum };
        let now = GroupNow { leader: *leader, voters, learners, witnesses, nodes, caught_up };
        let Some(step) = next_step(&wanted, &now) else { return false };
        self.take(step.clone());
        let check = |holds: bool, what: &str| assert!(holds, "{what}: {step:?} of {now:?} for {wanted:?}");
        check(self.voters.len() >= voters.len().min(quorum.voters_min), "fewer voters");
        check(self.copies(voters) >= before.copies(voters).min(placed.replicas.len()), "fewer copies");
        let voting_nodes = BTreeSet::from_iter(self.voters.iter().map(|voter| self.nodes[voter]));
        check(voting_nodes.len() == self.voters.len(), "two votes on a node");
        check(self.electable(catalog).contains(&self.leader), "no leader");
        let (voting, copies): (Vec<_>, Vec<_>) =
            self.voters.iter().partition(|voter| self.witnesses.contains(voter));
        if let Some(witness) = voting.first() {
            check(voting.len() == 1 && copies.len() >= 2, "witnesses could commit alone");
            let may_lag = |copy: &ReplicaId| voters.contains(copy) && voters.contains(witness);
            check(copies.iter().all(|copy| caught_up.contains(copy) || may_lag(copy)), "a vote too early");
        }
        true
    }
}

/// One shard in its cluster.
struct World {
    cluster: Cluster,
    group: Group,
}

impl World {
    fn placed(&self) -> ShardPlacement {
        self.cluster.shards().remove(0)
    }

    /// Runs a command of an operator, unless the catalog refuses it.
    fn attempt(&mut self, kind: u8, choice: Index) {
        let (placed, catalog) = (self.placed(), &self.cluster.catalog);
        let (shard, cancels_seen) = (placed.shard, placed.cancels);
        let node = choice.get(&Vec::from_iter(catalog.nodes())).id;
        let member = **choice.get(&Vec::from_iter(placed.all_members()));
        let works_without = |node: NodeId| {
            let mut rest = self.group.clone();
            rest.nodes.retain(|_, own| *own != node);
            !rest.electable(catalog).is_empty()
        };
        let command = match kind {
            0 => factor(&self.cluster, *choice.get(&[1, 2, 2, 2, 3, 3, 5])),
            1 => join(&self.cluster, PLACES[choice.index(PLACES.len())]),
            2 => Command::MarkDead { node },
            3 => Command::DrainNode { node },
            4 => Command::CancelDrain { node },
            5 if works_without(node) => Command::RemoveNode { node, keeps_quorums: false },
            6 => Command::MoveReplica { shard, from: placed.replicas[0].node, to: node, cancels_seen },
            7 => Command::CancelMove { shard, replica: member.replica, cancels_seen },
            8 if works_without(member.node) && placed.witness == Some(member) => {
                Command::ReplaceReplica { shard, replica: member.replica }
            }
            _ => Command::MarkAlive { node },
        };
        if let Ok((batch, _)) = catalog.evaluate(&command) {
            self.cluster.catalog.apply(&batch).expect("applies");
        }
    }

    /// Lets the balancer and the leader act once. Returns whether one of them did.
    fn round(&mut self) -> bool {
        let mut plan = self.cluster.plan();
        plan.retain(|proposal| proposal.action.command(&self.cluster.catalog).is_some());
        plan.iter().take(1).for_each(|proposal| self.cluster.carry_out(&proposal.action));
        let (placed, electable) = (self.placed(), self.group.electable(&self.cluster.catalog));
        let (copies, witness) = placed.copyset();
        assert!(witness.is_none_or(|node| copies.len() <= 2 && !copies.contains(&node)), "{placed:?}");
        assert_eq!(
            BTreeSet::from_iter(placed.witnesses().map(|own| own.node)).len(),
            placed.witnesses().count()
        );
        let Some(leader) = electable.into_iter().max_by_key(|voter| *voter == self.group.leader) else {
            return !plan.is_empty();
        };
        self.group.leader = leader;
        let primary = Some(self.group.nodes[&leader]);
        let load = self.cluster.loads.get_mut(&placed.shard).expect("known");
        let mut has_acted = std::mem::replace(&mut load.primary, primary) != primary;
        for leaving in placed.leaving.iter().chain(&placed.leaving_witnesses) {
            let (shard, replica, cancels_seen) = (placed.shard, leaving.replica, placed.cancels);
            if !self.group.nodes.contains_key(&replica) {
                self.cluster.run(&Command::ReplicaLeft { shard, replica, cancels_seen });
                has_acted = true;
            }
        }
        self.group.step(&self.cluster.catalog, &placed) || has_acted || !plan.is_empty()
    }

    fn converge(&mut self) {
        let has_ended = (0..ROUNDS_MAX).any(|_| {
            self.group.built.extend(self.group.live(&self.cluster.catalog));
            !self.round()
        });
        assert!(has_ended, "{:?} of {:?}", self.group, self.placed());
    }

    fn assert_intended(&self) {
        let (placed, catalog, all) = (self.placed(), &self.cluster.catalog, Policy::default());
        let members = placed.replicas.iter().chain(&placed.witness).map(|own| (own.replica, own.node));
        assert_eq!(self.group.nodes, BTreeMap::from_iter(members), "{:?}", self.group);
        assert_eq!(
            (placed.replicas.len(), placed.witness.is_some(), self.group.voters.len()),
            (
                catalog.replicas_wanted(),
                catalog.policies().wants_witness(&all),
                catalog.policies().voters_under(&all)
            ),
            "{:?} of {placed:?}",
            self.group
        );
        assert!(
            placed.all_members().all(|own| catalog.node(own.node).is_some_and(|node| node.may_witness()))
        );
    }
}

fn world(factor: u32, places: &[&str]) -> World {
    let cluster = layout(factor, places, 1);
    World { group: Group::founded(&cluster.shards()[0]), cluster }
}

#[test]
fn each_factor_follows_each_other() {
    for places in [&[""; 3][..], &["", "", "", "!"], &[""; 5]] {
        let mut world = world(1, places);
        for next in [2, 3, 1, 3, 2, 5, 2, 4, 2, 1] {
            world.cluster.run(&factor(&world.cluster, next));
            world.converge();
            world.assert_intended();
        }
    }
}

#[test]
fn a_move_ends_with_two_live_copies_whichever_node_dies() {
    for (places, dead) in
        [&[""; 3][..], &["", "", "", "!"]].into_iter().flat_map(|places| [1, 2, 3].map(|dead| (places, dead)))
    {
        let mut world = world(2, places);
        let shard = world.placed().shard;
        world.cluster.run(&Command::MoveReplica { shard, from: NodeId(1), to: NodeId(3), cancels_seen: 0 });
        world.cluster.run(&Command::MarkDead { node: NodeId(dead) });
        world.converge();
        world.assert_intended();
        assert_eq!(world.group.electable(&world.cluster.catalog).len(), 2, "{places:?} without {dead}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: prop::test_runner::RngSeed::Fixed(25), cases: 500, ..ProptestConfig::default() })]

    #[test]
    fn a_shard_ends_as_intended_without_losing_votes_or_copies(
        places in prop::collection::vec(prop::sample::select(&PLACES[..]), 2..4),
        events in prop::collection::vec((0..24_u8, any::<Index>()), 0..50),
    ) {
        let mut world = world(2, &[&["a"], &places[..]].concat());
        for (kind, choice) in events {
            match kind {
                0..10 => world.attempt(kind, choice),
                10..15 => {
                    let mut empty = world.group.live(&world.cluster.catalog);
                    empty.retain(|member| !world.group.built.contains(member));
                    world.group.built.extend(empty.get(choice.index(empty.len().max(1))));
                }
                15 => world.converge(),
                _ => drop(world.round()),
            }
        }
        for node in world.cluster.catalog.clone().nodes().filter(|node| node.is_member()) {
            world.cluster.run(&Command::MarkAlive { node: node.id });
        }
        world.converge();
        world.assert_intended();
    }
}
