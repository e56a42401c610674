//! A node that serves others and is connected to them, with a service that records what arrives.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use base::{
    BootId, Clock, Code, Entropy, Error, HybridClock, Interrupt, LogIndex, MonoTime, NodeId, ShardId,
};
use bson::doc;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use raft::eraftpb::{Entry, Message, MessageType};
use replica::SnapshotReceiver;
use replica::snapshot::{NotInstalled, SnapshotHeader};
use router::peer::{PeerFailure, PeerReply, PeerRequest};
use rpc::{
    Applicant, Greeting, Identity, JoinReply, JoinRequest, Network, NetworkOptions, Presence, Security,
    Service, serve,
};
use storage::Fault;
use tokio::net::TcpListener;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;

/// Longer than any of these tests takes.
pub(crate) const LONG: Duration = Duration::from_secs(600);

/// Numbers that count up.
#[derive(Default)]
pub(crate) struct Counting(AtomicU64);

impl Entropy for Counting {
    fn next_u64(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed)
    }
}

/// The time of correct wall clocks, in milliseconds.
pub(crate) const NOW_MS: i64 = 1_700_000_000_000;

/// A wall clock that stands still.
struct Wall(i64, Instant);

impl Clock for Wall {
    fn monotonic(&self) -> MonoTime {
        MonoTime(self.1.elapsed())
    }

    fn wall_ms(&self) -> i64 {
        self.0
    }
}

/// The clock of a node whose wall clock stands still at this time. It can be read, because its bound is set.
pub(crate) fn clock(wall_ms: i64) -> Arc<HybridClock> {
    let clock = HybridClock::new(Arc::new(Wall(wall_ms, Instant::now())));
    clock.raise_bound(clock.next_bound());
    Arc::new(clock)
}

/// Records requests. Replies to `Status` at once, to `CatalogIndex` once the gate is open, and to `ShardIndex` when
/// it is cancelled. Panics on `CatalogWrite`.
pub(crate) struct Recorder {
    pub(crate) node: NodeId,
    pub(crate) received: Mutex<Vec<(NodeId, ShardId, Message)>>,
    pub(crate) gate: watch::Sender<bool>,
    /// Requests that wait at the gate.
    pub(crate) waiting: AtomicUsize,
    /// The highest number of requests that waited at the same time.
    pub(crate) waiting_max: AtomicUsize,
    /// Size of the reply to `Status`, in bytes.
    pub(crate) status_bytes: AtomicUsize,
}

impl Recorder {
    pub(crate) fn new(node: NodeId) -> Recorder {
        Recorder {
            node,
            received: Mutex::default(),
            gate: watch::Sender::new(false),
            waiting: AtomicUsize::new(0),
            waiting_max: AtomicUsize::new(0),
            status_bytes: AtomicUsize::new(1),
        }
    }

    pub(crate) fn received(&self) -> Vec<(NodeId, ShardId, u64)> {
        self.received.lock().iter().map(|(from, shard, message)| (*from, *shard, message.index)).collect()
    }
}

impl Service for Recorder {
    fn receive(&self, from: NodeId, shard: ShardId, messages: Vec<Message>) {
        self.received.lock().extend(messages.into_iter().map(|message| (from, shard, message)));
    }

    fn handle(
        &self,
        from: NodeId,
        request: PeerRequest,
        interrupt: Interrupt,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>> {
        Box::pin(async move {
            match request {
                PeerRequest::Status => {
                    let filler = "x".repeat(self.status_bytes.load(Ordering::Relaxed));
                    let status = doc! { "node": self.node.get(), "from": from.get(), "filler": filler };
                    Ok(PeerReply::Status(status))
                }
                PeerRequest::ShardIndex(_) => {
                    self.waiting.fetch_add(1, Ordering::Relaxed);
                    let reason = interrupt.raised().await;
                    self.waiting.fetch_sub(1, Ordering::Relaxed);
                    Err(PeerFailure::Refused { error: reason.error(), primary: None })
                }
                PeerRequest::CatalogIndex => {
                    let waiting = self.waiting.fetch_add(1, Ordering::Relaxed) + 1;
                    self.waiting_max.fetch_max(waiting, Ordering::Relaxed);
                    self.gate
                        .subscribe()
                        .wait_for(|open| *open)
                        .await
                        .expect("the gate lives as long as this");
                    self.waiting.fetch_sub(1, Ordering::Relaxed);
                    Ok(PeerReply::Index(LogIndex(7)))
                }
                PeerRequest::CatalogWrite(_)
                | PeerRequest::ClientOperations(_)
                | PeerRequest::Queued(_)
                | PeerRequest::Loads
                | PeerRequest::Balancer { .. }
                | PeerRequest::ReadLeases { .. }
                | PeerRequest::IsBuilding(_)
                | PeerRequest::FollowerIndexUses(_)
                | PeerRequest::Health
                | PeerRequest::WallClock
                | PeerRequest::LogWriteAge
                | PeerRequest::RenewCursors(_)
                | PeerRequest::CommittedAt(..)
                | PeerRequest::AwaitCommit(..)
                | PeerRequest::RefreshCatalog
                | PeerRequest::WithheldError(_)
                | PeerRequest::SourcePage(_)
                | PeerRequest::BirthProgress(_)
                | PeerRequest::DirectoryTable(_)
                | PeerRequest::Report(_)
                | PeerRequest::ReadLogs(_)
                | PeerRequest::Copies(_)
                | PeerRequest::Compact(_)
                | PeerRequest::OpenReadTime(_)
                | PeerRequest::OpenBriefTime(_)
                | PeerRequest::CatalogPosition(_)
                | PeerRequest::CatalogPromise(_)
                | PeerRequest::HoldTransaction(_)
                | PeerRequest::Liveness { .. }
                | PeerRequest::CloseShard { .. } => {
                    panic!("a request that this service cannot do")
                }
                PeerRequest::Operation(_) | PeerRequest::Operations(_) | PeerRequest::HandOver { .. } => {
                    let error = Error::new(Code::NOT_WRITABLE_PRIMARY, "not here");
                    Err(PeerFailure::Refused { error, primary: Some(NodeId(9)) })
                }
            }
        })
    }

    fn begin_snapshot(
        &self,
        _: NodeId,
        _: SnapshotHeader,
    ) -> BoxFuture<'_, Result<SnapshotReceiver, NotInstalled>> {
        Box::pin(async move { Err(NotInstalled::Damaged) })
    }

    fn install_snapshot(&self, _: SnapshotReceiver) -> BoxFuture<'_, Result<Message, NotInstalled>> {
        Box::pin(async move { Err(NotInstalled::Damaged) })
    }

    fn fault(&self, fault: Fault) {
        panic!("no store fails here: {fault}");
    }

    fn join(&self, request: JoinRequest, _: Applicant) -> BoxFuture<'_, base::Result<JoinReply>> {
        Box::pin(async move {
            if request.cluster_name.as_deref() == Some("other") {
                return Err(Error::new(Code::ILLEGAL_OPERATION, "this cluster has another name"));
            }
            let peers = [(self.node, request.peer)].into();
            Ok(JoinReply { cluster_id: "blue".to_owned(), node: NodeId(7), peers, certificates: Vec::new() })
        })
    }

    fn greet(&self) -> BoxFuture<'_, Greeting> {
        Box::pin(async move {
            Greeting {
                cluster_id: None,
                node: None,
                name: format!("node {}", self.node.get()),
                version: "0".to_owned(),
                empty: true,
                versions: None,
            }
        })
    }
}

/// A node.
pub(crate) struct Node<S = Recorder> {
    pub(crate) id: NodeId,
    pub(crate) address: String,
    pub(crate) network: Network,
    pub(crate) service: Arc<S>,
    pub(crate) security: Arc<Security>,
    pub(crate) identity: watch::Sender<Option<Identity>>,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
}

pub(crate) fn identity(cluster_id: &str, node: u32, boot: u64) -> Identity {
    Identity { cluster_id: cluster_id.to_owned(), node: NodeId(node), boot: BootId(boot) }
}

/// The security of a node in a cluster without certificates.
pub(crate) fn without_certificate() -> Arc<Security> {
    Arc::new(Security::new(tls::NodeTls::new(None, 0).expect("a key can be created")))
}

/// Options for a machine that also builds other software and may pause for some time.
pub(crate) fn patient() -> NetworkOptions {
    NetworkOptions { dead_after: Duration::from_secs(20), ..NetworkOptions::default() }
}

impl Node {
    /// A node of the cluster "blue" at a free address.
    pub(crate) async fn start(node: u32) -> Node {
        Node::start_as(identity("blue", node, u64::from(node)), "127.0.0.1:0", patient()).await
    }

    pub(crate) async fn start_as(identity: Identity, address: &str, options: NetworkOptions) -> Node {
        Node::start_at(identity, address, options, clock(NOW_MS)).await
    }

    /// The same with this clock.
    pub(crate) async fn start_at(
        identity: Identity,
        address: &str,
        options: NetworkOptions,
        clock: Arc<HybridClock>,
    ) -> Node {
        Node::start_with(identity, address, options, clock, without_certificate()).await
    }

    /// The same with these certificates.
    pub(crate) async fn start_with(
        identity: Identity,
        address: &str,
        options: NetworkOptions,
        clock: Arc<HybridClock>,
        security: Arc<Security>,
    ) -> Node {
        let presence = Arc::new(Presence::default());
        let entropy = Arc::new(Counting::default());
        let network = Network::new(
            identity.clone(),
            entropy,
            clock.clone(),
            presence.clone(),
            security.clone(),
            options,
        );
        let service = Arc::new(Recorder::new(identity.node));
        Node::serve(identity, address, network, clock, presence, security, service).await
    }
}

impl<S: Service> Node<S> {
    /// Serves others with `service`.
    pub(crate) async fn serve(
        identity: Identity,
        address: &str,
        network: Network,
        clock: Arc<HybridClock>,
        presence: Arc<Presence>,
        security: Arc<Security>,
        service: Arc<S>,
    ) -> Node<S> {
        let listener = TcpListener::bind(address).await.expect("a free port");
        let address = listener.local_addr().expect("bound").to_string();
        network.set_local(service.clone());
        let id = identity.node;
        let (known, identity) = watch::channel(Some(identity));
        let (stop, stopped) = oneshot::channel();
        let stopped = Box::pin(async {
            let _ = stopped.await;
        });
        let serving = tokio::spawn(serve(
            listener,
            identity,
            clock,
            presence,
            security.clone(),
            service.clone(),
            stopped,
        ));
        Node { id, address, network, service, security, identity: known, stop, serving }
    }

    /// Sets the addresses of other nodes.
    pub(crate) fn knows<'a>(&self, others: impl IntoIterator<Item = (NodeId, &'a str)>) {
        let addresses = others.into_iter().map(|(node, address)| (node, address.to_owned()));
        self.network.set_addresses(addresses.collect::<BTreeMap<_, _>>());
    }

    /// Waits until there is a connection to `peer`.
    pub(crate) async fn connected_to(&self, peer: NodeId) {
        eventually(|| self.network.health().get(&peer).is_some_and(|health| health.connected)).await;
    }

    /// Stops the node properly.
    pub(crate) async fn stop(self) {
        self.network.stop();
        self.stop.send(()).expect("it serves");
        self.serving.await.expect("no panic");
    }
}

/// Waits for a condition.
pub(crate) async fn eventually(condition: impl Fn() -> bool) {
    let met = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(LONG, met).await.expect("the condition is met in the end");
}

/// A Raft message with a number and a payload.
pub(crate) fn append(index: u64, bytes: usize) -> Message {
    let entry = Entry { index: index + 1, data: vec![1; bytes].into(), ..Entry::default() };
    Message {
        msg_type: MessageType::MsgAppend,
        from: 10,
        to: 20,
        index,
        entries: vec![entry].into(),
        ..Message::default()
    }
}

/// A proxy that forwards nothing after it was cut. Its connections stay open.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    cut: watch::Sender<bool>,
}

impl Proxy {
    pub(crate) async fn start(to: String) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let address = listener.local_addr().expect("bound");
        let cut = watch::Sender::new(false);
        let is_cut = cut.subscribe();
        tokio::spawn(async move {
            while let Ok((mut near, _)) = listener.accept().await {
                let (to, mut is_cut) = (to.clone(), is_cut.clone());
                tokio::spawn(async move {
                    let Ok(mut far) = tokio::net::TcpStream::connect(to).await else { return };
                    let copied = tokio::io::copy_bidirectional(&mut near, &mut far);
                    let was_cut = async { is_cut.wait_for(|cut| *cut).await.is_ok() };
                    tokio::select! {
                        biased;
                        _ = was_cut => {}
                        _ = copied => return,
                    }
                    std::future::pending().await
                });
            }
        });
        Proxy { address, cut }
    }

    pub(crate) fn cut(&self) {
        self.cut.send_replace(true);
    }

    /// Lets new connections pass again.
    pub(crate) fn mend(&self) {
        self.cut.send_replace(false);
    }
}
