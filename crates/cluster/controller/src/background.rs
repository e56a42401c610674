//! The background tasks of this node. Each runs at most once at a time.
//!
//! Always holds: a task is in the list exactly while its guard exists.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;

/// The interval between two looks at work that is pending.
pub(crate) const PENDING_INTERVAL: Duration = Duration::from_millis(50);

/// The running tasks.
pub(crate) struct Running<K> {
    keys: Arc<Mutex<BTreeSet<K>>>,
}

/// Removes tasks from the list when they end in any way.
pub(crate) struct Guard<K: Ord> {
    list: Arc<Mutex<BTreeSet<K>>>,
    keys: Vec<K>,
}

impl<K> Default for Running<K> {
    fn default() -> Running<K> {
        Running { keys: Arc::default() }
    }
}

impl<K: Ord + Clone> Running<K> {
    pub(crate) fn count(&self) -> usize {
        self.keys.lock().len()
    }

    /// Adds tasks to the list. `None` if one of them is already running.
    pub(crate) fn begin(&self, keys: Vec<K>) -> Option<Guard<K>> {
        let mut running = self.keys.lock();
        if keys.iter().any(|key| running.contains(key)) {
            return None;
        }
        running.extend(keys.iter().cloned());
        Some(Guard { list: Arc::clone(&self.keys), keys })
    }
}

impl<K: Ord> Drop for Guard<K> {
    fn drop(&mut self) {
        let mut running = self.list.lock();
        self.keys.iter().for_each(|key| {
            running.remove(key);
        });
    }
}
