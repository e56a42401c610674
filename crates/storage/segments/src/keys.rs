//! The key and the fingerprint of each row's document, at the end of a segment.
//!
//! They are in blocks, after which come the offsets of the blocks and of their end. A block begins with a slot for each row: the
//! fingerprint, and where the key ends. Invariant: keys ascend with the rows.

use std::sync::Arc;

use bytes::Bytes;

use crate::file::Stored;
use crate::{Output, Result};

const BLOCK_ROWS: u32 = 128;
const SLOT_BYTES: usize = 12;

/// A hash of those fields of a document that a kind reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint(pub(crate) u64);

#[derive(Default)]
pub(crate) struct KeyWriter {
    blocks: Vec<Vec<u8>>,
    slots: Vec<u8>,
    keys: Vec<u8>,
    pub(crate) rows: u32,
    pub(crate) bytes: usize,
}

impl KeyWriter {
    pub(crate) fn add(&mut self, key: &[u8], fingerprint: Fingerprint) {
        self.keys.extend_from_slice(key);
        self.slots.extend_from_slice(&fingerprint.0.to_le_bytes());
        self.slots.extend_from_slice(&(self.keys.len() as u32).to_le_bytes());
        self.rows += 1;
        self.bytes += SLOT_BYTES + key.len();
        if self.rows.is_multiple_of(BLOCK_ROWS) {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        self.blocks.push([&self.slots[..], &self.keys].concat());
        self.slots.clear();
        self.keys.clear();
    }

    pub(crate) fn finish(mut self, out: &mut Output) -> Result<()> {
        if !self.slots.is_empty() {
            self.end_block();
        }
        let mut offsets = vec![out.position().to_le_bytes()];
        for block in self.blocks {
            out.append(&block)?;
            offsets.push(out.position().to_le_bytes());
        }
        out.append(offsets.as_flattened())
    }
}

/// Reads the keys of a segment. It keeps its last block.
pub struct KeyReader {
    stored: Arc<Stored>,
    rows: u32,
    offsets: Bytes,
    block_number: Option<u32>,
    block: Bytes,
    /// Whether it reads every block once, which should not displace others from the cache.
    pub(crate) is_scan: bool,
}

impl KeyReader {
    pub(crate) fn new(stored: &Arc<Stored>, rows: u32) -> Result<KeyReader> {
        let bytes = 8 * (rows.div_ceil(BLOCK_ROWS) as usize + 1);
        let offsets = stored.read(stored.bytes.saturating_sub(bytes as u64), bytes)?;
        Ok(KeyReader {
            stored: Arc::clone(stored),
            rows,
            offsets,
            block_number: None,
            block: Bytes::new(),
            is_scan: false,
        })
    }

    /// The key of a row's document.
    #[inline]
    pub fn key(&mut self, row: u32) -> Result<&[u8]> {
        self.load(row)?;
        Ok(self.loaded(row)?.0)
    }

    pub(crate) fn get(&mut self, row: u32) -> Result<(Bytes, Fingerprint)> {
        self.load(row)?;
        self.loaded(row).map(|(key, fingerprint)| (self.block.slice_ref(key), fingerprint))
    }

    /// The first row whose key is at least this one. Rows before `from` are known to have lower keys.
    pub(crate) fn seek(&mut self, key: &[u8], from: u32) -> Result<u32> {
        let (mut low, mut high) = (from, self.rows);
        // Ascending keys are often close to each other, or beyond the end.
        let mut guesses = [from, from | (BLOCK_ROWS - 1), self.rows.saturating_sub(1)].into_iter();
        while low < high {
            let row = guesses.find(|row| (low..high).contains(row)).unwrap_or(low.midpoint(high));
            self.load(row)?;
            match self.loaded(row)?.0 < key {
                true => low = row + 1,
                false => high = row,
            }
        }
        Ok(low)
    }

    #[inline]
    fn load(&mut self, row: u32) -> Result<()> {
        if self.block_number == Some(row / BLOCK_ROWS) { Ok(()) } else { self.read_block(row) }
    }

    fn read_block(&mut self, row: u32) -> Result<()> {
        let number = row / BLOCK_ROWS;
        let Some(&[start, end, ..]) = self.offsets.as_chunks().0.get(number as usize..) else {
            return Err(self.stored.damage(&format_args!("it has no row {row}")));
        };
        let start = u64::from_le_bytes(start);
        let bytes = u64::from_le_bytes(end).saturating_sub(start) as usize;
        self.block = match self.is_scan {
            true => {
                let mut buffer = Vec::new();
                self.stored.read_into(start, bytes, &mut buffer).map(|()| buffer.into())?
            }
            false => self.stored.read(start, bytes)?,
        };
        self.block_number = Some(number);
        Ok(())
    }

    #[inline]
    fn loaded(&self, row: u32) -> Result<(&[u8], Fingerprint)> {
        let within = row % BLOCK_ROWS;
        let decode = || {
            let rows = self.rows.checked_sub(row - within)?.min(BLOCK_ROWS) as usize;
            let (slots, keys) = self.block.split_at_checked(rows * SLOT_BYTES)?;
            let slot = |at: u32| slots.as_chunks::<SLOT_BYTES>().0.get(at as usize);
            let end = |at: u32| Some(u32::from_le_bytes(*slot(at)?.last_chunk()?) as usize);
            let key = keys.get(within.checked_sub(1).map_or(Some(0), end)?..end(within)?)?;
            Some((key, Fingerprint(u64::from_le_bytes(*slot(within)?.first_chunk()?))))
        };
        decode().ok_or_else(|| self.stored.damage(&format_args!("row {row} has no key")))
    }
}
