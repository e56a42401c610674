//! Applies the entries of a witness to a copy, in a temporary keyspace of the new store.
//!
//! Invariant: its memory does not grow with the log, which may have gigabytes.

use std::sync::Arc;

use replica::entry::{self, Entry};
use storage::{Direction, KeyspaceName, KvBatch, Store, View};

use crate::replayed::everything;
use crate::report::Continuation;

/// Bytes of keys and values that are written at a time.
pub(crate) const BATCH_BYTES: usize = 1 << 20;
/// Bytes after which the store is flushed, so that they do not pile up in memory.
pub(crate) const FLUSH_BYTES: usize = 64 << 20;

/// Creates the keyspace `name` with the contents of `copy` and the later entries. The caller drops it.
pub(crate) fn catch_up(
    store: &dyn Store,
    name: KeyspaceName,
    copy: &dyn View,
    is_damaged: bool,
    Continuation { after, log }: &Continuation,
) -> storage::Result<Arc<dyn View>> {
    let mut unflushed_bytes = 0;
    let mut flush_if_due = |written: &KvBatch| {
        unflushed_bytes += written.size_bytes();
        if unflushed_bytes < FLUSH_BYTES {
            return Ok(());
        }
        unflushed_bytes = 0;
        store.flush()
    };
    store.create_keyspace(name)?;
    let (mut batch, mut batch_bytes) = (KvBatch::default(), 0);
    // The plan has named what a damaged copy lacks.
    for pair in copy.scan(everything(), Direction::Forward).take_while(|pair| pair.is_ok() || !is_damaged) {
        let (key, value) = pair?;
        batch_bytes += key.len() + value.len();
        batch.put(key, value);
        if batch_bytes >= BATCH_BYTES {
            store.fill(name, &batch)?;
            flush_if_due(&std::mem::take(&mut batch))?;
            batch_bytes = 0;
        }
    }
    store.fill(name, &batch)?;
    let applied = log.for_each(&mut |index, data| {
        if index <= *after || data.is_empty() {
            return Ok(());
        }
        let Entry { mut batch, deltas, .. } = entry::decode(&data)?;
        for (key, delta) in deltas {
            match delta.rebuild(&|base| store.view(name)?.get(base)) {
                Err(_) if is_damaged => {}
                value => batch.put(key, value?),
            }
        }
        store.apply(name, &batch, index)?;
        flush_if_due(&batch)
    });
    applied.map_err(|fault| fault.context("applying the log of a witness"))?;
    store.view(name)
}
