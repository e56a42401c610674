//! The newest changes of a keyspace, in memory.
//!
//! Each batch has a sequence number, and a view reads the changes up to its own number. So a view never contains a part of
//! a batch, and a large batch can let readers in while it is inserted. Tables need no such numbers: a view keeps the
//! memtables and tables that it began with.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry as Slot;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use parking_lot::RwLock;

use super::block::Entry;
use crate::{Direction, KeyRange, KvBatch};

/// Memory of a change besides its key and its value.
const CHANGE_BYTES: u64 = 128;
/// The most keys that are inserted or read while the lock is held.
const KEYS_PER_LOCK: usize = 64;
/// Most cursors end after a few keys.
const FIRST_KEYS: usize = 2;

/// The number of a batch in its keyspace.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Sequence(pub(super) u64);

impl Sequence {
    pub(super) const ALL: Sequence = Sequence(u64::MAX);
}

#[derive(Default)]
pub(super) struct Memtable {
    keys: RwLock<BTreeMap<Bytes, Versions>>,
    bytes: AtomicU64,
}

struct Versions {
    newest: (Sequence, Option<Bytes>),
    /// Oldest first.
    older: Vec<(Sequence, Option<Bytes>)>,
}

/// The entries of a memtable in a range of keys.
pub(super) struct MemtableCursor {
    memtable: Arc<Memtable>,
    sequence: Sequence,
    direction: Direction,
    /// The keys that were not looked at; `None` at the end.
    rest: Option<(Bound<Bytes>, Bound<Bytes>)>,
    /// Entries that were read, the next one last.
    ready: Vec<Entry>,
    keys_per_read: usize,
}

/// The memory that a batch takes in a memtable.
pub(super) fn bytes_of(batch: &KvBatch) -> u64 {
    batch.size_bytes() as u64 + CHANGE_BYTES * batch.ops.len() as u64
}

impl Memtable {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Inserts a batch whose number is above all earlier ones.
    pub(super) fn insert(&self, batch: &KvBatch, sequence: Sequence) {
        for ops in batch.ops.chunks(KEYS_PER_LOCK) {
            let mut keys = self.keys.write();
            for op in ops {
                let newest = (sequence, op.value().cloned());
                match keys.entry(op.key().clone()) {
                    Slot::Vacant(slot) => drop(slot.insert(Versions { newest, older: Vec::new() })),
                    Slot::Occupied(slot) => {
                        let versions = slot.into_mut();
                        versions.older.push(std::mem::replace(&mut versions.newest, newest));
                    }
                }
            }
        }
        self.bytes.fetch_add(bytes_of(batch), Ordering::Relaxed);
    }

    /// The value of a key, which is `None` for a tombstone. `None` if the memtable has no entry of the key.
    pub(super) fn get(&self, key: &[u8], sequence: Sequence) -> Option<Option<Bytes>> {
        self.keys.read().get(key)?.at(sequence).cloned()
    }

    /// `None` if the memtable is empty. The range must not be.
    pub(super) fn cursor(
        self: &Arc<Memtable>,
        range: &KeyRange,
        direction: Direction,
        sequence: Sequence,
    ) -> Option<MemtableCursor> {
        (self.bytes() > 0).then(|| MemtableCursor {
            memtable: self.clone(),
            sequence,
            direction,
            rest: Some((
                Bound::Included(range.start.clone()),
                range.end.clone().map_or(Bound::Unbounded, Bound::Excluded),
            )),
            ready: Vec::new(),
            keys_per_read: FIRST_KEYS,
        })
    }
}

impl Versions {
    fn at(&self, sequence: Sequence) -> Option<&Option<Bytes>> {
        if self.newest.0 <= sequence {
            return Some(&self.newest.1);
        }
        let visible = self.older.partition_point(|(written, _)| *written <= sequence);
        self.older.get(visible.checked_sub(1)?).map(|(_, value)| value)
    }
}

impl MemtableCursor {
    pub(super) fn next(&mut self) -> Option<Entry> {
        while self.ready.is_empty() {
            let (start, end) = self.rest.take()?;
            let keys = self.memtable.keys.read();
            let mut found = keys.range::<Bytes, _>((start.as_ref(), end.as_ref()));
            let (mut looked_at, mut last) = (0, None);
            while looked_at < self.keys_per_read {
                let next =
                    if self.direction == Direction::Forward { found.next() } else { found.next_back() };
                let Some((key, versions)) = next else { break };
                self.ready.extend(versions.at(self.sequence).map(|value| (key.clone(), value.clone())));
                (looked_at, last) = (looked_at + 1, Some(key));
            }
            let last =
                last.filter(|_| looked_at == self.keys_per_read).map(|key| Bound::Excluded(key.clone()));
            drop(keys);
            self.rest = last
                .map(|last| if self.direction == Direction::Forward { (last, end) } else { (start, last) });
            self.keys_per_read = (self.keys_per_read * 4).min(KEYS_PER_LOCK);
            self.ready.reverse();
        }
        self.ready.pop()
    }
}
