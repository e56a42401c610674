//! The lock that keeps a second process out of a data directory.
//!
//! Invariant: the directory is free as soon as its [`DirectoryLock`] is dropped.

use std::fs::{File, TryLockError};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::Path;

use super::ballast;
use crate::files::io;
use crate::{Fault, Result};

pub(super) const LOCK_FILE: &str = "lock";

pub(super) struct DirectoryLock(File);

impl DirectoryLock {
    /// Locks the directory and writes this process's id into the lock file.
    pub(super) fn exclusive(path: &Path) -> Result<DirectoryLock> {
        let lock_path = path.join(LOCK_FILE);
        let options = File::options().read(true).write(true).create(true).truncate(false).open(&lock_path);
        let mut file = io("opening", &lock_path, options)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                let mut holder = String::new();
                // The process id only helps the operator: leave it out if it cannot be read.
                let read = file.read_to_string(&mut holder).is_ok() && !holder.trim().is_empty();
                let holder = if read { format!(" (pid {})", holder.trim()) } else { String::new() };
                return Err(Fault::directory(format!(
                    "The data directory {} is in use by another psdb process{holder}. Stop it first, or choose another \
                     directory.",
                    path.display()
                )));
            }
            Err(TryLockError::Error(error)) => return io("locking", &lock_path, Err(error)),
        }
        let mut lock = DirectoryLock(file);
        ballast::make_room(path);
        io("writing", &lock_path, lock.0.set_len(0))?;
        io("writing", &lock_path, lock.0.seek(SeekFrom::Start(0)))?;
        io("writing", &lock_path, writeln!(lock.0, "{}", std::process::id()))?;
        Ok(lock)
    }

    /// Locks a directory that may be read-only.
    pub(super) fn without_writing(path: &Path) -> Result<DirectoryLock> {
        // A copy may lack the file, and then no node runs on it.
        let file = io("opening", path, File::open(path.join(LOCK_FILE)).or_else(|_| File::open(path)))?;
        match file.try_lock_shared() {
            Ok(()) => Ok(DirectoryLock(file)),
            Err(TryLockError::WouldBlock) => Err(Fault::directory(format!(
                "The data directory {} is in use by another psdb process. Stop it first.",
                path.display()
            ))),
            Err(TryLockError::Error(error)) => io("locking", path, Err(error)),
        }
    }
}

impl Drop for DirectoryLock {
    /// Closing the file is not enough: a child process that another thread is starting shares the lock until it runs its program.
    fn drop(&mut self) {
        // After a failure, the lock ends with the last descriptor of the file.
        self.0.unlock().ok();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_descriptor_that_a_child_has_inherited_does_not_keep_the_lock() {
        let folder = tempfile::tempdir().expect("a temporary directory");
        for take in [DirectoryLock::exclusive, DirectoryLock::without_writing] {
            let lock = take(folder.path()).expect("is free");
            let _inherited = lock.0.try_clone().expect("another descriptor");
            assert!(DirectoryLock::exclusive(folder.path()).is_err());
            drop(lock);
            assert!(DirectoryLock::exclusive(folder.path()).is_ok());
        }
    }
}
