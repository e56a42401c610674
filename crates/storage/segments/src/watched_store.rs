//! A store whose changes the journals of derived indexes learn. So replicas need not know of these.
//!
//! Invariant: a journal has a batch before any view has it.

use std::sync::Arc;

use base::LogIndex;
use storage::{CompactionDone, Compressors, Fault, KeyspaceName, KvBatch, Result, Store, View};

use crate::Segments;

struct WatchedStore {
    store: Arc<dyn Store>,
    segments: Arc<Segments>,
}

impl Segments {
    /// The store with which they were opened, for whoever applies entries to it.
    pub fn watch(self: &Arc<Segments>, store: Arc<dyn Store>) -> Arc<dyn Store> {
        Arc::new(WatchedStore { store, segments: Arc::clone(self) })
    }
}

impl WatchedStore {
    fn note(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) {
        if self.segments.is_used() {
            self.segments.note(self.store.as_ref(), name, batch, applied);
        }
    }
}

#[deny(clippy::missing_trait_methods)]
impl Store for WatchedStore {
    fn apply(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.note(name, batch, applied);
        self.store.apply(name, batch, applied)
    }

    fn apply_at_once(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.note(name, batch, applied);
        self.store.apply_at_once(name, batch, applied)
    }

    fn drop_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.segments.remove(&|index| index.keyspace == name);
        self.store.drop_keyspace(name)
    }

    fn create_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.store.create_keyspace(name)
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        self.store.keyspaces()
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        self.store.contains(name)
    }

    fn has_room(&self, name: KeyspaceName) -> bool {
        self.store.has_room(name)
    }

    fn fill(&self, name: KeyspaceName, batch: &KvBatch) -> Result<()> {
        self.store.fill(name, batch)
    }

    fn ingest(&self, name: KeyspaceName, batch: &KvBatch, purpose: storage::Purpose) -> Result<()> {
        self.store.ingest(name, batch, purpose)
    }

    fn ingest_block(
        &self,
        name: KeyspaceName,
        block: &storage::ImportedBlock,
        purpose: storage::Purpose,
    ) -> Result<()> {
        self.store.ingest_block(name, block, purpose)
    }

    fn finish_ingestion(&self, name: KeyspaceName) -> Result<()> {
        self.store.finish_ingestion(name)
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.store.applied_index(name)
    }

    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.store.durable_index(name)
    }

    fn flush(&self) -> Result<()> {
        self.store.flush()
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        self.store.view(name)
    }

    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        self.store.size_bytes(name)
    }

    fn unused_bytes(&self, name: KeyspaceName) -> Result<u64> {
        self.store.unused_bytes(name)
    }

    fn compact(&self, name: KeyspaceName, done: CompactionDone) {
        self.store.compact(name, done);
    }

    fn spill_pinned(&self, pinned_bytes_max: u64) -> Result<()> {
        self.store.spill_pinned(pinned_bytes_max)
    }

    fn pinned_bytes(&self) -> u64 {
        self.store.pinned_bytes()
    }

    fn has_spare_cache(&self) -> bool {
        self.store.has_spare_cache()
    }

    fn set_compressors(&self, compressors: Compressors) {
        self.store.set_compressors(compressors);
    }

    fn largest_value(&self, shard: base::ShardId) -> usize {
        self.store.largest_value(shard)
    }

    fn lend_cache(&self, bytes: u64) {
        self.store.lend_cache(bytes);
    }

    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        self.store.damaged()
    }

    fn verify(&self, bytes_max: u64) -> Result<bool> {
        self.store.verify(bytes_max)
    }
}
