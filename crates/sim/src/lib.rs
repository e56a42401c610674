//! Simulates a cluster with its clocks, network, disks and scheduler, in one thread and from one seed.
//!
//! It runs the production code of `replica`, `query`, `catalog` and `router` on several nodes, with the storage engines
//! in memory and a network that loses, delays, duplicates and reorders messages. Clients write and read while processes
//! crash, pause and restart, disks fail and are lost, clocks drift and jump, the network is partitioned, and
//! memberships change. Afterwards, checks compare the answers to clients with the contents of all replicas. Another
//! kind of run simulates a cluster with a hundred nodes and thousands of shards that loses a node.
//!
//! Invariant: a seed and a commit replay a run exactly, which the hash of its trace proves. The binary and this crate's
//! tests call it.

mod check;
mod checks_at_end;
mod client;
mod cluster;
mod faults;
mod fence;
mod groups;
mod history;
mod large;
mod ledger;
mod network;
mod node;
mod process;
mod register;
mod repair;
mod request;
mod rpc;
mod run;
mod targeted;
mod world;

pub use large::Size;
pub use run::{Kind, Options, Report, run};
