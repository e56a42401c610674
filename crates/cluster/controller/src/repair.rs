//! Replaces this node's damaged replicas (`replica::damage`), or stops the node if that cannot be done.
//!
//! The node asks the other members of each group what they have. If a majority runs and its leader proves that it leads,
//! the damaged replica is set aside, and the catalog places a new one on this node. The leader sends it a snapshot and
//! then gives it the vote, as after a move. If a majority is only missing because nodes are down, the repair waits.
//!
//! A diverged replica is never replaced or removed. It is set aside at once, and stays until all groups can do without this node. The node then
//! ends with the replica's fault, after which the server sets the whole data directory aside and reports it.
//!
//! Always holds: any other replica is set aside only while its group has a majority without it. Its data is removed only when
//! its successor has all of the shard, or when the current catalog needs no replica of the shard here. A witness counts for
//! the majority, but the leader must be a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{MonoTime, NodeId, ReplicaId, Result, ShardId};
use catalog::{Catalog, Command, ReplicaPlacement, ReshardStep, ShardPlacement};
use cluster::peer::{CopyReply, CopyRequest, GroupReport, Quorum};
use cluster::{Cluster, OperationContext};
use futures::future::join_all;
use replica::bugs::Bug;
use replica::damage::Damage;
use storage::Fault;
use tokio::time::timeout;

use crate::copies::Copies;

/// The pause between two rounds while replicas are damaged.
const ROUND_INTERVAL: Duration = Duration::from_millis(200);
/// How long a round waits for another node, or for the catalog.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a repair must seem impossible before the node stops. Other nodes may report a membership or a version that is
/// about to change.
const CONFIRMATION: Duration = Duration::from_secs(5);
/// How long the node waits if it reaches no other copy at all. The other nodes may still be starting.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// What the other nodes have answered in one round.
#[derive(Default)]
struct Answers {
    answered: BTreeSet<NodeId>,
    running: BTreeMap<ShardId, Vec<(NodeId, GroupReport)>>,
    damaged: BTreeSet<ReplicaId>,
}

/// Whether a damaged replica can be replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Prospect {
    /// A majority runs, and this node claims to lead it.
    Led(NodeId),
    /// There can be a majority, after an election or when more nodes run.
    Later,
    /// No other copy was reached. These nodes have not answered.
    Unreachable(Vec<NodeId>),
    /// The copies that are not damaged are too few.
    NoMajority,
    /// The shard has no other replica.
    OnlyCopy,
}

impl Prospect {
    /// How long it may last before the node stops.
    fn patience(&self, is_catalog_current: bool) -> Option<Duration> {
        match self {
            Prospect::Led(_) | Prospect::Later => None,
            Prospect::OnlyCopy if is_catalog_current => Some(Duration::ZERO),

            Prospect::NoMajority => Some(CONFIRMATION),
            Prospect::Unreachable(_) | Prospect::OnlyCopy => Some(SILENCE_MAX),
        }
    }
}

/// For each replica that cannot be replaced: how long that may last, and since when it does.
type Obstacles = BTreeMap<ReplicaId, (Duration, MonoTime)>;

/// The task that handles this node's damaged replicas.
pub(crate) struct Repair {
    cluster: Arc<Cluster>,
    copies: Arc<Copies>,
}

impl Repair {
    pub(crate) fn new(cluster: &Arc<Cluster>, copies: &Arc<Copies>) -> Repair {
        Repair { cluster: Arc::clone(cluster), copies: Arc::clone(copies) }
    }

    /// Repairs replicas whenever some are damaged, until the task is dropped.
    pub(crate) async fn keep_repaired(&self) {
        let mut obstacles = Obstacles::new();
        loop {
            let damaged = self.cluster.host.await_damage().await;
            if let Err(error) = self.repair(&damaged, &mut obstacles).await {
                tracing::warn!(%error, "a damaged replica is not replaced yet");
            }
            tokio::time::sleep(ROUND_INTERVAL).await;
        }
    }

    async fn repair(&self, damaged: &[Damage], obstacles: &mut Obstacles) -> Result<()> {
        // A restart would open a diverged replica again, and a snapshot could then replace it.
        let diverged = damaged.iter().filter(|damage| damage.has_diverged() && !damage.is_set_aside);
        let diverged = Vec::from_iter(diverged.map(|damage| damage.name.replica));
        if !diverged.is_empty() {
            self.cluster.host.set_aside(&diverged).await?;
        }
        let current = timeout(ANSWER_TIMEOUT, self.cluster.catalog.now()).await.ok().and_then(Result::ok);
        let is_current = current.is_some();
        let catalog = current.unwrap_or_else(|| self.cluster.catalog.copy());
        let answers = self.ask_members(&catalog, damaged).await;
        let (before, now) = (std::mem::take(obstacles), self.cluster.clock.monotonic());
        if let Some(diverged) = damaged.iter().find(|damage| damage.has_diverged())
            && is_current
            && self.is_node_dispensable(&catalog, damaged, &answers)
        {
            self.cluster.host.fault_latch().set(Fault::corruption(diverged.reason.clone()));
            return Ok(());
        }
        let mut replaceable = Vec::new();
        for damage in damaged.iter().filter(|damage| !damage.has_diverged()) {
            let (shard, replica) = (damage.name.shard, damage.name.replica);
            if self.is_obsolete(damage, is_current.then_some(&catalog)) {
                self.cluster.host.drop_damaged(replica).await?;
                tracing::info!(%shard, %replica, "a damaged replica is no longer needed, and was removed");
                continue;
            }
            let placement = catalog.kept(shard);
            if let Some(rebuild) = rebuild_of_unborn(&catalog, shard) {
                if is_current {
                    self.cluster.catalog.change(rebuild).await?;
                }
                continue;
            }
            let others = placement.map(|placement| self.other_nodes(placement)).unwrap_or_default();
            let prospect = prospect(damage, &others, &answers);
            if let Some(patience) = prospect.patience(is_current) {
                let known = before.get(&replica).filter(|(known, _)| *known == patience);
                let since = known.map_or(now, |(_, since)| *since);
                obstacles.insert(replica, (patience, since));
                if now.since(since) >= patience {
                    self.cluster.host.fault_latch().set(last_words(&catalog, damage, &prospect));
                    return Ok(());
                }
            }
            let is_placed = placement
                .is_some_and(|at| at.replicas.iter().chain(&at.witness).any(|one| one.replica == replica));
            if self.cluster.host.has_bug(Bug::RepairTrustsWitness)
                && is_placed
                && is_current
                && placement
                    .and_then(|at| at.witness)
                    .is_some_and(|witness| answers.answered.contains(&witness.node))
            {
                self.set_aside(vec![(shard, replica)]).await?;
                continue;
            }
            if let (Prospect::Led(leader), true) = (prospect, is_placed && is_current) {
                replaceable.push((leader, shard, replica));
            }
        }
        self.replace(replaceable).await
    }

    /// Whether the cluster will agree to rebuild this node (`Nodes::replace_node`). If it did not, the node would stay down.
    fn is_node_dispensable(&self, catalog: &Catalog, damaged: &[Damage], answers: &Answers) -> bool {
        let (own, host) = (self.cluster.node, &self.cluster.host);
        let is_up = |node: NodeId| {
            node != own
                && catalog.node(node).is_some_and(|record| record.is_member())
                && !self.cluster.roster.is_disconnected(node)
        };
        let has_majority = |shard: ShardId| {
            let Some(placement) = catalog.kept(shard) else { return true };
            if let Some(damage) = damaged.iter().find(|damage| damage.name.shard == shard) {
                let others = self.other_nodes(placement);
                return matches!(prospect(damage, &others, answers), Prospect::Led(_));
            }
            let known = host.shard(shard).map(|replica| Quorum::of(&replica.membership()));
            known.unwrap_or_else(|| Quorum::of_placed(placement)).is_met(is_up)
        };
        // Another node with damage may be about to stop too.
        answers.damaged.len() == damaged.len()
            && Quorum::of(&self.cluster.catalog.replica().membership()).is_met(is_up)
            && catalog.members_on(own).all(|(shard, _)| has_majority(shard))
    }

    /// Whether the replica has a complete successor, or the current catalog wants no replica of its shard here.
    fn is_obsolete(&self, damage: &Damage, current: Option<&Catalog>) -> bool {
        let is_here = |at: &ShardPlacement| at.members().any(|placed| placed.node == self.cluster.node);
        let (shard, replica, copy) = (damage.name.shard, damage.name.replica, self.cluster.catalog.copy());
        // The log of a witness is needed until it has left its group. A copy on its node is not its successor.
        let placement = current.unwrap_or(&copy).kept(shard);
        if placement.is_some_and(|at| at.witnesses().any(|placed| placed.replica == replica)) {
            return false;
        }
        self.cluster.host.shard(shard).is_some_and(|new| new.replica() > replica)
            || current.is_some() && !placement.is_some_and(is_here)
    }

    /// The nodes of the other members. This node is among them while it has both a copy and a witness of the shard.
    fn other_nodes(&self, placement: &ShardPlacement) -> Vec<NodeId> {
        let is_here = |placed: &ReplicaPlacement| placed.node == self.cluster.node;
        let has_both = placement.members().any(is_here) && placement.witnesses().any(is_here);
        let others = placement.all_members().filter(|placed| has_both || !is_here(placed));
        others.map(|placed| placed.node).collect()
    }

    /// Tells the other members of the groups about the damage, with one request for each node.
    async fn ask_members(&self, catalog: &Catalog, damaged: &[Damage]) -> Answers {
        let mut answers = Answers::default();
        answers.damaged.extend(damaged.iter().map(|damage| damage.name.replica));
        let mut asked: BTreeMap<NodeId, Vec<(ShardId, ReplicaId)>> = BTreeMap::new();
        for Damage { name, .. } in damaged {
            for node in catalog.placement(name.shard).iter().flat_map(|(_, at)| self.other_nodes(at)) {
                asked.entry(node).or_default().push((name.shard, name.replica));
            }
        }
        let ask = |(node, lost)| async move {
            (node, self.copies.ask(node, CopyRequest::Damaged(lost), ANSWER_TIMEOUT).await)
        };
        for (node, reply) in join_all(asked.into_iter().map(ask)).await {
            if let Ok(CopyReply::Groups { running, damaged }) = reply {
                answers.answered.insert(node);
                answers.damaged.extend(damaged);
                for report in running {
                    answers.running.entry(report.shard).or_default().push((node, report));
                }
            }
        }
        answers
    }

    /// Replaces the replicas whose groups prove with a read that the node named with them leads.
    async fn replace(&self, replaceable: Vec<(NodeId, ShardId, ReplicaId)>) -> Result<()> {
        let prove = |(leader, shard, replica)| async move {
            let cx = OperationContext::default();
            let read = timeout(ANSWER_TIMEOUT, self.cluster.replicas.ask_index(leader, shard, &cx)).await;
            matches!(read, Ok(Ok(_))).then_some((shard, replica))
        };
        let proved = Vec::from_iter(join_all(replaceable.into_iter().map(prove)).await.into_iter().flatten());
        if proved.is_empty() {
            return Ok(());
        }
        self.set_aside(proved).await
    }

    async fn set_aside(&self, damaged: Vec<(ShardId, ReplicaId)>) -> Result<()> {
        self.cluster.host.set_aside(&Vec::from_iter(damaged.iter().map(|(_, replica)| *replica))).await?;
        for (shard, replica) in damaged {
            self.cluster.catalog.change(Command::ReplaceReplica { shard, replica }).await?;
            tracing::warn!(%shard, %replica, "a damaged replica was set aside, and is rebuilt from the other copies");
        }
        Ok(())
    }
}

/// The command that replaces a whole shard, if that is an unborn target. It may have no other copy yet, but its sources have all its data.
fn rebuild_of_unborn(catalog: &Catalog, shard: ShardId) -> Option<Command> {
    let target = catalog.kept(shard).filter(|target| target.is_unborn())?;
    let (record, _) = catalog.placement(shard)?;
    let step =
        ReshardStep::Rebuild { target: shard, builder: catalog::possible_builders(catalog, target).next() };
    Some(Command::StepReshard { collection: record.id, reshard: record.reshard.as_ref()?.id, step })
}

/// `others` are the other nodes on which the catalog has replicas of the shard.
fn prospect(damage: &Damage, others: &[NodeId], answers: &Answers) -> Prospect {
    if others.is_empty() {
        return Prospect::OnlyCopy;
    }
    let running = answers.running.get(&damage.name.shard).map_or(&[][..], Vec::as_slice);
    let Some((_, newest)) = running.iter().max_by_key(|(_, report)| report.commit) else {
        let silent = Vec::from_iter(others.iter().copied().filter(|node| !answers.answered.contains(node)));
        return if silent.is_empty() { Prospect::NoMajority } else { Prospect::Unreachable(silent) };
    };
    if !newest.has_majority(|voter| !answers.damaged.contains(&voter)) {
        return Prospect::NoMajority;
    }
    let runs = |voter| running.iter().any(|(_, report)| report.replica == voter);
    let leader = running.iter().filter(|(_, report)| report.leads && report.has_majority(runs));
    leader.max_by_key(|(_, report)| report.commit).map_or(Prospect::Later, |(node, _)| Prospect::Led(*node))
}

/// The fault with which the node stops. It is not of the kind `Corruption`, after which the server would set the whole
/// data directory aside, with this last copy in it.
fn last_words(catalog: &Catalog, damage: &Damage, prospect: &Prospect) -> Fault {
    const RECOVER: &str = "run `psdb recover --data DIR`, which first says what would be lost";
    let way_out = match prospect {
        Prospect::Unreachable(silent) => {
            let names = Vec::from_iter(silent.iter().map(|node| catalog.name_of(*node))).join(", ");
            format!(
                "no other copy can be reached. Start the missing nodes ({names}) and then this one, which rebuilds the \
                 replica. Only if they are gone for good, {RECOVER}"
            )
        }

        Prospect::OnlyCopy => {
            format!("the shard has no other copy. Restore the data directory from a backup, or {RECOVER}")
        }
        Prospect::NoMajority | Prospect::Led(_) | Prospect::Later => format!(
            "too few copies are intact to form a majority. Stop the other nodes, and on those with an intact copy {RECOVER}"
        ),
    };
    let shard = damage.name.shard;
    let of = catalog.placement(shard).map(|(record, _)| format!(" of {}", record.namespace));
    Fault::io(format!(
        "this node's replica of shard {shard}{} is damaged ({}). Nothing was removed, because {way_out}",
        of.unwrap_or_default(),
        damage.reason
    ))
}

#[cfg(test)]
mod tests {
    use base::{Generation, LogIndex};
    use storage::KeyspaceName;

    use super::*;

    /// The prospect of replica 1 if these others run, the first as the leader. Replica n is on node n.
    fn prospect_of(members: u32, voters: &[&[u64]], running: &[u32], damaged: &[u32]) -> Prospect {
        let (shard, id) = (ShardId(7), |node: &u32| ReplicaId(u64::from(*node)));
        let voters = Vec::from_iter(voters.iter().map(|list| list.iter().copied().map(ReplicaId).collect()));
        let report = |node: &u32| {
            let (leads, voters) = (running.first() == Some(node), voters.clone());
            (NodeId(*node), GroupReport { shard, replica: id(node), commit: LogIndex(9), leads, voters })
        };
        let answers = Answers {
            answered: running.iter().chain(damaged).copied().map(NodeId).collect(),
            running: BTreeMap::from([(shard, running.iter().map(report).collect())]),
            damaged: damaged.iter().chain(&[1]).map(id).collect(),
        };
        let name = KeyspaceName { shard, replica: ReplicaId(1), generation: Generation(1) };
        let damage = Damage { name, reason: String::new(), since: MonoTime::default(), is_set_aside: false };
        prospect(&damage, &Vec::from_iter((2..=members).map(NodeId)), &answers)
    }

    #[test]
    fn a_replica_is_replaced_only_beside_a_running_majority() {
        let three: &[&[u64]] = &[&[1, 2, 3]];
        assert_eq!(prospect_of(3, three, &[3, 2], &[]), Prospect::Led(NodeId(3)));
        assert_eq!(prospect_of(3, three, &[2], &[]), Prospect::Later, "the third node may return");
        assert_eq!(prospect_of(3, three, &[], &[]), Prospect::Unreachable(vec![NodeId(2), NodeId(3)]));
        assert_eq!(prospect_of(3, three, &[2], &[3]), Prospect::NoMajority);
        assert_eq!(prospect_of(3, three, &[], &[2, 3]), Prospect::NoMajority);
        assert_eq!(prospect_of(1, &[&[1]], &[], &[]), Prospect::OnlyCopy);
        assert_eq!(prospect_of(2, &[&[1]], &[2], &[]), Prospect::NoMajority, "a learner is no majority");
        assert_eq!(prospect_of(2, &[&[2]], &[2], &[]), Prospect::Led(NodeId(2)), "the learner is damaged");
        assert_eq!(prospect_of(5, &[&[1, 2, 3, 4, 5]], &[2, 3, 4], &[5]), Prospect::Led(NodeId(2)));
        assert_eq!(
            prospect_of(4, &[&[2, 3, 4], &[1, 2, 3]], &[2, 4], &[]),
            Prospect::Later,
            "both lists count"
        );
    }
}
