//! A certificate with its private key, and certificates as text (PEM, RFC 7468).

use std::fmt;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustls::RootCertStore;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::provider::provider;
use crate::{Error, Result, unsupported};

/// For how long a new certificate is valid. Nodes renew theirs when half of that is left.
pub(crate) const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(90 * 86_400);

/// A certificate with its private key.
pub struct Credential {
    /// The certificate, followed by those that lead to its authority.
    pub(crate) chain: Vec<CertificateDer<'static>>,
    pub(crate) key: PrivateKeyDer<'static>,
}

/// Never shows the key.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credential").field("certificates", &self.chain.len()).finish_non_exhaustive()
    }
}

impl Clone for Credential {
    fn clone(&self) -> Credential {
        Credential { chain: self.chain.clone(), key: self.key.clone_key() }
    }
}

impl Credential {
    /// A certificate that an authority has issued for the public key of `key` (PKCS #8).
    pub fn new(chain: Vec<Vec<u8>>, key: Vec<u8>) -> Result<Credential> {
        let key =
            PrivateKeyDer::try_from(key).map_err(|error| Error::new("the private key is invalid", error))?;
        let credential = Credential { chain: chain.into_iter().map(CertificateDer::from).collect(), key };
        credential.certified_key()?;
        Ok(credential)
    }

    /// Reads a certificate and its key from PEM files, which may be the same file.
    pub fn read(certificate: &Path, key: &Path) -> Result<Credential> {
        let place = |error: Error| Error::new(&certificate.display().to_string(), error);
        Credential::from_pem(&read(certificate)?, &read(key)?).map_err(place)
    }

    /// Reads a certificate and its key from PEM texts, which may be the same.
    pub fn from_pem(certificates: &[u8], key: &[u8]) -> Result<Credential> {
        let key = PrivateKeyDer::from_pem_slice(key)
            .map_err(|error| Error::new("there is no private key without a password", pem_error(&error)))?;
        let credential = Credential { chain: certificates_from_pem(certificates)?, key };
        credential.certified_key()?;
        Ok(credential)
    }

    /// Continues the chain of an endorsed authority with the endorsement of its predecessor. The authority's own certificate stays last.
    pub fn add_endorsement(&mut self, endorsement: Vec<u8>) {
        self.chain.insert(self.chain.len() - 1, endorsement.into());
    }

    /// The certificates and the key as one PEM text.
    pub fn to_pem(&self) -> String {
        let (label, key) = match &self.key {
            PrivateKeyDer::Pkcs1(key) => ("RSA PRIVATE KEY", key.secret_pkcs1_der()),
            PrivateKeyDer::Sec1(key) => ("EC PRIVATE KEY", key.secret_sec1_der()),
            other => ("PRIVATE KEY", other.secret_der()),
        };
        certificates_to_pem(&self.chain) + &pem_block(label, key)
    }

    /// The certificate, followed by those that lead to its authority.
    pub fn certificates(&self) -> impl Iterator<Item = &[u8]> {
        self.chain.iter().map(AsRef::as_ref)
    }

    /// Whether half of the certificate's lifetime is over, so that a new one should be issued.
    pub fn is_due(&self, now_s: i64) -> bool {
        let half_s = CERTIFICATE_LIFETIME.as_secs().cast_signed() / 2;
        self.validity().is_none_or(|valid| !(valid.start..valid.end - half_s).contains(&now_s))
    }

    pub(crate) fn validity(&self) -> Option<Range<i64>> {
        validity(self.chain.first()?)
    }

    /// The host names in its own certificate.
    pub fn names(&self) -> Vec<String> {
        let parsed = self.chain.first().and_then(|own| x509_parser::parse_x509_certificate(own).ok());
        let extension = parsed.as_ref().and_then(|(_, own)| own.subject_alternative_name().ok().flatten());
        let names = extension.iter().flat_map(|extension| &extension.value.general_names);
        Vec::from_iter(names.filter_map(|name| match name {
            x509_parser::extensions::GeneralName::DNSName(name) => Some(name.to_string()),
            _ => None,
        }))
    }

    pub(crate) fn certified_key(&self) -> Result<Arc<CertifiedKey>> {
        if self.chain.is_empty() {
            return Err(Error("there is no certificate".to_owned()));
        }
        CertifiedKey::from_der(self.chain.clone(), self.key.clone_key(), provider()).map(Arc::new).map_err(
            |error| match unsupported::explain(&self.chain, &[]) {
                Some(reason) => Error(reason),
                None => Error::new("the certificate and the private key cannot be used", error),
            },
        )
    }
}

/// The lifetime of a certificate, in seconds since 1970.
pub(crate) fn validity(certificate: &[u8]) -> Option<Range<i64>> {
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let validity = parsed.validity();
    Some(validity.not_before.timestamp()..validity.not_after.timestamp())
}

/// When a certificate expires, in seconds since 1970.
pub fn expiry_s(certificate: &[u8]) -> Option<i64> {
    validity(certificate).map(|valid| valid.end)
}

/// Certificates as PEM text.
pub fn certificates_to_pem(certificates: &[impl AsRef<[u8]>]) -> String {
    certificates.iter().map(|der| pem_block("CERTIFICATE", der.as_ref())).collect()
}

fn pem_block(label: &str, content: &[u8]) -> String {
    let config = pem::EncodeConfig::new().set_line_ending(pem::LineEnding::LF);
    pem::encode_config(&pem::Pem::new(label, content), config)
}

/// The certificates in a PEM text, at least one.
pub fn certificates_from_pem(text: &[u8]) -> Result<Vec<CertificateDer<'static>>> {
    let found: std::result::Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let found = found.map_err(|error| Error::new("a certificate is damaged", pem_error(&error)))?;
    match found.is_empty() {
        true => Err(Error("there is no certificate".to_owned())),
        false => Ok(found),
    }
}

/// The authorities in a PEM file, at least one.
pub(crate) fn read_authorities(path: &Path) -> Result<RootCertStore> {
    let wrong = |error: Error| Error::new(&path.display().to_string(), error);
    let listed = certificates_from_pem(&read(path)?).map_err(wrong)?;
    match unsupported::explain_authorities(&listed) {
        Some(reason) => Err(wrong(Error(reason))),
        None => trusted(&listed).map_err(wrong),
    }
}

/// The authorities that are trusted.
pub(crate) fn trusted(certificates: &[CertificateDer<'static>]) -> Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates {
        let added = roots.add(certificate.clone());
        added.map_err(|error| Error::new("the certificate of an authority is invalid", error))?;
    }
    Ok(roots)
}

fn pem_error(error: &rustls::pki_types::pem::Error) -> String {
    match error {
        rustls::pki_types::pem::Error::NoItemsFound => "the file has none".to_owned(),
        other => other.to_string(),
    }
}

pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    std::fs::read(path).map_err(|error| Error::new(&format!("cannot read {}", path.display()), error))
}
