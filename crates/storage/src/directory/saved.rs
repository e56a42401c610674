//! Small files that a node needs even if its store and its Raft log are damaged. They are in the folder `saved`.
//!
//! Each is a sealed record in two copies, which are replaced one after the other. Invariant: the first copy is never older
//! than the second, so the first intact one has the newest contents that were saved completely.

use std::path::{Path, PathBuf};

use super::{DataDirectory, set_aside};
use crate::files::{
    PRIVATE_FILE, create_folder, read_if_present, remove_if_present, replace_file, sync_folder,
};
use crate::{Result, codec};

const FOLDER: &str = "saved";

impl DataDirectory {
    /// Saves a small file, durably. Only its owner can read it.
    pub fn save(&self, name: &str, contents: &[u8]) -> Result<()> {
        save(&self.path, name, contents)
    }

    /// What was last saved under this name. Restores a damaged or missing copy from the other one.
    pub fn load(&self, name: &str) -> Result<Option<Vec<u8>>> {
        load(&self.path, name)
    }

    /// Removes a saved file, durably.
    pub fn unsave(&self, name: &str) -> Result<()> {
        remove(&self.path, name)
    }
}

pub(super) fn save(directory: &Path, name: &str, contents: &[u8]) -> Result<()> {
    super::ballast::make_room(directory);
    create_folder(&directory.join(FOLDER))?;
    let record = codec::seal(contents);
    copies(directory, name).iter().try_for_each(|path| replace_file(path, &record, PRIVATE_FILE))
}

pub(super) fn load(directory: &Path, name: &str) -> Result<Option<Vec<u8>>> {
    let paths = copies(directory, name);
    let mut bodies = Vec::new();
    for path in &paths {
        let record = read_if_present(path)?;
        bodies.push(record.map(|record| codec::unseal(record.into(), &path.display().to_string())));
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
        replace_file(path, &codec::seal(intact), PRIVATE_FILE)?;
    }
    Ok(Some(intact.to_vec()))
}

pub(super) fn peek(directory: &Path, name: &str) -> Option<Vec<u8>> {
    let read = |path: &PathBuf| codec::unseal(read_if_present(path).ok()??.into(), name).ok();
    copies(directory, name).iter().find_map(read).map(Vec::from)
}

pub(super) fn remove(directory: &Path, name: &str) -> Result<()> {
    create_folder(&directory.join(FOLDER))?;
    copies(directory, name).iter().rev().try_for_each(|path| remove_if_present(path))?;
    sync_folder(&directory.join(FOLDER))
}

fn copies(directory: &Path, name: &str) -> [PathBuf; 2] {
    [1, 2].map(|copy| directory.join(FOLDER).join(format!("{name}.{copy}")))
}
