//! Small files that a node needs even if its store and its Raft log are damaged. They are in the folder `saved`.
//!
//! Each is a sealed record in two copies, which are replaced one after the other. Invariant: the first copy is never older
//! than the second, so the first intact one has the newest contents that were saved completely.
//!
//! The methods encrypt with the directory's keyring. The functions do not, and are for the files in [`PLAIN`].

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use super::{DataDirectory, identity, keys, replacement, set_aside};
use crate::encryption::Location;
use crate::files::{
    PRIVATE_FILE, create_folder, list_folder, read_if_present, remove_if_present, replace_file, sync_folder,
};
use crate::{FaultKind, Keyring, Result};

pub(super) const FOLDER: &str = "saved";
/// These are read before the keyring is open.
const PLAIN: [&str; 4] = [identity::SPARE, keys::FILE, replacement::REPLACING, set_aside::MOVING];

impl DataDirectory {
    /// Saves a small file, durably. Only its owner can read it.
    pub fn save(&self, name: &str, contents: &[u8]) -> Result<()> {
        self.while_saving(|| save_with(&self.path, name, contents, &self.keyring))
    }

    /// What was last saved under this name. Restores a damaged or missing copy from the other one.
    pub fn load(&self, name: &str) -> Result<Option<Vec<u8>>> {
        self.while_saving(|| load_with(&self.path, name, &self.keyring))
    }

    /// Removes a saved file, durably.
    pub fn unsave(&self, name: &str) -> Result<()> {
        self.while_saving(|| remove(&self.path, name))
    }

    /// Saves each file again, with the current key.
    pub(super) fn rewrite_saved(&self) -> Result<()> {
        let _saving = self.saving.lock();
        let paths = list_folder(&self.path.join(FOLDER))?;
        let names = BTreeSet::from_iter(paths.iter().filter_map(|path| path.file_prefix()?.to_str()));
        for name in names.into_iter().filter(|name| !PLAIN.contains(name)) {
            let paths = copies(&self.path, name);
            paths.iter().try_for_each(|path| remove_if_present(&path.with_added_extension("new")))?;
            match load_with(&self.path, name, &self.keyring) {
                Ok(Some(contents)) => save_with(&self.path, name, &contents, &self.keyring)?,
                Err(fault) if fault.kind == FaultKind::Corruption => {
                    return Err(
                        fault.context(format_args!("both copies of the saved file {name} are damaged"))
                    );
                }
                other => drop(other?),
            }
        }
        Ok(())
    }
}

pub(super) fn save(directory: &Path, name: &str, contents: &[u8]) -> Result<()> {
    save_with(directory, name, contents, &Keyring::default())
}

fn save_with(directory: &Path, name: &str, contents: &[u8], keyring: &Keyring) -> Result<()> {
    super::ballast::make_room(directory);
    create_folder(&directory.join(FOLDER))?;
    let record = keyring.seal(contents, Location::Saved { name });
    copies(directory, name).iter().try_for_each(|path| replace_file(path, &record, PRIVATE_FILE))
}

pub(super) fn load(directory: &Path, name: &str) -> Result<Option<Vec<u8>>> {
    load_with(directory, name, &Keyring::default())
}

fn load_with(directory: &Path, name: &str, keyring: &Keyring) -> Result<Option<Vec<u8>>> {
    let (paths, location) = (copies(directory, name), Location::Saved { name });
    let mut bodies = Vec::new();
    for path in &paths {
        let record = read_if_present(path)?;
        bodies
            .push(record.map(|record| keyring.unseal(record.into(), location, &path.display().to_string())));
    }
    let Some(intact) = bodies.iter().flatten().flatten().next() else {
        return bodies.into_iter().flatten().next().transpose().map(|_| None);
    };
    for (path, body) in paths.iter().zip(&bodies) {
        match body {
            Some(Ok(body)) if body == intact => continue,
            Some(Err(fault)) => {
                tracing::warn!(%fault, "a file is damaged; its other copy replaces it");
                set_aside::keep_file(directory, path)?;
            }
            _ => {}
        }
        replace_file(path, &keyring.seal(intact, location), PRIVATE_FILE)?;
    }
    Ok(Some(intact.to_vec()))
}

pub(super) fn peek(directory: &Path, name: &str) -> Option<Vec<u8>> {
    intact_copies(directory, name, &Keyring::default()).next()
}

pub(super) fn intact_copies(
    directory: &Path,
    name: &str,
    keyring: &Keyring,
) -> impl Iterator<Item = Vec<u8>> {
    let read = move |path: PathBuf| {
        keyring.unseal(read_if_present(&path).ok()??.into(), Location::Saved { name }, name).ok()
    };
    copies(directory, name).into_iter().filter_map(read).map(Vec::from)
}

pub(super) fn remove(directory: &Path, name: &str) -> Result<()> {
    create_folder(&directory.join(FOLDER))?;
    copies(directory, name).iter().rev().try_for_each(|path| remove_if_present(path))?;
    sync_folder(&directory.join(FOLDER))
}

pub(super) fn copies(directory: &Path, name: &str) -> [PathBuf; 2] {
    [1, 2].map(|copy| directory.join(FOLDER).join(format!("{name}.{copy}")))
}
