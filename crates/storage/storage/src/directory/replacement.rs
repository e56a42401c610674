//! Replaces the store and the Raft log of a data directory by new ones, and sets the old ones aside.
//!
//! The new ones are written in the folder `replacement`. Invariant: after a crash at any moment, the next process finds all of the
//! old data or all of the new.

use std::path::{Path, PathBuf};

use super::identity::IDENTITY_FILE;
use super::{DataDirectory, SUBDIRECTORIES, saved, set_aside};
use crate::files::{io, sync_folder};
use crate::{Fault, Result};

const FOLDER: &str = "replacement";
/// The saved file that says that the replacement is complete. It has the path to which the old data is being moved.
pub(super) const REPLACING: &str = "replacing";

impl DataDirectory {
    /// An empty data directory of the same node, inside this one. Removes what an earlier attempt has left there.
    pub fn begin_replacement(&self) -> Result<DataDirectory> {
        remove_folder(&self.path)?;
        let mut replacement = DataDirectory::open(&self.path.join(FOLDER))?;
        replacement.keyring = self.keyring.clone();
        self.identity.iter().try_for_each(|identity| replacement.set_identity(identity.clone()))?;
        Ok(replacement)
    }

    /// Removes what an attempt has left that was never completed.
    pub fn remove_unfinished_replacement(&self) -> Result<()> {
        remove_folder(&self.path)
    }

    /// Takes over the data of the replacement, and returns where the old data is now. The engines of both must be closed.
    pub fn replace(&mut self, replacement: DataDirectory, reason: &str) -> Result<PathBuf> {
        drop(replacement);
        let (_, aside) = set_aside::new_folder(&self.path, reason)?;
        let inside = aside.strip_prefix(&self.path).expect("it was made in the directory");
        saved::save(&self.path, REPLACING, inside.to_string_lossy().as_bytes())?;
        finish(&self.path)?;
        Ok(aside)
    }
}

/// Completes [`DataDirectory::replace`], if it has begun.
pub(super) fn finish(directory: &Path) -> Result<()> {
    let Some(inside) = saved::load(directory, REPLACING)? else { return Ok(()) };
    let damaged = |_| Fault::corruption(format!("the saved file {REPLACING} has no path"));
    let aside = directory.join(String::from_utf8(inside).map_err(damaged)?);
    super::remove_derived(directory)?;
    for name in SUBDIRECTORIES.into_iter().chain([IDENTITY_FILE]) {
        let (old, new) = (directory.join(name), directory.join(FOLDER).join(name));
        if !new.exists() {
            continue;
        }
        if old.exists() {
            io("moving", &old, std::fs::rename(&old, aside.join(name)))?;
            sync_folder(&aside)?;
        }
        io("moving", &new, std::fs::rename(&new, &old))?;
        sync_folder(directory)?;
    }
    remove_folder(directory)?;
    saved::remove(directory, REPLACING)
}

pub(super) fn remove_folder(directory: &Path) -> Result<()> {
    let folder = directory.join(FOLDER);
    if folder.exists() {
        io("removing", &folder, std::fs::remove_dir_all(&folder))?;
    }
    sync_folder(directory)
}

#[cfg(test)]
mod tests {
    use base::NodeId;

    use super::*;
    use crate::Identity;

    #[test]
    fn a_crash_after_any_move_leaves_all_of_the_new_data_and_keeps_the_old() {
        let moves = ["store", "raft", IDENTITY_FILE].map(|name| {
            [(name.to_owned(), format!("set-aside/1/{name}")), (format!("{FOLDER}/{name}"), name.to_owned())]
        });
        for done in 0..=6 {
            let temporary = tempfile::tempdir().expect("a temporary directory");
            let (path, identity) =
                (temporary.path(), Identity { cluster_id: "c".to_owned(), node_id: NodeId(2) });
            let mut directory = DataDirectory::open(path).expect("opens");
            directory.set_identity(identity.clone()).expect("written");
            let replacement = directory.begin_replacement().expect("begins");
            for (of, text) in [(&directory, "old"), (&replacement, "new")] {
                std::fs::write(of.store_path().join("file"), text).expect("written");
                std::fs::write(of.raft_path().join("file"), text).expect("written");
            }
            set_aside::new_folder(path, "a test").expect("created");
            directory.save(REPLACING, b"set-aside/1").expect("saved");
            drop((directory, replacement));
            for (from, to) in moves.iter().flatten().take(done) {
                std::fs::rename(path.join(from), path.join(to)).expect("moved");
            }
            assert_eq!(DataDirectory::open(path).expect("opens").identity(), Some(&identity));
            let texts = ["store/file", "raft/file", "set-aside/1/store/file", "set-aside/1/raft/file"]
                .map(|file| std::fs::read_to_string(path.join(file)).expect("there"));
            assert_eq!(texts, ["new", "new", "old", "old"], "after {done} moves");
            assert!(!path.join(FOLDER).exists());
        }
    }
}
