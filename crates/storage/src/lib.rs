//! The node's data directory: the store of documents and index entries, and the Raft log of all its replicas.
//!
//! Only this crate fsyncs. It offers the crates above it four things: [`Store`] (the state, applied without an fsync of
//! its own), [`View`] (a consistent read view of it), [`RaftLog`] (durable before it is acknowledged) and [`LogWriter`]
//! (group commit: one fsync for the writes of many replicas). Each has a real implementation (`fjall`, `raft-engine`)
//! and one in memory that can lose its unsynced tail, tear writes and fail fsyncs on demand.
//!
//! Invariant: every error from this crate is a [`Fault`], and a node that gets one stops. Only [`TemporaryFiles`] return
//! other errors, because no data is lost with them.

mod codec;
pub mod directory;
pub mod engine_log;
pub mod engine_store;
pub mod fault;
mod files;
pub mod group_commit;
pub mod kv;
pub mod log;
pub mod memory;
pub mod store;
pub mod temporary;

pub use directory::{DataDirectory, Identity};
pub use engine_log::{EngineRaftLog, LogOptions};
pub use engine_store::{FjallStore, StoreOptions, StoreStatistics};
pub use fault::{Fault, FaultKind, Result};
pub use group_commit::{GroupCommitOptions, GroupCommitStatistics, GroupCommitWriter};
pub use kv::{Direction, KeyRange, KvBatch, KvOp};
pub use log::{LogBatch, LogEntry, LogWriter, RaftLog, ReplicaLogState, ReplicaWrites, WriteDone};
pub use memory::{DiskPart, MemoryDisk, MemoryLogWriter, MemoryRaftLog, MemoryStore};
pub use store::{KEY_BYTES_MAX, KeyspaceName, Scan, Store, View};
pub use temporary::TemporaryFiles;
