//! Reads a journal of `fjall` without changing it, which `fjall` itself does not offer.
//!
//! A journal is a sequence of batches. A batch is a start mark (tag 1, number of items, sequence number), its items, and an end
//! mark (tag 3, xxh3 of the items, `FJL\x03`). An item is a change (tag 2, kind, compression, tree, lengths, key, value), or it
//! clears a tree (tag 4, tree). Numbers are little-endian. No checksum covers the sequence number.

use std::path::Path;

use bytes::Bytes;

use crate::codec::Reader;
use crate::files::io;
use crate::{Fault, KvOp, Result};

const END_MAGIC: &[u8] = b"FJL\x03";

pub(super) struct Batch {
    pub(super) sequence: u64,
    /// The id of a tree, and a change of it. Without a change, the tree is cleared.
    pub(super) items: Vec<(u64, Option<KvOp>)>,
}

/// The batches of a journal up to the first one that is not intact.
pub(super) struct JournalReader {
    contents: Bytes,
    /// The end of the batches that were read.
    pub(super) end: usize,
}

impl JournalReader {
    pub(super) fn open(path: &Path) -> Result<JournalReader> {
        Ok(JournalReader { contents: io("reading", path, std::fs::read(path))?.into(), end: 0 })
    }

    /// Whether there is nothing but unused space after the batches that were read.
    pub(super) fn is_at_end(&self) -> bool {
        let is_unused = |part: &[u8]| *part == [0; 4096][..part.len()];
        self.contents.slice(self.end..).chunks(4096).all(is_unused)
    }

    /// Whether an end mark lies between the batches that were read and `offset`. A whole batch was there, then.
    pub(super) fn has_batch_before(&self, offset: u64) -> bool {
        let rest =
            self.contents.get(self.end..(offset as usize).min(self.contents.len())).unwrap_or_default();
        rest.windows(END_MAGIC.len()).any(|bytes| bytes == END_MAGIC)
    }

    fn read_batch(&mut self) -> Result<Batch> {
        let mut reader = Reader::new(self.contents.slice(self.end..), "a journal");
        expect(reader.u8()? == 1)?;
        let (count, sequence) = (reader.u32()?, reader.u64()?);
        let items_start = self.contents.len() - reader.remaining();
        let items = (0..count).map(|_| read_item(&mut reader)).collect::<Result<_>>()?;
        let checksum = xxhash_rust::xxh3::xxh3_64(
            &self.contents.slice(items_start..self.contents.len() - reader.remaining()),
        );
        expect(reader.u8()? == 3 && reader.u64()? == checksum && reader.take(END_MAGIC.len())? == END_MAGIC)?;
        self.end = self.contents.len() - reader.remaining();
        Ok(Batch { sequence, items })
    }
}

impl Iterator for JournalReader {
    type Item = Batch;

    fn next(&mut self) -> Option<Batch> {
        self.read_batch().ok()
    }
}

fn read_item(reader: &mut Reader<'_>) -> Result<(u64, Option<KvOp>)> {
    match reader.u8()? {
        4 => return Ok((reader.u64()?, None)),
        tag => expect(tag == 2)?,
    }
    let (kind, compression, tree) = (reader.u8()?, reader.u8()?, reader.u64()?);
    let key_bytes = u16::from_le_bytes([reader.u8()?, reader.u8()?]);
    let (value_bytes, stored_bytes) = (reader.u32()?, reader.u32()?);
    // The store has never compressed its journal.
    expect(compression == 0 && value_bytes == stored_bytes)?;
    let (key, value) = (reader.take(key_bytes.into())?, reader.take(value_bytes as usize)?);
    Ok((tree, Some(if kind == 0 { KvOp::Put { key, value } } else { KvOp::Delete { key } })))
}

fn expect(holds: bool) -> Result<()> {
    if holds { Ok(()) } else { Err(Fault::corruption("no batch begins here")) }
}
