//! What a node reports of its own setup, for `psdbDoctor`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use advice::doctor::{CertificateExpiry, NodeSetup};
use futures::future::BoxFuture;
use storage::{DataDirectory, Identity, SetAside};

use crate::access_options;
use crate::certificates::Certificates;
use crate::memory::read;
use crate::options::Settings;
use crate::runtime::repeat_blocking;
use crate::security_options::AdmissionFiles;
use crate::system::now_ms;

const FILES_INTERVAL: Duration = Duration::from_secs(2);
/// Containers have host names and machine ids of their own, but share this with their host.
const BOOT_ID_FILE: &str = "/proc/sys/kernel/random/boot_id";

pub(crate) fn describe(settings: &Settings, certificates: &Certificates, has_former_data: bool) -> NodeSetup {
    let mut expiries = vec![CertificateExpiry { option: None, expiry_s: certificates.expiry_s() }];
    if let Some(clients) = certificates.clients.as_ref().filter(|clients| !clients.needs_issued()) {
        expiries
            .push(CertificateExpiry { option: Some("--tls-cert".to_owned()), expiry_s: clients.expiry_s() });
    }
    expiries.extend(certificates.file_expiries.lock().iter().cloned());
    NodeSetup {
        machine: Some(read(BOOT_ID_FILE).trim().to_owned()).filter(|id| !id.is_empty()),
        is_exposed: settings.client_ips().any(|ip| !ip.is_loopback()),
        requires_sign_in: settings.auth,
        access: access_options::describe(&settings.access, settings.audit_log.is_some()),
        requires_tls: settings.security.clients.as_ref().is_some_and(|clients| clients.is_required),
        is_insecure: settings.insecure,
        has_test_commands: settings.test_commands,
        disk_reserve_bytes: i64::try_from(settings.disk_reserve_bytes).unwrap_or(i64::MAX),
        has_former_data,
        wall_ms: now_ms(),
        certificates: expiries,
    }
}

/// Whether `set-aside` may have data of this cluster.
pub(crate) fn has_former_data(directory: &DataDirectory) -> bool {
    let cluster = |identity: Option<&Identity>| identity.map(|own| own.cluster_id.clone());
    let is_own = |aside: &SetAside| {
        aside.identity.is_none() || cluster(aside.identity.as_ref()) == cluster(directory.identity())
    };
    directory.data_set_aside().ok().is_none_or(|all| all.iter().any(is_own))
}

/// Reads the files of certificates that the options name at once. The future goes on with that.
pub(crate) fn watch_expiries(settings: &Settings, certificates: Arc<Certificates>) -> BoxFuture<'static, ()> {
    let security = settings.security.clone();
    repeat_blocking(FILES_INTERVAL, move || {
        let mut expiries = Vec::new();
        let mut add = |option: &str, expiry_s| {
            expiries.push(CertificateExpiry { option: Some(option.to_owned()), expiry_s })
        };
        // A chain needs all of its certificates. A file of authorities may keep retired ones.
        if let Some(path) = security.clients.as_ref().and_then(|clients| clients.files.authorities.as_ref()) {
            add("--tls-ca", expiries_in(path).max());
        }
        if let Some(AdmissionFiles::Certificate { certificate, authority, .. }) = &security.admission {
            add("peer_cert", expiries_in(certificate).min());
            add("peer_ca", expiries_in(authority).max());
        }
        *certificates.file_expiries.lock() = expiries;
    })
}

fn expiries_in(path: &Path) -> impl Iterator<Item = i64> {
    let certificates = std::fs::read(path).ok().and_then(|text| tls::certificates_from_pem(&text).ok());
    certificates.into_iter().flatten().filter_map(|certificate| tls::expiry_s(&certificate))
}
