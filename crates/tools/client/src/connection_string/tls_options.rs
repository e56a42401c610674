//! The options for TLS in connection strings.
//!
//! An option that says how to use TLS also switches it on.

use tls::{Connector, ConnectorOptions};

use super::flag;

/// The options that were read so far.
#[derive(Default)]
pub(crate) struct TlsOptions {
    enabled: Option<bool>,
    connector: Option<ConnectorOptions>,
    /// The values of `tlsInsecure`, and of the two options for which it stands.
    insecure: Option<bool>,
    allowances: Vec<bool>,
}

impl TlsOptions {
    /// Reads an option. Returns whether it is one for TLS.
    pub(crate) fn set(&mut self, name: &str, value: &str) -> Result<bool, String> {
        let lower = name.to_ascii_lowercase();
        if matches!(lower.as_str(), "tls" | "ssl") {
            let enabled = flag(name, value)?;
            if self.enabled.replace(enabled).is_some_and(|other| other != enabled) {
                return Err("tls and ssl contradict each other".to_owned());
            }
            return Ok(true);
        }
        let mut options = self.connector.clone().unwrap_or_default();
        match lower.as_str() {
            "tlscafile" => options.ca_file = Some(value.into()),
            "tlscertificatekeyfile" => options.certificate_key_file = Some(value.into()),
            "tlsallowinvalidcertificates" => options.allow_invalid_certificates = flag(name, value)?,
            "tlsallowinvalidhostnames" => options.allow_invalid_hostnames = flag(name, value)?,
            "tlsinsecure" => {
                let allowed = *self.insecure.insert(flag(name, value)?);
                (options.allow_invalid_certificates, options.allow_invalid_hostnames) = (allowed, allowed);
            }
            _ => return Ok(false),
        }
        if lower.starts_with("tlsallow") {
            self.allowances.push(flag(name, value)?);
        }
        if self.insecure.is_some_and(|insecure| self.allowances.contains(&!insecure)) {
            return Err(
                "tlsInsecure contradicts tlsAllowInvalidCertificates or tlsAllowInvalidHostnames".to_owned()
            );
        }
        self.connector = Some(options);
        Ok(true)
    }

    /// What performs the handshakes. `None` for connections without TLS.
    pub(crate) fn connector(self, is_default: bool) -> Result<Option<Connector>, String> {
        let options = match (self.enabled.or(is_default.then_some(true)), self.connector) {
            (Some(false), Some(_)) => {
                return Err("tls=false contradicts the other options for TLS".to_owned());
            }
            (Some(false) | None, None) => return Ok(None),
            (_, options) => options.unwrap_or_default(),
        };
        Connector::new(options).map(Some).map_err(|error| error.to_string())
    }
}
