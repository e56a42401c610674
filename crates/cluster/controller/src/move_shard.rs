//! `moveChunk`: moves the primary of a shard to another node.
//!
//! Always holds:
//! - The shard has as many replicas during the move as before.
//! - Repeating a completed move has no effect.
//! - Other moves of the shard, for example by the balancer, delay this move, but do not make it fail.

use std::sync::Arc;

use base::{Code, Error, Namespace, NodeId, Result, ShardId};
use catalog::{Catalog, Command, ReplicaPlacement, ShardPlacement};
use cluster::{Cluster, OperationContext};

use crate::disk_space::check_space_on;
use crate::primaries::{Primaries, is_placed_on, replaced};
use crate::sharding::{ShardSelector, select};

/// Executes and cancels the moves that clients request.
pub struct ShardMoves {
    cluster: Arc<Cluster>,
    primaries: Arc<Primaries>,
}

impl ShardMoves {
    pub fn new(cluster: &Arc<Cluster>, primaries: &Arc<Primaries>) -> ShardMoves {
        ShardMoves { cluster: Arc::clone(cluster), primaries: Arc::clone(primaries) }
    }

    /// Makes the replica of a shard on `to` its primary. If there is none, the replica on the primary's node first
    /// moves there, after other moves of the shard have ended. On return, this node knows that the new primary leads.
    /// Fails with `NodeNotFound` (74), with `ShardNotFound` (70), with `IllegalOperation` (20) if the node must not
    /// have a replica, with `OutOfDiskSpace` (14031), and with `Interrupted` (11601) if a move of the shard is cancelled.
    pub async fn move_shard(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        selector: &ShardSelector,
        to: &str,
    ) -> Result<()> {
        let to = self.cluster.roster.node_named(to).await?;
        let record = self.cluster.names.existing(namespace).await?;
        let placement @ &ShardPlacement { shard, cancels, .. } = select(&record, selector)?;
        check_home(&self.cluster.catalog.copy(), namespace, to)?;
        check_space_on(&self.cluster, to, shard, !is_placed_on(placement, to)).await?;
        loop {
            let catalog = self.cluster.catalog.now().await?;
            let placement = catalog.kept(shard).ok_or_else(|| replaced(shard))?;
            let is_there = is_placed_on(placement, to);
            if !is_there && placement.cancels != cancels {
                return Err(move_cancelled(shard));
            } else if has_to_wait(placement, to) {
                let is_waiting =
                    |now: &ShardPlacement| now.cancels == placement.cancels && has_to_wait(now, to);
                let is_over = |now: &Catalog| (!now.kept(shard).is_some_and(is_waiting)).then_some(());
                self.cluster.catalog.wait_for(cx, is_over).await?;
            } else if !is_there {
                self.begin_move(cx, placement, to).await?;
            } else if self.primaries.await_primary_on(cx, shard, to).await? {
                return Ok(());
            }
            cx.check(self.cluster.clock.monotonic())?;
        }
    }

    /// Starts to move the replica on the primary's node to another node. Does nothing if the shard's placement is no
    /// longer `seen`.
    async fn begin_move(&self, cx: &OperationContext, seen: &ShardPlacement, to: NodeId) -> Result<()> {
        let (shard, cancels_seen) = (seen.shard, seen.cancels);
        let from = self.primaries.confirmed_primary(cx, shard).await?;
        let begun = self.cluster.catalog.change(Command::MoveReplica { shard, from, to, cancels_seen }).await;
        let Err(refusal) = begun else { return Ok(()) };
        let is_as_seen = self.cluster.catalog.now().await?.kept(shard) == Some(seen);
        if is_as_seen { Err(refusal) } else { Ok(()) }
    }

    /// Cancels the current move of a shard's replica, which then stays on its node. Returns the name of that node.
    /// Fails with `ShardNotFound` (70), and with `IllegalOperation` (20) if no replica is moving, or if the node must
    /// not keep one.
    pub async fn cancel_move(&self, namespace: &Namespace, selector: &ShardSelector) -> Result<String> {
        let record = self.cluster.names.existing(namespace).await?;
        let placement = select(&record, selector)?;
        let catalog = self.cluster.catalog.copy();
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
        self.cluster.catalog.change(Command::CancelMove { shard, replica, cancels_seen }).await?;
        Ok(catalog.name_of(kept.node))
    }
}

/// Fails if the balancer would undo the move at once.
fn check_home(catalog: &Catalog, namespace: &Namespace, to: NodeId) -> Result<()> {
    let policy = catalog.policies().of(namespace);
    if catalog.node(to).is_none_or(|node| policy.is_home(&node.facts)) {
        return Ok(());
    }
    let (name, database) = (catalog.name_of(to), &namespace.database);
    let message = format!(
        "{name} cannot have a primary of {database}, whose placement is {policy}: see `psdb placement`"
    );
    Err(Error::new(Code::ILLEGAL_OPERATION, message))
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
