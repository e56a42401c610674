//! How a client checks the certificate of a server.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, OtherError, RootCertStore, SignatureScheme};

use crate::credential::validity;
use crate::provider::provider;
use crate::{Fingerprint, unsupported};

/// Which authorities may have signed the certificate.
#[derive(Clone, Debug)]
pub(crate) enum Trust {
    /// These.
    Roots(Arc<RootCertStore>),
    /// These, whose certificates follow. A server may also show one of those itself, as OpenSSL allows for a self-signed certificate.
    Listed(Arc<RootCertStore>, Vec<CertificateDer<'static>>),
    /// The one whose certificate has this hash. The server sends it with its own.
    Authority(Fingerprint),
    /// Any.
    Anyone,
}

/// Checks a certificate. Unless anyone is trusted, the server must have the private key of the certificate.
#[derive(Debug)]
pub(crate) struct ServerCheck {
    pub(crate) trust: Trust,
    /// Whether the certificate must be valid for the name of the server.
    pub(crate) checks_name: bool,
}

fn not_invited() -> Error {
    let message = "the token is for another cluster, or the authority of this cluster was replaced since: create another \
                   token with 'psdb node invite'";
    Error::Other(OtherError(Arc::new(crate::Error(message.to_owned()))))
}

/// Says why a certificate fails that drivers accept.
fn explained(error: Error, chain: &[CertificateDer<'_>], authorities: &[CertificateDer<'_>]) -> Error {
    let Some(reason) = unsupported::explain(chain, authorities) else { return error };
    let message = format!("{reason}. {}", unsupported::NO_CHECK);
    Error::Other(OtherError(Arc::new(crate::Error(message))))
}

fn check_dates(certificate: &[u8], now: UnixTime) -> Result<(), CertificateError> {
    let valid = validity(certificate).ok_or(CertificateError::BadEncoding)?;
    match now.as_secs().cast_signed() {
        now_s if now_s < valid.start => Err(CertificateError::NotValidYet),
        now_s if now_s > valid.end => Err(CertificateError::Expired),
        _ => Ok(()),
    }
}

impl ServerCheck {
    fn check(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<(), Error> {
        let signed = |roots: &RootCertStore| {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let algorithms = provider().signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, algorithms)
        };
        match &self.trust {
            Trust::Anyone => {}
            // `webpki` refuses a server's certificate that is marked as an authority, and `openssl req -x509` marks it so.
            Trust::Listed(_, listed) if listed.contains(certificate) => check_dates(certificate, now)?,
            Trust::Roots(roots) | Trust::Listed(roots, _) => signed(roots)?,
            Trust::Authority(fingerprint) => {
                let found = intermediates.iter().find(|sent| Fingerprint::of(sent) == *fingerprint);
                let mut roots = RootCertStore::empty();
                roots.add(found.ok_or_else(not_invited)?.clone())?;
                signed(&roots)?;
            }
        }
        if self.checks_name {
            verify_server_name(&ParsedCertificate::try_from(certificate)?, server_name)?;
        }
        Ok(())
    }

    /// A signature proves nothing if any certificate will do. Without it, keys and versions work that the library lacks.
    fn check_signature(
        &self,
        certificate: &CertificateDer<'_>,
        verify: impl FnOnce(&WebPkiSupportedAlgorithms) -> Result<HandshakeSignatureValid, Error>,
    ) -> Result<HandshakeSignatureValid, Error> {
        match self.trust {
            Trust::Anyone => Ok(HandshakeSignatureValid::assertion()),
            _ => verify(&provider().signature_verification_algorithms)
                .map_err(|error| explained(error, std::slice::from_ref(certificate), &[])),
        }
    }
}

impl ServerCertVerifier for ServerCheck {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let checked = self.check(certificate, intermediates, server_name, now);
        checked.map(|()| ServerCertVerified::assertion()).map_err(|error| {
            let authorities =
                if let Trust::Listed(_, listed) = &self.trust { listed.as_slice() } else { &[] };
            explained(error, &[std::slice::from_ref(certificate), intermediates].concat(), authorities)
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(certificate, |algorithms| {
            verify_tls12_signature(message, certificate, signature, algorithms)
        })
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.check_signature(certificate, |algorithms| {
            verify_tls13_signature(message, certificate, signature, algorithms)
        })
    }

    /// In TLS 1.2, the scheme of P-521 means SHA-512 on any curve, which the library cannot verify. So only an unchecked connection
    /// offers it.
    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = provider().signature_verification_algorithms.supported_schemes();
        schemes.extend(matches!(self.trust, Trust::Anyone).then_some(SignatureScheme::ECDSA_NISTP521_SHA512));
        schemes
    }
}
