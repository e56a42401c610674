//! What the console's graphs need of the data directory: its size, and the file `metrics` with their last hours.
//!
//! No data depends on these, so their errors are no faults. The file is one sealed record. It is replaced without an fsync,
//! which would delay those of the Raft log: a crash may damage it, and its checksum then shows that.

use std::fs::{self, File};
use std::io::{Error, ErrorKind, Read, Result, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use super::{DataDirectory, SUBDIRECTORIES};
use crate::codec;
use crate::files::PRIVATE_FILE;

const FILE: &str = "metrics";
/// No more of the file is read.
const FILE_BYTES_MAX: u64 = 2 << 20;
/// The unit in which `stat` counts blocks.
pub(super) const BLOCK_BYTES: u64 = 512;

impl DataDirectory {
    /// Replaces the saved metrics. Calls must not overlap.
    pub fn save_metrics(&self, contents: &[u8]) -> Result<()> {
        let path = self.path.join(FILE);
        let new = path.with_added_extension("new");
        let mut file =
            File::options().write(true).create(true).truncate(true).mode(PRIVATE_FILE).open(&new)?;
        file.write_all(&codec::seal(contents))?;
        fs::rename(new, path)
    }

    /// The saved metrics; `None` if there are none. Fails if they are damaged.
    pub fn load_metrics(&self) -> Result<Option<Vec<u8>>> {
        let file = match File::open(self.path.join(FILE)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut record = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut record)?;
        let body = codec::unseal(record.into(), "the file 'metrics'");
        body.map(|body| Some(body.to_vec()))
            .map_err(|fault| Error::new(ErrorKind::InvalidData, fault.to_string()))
    }

    /// The space that the store and the Raft log take on disk, in bytes. Takes a system call for each file.
    pub fn stored_bytes(&self) -> u64 {
        SUBDIRECTORIES.iter().map(|name| folder_bytes(&self.path.join(name))).sum()
    }
}

/// Files that are removed meanwhile do not count. Links are not followed.
fn folder_bytes(folder: &Path) -> u64 {
    let bytes = |item: fs::DirEntry| match item.metadata() {
        Ok(facts) if facts.is_dir() => folder_bytes(&item.path()),
        Ok(facts) => facts.blocks().saturating_mul(BLOCK_BYTES),
        Err(_) => 0,
    };
    fs::read_dir(folder).into_iter().flatten().flatten().map(bytes).sum()
}
