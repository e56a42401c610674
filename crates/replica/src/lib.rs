//! The replicas of a node: each is one member of a shard's Raft group.
//!
//! The router calls [`HostOf`] and [`ReplicaHandle`]; below are the engines of `storage`. This crate knows keys and
//! values, not documents. What a command means is up to a [`StateMachine`]: the router has one for shards, and
//! [`CatalogMachine`] is the one of the catalog.
//!
//! A write takes this path:
//!
//! 1. [`handle`]: `write` sends the command to the owner loop of the leader's replica, and waits for the answer.
//! 2. [`owner`]: the loop takes all waiting commands. The state machine evaluates each against a view of the store with
//!    the [`overlay`] on top, which has all changes that are proposed and not applied yet.
//! 3. [`entry`]: the changes of all these commands become one Raft entry with a time and a checksum.
//! 4. [`group`]: the entry is proposed to the consensus library. It is sent to the other replicas, and at the same time
//!    written to the Raft log under an fsync that all replicas of the node share.
//! 5. The entry is committed when a majority has it durably. The owner loop then publishes the commit index and answers
//!    the clients.
//! 6. [`apply`]: the changes and the applied index go to the store in one atomic batch, without an fsync. After a
//!    restart, the Raft log is replayed from the applied index that the store has durably ([`open`]).
//! 7. [`flush`]: from time to time the store is flushed. Then the owner loop compacts the Raft log up to that point.
//!
//! A read does not pass through the owner loop. The leader answers it from a view of the store while it holds a
//! [`lease`], and otherwise after a round of heartbeats.
//!
//! A snapshot read gets the state of the shard at a time in the past: [`read_times`], [`read_at`].
//!
//! The replicas of a group exchange messages through a [`transport`]. [`membership`] says which replicas belong to the
//! group. A replica that is new, or too far behind for the Raft log, gets a [`snapshot`], which [`install`] puts in
//! place.
//!
//! A replica of a shard whose data is wrong is stopped alone ([`damage`]). A [`scrub`] looks for such replicas.
//!
//! Always holds: no write is answered with success before a majority has it durably. After any other
//! [`storage::Fault`] the node answers nothing with success.

mod apply;
pub mod bugs;
mod catalog_machine;
mod clock_bound;
pub mod damage;
pub mod entry;
mod fault;
mod flush;
mod group;
mod handle;
pub mod history;
mod host;
mod host_context;
mod install;
mod lease;
mod log_store;
pub mod machine;
mod membership;
mod metrics;
pub mod offline;
mod open;
pub mod overlay;
mod owner;
pub mod pace;
mod query_threads;
mod read_at;
mod read_times;
pub mod scrub;
mod shared;
pub mod snapshot;
pub mod spawn;
pub mod trace;
pub mod transport;

pub use catalog_machine::CatalogMachine;
pub use fault::FaultLatch;
pub use group::LEASE_MAX;
pub use handle::{ReadView, ReplicaHandle};
pub use host::{HostOf, ReplicaStatus};
pub use host_context::{CompactionPolicy, HostOptions};
pub use install::SnapshotReceiver;
pub use machine::{EvaluateContext, StateMachine};
pub use membership::{MemberChange, Membership};
pub use metrics::HostMetrics;
pub use spawn::{Spawner, ThreadSpawner};
pub use transport::{NoPeers, Transport, Urgency};

/// Access to the catalog's replica.
pub type CatalogHandle = ReplicaHandle<CatalogMachine>;
