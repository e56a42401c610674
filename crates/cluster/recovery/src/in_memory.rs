//! Follows a plan without writing to a disk, so that a copy of a directory can be read as a cluster of one node.
//!
//! Each keyspace is a view of the copy, with changes on top that are only in memory. Invariant: nothing reaches the copy.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::LogIndex;
use bytes::Bytes;
use parking_lot::Mutex;
use query::encoding::{COUNT_KEY, Count, TAG_COLUMNS, TAG_DOCUMENT, TAG_LOOSE};
use query::layered::{Changes, EmptyView, LayeredView};
use replica::offline;
use storage::{Direction, Fault, KeyRange, KeyspaceName, KvBatch, RaftLog, Result, Scan, Store, View};

use crate::shard_copy::{salvage, salvaged_view};
use crate::write::NewOrder;
use crate::{Plan, Survivor, series};

impl Plan {
    /// The survivor's part of the plan as a store. `log` must be empty.
    pub fn in_memory(&self, survivor: &Survivor, log: &dyn RaftLog) -> Result<Arc<dyn Store>> {
        let store = LayeredStore { keyspaces: Mutex::default(), _below: survivor.store.clone() };
        self.write_with(survivor, &store, log, |shard, state, name, mut view| {
            let mut derived = KvBatch::default();
            if let Some(damaged) = shard.copy.as_ref().filter(|copy| copy.damage.is_some()) {
                view = salvaged_view(damaged, view);
                let from = |tag: u8| KeyRange { start: vec![tag].into(), end: None };
                let others = match series::keep_buckets(view.as_ref(), state) {
                    Some(count) => {
                        derived.put(COUNT_KEY, count.encode());
                        let between = |first: u8, end: u8| KeyRange::new(vec![first], vec![end]);
                        vec![
                            between(TAG_DOCUMENT, TAG_LOOSE),
                            between(TAG_LOOSE + 1, TAG_COLUMNS),
                            from(TAG_COLUMNS + 1),
                        ]
                    }
                    None => {
                        derived = derive(view.as_ref(), state.options.capped.is_some());
                        vec![from(TAG_DOCUMENT + 1)]
                    }
                };
                view = offline::without(view, others);
            }
            store.with(name, |keyspace| keyspace.below = view)?;
            Ok(derived)
        })?;
        Ok(Arc::new(store))
    }
}

/// The counters and the order that agree with the documents of a damaged copy.
fn derive(view: &dyn View, is_capped: bool) -> KvBatch {
    let (mut batch, mut count, mut order) = (KvBatch::default(), Count::default(), NewOrder::default());
    series::as_documents(view).for_each(|(key, value, _)| batch.put(key, value));
    for (key, _, stored) in salvage(view).chain(series::as_documents(view)) {
        count.documents += 1;
        count.bytes += stored.document.bytes().len() as u64;
        if is_capped {
            order.place(&key, stored.commit).into_iter().for_each(|(key, value)| batch.put(key, value));
        }
    }
    batch.put(COUNT_KEY, count.encode());
    batch
}

struct LayeredStore {
    keyspaces: Mutex<BTreeMap<KeyspaceName, Keyspace>>,
    /// Stays open for its views.
    _below: Arc<dyn Store>,
}

#[derive(Clone)]
struct Keyspace {
    below: Arc<dyn View>,
    changes: Arc<Changes>,
    applied: LogIndex,
}

impl LayeredStore {
    fn with<T>(&self, name: KeyspaceName, work: impl FnOnce(&mut Keyspace) -> T) -> Result<T> {
        let missing = || Fault::corruption(format!("the store has no keyspace {name}"));
        self.keyspaces.lock().get_mut(&name).map(work).ok_or_else(missing)
    }
}

impl Store for LayeredStore {
    fn create_keyspace(&self, name: KeyspaceName) -> Result<()> {
        let empty = Keyspace { below: Arc::new(EmptyView), changes: Arc::default(), applied: LogIndex(0) };
        self.keyspaces.lock().entry(name).or_insert(empty);
        Ok(())
    }

    fn drop_keyspace(&self, name: KeyspaceName) -> Result<()> {
        self.keyspaces.lock().remove(&name);
        Ok(())
    }

    fn keyspaces(&self) -> Result<Vec<KeyspaceName>> {
        Ok(self.keyspaces.lock().keys().copied().collect())
    }

    fn contains(&self, name: KeyspaceName) -> Result<bool> {
        Ok(self.keyspaces.lock().contains_key(&name))
    }

    fn apply(&self, name: KeyspaceName, batch: &KvBatch, applied: LogIndex) -> Result<()> {
        self.with(name, |keyspace| {
            for range in &batch.deleted_ranges {
                Arc::make_mut(&mut keyspace.changes).retain(|key, _| !range.contains(key));
            }
            keyspace.below = offline::without(keyspace.below.clone(), batch.deleted_ranges.clone());
            let changes = batch.ops.iter().map(|op| (op.key().clone(), op.value().cloned()));
            Arc::make_mut(&mut keyspace.changes).extend(changes);
            keyspace.applied = applied;
        })
    }

    fn fill(&self, name: KeyspaceName, batch: &KvBatch) -> Result<()> {
        self.apply(name, batch, LogIndex(0))
    }

    fn applied_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.with(name, |keyspace| keyspace.applied)
    }

    /// No later process continues from this store, so the Raft log need not keep anything for it.
    fn durable_index(&self, name: KeyspaceName) -> Result<LogIndex> {
        self.applied_index(name)
    }

    fn flush(&self) -> Result<()> {
        Ok(())
    }

    fn view(&self, name: KeyspaceName) -> Result<Arc<dyn View>> {
        let Keyspace { below, changes, applied } = self.with(name, |keyspace| keyspace.clone())?;
        Ok(Arc::new(KeyspaceView { layers: LayeredView::new(below, changes), applied }))
    }

    /// It has no files of its own.
    fn size_bytes(&self, name: KeyspaceName) -> Result<u64> {
        self.with(name, |_| 0)
    }

    fn damaged(&self) -> Vec<(KeyspaceName, Fault)> {
        Vec::new()
    }

    fn verify(&self, _bytes_max: u64) -> Result<bool> {
        Ok(true)
    }
}

struct KeyspaceView {
    layers: LayeredView,
    applied: LogIndex,
}

impl View for KeyspaceView {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>> {
        self.layers.get(key)
    }

    fn scan(&self, range: KeyRange, direction: Direction) -> Scan {
        self.layers.scan(range, direction)
    }

    fn applied_index(&self) -> Result<LogIndex> {
        Ok(self.applied)
    }
}
