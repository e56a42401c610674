//! Notes where the store has large values, because an operation on one of them can take much memory.
//!
//! Each memtable and each table has a mark, and a keyspace has the highest mark of its current ones. So the mark of a keyspace ends when
//! compactions have removed its large values. No file has marks: a table from before the start gets its mark when the value is read.

use std::sync::atomic::{AtomicUsize, Ordering};

use crate::store::LARGE_VALUE_BYTES;

/// The size of the largest value, or 0 if all are small.
#[derive(Default)]
pub(super) struct SizeMark(AtomicUsize);

impl SizeMark {
    #[inline]
    pub(super) fn note(&self, bytes: usize) {
        if bytes >= LARGE_VALUE_BYTES {
            self.0.fetch_max(bytes, Ordering::Relaxed);
        }
    }

    pub(super) fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn set(&self, bytes: usize) {
        self.0.store(bytes, Ordering::Relaxed);
    }
}
