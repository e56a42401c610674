//! Files that are derived from the store, and can be made again (the crate `segments`).
//!
//! A large one is written once, in pages with checksums, so that any part can be read and checked alone. A small one is replaced as
//! a whole. Invariant: a read returns the bytes that were written, or a fault.
//!
//! An encrypted file begins with a mark and the id of its key, and has envelopes in place of checksums.

use std::path::PathBuf;
use std::sync::Arc;

use crate::encryption::{ENVELOPE_BYTES, KEY_ID_BYTES, Key, KeyId, Location};
use crate::file_system::{FileSystem, OpenFile};
use crate::files::{PRIVATE_FILE, if_present, io, synced};
use crate::{DiskBudget, DiskReservation, Fault, Keyring, Purpose, Result};

const PAGE_BYTES: usize = 4096;
const CHECKSUM_BYTES: usize = 4;
/// The contents of a page. Only the last one of a file has fewer.
pub const PAYLOAD_BYTES: usize = PAGE_BYTES - CHECKSUM_BYTES;
const ENCRYPTED_MARK: &[u8] = b"PSDBSENC";
const ENCRYPTED_HEAD_BYTES: usize = ENCRYPTED_MARK.len() + KEY_ID_BYTES;
/// What a rewrite copies at a time.
const COPIED_BYTES: usize = 256 * PAYLOAD_BYTES;

/// The folder of these files. It is created with the first one.
#[derive(Clone, Debug)]
pub struct DerivedFolder {
    /// Where it is.
    pub system: Arc<dyn FileSystem>,
    /// Its path.
    pub path: PathBuf,
    /// Its files count as background work.
    pub budget: DiskBudget,
    /// How many of its files readers may keep open.
    pub open_files_max: usize,
    /// What its files are encrypted with.
    pub keyring: Keyring,
}

impl DerivedFolder {
    /// The names of its files.
    pub fn names(&self) -> Result<Vec<String>> {
        let paths = self.system.list_folder(&self.path)?;
        Ok(paths.iter().filter_map(|path| Some(path.file_name()?.to_str()?.to_owned())).collect())
    }

    /// Removes a file, if it exists.
    pub fn remove(&self, name: &str) -> Result<()> {
        self.system.remove_if_present(&self.path.join(name))
    }

    /// Replaces a small file. It is durable on return, and so are the names of all others.
    pub fn save(&self, name: &str, contents: &[u8]) -> Result<()> {
        self.prepare()?.spend(contents.len() as u64)?;
        let (key, mut stored) = (self.keyring.current(), Vec::new());
        put_page(&mut stored, key.as_ref(), (name, 0), contents);
        let saved = self.system.replace_file(&self.path.join(name), &stored, PRIVATE_FILE);
        // If this fails too, the next attempt or the next start removes it.
        saved.inspect_err(|_| drop(self.remove(&format!("{name}.new"))))
    }

    /// What [`DerivedFolder::save`] has written.
    pub fn load(&self, name: &str) -> Result<Vec<u8>> {
        let mut stored = self.system.read_if_present(&self.path.join(name))?.unwrap_or_default();
        let form = self.form(key_in(&stored));
        stored.drain(..form.head_bytes().min(stored.len()));
        let bytes = form.open_page(&self.keyring, (name, 0), &mut stored)?;
        stored.truncate(bytes);
        Ok(stored)
    }

    /// Begins a large file.
    pub fn create(&self, name: &str) -> Result<PageWriter> {
        let (space, path) = (self.prepare()?, self.path.join(name));
        let file = io("creating", &path, self.system.create(&path, PRIVATE_FILE))?;
        Ok(PageWriter {
            file,
            path,
            name: name.to_owned(),
            space,
            key: self.keyring.current(),
            pages: 0,
            written: 0,
        })
    }

    /// Opens a large file.
    pub fn open(&self, name: &str) -> Result<PageReader> {
        let path = self.path.join(name);
        let file = io("opening", &path, self.system.open(&path))?;
        let form = self.form(self.key_of(&*file));
        Ok(PageReader { file, path, name: name.to_owned(), form, keyring: self.keyring.clone() })
    }

    /// Whether a large file exists, and has the length for so many bytes of contents.
    pub fn has(&self, name: &str, bytes: u64) -> bool {
        self.system.file_bytes(&self.path.join(name)).is_ok_and(|stored| {
            stored == Form::Plain.stored_bytes(bytes)
                || self.keyring.is_on() && stored == Form::Encrypted.stored_bytes(bytes)
        })
    }

    /// The length of a file that is not under the current key, and otherwise 0.
    pub fn outdated_bytes(&self, name: &str) -> Result<u64> {
        let path = self.path.join(name);
        let file = io("opening", &path, if_present(self.system.open(&path)))?;
        let outdated = file.filter(|file| self.key_of(&**file) != self.keyring.current_id());
        outdated.map_or(Ok(0), |file| Ok(io("reading", &path, file.bytes())?.max(1)))
    }

    /// Replaces a large file by a copy under the current key, unless `is_ended` says so meanwhile. Its open readers keep the old one.
    pub fn rewrite(&self, name: &str, bytes: u64, is_ended: &dyn Fn() -> bool) -> Result<()> {
        let (new, mut buffer) = (format!("{name}.new"), Vec::new());
        let mut copy = || {
            let (reader, mut writer) =
                (self.open(name)?, PageWriter { name: name.to_owned(), ..self.create(&new)? });
            for offset in (0..bytes).step_by(COPIED_BYTES).take_while(|_| !is_ended()) {
                reader.read(
                    offset,
                    (bytes - offset).min(COPIED_BYTES as u64) as usize,
                    bytes,
                    &mut buffer,
                )?;
                writer.append(&buffer)?;
            }
            if is_ended() {
                return Ok(());
            }
            writer.finish()?;
            io("renaming", &reader.path, self.system.rename(&self.path.join(&new), &reader.path))?;
            synced(&self.path, self.system.sync_folder(&self.path))
        };
        copy().and(self.remove(&new))
    }

    fn key_of(&self, file: &dyn OpenFile) -> Option<KeyId> {
        let mut head = [0; ENCRYPTED_HEAD_BYTES];
        self.keyring.is_on().then(|| file.read_at(&mut head, 0))?.ok()?;
        key_in(&head)
    }

    fn form(&self, key: Option<KeyId>) -> Form {
        if key.is_none() && self.keyring.accepts_plaintext() { Form::Plain } else { Form::Encrypted }
    }

    fn prepare(&self) -> Result<DiskReservation> {
        self.budget.check(Purpose::Background)?;
        // Listing the folder would take long with many files.
        if self.system.file_bytes(&self.path).is_err() {
            self.system.ensure_folder(&self.path)?;
        }
        Ok(self.budget.reserve(Purpose::Background, 0)?)
    }
}

/// Writes a large file.
pub struct PageWriter {
    file: Box<dyn OpenFile>,
    path: PathBuf,
    name: String,
    space: DiskReservation,
    key: Option<Key>,
    pages: u64,
    written: u64,
}

impl PageWriter {
    /// Appends pages. Except in the last call, the contents are a multiple of [`PAYLOAD_BYTES`].
    pub fn append(&mut self, contents: &[u8]) -> Result<()> {
        let mut stored = Vec::with_capacity(Form::Encrypted.stored_bytes(contents.len() as u64) as usize);
        for payload in contents.chunks(PAYLOAD_BYTES) {
            put_page(&mut stored, self.key.as_ref(), (&self.name, self.pages), payload);
            self.pages += 1;
        }
        self.space.spend(stored.len() as u64)?;
        io("writing", &self.path, self.file.write_at(&stored, self.written))?;
        self.written += stored.len() as u64;
        Ok(())
    }

    /// Makes its contents durable.
    pub fn finish(self) -> Result<()> {
        synced(&self.path, self.file.sync())
    }
}

/// Reads a large file.
pub struct PageReader {
    file: Box<dyn OpenFile>,
    path: PathBuf,
    form: Form,
    keyring: Keyring,
    name: String,
}

impl PageReader {
    /// Replaces `buffer` by a part of the contents, of which the file has `total` bytes.
    pub fn read(&self, offset: u64, bytes: usize, total: u64, buffer: &mut Vec<u8>) -> Result<()> {
        const PAYLOAD: u64 = PAYLOAD_BYTES as u64;
        let end = offset.checked_add(bytes as u64).filter(|end| *end <= total);
        let end = end
            .ok_or_else(|| Fault::corruption(format!("{} ends before byte {offset} + {bytes}", self.name)))?;
        let first = offset / PAYLOAD;
        let (start, page_bytes) =
            (self.form.stored_bytes(first * PAYLOAD), PAYLOAD_BYTES + self.form.end_bytes());
        buffer.resize((self.form.stored_bytes(end.next_multiple_of(PAYLOAD).min(total)) - start) as usize, 0);
        if !self.file.read_cached_at(buffer, start) {
            io("reading", &self.path, crate::misses::wait(|| self.file.read_at(buffer, start)))?;
        }
        let (mut skipped, mut filled) = ((offset % PAYLOAD) as usize, 0);
        for (page, at) in (first..).zip((0..buffer.len()).step_by(page_bytes)) {
            let stored = at..buffer.len().min(at + page_bytes);
            let payload = self.form.open_page(&self.keyring, (&self.name, page), &mut buffer[stored])?;
            let taken = (payload - skipped).min(bytes - filled);
            buffer.copy_within(at + skipped..at + skipped + taken, filled);
            (skipped, filled) = (0, filled + taken);
        }
        buffer.truncate(bytes);
        Ok(())
    }
}

/// How the pages of a file are stored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Plain,
    Encrypted,
}

impl Form {
    fn head_bytes(self) -> usize {
        if self == Form::Plain { 0 } else { ENCRYPTED_HEAD_BYTES }
    }

    /// What follows the contents of each page.
    fn end_bytes(self) -> usize {
        if self == Form::Plain { CHECKSUM_BYTES } else { ENVELOPE_BYTES }
    }

    fn stored_bytes(self, contents: u64) -> u64 {
        contents.saturating_add(
            self.head_bytes() as u64 + contents.div_ceil(PAYLOAD_BYTES as u64) * self.end_bytes() as u64,
        )
    }

    /// Checks a page, and returns the length of the contents that are at its start then.
    fn open_page(self, keyring: &Keyring, (file, number): (&str, u64), stored: &mut [u8]) -> Result<usize> {
        let payload = match self {
            Form::Plain => stored
                .split_last_chunk()
                .filter(|(payload, sum)| **sum == checksum(file, number, payload))
                .map(|(payload, _)| payload.len()),
            Form::Encrypted => keyring
                .key_of(stored)
                .and_then(|key| Some(key.decrypt(stored, Location::Page { file, number })?.len())),
        };
        payload.ok_or_else(|| Fault::corruption(format!("{file} is damaged in page {number}")))
    }
}

fn key_in(head: &[u8]) -> Option<KeyId> {
    head.strip_prefix(ENCRYPTED_MARK)?.first_chunk().copied().map(KeyId)
}

fn put_page(out: &mut Vec<u8>, key: Option<&Key>, (file, number): (&str, u64), payload: &[u8]) {
    let Some(key) = key else {
        out.extend_from_slice(payload);
        return out.extend_from_slice(&checksum(file, number, payload));
    };
    if number == 0 {
        out.extend(ENCRYPTED_MARK.iter().chain(&key.id.0));
    }
    key.encrypt_into(out, &[payload], Location::Page { file, number });
}

/// It covers the place too, so that a page of another file or position is damage.
fn checksum(name: &str, page: u64, payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut crc = crc32fast::Hasher::new();
    [name.as_bytes(), &page.to_le_bytes(), payload].into_iter().for_each(|part| crc.update(part));
    crc.finalize().to_le_bytes()
}
