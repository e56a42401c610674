//! Brings the store under the current data key, a table at a time, so that it needs little space.
//!
//! Invariant: a file counts until it is removed, also while only a view reads it. Files name their own keys, so a restart repeats no work.

use std::sync::atomic::Ordering;

use super::block::{ENCRYPTED, END_BYTES};
use super::file::{Extent, TableFile};
use super::job::Job;
use super::table::Table;
use super::{DiskStore, commit, label};
use crate::encryption::{KEY_ID_BYTES, KeyId};
use crate::{FaultKind, Result};

impl DiskStore {
    /// The size of the files of tables that are not under the current data key. The first call reads the end of each.
    pub fn outdated_bytes(&self) -> Result<u64> {
        let (current, mut bytes) = (self.shared.files.keyring.current_id(), 0);
        for file in self.shared.files.all() {
            if key_of(&file)? != current {
                // One that is being written has no length yet.
                bytes += file.bytes.load(Ordering::Relaxed).max(1);
            }
        }
        Ok(bytes)
    }

    /// Rewrites about one full table of such files. Returns whether the whole store is under the current key.
    pub fn rewrite_outdated(&self) -> Result<bool> {
        let (shared, is_done) = (&self.shared, self.outdated_bytes()? == 0);
        let current = shared.files.keyring.current_id();
        self.rewrite_tables(|table| table.file.key.get() != Some(&current))?;
        if is_done {
            let mut manifest = shared.manifest.lock();
            shared.check_poison()?;
            shared.poison_on_fault(manifest.rewrite_outdated())?;
        }
        Ok(is_done)
    }

    /// Rewrites one wanted table of each keyspace, up to the size of a full table. Returns their size.
    pub(super) fn rewrite_tables(&self, is_wanted: impl Fn(&Table) -> bool) -> Result<u64> {
        let (shared, mut jobs, mut bytes) = (&self.shared, Vec::new(), 0);
        for keyspace in shared.all().iter().filter(|keyspace| keyspace.damage().is_none()) {
            if bytes < shared.options.table_bytes
                && let Some(job) = Job::rewrite(keyspace, &shared.options, &is_wanted)
            {
                bytes += job.bytes();
                jobs.push(job);
            }
        }
        // Without jobs, this still removes the files that a crash has left.
        commit::execute(shared, jobs).map(|()| bytes)
    }
}

/// The key of the last block before the file's last label. `None` for plaintext, and for damage, which a rewrite then meets or cures.
fn key_of(file: &TableFile) -> Result<Option<KeyId>> {
    const TAIL_BYTES: usize = KEY_ID_BYTES + END_BYTES + label::STORED_BYTES;
    if let Some(known) = file.key.get() {
        return Ok(*known);
    }
    let Some(offset) = file.bytes.load(Ordering::Relaxed).checked_sub(TAIL_BYTES as u64) else {
        return Ok(None);
    };
    let tail = match file
        .open()
        .and_then(|opened| file.read_stored(&*opened, Extent { offset, bytes: TAIL_BYTES as u32 }))
    {
        Err(fault) if fault.kind == FaultKind::Corruption => Vec::new(),
        tail => tail?,
    };
    let key =
        tail.split_first_chunk().filter(|(_, rest)| rest.starts_with(&[ENCRYPTED])).map(|(id, _)| KeyId(*id));
    Ok(*file.key.get_or_init(|| key))
}
