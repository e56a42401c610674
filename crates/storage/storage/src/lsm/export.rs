//! The live pairs of a view as compressed blocks, which another store can `ingest` (`docs/decisions/113-moving-replicas.md`).
//!
//! A stored block is passed on as it is if it has no tombstone, and no other layer has a key within it. The table's index mostly
//! shows that, and then the block is not even decompressed. All other pairs are merged into new blocks.
//!
//! Invariants: no block has a deleted or replaced value. A stored block has passed its checksum. Nothing goes to the cache.

use std::collections::VecDeque;

use bytes::Bytes;

use super::block::{Block, BlockBuilder, ENCRYPTION_BYTES, Packed};
use super::merge::Merge;
use super::read_buffers::ReadBuffers;
use crate::store::{BlockScan, ExportedBlock, ImportedBlock};
use crate::{Compressor, Direction, Fault, KeyRange, Result, View};

/// Consecutive blocks are read from a file together, up to about this size.
const READ_BYTES: u64 = 256 << 10;
/// Far more than fit into a block. It bounds the memory for the pairs of a foreign one.
const PAIRS_MAX: usize = 1 << 16;

/// The blocks that are ready, and the pairs for the next one.
struct Packer {
    ready: VecDeque<ExportedBlock>,
    builder: BlockBuilder,
    last: Vec<u8>,
    block_bytes: usize,
    compressor: Compressor,
}

/// The pairs of a view from the key `start` on. New blocks have up to `block_bytes` before compression, or a single pair.
pub fn export(view: &dyn View, start: &Bytes, block_bytes: usize) -> BlockScan {
    view.stored_blocks(start, block_bytes).unwrap_or_else(|| {
        let mut scan = view.scan(KeyRange { start: start.clone(), end: None }, Direction::Forward);
        Packer::new(block_bytes, Compressor::default()).run(move |packer| {
            Ok(scan.next().transpose()?.map(|(key, value)| packer.push(&key, &value)).is_some())
        })
    })
}

/// The same for the merge of all layers of a view.
pub(super) fn merged(
    mut merge: Merge,
    start: &Bytes,
    block_bytes: usize,
    compressor: Compressor,
) -> BlockScan {
    merge.seek(KeyRange { start: start.clone(), end: None }, Direction::Forward);
    let mut buffers = ReadBuffers::default();
    Packer::new(block_bytes, compressor).run(move |packer| {
        merge
            .take_unread_blocks(READ_BYTES, &mut buffers, |bytes, bound| packer.push_stored(bytes, bound))?;
        if !packer.ready.is_empty() {
            return Ok(true);
        }
        let has_more = merge.advance()?;
        let is_live = |block: &Block| (0..block.len()).all(|position| block.value(position).is_some());
        if let Some((block, packed)) = merge.take_block(is_live)? {
            packer.push_stored(packed.into_exported(), block.key(block.len() - 1).unwrap_or_default());
        } else if let Some(pair) = merge.pair() {
            packer.push(pair.key, pair.value);
        }
        Ok(has_more)
    })
}

/// Decompresses the bytes of an [`ExportedBlock`] from another node. Fails unless they are a block of values whose keys ascend.
pub fn import(bytes: Bytes) -> Result<ImportedBlock> {
    import_reusing(bytes, None)
}

/// The same in the memory of an earlier block, which is still in the processor's cache.
pub fn import_reusing(bytes: Bytes, earlier: Option<ImportedBlock>) -> Result<ImportedBlock> {
    let (buffer, mut ranges) = earlier.map(|block| (block.plain.into(), block.ranges)).unwrap_or_default();
    let decode = || {
        let block = Block::new(Packed::from_exported(&bytes)?.unpack_into(buffer)?)
            .filter(|block| (1..=PAIRS_MAX).contains(&block.len()))?;
        ranges.clear();
        for position in 0..block.len() {
            let (key, value) = block.ranges(position)?;
            ranges.push((key, value?));
        }
        Some(ImportedBlock { plain: block.bytes().clone(), ranges, exported: bytes })
            .filter(|block| block.pairs().is_sorted_by(|one, next| one.0 < next.0))
    };
    decode().ok_or_else(|| Fault::corruption("a block of keys and values cannot be decoded"))
}

impl Packer {
    fn new(block_bytes: usize, compressor: Compressor) -> Packer {
        Packer {
            ready: VecDeque::new(),
            builder: BlockBuilder::default(),
            last: Vec::new(),
            block_bytes,
            compressor,
        }
    }

    /// `step` adds to the packer, and returns false at the end.
    fn run(mut self, mut step: impl FnMut(&mut Packer) -> Result<bool> + Send + 'static) -> BlockScan {
        let mut has_more = true;
        Box::new(std::iter::from_fn(move || {
            while has_more && self.ready.is_empty() {
                let stepped = step(&mut self);
                // After a fault, older runs would show what the damaged one has replaced.
                has_more = matches!(stepped, Ok(true));
                match stepped {
                    Ok(true) => {}
                    Ok(false) => self.end_block(),
                    Err(fault) => {
                        self.ready.clear();
                        return Some(Err(fault));
                    }
                }
            }
            self.ready.pop_front().map(Ok)
        }))
    }

    fn push(&mut self, key: &[u8], value: &[u8]) {
        // The receiver may encrypt the block, and keeps the kinds of keys in separate tables.
        if self.builder.bytes_with(key, Some(value)) + ENCRYPTION_BYTES > self.block_bytes
            || key.first() != self.last.first()
        {
            self.end_block();
        }
        self.builder.push(key, Some(value));
        key.clone_into(&mut self.last);
    }

    fn push_stored(&mut self, bytes: Bytes, bound: &[u8]) {
        self.end_block();
        let bound = Bytes::copy_from_slice(bound);
        self.ready.push_back(ExportedBlock { handled_bytes: bytes.len(), bytes, bound });
    }

    fn end_block(&mut self) {
        let handled_bytes = self.builder.size_bytes();
        if handled_bytes > 0 {
            let bytes =
                self.builder.finish(|plain| Packed::compressed(plain, self.compressor).into_exported());
            self.ready.push_back(ExportedBlock {
                bytes,
                bound: Bytes::copy_from_slice(&self.last),
                handled_bytes,
            });
        }
    }
}

#[cfg(test)]
mod tests;
