//! The bytes of one segment: a file, or memory while it is small and new.
//!
//! Invariants: a file is removed with its last reference, unless a manifest names it. What the cache holds keeps no file alive.

use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use base::{Interrupt, MemoryBudget, Reservation};
use bytes::Bytes;
use parking_lot::Mutex;
use storage::allocated_bytes;
use storage::derived::{DerivedFolder, PAYLOAD_BYTES, PageReader};

use crate::cache::{Cache, Entry, SegmentNumber, Slot};
use crate::{Failure, Result};

const EXTENSION: &str = ".segment";
const VERIFIED_BYTES: usize = 256 * PAYLOAD_BYTES;

impl SegmentNumber {
    pub(crate) fn file_name(self) -> String {
        format!("{:08}{EXTENSION}", self.0)
    }

    pub(crate) fn of_file(name: &str) -> Option<SegmentNumber> {
        name.strip_suffix(EXTENSION)?.parse().ok().filter(|number| *number < u64::MAX / 2).map(SegmentNumber)
    }
}

/// What all segments of a node share.
pub(crate) struct Files {
    pub(crate) folder: Option<DerivedFolder>,
    pub(crate) cache: Cache,
    pub(crate) memory: MemoryBudget,
    /// Raised when the node stops. The folder may belong to its successor then.
    pub(crate) closed: Interrupt,
    next_number: AtomicU64,
    pub(crate) readers: quick_cache::sync::Cache<SegmentNumber, Arc<PageReader>>,
}

impl Files {
    pub(crate) fn new(folder: Option<DerivedFolder>, cache: Cache, memory: MemoryBudget) -> Files {
        let open_files_max = folder.as_ref().map_or(0, |folder| folder.open_files_max);
        Files {
            folder,
            cache,
            memory,
            closed: Interrupt::new(),
            next_number: 1.into(),
            readers: quick_cache::sync::Cache::new(open_files_max),
        }
    }

    pub(crate) fn new_number(&self) -> SegmentNumber {
        SegmentNumber(self.next_number.fetch_add(1, Ordering::Relaxed))
    }

    pub(crate) fn note_used(&self, number: SegmentNumber) {
        self.next_number.fetch_max(number.0.saturating_add(1), Ordering::Relaxed);
    }

    pub(crate) fn remove(&self, name: &str) {
        if let Some(Err(fault)) =
            self.folder.as_ref().filter(|_| self.closed.reason().is_none()).map(|folder| folder.remove(name))
        {
            tracing::warn!(%fault, "an obsolete file stays until the next start");
        }
    }
}

/// The owner of the bytes.
pub(crate) struct Stored {
    pub(crate) files: Arc<Files>,
    pub(crate) number: SegmentNumber,
    pub(crate) bytes: u64,
    /// `None` for a file.
    pub(crate) resident: Option<Resident>,
    pub(crate) is_in_manifest: AtomicBool,
    pub(crate) is_damaged: AtomicBool,
    /// Whether it is read only once, which should displace nothing from the cache.
    pub(crate) is_temporary: bool,
}

/// Most of these last only until the next write, so they bypass the cache.
pub(crate) struct Resident {
    pub(crate) contents: Bytes,
    pub(crate) decoded: Mutex<BTreeMap<(TypeId, u64), Arc<dyn Any + Send + Sync>>>,
    pub(crate) _memory: Reservation,
}

impl Stored {
    pub(crate) fn new(
        files: &Arc<Files>,
        number: SegmentNumber,
        bytes: u64,
        resident: Option<Resident>,
    ) -> Stored {
        Stored {
            files: Arc::clone(files),
            number,
            bytes,
            resident,
            is_in_manifest: false.into(),
            is_damaged: false.into(),
            is_temporary: false,
        }
    }

    pub(crate) fn read(&self, offset: u64, bytes: usize) -> Result<Bytes> {
        if let Some(Resident { contents, .. }) = &self.resident {
            let part = usize::try_from(offset).ok().and_then(|start| contents.get(start..)?.get(..bytes));
            return part
                .map(|part| contents.slice_ref(part))
                .ok_or_else(|| self.damage(&"a read goes beyond its end"));
        }
        let slot = Slot::Range { offset, bytes };
        if let Some(Entry::Range(cached)) = self.files.cache.get(self.number, slot) {
            return Ok(cached);
        }
        let mut buffer = Vec::new();
        self.read_into(offset, bytes, &mut buffer)?;
        if self.is_temporary {
            return Ok(buffer.into());
        }
        // The buffer has room for whole pages.
        let read = if buffer.capacity() > allocated_bytes(bytes) {
            Bytes::copy_from_slice(&buffer)
        } else {
            buffer.into()
        };
        self.files.cache.insert(self.number, slot, Entry::Range(read.clone()));
        Ok(read)
    }

    pub(crate) fn read_into(&self, offset: u64, bytes: usize, buffer: &mut Vec<u8>) -> Result<()> {
        if self.resident.is_some() {
            return self.read(offset, bytes).map(|part| part[..].clone_into(buffer));
        }
        let folder = self.files.folder.as_ref().expect("files are in a folder");
        let reader = self
            .files
            .readers
            .get_or_insert_with(&self.number, || folder.open(&self.number.file_name()).map(Arc::new));
        let reader = reader.map_err(|fault| match folder.has(&self.number.file_name(), self.bytes) {
            // The process may be out of descriptors, which a new segment would not cure.
            true => base::Error::new(base::Code::OPERATION_FAILED, fault.message).into(),
            false => self.damage(&fault),
        })?;
        reader.read(offset, bytes, self.bytes, buffer).map_err(|fault| self.damage(&fault))
    }

    /// Reads the whole file, and marks it if it is damaged. `check` may end that.
    pub(crate) fn verify(&self, check: &dyn Fn() -> Result<()>) -> Result<()> {
        let mut buffer = Vec::new();
        for offset in (0..self.bytes).step_by(VERIFIED_BYTES) {
            check()?;
            match self.read_into(
                offset,
                (self.bytes - offset).min(VERIFIED_BYTES as u64) as usize,
                &mut buffer,
            ) {
                Err(Failure::Damage(_)) => break,
                read => read?,
            }
        }
        Ok(())
    }

    #[cold]
    pub(crate) fn damage(&self, reason: &dyn fmt::Display) -> Failure {
        let message =
            format!("segment {} of an index is damaged, and is built again: {reason}", self.number.0);
        if !self.is_damaged.swap(true, Ordering::Relaxed) {
            tracing::warn!("{message}");
        }
        Failure::Damage(message)
    }
}

impl Drop for Stored {
    fn drop(&mut self) {
        if self.resident.is_none() {
            self.files.readers.remove(&self.number);
            self.files.cache.end(self.number);
            if !*self.is_in_manifest.get_mut() {
                self.files.remove(&self.number.file_name());
            }
        }
    }
}

/// What a [`crate::Builder`] has written. Decoded values may keep a clone, which can be read while a snapshot has the segment.
#[derive(Clone, Debug)]
pub struct SegmentFile {
    pub(crate) stored: Weak<Stored>,
    pub(crate) bytes: u64,
}

impl SegmentFile {
    /// Its length.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// A part, which has passed a checksum. The cache has it for the next read with the same bounds.
    pub fn read(&self, offset: u64, bytes: usize) -> Result<Bytes> {
        self.stored()?.read(offset, bytes)
    }

    /// The same without the cache. Replaces the contents of `buffer`.
    pub fn read_into(&self, offset: u64, bytes: usize, buffer: &mut Vec<u8>) -> Result<()> {
        self.stored()?.read_into(offset, bytes, buffer)
    }

    /// What [`SegmentFile::read`] would return, if that is in memory.
    pub fn cached(&self, offset: u64, bytes: usize) -> Option<Bytes> {
        let stored = self.stored.upgrade()?;
        if stored.resident.is_some() {
            return stored.read(offset, bytes).ok();
        }
        match stored.files.cache.get(stored.number, Slot::Range { offset, bytes })? {
            Entry::Range(cached) => Some(cached),
            Entry::Decoded(..) => None,
        }
    }

    /// A value from the cache, by its type and a number. If it is not there, `decode` returns it with the memory that it holds.
    pub fn decoded<T: Any + Send + Sync>(
        &self,
        number: u64,
        decode: impl FnOnce() -> Result<(T, usize)>,
    ) -> Result<Arc<T>> {
        let (stored, id) = (self.stored()?, TypeId::of::<T>());
        let known = match &stored.resident {
            Some(resident) => resident.decoded.lock().get(&(id, number)).cloned(),
            None => match stored.files.cache.get(stored.number, Slot::Decoded(id, number)) {
                Some(Entry::Decoded(value, _)) => Some(value),
                _ => None,
            },
        };
        if let Some(value) = known.and_then(|value| value.downcast().ok()) {
            return Ok(value);
        }
        let (value, bytes) = decode()?;
        let value = Arc::new(value);
        match &stored.resident {
            Some(resident) => drop(resident.decoded.lock().insert((id, number), value.clone())),
            None => stored.files.cache.insert(
                stored.number,
                Slot::Decoded(id, number),
                Entry::Decoded(value.clone(), bytes),
            ),
        }
        Ok(value)
    }

    /// Marks the segment as damaged, because its bytes make no sense.
    pub fn damage(&self, reason: impl fmt::Display) -> Failure {
        self.stored().map_or_else(|failure| failure, |stored| stored.damage(&reason))
    }

    #[inline]
    fn stored(&self) -> Result<Arc<Stored>> {
        self.stored.upgrade().ok_or_else(|| Failure::Damage("a segment was read after its end".to_owned()))
    }
}
