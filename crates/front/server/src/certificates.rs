//! The certificates of this node.
//!
//! The cluster's authority is in the catalog, so every node issues its own certificate, and renews it long before it
//! expires. This module also creates the authority, when a cluster is founded or when all of its nodes support it, and
//! renews one that has a lifetime. Always holds: a node reports that it has a certificate only after it was stored in the
//! data directory.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::{AuthorityRecord, Catalog, TrustChange};
use parking_lot::Mutex;
use router::{AccessBackend, Host, Router};
use rpc::{MemberSecurity, Security};
use storage::{DataDirectory, Identity};
use tls::{Authority, ClientAcceptor, Credential, certificates_to_pem, node_name};
use tokio::signal::unix::{SignalKind, signal};

use crate::security_options::AdmissionFiles;
use crate::system::now_ms;
use crate::{Failure, authorities_file};

/// The interval for checking whether a certificate must be renewed. It is short, because the wall clock may jump.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(2);
/// The age at which a certificate is renewed in any case. One from a clock that was ahead would be used for years.
const USE_MAX: Duration = Duration::from_secs(45 * 86_400);
/// The interval for checking whether the files for clients have changed.
const FILES_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before the next try to change the catalog.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Issues and renews this node's certificate and the cluster's authority.
pub(crate) struct Certificates {
    pub(crate) identity: Identity,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) security: Arc<Security>,
    /// TLS with clients, if there is any.
    pub(crate) clients: Option<Arc<ClientAcceptor>>,
    /// The names in the certificate for clients, if it comes from the cluster's authority.
    pub(crate) client_names: Vec<String>,
    /// The host name or IP address that the node publishes.
    pub(crate) host: String,
    /// The file that gets a public copy of the authorities.
    pub(crate) authorities_file: Option<PathBuf>,
    /// What was last issued.
    pub(crate) issued: Mutex<Option<Issued>>,
    /// When the certificates in the files of the options expire, as they were last read.
    pub(crate) file_expiries: Mutex<Vec<advice::doctor::CertificateExpiry>>,
}

/// A certificate, and the [`catalog::Trust::version`] of its authority.
pub(crate) struct Issued {
    credential: Credential,
    version: u64,
    at: Instant,
}

pub(crate) fn now_s() -> i64 {
    now_ms() / 1000
}

/// The authority in a record of the catalog.
pub(crate) fn authority(record: &AuthorityRecord) -> Authority {
    Authority {
        certificate: record.certificate.bytes.clone(),
        key: record.key.bytes.clone(),
        endorsement: record.endorsement.as_ref().map(|endorsement| endorsement.bytes.clone()),
    }
}

/// The authority that signs, with a new endorsement. One by an earlier release may have wrong dates, or fail strict verification.
pub(crate) fn endorsed(trust: &catalog::Trust, record: &AuthorityRecord) -> tls::Result<Authority> {
    match trust.authorities.as_slice() {
        [.., previous, _] if previous.key != record.key => {
            authority(previous).endorse(authority(record), now_s())
        }
        _ => Ok(authority(record)),
    }
}

fn record(authority: Authority) -> AuthorityRecord {
    let binary = |bytes| bson::Binary { subtype: bson::spec::BinarySubtype::Generic, bytes };
    let Authority { certificate, key, endorsement } = authority;
    AuthorityRecord {
        certificate: binary(certificate),
        key: binary(key),
        endorsement: endorsement.map(binary),
    }
}

fn failure(error: tls::Error) -> Failure {
    Failure::Start(error.to_string())
}

/// Uses the certificate in the data directory, if there is one, for connections with other nodes.
pub(crate) fn load(directory: &DataDirectory, security: &Security) -> Result<(), Failure> {
    let Some((credential, authorities)) = directory.credentials()? else { return Ok(()) };
    let credential = Credential::from_pem(&credential, &credential);
    let authorities = tls::certificates_from_pem(&authorities);
    match credential.and_then(|credential| security.tls().set(&credential, &authorities?)) {
        Ok(()) => security.set_members(MemberSecurity { is_tls_only: true, ..MemberSecurity::default() }),
        // The node issues a new one as soon as it has the catalog.
        Err(error) => tracing::warn!(%error, "the certificate in the data directory cannot be used"),
    }
    Ok(())
}

/// Stores the certificate that this node got when it joined, and uses it.
pub(crate) fn join(
    directory: &DataDirectory,
    security: &Security,
    (credential, authority): &(Credential, Vec<u8>),
) -> Result<(), Failure> {
    install(directory, security, credential, std::slice::from_ref(authority))?;
    security.set_members(MemberSecurity { is_tls_only: true, ..MemberSecurity::default() });
    Ok(())
}

/// Stores a certificate in the data directory, and uses it for new connections with other nodes.
fn install(
    directory: &DataDirectory,
    security: &Security,
    credential: &Credential,
    authorities: &[Vec<u8>],
) -> Result<(), Failure> {
    directory.set_credentials(credential.to_pem().as_bytes(), certificates_to_pem(authorities).as_bytes())?;
    security.tls().set(credential, authorities).map_err(failure)
}

impl Certificates {
    /// Applies what the catalog says: renews the certificate if necessary, and sets who may connect. Only one task calls it at a time.
    pub(crate) fn apply(&self, catalog: &Catalog) -> Result<(), Failure> {
        let trust = catalog.trust();
        if let Some(record) = trust.authority() {
            let is_current = |issued: &Issued| {
                issued.version == trust.version
                    && !issued.credential.is_due(now_s())
                    && issued.at.elapsed() < USE_MAX
            };
            if !self.issued.lock().as_ref().is_some_and(is_current) {
                let authority = endorsed(trust, record).map_err(failure)?;
                let credential = self.issue(&authority, trust).map_err(failure)?;
                let authorities = trust.published().map(|record| record.certificate.bytes.clone());
                let authorities: Vec<Vec<u8>> = authorities.collect();
                install(&self.directory, &self.security, &credential, &authorities)?;
                if let Some(path) = &self.authorities_file {
                    authorities_file::write(path, &certificates_to_pem(&authorities));
                }
                *self.issued.lock() = Some(Issued { credential, version: trust.version, at: Instant::now() });
                tracing::info!("this node has a new certificate");
            }
        }
        let is_leaving = |node| catalog.cluster().leaving.iter().any(|placed| placed.node == node);
        let removed = catalog.nodes().filter(|node| !node.is_member() && !is_leaving(node.id));
        self.security.set_members(MemberSecurity {
            is_tls_only: catalog.is_every_node_certified(),
            removed: removed.map(|node| node.id).collect(),
        });
        Ok(())
    }

    /// When the certificate for other nodes expires, in seconds since 1970.
    pub(crate) fn expiry_s(&self) -> Option<i64> {
        tls::expiry_s(self.issued.lock().as_ref()?.credential.certificates().next()?)
    }

    /// Issues the certificate for other nodes, and the one for clients.
    fn issue(&self, authority: &Authority, trust: &catalog::Trust) -> tls::Result<Credential> {
        if let Some(clients) = self.clients.as_ref().filter(|clients| clients.needs_issued()) {
            let mut credential = authority.credential(self.client_names.clone(), now_s())?;
            // A client may have the list from between the two steps of the last replacement.
            if let [.., previous, current] = trust.authorities.as_slice()
                && previous.key != current.key
                && let Some(endorsement) = &previous.endorsement
            {
                credential.add_endorsement(endorsement.bytes.clone());
            }
            clients.set_issued(credential)?;
        }
        let name = node_name(&self.identity.cluster_id, self.identity.node_id);
        authority.credential(vec![name, self.host.clone()], now_s())
    }

    /// Changes the catalog if the cluster needs an authority, or if this node has a certificate and has not reported it.
    async fn report(&self, router: &Router, catalog: &Catalog) -> base::Result<()> {
        let (trust, cluster) = (catalog.trust(), catalog.cluster());
        let created = match trust.authority() {
            None => Some(Authority::new(&cluster.name, now_s())),
            Some(record) if authority(record).is_due(now_s()) => {
                Some(endorsed(trust, record).and_then(|due| due.renewed(now_s())))
            }
            Some(_) => None,
        };
        if let Some(created) = created {
            let created = created.map_err(|error| base::Error::new(base::Code::INTERNAL_ERROR, error.0))?;
            let authority = record(created);
            return router.change_trust(TrustChange::AddAuthority { seen: trust.version, authority }).await;
        }
        let node = self.identity.node_id;
        let is_known = catalog.node(node).is_none_or(|record| record.certified);
        if !is_known && self.security.tls().has_certificate() {
            return router.change_trust(TrustChange::NodeIsCertified { node }).await;
        }
        Ok(())
    }

    /// Gives a new cluster its authority, before other nodes can join.
    pub(crate) async fn found(&self, router: &Router, host: &Host) -> Result<(), Failure> {
        loop {
            // After this read, this node's copy of the catalog is current.
            let read = router.current_trust().await;
            let catalog = host.catalog_state().filter(|_| read.is_ok());
            let Some(catalog) = catalog else {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            };
            self.apply(&catalog)?;
            let has_others = catalog.nodes().count() > 1;
            if has_others || catalog.is_every_node_certified() {
                return Ok(());
            }
            if let Err(error) = self.report(router, &catalog).await {
                tracing::warn!(%error, "cannot create the cluster's certificate authority yet");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }

    /// Follows the catalog for the whole life of the node.
    pub(crate) async fn keep(self: Arc<Certificates>, router: Arc<Router>, host: Host) {
        loop {
            let Some(replica) = host.catalog() else { return };
            let (applied, catalog) = (replica.applied_index(), replica.state());
            let mut reported = Ok(());
            match self.apply(&catalog) {
                Ok(()) => reported = self.report(&router, &catalog).await,
                Err(Failure::Storage(fault)) => host.fault_latch().set(fault),
                Err(error) => tracing::error!(%error, "this node cannot get a certificate"),
            }
            if reported.is_err() || replica.is_stopped() {
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            let changed = replica.changed(applied, replica.leader());
            // If the time is over, the certificate may be due.
            let _ = tokio::time::timeout(RENEWAL_INTERVAL, changed).await;
        }
    }
}

/// Reads the files for clients again when they change, and when the process gets SIGHUP.
pub(crate) async fn follow_files(clients: Arc<ClientAcceptor>) {
    let mut hangup = match signal(SignalKind::hangup()) {
        Ok(hangup) => Some(hangup),
        Err(error) => {
            tracing::warn!(%error, "cannot handle SIGHUP");
            None
        }
    };
    let mut failed = None;
    loop {
        let requested = async {
            match &mut hangup {
                Some(hangup) => drop(hangup.recv().await),
                None => std::future::pending().await,
            }
        };
        // Either is a reason to look at the files.
        let _ = tokio::time::timeout(FILES_INTERVAL, requested).await;
        let reloading = clients.clone();
        let reloaded = tokio::task::spawn_blocking(move || reloading.reload()).await;
        let Ok(reloaded) = reloaded else { continue };
        if matches!(reloaded, Ok(true)) {
            tracing::info!("new certificates for clients are in use");
        }
        let error = reloaded.err();
        if let Some(error) = error.as_ref().filter(|error| failed.as_ref() != Some(*error)) {
            tracing::error!(%error, "the new certificates for clients cannot be used; the old ones stay in use");
        }
        failed = error;
    }
}

/// Reads the operator's certificates for joining again and again, because the operator renews them.
pub(crate) async fn follow_admission(files: AdmissionFiles, security: Arc<Security>) {
    if let AdmissionFiles::Secret(_) = files {
        return;
    }
    let mut reported = None;
    loop {
        let (files, security) = (files.clone(), security.clone());
        let reload = move || match files.read(now_s())? {
            admission if admission.is_valid() => security.tls().set_admission(admission).map_err(failure),
            _ => Err(Failure::Options("it has expired, or is not valid yet".to_owned())),
        };
        let Ok(reloaded) = tokio::task::spawn_blocking(reload).await else { return };
        let error = reloaded.err().map(|error| error.to_string());
        if let Some(error) = error.as_ref().filter(|_| error != reported) {
            tracing::error!(%error, "the certificate in peer_cert cannot be used: replace it before a node has to join");
        }
        reported = error;
        tokio::time::sleep(FILES_INTERVAL).await;
    }
}
