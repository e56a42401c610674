//! A node: configuration, startup, signals, logs, metrics and health checks.
//!
//! `cli` uses it (`psdb start`, `psdb demo`), and so do tests that need a whole server in their process.
//! [`Server::start`] opens the data directory and creates or joins a cluster. Then it opens the engines, the replicas
//! and the router. It accepts clients last, so that everything is ready for them. [`main`] adds a runtime, logs and
//! signal handlers.
//!
//! Invariant: a storage fault stops the node with a message, and nothing is acknowledged after it.

// The process and its machine.
mod failure;
mod system;
mod logging;
mod runtime;
mod heartbeat;
mod cgroup;
mod cpu;
mod memory;
mod warnings;
mod headroom;
mod surroundings;
mod own_account;
mod draft;

// Options and the configuration file.
mod size;
mod address;
mod roles;
mod advertise;
mod security_options;
mod identity_providers;
mod access_options;
mod key_command;
mod key_source;
mod first_user;
mod config;
mod options;
mod scripts;

// The data directory and other files.
mod files;
mod disk;
mod engines;
mod encryption;
mod erasure;
mod stopped;
mod audit;
mod secret_files;
mod password_reset;
mod authorities_file;

// The other nodes, and this node's place among them.
mod certificates;
mod address_book;
mod peers;
mod locator;
mod claims;
mod founding;
mod place;

// What operators see of the node.
mod facts;
pub mod command_line;
mod setup;
mod startup;
mod admin;

// The node, and the ways to run it.
mod node;
mod process;
mod initialisation;
mod read_only;
mod recover;

pub use access_options::AccessOptions;
pub use address::address as client_address;
pub use advertise::Advertise;
pub use catalog::Protection;
pub use config::check_config;
pub use failure::Failure;
pub use first_user::{FirstUser, FirstUserOptions};
pub use initialisation::{Initialisation, initialise};
pub use key_source::KeySource;
pub use logging::{LogFormat, has_logged_end};
pub use node::Server;
pub use options::{Options, Settings};
pub use password_reset::reset_password;
pub use process::{check_not_mongodb, directory_holder, main, main_with};
pub use read_only::read_only_main;
pub use recover::Recovery;
pub use recovery::{Member, Plan, ShardPlan};
pub use secret_files::open_secret_warning;
pub use security_options::{
    AdmissionFiles, ClientTls, SecurityOptions, SecuritySettings, TlsMode, create_secret,
};
pub use size::{MIB, parse_size};
pub use system::{OsEntropy, SystemClock};
pub use wire::{MONGODB_VERSION, StartupParameters};
