//! A running node: its engines, replicas, router and listeners, and how they are started and stopped.
//!
//! Invariants: the node accepts connections only when all other parts run. [`Server::stop`] closes the connections
//! first, then stops the replicas, and then the engines. Each of them completes its pending writes.

mod earlier_release;
mod background;
mod first_node;
mod foundation;
mod parts;
mod protection;
pub(crate) mod rebuild;
mod recorder;
mod serving;
mod spare;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base::limits;
use futures::FutureExt;
use futures::future::BoxFuture;
use replica::ThreadSpawner;
use replica::spawn::Spawner;
use router::peer::Peers;
use router::{Host, Router, RouterOptions};
use rpc::Network;
use storage::{DataDirectory, EngineRaftLog, TemporaryFiles};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tracing::info;

use self::foundation::Foundation;
use self::recorder::Recorder;
use self::spare::SpareKeeper;
use crate::admin::Admin;
use crate::claims::Claims;
use crate::encryption::Encryption;
use crate::erasure::{Erasure, protect_temporary_files};
use crate::founding::Founding;
use crate::logging::RecentLog;
use crate::options::Settings;
use crate::runtime::spawn;
use crate::{Failure, audit};

/// Threads that apply committed writes to the store.
const APPLY_THREADS: usize = 2;
/// How long a starting node waits for its connections to other nodes before it serves clients, and how often it checks them.
const CONNECTIONS_WAIT: Duration = Duration::from_secs(2);
const CONNECTIONS_POLL: Duration = Duration::from_millis(5);
/// Most connections that wait for a listener.
const BACKLOG_MAX: usize = 4_096;

/// A running node.
pub struct Server {
    directory: Arc<DataDirectory>,
    address: SocketAddr,
    peer_address: SocketAddr,
    admin: Option<Admin>,
    state: Arc<wire::WireState>,
    host: Host,
    raft_log: Arc<EngineRaftLog>,
    segments: Arc<segments::Segments>,
    encryption: Option<Arc<Encryption>>,
    erasure: Arc<Erasure>,
    network: Network,
    founding: Arc<Founding>,
    stop_grace: Duration,
    serving: JoinHandle<()>,
    watching: JoinHandle<storage::Fault>,
    recorder: Recorder,
    spare: SpareKeeper,
    /// Tasks that are stopped with the node.
    background: Vec<JoinHandle<()>>,
    /// Stops the service for other nodes when it is dropped.
    stop_peers: oneshot::Sender<()>,
    serving_peers: JoinHandle<()>,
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

        let engines = ground.open_engines().await?;
        let network = ground.network(&place.identity);
        let spawner = spawner()?;
        let host = ground.start_host(&engines, &place, &network, spawner.clone()).await?;
        // The host has started the clock, which every message to other nodes needs.
        let locator = ground.locator(&place, &host, &network);
        locator.begin();
        ground.service.set_host(host.clone());
        ground.view.set_host(host.clone());
        let certificates = ground.certificates(&place.identity);
        if let Some(catalog) = host.catalog_state() {
            recent.name_nodes(&catalog);
            certificates.apply(&catalog)?;
        }
        ground.identify(&place.identity);
        let mut locating = Box::pin(locator.run());
        tokio::select! {
            awaited = ground.await_cluster(&host, &place) => awaited?,
            () = &mut locating => {}
            fault = host.faulted() => return Err(fault.into()),
        }
        let budget = ground.disk.budget.clone();
        let spill = TemporaryFiles::open(&ground.directory, limits::TEMPORARY_FILES_BYTES_MAX, budget)?;
        let described = Arc::new(OnceLock::new());
        let router = Router::new(RouterOptions {
            node: place.identity.node_id,
            cluster_id: place.identity.cluster_id.clone(),
            host: Arc::new(host.clone()),
            peers: Arc::new(network.clone()),
            describe: ground.describe(described.clone(), certificates.clone()),
            entropy: ground.entropy.clone(),
            spawner,
            memory: ground.memory,
            spill: Some(spill),
            segments: engines.segments.clone(),
        });
        crate::scripts::host(&router, &ground.settings, ground.memory);
        described.get_or_init(|| Arc::downgrade(&router));
        ground.check_belonging(&router, &place)?;
        ground.check_role(&host, &place)?;
        engines.begin_compressing(&host);
        let founding = tokio::select! {
            founding = ground.complete_founding(&router, &host, &certificates, &place) => founding?,
            () = &mut locating => unreachable!("the locator runs for as long as the node"),
            fault = host.faulted() => return Err(fault.into()),
        };
        let claims = Arc::new(Claims::load(
            ground.directory.clone(),
            &place.identity.cluster_id,
            ground.warnings.clone(),
        )?);
        // Before other nodes get answers: the console asks only once for the past of a node that is up again.
        let state = ground.wire_state(&engines, &host, &router, claims.clone(), recent.clone());
        Recorder::restore(state.clone(), ground.directory.clone()).await;
        ground.service.set_router(router.clone());
        if let Some(parameters) = &ground.settings.mongod {
            // Before the background tasks, because a parameter may turn expiry off.
            let applied = parameters.apply(&state).await;
            applied.map_err(|error| Failure::Start(format!("cannot set the parameters: {error}")))?;
        }
        tokio::select! {
            confirmed = ground.confirm_protections(&router) => confirmed?,
            () = &mut locating => unreachable!("the locator runs for as long as the node"),
            fault = host.faulted() => return Err(fault.into()),
        }
        let mut background = background::start(&ground, &router, &host, &network, certificates, &recent);
        background.push(spawn(locating));
        background.push(spawn(protect_temporary_files(spill, host.clone(), place.identity.node_id)));
        background.push(spawn(founding.clone().watch(router.clone(), claims, ground.warnings.clone())));
        if let Some(user) = &ground.settings.first_user {
            // Before any client is served: it could not sign in, or could create the first user itself.
            tokio::select! {
                created = user.create(&router, ground.audit_log.as_ref()) => created?,
                _ = founding.abandoned() => {}
                fault = host.faulted() => return Err(fault.into()),
            }
        }
        await_connections(&network).await;
        if !network.health().is_empty() {
            ground.clients.iter().for_each(close_backlog);
        }
        ground.serve(engines, (host, router, network), background, state, founding)
    }

    pub(crate) fn directory(&self) -> &DataDirectory {
        &self.directory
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

    /// Resolves with the reason when the node cannot continue.
    pub fn failed(&mut self) -> BoxFuture<'_, Failure> {
        Box::pin(async move {
            tokio::select! {
                fault = self.host.faulted() => Failure::Storage(fault),
                failure = self.founding.abandoned() => failure,
                watched = &mut self.watching => match watched {
                    Ok(fault) => Failure::Storage(fault),
                    Err(error) => Failure::Start(format!("the disk monitor ended: {error}")),
                },
            }
        })
    }

    /// Before a planned [`Server::stop`]: waits until the clients use other nodes, if there are any.
    pub(crate) async fn let_clients_leave(&self) {
        let catalog = self.host.catalog_state();
        let serves = |node| {
            catalog.as_ref().and_then(|catalog| catalog.node(node)).is_some_and(|node| !node.facts.witness)
        };
        if !self.network.health().into_iter().any(|(node, health)| health.connected && serves(node)) {
            return;
        }
        if self.state.is_replica_set() {
            self.host.transfer_leadership().await;
        }
        tokio::select! {
            () = wire::let_clients_leave(&self.state, self.stop_grace) => {}
            _ = self.host.faulted() => {}
        }
    }

    /// Stops the node: closes its connections when their commands are done, transfers its leadership, and flushes the
    /// store.
    pub fn stop(self) -> BoxFuture<'static, Result<(), Failure>> {
        Box::pin(async move {
            if self.state.is_replica_set() {
                // Drivers use no other node until it is the primary, and the last commands of this one may take seconds.
                self.host.transfer_leadership().await;
            }
            self.state.stop();
            self.host.disk().close();
            self.background.iter().for_each(JoinHandle::abort);
            self.watching.abort();
            self.serving.await.map_err(|error| Failure::Start(format!("the listener ended: {error}")))?;
            let saving = self.spare.stop(&self.host).await;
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
            self.recorder.stop().await;
            let _ = tokio::task::spawn_blocking(move || {
                self.segments.close();
                self.encryption.iter().for_each(|encryption| encryption.stop());
                self.erasure.stop();
            })
            .await;
            let _ = saving.await;
            stopped?;
            self.raft_log.record()?;
            info!("stopped");
            Ok(())
        })
    }
}

/// Waits until each other node is connected, or known to be stopped. The first transactions would otherwise have snapshots that these
/// nodes do not keep.
async fn await_connections(network: &Network) {
    let began = tokio::time::Instant::now();
    let is_connecting = |node| network.outage(node).is_some_and(|outage| !outage.is_refused);
    while network.health().into_keys().any(is_connecting) && began.elapsed() < CONNECTIONS_WAIT {
        tokio::time::sleep(CONNECTIONS_POLL).await;
    }
}

/// Closes the connections that have waited for the start. A driver would take that wait for the round trip to this node, and for
/// minutes prefer even a node that is stopping.
fn close_backlog(listener: &TcpListener) {
    let waiting = || tokio::task::unconstrained(listener.accept()).now_or_never()?.ok();
    std::iter::from_fn(waiting).take(BACKLOG_MAX).for_each(drop);
}

fn spawner() -> Result<Arc<dyn Spawner>, Failure> {
    let spawner = ThreadSpawner::new(tokio::runtime::Handle::current(), APPLY_THREADS);
    Ok(Arc::new(spawner.map_err(|error| Failure::Start(format!("cannot start threads: {error}")))?))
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

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_node_whose_runtime_stands_still_is_not_ready() {
        use std::io::{Read, Write};

        let directory = tempfile::tempdir().expect("a temporary directory");
        let server = start(directory.path()).await;
        let (release, released) = std::sync::mpsc::channel::<()>();
        spawn(async move { released.recv() });
        let await_answer = |wanted: &str| loop {
            let mut stream =
                std::net::TcpStream::connect(server.admin_address().expect("it has one")).expect("connects");
            stream.write_all(b"GET /readyz HTTP/1.0\r\n\r\n").expect("sends");
            let mut answer = String::new();
            if stream.read_to_string(&mut answer).is_ok() && answer.contains(wanted) {
                break;
            }
            std::thread::sleep(std::time::Duration::from_millis(100));
        };
        await_answer("have stood still");
        drop(release);
        await_answer(" 200 ");
        server.stop().await.expect("stops");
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
