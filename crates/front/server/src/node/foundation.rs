//! The first step of a start: the data directory, the listeners, and the node's place in a cluster.
//!
//! Invariant: the node answers greetings of other nodes before it looks for its cluster, because they may wait for it.

use std::net::{Ipv6Addr, SocketAddr};
use std::sync::Arc;

use access::audit::AuditLog;
use base::{BootId, Entropy, HybridClock, MemoryBudget};
use rpc::{Presence, Security};
use storage::DataDirectory;
use tls::{ClientAcceptor, NodeTls};
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::info;

use crate::admin::{Admin, ClientPort, NodeView};
use crate::advertise::Published;
use crate::certificates::{self, now_s};
use crate::disk::Disk;
use crate::encryption::Encryption;
use crate::files::FileLimits;
use crate::key_source::open_directory;
use crate::options::Settings;
use crate::peers::PeerService;
use crate::place::{Enrolment, JoiningNode};
use crate::security_options::ClientTls;
use crate::warnings::Warnings;
use crate::{
    Failure, OsEntropy, SystemClock, address_book, audit, authorities_file, founding, headroom, surroundings,
};

/// The connections that may wait to be accepted.
const BACKLOG: u32 = 1_024;

/// The parts of a node that exist before it belongs to a cluster.
pub(super) struct Foundation {
    pub(super) settings: Settings,
    /// The memory for clients.
    pub(super) memory: MemoryBudget,
    pub(super) disk: Disk,
    pub(super) files: FileLimits,
    pub(super) clock: Arc<HybridClock>,
    pub(super) entropy: Arc<dyn Entropy>,
    pub(super) directory: Arc<DataDirectory>,
    pub(super) encryption: Option<Arc<Encryption>>,
    pub(super) clients: Vec<TcpListener>,
    pub(super) address: SocketAddr,
    pub(super) peer_address: SocketAddr,
    pub(super) published: Published,
    /// When the node began to listen for other nodes.
    pub(super) opened: Instant,
    pub(super) view: Arc<NodeView>,
    pub(super) admin: Option<Admin>,
    pub(super) warnings: Arc<Warnings>,
    pub(super) audit_log: Option<AuditLog>,
    pub(super) boot: BootId,
    pub(super) presence: Arc<Presence>,
    pub(super) security: Arc<Security>,
    pub(super) client_tls: Option<Arc<ClientAcceptor>>,
    pub(super) service: Arc<PeerService>,
    pub(super) identified: watch::Sender<Option<rpc::Identity>>,
    pub(super) stop_peers: oneshot::Sender<()>,
    pub(super) serving_peers: JoinHandle<()>,
}

impl Foundation {
    /// Opens the data directory, binds the addresses, and creates or joins a cluster.
    pub(super) async fn prepare(settings: Settings) -> Result<(Foundation, Enrolment), Failure> {
        let entropy: Arc<dyn Entropy> = Arc::new(OsEntropy);
        let audit_log = audit::open(&settings)?;
        let files = FileLimits::claim()?;
        let mut directory = open_directory(&settings.data, settings.key_source.as_ref())?;
        check_purpose(&settings, &directory)?;
        info!(data = %settings.data.display(), cache_bytes = settings.cache_bytes, "opening the data directory");
        settings.authorities_file.as_deref().map(authorities_file::check).transpose()?;
        founding::clear_directory(&settings, &mut directory)?;
        let warnings = Arc::new(Warnings::default());
        surroundings::check_directory(&settings.data, &warnings);
        let clock = Arc::new(HybridClock::new(Arc::new(SystemClock::default())));
        let view = Arc::new(NodeView::new(clock.clone()));
        let clients = bind_for_clients(&settings, settings.listen).await?;
        let address = local_address(&clients)?;
        let mut clients = vec![clients];
        for ip in &settings.also_listen {
            clients.push(bind_for_clients(&settings, SocketAddr::new(*ip, address.port())).await?);
        }
        let peers = bind(settings.peer_listen).await?;
        let opened = Instant::now();
        let peer_address = local_address(&peers)?;
        let others = [settings.join.as_slice(), &settings.others].concat();
        let published = Published::new(settings.advertise.as_ref(), &others, address, peer_address)
            .for_clients_at(settings.advertise_client.as_ref(), address.port());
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
        let newcomer = JoiningNode {
            settings: &settings,
            listen: published.listen.clone(),
            peer: published.peer.clone(),
            entropy: entropy.as_ref(),
            security: &security,
            waiting: &view.waiting,
        };
        super::earlier_release::check_conversion(&directory, &settings, &security).await?;
        let rebuilt = super::rebuild::if_needed(&mut directory, &newcomer).await?;
        let place = match (rebuilt, directory.identity()) {
            (Some(place), _) => place,
            (None, Some(identity)) => {
                directory.check_raft_log()?;
                Enrolment::known(identity.clone())
            }
            (None, None) => {
                let place = tokio::select! {
                    place = newcomer.find_place() => place?,
                    never = wire::answer_early_clients(&clients, client_tls.as_ref(), view.waiting.subscribe()) => match never {},
                };
                view.waiting.send_replace(None);
                if let Some(certificate) = &place.certificate {
                    // Before the identity: a node with an identity must be able to connect to its cluster.
                    certificates::join(&directory, &security, certificate)?;
                }
                address_book::save(&directory, &place.peers)?;
                directory.set_identity(place.identity.clone())?;
                place
            }
        };
        let memory = headroom::budget(settings.request_memory);
        let directory = Arc::new(directory);
        let ground = Foundation {
            encryption: settings.key_source.clone().map(|source| Encryption::new(source, directory.clone())),
            disk: Disk::open(&directory, settings.disk_reserve_bytes)?,
            settings,
            memory,
            files,
            clock,
            boot: BootId(entropy.next_u64()),
            entropy,
            directory,
            clients,
            address,
            peer_address,
            published,
            opened,
            view,
            admin,
            warnings,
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
}

/// Fails if the directory is not meant for this kind of start.
fn check_purpose(settings: &Settings, directory: &DataDirectory) -> Result<(), Failure> {
    let path = settings.data.display();
    if directory.is_initialising()? && !settings.is_initialising {
        return Err(Failure::Start(format!(
            "the init scripts of {path} have not completed. Start it with them again ('psdb mongod --initdb DIR'), or remove it"
        )));
    }
    // It would move to an address that the others cannot reach, and reset their parameters.
    if settings.mongod.is_some() && address_book::load(directory).is_ok_and(|members| members.len() > 1) {
        return Err(Failure::Start(format!(
            "{path} belongs to a cluster of several nodes: use 'psdb start'"
        )));
    }
    Ok(())
}

fn security(settings: &Settings) -> Result<Arc<Security>, Failure> {
    let admission = settings.security.admission.as_ref().map(|files| files.read(now_s())).transpose()?;
    let tls = NodeTls::new(admission, now_s()).map_err(|error| Failure::Start(error.to_string()))?;
    Ok(Arc::new(Security::new(tls)))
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
    TcpListener::bind(address).await.map_err(|error| cannot_listen(address, &error))
}

/// For `mongod`, the address `::` includes IPv4, whatever the default of the system is.
async fn bind_for_clients(settings: &Settings, address: SocketAddr) -> Result<TcpListener, Failure> {
    if settings.mongod.is_none() || address.ip() != Ipv6Addr::UNSPECIFIED {
        return bind(address).await;
    }
    let listener = TcpSocket::new_v6().and_then(|socket| {
        socket2::SockRef::from(&socket).set_only_v6(false)?;
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    });
    listener.map_err(|error| cannot_listen(address, &error))
}

fn cannot_listen(address: SocketAddr, error: &std::io::Error) -> Failure {
    Failure::Listen(format!("cannot listen on {address}: {error}"))
}

fn local_address(listener: &TcpListener) -> Result<SocketAddr, Failure> {
    listener.local_addr().map_err(|error| Failure::Listen(error.to_string()))
}
