//! Backups of a running cluster, and restores to any moment that they cover (`docs/decisions/044-backups.md`).
//!
//! A backup is the cluster's change log in *segments*, and a *base* of each collection: its documents in *ranges*, which were read
//! from different snapshots. The log brings them all to one moment. A *generation* has a base of every collection, and the
//! *manifest* lists the generations. `docs/internals/formats/BACKUPS.md` describes the files.
//!
//! This crate is a client. It reaches the cluster, the files and the clock through traits, so that the simulator can run it.
//!
//! Invariants: the manifest names only complete files, and these never change. A restore succeeds only after it has read back
//! what it wrote. A moment is called restorable only after its files were looked for (`docs/decisions/061-backups-are-checked.md`).

// What all parts use.
mod error;
mod names;
mod patience;
mod surroundings;
pub mod storage;

// The files, and what they say.
mod key;
mod file;
mod dates;
mod layouts;
mod placements;
mod record;
mod manifest;
mod damage;
mod periods;
mod files;
mod inventory;
mod notes;
mod repository;
mod locate;

// The cluster as a backup reads it.
pub mod source;
mod remote;

// The documents at a moment.
pub mod replay;

// What users run.
pub mod list;
pub mod verify;
pub mod prune;
pub mod create;
pub mod restore;

pub use error::{Error, Result};
pub use files::Location;
pub use key::Secret;
pub use periods::{Moment, Wanted};
pub use remote::forget;
pub use repository::Repository;
pub use surroundings::{Machine, Surroundings};
