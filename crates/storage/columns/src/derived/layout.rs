//! The bytes of a segment of columns (`docs/internals/formats/DATA_DIRECTORY.md`): blocks, a directory of them, and their number.
//!
//! Invariant: a reader touches only the directory, the heads of the blocks that it considers, and the columns that it names.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use segments::{Output, Result, Segment, SegmentFile};

use crate::{Block, Body, Damage, Encoded, Head, Kept};

/// The rows of a block, the length of its head, and its whole length.
const ENTRY_BYTES: usize = 12;

/// Appends blocks to a segment.
#[derive(Default)]
pub(super) struct BlockWriter {
    directory: Vec<u8>,
}

impl BlockWriter {
    pub(super) fn add(&mut self, block: &Encoded, rows: usize, out: &mut Output) -> Result<()> {
        let entry = [rows, block.head_len, block.bytes.len()].map(|number| (number as u32).to_le_bytes());
        self.directory.extend_from_slice(entry.as_flattened());
        out.append(&block.bytes)
    }

    pub(super) fn finish(self, out: &mut Output) -> Result<()> {
        out.append(&self.directory)?;
        out.append(&((self.directory.len() / ENTRY_BYTES) as u32).to_le_bytes())
    }
}

struct Entry {
    rows: Range<u32>,
    offset: u64,
    head_bytes: usize,
}

/// The blocks of a segment, while a snapshot has it. A block is named by any of its rows.
pub struct SegmentBlocks {
    file: SegmentFile,
    entries: Arc<Vec<Entry>>,
}

impl SegmentBlocks {
    /// Reads the directory.
    pub fn open(segment: &Segment) -> Result<SegmentBlocks> {
        let file = segment.file().clone();
        let entries = file.decoded(0, || {
            let entries = read_directory(&file)?;
            let bytes = size_of_val(&entries[..]);
            Ok((entries, bytes))
        })?;
        Ok(SegmentBlocks { file, entries })
    }

    /// The rows of a block, and its head.
    pub fn head(&self, row: u32) -> Result<(Range<u32>, Arc<Head>)> {
        let entry = self.entry(row)?;
        let head = self.file.decoded(entry.offset, || {
            let mut buffer = Vec::new();
            self.file.read_into(entry.offset, entry.head_bytes, &mut buffer)?;
            let head = Head::parse(Bytes::copy_from_slice(&buffer)).map_err(|why| self.file.damage(why))?;
            let bytes = head.memory_bytes();
            Ok((head, bytes))
        })?;
        Ok((entry.rows.clone(), head))
    }

    /// A block without any loaded column.
    pub fn block(&self, row: u32, head: Arc<Head>) -> Result<Arc<Block>> {
        let entry = self.entry(row)?;
        let body = FileBody { file: self.file.clone(), offset: entry.offset + entry.head_bytes as u64 };
        Ok(Arc::new(Block::new(head, Box::new(body))))
    }

    /// Reads and decodes further columns of one of its blocks.
    pub fn load(&self, block: &Block, kept: &Kept) -> Result<()> {
        block.load(kept).map_err(|why| self.file.damage(why))
    }

    fn entry(&self, row: u32) -> Result<&Entry> {
        let found = self.entries.get(self.entries.partition_point(|entry| entry.rows.end <= row));
        found.ok_or_else(|| self.file.damage(format_args!("row {row} is in no block")))
    }
}

fn read_directory(file: &SegmentFile) -> Result<Vec<Entry>> {
    let (end, mut buffer) = (file.bytes().saturating_sub(4), Vec::new());
    file.read_into(end, 4, &mut buffer)?;
    let bytes = buffer.first_chunk().map_or(0, |count| u32::from_le_bytes(*count)) as usize * ENTRY_BYTES;
    file.read_into(end.saturating_sub(bytes as u64), bytes, &mut buffer)?;
    let (mut entries, mut row, mut offset) = (Vec::new(), 0_u32, 0);
    for entry in buffer.as_chunks::<4>().0.as_chunks::<3>().0 {
        let [rows, head_bytes, bytes] = entry.map(u32::from_le_bytes);
        let end = row.saturating_add(rows);
        entries.push(Entry { rows: row..end, offset, head_bytes: head_bytes as usize });
        (row, offset) = (end, offset + u64::from(bytes));
    }
    Ok(entries)
}

struct FileBody {
    file: SegmentFile,
    offset: u64,
}

impl Body for FileBody {
    fn read(&self, range: Range<usize>) -> std::result::Result<Bytes, Damage> {
        let read = self.file.read(self.offset + range.start as u64, range.len());
        read.map_err(|failure| Damage(failure.to_string()))
    }
}
