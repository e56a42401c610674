//! A node: configuration, startup, signals, logs, metrics and health checks.
//!
//! `cli` uses it (`psdb start`, `psdb demo`), and so do tests that need a whole server in their process.
//! [`Server::start`] opens the data directory and creates or joins a cluster. Then it opens the engines, the replicas
//! and the router. It accepts clients last, so that everything is ready for them. [`main`] adds a runtime, logs and
//! signal handlers.
//!
//! Invariant: a storage fault stops the node with a message, and nothing is acknowledged after it.

mod address_book;
mod admin;
mod advertise;
mod audit;
mod certificates;
mod cgroup;
mod config;
mod disk;
mod engines;
mod facts;
mod files;
mod founding;
mod locator;
mod logging;
mod migration;
mod node;
mod options;
mod password_reset;
mod peers;
mod place;
mod process;
mod read_only;
mod recover;
mod security_options;
mod startup;
mod stopped;
mod surroundings;
mod system;
mod warnings;

pub use advertise::Advertise;
pub use config::check_config;
pub use logging::LogFormat;
pub use node::Server;
pub use options::{Options, Settings};
pub use password_reset::reset_password;
pub use process::main;
pub use read_only::read_only_main;
pub use recover::Recovery;
pub use recovery::{Member, Plan, ShardPlan};
pub use security_options::{AdmissionFiles, ClientTls, SecurityOptions, SecuritySettings, TlsMode};
pub use system::{OsEntropy, SystemClock};

/// Why a node did not start or had to stop, with a message for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The options or the configuration file are wrong.
    #[error("{0}")]
    Options(String),
    /// The node cannot listen on the address.
    #[error("{0}")]
    Listen(String),
    /// The storage has a fault.
    #[error("storage fault: {0}")]
    Storage(storage::Fault),
    /// The node has abandoned the empty cluster that it had created. Stop it, and start it with [`Settings::claimed_by`].
    #[error("{}", founding::describe(.0))]
    Claimed(Box<rpc::Call>),
    /// A part of the node did not start.
    #[error("{0}")]
    Start(String),
}

impl Failure {
    /// The exit code of the process: 2 for options, 3 for storage, and 1 for all others.
    pub fn exit_code(&self) -> u8 {
        match self {
            Failure::Options(_) => 2,
            Failure::Storage(_) => 3,
            Failure::Listen(_) | Failure::Claimed(_) | Failure::Start(_) => 1,
        }
    }
}

impl From<storage::Fault> for Failure {
    fn from(fault: storage::Fault) -> Failure {
        Failure::Storage(fault)
    }
}
