//! Operations on files and folders that the parts of this crate share. Each error names the operation and the path.

use std::fs::{DirBuilder, File};
use std::io::{ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::{Fault, Result};

/// The mode of a file that only its owner can read.
pub(crate) const PRIVATE_FILE: u32 = 0o600;
const PRIVATE_FOLDER: u32 = 0o700;

/// Converts an I/O error into a fault.
pub(crate) fn io<T>(what: &str, path: &Path, result: std::io::Result<T>) -> Result<T> {
    result.map_err(|error| Fault::io(format!("{what} {} failed: {error}", path.display())))
}

/// Creates a folder that only its owner can enter, unless it exists. Missing folders above it get the usual mode.
pub(crate) fn create_folder(path: &Path) -> Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    io("creating", path, std::fs::create_dir_all(folder_of(path)))?;
    io("creating", path, DirBuilder::new().recursive(true).mode(PRIVATE_FOLDER).create(path))?;
    sync_folder(folder_of(path))
}

/// Makes the names in a folder durable.
pub(crate) fn sync_folder(path: &Path) -> Result<()> {
    io("fsync of", path, io("opening", path, File::open(path))?.sync_all())
}

/// The paths of a folder's items, sorted. A missing folder has none.
pub(crate) fn list_folder(path: &Path) -> Result<Vec<PathBuf>> {
    let items = match std::fs::read_dir(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        items => io("reading", path, items)?,
    };
    let mut paths: Vec<_> = io("reading", path, items.map(|item| Ok(item?.path())).collect())?;
    paths.sort();
    Ok(paths)
}

/// The contents of a file; `None` if there is no such file.
pub(crate) fn read_if_present(path: &Path) -> Result<Option<Vec<u8>>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => io("reading", path, result).map(Some),
    }
}

/// Removes a file, if there is one.
pub(crate) fn remove_if_present(path: &Path) -> Result<()> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => io("removing", path, result),
    }
}

/// Replaces a file, or creates it. On return, the new contents are durable. A crash leaves the old or the new ones.
pub(crate) fn replace_file(path: &Path, contents: &[u8], mode: u32) -> Result<()> {
    let new = path.with_added_extension("new");
    // A file that an interrupted attempt left behind may have another mode.
    remove_if_present(&new)?;
    let mut file = io("creating", &new, File::options().write(true).create_new(true).mode(mode).open(&new))?;
    io("writing", &new, file.write_all(contents))?;
    io("fsync of", &new, file.sync_all())?;
    io("renaming", &new, std::fs::rename(&new, path))?;
    sync_folder(folder_of(path))
}

/// The folder that contains a file or a folder.
pub(crate) fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
