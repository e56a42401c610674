//! Changes the membership of a group step by step until it matches the placement in the catalog. Runs on the node of
//! the group's leader.
//!
//! `reconcile` calls it for the catalog's group and for each shard's. `catalog::placement` has the rules. This module
//! adds what the leader knows about its followers.

use std::collections::BTreeSet;
use std::time::Duration;

use base::{Code, LogIndex, NodeId, ReplicaId, Result, ShardId};
use catalog::placement::{GroupNow, GroupWanted, Step, next_step, unfit_voters, voters_max};
use catalog::quorum::QuorumFloor;
use catalog::{Catalog, Command, ReplicaPlacement, ShardPlacement};
use cluster::ShardHandle;
use cluster::retry::is_stale;
use replica::bugs::Bug;
use replica::{MemberChange, Membership, ReplicaHandle, StateMachine};

use super::Reconciler;

/// A learner that lacks at most this many entries has caught up. It receives the rest before its first vote matters.
const LAG_ENTRIES_MAX: u64 = 64;
/// A group with too few voters waits so long for the node of its new witness. A restart takes less.
const WITNESS_SILENCE: Duration = Duration::from_secs(10);

/// The replicas that are leaving a group, according to the catalog.
#[derive(Clone, Copy, Debug)]
pub(super) struct Leaving<'a> {
    pub(super) replicas: &'a [ReplicaPlacement],
    pub(super) witnesses: &'a [ReplicaPlacement],
    /// The number of cancelled moves of the group at that time.
    pub(super) cancels_seen: u32,
}

impl Reconciler {
    /// [`Self::step_group`] for a shard of a collection.
    pub(super) async fn step_shard(
        &self,
        placement: &ShardPlacement,
        quorum: &QuorumFloor,
        replica: &ShardHandle,
    ) -> Result<bool> {
        let wanted = GroupWanted {
            shard: placement.shard,
            placed: &placement.replicas,
            witness: placement.witness,
            unfit: &self.unfit_voters(&self.cluster.catalog.copy(), placement.shard, &replica.membership()),
            voters_max: usize::MAX,
            quorum,
        };
        let leaving = Leaving {
            replicas: &placement.leaving,
            witnesses: &placement.leaving_witnesses,
            cancels_seen: placement.cancels,
        };
        self.step_group(&wanted, leaving, replica).await
    }

    /// Takes the next step if possible, and reports replicas that have left to the catalog. Returns whether further
    /// steps are pending.
    pub(super) async fn step_group<M: StateMachine>(
        &self,
        wanted: &GroupWanted<'_>,
        leaving: Leaving<'_>,
        replica: &ReplicaHandle<M>,
    ) -> Result<bool> {
        let GroupWanted { shard, placed, witness, .. } = *wanted;
        let membership = replica.membership();
        if membership.is_joint() {
            return Ok(true);
        }
        self.report_left(shard, leaving, replica).await?;
        let awaits_copy = self.follow_pair(wanted, replica).await?;
        let is_settled = placed.len() + usize::from(witness.is_some()) == membership.nodes.len()
            && placed.iter().chain(&witness).all(|placed| membership.nodes.contains_key(&placed.replica));
        // A group has an even number of voters only between two steps.
        let is_odd = !membership.voters.len().is_multiple_of(2);
        if is_settled
            && membership.learners.is_empty()
            && is_odd
            && membership.voters.len() <= wanted.voters_max
        {
            return Ok(false);
        }
        let caught_up = self.caught_up(replica).await;
        let group = GroupNow {
            leader: replica.replica(),
            voters: &membership.voters,
            learners: &membership.learners,
            witnesses: &membership.witnesses,
            nodes: &membership.nodes,
            caught_up: &caught_up,
        };
        if next_step(wanted, &group).is_none() {
            // Most learners of the catalog's group stay learners, and so does one of two replicas. Whether these have
            // caught up changes nothing.
            let all = membership.replicas();
            let is_pending = next_step(wanted, &GroupNow { caught_up: &all, ..group }).is_some();
            if is_pending {
                // The leader of a quiesced group does not hear from its members.
                replica.wake().await;
            }
            return Ok(is_pending || awaits_copy);
        }
        // The membership may come from a newer catalog than this node's copy, and a step by this copy could revert
        // it. So the current catalog determines the step, and the step applies only to this membership.
        let Some(step) = self.current_step(shard, &membership, &group).await? else { return Ok(true) };
        if let Step::HandOver(successor) = &step
            && let Some(node) = membership.nodes.get(successor)
            && self.cluster.search.is_too_early_for(*node, shard).await
        {
            return Ok(true);
        }
        tracing::info!(%shard, ?step, "the group's membership changes");
        if let Step::HandOver(successor) = step {
            replica.transfer_to(successor).await;
            return Ok(true);
        }
        match replica.change_membership(membership, changes(step)).await {
            Ok(_) => Ok(true),
            // Another leader takes the step, or it must wait.
            Err(error) if is_stale(&error) || error.code == Code::CONFLICTING_OPERATION_IN_PROGRESS => {
                Ok(true)
            }
            Err(error) => Err(error),
        }
    }

    /// Tells the catalog if a group has become a pair, or is none any more. Returns whether that waits for a second copy.
    async fn follow_pair<M: StateMachine>(
        &self,
        wanted: &GroupWanted<'_>,
        replica: &ReplicaHandle<M>,
    ) -> Result<bool> {
        let (catalog, membership, shard) = (self.cluster.catalog.copy(), replica.membership(), wanted.shard);
        // The birth of a target waits for all of its voters, and no client writes to it before.
        let gets_voters =
            wanted.quorum.voters_min > 1 && catalog.kept(shard).is_some_and(ShardPlacement::is_unborn);
        let awaits_copy = membership.voters.len() == 1 && !gets_voters && catalog.pairs().awaits_copy(shard);
        let is_second = |member: &ReplicaId| *member != replica.replica() && !membership.is_witness(*member);
        let has_second_copy = awaits_copy && {
            let (progress, last) = (replica.progress().await, replica.commit_index());
            progress.iter().any(|(member, matched)| is_second(member) && is_close(*matched, last))
        };
        if let Some(command) = self.pair_correction(&catalog, shard, &membership, has_second_copy) {
            self.cluster.catalog.change(command).await?;
            return Ok(false);
        }
        let is_present = |node: &NodeId| !wanted.quorum.absent.contains(node);
        Ok(awaits_copy && membership.nodes.iter().any(|(member, node)| is_second(member) && is_present(node)))
    }

    fn pair_correction(
        &self,
        catalog: &Catalog,
        shard: ShardId,
        membership: &Membership,
        has_second_copy: bool,
    ) -> Option<Command> {
        let correction = catalog.pairs().correction(shard, membership.voters.len(), has_second_copy);
        let is_before_shrinking = membership.voters.len() > 1
            && matches!(correction, Some(Command::SetPaired { is_paired: true, .. }));
        correction.filter(|_| !(is_before_shrinking && self.cluster.host.has_bug(Bug::ShrunkWithoutPair)))
    }

    /// The nodes that must not vote in a group if others can.
    pub(super) fn unfit_voters(
        &self,
        catalog: &Catalog,
        shard: ShardId,
        membership: &Membership,
    ) -> BTreeSet<NodeId> {
        let voters =
            Vec::from_iter(membership.voters.iter().filter_map(|voter| membership.nodes.get(voter)).copied());
        let mut unfit = unfit_voters(catalog, shard, &voters);
        if self.cluster.host.has_bug(Bug::VotersIgnoreZones) {
            unfit.retain(|node| !voters.contains(node));
        }
        unfit
    }

    /// The quorum that a group must reach and keep.
    pub(super) fn quorum(&self, catalog: &Catalog, shard: ShardId) -> QuorumFloor {
        if self.cluster.host.has_bug(Bug::DeadNodesLowerQuorum) {
            return QuorumFloor::default();
        }
        let mut quorum = QuorumFloor::of(catalog, shard);
        // A reshard must not wait until a silent node counts as dead.
        if let Some((_, target)) = catalog.placement(shard).filter(|(_, placement)| placement.is_unborn()) {
            let others = target
                .replicas
                .iter()
                .chain(&target.witness)
                .map(|placed| placed.node)
                .filter(|node| *node != self.cluster.node);
            quorum.absent.extend(others.filter(|node| self.cluster.peers.outage(*node).is_some()));
        }
        // Nor must a second copy, which gets its vote only together with the witness.
        if let Some(witness) = catalog.placement(shard).and_then(|(_, placement)| placement.witness)
            && self
                .cluster
                .host
                .shard(shard)
                .is_some_and(|own| own.membership().voters.len() < quorum.voters_min)
            && witness.node != self.cluster.node
            && self
                .cluster
                .peers
                .outage(witness.node)
                .is_some_and(|outage| outage.duration >= WITNESS_SILENCE)
        {
            quorum.absent.insert(witness.node);
        }
        quorum
    }

    /// Transfers the leadership of the catalog to a voter that is not only a witness, and not slow. A witness also yields to a slow
    /// voter. Returns whether there is one.
    pub(super) async fn leave_catalog(&self, catalog: &Catalog) -> bool {
        let replica = self.cluster.catalog.replica();
        let membership = replica.membership();
        let is_witness = catalog.node(self.cluster.node).is_some_and(|node| node.facts.witness);
        let is_fit = |member: &ReplicaId| {
            let node = membership.nodes.get(member).and_then(|node| catalog.node(*node));
            membership.voters.contains(member)
                && node.is_some_and(|node| {
                    !node.facts.witness
                        && if is_witness { node.may_vote() } else { !catalog.is_slow(node.id) }
                })
        };
        replica.wake().await;
        let successor = self.caught_up(&replica).await.into_iter().find(is_fit);
        let Some(successor) = successor.filter(|_| !self.cluster.host.has_bug(Bug::SlowNodeLeadsCatalog))
        else {
            return false;
        };
        replica.transfer_to(successor).await;
        true
    }

    async fn current_step(
        &self,
        shard: ShardId,
        membership: &Membership,
        group: &GroupNow<'_>,
    ) -> Result<Option<Step>> {
        let catalog = self.cluster.catalog.now().await?;
        // Routers must know of a pair before its group shrinks to one voter.
        if self.pair_correction(&catalog, shard, membership, false).is_some() {
            return Ok(None);
        }
        let (unfit, voters_max) =
            (self.unfit_voters(&catalog, shard, membership), voters_max(&catalog, shard));
        let Some(placed) = catalog.placed(shard) else { return Ok(None) };
        let quorum = &self.quorum(&catalog, shard);
        let witness = catalog.placement(shard).and_then(|(_, placement)| placement.witness);
        let wanted = GroupWanted { shard, placed, witness, unfit: &unfit, voters_max, quorum };
        Ok(next_step(&wanted, group).filter(|step| !crowds_needlessly(step, &wanted, group)))
    }

    /// The members that may get a vote. A member that does not answer is not among them, even if it has all entries,
    /// because it could not vote.
    async fn caught_up<M: StateMachine>(&self, replica: &ReplicaHandle<M>) -> Vec<ReplicaId> {
        if self.cluster.host.has_bug(Bug::PromoteEmptyLearner) {
            return replica.membership().replicas();
        }
        let progress = replica.progress_of_live().await;
        let last = replica.commit_index();
        progress
            .into_iter()
            .filter(|(_, matched)| is_close(*matched, last))
            .map(|(replica, _)| replica)
            .collect()
    }

    /// Reports leaving replicas that no longer belong to the group to the catalog. Their nodes may then remove them.
    async fn report_left<M: StateMachine>(
        &self,
        shard: ShardId,
        leaving: Leaving<'_>,
        replica: &ReplicaHandle<M>,
    ) -> Result<()> {
        let has_left = |placed: &&ReplicaPlacement| !replica.membership().nodes.contains_key(&placed.replica);
        let Leaving { replicas, witnesses, cancels_seen } = leaving;
        if !replicas.iter().chain(witnesses).any(|placed| has_left(&placed)) {
            return Ok(());
        }
        // A new leader may not have applied all changes that were committed before.
        replica.read().await?;
        for gone in replicas.iter().chain(witnesses).filter(has_left) {
            let left = Command::ReplicaLeft { shard, replica: gone.replica, cancels_seen };
            self.cluster.catalog.change(left).await?;
        }
        Ok(())
    }
}

/// Whether a step adds an unfit voter to a group that has its quorum, while a fit learner is still catching up. More voters in one region
/// would survive less than the present ones.
fn crowds_needlessly(step: &Step, wanted: &GroupWanted<'_>, now: &GroupNow<'_>) -> bool {
    let Step::Promote(promoted) = step else { return false };
    let is_fit = |placed: &ReplicaPlacement| !wanted.unfit.contains(&placed.node);
    now.voters.len() >= wanted.quorum.voters_min.max(3)
        && wanted.placed.iter().any(|placed| promoted.contains(&placed.replica) && !is_fit(placed))
        && wanted.placed.iter().any(|placed| {
            is_fit(placed)
                && now.learners.contains(&placed.replica)
                && !now.caught_up.contains(&placed.replica)
        })
}

fn changes(step: Step) -> Vec<MemberChange> {
    match step {
        Step::AddLearner(replica, node) => vec![MemberChange::AddLearner(replica, node)],
        Step::AddWitness(replica, node) => vec![MemberChange::AddWitness(replica, node)],
        Step::ForceWitness { witness, promote, remove } => {
            let promoted =
                promote.into_iter().map(MemberChange::Promote).chain([MemberChange::ForcePromote(witness)]);
            promoted.chain(remove.into_iter().map(MemberChange::Remove)).collect()
        }
        Step::Promote(replicas) => replicas.into_iter().map(MemberChange::Promote).collect(),
        Step::ForcePromote(replicas) => replicas.into_iter().map(MemberChange::ForcePromote).collect(),
        Step::Replace { promote, demote, remove } => {
            let promoted = promote.into_iter().map(MemberChange::Promote);
            let demoted = demote.into_iter().map(|(replica, node)| MemberChange::AddLearner(replica, node));
            promoted.chain(demoted).chain(remove.into_iter().map(MemberChange::Remove)).collect()
        }
        Step::Remove(replica) => vec![MemberChange::Remove(replica)],
        // The membership stays the same. The caller transfers leadership.
        Step::HandOver(_) => Vec::new(),
    }
}

/// Whether a replica that has all entries up to `matched` may vote. An empty replica may not, however short the log
/// is.
fn is_close(matched: LogIndex, last: LogIndex) -> bool {
    matched.get() > 0 && matched.get() + LAG_ENTRIES_MAX >= last.get()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_learner_has_caught_up_if_it_is_not_empty_and_lacks_few_entries() {
        let close = |matched, last| is_close(LogIndex(matched), LogIndex(last));
        assert!(!close(0, 5), "the log is short, but the learner is empty");
        assert!(close(1, 5) && close(5, 5));
        assert!(close(100, 164) && !close(100, 165));
    }
}
