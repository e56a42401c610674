//! Makes a working cluster of the stopped survivors of one that has lost its majority for good.
//!
//! 1. [`Survivor::report`] reads what a node has: its copy of the catalog, and how new its copy of each shard is.
//! 2. [`Plan::new`] takes the newest copy of the catalog and of each shard from the reports of all survivors. These copies may be
//!    of different ages, so it makes them agree, and lists what is lost.
//! 3. [`Plan::write`] writes a survivor's part to a new store and a new Raft log. Each shard begins as a new group with one
//!    replica. The running cluster then adds the other replicas, builds missing indexes, and completes open transactions.
//!
//! [`Plan::in_memory`] is step 3 for reading a copy of a directory. `server` and the simulator call this crate.
//!
//! Of a damaged copy, only the damaged blocks are lost (`docs/decisions/060-salvage.md`). A copy that is behind gets the later
//! entries of a surviving witness (`continued`).
//!
//! Invariants: equal reports give equal plans, on any machine. A survivor's own store and Raft log are only read. This crate
//! reads no clock and draws no random number.

// What survivors have, and what is lost.
mod outline;
mod witness_log;
mod report;
mod loss;
mod spare;

// The plan, a pure function of the reports.
mod collection;
mod continued;
mod orphans;
mod plan;

// Reading a survivor, and writing its part of the plan.
mod replayed;
mod catalog_copy;
mod series;
mod shard_copy;
mod survivor;
mod catch_up;
mod write;
mod in_memory;

pub use loss::Loss;
pub use outline::Position;
pub use plan::{Member, Plan, Purpose, ShardPlan};
pub use report::{IdRange, Report, ShardCopy};
pub use spare::SpareCatalog;
pub use survivor::{Findings, Survivor};
pub use witness_log::OpenAt;
