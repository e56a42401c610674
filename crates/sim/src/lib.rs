//! Simulates a cluster with its clocks, network, disks and scheduler, in one thread and from one seed.
//!
//! It runs the production code of `router` and the crates below it on several nodes, with the storage engines
//! in memory and a network that loses, delays, duplicates and reorders messages. Clients write and read while processes
//! crash, pause and restart, disks fail and are lost, clocks drift and jump, the network is partitioned, and
//! memberships change. Afterwards, checks compare the answers to clients with the contents of all replicas. Another
//! kind of run simulates a cluster with a hundred nodes and thousands of shards that loses a node, and one counts the calls
//! that operations take. A month draws operators' commands and lasting faults.
//!
//! Invariant: a seed and a commit replay a run exactly, which the hash of its trace proves. The binary and this crate's
//! tests call it.

// The settings of a run, and its records.
mod options;
mod hash;
mod costs;
mod counts;
mod history;
mod ledger;

// The simulated nodes, processes and network, and the calls of clients to them.
mod world;
mod rpc;

// What all kinds of runs share: groups, requests, starts, faults and checks.
mod groups;
mod request;
mod boot;
mod faults;
mod phases;
mod register;
mod check;

// The kinds of runs, and the choice between them.
mod groups_run;
mod cluster;
mod month;
mod large;
mod run;

pub use cluster::scenario::{COUNT as SCENARIOS, WITNESS_COUNT as WITNESS_SCENARIOS};
pub use costs::{Cost, CostTable, Pattern};
pub use counts::Counts;
pub use options::{Kind, Options, Size};
pub use run::{Report, run};
