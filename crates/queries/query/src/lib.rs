//! Operations on one shard: evaluation of its writes, and reads with index selection, scans, filters and sorts.
//!
//! The owner loop of `replica` evaluates writes. `shard` plans and executes reads on a view of the shard's store.
//! Always holds: this crate writes nothing. An evaluation returns keys and values, which its caller replicates and
//! applies.

// A shard's keyspace: its keys and values, and views of it.
pub mod failure;
mod transaction_id;
pub mod encoding;
pub mod place;
mod reader;
pub mod layered;
pub mod placement_key;
pub mod cbor;

// What a shard stores: index entries, events, transactions and its state.
pub mod index;
pub mod change_log;
mod ballot;
pub mod transaction;
pub mod staged;
pub mod state;
pub mod series;
pub mod union;

// Requests.
pub mod demand;
pub mod position;
mod scope;
pub mod ties;
pub mod read;
pub mod shape;
pub mod write;

// Reads.
pub mod tree;
pub mod plan;
pub mod execute;
pub mod explain;

// Writes, and what other shards get of this one.
pub mod evaluate;
pub mod copy;
pub mod directory;

pub use failure::Failure;
