//! Writes tables to new files.
//!
//! Invariant: a file is fsynced when it is finished, and it is removed again unless the manifest comes to name it.

use std::borrow::Cow;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use parking_lot::Mutex;

use super::block::{self, Block, BlockBuilder, EntryRef, Packed};
use super::file::{Extent, Files, TableFile};
use super::filter::{self, KeyHash};
use super::table::{Table, TableFacts, index_value};
use crate::budget::DiskReservation;
use crate::encryption::Key;
use crate::file_system::OpenFile;
use crate::files::{PRIVATE_FILE, io, synced};
use crate::{Compressor, Fault, KeyspaceName, Result, StoreOptions};

/// Index and filter are read as a whole when they are not cached. These limits keep them small.
const TABLE_ENTRIES_MAX: usize = 1 << 17;
const INDEX_BYTES_MAX: usize = 256 << 10;
/// The index has shorter keys than this whole.
const LONG_KEY_BYTES: usize = 256;
const BUFFER_BYTES: usize = 256 << 10;
/// See [`FileWriter::synced_in_steps`]. A multiple of the buffer.
const SYNC_STEP_BYTES: u64 = 1 << 20;
/// The most blocks that are stored without a try to compress them, because the ones before did not shrink.
const UNTRIED_BLOCKS_MAX: u32 = 32;

/// A file that is being written.
pub(super) struct FileWriter {
    table_file: Arc<TableFile>,
    file: Box<dyn OpenFile>,
    /// That of the whole file, even if another one becomes current meanwhile.
    key: Option<Key>,
    /// That of the current table.
    compressor: Compressor,
    buffer: Vec<u8>,
    /// The bytes before those of the buffer.
    written: u64,
    syncs_in_steps: bool,
    space: Arc<Mutex<DiskReservation>>,
}

/// A table that is being written. It has at least one entry. Each call gets the same file.
pub(super) struct TableWriter {
    block_bytes: usize,
    table_bytes: u64,
    start: u64,
    block: BlockBuilder,
    index: BlockBuilder,
    /// The block that has ended with the last key. Its key in the index depends on the next one.
    unindexed: Option<Extent>,
    hashes: Vec<KeyHash>,
    tombstones: u64,
    largest_block_bytes: usize,
    first: Bytes,
    last: Vec<u8>,
    /// How many blocks are not compressed from now on, and how many after the next one that does not shrink.
    untried: u32,
    untried_next: u32,
}

impl FileWriter {
    pub(super) fn create(files: &Arc<Files>, space: Arc<Mutex<DiskReservation>>) -> Result<FileWriter> {
        FileWriter::of(files.add(), files, space)
    }

    pub(super) fn of(
        table_file: Arc<TableFile>,
        files: &Files,
        space: Arc<Mutex<DiskReservation>>,
    ) -> Result<FileWriter> {
        let key = files.keyring.current();
        table_file.key.get_or_init(|| key.as_ref().map(|key| key.id));
        let path = table_file.path();
        let file = files.system.create(&path, PRIVATE_FILE);
        Ok(FileWriter {
            table_file,
            file: io("creating", &path, file)?,
            key,
            compressor: Compressor::default(),
            buffer: Vec::new(),
            written: 0,
            syncs_in_steps: false,
            space,
        })
    }

    /// Also fsyncs the file while it grows. The fsyncs of the Raft log would otherwise wait while the disk writes a whole file.
    pub(super) fn synced_in_steps(self) -> FileWriter {
        FileWriter { syncs_in_steps: true, ..self }
    }

    /// Compresses the next table as a keyspace wants it.
    pub(super) fn compress_for(&mut self, name: KeyspaceName) {
        self.compressor = self.table_file.compressor_of(name);
    }

    /// A block of another table, which is compressed again only if that table has another compressor.
    pub(super) fn converted<'p>(&self, block: &'p Block, packed: Packed<'p>) -> Packed<'p> {
        match packed.compressor() == self.compressor {
            true => packed,
            false => Packed::compressed(block.bytes(), self.compressor),
        }
    }

    /// The same for a block of another node. That node may know the keyspace's compressor before this one, so a block is never converted
    /// to the default.
    pub(super) fn imported<'p>(&self, block: &'p Block, packed: Packed<'p>) -> Packed<'p> {
        if self.compressor == Compressor::default() { packed } else { self.converted(block, packed) }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    pub(super) fn finish(mut self) -> Result<()> {
        self.write_buffer()?;
        self.table_file.bytes.store(self.written, Ordering::Relaxed);
        self.sync()
    }

    fn sync(&self) -> Result<()> {
        synced(&self.table_file.path(), self.file.sync())
    }

    /// A label has no data of users, and a salvage must find it by its first bytes. So it is never encrypted.
    pub(super) fn append_label(&mut self, label: &[u8]) -> Result<()> {
        self.append_stored(block::store(Packed::plain(label), self.table_file.place(self.bytes()), None))
            .map(drop)
    }

    fn append(&mut self, plain: &[u8], compress: bool) -> Result<Extent> {
        self.append_packed(if compress {
            Packed::compressed(plain, self.compressor)
        } else {
            Packed::plain(plain)
        })
    }

    fn append_packed(&mut self, packed: Packed<'_>) -> Result<Extent> {
        self.append_stored(block::store(packed, self.table_file.place(self.bytes()), self.key.as_ref()))
    }

    fn append_stored(&mut self, (body, end): (Cow<'_, [u8]>, [u8; block::END_BYTES])) -> Result<Extent> {
        let offset = self.bytes();
        for mut rest in [&body[..], &end] {
            // The kernel gives an aligned write one large folio of the page cache, and zeroes no partial page.
            while let Some(filling) = rest.split_off(..BUFFER_BYTES - self.buffer.len()) {
                self.buffer.extend_from_slice(filling);
                self.write_buffer()?;
                if self.syncs_in_steps && self.written.is_multiple_of(SYNC_STEP_BYTES) {
                    self.sync()?;
                }
            }
            self.buffer.extend_from_slice(rest);
        }
        let bytes = u32::try_from(self.bytes() - offset).expect("no value comes near 4 GiB");
        Ok(Extent { offset, bytes })
    }

    fn write_buffer(&mut self) -> Result<()> {
        self.space.lock().spend(self.buffer.len() as u64)?;
        io("writing", &self.table_file.path(), self.file.write_at(&self.buffer, self.written))?;
        self.written += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

impl TableWriter {
    /// The caller must add the entry or the block with this key next.
    pub(super) fn before(out: &FileWriter, options: &StoreOptions, first: &[u8]) -> Self {
        TableWriter {
            start: out.bytes(),
            block_bytes: options.block_bytes,
            table_bytes: options.table_bytes,
            block: BlockBuilder::default(),
            index: BlockBuilder::default(),
            unindexed: None,
            hashes: Vec::new(),
            tombstones: 0,
            largest_block_bytes: 0,
            // A slice would keep the whole block or Raft entry in memory for as long as the table exists.
            first: Bytes::copy_from_slice(first),
            last: Vec::new(),
            untried: 0,
            untried_next: 0,
        }
    }

    /// Adds an entry whose key is above all earlier ones.
    pub(super) fn push(&mut self, out: &mut FileWriter, (key, value): EntryRef<'_>) -> Result<()> {
        if key <= self.last.as_slice() {
            return Err(not_ascending());
        }
        let added = if out.key.is_some() { block::ENCRYPTION_BYTES } else { 0 };
        // One byte more would take the allocator's next size class. A large value gets a block of its own.
        if self.block.bytes_with(key, value) + added > self.block_bytes {
            self.end_block(out)?;
        }
        if let Some(extent) = self.unindexed.take() {
            self.index.push(separator(&self.last, key), Some(&index_value(extent)));
        }
        self.block.push(key, value);
        self.hashes.push(KeyHash::of(key));
        self.tombstones += u64::from(value.is_none());
        key.clone_into(&mut self.last);
        if self.block.size_bytes() >= self.block_bytes {
            self.end_block(out)?;
        }
        Ok(())
    }

    /// Whether a block of another table can be added as it is. Small blocks are joined instead, and others may have to be divided.
    pub(super) fn takes_whole(&self, block: &Block) -> bool {
        let kind = |position| block.key(position).and_then(<[u8]>::first);
        block.bytes().len() >= self.block_bytes / 2
            && kind(0) == kind(block.len().saturating_sub(1))
            && (0..block.len()).all(|position| block.value(position).is_some())
    }

    /// Adds such a block in the form that it has on disk, which spares compressing it again.
    pub(super) fn push_block(
        &mut self,
        out: &mut FileWriter,
        block: &Block,
        packed: Packed<'_>,
    ) -> Result<()> {
        self.end_block(out)?;
        let mut last = &self.last[..];
        for key in (0..block.len()).filter_map(|position| block.key(position)) {
            if key <= last {
                return Err(not_ascending());
            }
            if let Some(extent) = self.unindexed.take() {
                self.index.push(separator(last, key), Some(&index_value(extent)));
            }
            self.hashes.push(KeyHash::of(key));
            last = key;
        }
        self.last = last.to_vec();
        self.largest_block_bytes = self.largest_block_bytes.max(block.bytes().len());
        self.unindexed = Some(out.append_packed(packed)?);
        Ok(())
    }

    /// Whether this entry should begin another table.
    ///
    /// In a keyspace that `divides` its kinds of keys, a table has one kind. Documents with ascending ids then form tables that
    /// overlap no others, which compactions keep as they are. For the same reason, the tombstones of the oldest entries of a log
    /// do not share a table with its newest ones.
    pub(super) fn ends_before(&self, out: &FileWriter, (key, value): EntryRef<'_>, divides: bool) -> bool {
        let ends_tombstones = value.is_some() && self.tombstones == self.hashes.len() as u64;
        out.bytes() - self.start >= self.table_bytes
            || self.hashes.len() >= TABLE_ENTRIES_MAX
            || self.index.size_bytes() >= INDEX_BYTES_MAX
            || divides && (ends_tombstones || key.first() != self.last.first())
    }

    pub(super) fn finish(mut self, out: &mut FileWriter) -> Result<Arc<Table>> {
        self.end_block(out)?;
        if let Some(extent) = self.unindexed {
            self.index.push(&self.last, Some(&index_value(extent)));
        }
        let index = self.index.finish(|plain| out.append(plain, false))?;
        let filter = out.append(&filter::build(&self.hashes), false)?;
        let facts = TableFacts {
            file: out.table_file.number,
            start: self.start,
            index,
            filter,
            entries: self.hashes.len() as u64,
            tombstones: self.tombstones,
            first: self.first,
            last: Bytes::copy_from_slice(&self.last),
            holes: Vec::new(),
        };
        let table = Table::new(facts, out.table_file.clone());
        table.largest_value.note(self.largest_block_bytes);
        Ok(table)
    }

    fn end_block(&mut self, out: &mut FileWriter) -> Result<()> {
        if self.block.size_bytes() > 0 {
            let (plain_bytes, tries) = (self.block.size_bytes(), self.untried == 0);
            self.largest_block_bytes = self.largest_block_bytes.max(plain_bytes);
            let extent = self.block.finish(|plain| out.append(plain, tries))?;
            // A try takes as long as everything else that a flush or a compaction does with the block.
            (self.untried, self.untried_next) = match tries {
                false => (self.untried - 1, self.untried_next),
                true if (extent.bytes as usize) < plain_bytes => (0, 0),
                true => (self.untried_next, (2 * self.untried_next).clamp(1, UNTRIED_BLOCKS_MAX)),
            };
            self.unindexed = Some(extent);
        }
        Ok(())
    }
}

fn not_ascending() -> Fault {
    Fault::corruption("the keys of a table that is being merged do not ascend")
}

/// A key from `last` on and below `next`. With long keys, whole ones would fill the index after a few blocks.
fn separator<'k>(last: &'k [u8], next: &'k [u8]) -> &'k [u8] {
    if last.len() < LONG_KEY_BYTES {
        return last;
    }
    let length = last.iter().zip(next).take_while(|(one, two)| one == two).count() + 1;
    if length < last.len().min(next.len()) { &next[..length] } else { last }
}
