//! The server's front: accepts the connections of clients, and checks and runs their commands.
//!
//! `server` creates a [`WireState`] and passes it with a bound socket to [`serve`]. Commands call the router through
//! [`router::Backend`]. Each command has a file in `command`. `listCommands` and `docs/reference/COMPATIBILITY.md` are generated
//! from the same table that requests are checked against. The formats of messages are in `protocol`, and access
//! control is in `access`.

#[cfg(test)]
extern crate self as wire; // The support of the tests in `tests` is used here, too.

// What the server knows about itself.
mod version;
mod facts;
pub mod metrics;

// The parts of a request.
mod transfer;
mod fields;
mod read_preference;
mod write_concern;

// What a node keeps about its clients and their commands, and the state that has all of it.
mod clients;
mod address_claim;
mod sightings;
mod refusals;
mod turns;
mod encryption;
mod cursor_sessions;
mod fail_point;
mod summary;
mod history;
mod usage;
mod profiler;
mod settings;
mod replica_set;
mod issuer_keys;
mod access_policy;
mod password_guesses;
mod state;

// One command, and the checks and services that commands share.
mod call;
mod audit;
mod authentication;
mod authorization;
mod audited_command;
mod encrypted_fields;
mod collection_uuid;
mod read_only;
mod removed_node;
mod other_cluster;
mod query_settings;
mod monitor;
mod key_advice;
mod doctor;

// The commands.
mod command;
pub mod compatibility;

// Running a request.
mod operations;
mod acknowledgement;
mod departure;
mod dismissal;
mod author;
mod migration_target;
mod dispatch;

// Where requests come from, and what else `server` calls.
mod connection;
mod listener;
mod planned_stop;
mod early_clients;
pub mod browser;
mod password_reset;
mod startup_parameters;
mod service;

pub use access_policy::{AccessPolicy, SignInPolicy};
pub use address_claim::{AddressClaim, Claim};
pub use doctor::{AccessSetup, CertificateExpiry, NodeSetup};
pub use early_clients::answer_early_clients;
pub use encryption::{KeyRequests, NodeEncryption};
pub use facts::{Effort, Facts, LogEntry, Machine, ProcessRequest};
pub use history::{DiskSpace, SAMPLE_INTERVAL};
pub use issuer_keys::IssuerKeys;
pub use listener::serve;
pub use other_cluster::cluster_key;
pub use password_reset::PasswordReset;
pub use planned_stop::let_clients_leave;
pub use replica_set::{OwnNode, REPLICA_SET_LABEL};
pub use startup_parameters::StartupParameters;
pub use state::{Settings, WireState};
pub use version::MONGODB_VERSION;
