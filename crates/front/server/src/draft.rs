//! Writes a small file outside of the data directory, which other processes may read and write at the same time.
//!
//! Invariant: a reader sees the whole contents or no file, also after a crash.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use base::Entropy;

use crate::OsEntropy;

/// The contents of a file, under a temporary name beside it. That name is removed when this is dropped.
pub(crate) struct Draft<'a> {
    path: &'a Path,
    temporary: PathBuf,
}

impl Draft<'_> {
    /// The file gets exactly these permissions, whatever the umask is.
    pub(crate) fn write<'a>(path: &'a Path, contents: &str, mode: u32) -> io::Result<Draft<'a>> {
        if path.is_dir() || path.file_name().is_none() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        // Not the id of the process, which is the same in all containers.
        let temporary = path.with_file_name(format!(".psdb-{:016x}", OsEntropy.next_u64()));
        let mut file = File::options().write(true).create_new(true).mode(mode).open(&temporary)?;
        let draft = Draft { path, temporary };
        file.set_permissions(Permissions::from_mode(mode))?;
        file.write_all(contents.as_bytes())?;
        file.sync_all()?;
        Ok(draft)
    }

    /// Makes it the file, in place of an earlier one.
    pub(crate) fn replace(self) -> io::Result<()> {
        fs::rename(&self.temporary, self.path)
    }

    /// Makes it the file. Fails with `AlreadyExists` if there is one.
    pub(crate) fn create(self) -> io::Result<()> {
        fs::hard_link(&self.temporary, self.path)
    }
}

impl Drop for Draft<'_> {
    fn drop(&mut self) {
        // After `replace`, it is gone already.
        let _ = fs::remove_file(&self.temporary);
    }
}
