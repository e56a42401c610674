//! The client side of TLS, for connections to any server of the MongoDB protocol, and for HTTPS.
//!
//! Always holds: a new connection uses the files as they are now, so a command that runs for months outlasts a new authority and a
//! renewed certificate. While a file cannot be used, its last contents stay in use.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use arc_swap::ArcSwap;
use rustls::client::WantsClientCert;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};

use crate::credential::{certificates_from_pem, read, trusted};
use crate::nodes::cannot_use;
use crate::provider::provider;
use crate::server_check::{ServerCheck, Trust};
use crate::{Credential, Error, Result, Stream, system};

/// How to connect, as drivers call it in connection strings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectorOptions {
    /// `tlsCAFile`: the authorities to trust. Default: those of the system.
    pub ca_file: Option<PathBuf>,
    /// `tlsCertificateKeyFile`: the certificate of this client and its key, in one file.
    pub certificate_key_file: Option<PathBuf>,
    /// `tlsAllowInvalidCertificates`: accepts any certificate.
    pub allow_invalid_certificates: bool,
    /// `tlsAllowInvalidHostnames`: accepts a certificate for another host.
    pub allow_invalid_hostnames: bool,
}

/// Performs handshakes with servers. Clones share their configuration.
#[derive(Clone)]
pub struct Connector {
    options: ConnectorOptions,
    loaded: Arc<ArcSwap<Loaded>>,
}

/// A configuration, and the files from which it was made.
struct Loaded {
    config: Arc<ClientConfig>,
    files: Vec<(PathBuf, Option<FileVersion>)>,
}

/// Differs after a file was written or replaced.
#[derive(PartialEq)]
struct FileVersion {
    inode: u64,
    bytes: u64,
    changed: (i64, i64),
}

impl fmt::Debug for Connector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.options.fmt(f)
    }
}

impl PartialEq for Connector {
    fn eq(&self, other: &Connector) -> bool {
        self.options == other.options
    }
}

impl Connector {
    /// Reads the files.
    pub fn new(options: ConnectorOptions) -> Result<Connector> {
        let loaded = Arc::new(ArcSwap::from_pointee(Loaded::read(&options)?));
        Ok(Connector { options, loaded })
    }

    /// Performs the handshake with the server at `host`.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(self.current_config()).connect(name, stream).await?;
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }

    fn current_config(&self) -> Arc<ClientConfig> {
        if self.loaded.load().is_outdated()
            && let Ok(loaded) = Loaded::read(&self.options)
        {
            self.loaded.store(Arc::new(loaded));
        }
        self.loaded.load().config.clone()
    }
}

impl Loaded {
    fn read(options: &ConnectorOptions) -> Result<Loaded> {
        let ca_file = (!options.allow_invalid_certificates).then(|| {
            options
                .ca_file
                .clone()
                .or_else(system::authorities_file)
                .ok_or_else(|| no_authorities("tlsCAFile"))
        });
        let ca_file = ca_file.transpose()?;
        // Before the files are read, so that no change is missed.
        let paths = ca_file.iter().chain(&options.certificate_key_file);
        let files = paths.map(|path| (path.clone(), FileVersion::of(path))).collect();
        let trust = ca_file.as_deref().map_or(Ok(Trust::Anyone), read_trust)?;
        let checks_name = !options.allow_invalid_certificates && !options.allow_invalid_hostnames;
        let config = builder(ServerCheck { trust, checks_name })?;
        let config = match &options.certificate_key_file {
            None => config.with_no_client_auth(),
            Some(file) => {
                let Credential { chain, key } = Credential::read(file, file)?;
                config.with_client_auth_cert(chain, key).map_err(cannot_use)?
            }
        };
        Ok(Loaded { config: Arc::new(config), files })
    }

    /// Never if one of the files is a pipe, which can be read only once.
    fn is_outdated(&self) -> bool {
        self.files.iter().all(|(_, version)| version.is_some())
            && self.files.iter().any(|(path, version)| FileVersion::of(path) != *version)
    }
}

impl FileVersion {
    /// `None` unless it is a regular file.
    fn of(path: &Path) -> Option<FileVersion> {
        let facts = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        Some(FileVersion {
            inode: facts.ino(),
            bytes: facts.len(),
            changed: (facts.ctime(), facts.ctime_nsec()),
        })
    }
}

/// The configuration of an HTTPS client that trusts what the system trusts now. Reads files.
pub fn https_config() -> Result<ClientConfig> {
    let (listed, mut roots) = (system::certificates(), RootCertStore::empty());
    roots.add_parsable_certificates(listed.iter().cloned());
    if roots.is_empty() {
        return Err(no_authorities("SSL_CERT_FILE"));
    }
    let trust = Trust::Listed(Arc::new(roots), listed);
    Ok(builder(ServerCheck { trust, checks_name: true })?.with_no_client_auth())
}

fn read_trust(path: &Path) -> Result<Trust> {
    let wrong = |error: Error| Error::new(&path.display().to_string(), error);
    let listed = certificates_from_pem(&read(path)?).map_err(wrong)?;
    Ok(Trust::Listed(Arc::new(trusted(&listed).map_err(wrong)?), listed))
}

fn builder(check: ServerCheck) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>> {
    let builder =
        ClientConfig::builder_with_provider(provider().clone()).with_safe_default_protocol_versions();
    Ok(builder.map_err(cannot_use)?.dangerous().with_custom_certificate_verifier(Arc::new(check)))
}

fn no_authorities(option: &str) -> Error {
    Error(format!("this system has no list of trusted authorities: name one with {option}"))
}
