//! Operations on files and folders that the parts of this crate and `conversion` share. Each error names the operation and the path.
//!
//! The methods work on any [`FileSystem`], and the functions on that of the operating system.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::file_system::{FileSystem, OsFileSystem};
use crate::{Fault, Result, blocking};

/// The mode of a file that only its owner can read.
pub const PRIVATE_FILE: u32 = 0o600;
const PRIVATE_FOLDER: u32 = 0o700;
/// The process's mask takes bits away from it.
const USUAL_FOLDER: u32 = 0o777;

const OS: &dyn FileSystem = &OsFileSystem;

/// Converts an I/O error into a fault.
pub fn io<T>(what: &str, path: &Path, result: std::io::Result<T>) -> Result<T> {
    result.map_err(|error| {
        let message = format!("{what} {} failed: {error}", path.display());
        match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => Fault::full(message),
            _ => Fault::io(message),
        }
    })
}

/// The same for an fsync. It is never tried again, even if space was lacking: the system may have forgotten the writes.
pub(crate) fn synced(path: &Path, result: std::io::Result<()>) -> Result<()> {
    io("fsync of", path, result).map_err(|fault| Fault::io(fault.message))
}

impl dyn FileSystem {
    /// Durably creates a folder that only its owner can enter, unless it exists. Missing folders above it get the usual mode.
    pub(crate) fn ensure_folder(&self, path: &Path) -> Result<()> {
        self.ensure_folder_with(path, PRIVATE_FOLDER)
    }

    fn ensure_folder_with(&self, path: &Path, mode: u32) -> Result<()> {
        let (above, items) = (folder_of(path), self.list(path));
        match items.as_deref().map_err(std::io::Error::kind) {
            // The process that has created it may have ended before the fsync.
            Ok([]) => {}
            Ok(_) | Err(ErrorKind::PermissionDenied) => return Ok(()),
            Err(_) => {
                if above != path && path.parent().is_some() {
                    self.ensure_folder_with(above, USUAL_FOLDER)?;
                }
                match self.create_folder(path, mode) {
                    Err(error) if error.kind() == ErrorKind::AlreadyExists && self.list(path).is_ok() => {}
                    created => io("creating", path, created)?,
                }
            }
        }
        match self.sync_folder(above) {
            // Somebody else has created it, in a folder that this process cannot change.
            Err(error) if items.is_ok() && is_foreign(error.kind()) => Ok(()),
            result => synced(above, result),
        }
    }

    /// The paths of a folder's items, sorted. A missing folder has none.
    pub(crate) fn list_folder(&self, path: &Path) -> Result<Vec<PathBuf>> {
        let mut paths = io("reading", path, if_present(self.list(path)))?.unwrap_or_default();
        paths.sort();
        Ok(paths)
    }

    /// The contents of a file; `None` if there is no such file.
    pub(crate) fn read_if_present(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        let contents = self.open(path).and_then(|file| {
            let mut contents = vec![0; file.bytes()? as usize];
            blocking(|| file.read_at(&mut contents, 0)).map(|()| contents)
        });
        io("reading", path, if_present(contents))
    }

    /// Removes a file, if there is one.
    pub fn remove_if_present(&self, path: &Path) -> Result<()> {
        io("removing", path, if_present(self.remove(path))).map(drop)
    }

    /// Replaces a file, or creates it. On return, the new contents are durable. A crash leaves the old or the new ones.
    pub fn replace_file(&self, path: &Path, contents: &[u8], mode: u32) -> Result<()> {
        let new = path.with_added_extension("new");
        // A file that an interrupted attempt left behind may have another mode.
        self.remove_if_present(&new)?;
        let file = io("creating", &new, self.create(&new, mode))?;
        io("writing", &new, file.write_at(contents, 0))?;
        synced(&new, file.sync())?;
        io("renaming", &new, self.rename(&new, path))?;
        synced(folder_of(path), self.sync_folder(folder_of(path)))
    }
}

fn is_foreign(error: ErrorKind) -> bool {
    use ErrorKind::{InvalidInput, NotFound, PermissionDenied, ReadOnlyFilesystem};
    matches!(error, InvalidInput | NotFound | PermissionDenied | ReadOnlyFilesystem)
}

/// `None` instead of the error that something was not found.
pub(crate) fn if_present<T>(result: std::io::Result<T>) -> std::io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn create_folder(path: &Path) -> Result<()> {
    OS.ensure_folder(path)
}

pub(crate) fn sync_folder(path: &Path) -> Result<()> {
    synced(path, OS.sync_folder(path))
}

/// The paths of a folder's items, sorted. A missing folder has none.
pub fn list_folder(path: &Path) -> Result<Vec<PathBuf>> {
    OS.list_folder(path)
}

/// The contents of a file; `None` if there is no such file.
pub fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>> {
    OS.read_if_present(path)
}

pub(crate) fn remove_if_present(path: &Path) -> Result<()> {
    OS.remove_if_present(path)
}

pub(crate) fn replace_file(path: &Path, contents: &[u8], mode: u32) -> Result<()> {
    OS.replace_file(path, contents, mode)
}

/// The folder that contains a file or a folder.
pub(crate) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
