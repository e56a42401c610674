//! The certificates that the system trusts, in the places where OpenSSL and the distributions of Linux keep them.
//!
//! Always holds: if a variable names a place, no other place counts.

use std::env::{split_paths, var_os};
use std::path::PathBuf;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

const FILE_VARIABLE: &str = "SSL_CERT_FILE";
const FOLDERS_VARIABLE: &str = "SSL_CERT_DIR";
const FILES: [&str; 8] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
    "/etc/pki/tls/cacert.pem",
    "/opt/etc/ssl/certs/ca-certificates.crt",
    "/etc/ssl/certs/cacert.pem",
];
const FOLDERS: [&str; 3] = ["/etc/ssl/certs", "/etc/pki/tls/certs", "/etc/security/certificates"];

/// The file with all authorities.
pub(crate) fn authorities_file() -> Option<PathBuf> {
    var_os(FILE_VARIABLE)
        .map(PathBuf::from)
        .or_else(|| FILES.iter().map(PathBuf::from).find(|path| path.exists()))
}

/// The certificates in that file and in the system's folders, as far as they can be read.
pub(crate) fn certificates() -> Vec<CertificateDer<'static>> {
    let named = var_os(FOLDERS_VARIABLE).filter(|folders| !folders.is_empty());
    let (file, folders) = match (var_os(FILE_VARIABLE), named) {
        (None, None) => (authorities_file(), FOLDERS.map(PathBuf::from).to_vec()),
        (file, folders) => (file.map(PathBuf::from), folders.iter().flat_map(split_paths).collect()),
    };
    let entries = folders.iter().flat_map(std::fs::read_dir).flatten().flatten();
    let files = entries.map(|entry| entry.path()).filter(|path| path.is_file()).chain(file);
    let mut found = Vec::new();
    for text in files.flat_map(std::fs::read) {
        found.extend(CertificateDer::pem_slice_iter(&text).map_while(Result::ok));
    }
    found.sort_unstable_by(|a, b| a.as_ref().cmp(b.as_ref()));
    found.dedup();
    found
}
