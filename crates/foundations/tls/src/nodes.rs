//! Connections between nodes: who presents which certificate, and who trusts whom.
//!
//! A node of a cluster has a certificate of the cluster's authority, and only trusts such certificates. A node that is
//! joining has none yet. It recognises the cluster by its invitation, or by an [`Admission`].

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use std::{fmt, io};

use arc_swap::ArcSwap;
use base::NodeId;
use rustls::client::{Resumption, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{
    Acceptor, ClientHello, NoServerSessionStorage, ParsedCertificate, ResolvesServerCert,
    WebPkiClientVerifier,
};
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{LazyConfigAcceptor, TlsAcceptor, TlsConnector, TlsStream};

use crate::credential::{read_authorities, trusted};
use crate::node_check::NodeCheck;
use crate::provider::provider;
use crate::server_check::{ServerCheck, Trust};
use crate::{Authority, Credential, Error, Fingerprint, Result, Stream};

/// The most that a connection to another node encrypts for one system call. The library's 64 KiB would divide each large frame of HTTP/2.
const UNSENT_BYTES_MAX: usize = 160 << 10;

/// The server name by which a joining node asks for the certificate of the [`Admission`].
const ADMISSION_NAME: &str = "admission.psdb.internal";
/// The server name that other joining nodes ask for. Any node may have it.
const ANY_NAME: &str = "node.psdb.internal";
/// The protocol on connections between nodes: HTTP/2.
const PROTOCOL: &[u8] = b"h2";

/// The name in the certificate of a node.
pub fn node_name(cluster_id: &str, node: NodeId) -> String {
    format!("{node}.{cluster_id}.psdb.internal")
}

/// The cluster and the node in a [`node_name`]. `None` for other names.
fn parse_node_name(name: &str) -> Option<(&str, NodeId)> {
    let (node, cluster_id) = name.strip_suffix(".psdb.internal")?.split_once('.')?;
    Some((cluster_id, NodeId(node.strip_prefix('n')?.parse().ok()?)))
}

/// Whether a certificate contains a name.
pub fn is_valid_for(certificate: &[u8], name: &str) -> bool {
    let certificate = CertificateDer::from(certificate);
    let (Ok(parsed), Ok(name)) = (ParsedCertificate::try_from(&certificate), ServerName::try_from(name))
    else {
        return false;
    };
    verify_server_name(&parsed, &name).is_ok()
}

/// What shows that a node may join, without an invitation: a certificate that the operator has installed on all nodes of
/// a configuration file, or a secret that they share. Once a node has joined, it uses certificates of the cluster's own
/// authority.
#[derive(Clone)]
pub struct Admission {
    credential: Credential,
    trusted: Arc<RootCertStore>,
    check: Arc<dyn ClientCertVerifier>,
}

impl fmt::Debug for Admission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Admission")
    }
}

impl Admission {
    /// Everybody who knows the secret may join.
    pub fn from_secret(secret: &[u8], now_s: i64) -> Result<Admission> {
        let authority = Authority::from_secret(secret, now_s)?;
        let trusted = trusted(&[CertificateDer::from(authority.certificate.clone())])?;
        Admission::new(authority.lasting_credential(vec![ADMISSION_NAME.to_owned()])?, trusted)
    }

    /// Everybody with a certificate that an authority in the file `authority` has signed may join.
    pub fn from_files(certificate: &Path, key: &Path, authority: &Path) -> Result<Admission> {
        Admission::new(Credential::read(certificate, key)?, read_authorities(authority)?)
    }

    fn new(credential: Credential, trusted: RootCertStore) -> Result<Admission> {
        let trusted = Arc::new(trusted);
        let check = client_check(trusted.clone())?;
        let admission = Admission { credential, trusted, check };
        // A member must start with a certificate that has expired, or seems so. It is only needed for joining.
        let valid = admission.credential.validity().unwrap_or_default();
        let at = |seconds: i64| UnixTime::since_unix_epoch(Duration::from_secs(seconds.unsigned_abs()));
        match [UnixTime::now(), at(valid.start), at(valid.end)]
            .into_iter()
            .any(|time| admission.admits(&admission.credential.chain, time))
        {
            true => Ok(admission),
            false => {
                Err(Error("the certificate of this node is not signed by the authority for nodes".to_owned()))
            }
        }
    }

    /// Whether other nodes accept this node's certificate now.
    pub fn is_valid(&self) -> bool {
        self.admits(&self.credential.chain, UnixTime::now())
    }

    fn admits(&self, certificates: &[CertificateDer<'static>], time: UnixTime) -> bool {
        let Some((certificate, intermediates)) = certificates.split_first() else { return false };
        self.check.verify_client_cert(certificate, intermediates, time).is_ok()
    }
}

/// Who must be at the other end of a new connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expected {
    /// The node with this [`node_name`].
    Node(String),
    /// A node of the cluster whose authority has this certificate.
    Authority(Fingerprint),
    /// A node with the same [`Admission`].
    Admitted,
    /// Anyone.
    Anyone,
}

/// The other end of an accepted connection.
#[derive(Clone, Debug, Default)]
pub struct Peer {
    /// Its certificates, its own first. Empty if it has sent none.
    certificates: Arc<Vec<CertificateDer<'static>>>,
}

impl Peer {
    /// Whether it has a certificate that this node trusts.
    pub fn has_certificate(&self) -> bool {
        !self.certificates.is_empty()
    }

    /// Whether its certificate contains this name.
    pub fn is_called(&self, name: &str) -> bool {
        self.certificates.first().is_some_and(|certificate| is_valid_for(certificate, name))
    }
}

/// The certificate of a node, and the certificates that it trusts. Both can be replaced at any time.
pub struct NodeTls {
    /// What the acceptor has besides the admission. Locked while the state is replaced.
    own: Mutex<(Credential, RootCertStore)>,
    state: ArcSwap<State>,
}

struct State {
    admission: Option<Admission>,
    acceptor: TlsAcceptor,
    /// `None` until the node has a certificate.
    client: Option<Arc<ClientConfig>>,
}

impl fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeTls").field("has_certificate", &self.has_certificate()).finish_non_exhaustive()
    }
}

impl NodeTls {
    /// A node without a certificate.
    pub fn new(admission: Option<Admission>, now_s: i64) -> Result<NodeTls> {
        // For the time in which the node belongs to no cluster.
        let temporary = Authority::new("new node", now_s)?.credential(vec![ANY_NAME.to_owned()], now_s)?;
        let acceptor = acceptor(&temporary, RootCertStore::empty(), admission.as_ref())?;
        Ok(NodeTls {
            own: Mutex::new((temporary, RootCertStore::empty())),
            state: ArcSwap::from_pointee(State { admission, acceptor, client: None }),
        })
    }

    /// Sets the certificate of the node, and the authorities of the cluster, for new connections.
    pub fn set(&self, credential: &Credential, authorities: &[impl AsRef<[u8]>]) -> Result<()> {
        let owned = |der: &_| CertificateDer::from(AsRef::<[u8]>::as_ref(der).to_vec());
        let authorities: Vec<_> = authorities.iter().map(owned).collect();
        let roots = trusted(&authorities)?;
        let trust = Trust::Roots(Arc::new(roots.clone()));
        let client = client_config(ServerCheck { trust, checks_name: true }, Some(credential))?;
        let mut own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        let admission = self.state.load().admission.clone();
        let acceptor = acceptor(credential, roots.clone(), admission.as_ref())?;
        self.state.store(Arc::new(State { admission, acceptor, client: Some(Arc::new(client)) }));
        *own = (credential.clone(), roots);
        Ok(())
    }

    /// Replaces the admission, for new connections.
    pub fn set_admission(&self, admission: Admission) -> Result<()> {
        let own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        let (acceptor, client) =
            (acceptor(&own.0, own.1.clone(), Some(&admission))?, self.state.load().client.clone());
        self.state.store(Arc::new(State { admission: Some(admission), acceptor, client }));
        Ok(())
    }

    /// Whether the node has a certificate.
    pub fn has_certificate(&self) -> bool {
        self.state.load().client.is_some()
    }

    /// Whether the operator has given this node something that lets it join without an invitation.
    pub fn has_admission(&self) -> bool {
        self.state.load().admission.is_some()
    }

    /// Whether a node may join without an invitation, because of its certificate.
    pub fn admits(&self, peer: &Peer) -> bool {
        self.state
            .load()
            .admission
            .as_ref()
            .is_some_and(|admission| admission.admits(&peer.certificates, UnixTime::now()))
    }

    /// Performs the handshake of a connection to another node.
    pub async fn connect(&self, stream: TcpStream, expected: &Expected) -> io::Result<Stream> {
        Ok(Stream::Tls(Box::new(self.connect_over(stream, expected).await?)))
    }

    /// The same over any stream of bytes, such as one that another node relays.
    pub async fn connect_over<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
        expected: &Expected,
    ) -> io::Result<TlsStream<S>> {
        let (config, name) = self.client(expected).map_err(io::Error::other)?;
        let name = ServerName::try_from(name).map_err(io::Error::other)?;
        let mut stream = TlsConnector::from(config).connect(name, stream).await?;
        stream.get_mut().1.set_buffer_limit(Some(UNSENT_BYTES_MAX));
        Ok(TlsStream::Client(stream))
    }

    fn client(&self, expected: &Expected) -> Result<(Arc<ClientConfig>, String)> {
        let joining = |trust, credential| {
            client_config(ServerCheck { trust, checks_name: false }, credential).map(Arc::new)
        };
        match expected {
            Expected::Node(name) => {
                let config = self.state.load().client.clone();
                let missing = || Error("this node has no certificate yet".to_owned());
                Ok((config.ok_or_else(missing)?, name.clone()))
            }
            Expected::Authority(fingerprint) => {
                Ok((joining(Trust::Authority(*fingerprint), None)?, ANY_NAME.to_owned()))
            }
            Expected::Admitted => {
                let missing = || Error("this node has neither a shared secret nor a certificate".to_owned());
                let admission = self.state.load().admission.clone().ok_or_else(missing)?;
                let trust = Trust::Roots(admission.trusted.clone());
                Ok((joining(trust, Some(&admission.credential))?, ADMISSION_NAME.to_owned()))
            }
            Expected::Anyone => Ok((joining(Trust::Anyone, None)?, ANY_NAME.to_owned())),
        }
    }

    /// Performs the handshake of a connection from another node. Fails if it sends a certificate that this node does not
    /// trust.
    pub async fn accept(&self, stream: TcpStream) -> io::Result<(Stream, Peer)> {
        self.accept_noting(stream, |_, _| {}).await
    }

    /// Like [`NodeTls::accept`], and tells `expects` which node of which cluster the caller asks for. A caller says this
    /// first and without proof, so it is known even if the handshake fails.
    pub async fn accept_noting(
        &self,
        stream: TcpStream,
        expects: impl FnOnce(&str, NodeId),
    ) -> io::Result<(Stream, Peer)> {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        if let Some((cluster_id, node)) = begun.client_hello().server_name().and_then(parse_node_name) {
            expects(cluster_id, node);
        }
        let config = self.state.load().acceptor.config().clone();
        let stream = begun.into_stream(config).await?;
        let certificates = stream.get_ref().1.peer_certificates();
        let certificates = certificates.unwrap_or_default().iter().cloned().map(CertificateDer::into_owned);
        let peer = Peer { certificates: Arc::new(certificates.collect()) };
        Ok((Stream::Tls(Box::new(TlsStream::Server(stream))), peer))
    }
}

/// Chooses the certificate of a node by the server name that the other node asks for.
#[derive(Debug)]
struct NodeCertificates {
    node: Arc<CertifiedKey>,
    admission: Option<Arc<CertifiedKey>>,
}

impl ResolvesServerCert for NodeCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let admission = self.admission.as_ref().filter(|_| hello.server_name() == Some(ADMISSION_NAME));
        Some(admission.unwrap_or(&self.node).clone())
    }
}

fn acceptor(
    credential: &Credential,
    mut trusted: RootCertStore,
    admission: Option<&Admission>,
) -> Result<TlsAcceptor> {
    let certificates = NodeCertificates {
        node: credential.certified_key()?,
        admission: admission.map(|admission| admission.credential.certified_key()).transpose()?,
    };
    trusted.extend(admission.iter().flat_map(|admission| admission.trusted.roots.iter().cloned()));
    let config = ServerConfig::builder_with_provider(provider().clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(cannot_use)?;
    let config = match trusted.is_empty() {
        true => config.with_no_client_auth(),
        false => {
            config.with_client_cert_verifier(Arc::new(NodeCheck(optional_client_check(Arc::new(trusted))?)))
        }
    };
    let mut config = config.with_cert_resolver(Arc::new(certificates));
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    // A resumed session would skip the check of the certificate.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(TlsAcceptor::from(Arc::new(config)))
}

fn client_config(check: ServerCheck, credential: Option<&Credential>) -> Result<ClientConfig> {
    let config = ClientConfig::builder_with_provider(provider().clone())
        .with_protocol_versions(&[&TLS13])
        .map_err(cannot_use)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(NodeCheck(check)));
    let mut config = match credential {
        Some(credential) => config
            .with_client_auth_cert(credential.chain.clone(), credential.key.clone_key())
            .map_err(cannot_use)?,
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    config.resumption = Resumption::disabled();
    Ok(config)
}

fn client_check(trusted: Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>> {
    WebPkiClientVerifier::builder_with_provider(trusted, provider().clone()).build().map_err(cannot_use)
}

/// Checks the certificate of a client if it sends one.
pub(crate) fn optional_client_check(trusted: Arc<RootCertStore>) -> Result<Arc<dyn ClientCertVerifier>> {
    let check = WebPkiClientVerifier::builder_with_provider(trusted, provider().clone());
    check.allow_unauthenticated().build().map_err(cannot_use)
}

pub(crate) fn cannot_use(error: impl fmt::Display) -> Error {
    Error::new("the certificates cannot be used for TLS", error)
}
