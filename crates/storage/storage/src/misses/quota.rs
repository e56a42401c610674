//! An amount that threads share. Invariant: only the last share that was taken can exceed the limit, so a share of any size is possible.

use parking_lot::{Condvar, Mutex};

/// A limit for the sum of some shares.
pub struct Quota {
    limit: usize,
    used: Mutex<usize>,
    returned: Condvar,
}

/// A part of a quota, which is returned when it is dropped.
pub struct Share {
    quota: &'static Quota,
    amount: usize,
}

impl Quota {
    /// One of which nothing is taken.
    pub const fn new(limit: usize) -> Quota {
        Quota { limit, used: Mutex::new(0), returned: Condvar::new() }
    }

    /// Waits until something is left.
    pub fn take(&'static self, amount: usize) -> Share {
        let mut used = self.used.lock();
        self.returned.wait_while(&mut used, |used| *used >= self.limit);
        *used += amount;
        Share { quota: self, amount }
    }

    pub(super) fn try_take(&'static self, amount: usize) -> Option<Share> {
        let mut used = self.used.lock();
        (*used < self.limit).then(|| {
            *used += amount;
            Share { quota: self, amount }
        })
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        *self.quota.used.lock() -= self.amount;
        self.quota.returned.notify_all();
    }
}
