//! Lets a file of the Raft log that was cut short fail a checksum, like any other damage.
//!
//! `raft-engine` panics if a block ends after its file. Invariant: only its recovery, which looks for the end of each file, sees that end.

use std::io::{Read, Result, Seek, SeekFrom};

/// A file of the Raft log.
pub(super) struct PaddedReader<R> {
    pub(super) inner: R,
    /// Whether zeroes follow the end of the file.
    pub(super) pads: bool,
}

impl<R: Read> Read for PaddedReader<R> {
    fn read(&mut self, bytes: &mut [u8]) -> Result<usize> {
        match self.inner.read(bytes)? {
            0 if self.pads => {
                bytes.fill(0);
                Ok(bytes.len())
            }
            read => Ok(read),
        }
    }
}

impl<R: Seek> Seek for PaddedReader<R> {
    fn seek(&mut self, position: SeekFrom) -> Result<u64> {
        self.inner.seek(position)
    }
}
