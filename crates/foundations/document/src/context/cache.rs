//! What an evaluation has compiled from the values of documents, so that later documents can use it again.
//!
//! The regular expressions of `expression` use it. Invariant: its memory is limited and counted. Without spare memory, it keeps nothing.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use base::Reservation;

/// A full cache is emptied.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// Values by their source texts. Their types are defined in modules that depend on the context.
#[derive(Debug, Default)]
pub(crate) struct CompiledCache(Mutex<Option<Box<Entries>>>);

#[derive(Debug)]
struct Entries {
    values: BTreeMap<String, Arc<dyn Any + Send + Sync>>,
    memory: Reservation,
}

/// A clone is empty.
impl Clone for CompiledCache {
    fn clone(&self) -> CompiledCache {
        CompiledCache::default()
    }
}

impl CompiledCache {
    pub(crate) fn get<T: Any + Send + Sync>(&self, source: &str) -> Option<Arc<T>> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(entries.as_ref()?.values.get(source)?).downcast().ok()
    }

    /// Keeps a value of so many bytes, within the budget of `memory`.
    pub(crate) fn insert<T: Any + Send + Sync>(
        &self,
        source: String,
        value: Arc<T>,
        bytes: usize,
        memory: &Reservation,
    ) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.take_if(|entries| entries.memory.used() + bytes > BYTES_MAX);
        let entries = entries
            .get_or_insert_with(|| Box::new(Entries { values: BTreeMap::new(), memory: memory.clone() }));
        if entries.memory.set_spillable(entries.memory.used() + source.len() + bytes).unwrap_or(false) {
            entries.values.insert(source, value);
        }
    }
}
