//! The coordinator: takes a client's command to the shards that it affects, and merges their replies.
//!
//! Each job is a type, which holds only types from the rows above its own:
//!
//! | type | job |
//! |---|---|
//! | [`Transactions`] | snapshots, open transactions, and two-phase commit |
//! | [`Writes`] | routes and retries writes |
//! | [`Statistics`], [`Advisor`], [`CatalogViews`] | describe collections, plans and the catalog |
//! | [`ChangeStreams`] | merges the change logs into streams |
//! | [`Cursors`] | keeps what does not fit into a batch |
//! | [`Reads`] | queries and aggregations |
//! | [`Backups`] | what a backup reads |
//!
//! [`Coordinator`] builds them, and executes the few commands that need several of them (`get_more`, `at_time`).
//!
//! Always holds: a collection is looked up in this node's copy of the catalog. Before the coordinator reports that it does not exist, a
//! linearizable read of the catalog confirms it.

// Ways to ask shards.
mod route;
mod together;
mod locate;
mod batch_size;

mod read_times;
pub mod transactions;
mod writes;
mod statistics;
pub mod advice;
mod catalog_views;
pub mod changes;

mod reads;

mod backup;
mod coordinator;
mod get_more;
mod at_time;

pub use coordinator::Coordinator;
