//! The keyring of an encrypted data directory, in the saved file `keys`.
//!
//! Invariants: a data key is used only after both copies of the file have it. A master key that is missing or wrong, and a lost keyring,
//! are faults of the kind `Directory`, so the node repairs nothing.

use std::path::Path;

use super::credentials::CREDENTIAL_FILE;
use super::{DataDirectory, Format, identity, replacement, saved, set_aside};
use crate::encryption::{DataKeys, Key, KeyId, Location, SECRET_BYTES};
use crate::files::{list_folder, read_if_present};
use crate::{Fault, Keyring, MasterKey, Result};

pub(super) const FILE: &str = "keys";

/// What the keyring says about a directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyStatus {
    /// The key that a start needs.
    pub master: KeyId,
    /// Whether files from before encryption was turned on may be left.
    pub has_plaintext: bool,
    /// Whether anything may not be under the current data key.
    pub is_rewriting: bool,
    /// The last request of [`DataDirectory::begin_rewrite`], or 0.
    pub request: i64,
    /// The same for [`DataDirectory::set_master_key`].
    pub rotation: i64,
}

#[derive(Clone)]
pub(super) struct SavedKeys {
    master: Key,
    data: DataKeys,
    is_rewriting: bool,
    request: i64,
    rotation: i64,
}

impl SavedKeys {
    /// Changes nothing. `None` if the directory is not encrypted.
    pub(super) fn read(directory: &Path, masters: &[MasterKey]) -> Result<Option<SavedKeys>> {
        let (shown, mut is_encrypted) =
            (directory.display(), format_of(directory)?.is_some_and(Format::is_encrypted));
        for path in saved::copies(directory, FILE).iter().filter(|path| path.exists()) {
            // A file that this user may not read is not lost.
            is_encrypted |= read_if_present(path)?.is_some();
        }
        // After an interrupted change, both master keys fit. But a shorter copy lacks a data key.
        let mut copies = Vec::from_iter(saved::intact_copies(directory, FILE, &Keyring::default()));
        let longest = copies.iter().map(Vec::len).max();
        copies.retain(|copy| Some(copy.len()) == longest);
        let opened = copies
            .iter()
            .find_map(|copy| masters.iter().find_map(|master| SavedKeys::decode(copy.clone(), &master.0)));
        if opened.is_some() || !is_encrypted {
            opened.iter().try_for_each(|keys| keys.check_belongs(directory))?;
            return Ok(opened);
        }
        let given = Vec::from_iter(masters.iter().map(|master| master.id().to_string()));
        let needed = copies
            .first()
            .and_then(|copy| KeyId::of_envelope(copy))
            .filter(|id| !given.contains(&id.to_string()));
        Err(Fault::directory(match (needed, given.is_empty()) {
            (Some(needed), true) => format!(
                "The data directory {shown} is encrypted with the master key {needed}. Give that key with --encryption-key-file or \
                 --encryption-key-command. Nothing was changed."
            ),
            (Some(needed), false) => format!(
                "The data directory {shown} is encrypted with the master key {needed}, not with {}. Give that key too, on a line \
                 after the current one. Nothing was changed.",
                given.join(" or ")
            ),
            (None, _) => format!(
                "The data directory {shown} is encrypted, and both copies of its keyring, saved/{FILE}.1 and .2, are damaged or \
                 missing. Bring one back from a copy, or start the node on an empty directory with --join. Nothing was changed."
            ),
        }))
    }

    /// Fails for an earlier keyring, or that of another node: all newer files would look damaged. The certificate is the first file that gets a
    /// new key. If it is as old as the keyring, the saved files tell, and at last the store's manifest.
    fn check_belongs(&self, directory: &Path) -> Result<()> {
        let (keyring, saved) = (self.keyring(), list_folder(&directory.join(saved::FOLDER))?);
        for path in [directory.join(CREDENTIAL_FILE)].into_iter().chain(saved) {
            // A saved file that cannot be read has another copy.
            let record = read_if_present(&path).ok().flatten().unwrap_or_default();
            KeyId::of_intact_record(record.into())
                .map_or(Ok(()), |id| keyring.check_has(id, path.display()))?;
        }
        Ok(())
    }

    /// The same for a stopped node. Data that was set aside has the keys of the directory around it.
    pub(super) fn read_as_found(directory: &Path, masters: &[MasterKey]) -> Result<Option<SavedKeys>> {
        let whole = directory.canonicalize().unwrap_or_default();
        match whole.parent().filter(|folder| folder.ends_with(set_aside::FOLDER)).and_then(Path::parent) {
            Some(around)
                if format_of(directory)?.is_some_and(Format::is_encrypted)
                    && saved::peek(directory, FILE).is_none() =>
            {
                let keys = SavedKeys::read(around, masters)?;
                Ok(keys.map(|keys| SavedKeys { data: DataKeys { has_plaintext: true, ..keys.data }, ..keys }))
            }
            _ => SavedKeys::read(directory, masters),
        }
    }

    /// Reads the keyring of a locked directory or makes one, and saves it under the first master key.
    pub(super) fn prepare(directory: &Path, masters: &[MasterKey]) -> Result<Option<SavedKeys>> {
        let found = SavedKeys::read(directory, masters)?;
        let Some(MasterKey(master)) = masters.first().cloned() else { return Ok(None) };
        let keys = match (found, format_of(directory)?) {
            (Some(found), _) if found.master.id == master.id && has_equal_copies(directory) => {
                return Ok(Some(found));
            }
            (Some(found), _) => SavedKeys { master, ..found },
            (None, Some(format)) if format < Format::CURRENT => {
                return Err(Fault::directory(format!(
                    "The data directory {} has an earlier format, which cannot be encrypted. Start the node once without a \
                     key, which converts the directory, and then restart it with one.",
                    directory.display()
                )));
            }
            (None, _) => {
                let has_plaintext =
                    [saved::FOLDER, CREDENTIAL_FILE].iter().any(|name| directory.join(name).exists());
                SavedKeys {
                    master,
                    data: DataKeys { keys: vec![Key::random()], has_plaintext },
                    is_rewriting: has_plaintext,
                    request: 0,
                    rotation: 0,
                }
            }
        };
        keys.save(directory).map(|()| Some(keys))
    }

    pub(super) fn keyring(&self) -> Keyring {
        Keyring::of(self.data.clone())
    }

    fn save(&self, directory: &Path) -> Result<()> {
        let secrets = Vec::from_iter(self.data.keys.iter().flat_map(|key| key.secret));
        let has_plaintext = self.data.has_plaintext;
        let mut stored = vec![has_plaintext.into()];
        let parts: [&[u8]; 4] = [
            &[self.is_rewriting.into()],
            &self.request.to_le_bytes(),
            &self.rotation.to_le_bytes(),
            &secrets,
        ];
        self.master.encrypt_into(&mut stored, &parts, Location::Keyring { has_plaintext });
        saved::save(directory, FILE, &stored)
    }

    fn decode(mut stored: Vec<u8>, master: &Key) -> Option<SavedKeys> {
        let (flag, envelope) = stored.split_first_mut()?;
        let has_plaintext = *flag != 0;
        let (is_rewriting, rest) =
            master.decrypt(envelope, Location::Keyring { has_plaintext })?.split_first()?;
        let (request, rest) = rest.split_first_chunk()?;
        let (rotation, secrets) = rest.split_first_chunk()?;
        let keys = secrets.as_chunks::<SECRET_BYTES>().0.iter().copied().map(Key::new).collect();
        let (is_rewriting, request) = (*is_rewriting != 0, i64::from_le_bytes(*request));
        Some(SavedKeys {
            master: master.clone(),
            data: DataKeys { keys, has_plaintext },
            is_rewriting,
            request,
            rotation: i64::from_le_bytes(*rotation),
        })
    }
}

fn format_of(directory: &Path) -> Result<Option<Format>> {
    Ok(identity::peek(directory)?.map(|(_, format)| format))
}

fn has_equal_copies(directory: &Path) -> bool {
    let copies = Vec::from_iter(saved::intact_copies(directory, FILE, &Keyring::default()));
    matches!(&copies[..], [first, second] if first == second)
}

/// Needs no key.
pub(super) fn is_all_encrypted(directory: &Path) -> bool {
    saved::peek(directory, FILE).is_some_and(|stored| stored.starts_with(&[0]))
}

impl DataDirectory {
    /// Whether the directory at `path` is encrypted with this master key. Changes nothing.
    pub fn has_master_key(path: &Path, master: &MasterKey) -> bool {
        matches!(SavedKeys::read(path, std::slice::from_ref(master)), Ok(Some(_)))
    }

    /// What its engines encrypt with.
    pub fn keyring(&self) -> Keyring {
        self.keyring.clone()
    }

    /// `None` if it is not encrypted.
    pub fn key_status(&self) -> Option<KeyStatus> {
        self.keys.lock().as_ref().map(|keys| KeyStatus {
            master: keys.master.id,
            has_plaintext: keys.data.has_plaintext,
            is_rewriting: keys.is_rewriting,
            request: keys.request,
            rotation: keys.rotation,
        })
    }

    /// Saves the keyring under another master key, and records which request has asked for it. No other file changes.
    pub fn set_master_key(&self, master: &MasterKey, request: i64) -> Result<()> {
        self.change_keys(|keys| (keys.master, keys.rotation) = (master.0.clone(), request))
    }

    /// Makes a new data key the current one, and records which request has asked for it.
    pub fn begin_rewrite(&self, request: i64) -> Result<()> {
        self.change_keys(|keys| {
            keys.data.keys.push(Key::random());
            (keys.is_rewriting, keys.request) = (true, request);
        })?;
        self.rewrite_credential()
    }

    /// Rewrites its own small files, and records that all files are under the current key. Call it when those of the engines are.
    pub fn complete_rewrite(&self) -> Result<()> {
        self.rewrite_saved()?;
        // An unfinished recovery may have left a copy of all data.
        replacement::remove_folder(&self.path)?;
        set_aside::outdate(&self.path)?;
        self.rewrite_credential()?;
        self.change_keys(|keys| (keys.is_rewriting, keys.data.has_plaintext) = (false, false))
    }

    /// Saves the keyring again if a copy is damaged or missing. No other node has these keys.
    pub fn verify_keyring(&self) -> Result<()> {
        if has_equal_copies(&self.path) { Ok(()) } else { self.change_keys(|_| ()) }
    }

    fn change_keys(&self, change: impl FnOnce(&mut SavedKeys)) -> Result<()> {
        let mut keys = self.keys.lock();
        let mut changed =
            keys.clone().ok_or_else(|| Fault::directory("the data directory is not encrypted"))?;
        change(&mut changed);
        changed.save(&self.path)?;
        self.keyring.change(|data| *data = changed.data.clone());
        *keys = Some(changed);
        Ok(())
    }
}
