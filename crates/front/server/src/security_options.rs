//! The options for TLS and for joining a cluster, from the command line and from the configuration file.
//!
//! Always holds: on addresses that other machines can reach, clients need TLS unless the operator has given up security
//! in plain words (`insecure`).

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use base::Entropy;
use serde::Deserialize;
use tls::{AcceptorFiles, Admission, ClientAcceptor, Invitation};

use crate::draft::Draft;
use crate::{Failure, OsEntropy};

/// The minimum length of a shared secret, in characters.
const SECRET_CHARS_MIN: usize = 32;

/// Whether clients need TLS.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TlsMode {
    /// Clients must use it.
    Require,
    /// Clients may use it.
    Allow,
}

/// The options for TLS and for joining.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityOptions {
    /// The certificate for clients (PEM), with those that lead to its authority. Default: one that the node gets from the
    /// cluster's authority, if clients on other machines can reach it.
    pub tls_cert: Option<PathBuf>,
    /// The private key of this certificate (PEM). Default: it is in the same file.
    pub tls_key: Option<PathBuf>,
    /// Further host names and IP addresses for the certificate from the cluster's authority, such as that of a load balancer.
    pub tls_names: Vec<String>,
    /// The authorities that sign the certificates of clients (PEM). Default: clients have none.
    pub tls_ca: Option<PathBuf>,
    /// Whether clients need TLS. Default: yes, if there is a certificate.
    pub tls: Option<TlsMode>,
    /// The token with which the node joins its cluster, from `psdb node invite`.
    pub token: Option<String>,
    /// A file with a secret that all nodes of a configuration file share.
    pub cluster_secret_file: Option<PathBuf>,
    /// Instead of a secret: a certificate that shows that this node may join.
    pub peer_cert: Option<PathBuf>,
    /// Its private key. Default: it is in the same file.
    pub peer_key: Option<PathBuf>,
    /// The authority that has signed the certificates of all nodes.
    pub peer_ca: Option<PathBuf>,
}

/// The same after it was checked.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecuritySettings {
    /// TLS with clients. `None` for connections without TLS.
    pub clients: Option<ClientTls>,
    /// The token with which the node joins its cluster.
    pub invitation: Option<Invitation>,
    /// What all nodes of the configuration file have in common.
    pub admission: Option<AdmissionFiles>,
}

/// TLS with clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientTls {
    /// The files.
    pub files: AcceptorFiles,
    /// See [`SecurityOptions::tls_names`].
    pub names: Vec<String>,
    /// Whether connections without TLS are refused.
    pub is_required: bool,
}

/// What shows that a node may join without a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionFiles {
    /// A file with a shared secret.
    Secret(PathBuf),
    /// Certificates.
    Certificate {
        /// The certificate of this node.
        certificate: PathBuf,
        /// Its private key.
        key: PathBuf,
        /// The authority of all nodes.
        authority: PathBuf,
    },
}

impl SecurityOptions {
    /// These options, and those of `file` where they are missing.
    pub(crate) fn or(self, file: SecurityOptions) -> SecurityOptions {
        // A certificate and its key belong together.
        let (tls_cert, tls_key) = match self.tls_cert {
            None => (file.tls_cert, self.tls_key.or(file.tls_key)),
            given => (given, self.tls_key),
        };
        SecurityOptions {
            tls_cert,
            tls_key,
            tls_names: if self.tls_names.is_empty() { file.tls_names } else { self.tls_names },
            tls_ca: self.tls_ca.or(file.tls_ca),
            tls: self.tls.or(file.tls),
            token: self.token.or(file.token),
            cluster_secret_file: self.cluster_secret_file.or(file.cluster_secret_file),
            peer_cert: self.peer_cert.or(file.peer_cert),
            peer_key: self.peer_key.or(file.peer_key),
            peer_ca: self.peer_ca.or(file.peer_ca),
        }
    }

    /// Checks the options. `needs_tls` says whether clients must have TLS, also without an option.
    pub(crate) fn resolve(self, needs_tls: bool) -> Result<SecuritySettings, Failure> {
        let admission = self.admission()?;
        let invitation = self.token.as_deref().map(str::parse::<Invitation>).transpose();
        let invitation = invitation.map_err(|error| Failure::Options(format!("--token: {error}")))?;
        let credential = match (self.tls_cert, self.tls_key) {
            (Some(certificate), key) => Some((certificate.clone(), key.unwrap_or(certificate))),
            (None, None) => None,
            (None, Some(_)) => {
                return Err(Failure::Options(
                    "--tls-key needs --tls-cert, the certificate of the key".to_owned(),
                ));
            }
        };
        let names = self.tls_names;
        check_names(&names, credential.is_some())?;
        let has_options =
            credential.is_some() || !names.is_empty() || self.tls_ca.is_some() || self.tls.is_some();
        let files = AcceptorFiles { credential, authorities: self.tls_ca };
        let is_required = self.tls != Some(TlsMode::Allow);
        if needs_tls && !is_required {
            let message = "--tls allow lets clients on other machines connect without TLS: use it together with --insecure, \
                           or leave it out";
            return Err(Failure::Options(message.to_owned()));
        }
        let clients = (needs_tls || has_options).then_some(ClientTls { files, names, is_required });
        Ok(SecuritySettings { clients, invitation, admission })
    }

    fn admission(&self) -> Result<Option<AdmissionFiles>, Failure> {
        let wrong = |message: &str| Err(Failure::Options(message.to_owned()));
        match (&self.cluster_secret_file, &self.peer_cert, &self.peer_key, &self.peer_ca) {
            (None, None, None, None) => Ok(None),
            (Some(secret), None, None, None) => Ok(Some(AdmissionFiles::Secret(secret.clone()))),
            (None, Some(certificate), key, Some(authority)) => Ok(Some(AdmissionFiles::Certificate {
                certificate: certificate.clone(),
                key: key.as_ref().unwrap_or(certificate).clone(),
                authority: authority.clone(),
            })),
            (Some(_), ..) => wrong("use either 'cluster_secret_file' or 'peer_cert', not both"),
            (None, ..) => wrong("'peer_cert' and 'peer_ca' belong together"),
        }
    }
}

fn check_names(names: &[String], has_own_certificate: bool) -> Result<(), Failure> {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    };
    let is_host = |name: &str| name.parse::<IpAddr>().is_ok() || name.split('.').all(is_label);
    let message = match names.iter().find(|name| !is_host(name)) {
        Some(name) => {
            format!("--tls-names: {name:?} is not a host name or an IP address; leave out the port")
        }
        None if has_own_certificate && !names.is_empty() => {
            "--tls-names cannot add names to the certificate of --tls-cert: use only one of them".to_owned()
        }
        None => return Ok(()),
    };
    Err(Failure::Options(message))
}

impl AdmissionFiles {
    /// Reads the files.
    pub(crate) fn read(&self, now_s: i64) -> Result<Admission, Failure> {
        let wrong = |error: tls::Error| Failure::Options(error.to_string());
        match self {
            AdmissionFiles::Certificate { certificate, key, authority } => {
                Admission::from_files(certificate, key, authority).map_err(wrong)
            }
            AdmissionFiles::Secret(path) => {
                let shown = path.display();
                let secret = std::fs::read_to_string(path).map_err(|error| {
                    Failure::Options(format!("cannot read the secret in {shown}: {error}"))
                })?;
                let secret = secret.trim();
                if secret.chars().count() < SECRET_CHARS_MIN {
                    return Err(Failure::Options(format!(
                        "the secret in {shown} is too short: it needs at least {SECRET_CHARS_MIN} characters, for \
                         example from 'openssl rand -hex 32'"
                    )));
                }
                Admission::from_secret(secret.as_bytes(), now_s).map_err(wrong)
            }
        }
    }
}

/// Writes a new random secret to a file that only its owner can read, unless the file exists. Returns whether it did.
pub fn create_secret(path: &Path) -> Result<bool, Failure> {
    if !path.exists() {
        let secret = [(); 4].map(|()| format!("{:016x}", OsEntropy.next_u64())).concat() + "\n";
        match Draft::write(path, &secret, 0o600).and_then(Draft::create) {
            Ok(()) => return Ok(true),
            // Another process was faster.
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
            Err(error) => return Err(Failure::Options(format!("cannot write {}: {error}", path.display()))),
        }
    }
    AdmissionFiles::Secret(path.to_owned()).read(crate::system::now_ms() / 1000).map(|_| false)
}

impl ClientTls {
    /// Reads the files.
    pub(crate) fn acceptor(&self) -> Result<ClientAcceptor, Failure> {
        ClientAcceptor::new(self.files.clone(), self.is_required)
            .map_err(|error| Failure::Options(error.to_string()))
    }
}
