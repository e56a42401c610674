//! What a node does with the messages of other nodes.

use base::{Interrupt, NodeId, ShardId};
use futures::future::BoxFuture;
use raft::eraftpb::Message;
use replica::SnapshotReceiver;
use replica::snapshot::{NotInstalled, SnapshotHeader};
use router::peer::{PeerFailure, PeerReply, PeerRequest};
use storage::Fault;

use crate::messages::member::{Applicant, Greeting, JoinReply, JoinRequest};

/// `server` implements it. [`crate::serve`] calls it for everything that arrives, and [`crate::Network`] for the
/// replies to snapshots.
pub trait Service: Send + Sync + 'static {
    /// Receives messages for this node's replica of a shard, in the order in which `from` sent them. Must not block,
    /// because everything after them waits.
    fn receive(&self, from: NodeId, shard: ShardId, messages: Vec<Message>);

    /// Executes a request of another node. Runs in a separate task until it ends. `interrupt` is raised when the
    /// request is cancelled.
    fn handle(
        &self,
        from: NodeId,
        request: PeerRequest,
        interrupt: Interrupt,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>>;

    /// Starts to receive a snapshot.
    fn begin_snapshot(
        &self,
        from: NodeId,
        header: SnapshotHeader,
    ) -> BoxFuture<'_, Result<SnapshotReceiver, NotInstalled>>;

    /// Installs a snapshot that has arrived completely. The returned message is for the replica that sent it.
    fn install_snapshot(&self, receiver: SnapshotReceiver) -> BoxFuture<'_, Result<Message, NotInstalled>>;

    /// Reports that this node's store failed while a snapshot was read. The node must stop.
    fn fault(&self, fault: Fault);

    /// Whether this node's disk hangs, while those of a majority work.
    fn has_hung_disk(&self) -> bool {
        false
    }

    /// Waits briefly while this node lacks the memory for a frame of this size. Flow control holds its sender back meanwhile.
    fn await_memory(&self, _bytes: u64) -> BoxFuture<'_, ()> {
        Box::pin(async {})
    }

    /// Adds a node to the cluster, if it may join.
    fn join(&self, request: JoinRequest, applicant: Applicant) -> BoxFuture<'_, base::Result<JoinReply>>;

    /// Adds a node in place of `former`, whose certificate the caller has shown.
    fn replace(&self, former: NodeId, _request: JoinRequest) -> BoxFuture<'_, base::Result<JoinReply>> {
        Box::pin(async move {
            Err(base::Error::new(
                base::Code::COMMAND_NOT_SUPPORTED,
                format!("this node cannot replace node #{}", former.get()),
            ))
        })
    }

    /// Identifies this node, also while it belongs to no cluster.
    fn greet(&self) -> BoxFuture<'_, Greeting>;
}
