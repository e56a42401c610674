//! Drains nodes, removes them from the cluster, and reports the progress.
//!
//! `wire` calls it for administrators, on any node. Always holds: a request becomes an entry of the catalog, and the
//! nodes do the rest (`reconcile`). Repeating a request has no further effect.

use std::time::Duration;

use base::{Code, Error, NodeId, Result, ShardId};
use catalog::policy::Policy;
use catalog::{Catalog, Command, NodeRecord, NodeState, ReplicaPlacement, ShardPlacement};
use cluster::OperationContext;
use cluster::peer::{PeerRequest, Quorum};
use cluster::survey::ANSWER_TIMEOUT;
use futures::{StreamExt, TryStreamExt};

use super::Nodes;
use super::preview::after;

/// Number of shards whose primaries are looked for concurrently.
const SHARDS_AT_A_TIME: usize = 64;
/// How long the primary of a shard is looked for if most of its nodes have no connection.
const MINORITY_WAIT: Duration = Duration::from_secs(5);

/// The progress of a node's drain or removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeProgress {
    /// The state that the operator has requested.
    pub state: NodeState,
    /// Whether the node has been unreachable for so long that its replicas are rebuilt on other nodes.
    pub is_dead: bool,
    /// Number of copies and witnesses that the node still has, including those that are moving away.
    pub replicas: usize,
    /// Number of replicas when the drain began. The same as `replicas` if the node is not being drained.
    pub replicas_total: usize,
    /// Whether the node votes in the catalog's group, as far as the replying node knows.
    pub votes_in_catalog: bool,
}

impl Nodes {
    /// Starts to move the replicas of nodes to others, and returns before they have moved. Fails with `NodeNotFound`
    /// (74), and with `IllegalOperation` (20) if there are too few other nodes.
    pub async fn drain_nodes(&self, nodes: Vec<NodeId>) -> Result<()> {
        self.check_copy_stays(&nodes)?;
        match nodes[..] {
            [] => Ok(()),
            [node] => self.administer(Command::DrainNode { node }).await,
            _ => self.administer(Command::DrainNodes { nodes }).await,
        }
    }

    /// Fails if only witnesses and silent nodes would be left.
    fn check_copy_stays(&self, drained: &[NodeId]) -> Result<()> {
        let catalog = self.cluster.catalog.copy();
        let answers = |node: NodeId| node == self.cluster.node || self.cluster.peers.outage(node).is_none();
        let running = Vec::from_iter(
            catalog.nodes().filter(|node| node.is_in_use() && answers(node.id)).map(|node| node.id),
        );
        if catalog.policies().wants_witness(&Policy::default())
            && running.iter().all(|node| drained.contains(node))
        {
            let message = "no running node would be left for the documents: start the nodes that are down, or add a node first";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        Ok(())
    }

    /// Cancels the drain of a node. Fails with `NodeNotFound`.
    pub async fn cancel_drain(&self, node: NodeId) -> Result<()> {
        self.administer(Command::CancelDrain { node }).await
    }

    /// Removes an empty or dead node from the cluster, or a silent node of a pair. On return, no group needs it, and it may be switched off.
    /// Fails with `NodeNotFound`; with `IllegalOperation` if it holds replicas that others need, or if it is this
    /// node; and with `ConflictingOperationInProgress` (117) until another node has taken over its vote in the
    /// catalog. With `keeps_quorums`, it also fails with `IllegalOperation` if a quorum would be lower, or a kept drop be lost.
    pub async fn remove_node(&self, cx: &OperationContext, node: NodeId, keeps_quorums: bool) -> Result<()> {
        self.check_is_other(node)?;
        let removal = Command::RemoveNode { node, keeps_quorums };
        let catalog = self.cluster.catalog.now().await?;
        if let Some(record) = catalog.node(node).filter(|record| record.is_member()) {
            let is_given_up = self.may_give_up(&catalog, node);
            match record.dead || is_given_up {
                true => self.check_shards_have_primaries(cx, &catalog, record).await?,
                false => self.check_vote_taken_over(&catalog, record)?,
            }
            if is_given_up {
                self.cluster.catalog.change(Command::MarkDead { node }).await?;
            }
            let releases = self.releases_of_lost_drops(&catalog, &[node]).await;
            if !releases.is_empty() {
                if keeps_quorums {
                    let message = format!(
                        "{0} was not removed, because a dropped collection that is kept for an undo would go with it. `psdb node remove {0} --yes` does it all the same",
                        record.facts.name
                    );
                    return Err(Error::new(Code::ILLEGAL_OPERATION, message));
                }
                // A removal that is refused must release nothing.
                let all = releases.iter().cloned().chain([removal.clone()]);
                after(self.cluster.catalog.now().await?.as_ref(), all.collect())?;
            }
            for release in releases {
                self.cluster.catalog.change(release).await?;
            }
        }
        self.administer(removal).await?;
        // Of a lost site, or if no running node can take over its vote, a node keeps that vote until the other lost nodes are removed
        // too. So their removals must not wait for this one.
        let is_lost =
            |other: NodeId| other != self.cluster.node && self.cluster.peers.outage(other).is_some();
        let has_successor = catalog
            .nodes()
            .any(|other| other.may_vote() && !is_lost(other.id) && !self.votes_in_catalog(other.id));
        if (catalog.policies().wants_witness(&Policy::default()) || !has_successor)
            && catalog.node(node).is_some_and(|record| record.dead)
            && catalog.nodes().any(|other| other.id != node && other.is_in_use() && is_lost(other.id))
        {
            return Ok(());
        }
        let has_left = |catalog: &Catalog| {
            let leaving = catalog.cluster().leaving.iter();
            leaving.into_iter().all(|placed| placed.node != node).then_some(())
        };
        let left = self.cluster.catalog.while_reachable(self.cluster.catalog.wait_for(cx, has_left)).await;
        left.unwrap_or_else(|| {
            let message = "the removal is recorded, but the catalog has lost its majority. Start the nodes that are down, and the \
                           removal ends by itself";
            Err(Error::new(Code::HOST_UNREACHABLE, message))
        })
    }

    /// Gives up the kept drops of which a shard has no majority for good once these dead nodes are removed. Such a shard would keep the
    /// history of its database from being read. The catalog cannot tell, because it counts the empty successors of the lost replicas.
    pub(super) async fn releases_of_lost_drops(&self, catalog: &Catalog, nodes: &[NodeId]) -> Vec<Command> {
        let is_gone = |placed: &&ReplicaPlacement| {
            catalog
                .node(placed.node)
                .is_none_or(|node| !node.is_member() || node.dead && nodes.contains(&node.id))
        };
        let is_lost = |shard: &&ShardPlacement| {
            let is_original = |placed: &&ReplicaPlacement| {
                shard.all_members().all(|other| other.successor != Some(placed.replica))
            };
            let originals = || shard.all_members().filter(is_original);
            2 * originals().filter(is_gone).count() > originals().count()
        };
        let mut doubtful = Vec::new();
        for record in catalog.collections() {
            let Some(kept) = &record.kept_drop else { continue };
            let shards = record.shard_map.shards.iter().filter(is_lost);
            doubtful.extend(shards.map(|shard| (record.id, kept.time, shard.shard)));
        }
        // The successors may have taken over.
        let cx = &OperationContext::default();
        let asked = Vec::from_iter(doubtful.into_iter().map(|(collection, dropped, shard)| async move {
            let found =
                tokio::time::timeout(MINORITY_WAIT, self.primaries.confirmed_primary(cx, shard)).await;
            (!matches!(found, Ok(Ok(_)))).then_some(Command::ReleaseCollection { collection, dropped })
        }));
        let releases: Vec<_> = futures::stream::iter(asked).buffered(SHARDS_AT_A_TIME).collect().await;
        releases.into_iter().flatten().collect()
    }

    pub(super) fn check_is_other(&self, removed: NodeId) -> Result<()> {
        if removed != self.cluster.node {
            return Ok(());
        }
        let message = "a node cannot remove itself: send the command to another node";
        Err(Error::new(Code::ILLEGAL_OPERATION, message))
    }

    /// Whether a node is silent, and the writes of a pair may be waiting for it. Its removal cannot wait until it counts as dead.
    pub(super) fn may_give_up(&self, catalog: &Catalog, node: NodeId) -> bool {
        catalog.node(node).is_some_and(|record| record.is_member())
            && self.cluster.peers.outage(node).is_some()
            && catalog.pairs().rely_on(node)
    }

    /// The progress of a node's drain or removal. Fails with `NodeNotFound` if the node never existed.
    pub async fn node_progress(&self, node: NodeId) -> Result<NodeProgress> {
        let catalog = self.cluster.catalog.now().await?;
        let missing = || Error::new(Code::NODE_NOT_FOUND, format!("the cluster has no node #{}", node.get()));
        let record = catalog.node(node).ok_or_else(missing)?;
        let replicas = catalog.left_to_drain(record);
        let replicas_total = match record.state {
            NodeState::InUse => replicas,
            NodeState::Draining | NodeState::Removed => {
                replicas.max(usize::try_from(record.drain_total).unwrap_or(usize::MAX))
            }
        };
        Ok(NodeProgress {
            state: record.state,
            is_dead: record.dead,
            replicas,
            replicas_total,
            votes_in_catalog: self.votes_in_catalog(node),
        })
    }

    async fn administer(&self, command: Command) -> Result<()> {
        self.cluster.catalog.change(command).await?;
        self.cluster.unreconciled.notify_one();
        Ok(())
    }

    /// Fails while the node votes in the catalog's group and another node could take over its vote.
    fn check_vote_taken_over(&self, catalog: &Catalog, record: &NodeRecord) -> Result<()> {
        let could_vote = |placed: &ReplicaPlacement| {
            let is_fit = catalog.node(placed.node).is_some_and(|other| other.may_vote());
            is_fit && placed.node != record.id && !self.votes_in_catalog(placed.node)
        };
        if !self.votes_in_catalog(record.id) || !catalog.cluster().catalog.iter().any(could_vote) {
            return Ok(());
        }
        let message = format!(
            "no other node has taken over the vote of {} in the catalog yet: drain it, and try again",
            record.facts.name
        );
        Err(Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message))
    }

    /// Fails if a shard with a replica on a dead node has no primary. The other replicas may be empty, or have no
    /// majority without this one.
    async fn check_shards_have_primaries(
        &self,
        cx: &OperationContext,
        catalog: &Catalog,
        dead: &NodeRecord,
    ) -> Result<()> {
        let kept = shards_relying_on(catalog, dead.id);
        let find_primary = async |shard: ShardId| {
            let found = self.primaries.confirmed_primary(cx, shard);
            let is_connected = |node| node == self.cluster.node || self.cluster.peers.outage(node).is_none();
            if catalog.kept(shard).is_none_or(|shard| Quorum::of_placed(shard).is_met(is_connected)) {
                return found.await;
            }
            let late = |_| Error::new(Code::NOT_WRITABLE_PRIMARY, "no primary has answered");
            tokio::time::timeout(MINORITY_WAIT, found).await.map_err(late)?
        };
        let check = async |shard: ShardId| match find_primary(shard).await {
            Ok(primary) if primary == dead.id => Err(has_returned(dead)),
            Ok(_) => Ok(()),
            Err(error) if error.code == Code::SHARD_NOT_FOUND => Ok(()),
            Err(error) if error.code == Code::NOT_WRITABLE_PRIMARY => {
                Err(Error::new(Code::ILLEGAL_OPERATION, without_primary(catalog, dead, shard)))
            }
            Err(error) => Err(error),
        };
        let asked = futures::stream::iter(kept.into_iter().map(check)).buffer_unordered(SHARDS_AT_A_TIME);
        asked.try_for_each(|()| std::future::ready(Ok(()))).await?;
        // A node that has returned meanwhile may be what gave those shards their majority.
        match self.cluster.peers.call(dead.id, PeerRequest::Status, ANSWER_TIMEOUT).await {
            Ok(_) => Err(has_returned(dead)),
            Err(_) => Ok(()),
        }
    }

    fn votes_in_catalog(&self, node: NodeId) -> bool {
        let membership = self.cluster.catalog.replica().membership();
        membership.voters.iter().any(|voter| membership.nodes.get(voter) == Some(&node))
    }
}

/// The shards that must work without a node before its data is given up. An unborn target has no group to ask, and is built again.
pub(super) fn shards_relying_on(catalog: &Catalog, node: NodeId) -> Vec<ShardId> {
    let held = catalog.members_on(node).map(|(shard, _)| shard);
    // Dropping a collection that has lost its majority must let its nodes go.
    let in_use =
        held.filter(|shard| catalog.placement(*shard).is_some_and(|(record, _)| record.kept_drop.is_none()));
    in_use.filter(|shard| catalog.kept(*shard).is_some_and(|kept| !kept.is_unborn())).collect()
}

fn has_returned(node: &NodeRecord) -> Error {
    let message = format!("{} is running again: drain it first, and wait until it is empty", node.facts.name);
    Error::new(Code::CONFLICTING_OPERATION_IN_PROGRESS, message)
}

fn without_primary(catalog: &Catalog, dead: &NodeRecord, shard: ShardId) -> String {
    let record = catalog.placement(shard).map(|(record, _)| record);
    let namespace = record.map(|record| record.namespace.to_string());
    let reshard = record.and_then(|record| record.reshard.as_ref());
    let is_target = reshard.is_some_and(|reshard| reshard.targets.iter().any(|target| target.shard == shard));
    let otherwise = match record.is_some_and(|record| record.is_archive()) {
        true => {
            "stop the remaining nodes and run `psdb recover --data DIR`, which first says what may be lost"
        }
        false if is_target => "abort the reshard that is filling this shard, which loses nothing",
        false if catalog.pairs().is_paired(shard) => {
            "stop the remaining nodes and run `psdb recover --data DIR`, which continues from the second copy"
        }
        false => "drop the collection",
    };
    format!(
        "shard {shard} of {} has no primary without {name}, which may have data that no other node has: start {name} again, or \
         {otherwise}",
        namespace.unwrap_or_default(),
        name = dead.facts.name
    )
}
