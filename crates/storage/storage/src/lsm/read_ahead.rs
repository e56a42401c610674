//! Reads the blocks of a run for a forward scan that nobody repeats (`View::scan_once`): several with one call, and into buffers that
//! are still in the processor's cache.
//!
//! Invariants: it returns what `Table::data` would, and adds nothing to the cache.

use std::collections::VecDeque;

use bytes::Bytes;

use super::block::{Block, BlockAddress, Packed};
use super::read_buffers::ReadBuffers;
use super::table::Table;
use crate::Result;

/// About the size of one read. A scan that ends has read half of that in vain.
const READ_BYTES: u32 = 64 << 10;

#[derive(Default)]
pub(super) struct ReadAhead {
    /// The next blocks, checked and still compressed.
    waiting: VecDeque<(BlockAddress, Bytes)>,
    stored: ReadBuffers,
    plain: ReadBuffers,
}

impl ReadAhead {
    /// The block at a position of a table's index.
    pub(super) fn block(&mut self, table: &Table, index: &Block, position: usize) -> Result<Block> {
        let extent = table.extent(index, position)?;
        let place = table.file.place(extent.offset);
        while self.waiting.pop_front_if(|(other, _)| *other != place).is_some() {}
        if extent.bytes > READ_BYTES || !table.facts.holes.is_empty() || table.file.is_cached(extent) {
            return table.data(index, position, false);
        }
        if self.waiting.is_empty() {
            self.read(table, index, position)?;
        }
        let (_, exported) = self.waiting.pop_front().expect("the block fits into a read");
        let plain = Packed::from_exported(&exported).and_then(|packed| packed.unpack_in(&mut self.plain));
        plain.and_then(Block::new).ok_or_else(|| table.file.damage(extent.offset))
    }

    fn read(&mut self, table: &Table, index: &Block, first: usize) -> Result<()> {
        let (mut extents, mut room) = (Vec::new(), READ_BYTES);
        for position in first..index.len() {
            let extent = table.extent(index, position)?;
            let Some(left) = room.checked_sub(extent.bytes) else { break };
            room = left;
            extents.push(extent);
        }
        let places = extents.iter().map(|extent| table.file.place(extent.offset));
        self.waiting.extend(places.zip(table.file.read_exported(&extents, &mut self.stored)?));
        Ok(())
    }
}
