//! What a node records about its work: slow operations, the statistics of query shapes and errors, and the history of its metrics.
//!
//! `wire` tells the [`Monitor`] of each command that has ended. To show the whole cluster, a monitor asks those of all nodes (`survey`).
//!
//! Always holds: what a node keeps and what it answers is bounded, and has no secrets.

// What this node records.
pub mod summary;
pub mod usage;
pub mod profiler;
pub mod history;
mod monitor;

// What all nodes have recorded.
pub mod survey;
mod collector;
mod plans;
mod stand_in;
pub mod workload;
mod query_statistics;

pub use monitor::Monitor;
