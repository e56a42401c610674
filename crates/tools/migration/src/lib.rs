//! Moves the data of a live MongoDB into PSDB (`docs/decisions/045-migration.md`).
//!
//! The *source's* change stream only names documents. Each is read again and replaces its copy in the *target*, so every step can be
//! repeated. Copying, following and verifying take turns, and never run at the same time. The state is in the target.
//!
//! Invariants: only the holder of the lease writes, and the target refuses other clients' writes to the copies. The holder
//! drops only collections that the state lists. The source's data is never changed.

// What all parts use.
mod error;
mod id;
mod definition;
mod expiry;
mod digest;
mod server;
mod events;

// The two sides.
mod source;
mod target;
mod access;
mod search_indexes;

// What is kept in the target.
mod state;
mod lease;

// The work, and what users run.
mod check;
mod run;
mod ending;
mod commands;

pub use check::Findings;
pub use commands::{Migration, Options, Target};
pub use error::{Error, Result};
pub use state::{Phase, Status};
