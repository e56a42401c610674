//! What the operator has decided about signing in, tokens, passwords and the audit log.
//!
//! `server` reads it from the node's options. Always holds: no client can change it.

use access::audit_filter::AuditFilter;
use access::oidc::Providers;
use base::{Code, Error, Result};
use protocol::sasl::{OIDC, X509};
use protocol::scram::Mechanism;

/// A node's rules for authentication and auditing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessPolicy {
    /// The identity providers whose tokens the node accepts.
    pub providers: Providers,
    /// The reads and writes that it audits.
    pub audit_filter: AuditFilter,
    /// Whether it refuses the audited commands that it cannot record.
    pub is_audit_required: bool,
    /// The least number of characters of a new password.
    pub password_length_min: u16,
}

/// The ways in which clients get access. By default, all are open.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignInPolicy {
    pub(crate) mechanisms: Vec<&'static str>,
    /// Whether a client on this machine may create the first user without signing in.
    pub has_localhost_exception: bool,
}

fn all_mechanisms() -> impl Iterator<Item = &'static str> {
    [OIDC, X509].into_iter().chain(Mechanism::ALL.map(Mechanism::name))
}

impl Default for SignInPolicy {
    fn default() -> SignInPolicy {
        SignInPolicy { mechanisms: all_mechanisms().collect(), has_localhost_exception: true }
    }
}

impl SignInPolicy {
    /// Enables only these mechanisms, whose names are separated by commas.
    pub(crate) fn enable_only(&mut self, names: &str) -> Result<()> {
        let known = |name: &str| {
            all_mechanisms().find(|known| *known == name).ok_or_else(|| {
                let all = Vec::from_iter(all_mechanisms()).join(", ");
                Error::bad_value(format!("PSDB has no mechanism '{name}'. It has {all}"))
            })
        };
        self.mechanisms = names.split(',').map(str::trim).map(known).collect::<Result<_>>()?;
        Ok(())
    }

    pub(crate) fn is_enabled(&self, mechanism: &str) -> bool {
        self.mechanisms.contains(&mechanism)
    }

    /// Fails with `MechanismUnavailable` (334) unless the mechanism is enabled.
    pub(crate) fn check(&self, mechanism: &str) -> Result<()> {
        if self.is_enabled(mechanism) {
            return Ok(());
        }
        let message = format!("Received authentication for mechanism {mechanism} which is not enabled");
        Err(Error::new(Code::MECHANISM_UNAVAILABLE, message))
    }
}
