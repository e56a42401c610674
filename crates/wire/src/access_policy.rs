//! What the operator has decided about tokens, passwords and the audit log.
//!
//! `server` reads it from the node's options. Always holds: no client can change it.

use access::audit_filter::AuditFilter;
use access::oidc::Providers;

/// See the module's comment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AccessPolicy {
    /// The identity providers whose tokens the node accepts.
    pub providers: Providers,
    /// The reads and writes that it audits.
    pub audit_filter: AuditFilter,
    /// Whether it refuses audited commands while it cannot write the audit log.
    pub is_audit_required: bool,
    /// The least number of characters of a new password.
    pub password_length_min: u16,
}
