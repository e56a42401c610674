//! This node's replicas as operations see them: whether one leads, and the errors if it is missing, follows or is damaged.
//!
//! Always holds: a refusal names the leader's node if this node knows it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, HybridClock, LogIndex, Namespace, NodeId, Result, ShardId};
use parking_lot::Mutex;
use query::Failure;
use replica::{ReplicaHandle, StateMachine};
use storage::Fault;
use storage::fault::FaultKind;

use super::catalog::CatalogClient;
use super::options::RouterOptions;
use super::resolve::{ShardRef, sole_shard};
use crate::peer::{Behind, PeerFailure, PeerReply, PeerRequest, Peers};
use crate::{Host, OperationContext, ShardHandle};

/// Finds this node's replicas and their leaders, and reports their faults.
pub struct LocalReplicas {
    node: NodeId,
    host: Arc<Host>,
    peers: Arc<dyn Peers>,
    clock: Arc<HybridClock>,
    catalog: Arc<CatalogClient>,
    /// The nodes of primaries, according to other nodes. Only for shards without a replica on this node.
    pub reported_primaries: Mutex<BTreeMap<ShardId, NodeId>>,
}

impl LocalReplicas {
    pub(super) fn new(options: &RouterOptions, catalog: Arc<CatalogClient>) -> LocalReplicas {
        LocalReplicas {
            node: options.node,
            host: Arc::clone(&options.host),
            peers: Arc::clone(&options.peers),
            clock: Arc::clone(options.host.clock()),
            catalog,
            reported_primaries: Mutex::default(),
        }
    }

    /// This node's replica of a shard. Fails as stale if there is none.
    pub fn shard_of(&self, shard_ref: &ShardRef) -> Result<ShardHandle> {
        self.host.shard(shard_ref.shard).ok_or_else(|| {
            let message =
                format!("this node has no replica of {} of {}", shard_ref.shard, shard_ref.record.namespace);
            Error::new(Code::STALE_CONFIG, message)
        })
    }

    /// Whether this node's replica leads, as far as it knows.
    pub fn is_leader<M: replica::StateMachine>(&self, replica: &replica::ReplicaHandle<M>) -> bool {
        replica.leader_node().is_some_and(|node| node == self.node)
    }

    /// Whether this node's replica of the shard leads, as far as it knows.
    pub fn leads(&self, shard_ref: &ShardRef) -> bool {
        self.host.with_shard(shard_ref.shard, |replica| self.is_leader(replica)) == Some(true)
    }

    /// The collection's only shard, if this node's replica of it leads, as far as it knows.
    pub fn led(&self, namespace: &Namespace) -> Option<ShardRef> {
        let catalog = self.catalog.copy();
        let shard_ref = sole_shard(catalog.find(namespace)?)?;
        self.leads(&shard_ref).then_some(shard_ref)
    }

    /// The node of a shard's primary: according to this node's replica, or else to other nodes.
    pub fn known_primary(&self, shard: ShardId) -> Option<NodeId> {
        let here = self.host.with_shard(shard, |replica| replica.leader_node());
        here.unwrap_or_else(|| self.reported_primary(shard))
    }

    /// The node that others have reported as the primary of a shard without a replica here. A report that names this node is from before
    /// its replica has left, and no reply would ever correct it.
    pub fn reported_primary(&self, shard: ShardId) -> Option<NodeId> {
        self.reported_primaries.lock().get(&shard).copied().filter(|node| *node != self.node)
    }

    /// Fails as stale if this node's replica does not lead.
    pub fn check_leads<M: StateMachine>(&self, replica: &ReplicaHandle<M>) -> Result<(), PeerFailure> {
        if self.is_leader(replica) {
            return Ok(());
        }
        let error = Error::new(
            Code::NOT_WRITABLE_PRIMARY,
            format!(
                "the replica of {} on {} is not the primary",
                replica.shard(),
                self.catalog.copy().name_of(self.node)
            ),
        );
        Err(refused(replica, self.node, error))
    }

    /// Asks a shard's primary for an index that covers everything committed before. The primary proves that it leads,
    /// and announces its commit index to the secondaries at once.
    pub async fn ask_index(
        &self,
        primary: NodeId,
        shard: ShardId,
        cx: &OperationContext,
    ) -> Result<LogIndex, PeerFailure> {
        let timeout = Duration::from_millis(cx.time_left_ms(&self.clock));
        match self.peers.call(primary, PeerRequest::ShardIndex(shard), timeout).await? {
            PeerReply::Index(index) => Ok(index),
            other => {
                let message =
                    format!("{} sent an unexpected reply: {other:?}", self.catalog.copy().name_of(primary));
                let error = Error::new(Code::INTERNAL_ERROR, message);
                Err(PeerFailure::Refused { error, primary: None })
            }
        }
    }

    /// An index that covers everything the shard has committed. Fails as stale if this node's replica does not lead.
    pub async fn shard_index_here(&self, shard: ShardId) -> Result<LogIndex, PeerFailure> {
        let replica = self.host.shard(shard).ok_or_else(|| not_here(shard))?;
        let index = self.committed_index(&replica).await?;
        // The caller waits until another replica has applied this index.
        replica.announce_commit();
        Ok(index)
    }

    /// An index that covers everything committed before the call: the read waits until this replica has applied it.
    /// Fails as stale if the replica does not lead.
    pub async fn committed_index<M: StateMachine>(
        &self,
        replica: &ReplicaHandle<M>,
    ) -> Result<LogIndex, PeerFailure> {
        self.check_leads(replica)?;
        // No client reads this replica, so it is not counted as a read.
        replica.read_internal().await.map_err(|error| refused(replica, self.node, error))?;
        Ok(replica.applied_index())
    }

    /// Makes the store compress as this node's copy of the catalog says.
    pub fn follow_compressors(&self) {
        let catalog = self.catalog.copy();
        self.host.store().set_compressors(Box::new(move |shard| catalog.compressor(shard)));
    }

    /// Returns a client's error. A storage fault stops this node's replica of the shard that was read, or the node.
    pub fn step<T>(&self, shard: ShardId, result: Result<T, Failure>) -> Result<T> {
        result.map_err(|failure| match failure {
            Failure::Error(error) => error,
            Failure::Fault(fault) => self.report(shard, fault),
        })
    }

    #[cold]
    fn report(&self, shard: ShardId, fault: Fault) -> Error {
        if fault.kind != FaultKind::Corruption {
            self.host.fault_latch().set(fault);
            let message = "This node is stopping because its storage failed; its log says how.";
            return Error::new(Code::INTERRUPTED_AT_SHUTDOWN, message);
        }
        // Without a replica, the damage is known already, or the view has outlived it.
        if let Some(replica) = self.host.shard(shard) {
            replica.report(fault);
        }
        let message = format!("a replica of shard {shard} is damaged, and another one takes over");
        Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, message)
    }
}

/// The refusal for a shard without a replica on this node.
pub fn not_here(shard: ShardId) -> PeerFailure {
    let error = Error::new(Code::STALE_CONFIG, format!("{shard} has no replica here"));
    PeerFailure::Refused { error, primary: None }
}

/// Refuses a read if the replica is staler than the client allows.
pub fn check_fresh<M: StateMachine>(
    replica: &ReplicaHandle<M>,
    behind: &Behind,
    own: NodeId,
) -> Result<(), PeerFailure> {
    let Some(limit_ms) = behind.staleness_ms_max else { return Ok(()) };
    let staleness_ms = replica.staleness().as_millis();
    if staleness_ms <= u128::from(limit_ms) {
        return Ok(());
    }
    let message = format!(
        "a replica of {} is {staleness_ms} ms behind, and {limit_ms} ms are allowed",
        replica.shard()
    );
    Err(refused(replica, own, Error::new(Code::STALE_CONFIG, message)))
}

/// A refusal that names the primary's node, if this node knows that it is another one.
pub fn refused<M: StateMachine>(replica: &ReplicaHandle<M>, own: NodeId, error: Error) -> PeerFailure {
    // A stopping node may or may not have executed the operation. In both cases the caller retries on another node.
    let error = match error.code {
        Code::SHUTDOWN_IN_PROGRESS | Code::INTERRUPTED_AT_SHUTDOWN => {
            Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, error.message)
        }
        _ => error,
    };
    PeerFailure::Refused { error, primary: replica.leader_node().filter(|node| *node != own) }
}
