//! The key directory: which shards may have a key of a unique index (`docs/decisions/069-key-directory.md`).
//!
//! The *directory shard* of a key is the shard whose range contains the key's hash. Its leader keeps a *table* for each index in memory, from hashes
//! to *locations*. A table is a superset of the truth, and the shards' own indexes decide.
//!
//! 1. A writer reserves its new keys, and then registers them at their directory shards. In the same step it learns whom to ask for them.
//! 2. A reader looks its keys up, and asks only their locations (`lookup`).
//! 3. A directory shard without a complete table answers "any shard" (`answer`). Its node copies the table of the previous leader or of a
//!    reshard's source (`handover`), or else builds one from the shards' indexes (`build`, `commands`).
//! 4. The first attempt at a write by a key needs no probes (`first_ballots`).
//!
//! Always holds: a complete table names every shard that has had a key since the table was completed, or can commit it without
//! registering again. A directory shard answers only under its lease, from tables of its current term.

mod quota;
mod entries;
mod table;
mod first_ballots;
mod pages;
mod partition;
mod lookup;
mod handover;
mod build;
mod answer;
mod commands;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use base::{CollectionId, IndexId, ShardId};
use parking_lot::Mutex;

use self::partition::Partition;
use crate::views::Views;

pub use self::lookup::Locations;
use self::quota::Quota;
use crate::other_shards::OtherShards;
use cluster::Cluster;

/// The tables of a node may take this much, or a quarter as much as its clients if that is more.
const TABLE_BYTES_MIN: usize = 160 * 1024 * 1024;
/// The memory for the marks of sessions.
const MARK_BYTES_MAX: usize = 32 * 1024 * 1024;
/// The memory for hints that are being sent.
const HINT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The state of this node's part of the key directory, and its work since the node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DirectoryMetrics {
    /// Lookups and registrations that it has answered with a list of shards.
    pub answered: u64,
    /// Those after which all shards had to be asked.
    pub unanswered: u64,
    /// Builds that it has completed.
    pub builds: u64,
    /// Tables that it has copied from a predecessor instead.
    pub inherited: u64,
    /// The memory in use.
    pub bytes: usize,
}

/// This node's tables, and its access to those of other nodes.
pub struct Directory {
    cluster: Arc<Cluster>,
    others: Weak<dyn OtherShards>,
    views: Arc<Views>,
    partitions: Mutex<BTreeMap<ShardId, Partition>>,
    /// The indexes whose tables are being built, or were a moment ago.
    building: Mutex<BTreeMap<(CollectionId, IndexId, build::Job), build::Awaited>>,
    pages: pages::RecentPages,
    /// The collections in which this node has looked for hints since the last sweep.
    hinted: Mutex<BTreeSet<CollectionId>>,
    table_memory: Arc<Quota>,
    mark_memory: Arc<Quota>,
    hint_memory: Arc<Quota>,
    is_eager: AtomicBool,
    answered: AtomicU64,
    unanswered: AtomicU64,
    builds: AtomicU64,
    inherited: AtomicU64,
}

impl Directory {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        others: &Weak<dyn OtherShards>,
        views: &Arc<Views>,
    ) -> Arc<Directory> {
        Arc::new(Directory {
            cluster: Arc::clone(cluster),
            others: Weak::clone(others),
            views: Arc::clone(views),
            partitions: Mutex::default(),
            building: Mutex::default(),
            pages: pages::RecentPages::default(),
            hinted: Mutex::default(),
            table_memory: Quota::new(TABLE_BYTES_MIN.max(cluster.memory.bytes_max().unwrap_or(0) / 4)),
            mark_memory: Quota::new(MARK_BYTES_MAX),
            hint_memory: Quota::new(HINT_BYTES_MAX),
            is_eager: AtomicBool::new(false),
            answered: AtomicU64::new(0),
            unanswered: AtomicU64::new(0),
            builds: AtomicU64::new(0),
            inherited: AtomicU64::new(0),
        })
    }

    /// See `router::Router::use_directory_eagerly`.
    pub fn set_eager(&self) {
        self.is_eager.store(true, Ordering::Relaxed);
    }

    /// See `router::Router::limit_directory`.
    pub fn limit(&self, bytes_max: usize) {
        self.table_memory.set_bytes_max(bytes_max);
        self.make_room();
    }

    /// Whether reads use it even where that does not pay.
    pub fn is_eager(&self) -> bool {
        self.is_eager.load(Ordering::Relaxed)
    }

    /// Its state and its work.
    pub fn metrics(&self) -> DirectoryMetrics {
        DirectoryMetrics {
            answered: self.answered.load(Ordering::Relaxed),
            unanswered: self.unanswered.load(Ordering::Relaxed),
            builds: self.builds.load(Ordering::Relaxed),
            inherited: self.inherited.load(Ordering::Relaxed),
            bytes: self.table_memory.used() + self.mark_memory.used(),
        }
    }

    /// Frees what is no longer needed. Call it about once a minute.
    pub fn sweep(&self) {
        self.hinted.lock().clear();
        self.pages.clear();
        self.sweep_partitions();
    }
}
