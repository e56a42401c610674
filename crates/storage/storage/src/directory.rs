//! The data directory: its lock, its identity, and the places of the store and the Raft log. The server opens it before
//! anything else on disk.
//!
//! Invariant: while a [`DataDirectory`] exists, no other process has the same directory open.

mod ballast;
mod lock;
mod as_found;
mod credentials;
mod identity;
mod initialisation;
mod keys;
mod mailbox;
mod metrics;
mod replacement;
mod saved;
mod set_aside;
mod unopened;

use std::path::{Path, PathBuf};

use parking_lot::Mutex;

pub use self::ballast::DirectoryVolume;
pub use self::identity::Identity;
use self::identity::{Format, IDENTITY_FILE};
pub use self::keys::KeyStatus;
use self::keys::SavedKeys;
use self::lock::{DirectoryLock, LOCK_FILE};
pub use self::mailbox::Mailbox;
pub use self::set_aside::SetAside;
use crate::blocking::{blocking, note_directory};
use crate::files::{create_folder, if_present, io, sync_folder};
use crate::{Fault, Keyring, MasterKey, Result};

const DERIVED_FOLDER: &str = "segments";
const STORE_FOLDER: &str = "store";
const SUBDIRECTORIES: [&str; 2] = [STORE_FOLDER, "raft"];

/// An open data directory.
pub struct DataDirectory {
    path: PathBuf,
    identity: Option<Identity>,
    keyring: Keyring,
    /// What the saved keyring has. Locked while it changes.
    keys: Mutex<Option<SavedKeys>>,
    /// Locked while a saved file or the certificate changes, so that a rewrite brings no older one back.
    saving: Mutex<()>,
    _lock: DirectoryLock,
}

impl DataDirectory {
    /// Opens `path`, or creates it, and locks it. Fails with a sentence for the operator when another process has it
    /// open, when MongoDB or a newer version wrote it, or when it holds data and its identity file is missing.
    pub fn open(path: &Path) -> Result<DataDirectory> {
        DataDirectory::open_with_keys(path, &[])
    }

    /// The same with master keys. One must fit if the directory is encrypted, and the first encrypts it from now on.
    pub fn open_with_keys(path: &Path, masters: &[MasterKey]) -> Result<DataDirectory> {
        if path.as_os_str().is_empty() || path.exists() && !path.is_dir() {
            return Err(Fault::directory(format!(
                "The data directory '{}' is not a directory.",
                path.display()
            )));
        }
        DataDirectory::check_not_mongodb(path)?;
        // Before anything is written, even the lock file.
        SavedKeys::read(path, masters)?;
        create_folder(path)?;
        note_directory(path);
        let lock = DirectoryLock::exclusive(path)?;
        set_aside::finish(path)?;
        replacement::finish(path)?;
        let identity = identity::read(path)?.map(|(identity, _)| identity);
        for subdirectory in SUBDIRECTORIES {
            if identity.is_none() {
                check_unused(path, subdirectory)?;
            }
            create_folder(&path.join(subdirectory))?;
        }
        sync_folder(path)?;
        let keys = SavedKeys::prepare(path, masters)?;
        let directory = DataDirectory { identity, ..DataDirectory::locked(path, lock, keys) };
        if directory.keyring.is_on() {
            directory.change_format(Format::encrypted)?;
        }
        Ok(directory)
    }

    fn locked(path: &Path, lock: DirectoryLock, keys: Option<SavedKeys>) -> DataDirectory {
        let keyring = keys.as_ref().map(SavedKeys::keyring).unwrap_or_default();
        DataDirectory {
            path: path.to_owned(),
            identity: None,
            keyring,
            keys: Mutex::new(keys),
            saving: Mutex::new(()),
            _lock: lock,
        }
    }

    /// The owner of the directory; `None` for a new one.
    pub fn identity(&self) -> Option<&Identity> {
        self.identity.as_ref()
    }

    /// Assigns a new directory to the given node, durably. Fails when it belongs to another.
    pub fn set_identity(&mut self, identity: Identity) -> Result<()> {
        match &self.identity {
            Some(own) if *own == identity => Ok(()),
            Some(own) => Err(Fault::directory(format!(
                "The data directory {} belongs to node {} of cluster {}, not to node {} of cluster {}.",
                self.path.display(),
                own.node_id,
                own.cluster_id,
                identity.node_id,
                identity.cluster_id
            ))),
            None => {
                identity::write(&self.path, &identity, self.current_format())?;
                self.identity = Some(identity);
                Ok(())
            }
        }
    }

    /// Records durably that the directory has the current format, so that programs without that format refuse the directory.
    pub fn raise_format(&self) -> Result<()> {
        self.change_format(|present| present.max(self.current_format()))
    }

    fn current_format(&self) -> Format {
        if self.keyring.is_on() { Format::CURRENT.encrypted() } else { Format::CURRENT }
    }

    fn change_format(&self, change: impl Fn(Format) -> Format) -> Result<()> {
        match identity::read(&self.path)? {
            Some((identity, present)) if change(present) != present => {
                identity::write(&self.path, &identity, change(present))
            }
            _ => Ok(()),
        }
    }

    /// The directory itself.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Fails when the directory belongs to a node and has no Raft log: without their votes, replicas must not return
    /// under their old ids. Call it before the engines are opened.
    pub fn check_raft_log(&self) -> Result<()> {
        let mut files = std::fs::read_dir(self.raft_path())
            .map_err(|error| Fault::io(format!("reading {}: {error}", self.raft_path().display())))?;
        match &self.identity {
            Some(identity) if files.next().is_none() => Err(Fault::corruption(format!(
                "The data directory {} belongs to {} and has no Raft log any more. If the log was moved, put it \
                 back",
                self.path.display(),
                identity.node_id
            ))),
            _ => Ok(()),
        }
    }

    /// The path of the store.
    pub fn store_path(&self) -> PathBuf {
        DataDirectory::store_path_in(&self.path)
    }

    /// The path of the files that are derived from the store. They are removed when it is replaced or set aside.
    pub fn derived_path(&self) -> PathBuf {
        self.path.join(DERIVED_FOLDER)
    }

    /// The path of the Raft log.
    pub fn raft_path(&self) -> PathBuf {
        self.path.join("raft")
    }

    /// Free space for this process on the disk of the directory, in bytes.
    pub fn free_bytes(&self) -> Result<u64> {
        free_bytes(&self.path)
    }

    /// Changes saved files or the certificate. Others may wait for the lock as long as for the disk.
    fn while_saving<T>(&self, work: impl FnOnce() -> T) -> T {
        blocking(|| {
            let _saving = self.saving.lock();
            work()
        })
    }
}

/// Free space for this process on the disk of a folder, in bytes.
fn free_bytes(path: &Path) -> Result<u64> {
    disk_facts(path).map(|facts| facts.f_bavail.saturating_mul(facts.f_frsize))
}

fn remove_derived(directory: &Path) -> Result<()> {
    let folder = directory.join(DERIVED_FOLDER);
    io("removing", &folder, if_present(std::fs::remove_dir_all(&folder)))?;
    sync_folder(directory)
}

fn disk_facts(path: &Path) -> Result<rustix::fs::StatVfs> {
    blocking(|| rustix::fs::statvfs(path)).map_err(|error| {
        Fault::io(format!("asking for the free space of {} failed: {error}", path.display()))
    })
}

/// Fails when a directory without an identity holds data. The identity is written before anything else, so it was lost.
fn check_unused(path: &Path, subdirectory: &str) -> Result<()> {
    let subdirectory = path.join(subdirectory);
    let used = match std::fs::read_dir(&subdirectory) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
        items => io("reading", &subdirectory, items)?.next().is_some(),
    };
    if used {
        return Err(Fault::corruption(format!(
            "{} holds data, but the identity file {} is gone. Bring the file back from a copy, or start in an empty \
             directory.",
            subdirectory.display(),
            path.join(IDENTITY_FILE).display()
        )));
    }
    Ok(())
}
