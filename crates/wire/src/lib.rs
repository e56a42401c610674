//! The MongoDB wire protocol: the server side, and a [`client`] for the command line.
//!
//! `server` creates a [`WireState`] and passes it with a bound socket to [`serve`]. Commands call the router through
//! [`router::Backend`]. Each command has a file in `command`. `listCommands` and `docs/COMPATIBILITY.md` are generated
//! from the same table that requests are checked against. No other crate handles messages of the protocol.

#[cfg(test)]
extern crate self as wire; // The support of the tests in `tests` is used here, too.

pub mod audit;
mod authentication;
mod authorization;
pub mod browser;
mod call;
pub mod client;
mod collection_uuid;
mod command;
pub mod compatibility;
pub mod compression;
mod connection;
mod cursor_sessions;
mod departure;
mod dispatch;
mod facts;
mod fail_point;
mod fields;
mod identity;
mod listener;
pub mod literal;
pub mod message;
pub mod metrics;
mod monitor;
mod operations;
mod password_reset;
mod profiler;
mod query_settings;
mod read_only;
mod read_preference;
mod reply;
mod settings;
mod state;
mod transaction;
mod transfer;
mod usage;
mod write_concern;

pub use facts::{Facts, LogEntry, Machine};
pub use listener::serve;
pub use monitor::history::SAMPLE_INTERVAL;
pub use password_reset::PasswordReset;
pub use state::{ClusterSecret, Settings, WireState};

/// The version of MongoDB that the server reports to clients.
pub(crate) const MONGODB_VERSION: &str = "8.0.16";
/// The same version as numbers.
pub(crate) const MONGODB_VERSION_ARRAY: [i32; 4] = [8, 0, 16, 0];
/// The highest wire version that the server reports to clients.
pub(crate) const WIRE_VERSION_MAX: i32 = 25;
