//! Asks all nodes the same question, for the commands that monitor the cluster.
//!
//! These commands matter most while nodes are down. Always holds: a survey uses this node's copy of the catalog and needs no
//! quorum. It does not wait for nodes without a connection, waits only briefly for others, and names those that are silent.

use std::sync::Arc;
use std::time::Duration;

use base::versions::Feature;
use base::{Code, Error, NodeId, Result};
use bson::{Document, doc};
use catalog::{Catalog, NodeRecord};
use futures::future::{BoxFuture, join_all};

use crate::ClientRequest;
use crate::local::Cluster;
use crate::local::client_operations::listed;
use crate::peer::{PeerFailure, PeerReply, PeerRequest};

/// How long a node may take to answer. A busy node is not down, and the connection to one that hangs ends earlier.
pub const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest pause between two surveys that clients are advised to make, and the pause for each node that is asked.
const REFRESH_MIN: Duration = Duration::from_secs(2);
const REFRESH_PER_NODE: Duration = Duration::from_millis(100);

/// A node's reply, or why there is none.
pub type NodeReply = std::result::Result<PeerReply, String>;

/// The answers of the nodes.
#[derive(Debug, Default)]
pub struct Survey {
    /// The nodes that have answered.
    pub answers: Vec<NodeAnswer>,
    /// `{node, reason}` for each other node.
    pub silent: Vec<Document>,
}

/// The answer of one node.
#[derive(Debug)]
pub struct NodeAnswer {
    /// The node.
    pub node: NodeId,
    /// Its name.
    pub name: String,
    /// What it has listed.
    pub documents: Vec<Document>,
}

/// `refreshMs`: how long a client should wait before it repeats a command, so that watching a cluster costs its nodes little.
/// `extra` is the pause for work that does not depend on the number of nodes.
pub fn refresh_ms(nodes: usize, extra: Duration) -> i64 {
    let pause = REFRESH_PER_NODE.mul_f64(nodes as f64) + extra;
    i64::try_from(pause.max(REFRESH_MIN).as_millis()).unwrap_or(i64::MAX)
}

/// The nodes of the cluster. Fails if some of them may not understand a survey.
pub fn members(catalog: &Catalog) -> Result<Vec<&Arc<NodeRecord>>> {
    if !catalog.has(Feature::AccessControl) {
        let message =
            "this command is not available until all nodes of the cluster are upgraded: use psdbStatus";
        return Err(Error::new(Code::ILLEGAL_OPERATION, message));
    }
    Ok(catalog.nodes().filter(|node| node.is_member()).collect())
}

impl Cluster {
    /// Executes a request on all nodes, or on the one with this name. Fails with `NodeNotFound` (74).
    pub async fn survey(&self, only: Option<&str>, request: ClientRequest) -> Result<Survey> {
        let catalog = self.catalog_copy();
        let mut nodes = members(&catalog)?;
        if !catalog.has(request.feature()) {
            let message = "these statistics need all nodes to run this release: upgrade the others first";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        nodes.retain(|node| only.is_none_or(|name| node.facts.name == name));
        if let Some(name) = only.filter(|_| nodes.is_empty()) {
            return Err(Error::new(Code::NODE_NOT_FOUND, format!("the cluster has no node '{name}'")));
        }
        let here = Box::pin(async { Ok(PeerReply::Status(self.serve_client_operations(&request))) });
        let replies = self.ask_nodes(&nodes, PeerRequest::ClientOperations(request.clone()), here).await;
        let mut survey = Survey::default();
        for (node, reply) in nodes.into_iter().zip(replies) {
            let name = node.facts.name.clone();
            match reply {
                Ok(PeerReply::Status(reply)) => {
                    survey.answers.push(NodeAnswer { node: node.id, name, documents: listed(reply) })
                }
                other => survey.silent.push(doc! { "node": name, "reason": reason(other) }),
            }
        }
        Ok(survey)
    }

    /// The replies of these nodes, in their order. `here` makes that of this node.
    pub async fn ask_nodes<'a>(
        &'a self,
        nodes: &[&Arc<NodeRecord>],
        request: PeerRequest,
        here: BoxFuture<'a, NodeReply>,
    ) -> Vec<NodeReply> {
        let (mut here, mut asked) = (Some(here), Vec::new());
        for node in nodes {
            let own = here.take_if(|_| node.id == self.node);
            asked.push(
                own.unwrap_or_else(|| {
                    Box::pin(self.ask_node_within(node.id, request.clone(), ANSWER_TIMEOUT))
                }),
            );
        }
        join_all(asked).await
    }

    /// Whether a node is another one, to which this node has no connection.
    pub fn is_disconnected(&self, node: NodeId) -> bool {
        node != self.node && self.peers.outage(node).is_some()
    }

    /// The reply of another node. Does not wait for one without a connection.
    pub async fn ask_node_within(&self, node: NodeId, request: PeerRequest, timeout: Duration) -> NodeReply {
        if let Some(outage) = self.peers.outage(node) {
            return Err(outage.reason);
        }
        self.peers.call(node, request, timeout).await.map_err(|failure| match failure {
            PeerFailure::Unreachable(reason) | PeerFailure::Lost(reason) => reason,
            PeerFailure::Refused { error, .. } => error.message,
        })
    }
}

/// Why a node has not sent the expected reply.
pub fn reason(reply: NodeReply) -> String {
    reply.err().unwrap_or_else(|| "it sent an unexpected reply".to_owned())
}
