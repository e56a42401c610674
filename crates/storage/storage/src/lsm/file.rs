//! The files of tables, and the cache of their descriptors.
//!
//! A file is written once. It has one large table, or the small tables of several keyspaces. Invariant: a file is removed
//! only after the manifest has durably stopped naming it, and when no view reads it any more or it is held open for the views.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::Cache;

use super::block::{self, BlockAddress, Packed};
use super::cache::{BlockCache, Content};
use super::read_buffers::ReadBuffers;
use crate::encryption::KeyId;
use crate::file_system::{FileSystem, OpenFile};
use crate::misses::{self, BlockId, ColdBlock, DiskSpeed, Quota};
use crate::{Compressor, Compressors, Fault, Keyring, KeyspaceName, Result, StoreOptions};

const EXTENSION: &str = "tables";
/// A salvage must not take spilled memtables for data.
const TEMPORARY_EXTENSION: &str = "spilled";
/// A block of this stored size may have a large document.
const LARGE_BLOCK_BYTES: usize = 32 << 10;

/// Hundreds of threads may wait for the disk. These limit the stored bytes of their large blocks, and how many are expanded at a time.
static LARGE_READS: Quota = Quota::new(32 << 20);
static LARGE_EXPANSIONS: Quota = Quota::new(4);

thread_local! {
    /// For asking the page cache. A new buffer would have to be cleared, and miss the processor's cache.
    static STORED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// The number in the name of a file. Two files of a store never have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FileNumber(pub(super) u64);

/// The part of a file that has one stored block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub(super) offset: u64,
    pub(super) bytes: u32,
}

/// What all files of a store share.
pub(super) struct Files {
    pub(super) system: Arc<dyn FileSystem>,
    pub(super) folder: PathBuf,
    pub(super) keyring: Keyring,
    pub(super) compressors: Mutex<Compressors>,
    /// All files, with those that are being written or that only views still read.
    all: Mutex<BTreeMap<FileNumber, Weak<TableFile>>>,
    next_number: AtomicU64,
    pub(super) cache: BlockCache,
    descriptors: Cache<FileNumber, Arc<dyn OpenFile>>,
    disk: Option<DiskSpeed>,
}

/// One file of tables.
pub(super) struct TableFile {
    pub(super) number: FileNumber,
    extension: &'static str,
    files: Arc<Files>,
    /// Its length.
    pub(super) bytes: AtomicU64,
    /// The bytes of its tables that the manifest names.
    pub(super) live_bytes: AtomicU64,
    /// Whether it is removed with its last reference.
    pub(super) is_obsolete: AtomicBool,
    /// Whether the manifest has named it, and no longer does.
    pub(super) is_released: AtomicBool,
    /// Its descriptor, once it has lost its name while views read it.
    unlinked: OnceLock<Arc<dyn OpenFile>>,
    /// The key of its blocks, once that is known. `None` for plaintext.
    pub(super) key: OnceLock<Option<KeyId>>,
    /// The keyspaces in its labels, once they were read. `None` if they cannot be read.
    pub(super) keyspaces: OnceLock<Option<Vec<KeyspaceName>>>,
    /// The offsets of its filters and indexes that the cache may have.
    cached_metadata: Mutex<BTreeSet<u64>>,
    /// Only in a salvage: plain blocks that are read instead of stored ones.
    pub(super) substitutes: OnceLock<Vec<(Extent, Bytes)>>,
}

impl Extent {
    fn is_large(self) -> bool {
        self.bytes as usize >= LARGE_BLOCK_BYTES
    }
}

impl FileNumber {
    /// The number of the file at this path, if that is a file of tables.
    pub(super) fn of(path: &Path) -> Option<FileNumber> {
        FileNumber::before(EXTENSION, path)
    }

    /// The same for a file of spilled memtables.
    pub(super) fn of_temporary(path: &Path) -> Option<FileNumber> {
        FileNumber::before(TEMPORARY_EXTENSION, path)
    }

    fn before(extension: &str, path: &Path) -> Option<FileNumber> {
        path.extension().filter(|own| *own == extension)?;
        path.file_stem()?.to_str()?.parse().ok().map(FileNumber)
    }
}

impl Files {
    pub(super) fn new(folder: &Path, store: &StoreOptions, next: FileNumber) -> Arc<Files> {
        Arc::new(Files {
            system: store.file_system.clone(),
            folder: folder.to_owned(),
            keyring: store.keyring.clone(),
            compressors: Mutex::new(Box::new(|_| Compressor::default())),
            all: Mutex::default(),
            next_number: AtomicU64::new(next.0),
            cache: BlockCache::new(store.cache_bytes),
            descriptors: Cache::new(store.open_tables_max.max(1)),
            disk: store.file_system.has_real_timing().then(DiskSpeed::default),
        })
    }

    /// A file that is about to be written. It is obsolete until the manifest names it.
    pub(super) fn add(self: &Arc<Files>) -> Arc<TableFile> {
        self.add_with(EXTENSION)
    }

    /// The same for the spilled memtables of some keyspaces. It stays obsolete, and has no labels.
    pub(super) fn add_temporary(self: &Arc<Files>, keyspaces: Vec<KeyspaceName>) -> Arc<TableFile> {
        let file = self.add_with(TEMPORARY_EXTENSION);
        file.keyspaces.get_or_init(|| Some(keyspaces));
        file
    }

    fn add_with(self: &Arc<Files>, extension: &'static str) -> Arc<TableFile> {
        let file = self.register(FileNumber(self.next_number.fetch_add(1, Ordering::Relaxed)), extension, 0);
        file.is_obsolete.store(true, Ordering::Relaxed);
        file
    }

    pub(super) fn existing(self: &Arc<Files>, number: FileNumber, bytes: u64) -> Arc<TableFile> {
        self.register(number, EXTENSION, bytes)
    }

    fn register(
        self: &Arc<Files>,
        number: FileNumber,
        extension: &'static str,
        bytes: u64,
    ) -> Arc<TableFile> {
        let (bytes, live_bytes, is_obsolete) = (bytes.into(), 0.into(), false.into());
        let file = Arc::new(TableFile {
            number,
            extension,
            files: self.clone(),
            bytes,
            live_bytes,
            is_obsolete,
            is_released: false.into(),
            unlinked: OnceLock::new(),
            key: OnceLock::new(),
            keyspaces: OnceLock::new(),
            cached_metadata: Mutex::default(),
            substitutes: OnceLock::new(),
        });
        self.all.lock().insert(number, Arc::downgrade(&file));
        file
    }

    pub(super) fn all(&self) -> Vec<Arc<TableFile>> {
        self.all.lock().values().filter_map(Weak::upgrade).collect()
    }
}

impl TableFile {
    /// The compressor of a keyspace's new blocks.
    pub(super) fn compressor_of(&self, name: KeyspaceName) -> Compressor {
        self.files.compressors.lock()(name.shard)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.files.folder.join(format!("{:08}.{}", self.number.0, self.extension))
    }

    pub(super) fn place(&self, offset: u64) -> BlockAddress {
        BlockAddress { file: self.number, offset }
    }

    /// The plain bytes of a block, if the cache has them.
    #[inline]
    pub(super) fn cached(&self, extent: Extent) -> Option<Bytes> {
        self.files.cache.get(Content::Data, self.place(extent.offset), true)
    }

    /// Whether the cache has a block. That does not count as a use of the block.
    pub(super) fn is_cached(&self, extent: Extent) -> bool {
        self.files.cache.get(Content::Data, self.place(extent.offset), false).is_some()
    }

    /// The plain bytes of a block. `keep` says whether they go to the cache.
    pub(super) fn read(self: &Arc<Self>, content: Content, extent: Extent, keep: bool) -> Result<Bytes> {
        let place = self.place(extent.offset);
        if let Some(plain) = self.files.cache.get(content, place, keep) {
            return Ok(plain);
        }
        self.read_uncached(content, extent, keep)
    }

    #[inline(never)]
    fn read_uncached(self: &Arc<Self>, content: Content, extent: Extent, keep: bool) -> Result<Bytes> {
        if let Some((_, plain)) =
            self.substitutes.get().and_then(|all| all.iter().find(|(of, _)| *of == extent))
        {
            return Ok(plain.clone());
        }
        let (cache, place) = (&self.files.cache, self.place(extent.offset));
        if let Some(plain) = cache.get_in_use(place) {
            return Ok(plain);
        }
        let block = MissedBlock { file: self.clone(), content, extent, keep };
        let plain = misses::read(BlockId(self.number.0, extent.offset), block, || {
            // Opening a file may wait for the disk too.
            let file = self.files.descriptors.get(&self.number)?;
            if !extent.is_large() {
                return with_buffer(extent, |stored| {
                    file.read_cached_at(stored, extent.offset).then(|| self.restore_borrowed(stored, extent))
                });
            }
            let mut stored = self.buffer(extent).ok()?;
            file.read_cached_at(&mut stored, extent.offset).then(|| self.restore(stored, extent))
        });
        Ok(cache.share(place, plain?))
    }

    pub(super) fn descriptor(&self) -> Result<Arc<dyn OpenFile>> {
        self.files.descriptors.get_or_insert_with(&self.number, || self.open())
    }

    /// Opens the file by its name, as long as it has one.
    pub(super) fn open(&self) -> Result<Arc<dyn OpenFile>> {
        let opened = self.files.system.open(&self.path()).map(Arc::from);
        opened.or_else(|error| self.unlinked.get().cloned().ok_or_else(|| self.read_fault(&error)))
    }

    /// Removes the file now if only views read it, which go on with its descriptor. Returns whether it has. The manifest must be locked.
    pub(super) fn unlink(&self) -> Result<bool> {
        let is_unused = self.extension == TEMPORARY_EXTENSION || self.is_released.load(Ordering::Relaxed);
        if is_unused {
            let opened = self.open()?;
            self.unlinked.get_or_init(|| opened);
            self.files.system.remove_if_present(&self.path())?;
        }
        Ok(is_unused)
    }

    /// The plain bytes of a block, not from the cache.
    pub(super) fn read_from(&self, file: &dyn OpenFile, extent: Extent) -> Result<Bytes> {
        self.restore(self.read_stored(file, extent)?, extent)
    }

    fn restore_borrowed(&self, stored: &[u8], extent: Extent) -> Result<Bytes> {
        block::restore_borrowed(stored, self.place(extent.offset), &self.files.keyring)
            .ok_or_else(|| self.damage(extent.offset))
    }

    fn restore(&self, stored: Vec<u8>, extent: Extent) -> Result<Bytes> {
        block::restore(stored, self.place(extent.offset), &self.files.keyring)
            .ok_or_else(|| self.damage(extent.offset))
    }

    /// A checked block that is still compressed.
    pub(super) fn read_packed(&self, extent: Extent) -> Result<Packed<'static>> {
        let stored = self.read_stored(&*self.descriptor()?, extent)?;
        block::check(stored, self.place(extent.offset), &self.files.keyring)
            .ok_or_else(|| self.damage(extent.offset))
    }

    /// The same for blocks that follow each other, with one read, and in the form for another node.
    pub(super) fn read_exported(&self, extents: &[Extent], buffers: &mut ReadBuffers) -> Result<Vec<Bytes>> {
        let Some(&Extent { offset, .. }) = extents.first() else { return Ok(Vec::new()) };
        let bytes: u64 = extents.iter().map(|extent| u64::from(extent.bytes)).sum();
        if offset.saturating_add(bytes) > self.bytes.load(Ordering::Relaxed) {
            return Err(self.damage(offset));
        }
        let mut rest = buffers.fill(bytes as usize, |buffer| {
            self.descriptor()?.read_at(buffer, offset).map_err(|error| self.read_fault(&error))
        })?;
        let check = |extent: &Extent| {
            block::check_exported(
                rest.split_to(extent.bytes as usize),
                self.place(extent.offset),
                &self.files.keyring,
            )
            .ok_or_else(|| self.damage(extent.offset))
        };
        extents.iter().map(check).collect()
    }

    /// Bytes of the file, unchecked.
    pub(super) fn read_stored(&self, file: &dyn OpenFile, extent: Extent) -> Result<Vec<u8>> {
        let mut stored = self.buffer(extent)?;
        file.read_at(&mut stored, extent.offset).map_err(|error| self.read_fault(&error))?;
        Ok(stored)
    }

    fn buffer(&self, extent: Extent) -> Result<Vec<u8>> {
        if extent.offset.saturating_add(extent.bytes.into()) > self.bytes.load(Ordering::Relaxed) {
            return Err(self.damage(extent.offset));
        }
        Ok(vec![0; extent.bytes as usize])
    }

    /// The fault of a block that is not what was written.
    pub(super) fn damage(&self, offset: u64) -> Fault {
        Fault::corruption(format!("{} is damaged in the block at byte {offset}", self.path().display()))
    }

    /// A file that is gone or too short, and a sector that cannot be read, are damage. Other errors may pass.
    fn read_fault(&self, error: &std::io::Error) -> Fault {
        let message = format!("reading {} failed: {error}", self.path().display());
        let is_lost = matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
            || error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error());
        if is_lost { Fault::corruption(message) } else { Fault::io(message) }
    }
}

/// Lends a buffer of the length of a block that is not large.
fn with_buffer<T>(extent: Extent, read: impl FnOnce(&mut [u8]) -> T) -> T {
    STORED.with_borrow_mut(|buffer| {
        let bytes = extent.bytes as usize;
        buffer.resize(bytes.max(buffer.len()), 0);
        read(&mut buffer[..bytes])
    })
}

/// The arguments of a [`TableFile::read`] that has missed the cache.
struct MissedBlock {
    file: Arc<TableFile>,
    content: Content,
    extent: Extent,
    keep: bool,
}

impl ColdBlock for MissedBlock {
    fn read(&self) -> Result<Bytes> {
        let (file, extent) = (&self.file, self.extent);
        if !extent.is_large() {
            return file.read_stored(&*file.descriptor()?, extent).map(Bytes::from);
        }
        let _reading = LARGE_READS.take(extent.bytes as usize);
        let stored = file.read_stored(&*file.descriptor()?, extent)?;
        let _expanding = LARGE_EXPANSIONS.take(1);
        file.restore(stored, extent)
    }

    fn restore(&self, read: Bytes) -> Result<Bytes> {
        if self.extent.is_large() { Ok(read) } else { self.file.restore_borrowed(&read, self.extent) }
    }

    fn disk(&self) -> Option<&DiskSpeed> {
        // A large block takes long on any disk, and may wait for its quota.
        self.file.files.disk.as_ref().filter(|_| !self.extent.is_large())
    }

    fn cache(&self, plain: &Bytes) {
        let MissedBlock { file, content, extent, keep: true } = self else { return };
        if *content == Content::Metadata {
            file.cached_metadata.lock().insert(extent.offset);
        }
        file.files.cache.insert(*content, file.place(extent.offset), plain.clone());
    }
}

impl Drop for TableFile {
    fn drop(&mut self) {
        self.files.all.lock().remove(&self.number);
        self.files.descriptors.remove(&self.number);
        self.files
            .cache
            .remove_metadata(self.cached_metadata.lock().iter().map(|offset| self.place(*offset)));
        if *self.is_obsolete.get_mut()
            && let Err(fault) = self.files.system.remove_if_present(&self.path())
        {
            tracing::warn!(%fault, "an obsolete file stays until the next start");
        }
    }
}
