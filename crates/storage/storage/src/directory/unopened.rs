//! What can be said of a data directory without opening it. Invariant: nothing here writes or locks.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use super::identity::{self, Format, IDENTITY_FILE};
use super::{DataDirectory, LOCK_FILE, STORE_FOLDER};
use crate::{Fault, Result};

/// Files that only the storage engines of MongoDB write.
const MONGODB_FILES: [&str; 6] =
    ["WiredTiger", "WiredTiger.wt", "WiredTiger.turtle", "_mdb_catalog.wt", "storage.bson", "local.ns"];

impl DataDirectory {
    /// Fails if the directory has the data of MongoDB, and none of PSDB. A node would look as if it had lost that data.
    pub fn check_not_mongodb(path: &Path) -> Result<()> {
        match MONGODB_FILES.iter().find(|name| path.join(name).exists()) {
            Some(name) if !DataDirectory::has_identity(path) => Err(Fault::directory(format!(
                "{} is a data directory of MongoDB (it has the file {name}), which PSDB cannot read. Nothing in it was \
                 changed. Start PSDB on an empty directory and MongoDB on this one, and copy the data with 'psdb migrate \
                 --from mongodb://OLD --to mongodb://NEW', or with mongodump and mongorestore.",
                path.display()
            ))),
            _ => Ok(()),
        }
    }

    /// Whether the directory belongs to a node of a cluster.
    pub fn has_identity(path: &Path) -> bool {
        path.join(IDENTITY_FILE).exists()
    }

    /// Whether the directory belongs to a node, and has a format before the one that the engines write. Fails for a newer format.
    pub fn has_earlier_format(path: &Path) -> Result<bool> {
        Ok(identity::peek(path)?.is_some_and(|(_, format)| format < Format::CURRENT))
    }

    /// The path of the directory's store.
    pub fn store_path_in(path: &Path) -> PathBuf {
        path.join(STORE_FOLDER)
    }

    /// The process that has the directory open, if this one can see it. Needs Linux.
    pub fn holder(path: &Path) -> Option<u32> {
        let file_id = |path: &Path| path.metadata().ok().map(|facts| (facts.dev(), facts.ino()));
        let lock = path.join(LOCK_FILE);
        let (pid, lock_id) = (std::fs::read_to_string(&lock).ok()?.trim().parse().ok()?, file_id(&lock)?);
        // The number may be left from a process that has ended, or come from another container.
        let mut open = std::fs::read_dir(format!("/proc/{pid}/fd")).ok()?.flatten();
        open.any(|file| file_id(&file.path()) == Some(lock_id)).then_some(pid)
    }
}
