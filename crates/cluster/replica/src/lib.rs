//! The replicas of a node: each is one member of a shard's Raft group.
//!
//! `shard` and `controller` call [`HostOf`] and [`ReplicaHandle`]; below are the engines of `storage`. This crate knows keys and
//! values, not documents. What a command means is up to a [`StateMachine`]: `cluster` has one for shards, and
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
//!    the clients. A client whose node has a voter may get its answer earlier, with a [`Vouch`].
//! 6. [`apply`]: the changes and the applied index go to the store in one atomic batch, without an fsync. After a
//!    restart, the Raft log is replayed from the applied index that the store has durably ([`open`]). Commands wait while the
//!    node's [`backlog`] of unapplied entries is too large.
//! 7. [`host::flush`]: from time to time the store is flushed. Then the owner loop compacts the Raft log up to that point.
//!    Within a budget, it keeps the entries that an absent replica lacks ([`retention`]).
//!
//! A read does not pass through the owner loop. The leader answers it from a view of the store while it holds a
//! lease, and otherwise after a round of heartbeats.
//!
//! A snapshot read gets the state of the shard at a time in the past: [`read_times`], [`ReplicaHandle::read_at`].
//!
//! Readers of change logs learn from [`activity`] up to which time a group has all its entries, without waking it.
//!
//! The replicas of a group exchange messages through a [`transport`]. [`membership`] says which replicas belong to the
//! group. A replica that is new, or too far behind for the Raft log, gets a [`snapshot`], which [`host::install`] puts
//! in place.
//!
//! A [`witness`] is a replica that votes and keeps the Raft log, and has no data.
//!
//! A replica of a shard whose data is wrong is stopped alone ([`damage`]). A [`scrub`] looks for such replicas.
//!
//! Always holds: no write is answered with success before a majority has it durably. After any other
//! [`storage::Fault`] the node answers nothing with success.

// Faults, counters, the pace of background work, and the bugs that a simulation injects.
pub mod batching;
pub mod bugs;
pub mod damage;
mod fault;
mod metrics;
pub mod pace;
pub mod load;

// What a group replicates, and the state machines that give it a meaning.
pub mod entry;
mod membership;
pub mod snapshot;
pub mod overlay;
pub mod machine;
mod catalog_machine;
mod witness;

// A node's surroundings: threads, other nodes, the trace, and the history of its directory.
pub mod spawn;
pub mod transport;
mod space;
pub mod trace;
pub mod history;

// What all replicas of a node share.
mod position;
mod vouch;
mod read_times;
pub mod activity;
mod retention;
mod backlog;
mod host_context;

// One replica: its state, its Raft group, its owner loop, and the handle for its users.
mod shared;
mod inbox;
mod group;
mod apply;
mod owner;
mod handle;
mod open;

// All replicas of a node, running or stopped.
mod clock_bound;
mod host;
pub mod scrub;
pub mod offline;

pub use catalog_machine::CatalogMachine;
pub use fault::FaultLatch;
pub use group::LEASE_MAX;
pub use handle::ReplicaHandle;
pub use host::receiver::SnapshotReceiver;
pub use host::seed::SeedKeyspace;
pub use host::witnesses::WitnessStatus;
pub use host::{HostOf, ReplicaStatus};
pub use host_context::{CompactionPolicy, HostOptions};
pub use machine::{EvaluateContext, Milestone, Milestones, ReadView, StateMachine};
pub use membership::{MemberChange, Membership};
pub use metrics::HostMetrics;
pub use position::Position;
pub use read_times::{LASTING_AGE, Lifetime};
pub use shared::{READ_LEASE_MAX, ReadLease};
pub use spawn::{Spawner, ThreadSpawner};
pub use transport::{NoPeers, Transport, Urgency};
pub use vouch::{EntryId, Vouch};
pub use witness::WitnessLog;

/// Access to the catalog's replica.
pub type CatalogHandle = ReplicaHandle<CatalogMachine>;
