//! The state of the node as the admin address sees it.
//!
//! [`crate::node`] creates it empty, and adds the replicas and then the other parts while the node starts. Invariants:
//! a ready node is healthy. If a node is not healthy or not ready, there is a message with the reason.

use std::sync::{Arc, OnceLock};

use base::{Clock, MonoTime, NodeId};
use router::Host;
use router::Router;
use rpc::Network;
use storage::{DiskStore, GroupCommitWriter};

use super::{ClusterHealth, page};
use crate::heartbeat::{Heartbeat, UNHEALTHY_AFTER, UNREADY_AFTER};
use crate::startup::Startup;

/// The state of the node.
pub(crate) struct NodeView {
    clock: Arc<dyn Clock>,
    started: MonoTime,
    pub(crate) startup: Startup,
    heartbeat: Arc<Heartbeat>,
    /// What a node without a cluster waits for.
    pub(crate) waiting: tokio::sync::watch::Sender<Option<String>>,
    host: OnceLock<Host>,
    running: OnceLock<Running>,
    /// Locked while a page of metrics is collected. A stalled disk may block this, and then blocks only one thread and
    /// not one for each request.
    collecting: Arc<tokio::sync::Mutex<()>>,
}

/// The parts of a node that serves clients.
pub(crate) struct Running {
    pub(crate) node: NodeId,
    pub(crate) state: Arc<wire::WireState>,
    pub(crate) router: Arc<Router>,
    pub(crate) cluster_health: Arc<ClusterHealth>,
    pub(crate) network: Network,
    pub(crate) log_writer: Arc<GroupCommitWriter>,
    pub(crate) store: Arc<DiskStore>,
    pub(crate) encryption: Option<Arc<crate::encryption::Encryption>>,
    pub(crate) disk: storage::DiskBudget,
}

impl NodeView {
    /// The view of a node that is starting in the current runtime.
    pub(crate) fn new(clock: Arc<dyn Clock>) -> NodeView {
        NodeView {
            started: clock.monotonic(),
            startup: Startup::new(clock.clone()),
            heartbeat: Heartbeat::start(clock.clone()),
            clock,
            waiting: Default::default(),
            host: OnceLock::new(),
            running: OnceLock::new(),
            collecting: Arc::default(),
        }
    }

    /// Adds the replicas, when the node belongs to a cluster.
    pub(crate) fn set_host(&self, host: Host) {
        assert!(self.host.set(host).is_ok(), "a node has one host");
    }

    /// Adds the other parts, when the node serves clients.
    pub(crate) fn set_running(&self, running: Running) {
        assert!(self.running.set(running).is_ok(), "a node starts to take clients once");
    }

    /// The node's replicas, if it belongs to a cluster.
    pub(super) fn host(&self) -> Option<&Host> {
        self.host.get()
    }

    /// The other parts, if the node serves clients.
    pub(super) fn running(&self) -> Option<&Running> {
        self.running.get()
    }

    /// The time of the node's monotonic clock.
    pub(super) fn now(&self) -> MonoTime {
        self.clock.monotonic()
    }

    /// Time since the start of the node, in seconds.
    pub(super) fn uptime_seconds(&self) -> f64 {
        self.clock.monotonic().since(self.started).as_secs_f64()
    }

    /// Fails with the storage fault that will stop the node, if there is one, and if its start or its runtime is stuck.
    pub(crate) fn health(&self) -> Result<(), String> {
        self.heartbeat.check(UNHEALTHY_AFTER)?;
        match self.host.get().and_then(|host| host.fault_latch().get()) {
            Some(fault) => Err(format!("storage fault: {fault}")),
            None => self.startup.state().transpose().map(drop),
        }
    }

    /// Fails with the reason if the node does not serve clients.
    pub(crate) fn readiness(&self) -> Result<(), String> {
        self.health()?;
        self.heartbeat.check(UNREADY_AFTER)?;
        let missing = |sentence: &str| Err(sentence.to_owned());
        if let Some(doing) = self.startup.state() {
            return missing(&doing?);
        }
        let Some(host) = self.host.get() else {
            return missing(
                self.waiting.borrow().as_deref().unwrap_or("this node does not belong to a cluster yet"),
            );
        };
        let Some(catalog) = host.catalog() else {
            return missing("this node has not received the catalog of the cluster yet");
        };
        let Some(running) = self.running.get() else {
            return missing("this node is starting and does not accept clients yet");
        };
        if running.state.is_stopping() {
            return missing("this node is stopping");
        }
        if catalog.is_stopped() {
            return missing("this node's replica of the catalog was stopped; a new one may replace it");
        }
        if running.router.node_name(running.node).is_none() {
            return missing("this node's copy of the catalog does not contain the node yet");
        }
        if let Some(reason) = running.state.refusal() {
            return Err(format!("this node refuses reads and writes: {reason}"));
        }
        running.router.readiness()?;
        running.state.impairment().map_or(Ok(()), missing)
    }

    /// Collects the page of metrics. Fails with a message.
    pub(super) async fn collect(self: Arc<NodeView>) -> Result<String, String> {
        if let Some(running) = self.running() {
            running.cluster_health.refresh().await;
        }
        let collecting = self.collecting.clone().lock_owned().await;
        let collected = tokio::task::spawn_blocking(move || {
            let page = page::collect(&self);
            // The next owner of the lock must not find parts of the node still in use.
            drop(self);
            drop(collecting);
            page
        });
        match collected.await {
            Ok(page) => page,
            Err(error) => Err(format!("the metrics could not be collected: {error}")),
        }
    }

    /// Waits until no page is being collected.
    pub(super) async fn wait_collected(&self) {
        drop(self.collecting.lock().await);
    }
}
