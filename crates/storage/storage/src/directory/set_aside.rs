//! The folder `set-aside` of a data directory: what a node has stopped using, and has not removed. Each occasion has a
//! numbered folder in it. The node never removes these; the operator does. Only a failed initialisation replaces
//! the folder of the one before.
//!
//! Invariant: once a node has begun to set its data aside, every start completes that before it reads anything.

use std::path::{Path, PathBuf};

use super::identity::{self, IDENTITY_FILE, Identity, SPARE};
use super::{DataDirectory, SUBDIRECTORIES, keys, saved};
use crate::files::{
    PRIVATE_FILE, create_folder, io, list_folder, remove_if_present, replace_file, sync_folder,
};
use crate::{Fault, Result};

pub(super) const FOLDER: &str = "set-aside";
/// The saved file that has the number of the folder to which the node's data is being moved.
pub(super) const MOVING: &str = "setting-aside";
const REASON_FILE: &str = "reason.txt";
/// Says that the directory had no plaintext when the folder was made, and that no rewrite has ended since.
const ENCRYPTED_FILE: &str = "encrypted.txt";

/// A folder with the former data of a node.
#[derive(Clone, Debug)]
pub struct SetAside {
    /// The numbered folder.
    pub folder: PathBuf,
    /// The path of its store.
    pub store: PathBuf,
    /// The path of its Raft log.
    pub raft: PathBuf,
    /// The former node, if its file can be read.
    pub identity: Option<Identity>,
}

impl DataDirectory {
    /// Moves the identity, the store and the Raft log to a new folder, and returns its path. The directory then belongs to
    /// no node. Certificates and saved files stay. The engines must be closed.
    pub fn set_aside(&mut self, reason: &str) -> Result<PathBuf> {
        let (number, folder) = new_folder(&self.path, reason)?;
        saved::save(&self.path, MOVING, &number.to_le_bytes())?;
        self.identity = None;
        finish(&self.path)?;
        SUBDIRECTORIES.iter().try_for_each(|name| create_folder(&self.path.join(name)))?;
        Ok(folder)
    }

    /// The folders that may have plaintext or earlier keys. No rewrite changes them.
    pub fn outdated_set_aside(&self) -> Result<Vec<PathBuf>> {
        let mut folders = list_folder(&self.path.join(FOLDER))?;
        folders.retain(|folder| !folder.join(ENCRYPTED_FILE).exists());
        Ok(folders)
    }

    /// The folders that have a store or a Raft log.
    pub fn data_set_aside(&self) -> Result<Vec<SetAside>> {
        let describe = |folder: PathBuf| {
            let [store, raft] = SUBDIRECTORIES.map(|name| folder.join(name));
            let identity = identity::peek(&folder).ok().flatten().map(|(identity, _)| identity);
            (store.exists() || raft.exists()).then_some(SetAside { folder, store, raft, identity })
        };
        Ok(list_folder(&self.path.join(FOLDER))?.into_iter().filter_map(describe).collect())
    }
}

/// Completes [`DataDirectory::set_aside`], if it has begun.
pub(super) fn finish(directory: &Path) -> Result<()> {
    let Some(number) = saved::load(directory, MOVING)? else { return Ok(()) };
    let number =
        number.try_into().map_err(|_| Fault::corruption(format!("the saved file {MOVING} is no number")))?;
    let folder = directory.join(FOLDER).join(u32::from_le_bytes(number).to_string());
    create_folder(&folder)?;
    super::remove_derived(directory)?;
    for name in SUBDIRECTORIES.into_iter().chain([IDENTITY_FILE]) {
        let path = directory.join(name);
        if path.exists() {
            io("moving", &path, std::fs::rename(&path, folder.join(name)))?;
        }
    }
    sync_folder(&folder)?;
    sync_folder(directory)?;
    saved::remove(directory, SPARE)?;
    saved::remove(directory, MOVING)
}

/// Called at the end of a rewrite.
pub(super) fn outdate(directory: &Path) -> Result<()> {
    let marks = list_folder(&directory.join(FOLDER))?.into_iter().map(|folder| folder.join(ENCRYPTED_FILE));
    marks.filter(|mark| mark.exists()).try_for_each(|mark| remove_if_present(&mark))
}

/// Keeps a damaged file, if it exists, before it is replaced.
pub(super) fn keep_file(directory: &Path, path: &Path) -> Result<()> {
    let Some(name) = path.file_name().filter(|_| path.exists()) else { return Ok(()) };
    let (_, folder) =
        new_folder(directory, &format!("{} was damaged, and has been restored", name.display()))?;
    io("copying", path, std::fs::copy(path, folder.join(name)))?;
    sync_folder(&folder)
}

pub(super) fn new_folder(directory: &Path, reason: &str) -> Result<(u32, PathBuf)> {
    let all = directory.join(FOLDER);
    create_folder(&all)?;
    let number_of = |path: &PathBuf| path.file_name()?.to_str()?.parse::<u32>().ok();
    let number = list_folder(&all)?.iter().filter_map(number_of).max().unwrap_or(0).saturating_add(1);
    let folder = all.join(number.to_string());
    create_folder(&folder)?;
    replace_file(&folder.join(REASON_FILE), format!("{reason}\n").as_bytes(), PRIVATE_FILE)?;
    if keys::is_all_encrypted(directory) {
        replace_file(
            &folder.join(ENCRYPTED_FILE),
            b"The keys of these files are in ../../saved.\n",
            PRIVATE_FILE,
        )?;
    }
    Ok((number, folder))
}
