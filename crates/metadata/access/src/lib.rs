//! Access control: who a client is, what it may do, and the audit log.
//!
//! The users and roles are in the catalog (`catalog::access`). `wire` keeps an [`identity::Identity`] and an
//! [`AuthorityCache`] for each connection, and declares what each command needs. This crate knows no connection and no
//! command.
//!
//! Always holds: secrets are never logged, and the server stores only keys by which it can check a password.

#[cfg(test)]
extern crate self as access; // The checks of the fuzz target are used here, too.

// Who a client is.
pub mod credentials;
pub mod passwords;
pub mod oidc;
pub mod conversation;
pub mod certificate;
pub mod restrictions;
pub mod throttle;
pub mod identity;

// What it may do.
mod action;
mod privileges;
mod builtin;
pub mod roles;
mod authority;

// What it has done.
pub mod audit;
pub mod audit_filter;

pub use action::{Action, ActionSet, action, actions};
pub use authority::{Authority, AuthorityCache, user_digest};
pub use builtin::{is_builtin, names as builtin_roles};
pub use privileges::{Privileges, Securable};
