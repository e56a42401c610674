//! The operations of all clients of the cluster: the running ones for `currentOp`, `killOp` and `killSessions`, and those that
//! the profiler has recorded.
//!
//! A node knows only the operations of its own clients, including what other nodes execute for them. `wire` lists and
//! cancels them through [`ClientOperations`]. Cancelling an operation also cancels its requests to other nodes.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::{Code, Error, NodeId, Result};
use bson::{Bson, Document, doc};
use futures::future::{BoxFuture, join_all};

use super::build_progress::{BuildProgress, add_progress, awaits_build, by_index};
use super::catalog::{CatalogClient, unanswered};
use super::members::Roster;
use super::options::RouterOptions;
use super::survey::{NodeAnswer, Survey, members, reason};
use crate::OperationContext;
use crate::command::config_database::FULL_COMMAND;
use crate::peer::{ClientRequest, PeerReply, PeerRequest, Peers};

/// How long other nodes may take to reply.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);
/// The field of a reply with its documents.
const OPERATIONS: &str = "operations";
/// The field of [`ClientOperations::status`] while the node refuses connections: `{seconds, limit, advice}`.
pub const REFUSALS: &str = "refusesConnections";
/// The field of a node's status that says why it refuses the reads and writes of its clients, while it does.
pub const REFUSES_CLIENTS: &str = "refusesClients";
/// The field that says what the operator can do about that, unless only the node's log has it.
pub const REFUSAL_ADVICE: &str = "refusalAdvice";

/// The operations of one node's clients.
pub trait ClientOperations: Send + Sync + 'static {
    /// Executes a request on `node`, which is this node. Returns a document for each listed operation.
    fn execute(&self, node: NodeId, request: &ClientRequest) -> Vec<Document>;

    /// The fields about its clients in the node's status.
    fn status(&self) -> Document {
        Document::new()
    }

    /// The CPU time of the process in microseconds, and how long the reads and writes of its clients have taken.
    fn effort(&self) -> (u64, base::DurationReading) {
        Default::default()
    }

    /// Puts the values into the commands of listed operations, where the client of `cx` may see them.
    fn reveal_values(&self, _cx: &OperationContext, operations: &mut [Document]) {
        withhold_values(operations);
    }

    /// The rows of `$queryStats`, for the clients of all nodes.
    fn query_statistics<'a>(
        &'a self,
        _cx: &'a OperationContext,
        _seconds: Option<i64>,
    ) -> BoxFuture<'a, Result<Vec<Document>>> {
        Box::pin(async { Ok(Vec::new()) })
    }
}

/// Identifies a running operation of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OperationId {
    /// The node that the client is connected to.
    pub node: NodeId,
    /// The operation's number on this node.
    pub number: u64,
}

impl fmt::Display for OperationId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.node, self.number)
    }
}

impl FromStr for OperationId {
    type Err = Error;

    fn from_str(text: &str) -> Result<OperationId> {
        let read = || {
            let (node, number) = text.strip_prefix('n')?.split_once(':')?;
            Some(OperationId { node: NodeId(node.parse().ok()?), number: number.parse().ok()? })
        };
        read().ok_or_else(|| {
            Error::bad_value(format!(
                "'{text}' is not an operation: use an 'opid' of currentOp, such as \"n1:42\""
            ))
        })
    }
}

/// Lists and cancels the operations of the clients of all nodes.
pub struct ClusterClients {
    node: NodeId,
    peers: Arc<dyn Peers>,
    catalog: Arc<CatalogClient>,
    roster: Arc<Roster>,
    builds: Arc<BuildProgress>,
    /// The operations of this node's clients, while it serves any.
    pub local: OnceLock<Weak<dyn ClientOperations>>,
}

impl ClusterClients {
    pub(super) fn new(
        options: &RouterOptions,
        catalog: Arc<CatalogClient>,
        roster: Arc<Roster>,
        builds: Arc<BuildProgress>,
    ) -> ClusterClients {
        ClusterClients {
            node: options.node,
            peers: Arc::clone(&options.peers),
            catalog,
            roster,
            builds,
            local: OnceLock::new(),
        }
    }

    /// Executes a request on one node, or on all nodes. Nodes that do not answer are left out, unless it is the only one.
    pub async fn execute(&self, node: Option<NodeId>, request: ClientRequest) -> Result<Vec<Document>> {
        let mut replies = match node {
            Some(node) => vec![self.execute_on(node, &request).await?],
            None => self.execute_on_all(&request).await,
        };
        let mut operations = Vec::from_iter(replies.iter_mut().flat_map(take_listed));
        if matches!(request, ClientRequest::List { .. }) && operations.iter().any(awaits_build) {
            if node.is_some() {
                replies = self.execute_on_all(&request).await;
            }
            let builds = by_index(&replies);
            for operation in operations.iter_mut().filter(|operation| awaits_build(operation)) {
                add_progress(operation, &builds);
            }
        }
        Ok(operations)
    }

    async fn execute_on_all(&self, request: &ClientRequest) -> Vec<Document> {
        // A call waits for a lost connection to return. That is not worth it for a witness, which seldom has clients.
        let nodes: Vec<NodeId> = self
            .catalog
            .copy()
            .nodes()
            .filter(|node| node.is_member())
            .filter(|node| !(node.facts.witness && self.roster.is_disconnected(node.id)))
            .map(|node| node.id)
            .collect();
        let answers = join_all(nodes.into_iter().map(|node| self.execute_on(node, request))).await;
        answers.into_iter().flatten().collect()
    }

    async fn execute_on(&self, node: NodeId, request: &ClientRequest) -> Result<Document> {
        if node == self.node {
            return Ok(self.reply_with(request, self.execute_here(request)));
        }
        let request = PeerRequest::ClientOperations(request.clone());
        match self.peers.call(node, request, ANSWER_TIMEOUT).await.map_err(unanswered)? {
            PeerReply::Status(reply) => Ok(reply),
            other => Err(Error::new(
                Code::INTERNAL_ERROR,
                format!("{} sent an unexpected reply: {other:?}", self.catalog.copy().name_of(node)),
            )),
        }
    }

    fn execute_here(&self, request: &ClientRequest) -> Vec<Document> {
        let clients = self.local.get().and_then(Weak::upgrade);
        clients.map(|clients| clients.execute(self.node, request)).unwrap_or_default()
    }

    /// Executes a request on all nodes, or on the one with this name. Fails with `NodeNotFound` (74).
    pub async fn survey(&self, only: Option<&str>, request: ClientRequest) -> Result<Survey> {
        let catalog = self.catalog.copy();
        let mut nodes = members(&catalog);
        nodes.retain(|node| only.is_none_or(|name| node.facts.name == name));
        if let Some(name) = only.filter(|_| nodes.is_empty()) {
            return Err(Error::new(Code::NODE_NOT_FOUND, format!("the cluster has no node '{name}'")));
        }
        let here = Box::pin(async { Ok(PeerReply::Status(self.serve(&request))) });
        let replies =
            self.roster.ask_nodes(&nodes, PeerRequest::ClientOperations(request.clone()), here).await;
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

    /// See [`ClientOperations::status`].
    pub fn status(&self) -> Document {
        self.local.get().and_then(Weak::upgrade).map(|clients| clients.status()).unwrap_or_default()
    }

    /// See [`ClientOperations::query_statistics`].
    pub async fn query_statistics(
        &self,
        cx: &OperationContext,
        seconds: Option<i64>,
    ) -> Result<Vec<Document>> {
        let Some(clients) = self.local.get().and_then(Weak::upgrade) else { return Ok(Vec::new()) };
        clients.query_statistics(cx, seconds).await
    }

    /// Executes a request of another node.
    pub fn serve(&self, request: &ClientRequest) -> Document {
        self.reply_with(request, self.execute_here(request))
    }

    fn reply_with(&self, request: &ClientRequest, listed: Vec<Document>) -> Document {
        let mut reply = doc! { OPERATIONS: listed };
        if matches!(request, ClientRequest::List { .. }) {
            reply.extend(self.builds.report(&self.catalog.copy()));
        }
        reply
    }

    /// What the profilers of all nodes have recorded for a database, in the order of time, as the client of `cx` may see it.
    pub async fn profile_entries(&self, cx: &OperationContext, database: &str) -> Result<Vec<Document>> {
        let mut entries = self.execute(None, ClientRequest::ListProfile(database.to_owned())).await?;
        entries.sort_by_key(|entry| entry.get_datetime("ts").map_or(0, |time| time.timestamp_millis()));
        self.reveal_values(cx, &mut entries);
        Ok(entries)
    }

    /// See [`ClientOperations::reveal_values`].
    pub fn reveal_values(&self, cx: &OperationContext, operations: &mut [Document]) {
        match self.local.get().and_then(Weak::upgrade) {
            Some(clients) => clients.reveal_values(cx, operations),
            None => withhold_values(operations),
        }
    }
}

fn withhold_values(operations: &mut [Document]) {
    operations.iter_mut().for_each(|operation| drop(operation.remove(FULL_COMMAND)));
}

/// The documents in a node's reply.
pub fn listed(mut reply: Document) -> Vec<Document> {
    take_listed(&mut reply)
}

fn take_listed(reply: &mut Document) -> Vec<Document> {
    let Some(Bson::Array(listed)) = reply.remove(OPERATIONS) else { return Vec::new() };
    listed
        .into_iter()
        .filter_map(|each| if let Bson::Document(each) = each { Some(each) } else { None })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_id_of_an_operation_has_its_node() {
        let id = OperationId { node: NodeId(3), number: 1 << 40 };
        assert_eq!(id.to_string().parse(), Ok(id));
        for wrong in ["", "n3", "3:4", "n3:", "n:4", "n3:x"] {
            assert_eq!(wrong.parse::<OperationId>().map_err(|error| error.code), Err(Code::BAD_VALUE));
        }
    }
}
