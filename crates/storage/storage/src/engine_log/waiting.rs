//! Lets the writes of the Raft log wait for disk space.
//!
//! `raft-engine` cannot go on after a failed write. So a write that finds the disk full frees ballast and is repeated. Without ballast it
//! waits, which the node treats like a stalled disk. Invariant: an fsync is never repeated.

use std::io::{ErrorKind, Result, Seek, SeekFrom, Write};

use raft_engine::env::WriteExt;

use crate::{DiskBudget, Purpose};

/// A file of the Raft log. After a failed write, the position of `inner` must be unchanged.
pub(super) struct WaitingWriter<W> {
    pub(super) inner: W,
    pub(super) budget: DiskBudget,
}

/// Repeats a call while it fails for lack of space.
pub(super) fn with_space<T>(budget: &DiskBudget, mut call: impl FnMut() -> Result<T>) -> Result<T> {
    loop {
        match call() {
            Err(error)
                if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
                    && budget.wait_for_space() => {}
            result => return result,
        }
    }
}

impl<W: Write> Write for WaitingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        with_space(&self.budget, || self.inner.write(bytes))
    }

    fn flush(&mut self) -> Result<()> {
        self.inner.flush()
    }
}

impl<W: Seek> Seek for WaitingWriter<W> {
    fn seek(&mut self, position: SeekFrom) -> Result<u64> {
        self.inner.seek(position)
    }
}

impl<W: WriteExt> WriteExt for WaitingWriter<W> {
    fn truncate(&mut self, offset: usize) -> Result<()> {
        self.inner.truncate(offset)
    }

    /// This only makes writes faster, so a full disk does without it. The engine ignores a failure.
    fn allocate(&mut self, offset: usize, size: usize) -> Result<()> {
        if self.budget.allows(Purpose::Replication) { self.inner.allocate(offset, size) } else { Ok(()) }
    }
}
