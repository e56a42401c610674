//! The options for single sign-on, the audit log and passwords, from the command line and from the configuration file.
//!
//! Always holds: a node does not start with an option that could have no effect.

use access::audit_filter::AuditFilter;
use access::oidc::Providers;
use advice::doctor::AccessSetup;
use bson::{Bson, Document};
use serde_json::{Value, json};
use wire::AccessPolicy;

use crate::{Failure, identity_providers};

/// A node's options for authentication and auditing, as the operator gave them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessOptions {
    /// MongoDB's `oidcIdentityProviders`, as JSON. Default: the node accepts no tokens.
    pub oidc_identity_providers: Option<String>,
    /// The rules for the reads and writes that are audited, as JSON. Default: none.
    pub audit_filter: Option<String>,
    /// Whether audited commands are refused if they cannot be recorded. Default: yes.
    pub audit_required: Option<bool>,
    /// The least number of characters of a new password. Default: any.
    pub password_min_length: Option<u16>,
}

impl AccessOptions {
    /// Checks these options, and those of `file` where they are missing.
    pub(crate) fn resolve(&self, file: &AccessOptions, has_audit_log: bool) -> Result<AccessPolicy, Failure> {
        let wrong =
            |option: &'static str| move |mistake: String| Failure::Options(format!("{option}: {mistake}"));
        let listed = self.oidc_identity_providers.as_deref().or(file.oidc_identity_providers.as_deref());
        let filter = self.audit_filter.as_deref().or(file.audit_filter.as_deref());
        let is_required = self.audit_required.or(file.audit_required);
        let policy = AccessPolicy {
            providers: providers(listed.unwrap_or("[]")).map_err(wrong("--oidc-identity-providers"))?,
            audit_filter: AuditFilter::parse(filter.unwrap_or("[]")).map_err(wrong("--audit-filter"))?,
            is_audit_required: is_required.unwrap_or(has_audit_log),
            password_length_min: self.password_min_length.or(file.password_min_length).unwrap_or(0),
        };
        policy.audit_filter.check_against(&policy.providers).map_err(wrong("--audit-filter"))?;
        if !has_audit_log && (policy.is_audit_required || !policy.audit_filter.is_empty()) {
            return Err(Failure::Options("--audit-filter and --audit-required need --audit-log".to_owned()));
        }
        Ok(policy)
    }
}

/// Reads the providers, and checks their addresses.
pub(crate) fn providers(json: &str) -> Result<Providers, String> {
    let providers = Providers::parse(json)?;
    providers
        .all()
        .iter()
        .try_for_each(|provider| identity_providers::discovery_address(&provider.issuer).map(drop))?;
    Ok(providers)
}

fn options(policy: &AccessPolicy) -> [(&'static str, Value); 4] {
    [
        ("--audit-filter", json!(policy.audit_filter)),
        ("--audit-required", json!(policy.is_audit_required)),
        ("--oidc-identity-providers", json!(policy.providers.all())),
        ("--password-min-length", json!(policy.password_length_min)),
    ]
}

/// The options that differ from their defaults, as the command line takes them.
pub(crate) fn in_use(policy: &AccessPolicy, has_audit_log: bool) -> Document {
    let defaults = options(&AccessPolicy { is_audit_required: has_audit_log, ..AccessPolicy::default() });
    let changed = options(policy).into_iter().filter(|option| !defaults.contains(option));
    let shown = changed.map(|(name, mut value)| {
        for entry in value.as_array_mut().into_iter().flatten().filter_map(Value::as_object_mut) {
            entry.retain(|_, field| !field.is_null());
        }
        (name.to_owned(), value.as_bool().map_or_else(|| value.to_string().into(), Bson::Boolean))
    });
    shown.collect()
}

/// What the node reports to `psdbDoctor`.
pub(crate) fn describe(policy: &AccessPolicy, has_audit_log: bool) -> AccessSetup {
    let digests = options(policy)
        .map(|(name, value)| (name.to_owned(), identity_providers::digest(&value.to_string())));
    AccessSetup {
        has_audit_log,
        password_length_min: policy.password_length_min.into(),
        digests: digests.into(),
    }
}
