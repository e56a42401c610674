//! The client side of TLS, for connections to any server of the MongoDB protocol.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, TlsStream};

use crate::credential::read_authorities;
use crate::nodes::cannot_use;
use crate::provider::provider;
use crate::server_check::{ServerCheck, Trust};
use crate::{Credential, Error, Result, Stream};

/// The environment variable that names a file with trusted authorities, as in OpenSSL.
const AUTHORITIES_VARIABLE: &str = "SSL_CERT_FILE";
/// Where systems keep the authorities that they trust.
const SYSTEM_AUTHORITIES: [&str; 5] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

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
    config: Arc<ClientConfig>,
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
        let trust = match (options.allow_invalid_certificates, &options.ca_file) {
            (true, _) => Trust::Anyone,
            (false, Some(file)) => Trust::Roots(Arc::new(read_authorities(file)?)),
            (false, None) => Trust::Roots(Arc::new(read_authorities(&system_authorities()?)?)),
        };
        let checks_name = !options.allow_invalid_certificates && !options.allow_invalid_hostnames;
        let config = ClientConfig::builder_with_provider(provider().clone())
            .with_safe_default_protocol_versions()
            .map_err(cannot_use)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ServerCheck { trust, checks_name }));
        let config = match &options.certificate_key_file {
            None => config.with_no_client_auth(),
            Some(file) => {
                let Credential { chain, key } = Credential::read(file, file)?;
                config.with_client_auth_cert(chain, key).map_err(cannot_use)?
            }
        };
        Ok(Connector { options, config: Arc::new(config) })
    }

    /// Performs the handshake with the server at `host`.
    pub async fn connect(&self, host: &str, stream: TcpStream) -> io::Result<Stream> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let stream = TlsConnector::from(self.config.clone()).connect(name, stream).await?;
        Ok(Stream::Tls(Box::new(TlsStream::Client(stream))))
    }
}

fn system_authorities() -> Result<PathBuf> {
    let named = std::env::var_os(AUTHORITIES_VARIABLE).map(PathBuf::from);
    let known = SYSTEM_AUTHORITIES.iter().map(PathBuf::from).find(|path: &PathBuf| Path::exists(path));
    named.or(known).ok_or_else(|| {
        Error("this system has no list of trusted authorities: name one with tlsCAFile".to_owned())
    })
}
