//! The vectors of one field with one type of elements, in the order of their rows.
//!
//! Bits are stored as they are. Other vectors are quantized after a center was subtracted: many models give all vectors a few large
//! elements, which would leave few steps for the rest. The cache holds blocks of records, but a single record can be read without it.
//!
//! Invariant: a row has a record exactly if a query with such elements gives its document a score.

use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use document::vector::{Elements, VectorField};
use minicbor::{Decode, Encode};
use segments::{Output, Result, SegmentFile};

use crate::kernels::LANES;
use crate::quantized::{HEADER_BYTES, Quantized};
use crate::query::{ElementType, centered, point, point_of_bits};

/// The center is the median of so many first vectors. Columns with fewer have none.
const CENTER_SAMPLE: usize = 63;
const BLOCK_BYTES: usize = 96 << 10;
/// A read of the file costs about as much as so many further bytes.
const READ_COST_BYTES: usize = 6 << 10;
/// Single records are read until they have cost as much as so many blocks. Then one block is read. So a column that fits gets into the
/// cache, and a larger one wastes little.
const BLOCKS_DELAYED: usize = 4;

/// The sizes that follow from the definition.
#[derive(Clone, Copy)]
pub(crate) struct Layout {
    element_type: ElementType,
    /// That of a quantized vector, even if the column has bits.
    pub(crate) quantized_bytes: usize,
    pub(crate) record_bytes: usize,
    block_records: usize,
}

impl Layout {
    pub(crate) fn new(element_type: ElementType, dimensions: usize) -> Layout {
        let quantized_bytes = HEADER_BYTES + dimensions.next_multiple_of(LANES);
        let record_bytes = if element_type == ElementType::Bit { dimensions / 8 } else { quantized_bytes };
        Layout { element_type, quantized_bytes, record_bytes, block_records: BLOCK_BYTES / record_bytes }
    }

    /// The single records that cost as much to read as a block.
    fn block_cost(self) -> usize {
        BLOCK_BYTES / (READ_COST_BYTES + self.record_bytes)
    }
}

#[derive(Default, Encode, Decode)]
pub(crate) struct Column {
    #[n(0)]
    pub(crate) count: u32,
    /// The words of the bitmap of rows that have a record.
    #[n(1)]
    pub(crate) rows: Vec<u64>,
    /// The number of records before each word.
    #[n(2)]
    ranks: Vec<u32>,
    #[n(3)]
    pub(crate) center: Vec<f64>,
    #[n(4)]
    block_offsets: Vec<u64>,
    #[cbor(skip)]
    misses: AtomicUsize,
}

impl Column {
    pub(crate) fn memory_bytes(&self) -> usize {
        8 * (self.rows.capacity() + self.center.capacity() + self.block_offsets.capacity())
            + 4 * self.ranks.capacity()
    }

    /// The number of a row's record.
    #[inline]
    fn slot(&self, row: u32) -> Option<usize> {
        let word = row as usize / 64;
        let before = match *self.rows.get(word)? {
            u64::MAX => row % 64,
            rows => (rows & !(u64::MAX << (row % 64))).count_ones(),
        };
        Some(*self.ranks.get(word)? as usize + before as usize)
    }

    /// The offset and the slots of the block that has a slot.
    fn block(&self, slot: usize, layout: Layout) -> Option<(u64, Range<usize>)> {
        let number = slot / layout.block_records;
        let offset = *self.block_offsets.get(number)?;
        let slots =
            number * layout.block_records..((number + 1) * layout.block_records).min(self.count as usize);
        slots.contains(&slot).then_some((offset, slots))
    }

    /// The quantized vectors of rows in the order given, while the segment is being written. The file is read in sequence.
    pub(crate) fn read_back<'a>(
        &self,
        rows: &[u32],
        layout: Layout,
        out: &Output,
        records: &'a mut Vec<u8>,
    ) -> Result<Vec<Quantized<'a>>> {
        let mut order = Vec::from_iter(rows.iter().copied().zip(0_u32..));
        order.sort_unstable();
        records.resize(rows.len() * layout.quantized_bytes, 0);
        let (mut block, mut slots, mut converted) = (Vec::new(), 0..0, Vec::new());
        for (row, position) in order {
            let slot = self.slot(row).expect("the row was added");
            if !slots.contains(&slot) {
                let offset;
                (offset, slots) = self.block(slot, layout).expect("its block was written");
                out.check()?;
                out.read_into(offset, slots.len() * layout.record_bytes, &mut block)?;
            }
            let mut record = &block[(slot - slots.start) * layout.record_bytes..][..layout.record_bytes];
            if layout.element_type == ElementType::Bit {
                converted.clear();
                Quantized::encode(&point_of_bits(record), &mut converted);
                record = &converted;
            }
            records[position as usize * record.len()..][..record.len()].copy_from_slice(record);
        }
        Ok(records.chunks_exact(layout.quantized_bytes).map(Quantized::of).collect())
    }
}

pub(crate) struct ColumnWriter {
    pub(crate) layout: Layout,
    column: Column,
    /// The vectors that wait for the center.
    waiting: Vec<Vec<f64>>,
    block: Vec<u8>,
}

impl ColumnWriter {
    pub(crate) fn new(layout: Layout) -> ColumnWriter {
        ColumnWriter { layout, column: Column::default(), waiting: Vec::new(), block: Vec::new() }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.column.memory_bytes()
            + self.block.capacity()
            + self.waiting.len() * 8 * self.layout.quantized_bytes
    }

    /// Rows ascend.
    pub(crate) fn add(
        &mut self,
        row: u32,
        elements: &Elements,
        field: &VectorField,
        out: &mut Output,
    ) -> Result<()> {
        if let Elements::Bits(bits) = elements {
            self.note(row);
            self.block.extend(bits);
            return self.write_full_block(out);
        }
        let Some(point) = point(elements, field.similarity) else { return Ok(()) };
        self.note(row);
        self.waiting.push(point);
        if let Ok(sample) = <&[_; CENTER_SAMPLE]>::try_from(&self.waiting[..]) {
            let median = |at: usize| {
                *sample
                    .each_ref()
                    .map(|point| point[at])
                    .select_nth_unstable_by(CENTER_SAMPLE / 2, f64::total_cmp)
                    .1
            };
            self.column.center = (0..sample[0].len()).map(median).collect();
        }
        if self.column.center.is_empty() { Ok(()) } else { self.encode_waiting(out) }
    }

    pub(crate) fn finish(mut self, out: &mut Output) -> Result<Column> {
        self.encode_waiting(out)?;
        if !self.block.is_empty() {
            self.write_block(out)?;
        }
        Ok(self.column)
    }

    fn note(&mut self, row: u32) {
        let (column, word) = (&mut self.column, row as usize / 64);
        column.rows.resize(word + 1, 0);
        column.ranks.resize(word + 1, column.count);
        column.rows[word] |= 1 << (row % 64);
        column.count += 1;
    }

    fn encode_waiting(&mut self, out: &mut Output) -> Result<()> {
        std::mem::take(&mut self.waiting).into_iter().try_for_each(|point| {
            Quantized::encode(&centered(point, &self.column.center), &mut self.block);
            self.write_full_block(out)
        })
    }

    fn write_full_block(&mut self, out: &mut Output) -> Result<()> {
        if self.block.len() < self.layout.block_records * self.layout.record_bytes {
            return Ok(());
        }
        self.write_block(out)
    }

    fn write_block(&mut self, out: &mut Output) -> Result<()> {
        self.column.block_offsets.push(out.position());
        out.append(&self.block)?;
        self.block.clear();
        Ok(())
    }
}

/// Reads records. It keeps its last block.
pub(crate) struct ColumnReader<'a> {
    column: &'a Column,
    layout: Layout,
    file: &'a SegmentFile,
    slots: Range<usize>,
    block: Bytes,
    /// Whether it needs so many records of each block that it always reads the whole.
    is_dense: bool,
    single: Vec<u8>,
}

impl<'a> ColumnReader<'a> {
    /// `ascending_rows` says how many rows will be read in their order.
    pub(crate) fn new(
        column: &'a Column,
        layout: Layout,
        file: &'a SegmentFile,
        ascending_rows: u32,
    ) -> ColumnReader<'a> {
        let is_dense = ascending_rows as usize >= layout.block_cost() * column.block_offsets.len();
        ColumnReader { column, layout, file, slots: 0..0, block: Bytes::new(), is_dense, single: Vec::new() }
    }

    /// Counts a miss of the cache.
    fn is_block_due(&self) -> bool {
        self.is_dense
            || self
                .column
                .misses
                .fetch_add(1, Ordering::Relaxed)
                .is_multiple_of(BLOCKS_DELAYED * self.layout.block_cost())
    }

    #[inline(always)]
    pub(crate) fn record(&mut self, row: u32) -> Result<&[u8]> {
        let slot = self.column.slot(row).unwrap_or(usize::MAX);
        if self.slots.contains(&slot) { Ok(self.loaded(slot)) } else { self.load(slot) }
    }

    #[inline]
    fn loaded(&self, slot: usize) -> &[u8] {
        &self.block[(slot - self.slots.start) * self.layout.record_bytes..][..self.layout.record_bytes]
    }

    fn load(&mut self, slot: usize) -> Result<&[u8]> {
        let (offset, slots) =
            self.column.block(slot, self.layout).ok_or_else(|| self.file.damage("a row has no vector"))?;
        let bytes = self.layout.record_bytes;
        self.block = match self.file.cached(offset, slots.len() * bytes) {
            Some(block) => block,
            None if self.is_block_due() => self.file.read(offset, slots.len() * bytes)?,
            None => {
                let offset = offset.saturating_add(((slot - slots.start) * bytes) as u64);
                return self.file.read_into(offset, bytes, &mut self.single).map(|()| &self.single[..]);
            }
        };
        self.slots = slots;
        Ok(self.loaded(slot))
    }
}
