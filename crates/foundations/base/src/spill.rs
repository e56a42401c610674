//! Temporary files for what exceeds the memory limit of a stage of a pipeline: large sorts, groups and windows.
//!
//! `document` uses them through these traits, because it does no I/O. `storage` implements them with files in the data
//! directory.
//!
//! Invariant: a file belongs to one stage of one command, and disappears with it. It never outlives the process.

use std::fmt;

use crate::Result;

/// The memory that a file takes while it is written or read.
pub const BUFFER_BYTES: usize = 64 * 1024;

/// A place for temporary files. A node has one as long as it runs. It is never freed, so that each operation can refer to it
/// at no cost.
pub trait SpillArea: fmt::Debug + Send + Sync {
    /// Creates an empty file. It is removed when the returned value is dropped.
    ///
    /// Errors: `OutOfDiskSpace` (14031) if the area is full.
    fn create(&self) -> Result<Box<dyn SpillFile>>;
}

/// Records that are written one after the other, and then read once in the same order.
pub trait SpillFile: Send + Sync {
    /// Appends a record. Must not be called after [`SpillFile::finish`].
    ///
    /// Errors: `OutOfDiskSpace` (14031) if the area is full.
    fn append(&mut self, record: &[u8]) -> Result<()>;

    /// Ends the writing. The file then takes next to no memory until it is read.
    fn finish(&mut self) -> Result<()>;

    /// The next record. `None` after the last one. The first call ends the writing.
    fn next_record(&mut self) -> Result<Option<Vec<u8>>>;
}
