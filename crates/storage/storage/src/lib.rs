//! The node's data directory: the store of documents and index entries, and the Raft log of all its replicas.
//!
//! Only this crate fsyncs. It offers the crates above it four things: [`Store`] (the state, applied without an fsync of
//! its own), [`View`] (a consistent read view of it), [`RaftLog`] (durable before it is acknowledged) and [`LogWriter`]
//! (group commit: one fsync for the writes of many replicas). Each has an implementation on disk (`lsm`, `raft-engine`)
//! and one in memory that can lose its unsynced tail, tear writes and fail fsyncs on demand.
//!
//! Invariant: every error from this crate is a [`Fault`]. A node that gets one rebuilds what is damaged from other copies, or
//! stops. No data is lost with [`TemporaryFiles`], [`derived`] files and the saved metrics, so their errors stop nothing.

// What the crates above use: faults, and the interfaces of the store and of the Raft log.
pub mod fault;
mod blocking;
pub mod budget;
mod progress;
mod pacer;
mod allocator;
pub mod kv;
mod cursor;
pub mod store;
pub mod misses;
pub mod log;

// Files, their encoding, and the data directory.
pub mod codec;
pub mod encryption;
mod page_cache;
pub mod file_system;
mod memory_file_system;
pub mod files;
mod lost_range;
pub mod directory;
pub mod temporary;
pub mod derived;

// The Raft log on disk.
pub mod engine_log;
pub mod group_commit;

// The store on disk.
mod store_options;
mod lsm;

// The store and the Raft log in memory, with injected faults.
pub mod memory;

pub use allocator::{allocated_bytes, purge, set_purge};
pub use blocking::blocking;
pub use budget::{DiskBudget, DiskReservation, Purpose, Shortage, Volume};
pub use cursor::{Chunk, Cursor, Pair};
pub use directory::{DataDirectory, Identity, SetAside};
pub use encryption::{Keyring, MasterKey};
pub use engine_log::{EngineRaftLog, LogErasure, LogOptions, SalvagedLog};
pub use fault::{Fault, FaultKind, Result};
pub use group_commit::{GroupCommitOptions, GroupCommitStatistics, GroupCommitWriter};
pub use kv::{Direction, KeyRange, KvBatch, KvOp};
pub use log::{LogBatch, LogEntry, LogWriter, RaftLog, ReplicaLogState, ReplicaWrites, WriteDone};
pub use lost_range::LostRange;
pub use lsm::export::{export, import, import_reusing};
pub use lsm::{DiskStore, SalvagedStore, TableErasure, fuzz};
pub use memory::{DiskPart, MemoryDisk, MemoryLogWriter, MemoryRaftLog, MemoryStore};
pub use pacer::{CompactionPacer, PacedCompaction};
pub use progress::Progress;
pub use store::{
    BlockScan, CompactionDone, Compressor, Compressors, ExportedBlock, ImportedBlock, KEY_BYTES_MAX,
    KeyspaceName, LARGE_VALUE_BYTES, Scan, Store, View,
};
pub use store_options::{StoreOptions, StoreStatistics};
pub use temporary::TemporaryFiles;
