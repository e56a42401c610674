//! The memory that segments borrow from the cache of the store: for their own cache, and while many documents are indexed.
//!
//! Invariant: the store keeps a sixteenth of its cache.

use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use storage::Store;

/// A loan changes in steps, because each makes the store pass over its cache.
const STEPS: u64 = 32;
/// Builders need memory, and their views keep the memtables of heavy writes alive. They borrow half of their input, up to this.
const BUILD_BYTES_MAX: u64 = 256 << 20;

pub(crate) struct Loan {
    lender: Weak<dyn Store>,
    /// The size of the store's cache.
    pub(crate) shared_bytes: u64,
    needs: Mutex<Needs>,
}

#[derive(Default)]
struct Needs {
    /// The most that the cache has had since it was empty.
    entry_bytes: u64,
    build_bytes: u64,
    builds: u32,
}

/// A running build. What builds have borrowed stays until none runs.
pub(crate) struct Borrower<'a>(&'a Loan);

impl Loan {
    pub(crate) fn new(lender: &Arc<dyn Store>, shared_bytes: u64) -> Loan {
        Loan { lender: Arc::downgrade(lender), shared_bytes, needs: Mutex::default() }
    }

    /// Borrows for a cache that has grown to this size.
    pub(crate) fn cover_entries(&self, bytes: u64) {
        self.change(|needs| needs.entry_bytes = needs.entry_bytes.max(bytes));
    }

    /// The store cannot use the gaps between entries. So the loan stays until the cache has lost half, and then `clear` must empty it.
    pub(crate) fn release_entries(&self, bytes: u64, clear: impl FnOnce()) {
        self.change(|needs| {
            if bytes < needs.entry_bytes / 2 {
                clear();
                needs.entry_bytes = 0;
            }
        });
    }

    pub(crate) fn begin_build(&self) -> Borrower<'_> {
        self.needs.lock().builds += 1;
        Borrower(self)
    }

    /// Called once a second. Builds pay back slowly, because under heavy writes the next one follows soon.
    pub(crate) fn pay_back(&self) {
        self.change(|needs| needs.build_bytes -= if needs.builds == 0 { needs.build_bytes / 4 } else { 0 });
    }

    fn change(&self, change: impl FnOnce(&mut Needs)) {
        let step_bytes = (self.shared_bytes / STEPS).max(1);
        // Entries have many sizes, so the allocator loses about a quarter on top of them.
        let steps = |needs: &Needs| {
            ((needs.entry_bytes / 4 * 5).div_ceil(step_bytes) + needs.build_bytes / step_bytes)
                .min(STEPS - STEPS / 16)
        };
        let mut needs = self.needs.lock();
        let before = steps(&needs);
        change(&mut needs);
        if steps(&needs) != before
            && let Some(store) = self.lender.upgrade()
        {
            store.lend_cache(steps(&needs) * step_bytes);
        }
    }
}

impl Borrower<'_> {
    /// Borrows for a further document of this size.
    pub(crate) fn cover(&self, bytes: u64) {
        let bytes_max = BUILD_BYTES_MAX.min(self.0.shared_bytes / 4);
        self.0.change(|needs| needs.build_bytes = bytes_max.min(needs.build_bytes + bytes / 2));
    }
}

impl Drop for Borrower<'_> {
    fn drop(&mut self) {
        self.0.needs.lock().builds -= 1;
    }
}

#[cfg(test)]
mod tests {
    use storage::{DiskStore, StoreOptions};

    use super::*;

    #[test]
    fn entries_and_builds_borrow_from_the_store_and_pay_back() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let options = StoreOptions { cache_bytes: 32 << 20, ..StoreOptions::default() };
        let store = Arc::new(DiskStore::open(directory.path(), options).expect("it opens"));
        let lender: Arc<dyn Store> = store.clone();
        let (loan, lent_mib) = (Loan::new(&lender, 32 << 20), || store.statistics().cache_bytes >> 20);
        loan.cover_entries(4 << 20);
        let build = loan.begin_build();
        build.cover(1 << 30);
        loan.pay_back();
        assert_eq!(lent_mib(), 5 + 8);
        loan.cover_entries(20 << 20);
        assert_eq!(lent_mib(), 30);
        drop(build);
        (0..10).for_each(|_| loan.pay_back());
        for (left_mib, expected) in [(11, (25, false)), (9, (0, true))] {
            let mut is_cleared = false;
            loan.release_entries(left_mib << 20, || is_cleared = true);
            assert_eq!((lent_mib(), is_cleared), expected);
        }
    }
}
