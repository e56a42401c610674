//! The gRPC service for other nodes, which uses the node's host and router.
//!
//! It is created before both, because a node that waits for its cluster already answers greetings. Invariant: until
//! [`PeerService::begin`] is called, all requests except greetings are refused or dropped.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, Error, Interrupt, NodeId, ShardId};
use catalog::{Catalog, NodeFacts};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::eraftpb::Message;
use replica::SnapshotReceiver;
use replica::snapshot::{NotInstalled, SnapshotHeader};
use router::Host;
use router::peer::{PeerFailure, PeerReply, PeerRequest};
use router::{AccessBackend, Router};
use rpc::{Applicant, Greeting, JoinReply, JoinRequest, Service};
use storage::{Fault, Identity};
use tls::{Fingerprint, node_name};
use tokio::sync::SetOnce;
use tokio::time::{Instant, timeout_at};

use crate::certificates::{endorsed, now_s};
use crate::options::Settings;
use crate::roles::{STORAGE_ROLE, WITNESS_ROLE};
use crate::system::now_ms;

/// For so long at most, the snapshots of shards wait for a starting node to learn how it must compress them. The wait is limited because
/// the snapshot of the catalog may be queued behind them.
const START_WAIT: Duration = Duration::from_secs(2);

/// The service.
pub(crate) struct PeerService {
    settings: Settings,
    identity: Mutex<Option<Identity>>,
    host: OnceLock<Host>,
    router: SetOnce<Arc<Router>>,
    /// When [`START_WAIT`] ends. It begins with the first snapshot of a shard.
    wait_end: OnceLock<Instant>,
}

impl PeerService {
    pub(crate) fn new(settings: Settings, identity: Option<Identity>) -> Arc<PeerService> {
        Arc::new(PeerService {
            settings,
            identity: Mutex::new(identity),
            host: OnceLock::new(),
            router: SetOnce::new(),
            wait_end: OnceLock::new(),
        })
    }

    /// Sets the identity, when the node belongs to a cluster.
    pub(crate) fn set_identity(&self, identity: Identity) {
        *self.identity.lock() = Some(identity);
    }

    /// Lets replicas receive messages and snapshots.
    pub(crate) fn set_host(&self, host: Host) {
        assert!(self.host.set(host).is_ok(), "a node has one host");
    }

    /// Lets the router receive requests.
    pub(crate) fn set_router(&self, router: Arc<Router>) {
        assert!(self.router.set(router).is_ok(), "a node has one router");
    }

    fn router(&self) -> Result<&Arc<Router>, Error> {
        let message = "this node is starting and does not accept requests yet";
        self.router.get().ok_or_else(|| Error::new(Code::NOT_WRITABLE_PRIMARY, message))
    }

    /// The reply to a node that has been added.
    fn welcome(
        &self,
        node: NodeId,
        catalog: &Catalog,
        public_key: Option<Vec<u8>>,
    ) -> base::Result<JoinReply> {
        let identity = self.identity.lock().clone();
        let cluster_id = identity.expect("a node with a router belongs to a cluster").cluster_id;
        // With a wall clock that is behind, the new node would get an expired certificate, and never the catalog to renew it.
        let now_s =
            now_s().max(router::ExecutionBackend::operation_time(self.router()?.as_ref()).seconds.into());
        let certificates = match (catalog.trust().authority(), public_key) {
            (Some(record), Some(key)) => endorsed(catalog.trust(), record)
                .and_then(|authority| authority.issue(vec![node_name(&cluster_id, node)], &key, now_s))
                .map_err(|error| Error::bad_value(error.to_string()))?,
            _ => Vec::new(),
        };
        let certificates = certificates.into_iter().map(Into::into).collect();
        tracing::info!(
            name = catalog.node(node).map(|joined| &joined.facts.name),
            "a node has joined the cluster"
        );
        Ok(JoinReply { cluster_id, node, peers: addresses(catalog), certificates })
    }

    /// Fails unless a node may join without an invitation.
    async fn check_applicant(&self, router: &Router, applicant: Applicant) -> Result<(), Error> {
        // The scripts may not have created the users yet.
        if self.settings.is_initialising {
            return Err(Error::new(Code::UNAUTHORIZED, "no node can join while the init scripts run"));
        }
        if applicant.is_admitted {
            return Ok(());
        }
        let advice = "run 'psdb node invite' on a node of the cluster, and use the command that it prints";
        if !applicant.is_local && !self.settings.insecure {
            let message = format!("only invited nodes can join this cluster: {advice}");
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        let access = router.current_access().await?;
        // The users of tokens have roles, but no records.
        let has_token_users = !access.roles.is_empty() && !self.settings.access.providers.all().is_empty();
        if !access.users.is_empty() || has_token_users {
            let message = format!("this cluster has users, so only invited nodes can join it: {advice}");
            return Err(Error::new(Code::UNAUTHORIZED, message));
        }
        Ok(())
    }
}

impl Service for PeerService {
    fn receive(&self, from: NodeId, shard: ShardId, messages: Vec<Message>) {
        if let Some(host) = self.host.get() {
            messages.into_iter().for_each(|message| host.receive(from, shard, message));
        }
    }

    fn has_hung_disk(&self) -> bool {
        self.router.get().is_some_and(|router| router.has_hung_disk())
    }

    fn await_memory(&self, bytes: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(router) = self.router.get() {
                router.await_memory(usize::try_from(bytes).unwrap_or(usize::MAX)).await;
            }
        })
    }

    fn handle(
        &self,
        from: NodeId,
        request: PeerRequest,
        interrupt: Interrupt,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>> {
        Box::pin(async move {
            let router = self.router().map_err(|error| PeerFailure::Refused { error, primary: None })?;
            router.serve_peer(from, request, interrupt).await
        })
    }

    fn begin_snapshot(
        &self,
        from: NodeId,
        header: SnapshotHeader,
    ) -> BoxFuture<'_, Result<SnapshotReceiver, NotInstalled>> {
        Box::pin(async move {
            let host = self.host.get().ok_or(NotInstalled::Damaged)?;
            if header.shard != CATALOG_SHARD {
                let end = *self.wait_end.get_or_init(|| Instant::now() + START_WAIT);
                let _ = timeout_at(end, self.router.wait()).await;
            }
            host.begin_snapshot(from, header).await
        })
    }

    fn install_snapshot(&self, receiver: SnapshotReceiver) -> BoxFuture<'_, Result<Message, NotInstalled>> {
        Box::pin(async move {
            let host = self.host.get().ok_or(NotInstalled::Damaged)?;
            host.install_snapshot(receiver).await
        })
    }

    fn fault(&self, fault: Fault) {
        if let Some(host) = self.host.get() {
            host.fault_latch().set(fault);
        }
    }

    fn join(&self, request: JoinRequest, applicant: Applicant) -> BoxFuture<'_, base::Result<JoinReply>> {
        Box::pin(async move {
            let router = self.router()?;
            if let Some(wanted) = &request.cluster_name {
                router.check_cluster_name(wanted)?;
            }
            let facts = facts(&request);
            let (node, catalog) = match request.secret {
                Some(secret) => {
                    let hash = Fingerprint::of(&secret.0).0.to_vec();
                    router.join_invited_node(request.token, facts, hash, now_ms()).await?
                }
                None => {
                    self.check_applicant(router, applicant).await?;
                    router.join_node(request.token, facts).await?
                }
            };
            self.welcome(node, &catalog, request.public_key.map(Vec::from))
        })
    }

    fn replace(&self, former: NodeId, request: JoinRequest) -> BoxFuture<'_, base::Result<JoinReply>> {
        Box::pin(async move {
            let (facts, router) = (facts(&request), self.router()?);
            if let Some(wanted) = &request.cluster_name {
                router.check_cluster_name(wanted)?;
            }
            let (node, catalog) = router.replace_node(former, request.token, facts).await?;
            tracing::warn!(%former, %node, "a node cannot use its data directory, and is rebuilt under a new id");
            self.welcome(node, &catalog, request.public_key.map(Vec::from))
        })
    }

    fn greet(&self) -> BoxFuture<'_, Greeting> {
        Box::pin(async move {
            let identity = self.identity.lock().clone();
            Greeting {
                node: identity.as_ref().map(|identity| identity.node_id),
                empty: identity.is_none(),
                cluster_id: identity.map(|identity| identity.cluster_id),
                name: self.settings.name.clone(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                versions: Some(base::versions::SUPPORTED),
            }
        })
    }
}

fn facts(request: &JoinRequest) -> NodeFacts {
    let has = |role: &str| request.roles.iter().any(|given| given == role);
    NodeFacts {
        storage: request.roles.is_empty() || has(STORAGE_ROLE),
        witness: has(WITNESS_ROLE) && !has(STORAGE_ROLE),
        name: request.name.clone(),
        listen: request.listen.clone(),
        peer: request.peer.clone(),
        labels: request.labels.clone(),
        versions: request.versions,
        protections: request.protections.unwrap_or_default(),
    }
}

/// The addresses for communication between the nodes of a cluster.
pub(crate) fn addresses(catalog: &Catalog) -> BTreeMap<NodeId, String> {
    // A removed node remains a member until its replica of the catalog has left the group, and may even be the leader.
    let leaving = |node: NodeId| catalog.cluster().leaving.iter().any(|placed| placed.node == node);
    let reachable =
        catalog.nodes().filter(|node| !node.facts.peer.is_empty() && (node.is_member() || leaving(node.id)));
    reachable.map(|node| (node.id, node.facts.peer.clone())).collect()
}
