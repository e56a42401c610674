//! A running node: its engines, replicas, router and listeners, and how they are started and stopped.
//!
//! Invariants: the node accepts connections only when all other parts run. [`Server::stop`] closes the connections
//! first, then stops the replicas, and then the engines. Each of them completes its pending writes.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::SUPPORTED;
use base::{BootId, Entropy, HybridClock, MemoryBudget, NodeId, limits};
use catalog::{Command, NodeFacts};
use futures::future::BoxFuture;
use replica::spawn::Spawner;
use replica::{CompactionPolicy, HostOptions, ThreadSpawner};
use router::Host;
use router::{FIRST_NODE, Router, RouterOptions, found_cluster};
use rpc::{Network, NetworkOptions, Presence, Security};
use storage::{DataDirectory, Identity, TemporaryFiles};
use tls::{ClientAcceptor, NodeTls};
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tracing::info;
use wire::audit::AuditLog;

use crate::admin::{Admin, ClientPort, NodeView, Running};
use crate::certificates::{self, Certificates, now_s};
use crate::disk::FreeBytes;
use crate::engines::{Engines, write_port_file};
use crate::facts::{ProcessFacts, process_status};
use crate::files::FileLimits;
use crate::logging::RecentLog;
use crate::options::Settings;
use crate::peers::{PeerService, addresses};
use crate::place::{JoiningNode, Place};
use crate::security_options::ClientTls;
use crate::{Failure, OsEntropy, SystemClock, audit, disk};

/// Threads that apply committed writes to the store.
const APPLY_THREADS: usize = 2;
/// Interval for removing idle cursors.
const CURSOR_SWEEP_INTERVAL: Duration = Duration::from_secs(30);
/// How long it takes until a node uses the settings that a client of another node has changed.
const SETTINGS_INTERVAL: Duration = Duration::from_secs(1);
/// Delay before the next try to update the node's facts in the catalog.
const UPDATE_FACTS_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Interval for checking whether a joining node has received its replica of the catalog.
const CATALOG_CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// A running node.
pub struct Server {
    address: SocketAddr,
    peer_address: SocketAddr,
    admin: Option<Admin>,
    state: Arc<wire::WireState>,
    host: Host,
    network: Network,
    serving: JoinHandle<()>,
    watching: JoinHandle<storage::Fault>,
    /// Tasks that are stopped with the node.
    background: Vec<JoinHandle<()>>,
    /// Stops the service for other nodes when it is dropped.
    stop_peers: oneshot::Sender<()>,
    serving_peers: JoinHandle<std::io::Result<()>>,
}

/// The parts of a node that exist before it belongs to a cluster.
struct Foundation {
    settings: Settings,
    /// The memory for clients.
    memory: MemoryBudget,
    files: FileLimits,
    clock: Arc<HybridClock>,
    entropy: Arc<dyn Entropy>,
    directory: Arc<DataDirectory>,
    clients: TcpListener,
    address: SocketAddr,
    peer_address: SocketAddr,
    view: Arc<NodeView>,
    admin: Option<Admin>,
    audit_log: Option<AuditLog>,
    boot: BootId,
    presence: Arc<Presence>,
    security: Arc<Security>,
    client_tls: Option<Arc<ClientAcceptor>>,
    service: Arc<PeerService>,
    identified: watch::Sender<Option<rpc::Identity>>,
    stop_peers: oneshot::Sender<()>,
    serving_peers: JoinHandle<std::io::Result<()>>,
}

impl Server {
    /// Starts a node. Returns when it accepts connections. If the node joins a cluster or waits for one to form, that
    /// may take long. Must be called in a tokio runtime.
    pub fn start(settings: Settings) -> BoxFuture<'static, Result<Server, Failure>> {
        Box::pin(async move { Server::start_with_log(settings, Arc::default()).await })
    }

    pub(crate) async fn start_with_log(
        settings: Settings,
        recent: Arc<RecentLog>,
    ) -> Result<Server, Failure> {
        let (ground, place) = Foundation::prepare(settings).await?;
        let engines = Engines::open(&ground.directory, &ground.settings, ground.files)?;
        let network = ground.network(&place.identity);
        let spawner = spawner()?;
        let host = ground.start_host(&engines, &place, &network, spawner.clone()).await?;
        // The host has started the clock, which every message to other nodes needs.
        network.set_addresses(place.peers.clone());
        ground.service.set_host(host.clone());
        ground.view.set_host(host.clone());
        let certificates = ground.certificates(&place.identity);
        if let Some(catalog) = host.catalog_state() {
            recent.name_nodes(&catalog);
            certificates.apply(&catalog)?;
        }
        ground.identify(&place.identity);
        ground.await_catalog(&host, &place).await?;
        let reserve = ground.settings.disk_reserve_bytes;
        let spill = TemporaryFiles::open(&ground.directory, limits::TEMPORARY_FILES_BYTES_MAX, reserve)?;
        let router = Router::new(RouterOptions {
            node: place.identity.node_id,
            host: Arc::new(host.clone()),
            peers: Arc::new(network.clone()),
            describe: ground.describe(),
            entropy: ground.entropy.clone(),
            spawner,
            memory: ground.memory,
            spill: Some(spill),
        });
        ground.check_belonging(&router, &place)?;
        if host.catalog_state().is_some_and(|catalog| catalog.nodes().count() == 1) {
            certificates.found(&router, &host).await?;
        }
        ground.service.set_router(router.clone());
        let mut background = vec![
            tokio::spawn(router.clone().keep_reconciled()),
            tokio::spawn(router.clone().keep_balanced()),
            tokio::spawn(router.clone().keep_expired()),
            tokio::spawn(sweep_cursors(router.clone())),
            tokio::spawn(follow_addresses(host.clone(), network.clone(), recent.clone())),
            tokio::spawn(watch_peers(host.clone(), network.clone())),
            tokio::spawn(update_facts(router.clone(), ground.facts())),
            tokio::spawn(certificates.keep(router.clone(), host.clone())),
        ];
        background.extend(ground.client_tls.clone().map(|tls| tokio::spawn(certificates::follow_files(tls))));
        background.extend(ground.audit_log.clone().map(|log| tokio::spawn(audit::reopen_on_hangup(log))));
        ground.serve(engines, host, router, network, background, recent)
    }

    /// The address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The address for other nodes.
    pub fn peer_address(&self) -> SocketAddr {
        self.peer_address
    }

    /// The address for the console, metrics and health checks, if there is one.
    pub fn admin_address(&self) -> Option<SocketAddr> {
        self.admin.as_ref().map(Admin::address)
    }

    /// Resolves with the storage fault when the node cannot continue.
    pub fn failed(&mut self) -> BoxFuture<'_, Failure> {
        Box::pin(async move {
            tokio::select! {
                fault = self.host.faulted() => Failure::Storage(fault),
                watched = &mut self.watching => match watched {
                    Ok(fault) => Failure::Storage(fault),
                    Err(error) => Failure::Start(format!("the disk monitor ended: {error}")),
                },
            }
        })
    }

    /// Stops the node: closes its connections when their commands are done, transfers its leadership, and flushes the
    /// store.
    pub fn stop(self) -> BoxFuture<'static, Result<(), Failure>> {
        Box::pin(async move {
            self.state.stop();
            self.background.iter().for_each(JoinHandle::abort);
            self.watching.abort();
            self.serving.await.map_err(|error| Failure::Start(format!("the listener ended: {error}")))?;
            let stopped = self.host.shutdown().await;
            self.network.stop();
            drop(self.stop_peers);
            // Other nodes send their requests elsewhere from now on.
            let _ = self.serving_peers.await;
            if let Some(admin) = self.admin {
                admin.stop().await;
            }
            if let Some(log) = self.state.audit_log().cloned() {
                audit::flush(log).await;
            }
            // These tasks use the data directory, which another node may open from now on.
            for task in self.background {
                let _ = task.await;
            }
            let _ = self.watching.await;
            stopped?;
            info!("stopped");
            Ok(())
        })
    }
}

impl Foundation {
    /// Opens the data directory, binds the addresses, and creates or joins a cluster.
    async fn prepare(settings: Settings) -> Result<(Foundation, Place), Failure> {
        let entropy: Arc<dyn Entropy> = Arc::new(OsEntropy);
        let audit_log = audit::open(settings.audit_log.as_deref())?;
        let files = FileLimits::claim()?;
        let mut directory = DataDirectory::open(&settings.data)?;
        directory.check_raft_log()?;
        info!(data = %settings.data.display(), cache_bytes = settings.cache_bytes, "opening the data directory");
        let clock = Arc::new(HybridClock::new(Arc::new(SystemClock::default())));
        let view = Arc::new(NodeView::new(clock.clone()));
        let clients = bind(settings.listen).await?;
        let peers = bind(settings.peer_listen).await?;
        let address = local_address(&clients)?;
        let peer_address = local_address(&peers)?;
        let client_tls =
            settings.security.clients.as_ref().map(ClientTls::acceptor).transpose()?.map(Arc::new);
        let admin = serve_admin(&settings, &view, client_tls.clone()).await?;
        let security = security(&settings)?;
        certificates::load(&directory, &security)?;
        let service = PeerService::new(settings.clone(), directory.identity().cloned());
        let presence = Arc::new(Presence::default());
        let (identified, identity) = watch::channel(None);
        let (stop_peers, stopped) = oneshot::channel::<()>();
        // The sender is never used, only dropped.
        let stop = Box::pin(async { drop(stopped.await) });
        let serving_peers = tokio::spawn(rpc::serve(
            peers,
            identity,
            clock.clone(),
            presence.clone(),
            security.clone(),
            service.clone(),
            stop,
        ));
        let place = match directory.identity() {
            Some(identity) => Place::known(identity.clone()),
            None => {
                let newcomer = JoiningNode {
                    settings: &settings,
                    listen: address.to_string(),
                    peer: peer_address.to_string(),
                    entropy: entropy.as_ref(),
                    security: &security,
                };
                let place = newcomer.find_place().await?;
                if let Some(certificate) = &place.certificate {
                    // Before the identity: a node with an identity must be able to connect to its cluster.
                    certificates::join(&directory, &security, certificate)?;
                }
                directory.set_identity(place.identity.clone())?;
                place
            }
        };
        let memory = MemoryBudget::new(usize::try_from(settings.request_memory).unwrap_or(usize::MAX));
        let ground = Foundation {
            settings,
            memory,
            files,
            clock,
            boot: BootId(entropy.next_u64()),
            entropy,
            directory: Arc::new(directory),
            clients,
            address,
            peer_address,
            view,
            admin,
            audit_log,
            presence,
            security,
            client_tls,
            service,
            identified,
            stop_peers,
            serving_peers,
        };
        Ok((ground, place))
    }

    fn peer_identity(&self, identity: &Identity) -> rpc::Identity {
        rpc::Identity { cluster_id: identity.cluster_id.clone(), node: identity.node_id, boot: self.boot }
    }

    fn network(&self, identity: &Identity) -> Network {
        let identity = self.peer_identity(identity);
        let (entropy, clock, presence) = (self.entropy.clone(), self.clock.clone(), self.presence.clone());
        let security = self.security.clone();
        let network = Network::new(identity, entropy, clock, presence, security, NetworkOptions::default());
        network.set_local(self.service.clone());
        network
    }

    fn certificates(&self, identity: &Identity) -> Arc<Certificates> {
        let host_name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        Arc::new(Certificates {
            identity: identity.clone(),
            directory: self.directory.clone(),
            security: self.security.clone(),
            clients: self.client_tls.clone(),
            client_names: vec![host_name, "localhost".to_owned(), self.address.ip().to_string()],
            issued: Default::default(),
        })
    }

    /// Lets the node answer requests of other nodes.
    fn identify(&self, identity: &Identity) {
        self.service.set_identity(identity.clone());
        self.identified.send_replace(Some(self.peer_identity(identity)));
    }

    async fn start_host(
        &self,
        engines: &Engines,
        place: &Place,
        network: &Network,
        spawner: Arc<dyn Spawner>,
    ) -> Result<Host, Failure> {
        let options = HostOptions {
            node: place.identity.node_id,
            store: engines.store.clone(),
            raft_log: engines.raft_log.clone(),
            log_writer: engines.writer.clone(),
            clock: self.clock.clone(),
            entropy: self.entropy.clone(),
            spawner,
            transport: Arc::new(network.clone()),
            trace: None,
            compaction: CompactionPolicy::default(),
            bug: Default::default(),
        };
        Ok(Host::start(options).await?)
    }

    /// Waits until this node has a replica of the catalog. The founding node creates it, and the others receive it from
    /// the cluster.
    async fn await_catalog(&self, host: &Host, place: &Place) -> Result<(), Failure> {
        if place.identity.node_id == FIRST_NODE && place.peers.is_empty() {
            found_cluster(host, || self.founding()).await.map_err(start_failure)?;
        }
        if host.catalog().is_none() {
            info!("waiting for the catalog of the cluster");
        }
        while host.catalog().is_none() {
            tokio::time::sleep(CATALOG_CHECK_INTERVAL).await;
        }
        Ok(())
    }

    fn founding(&self) -> Command {
        info!(shard = %CATALOG_SHARD, "creating a cluster");
        Command::Found {
            name: self.settings.cluster_name.clone().unwrap_or_else(|| "psdb".to_owned()),
            replication_factor: self.settings.replication_factor,
            node: self.facts(),
        }
    }

    /// Fails if the data directory belongs to another cluster, to another node of the configuration, or to a cluster whose version
    /// this program does not support.
    fn check_belonging(&self, router: &Router, place: &Place) -> Result<(), Failure> {
        let directory = self.settings.data.display();
        let wrong = |belongs: String| Failure::Options(format!("the data directory {directory} {belongs}"));
        if let Some(wanted) = &self.settings.cluster_name {
            router
                .check_cluster_name(wanted)
                .map_err(|error| wrong(format!("cannot be used: {}", error.message)))?;
        }
        router.check_version().map_err(start_failure)?;
        let known = router.node_name(place.identity.node_id).filter(|_| self.settings.is_named);
        match known.filter(|known| *known != self.settings.name) {
            Some(other) => Err(wrong(format!("belongs to node {other}, not to {}", self.settings.name))),
            None => Ok(()),
        }
    }

    /// The information about this process in the cluster's status.
    fn describe(&self) -> Arc<dyn Fn() -> bson::Document + Send + Sync> {
        let (clock, directory) = (self.clock.clone(), self.directory.clone());
        let started = clock.monotonic();
        let admin = self.admin.as_ref().map(Admin::address);
        Arc::new(move || process_status(clock.monotonic().since(started), &directory, admin))
    }

    fn facts(&self) -> NodeFacts {
        NodeFacts {
            name: self.settings.name_at(&self.address.to_string()),
            listen: self.address.to_string(),
            peer: self.peer_address.to_string(),
            storage: self.settings.storage,
            labels: self.settings.labels.clone(),
            versions: SUPPORTED,
        }
    }

    fn serve(
        self,
        engines: Engines,
        host: Host,
        router: Arc<Router>,
        network: Network,
        mut background: Vec<JoinHandle<()>>,
        recent: Arc<RecentLog>,
    ) -> Result<Server, Failure> {
        let writer = engines.writer.clone();
        let facts = ProcessFacts {
            settings: self.settings.clone(),
            host: host.clone(),
            log_statistics: Box::new(move || writer.statistics()),
            recent,
        };
        let identity = self.directory.identity().expect("a node that serves belongs to a cluster");
        let wire_settings = wire::Settings {
            connections_max: self.settings.max_connections.min(self.files.clients),
            test_commands: self.settings.test_commands,
            authorization: self.settings.auth,
            cluster_secret: cluster_secret(&host, self.entropy.as_ref()),
            audit_log: self.audit_log,
            memory: self.memory,
            tls: self.client_tls,
        };
        let state = Arc::new(wire::WireState::new(
            router.clone(),
            Arc::new(facts),
            self.clock,
            self.entropy,
            wire_settings,
        ));
        let clients: Weak<wire::WireState> = Arc::downgrade(&state);
        router.set_client_operations(clients);
        background.push(tokio::spawn(follow_settings(state.clone())));
        background.push(tokio::spawn(sample_metrics(state.clone())));
        let reserve = self.settings.disk_reserve_bytes;
        let free_bytes = Arc::new(FreeBytes::new(self.directory.free_bytes()?));
        self.view.set_running(Running {
            node: identity.node_id,
            state: state.clone(),
            router: router.clone(),
            network: network.clone(),
            log_writer: engines.writer,
            store: engines.store,
            free_bytes: free_bytes.clone(),
            disk_reserve_bytes: reserve,
        });
        let server = Server {
            address: self.address,
            peer_address: self.peer_address,
            admin: self.admin,
            watching: tokio::spawn(disk::watch(self.directory, reserve, router, free_bytes)),
            serving: tokio::spawn(wire::serve(state.clone(), self.clients)),
            state,
            host,
            network,
            background,
            stop_peers: self.stop_peers,
            serving_peers: self.serving_peers,
        };
        if let Some(path) = &self.settings.port_file {
            write_port_file(path, self.address.port())?;
        }
        info!("listening on {}; other nodes on {}", self.address, self.peer_address);
        if let Some(url) = server.admin.as_ref().and_then(Admin::console_url) {
            info!("console on {url}");
        }
        Ok(server)
    }
}

fn security(settings: &Settings) -> Result<Arc<Security>, Failure> {
    let admission = settings.security.admission.as_ref().map(|files| files.read(now_s())).transpose()?;
    let tls = NodeTls::new(admission, now_s()).map_err(|error| Failure::Start(error.to_string()))?;
    Ok(Arc::new(Security::new(tls)))
}

fn spawner() -> Result<Arc<dyn Spawner>, Failure> {
    let spawner = ThreadSpawner::new(tokio::runtime::Handle::current(), APPLY_THREADS);
    Ok(Arc::new(spawner.map_err(|error| Failure::Start(format!("cannot start threads: {error}")))?))
}

async fn serve_admin(
    settings: &Settings,
    view: &Arc<NodeView>,
    tls: Option<Arc<ClientAcceptor>>,
) -> Result<Option<Admin>, Failure> {
    let Some(address) = settings.admin else { return Ok(None) };
    let listener = match bind(address).await {
        // An address that nobody has asked for must not keep the node from starting.
        Err(_) if !settings.is_admin_given => bind(SocketAddr::new(address.ip(), 0)).await?,
        bound => bound?,
    };
    let clients = ClientPort { address: settings.listen.ip(), tls, needs_sign_in: settings.auth };
    let admin = Admin::start(listener, view.clone(), clients)?;
    info!("metrics and health on http://{}", admin.address());
    Ok(Some(admin))
}

async fn bind(address: SocketAddr) -> Result<TcpListener, Failure> {
    TcpListener::bind(address)
        .await
        .map_err(|error| Failure::Listen(format!("cannot listen on {address}: {error}")))
}

fn local_address(listener: &TcpListener) -> Result<SocketAddr, Failure> {
    listener.local_addr().map_err(|error| Failure::Listen(error.to_string()))
}

/// The key of the cluster's authority. Nodes read it when they start, so they differ for a while after it was replaced.
/// A cluster that was not upgraded completely has no authority, and its nodes share no secret yet.
fn cluster_secret(host: &Host, entropy: &dyn Entropy) -> wire::ClusterSecret {
    let catalog = host.catalog_state();
    let authority = catalog.as_ref().and_then(|catalog| catalog.trust().authority());
    let random = || [entropy.next_u64().to_be_bytes(), entropy.next_u64().to_be_bytes()].concat();
    wire::ClusterSecret(authority.map_or_else(random, |authority| authority.key.bytes.clone()))
}

fn start_failure(error: base::Error) -> Failure {
    Failure::Start(format!("the node did not start: {error}"))
}

/// Follows the settings that clients of other nodes change.
async fn follow_settings(state: Arc<wire::WireState>) {
    loop {
        state.follow_settings();
        tokio::time::sleep(SETTINGS_INTERVAL).await;
    }
}

async fn sample_metrics(state: Arc<wire::WireState>) {
    loop {
        state.sample_metrics();
        tokio::time::sleep(wire::SAMPLE_INTERVAL).await;
    }
}

async fn sweep_cursors(router: Arc<Router>) {
    loop {
        tokio::time::sleep(CURSOR_SWEEP_INTERVAL).await;
        router.expire_cursors();
    }
}

/// Updates the network's addresses of the nodes, and their names in the log, whenever the catalog changes.
async fn follow_addresses(host: Host, network: Network, log: Arc<RecentLog>) {
    loop {
        let Some(catalog) = host.catalog() else { return };
        let applied = catalog.applied_index();
        log.name_nodes(&catalog.state());
        let known = addresses(&catalog.state());
        // An outdated copy of the catalog may lack the nodes from which it will be updated.
        if known.len() > 1 {
            network.set_addresses(known);
        }
        if catalog.is_stopped() {
            // The replica is being replaced from a snapshot, or the node is stopping.
            tokio::time::sleep(CATALOG_CHECK_INTERVAL).await;
            continue;
        }
        catalog.changed(applied, catalog.leader()).await;
    }
}

/// Tells the replicas of this node when another node was lost or restarted. Sleeping groups would not notice it
/// otherwise.
async fn watch_peers(host: Host, network: Network) {
    let mut known: BTreeMap<NodeId, (bool, Option<BootId>)> = BTreeMap::new();
    loop {
        network.news().await;
        for (node, health) in network.health() {
            let (connected, boot) = known.insert(node, (health.connected, health.boot)).unwrap_or_default();
            let lost = connected && !health.connected;
            if lost || boot.is_some() && boot != health.boot {
                info!(%node, reason = health.reason.as_deref().unwrap_or("it was restarted"), "lost another node");
                host.peer_lost(node);
            }
        }
    }
}

/// Updates the facts of this node in the catalog.
async fn update_facts(router: Arc<Router>, facts: NodeFacts) {
    while let Err(error) = router.renew_node(facts.clone()).await {
        tracing::debug!(%error, "cannot update the facts of this node in the catalog yet");
        // A node with a storage fault is refused every time without delay.
        tokio::time::sleep(UPDATE_FACTS_RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;

    use super::*;
    use crate::Options;

    async fn start(data: &std::path::Path) -> Server {
        let options = Options {
            data: Some(data.to_owned()),
            listen: Some("127.0.0.1:0".to_owned()),
            admin: Some("127.0.0.1:0".to_owned()),
            cache_bytes: Some(8 << 20),
            ..Options::default()
        };
        Server::start(options.resolve().expect("valid options")).await.expect("starts")
    }

    async fn get(server: &Server, path: &str) -> String {
        let address = server.admin_address().expect("one was asked for");
        let mut stream = TcpStream::connect(address).await.expect("connects");
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes()).await.expect("sends");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("a whole answer");
        answer
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_node_with_a_storage_fault_is_unhealthy_until_it_ends() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let mut server = start(directory.path()).await;
        server.host.fault_latch().set(storage::Fault::io("the disk is on fire"));
        for path in ["/healthz", "/readyz"] {
            let answer = get(&server, path).await;
            assert!(answer.contains(" 503 ") && answer.contains("the disk is on fire"), "{answer}");
        }
        assert!(get(&server, "/metrics").await.contains("\npsdb_ready 0\n"));
        assert!(matches!(server.failed().await, Failure::Storage(_)));
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_stopping_node_is_healthy_but_not_ready() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let server = start(directory.path()).await;
        server.state.stop();
        assert!(get(&server, "/healthz").await.contains(" 200 "));
        let answer = get(&server, "/readyz").await;
        assert!(answer.contains(" 503 ") && answer.contains("stopping"), "{answer}");
        server.stop().await.expect("stops");
    }
}
