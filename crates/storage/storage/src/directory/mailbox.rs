//! Files by which a command on the same machine asks the node that has locked a data directory for something, and gets its answer.
//!
//! Invariant: a file is read only if it is complete, and if it belongs to the owner of the node's data. So whoever can send a
//! request could also read and change that data.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::DirectoryLock;
use crate::files::{PRIVATE_FILE, io, remove_if_present, replace_file};
use crate::{FaultKind, Result};

/// The place of one message in a data directory.
pub struct Mailbox {
    directory: PathBuf,
    file: PathBuf,
}

impl Mailbox {
    /// The file `name` in a data directory.
    pub fn new(directory: &Path, name: &str) -> Mailbox {
        Mailbox { directory: directory.to_owned(), file: directory.join(name) }
    }

    /// Whether a process has locked the directory.
    pub fn is_attended(&self) -> bool {
        DirectoryLock::without_writing(&self.directory).is_err_and(|fault| fault.kind == FaultKind::Directory)
    }

    /// Leaves a message, in place of an earlier one.
    pub fn put(&self, message: &[u8]) -> Result<()> {
        replace_file(&self.file, message, PRIVATE_FILE)
    }

    /// Removes the message and returns it. One of another user is only removed.
    pub fn take(&self) -> Result<Option<Vec<u8>>> {
        let mut file = match File::open(&self.file) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            opened => io("opening", &self.file, opened)?,
        };
        remove_if_present(&self.file)?;
        let store = self.directory.join(super::SUBDIRECTORIES[0]);
        if io("reading", &self.file, file.metadata())?.uid() != io("reading", &store, store.metadata())?.uid()
        {
            return Ok(None);
        }
        let mut message = Vec::new();
        io("reading", &self.file, file.read_to_end(&mut message))?;
        Ok(Some(message))
    }
}
