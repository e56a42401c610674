//! Opens the directory of a stopped node without repairing it, for a recovery or for reading.
//!
//! Invariant: it needs no write, so it works on a read-only mount and on a full disk. Only an exchange of the data that a crash
//! has interrupted must be completed first.

use std::path::Path;

use super::{DataDirectory, DirectoryLock, Identity, SavedKeys, identity, replacement, saved, set_aside};
use crate::{FaultKind, MasterKey, Result};

impl DataDirectory {
    /// Opens and locks an existing directory. `infer` is asked for its identity if that file and its spare are both lost.
    pub fn open_as_found(
        path: &Path,
        masters: &[MasterKey],
        infer: impl FnOnce(&DataDirectory) -> Option<Identity>,
    ) -> Result<DataDirectory> {
        SavedKeys::read_as_found(path, masters)?;
        let lock = match DirectoryLock::exclusive(path) {
            Err(fault) if fault.kind != FaultKind::Directory => DirectoryLock::without_writing(path)?,
            locked => locked?,
        };
        set_aside::finish(path)?;
        replacement::finish(path)?;
        let mut directory = DataDirectory::locked(path, lock, SavedKeys::read_as_found(path, masters)?);
        directory.identity =
            identity::peek(path)?.map(|(identity, _)| identity).or_else(|| infer(&directory));
        Ok(directory)
    }

    /// What was last saved under this name, if a copy can be read. Restores nothing.
    pub fn peek(&self, name: &str) -> Option<Vec<u8>> {
        saved::intact_copies(&self.path, name, &self.keyring).next()
    }
}
