//! `moveChunk`: moves the primary of a shard to another node.
//!
//! `serve` executes the step that only the primary's node can do. Always holds:
//! - The shard has as many replicas during the move as before.
//! - Repeating a completed move has no effect.
//! - Other moves of the shard, for example by the balancer, delay this move, but do not make it fail.

use std::time::Duration;

use base::{Code, Error, LogIndex, Namespace, NodeId, Result, ShardId};
use catalog::{Catalog, Command, ReplicaPlacement, ShardPlacement};
use tokio::time::timeout;

use super::Controller;
use crate::cluster::catalog::unanswered;
use crate::cluster::resolve::name_of;
use crate::cluster::retry::Attempts;
use crate::controller::sharding::select;
use crate::peer::PeerRequest;
use crate::shard_client::no_primary;
use crate::{OperationContext, ShardSelector};

/// How long the primary's node may take to reply.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval between two checks for the new primary.
const POLL: Duration = Duration::from_millis(50);
/// The number of checks after which the transfer of leadership is requested again.
const CHECKS_PER_REQUEST: u32 = 20;

impl Controller {
    /// The node of this name or client address. Ids are not accepted: they look like common names, so a repeated removal
    /// of `n2` would find the node with the id 2 when the node of this name is gone. Fails with `NodeNotFound` (74).
    pub(crate) async fn node_named(&self, name: &str) -> Result<NodeId> {
        let catalog = self.cluster.catalog_now().await?;
        let mut members = catalog.nodes().filter(|node| node.is_member());
        let found = members.find(|node| node.facts.name == name || node.facts.listen == name);
        found.map(|node| node.id).ok_or_else(|| {
            let mut message = format!("the cluster has no node named '{name}'");
            if let Some(node) = catalog.nodes().find(|node| node.is_member() && node.id.to_string() == name) {
                message.push_str(&format!("; {name} is the id of the node named '{}'", node.facts.name));
            }
            Error::new(Code::NODE_NOT_FOUND, message)
        })
    }

    /// Makes the replica of a shard on `to` its primary. If there is none, the replica on the primary's node first
    /// moves there, after other moves of the shard have ended. On return, this node knows that the new primary leads.
    /// Fails with `NodeNotFound` (74), with `ShardNotFound` (70), with `IllegalOperation` (20) if the node must not
    /// have a replica, with `OutOfDiskSpace` (14031), and with `Interrupted` (11601) if a move of the shard is cancelled.
    pub(crate) async fn move_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        selector: &ShardSelector,
        to: &str,
    ) -> Result<()> {
        let to = self.node_named(to).await?;
        let record = self.cluster.existing_collection(namespace).await?;
        let placement @ &ShardPlacement { shard, cancels, .. } = select(&record, selector)?;
        self.check_space_on(to, shard, !is_placed_on(placement, to)).await?;
        loop {
            let catalog = self.cluster.catalog_now().await?;
            let placement = catalog.kept(shard).ok_or_else(|| replaced(shard))?;
            let is_there = is_placed_on(placement, to);
            if !is_there && placement.cancels != cancels {
                return Err(move_cancelled(shard));
            } else if has_to_wait(placement, to) {
                let is_waiting =
                    |now: &ShardPlacement| now.cancels == placement.cancels && has_to_wait(now, to);
                let is_over = |now: &Catalog| (!now.kept(shard).is_some_and(is_waiting)).then_some(());
                self.await_catalog(cx, is_over).await?;
            } else if !is_there {
                self.begin_move(cx, placement, to).await?;
            } else if self.await_primary_on(cx, shard, to).await? {
                return Ok(());
            }
            cx.check(self.cluster.clock.monotonic())?;
        }
    }

    /// Starts to move the replica on the primary's node to another node. Does nothing if the shard's placement is no
    /// longer `seen`.
    async fn begin_move(&self, cx: &OperationContext, seen: &ShardPlacement, to: NodeId) -> Result<()> {
        let (shard, cancels_seen) = (seen.shard, seen.cancels);
        let from = self.confirmed_primary(cx, shard).await?;
        let begun = self.cluster.change_catalog(Command::MoveReplica { shard, from, to, cancels_seen }).await;
        let Err(refusal) = begun else { return Ok(()) };
        let is_as_seen = self.cluster.catalog_now().await?.kept(shard) == Some(seen);
        if is_as_seen { Err(refusal) } else { Ok(()) }
    }

    /// Cancels the current move of a shard's replica, which then stays on its node. Returns the name of that node.
    /// Fails with `ShardNotFound` (70), and with `IllegalOperation` (20) if no replica is moving, or if the node must
    /// not keep one.
    pub(crate) async fn cancel_move(
        &self,
        namespace: &Namespace,
        selector: &ShardSelector,
    ) -> Result<String> {
        let record = self.cluster.existing_collection(namespace).await?;
        let placement = select(&record, selector)?;
        let catalog = self.cluster.catalog_copy();
        let moving = placement.leaving.iter().filter(|leaving| placement.replacement_of(leaving).is_some());
        // A replica may be moving because its node is dead, while another one moves on request. Cancel the requested
        // move.
        let can_stay =
            |leaving: &&ReplicaPlacement| catalog.node(leaving.node).is_some_and(|node| !node.dead);
        let kept = moving.max_by_key(can_stay);
        let Some(kept) = kept else {
            let message = format!("no replica of {} is moving to another node", placement.shard);
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        };
        let (shard, replica, cancels_seen) = (placement.shard, kept.replica, placement.cancels);
        self.cluster.change_catalog(Command::CancelMove { shard, replica, cancels_seen }).await?;
        Ok(name_of(&catalog, kept.node))
    }

    /// Asks the primary of a shard, on whichever node it is, to transfer leadership to the replica on `to`.
    pub(crate) async fn transfer_primary(&self, shard: ShardId, primary: NodeId, to: NodeId) -> Result<()> {
        if primary == self.cluster.node {
            return self.hand_over_here(shard, to).await.map(drop);
        }
        let request = PeerRequest::HandOver { shard, to };
        self.cluster.peers.call(primary, request, ANSWER_TIMEOUT).await.map(drop).map_err(unanswered)
    }

    /// Transfers leadership from this node's replica to the one on `to`. Returns the commit index. Fails as stale if
    /// this node's replica does not lead, or if the other node has no voter.
    pub(crate) async fn hand_over_here(&self, shard: ShardId, to: NodeId) -> Result<LogIndex> {
        let stale = |message: String| Error::new(Code::STALE_CONFIG, message);
        let replica = self
            .cluster
            .host
            .shard(shard)
            .ok_or_else(|| stale(format!("{shard} has no replica on this node")))?;
        if !self.cluster.is_here(&replica) {
            return Err(stale(format!("the primary of {shard} is not on this node")));
        }
        let membership = replica.membership();
        let successor = membership.voters.iter().find(|voter| membership.nodes.get(voter) == Some(&to));
        let successor = successor.ok_or_else(|| stale(format!("{shard} has no voting replica on {to}")))?;
        replica.transfer_to(*successor).await;
        Ok(replica.commit_index())
    }

    /// The node where the primary of a shard should be. It may be a guess.
    fn expected_primary(&self, placement: &ShardPlacement) -> Option<NodeId> {
        self.client.primary_node(placement, self.cluster.host.shard(placement.shard).as_ref())
    }

    /// The node of a shard's primary, confirmed by that node. Fails with `NotWritablePrimary` (10107) if there is
    /// none within the time limit for retries, and with `ShardNotFound` (70).
    pub(crate) async fn confirmed_primary(&self, cx: &OperationContext, shard: ShardId) -> Result<NodeId> {
        let mut attempts = Attempts::new();
        loop {
            let catalog = self.cluster.catalog_copy();
            let placement = catalog.kept(shard).ok_or_else(|| replaced(shard))?;
            match self.expected_primary(placement) {
                Some(node) if self.is_primary_on(cx, shard, node).await => return Ok(node),
                _ => self.client.forget_primary(shard),
            };
            attempts.again(&self.cluster, cx, no_primary(shard)).await?;
        }
    }

    /// Waits until the primary of a shard is on `to`. Returns `false` if the shard has no replica there any more.
    async fn await_primary_on(&self, cx: &OperationContext, shard: ShardId, to: NodeId) -> Result<bool> {
        for check in 0_u32.. {
            let catalog = self.cluster.catalog_copy();
            let placement = catalog.kept(shard).ok_or_else(|| replaced(shard))?;
            if !is_placed_on(placement, to) {
                return Ok(false);
            }
            let primary = self.expected_primary(placement);
            if primary == Some(to) && self.is_primary_on(cx, shard, to).await {
                return Ok(true);
            }
            if let Some(primary) = primary.filter(|_| check % CHECKS_PER_REQUEST == 0) {
                // Repeat a failed request: the node may not know yet that it leads, or that it no longer leads.
                if let Err(error) = self.transfer_primary(shard, primary, to).await {
                    tracing::debug!(%shard, %error, to = name_of(&catalog, to), "a transfer of leadership has to wait");
                    self.client.forget_primary(shard);
                }
            }
            cx.check(self.cluster.clock.monotonic())?;
            tokio::time::sleep(POLL).await;
        }
        Ok(false)
    }

    /// Whether a node confirms that it has the primary of a shard. This wakes a quiesced group.
    async fn is_primary_on(&self, cx: &OperationContext, shard: ShardId, node: NodeId) -> bool {
        let wait = ANSWER_TIMEOUT.min(Duration::from_millis(self.cluster.time_left_ms(cx)));
        if node == self.cluster.node {
            return timeout(wait, self.cluster.shard_index_here(shard))
                .await
                .is_ok_and(|index| index.is_ok());
        }
        self.cluster.peers.call(node, PeerRequest::ShardIndex(shard), wait).await.is_ok()
    }
}

fn is_placed_on(placement: &ShardPlacement, node: NodeId) -> bool {
    placement.replicas.iter().any(|replica| replica.node == node)
}

fn replaced(shard: ShardId) -> Error {
    let message = format!("{shard} no longer exists: it was split, merged or dropped meanwhile");
    Error::new(Code::SHARD_NOT_FOUND, message)
}

fn move_cancelled(shard: ShardId) -> Error {
    Error::new(Code::INTERRUPTED, format!("a move of {shard} was cancelled"))
}

/// Whether a replica of a shard is moving and must arrive before the primary can move to a node: the one on that
/// node, or any if that node has none.
fn has_to_wait(placement: &ShardPlacement, to: NodeId) -> bool {
    match placement.replicas.iter().find(|replica| replica.node == to) {
        Some(there) => {
            placement.leaving.iter().any(|leaving| placement.replacement_of(leaving) == Some(there.replica))
        }
        None => !placement.leaving.is_empty(),
    }
}
