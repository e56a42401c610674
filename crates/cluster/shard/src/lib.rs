//! The shard service: executes operations on the replicas of this node, for its own coordinator and controller and for those of other
//! nodes. The [`client`] takes an operation to the service on the right node.
//!
//! # An example
//!
//! A coordinator has routed `updateOne({email: "a@b.c"}, {$set: {name: "A"}})` to the shard s7, whose primary is on this node.
//!
//! 1. [`ShardService`] checks that this node's replica of s7 leads, and passes the statement to the [`Writer`].
//! 2. The filter has no `_id`, so the writer needs candidates. [`Views`] opens a read view of s7, after the prepared transactions
//!    that may change the result have ended. The [`Executor`] plans the filter, and scans the index on `email`.
//! 3. The writer sends the statement with the key of the document to the owner loop of s7. That checks the filter again, and
//!    proposes a Raft entry. If the document no longer matches, the writer goes back to step 2.
//! 4. Had the update changed `email`, the [`Participant`] would first have asked the [`directory`] which other shards may have the
//!    new key, and then those shards.
//!
//! A find takes step 2 in the [`Reader`], which keeps what does not fit into a batch in a cursor. In a transaction, the participant
//! replaces step 3: it evaluates the statement on the snapshot, and the changes go back to the coordinator until the commit.
//!
//! Each of these types has its own state, and the types that it calls. Always holds: an operation is executed only if this node's
//! replica leads, as far as it knows, if the read allows another replica, or if it has the snapshot of this node's own transaction.
//! A refusal names the leader's node.

// What several jobs use.
pub mod target;
mod disk_space;
mod vouches;
mod pace;
mod other_shards;
pub mod views;
pub mod executor;

// The jobs.
pub mod directory;
pub mod transactions;
pub mod reads;
pub mod writes;
pub mod definitions;
pub mod change_logs;

// The two ends of a request.
mod service;
pub mod client;

pub use executor::Executor;
pub use executor::drive::is_export;
pub use reads::Reader;
pub use service::ShardService;
pub use transactions::Participant;
pub use views::Views;
pub use writes::Writer;
