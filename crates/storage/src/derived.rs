//! Files that are derived from the store, and can be made again (the crate `segments`).
//!
//! A large one is written once, in pages with checksums, so that any part can be read and checked alone. A small one is replaced as
//! a whole. Invariant: a read returns the bytes that were written, or a fault.

use std::path::PathBuf;
use std::sync::Arc;

use crate::file_system::{FileSystem, OpenFile};
use crate::files::{PRIVATE_FILE, io, synced};
use crate::{DiskBudget, DiskReservation, Fault, Purpose, Result};

const PAGE_BYTES: usize = 4096;
const CHECKSUM_BYTES: usize = 4;
/// The contents of a page. Only the last one of a file has fewer.
pub const PAYLOAD_BYTES: usize = PAGE_BYTES - CHECKSUM_BYTES;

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
        let stored = [contents, &checksum(name, 0, contents)].concat();
        let saved = self.system.replace_file(&self.path.join(name), &stored, PRIVATE_FILE);
        // If this fails too, the next attempt or the next start removes it.
        saved.inspect_err(|_| drop(self.remove(&format!("{name}.new"))))
    }

    /// What [`DerivedFolder::save`] has written.
    pub fn load(&self, name: &str) -> Result<Vec<u8>> {
        let mut stored = self.system.read_if_present(&self.path.join(name))?.unwrap_or_default();
        stored.truncate(checked(name, 0, &stored)?.len());
        Ok(stored)
    }

    /// Begins a large file.
    pub fn create(&self, name: &str) -> Result<PageWriter> {
        let (space, path) = (self.prepare()?, self.path.join(name));
        let file = io("creating", &path, self.system.create(&path, PRIVATE_FILE))?;
        Ok(PageWriter { file, path, name: name.to_owned(), space, pages: 0 })
    }

    /// Opens a large file.
    pub fn open(&self, name: &str) -> Result<PageReader> {
        let path = self.path.join(name);
        Ok(PageReader { file: io("opening", &path, self.system.open(&path))?, path, name: name.to_owned() })
    }

    /// Whether a large file exists, and has the length for so many bytes of contents.
    pub fn has(&self, name: &str, bytes: u64) -> bool {
        self.system.file_bytes(&self.path.join(name)).is_ok_and(|stored| stored == stored_bytes(bytes))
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
    pages: u64,
}

impl PageWriter {
    /// Appends pages. Except in the last call, the contents are a multiple of [`PAYLOAD_BYTES`].
    pub fn append(&mut self, contents: &[u8]) -> Result<()> {
        let offset = self.pages * PAGE_BYTES as u64;
        let mut stored = Vec::with_capacity(contents.len().div_ceil(PAYLOAD_BYTES) * PAGE_BYTES);
        for payload in contents.chunks(PAYLOAD_BYTES) {
            stored.extend_from_slice(payload);
            stored.extend_from_slice(&checksum(&self.name, self.pages, payload));
            self.pages += 1;
        }
        self.space.spend(stored.len() as u64)?;
        io("writing", &self.path, self.file.write_at(&stored, offset))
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
        let start = first * PAGE_BYTES as u64;
        buffer.resize((stored_bytes(end.next_multiple_of(PAYLOAD).min(total)) - start) as usize, 0);
        io("reading", &self.path, self.file.read_at(buffer, start))?;
        let (mut skipped, mut filled) = ((offset % PAYLOAD) as usize, 0);
        for (page, at) in (first..).zip((0..buffer.len()).step_by(PAGE_BYTES)) {
            let payload = checked(&self.name, page, &buffer[at..buffer.len().min(at + PAGE_BYTES)])?.len();
            let taken = (payload - skipped).min(bytes - filled);
            buffer.copy_within(at + skipped..at + skipped + taken, filled);
            (skipped, filled) = (0, filled + taken);
        }
        buffer.truncate(bytes);
        Ok(())
    }
}

fn stored_bytes(contents: u64) -> u64 {
    contents.saturating_add(contents.div_ceil(PAYLOAD_BYTES as u64) * CHECKSUM_BYTES as u64)
}

/// It covers the place too, so that a page of another file or position is damage.
fn checksum(name: &str, page: u64, payload: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut crc = crc32fast::Hasher::new();
    [name.as_bytes(), &page.to_le_bytes(), payload].into_iter().for_each(|part| crc.update(part));
    crc.finalize().to_le_bytes()
}

fn checked<'a>(name: &str, page: u64, stored: &'a [u8]) -> Result<&'a [u8]> {
    match stored.split_last_chunk() {
        Some((payload, sum)) if *sum == checksum(name, page, payload) => Ok(payload),
        _ => Err(Fault::corruption(format!("{name} is damaged in page {page}"))),
    }
}
