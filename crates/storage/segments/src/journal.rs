//! The keys of the documents that the latest entries have changed. It spares a scan, and is only in memory.
//!
//! Invariant: it has every key of the entries that it claims to cover. When it is too large, it covers fewer.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use base::LogIndex;
use bytes::Bytes;

/// For one index, and for all of a node.
const BYTES_MAX: usize = 4 << 20;
const NODE_BYTES_MAX: usize = 32 << 20;
/// What stays for readers of older views, when the segments have the changes.
const HISTORY_BYTES_MAX: usize = 256 << 10;
const ENTRY_BYTES: usize = 96;

/// Keys in one buffer, each after its length.
pub(crate) fn pack<'a>(keys: impl Iterator<Item = &'a Bytes>) -> Bytes {
    let mut packed = Vec::new();
    for key in keys {
        packed.extend_from_slice(&(key.len() as u32).to_le_bytes());
        packed.extend_from_slice(key);
    }
    packed.into_boxed_slice().into()
}

pub(crate) fn unpack(packed: &Bytes) -> impl Iterator<Item = Bytes> {
    let mut rest = &packed[..];
    std::iter::from_fn(move || {
        let (length, after) = rest.split_first_chunk()?;
        let key;
        (key, rest) = after.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        Some(packed.slice_ref(key))
    })
}

pub(crate) struct Journal {
    /// It covers the entries after this one.
    since: LogIndex,
    pub(crate) through: LogIndex,
    /// The last index of each batch that has changed documents, and their packed keys.
    batches: VecDeque<(LogIndex, Bytes)>,
    bytes: usize,
    node_bytes: Arc<AtomicUsize>,
}

impl Journal {
    pub(crate) fn new(node_bytes: Arc<AtomicUsize>) -> Journal {
        Journal { since: LogIndex(0), through: LogIndex(0), batches: VecDeque::new(), bytes: 0, node_bytes }
    }

    /// Adds the batch that takes the store from one applied index to another.
    pub(crate) fn add(&mut self, from: LogIndex, to: LogIndex, keys: Bytes) {
        if from != self.through {
            while self.pop() {}
            self.since = from;
        }
        self.through = to;
        if !keys.is_empty() {
            self.bytes += ENTRY_BYTES + keys.len();
            self.node_bytes.fetch_add(ENTRY_BYTES + keys.len(), Ordering::Relaxed);
            self.batches.push_back((to, keys));
        }
        while (self.bytes > BYTES_MAX || self.node_bytes.load(Ordering::Relaxed) > NODE_BYTES_MAX)
            && self.pop()
        {}
    }

    /// The packed keys in which the store differs at two applied indexes. `None` if it does not know.
    pub(crate) fn between(&self, one: LogIndex, other: LogIndex) -> Option<Vec<Bytes>> {
        let (from, to) = (one.min(other), one.max(other));
        let after = |index| self.batches.partition_point(|(last, _)| *last <= index);
        self.covers(from, to)
            .then(|| self.batches.range(after(from)..after(to)).map(|(_, keys)| keys.clone()).collect())
    }

    /// Whether it has all changes from an applied index to a later one.
    pub(crate) fn covers(&self, from: LogIndex, to: LogIndex) -> bool {
        from == to || self.since <= from && to <= self.through
    }

    /// Whether it has all changes after an applied index.
    pub(crate) fn reaches(&self, applied: LogIndex) -> bool {
        self.since <= applied
    }

    /// Whether it may soon have to forget what the segments lack.
    pub(crate) fn is_filling(&self) -> bool {
        self.bytes > BYTES_MAX / 4
            || self.bytes > HISTORY_BYTES_MAX / 8
                && self.node_bytes.load(Ordering::Relaxed) > NODE_BYTES_MAX / 4 * 3
    }

    /// Shortens the history before an index.
    pub(crate) fn trim(&mut self, through: LogIndex) {
        while self.batches.front().is_some_and(|(last, _)| *last <= through)
            && (self.bytes > HISTORY_BYTES_MAX
                || self.node_bytes.load(Ordering::Relaxed) > NODE_BYTES_MAX / 2)
        {
            self.pop();
        }
    }

    fn pop(&mut self) -> bool {
        let Some((last, keys)) = self.batches.pop_front() else { return false };
        self.since = last;
        self.bytes -= ENTRY_BYTES + keys.len();
        self.node_bytes.fetch_sub(ENTRY_BYTES + keys.len(), Ordering::Relaxed);
        true
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}
