//! The memory of the directory. It is apart from the clients' budget, because it stays in use while the node is idle.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A number of bytes that several users share.
pub(super) struct Quota {
    bytes_max: AtomicUsize,
    used: AtomicUsize,
}

/// One user's part of a quota, which it returns when it is dropped.
pub(super) struct Share {
    quota: Arc<Quota>,
    bytes: usize,
}

impl Quota {
    pub(super) fn new(bytes_max: usize) -> Arc<Quota> {
        Arc::new(Quota { bytes_max: AtomicUsize::new(bytes_max), used: AtomicUsize::new(0) })
    }

    pub(super) fn share(self: &Arc<Self>) -> Share {
        Share { quota: Arc::clone(self), bytes: 0 }
    }

    pub(super) fn set_bytes_max(&self, bytes_max: usize) {
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
    }

    fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.used() > self.bytes_max()
    }

    /// Whether a quarter is free.
    pub(super) fn has_plenty(&self) -> bool {
        self.used() < self.bytes_max() / 4 * 3
    }

    pub(super) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl Share {
    /// Takes more bytes. Returns false if the quota does not have them.
    pub(super) fn grow(&mut self, bytes: usize) -> bool {
        let grown = |used: usize| Some(used + bytes).filter(|sum| *sum <= self.quota.bytes_max());
        let has_room = self.quota.used.fetch_update(Ordering::Relaxed, Ordering::Relaxed, grown).is_ok();
        self.bytes += if has_room { bytes } else { 0 };
        has_room
    }

    /// Takes more bytes, even if the quota does not have them.
    pub(super) fn take(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.quota.used.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn shrink(&mut self, bytes: usize) {
        self.bytes -= bytes;
        self.quota.used.fetch_sub(bytes, Ordering::Relaxed);
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.shrink(self.bytes);
    }
}
