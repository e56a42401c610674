//! The server's front: accepts the connections of clients, and checks and runs their commands.
//!
//! `server` creates a [`WireState`] and passes it with a bound socket to [`serve`]. Commands call the router through
//! [`router::Backend`]. Each command has a file in `command`. `listCommands` and `docs/reference/COMPATIBILITY.md` are generated
//! from the same table that requests are checked against. The formats of messages are in `protocol`, and access
//! control is in `access`. What a node records about its commands is in `monitoring`.

#[cfg(test)]
extern crate self as wire; // The support of the tests in `tests` is used here, too.

mod request;
mod node;
mod call;
mod checks;
mod command;
pub mod compatibility;
mod dispatch;
mod serving;

pub use checks::other_cluster::cluster_key;
pub use node::access_policy::{AccessPolicy, SignInPolicy};
pub use node::address_claim::{AddressClaim, Claim};
pub use node::facts::{Facts, LogEntry, Machine, ProcessRequest};
pub use node::issuer_keys::IssuerKeys;
pub use node::metrics;
pub use node::replica_set::{OwnNode, REPLICA_SET_LABEL};
pub use node::state::{Settings, WireState};
pub use node::version::MONGODB_VERSION;
pub use serving::browser;
pub use serving::early_clients::answer_early_clients;
pub use serving::listener::serve;
pub use serving::password_reset::PasswordReset;
pub use serving::planned_stop::let_clients_leave;
pub use serving::startup_parameters::StartupParameters;
