//! Access to the catalog from any node: linearizable reads, and changes, which go to the catalog's leader.
//!
//! Always holds: a linearizable read has every change that was acknowledged before. A change may be sent more than
//! once, which the catalog's commands allow.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::versions::{ClusterVersion, Feature, SUPPORTED};
use base::{Code, Entropy, Error, HybridClock, LogIndex, NodeId, Result};
use catalog::{Catalog, Command, Reply, SettingChange};
use futures::TryFutureExt;
use futures::future::BoxFuture;
use replica::CatalogHandle;

use super::first_use::{UseCheck, check_use};
use super::options::RouterOptions;
use super::retry::{ADVICE, Attempt, NO_QUORUM, Retries, unavailable};
use crate::peer::{PeerFailure, PeerReply, PeerRequest, Peers};
use crate::{Host, OperationContext};

/// Timeout of a single request to another node.
const ATTEMPT_MS_MAX: u64 = 5_000;
/// How long a read that may be stale waits for the catalog's leader.
const LEADER_WAIT: Duration = Duration::from_secs(2);
/// For how long requests wait for voters of the catalog that are unreachable.
const QUORUM_WAIT: Duration = Duration::from_secs(10);
/// How often a wait for the catalog checks whether the operation was cancelled.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Reads and changes the catalog.
pub struct CatalogClient {
    node: NodeId,
    host: Arc<Host>,
    peers: Arc<dyn Peers>,
    pub(super) clock: Arc<HybridClock>,
    entropy: Arc<dyn Entropy>,
    /// Whether the cluster is known to have this program's version. No version ever falls.
    is_upgraded: AtomicBool,
    /// Decides whether a new cluster may be used.
    pub use_check: OnceLock<UseCheck>,
}

impl CatalogClient {
    pub(super) fn new(options: &RouterOptions) -> CatalogClient {
        CatalogClient {
            node: options.node,
            host: Arc::clone(&options.host),
            peers: Arc::clone(&options.peers),
            clock: Arc::clone(options.host.clock()),
            entropy: Arc::clone(&options.entropy),
            is_upgraded: AtomicBool::new(false),
            use_check: OnceLock::new(),
        }
    }

    /// This node's copy of the catalog. It may be behind.
    pub fn copy(&self) -> Arc<Catalog> {
        self.host.catalog_state().expect("a node has a replica of the catalog before it has a router")
    }

    /// This node's replica of the catalog.
    pub fn replica(&self) -> CatalogHandle {
        self.host.catalog().expect("a node has a replica of the catalog before it has a router")
    }

    /// The cluster's version, as far as this node knows.
    pub fn version(&self) -> ClusterVersion {
        self.copy().cluster().version
    }

    /// Whether the cluster's version has a feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.is_upgraded.load(Ordering::Relaxed) || {
            let version = self.version();
            self.is_upgraded.fetch_or(version == SUPPORTED.max, Ordering::Relaxed);
            version.has(feature)
        }
    }

    /// Changes the catalog with a command that depends on the current catalog. If the catalog has changed before the
    /// command arrives, the command is computed again.
    pub async fn change_seen(&self, command: &(dyn Fn(&Catalog) -> Result<Command> + Sync)) -> Result<Reply> {
        loop {
            let command = command(self.now().await?.as_ref())?;
            match self.change(command).await {
                Err(error) if error.code == Code::WRITE_CONFLICT => {}
                other => return other,
            }
        }
    }

    /// Waits until this node's copy of the catalog contains what `find` looks for.
    pub async fn wait_for<T: Send>(
        &self,
        cx: &OperationContext,
        find: impl Fn(&Catalog) -> Option<T> + Sync,
    ) -> Result<T> {
        let mut found = None;
        let mut is_there = |catalog: &Catalog| {
            found = find(catalog);
            found.is_some()
        };
        self.now().await?;
        self.await_condition(cx, &mut is_there).await?;
        Ok(found.expect("the wait ends when it is found"))
    }

    /// Not generic, so that the loop is compiled once.
    pub(super) async fn await_condition(
        &self,
        cx: &OperationContext,
        holds: &mut (dyn FnMut(&Catalog) -> bool + Send),
    ) -> Result<()> {
        loop {
            let replica = self.replica();
            let applied = replica.applied_index();
            if holds(&self.copy()) {
                return Ok(());
            }
            cx.check(self.clock.monotonic())?;
            // Look again whether or not the catalog has changed, and check the deadline.
            let _ = tokio::time::timeout(CHECK_INTERVAL, replica.changed(applied, replica.leader())).await;
        }
    }

    /// Changes settings. See `router::ClusterBackend::change_settings`.
    pub async fn change_settings(&self, changes: Vec<SettingChange>) -> Result<()> {
        self.copy().gate().check_settings(&changes)?;
        self.change(Command::ChangeSettings { changes }).await?;
        self.now().await.map(drop)
    }

    /// The current catalog: a linearizable read.
    pub fn now(&self) -> BoxFuture<'_, Result<Arc<Catalog>>> {
        let attempt = move || async move {
            let replica = self.replica();
            if replica.leader_node() == Some(self.node) {
                return replica.read().await.map(|(_, catalog)| catalog);
            }
            replica.applied(self.leader_index(&replica).await.map_err(unanswered)?).await;
            match replica.is_stopped() {
                true => Err(Error::new(Code::STALE_CONFIG, "the catalog's replica was replaced")),
                false => Ok(replica.state()),
            }
        };
        Box::pin(async move { self.retry(&OperationContext::default(), attempt).await })
    }

    /// The current catalog, for work that can go on without it. `None` if its leader does not answer soon.
    pub async fn if_reachable(&self) -> Option<Arc<Catalog>> {
        if self.is_cut_off() {
            return None;
        }
        tokio::time::timeout(LEADER_WAIT, self.now()).await.ok()?.ok()
    }

    /// Waits for a request to the catalog. `None` as soon as most of its voters are unreachable.
    pub async fn while_reachable<T>(&self, request: impl Future<Output = T>) -> Option<T> {
        let mut request = std::pin::pin!(request);
        while !self.is_cut_off() {
            if let Ok(outcome) = tokio::time::timeout(CHECK_INTERVAL, &mut request).await {
                return Some(outcome);
            }
        }
        None
    }

    /// Repeats an attempt that needs the catalog's leader, or this node's replica.
    pub fn retry<'a, A: Attempt + 'a>(
        &'a self,
        cx: &'a OperationContext,
        attempt: A,
    ) -> impl Future<Output = Result<A::Output>> + Send + 'a {
        Retries::of_catalog().run(self, cx, attempt).map_err(|error| unavailable(&"the catalog", error))
    }

    /// The error if most voters of the catalog have been unreachable for longer than a restart takes.
    pub(super) fn missing_quorum(&self) -> Option<Error> {
        let voters = self.voters();
        let is_lost = |node: &&NodeId| {
            **node != self.node
                && self.peers.outage(**node).is_some_and(|outage| outage.duration >= QUORUM_WAIT)
        };
        let lost = Vec::from_iter(voters.iter().filter(is_lost).map(|node| self.copy().name_of(*node)));
        (!lost.is_empty() && 2 * lost.len() >= voters.len()).then(|| {
            let message = format!(
                "{NO_QUORUM}: of its {} voters, {} cannot be reached. {ADVICE}",
                voters.len(),
                base::words::listed(&lost)
            );
            Error::new(Code::HOST_UNREACHABLE, message)
        })
    }

    /// The nodes of the catalog's voters, as this node's replica knows them.
    pub fn voters(&self) -> Vec<NodeId> {
        let membership = self.replica().membership();
        membership.voters.iter().filter_map(|voter| membership.nodes.get(voter)).copied().collect()
    }

    /// Whether this node reaches no majority of the voters.
    pub(super) fn is_cut_off(&self) -> bool {
        lacks_majority(&*self.peers, self.node, &self.replica())
    }

    /// Fails with `IllegalOperation` (20) if this node only reads a copy of a data directory.
    fn check_writable(&self) -> Result<()> {
        let message =
            "This node was started with --read-only, so the cluster's definitions cannot be changed here.";
        match self.copy().cluster().is_read_only {
            true => Err(Error::new(Code::ILLEGAL_OPERATION, message)),
            false => Ok(()),
        }
    }

    /// Changes the catalog. On return, the change is fsynced on a majority of the voters. This node's copy may be
    /// behind.
    pub fn change(&self, command: Command) -> BoxFuture<'_, Result<Reply>> {
        Box::pin(async move {
            check_use(self.use_check.get(), &command).await?;
            self.check_writable()?;
            let command = &command;
            let attempt = || async move {
                let replica = self.replica();
                if replica.leader_node() == Some(self.node) {
                    return replica.write(command.clone()).await;
                }
                let request = PeerRequest::CatalogWrite(Box::new(command.clone()));
                match self.ask_leader(&replica, request).await.map_err(unanswered)? {
                    PeerReply::CatalogWrite(reply) => Ok(*reply),
                    other => Err(unexpected(&other)),
                }
            };
            self.retry(&OperationContext::default(), attempt).await
        })
    }

    async fn leader_index(&self, replica: &CatalogHandle) -> Result<LogIndex, PeerFailure> {
        match self.ask_leader(replica, PeerRequest::CatalogIndex).await? {
            PeerReply::Index(index) => Ok(index),
            other => Err(PeerFailure::Refused { error: unexpected(&other), primary: None }),
        }
    }

    async fn ask_leader(
        &self,
        replica: &CatalogHandle,
        request: PeerRequest,
    ) -> Result<PeerReply, PeerFailure> {
        let Some(leader) = replica.leader_node().or_else(|| self.other_voter()) else {
            let error =
                Error::new(Code::NOT_WRITABLE_PRIMARY, "this node does not know the catalog's leader");
            return Err(PeerFailure::Refused { error, primary: None });
        };
        let timeout = Duration::from_millis(ATTEMPT_MS_MAX);
        let call = self.peers.call(leader, request, timeout);
        tokio::select! {
            biased;
            answer = call => answer,
            // The node that was asked no longer leads, or never did.
            () = replica.leader_changed(replica.leader()) => {
                Err(PeerFailure::Unreachable("the catalog's leader has changed".to_owned()))
            }
        }
    }

    /// A random voter on another node. It may know the leader.
    fn other_voter(&self) -> Option<NodeId> {
        let others = Vec::from_iter(self.voters().into_iter().filter(|node| *node != self.node));
        let chosen = usize::try_from(self.entropy.below(others.len().max(1) as u64)).unwrap_or(0);
        others.get(chosen).copied()
    }
}

/// Whether this node has lost its connections to so many voters of a group that the others are no majority.
pub fn lacks_majority<M: replica::StateMachine>(
    peers: &dyn Peers,
    own: NodeId,
    replica: &replica::ReplicaHandle<M>,
) -> bool {
    let membership = replica.membership();
    let nodes = membership.voters.iter().filter_map(|voter| membership.nodes.get(voter));
    let lost = nodes.filter(|node| **node != own && peers.outage(**node).is_some());
    lost.count() * 2 >= membership.voters.len()
}

/// Converts a failed call to an error of its operation.
pub fn unanswered(failure: PeerFailure) -> Error {
    match failure {
        PeerFailure::Unreachable(reason) => Error::new(Code::HOST_UNREACHABLE, reason),
        PeerFailure::Lost(reason) => Error::new(Code::SOCKET_EXCEPTION, reason),
        PeerFailure::Refused { error, .. } => error,
    }
}

fn unexpected(reply: &PeerReply) -> Error {
    Error::new(Code::INTERNAL_ERROR, format!("another node sent an unexpected reply: {reply:?}"))
}
