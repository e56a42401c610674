//! The key directory: which shards may have a key of a unique index (`docs/decisions/069-key-directory.md`).
//!
//! The *home* of a key is the shard whose range contains the key's hash. Its leader keeps a *table* for each index in memory, from hashes
//! to *holders*. A table is a superset of the truth, and the holders' own indexes decide.
//!
//! 1. A writer reserves its new keys, and then registers them at their homes. In the same step it learns whom to ask for them.
//! 2. A reader looks its keys up, and asks only their holders (`lookup`).
//! 3. A home without a complete table answers "any shard" (`home`), and its node builds one from the shards' indexes (`build`, `holder`).
//! 4. The first attempt at a write by a key needs no probes (`tickets`).
//!
//! Always holds: a complete table names every shard that has had a key since the table was completed, or can commit it without
//! registering again. A home answers only under its lease, from tables of its current term.

mod quota;
mod entries;
mod tickets;
mod home;
mod holder;
mod lookup;
mod build;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use base::{CollectionId, IndexId, ShardId};
use parking_lot::Mutex;

use self::home::Home;
use crate::views::Views;

pub use self::lookup::Holders;
use self::quota::Quota;
use crate::other_shards::OtherShards;
use cluster::Cluster;

/// The tables of a node may take this much, or a quarter as much as its clients if that is more.
const TABLE_BYTES_MIN: usize = 160 * 1024 * 1024;
/// The memory for the marks of sessions.
const TICKET_BYTES_MAX: usize = 32 * 1024 * 1024;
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
    /// The memory in use.
    pub bytes: usize,
}

/// This node's tables, and its access to those of other nodes.
pub struct Directory {
    cluster: Arc<Cluster>,
    others: Weak<dyn OtherShards>,
    views: Arc<Views>,
    homes: Mutex<BTreeMap<ShardId, Home>>,
    /// The indexes whose tables are being built, or were a moment ago.
    building: Mutex<BTreeSet<(CollectionId, IndexId)>>,
    /// The collections in which this node has looked for hints since the last sweep.
    hinted: Mutex<BTreeSet<CollectionId>>,
    table_memory: Arc<Quota>,
    ticket_memory: Arc<Quota>,
    hint_memory: Arc<Quota>,
    is_eager: AtomicBool,
    answered: AtomicU64,
    unanswered: AtomicU64,
    builds: AtomicU64,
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
            homes: Mutex::default(),
            building: Mutex::default(),
            hinted: Mutex::default(),
            table_memory: Quota::new(TABLE_BYTES_MIN.max(cluster.memory.bytes_max().unwrap_or(0) / 4)),
            ticket_memory: Quota::new(TICKET_BYTES_MAX),
            hint_memory: Quota::new(HINT_BYTES_MAX),
            is_eager: AtomicBool::new(false),
            answered: AtomicU64::new(0),
            unanswered: AtomicU64::new(0),
            builds: AtomicU64::new(0),
        })
    }

    /// See `router::Router::use_directory_eagerly`.
    pub fn set_eager(&self) {
        self.is_eager.store(true, Ordering::Relaxed);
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
            bytes: self.table_memory.used() + self.ticket_memory.used(),
        }
    }

    /// Frees what is no longer needed. Call it about once a minute.
    pub fn sweep(&self) {
        self.hinted.lock().clear();
        self.forget_former_homes();
        let now = self.cluster.clock.monotonic();
        for home in self.homes.lock().values_mut() {
            if home.tickets.expire(now) {
                home.tables.clear();
            }
        }
    }

    fn forget_former_homes(&self) {
        let term = |shard: ShardId| self.cluster.host.shard(shard).map(|replica| replica.term());
        self.homes.lock().retain(|shard, home| term(*shard) == Some(home.term));
    }
}
