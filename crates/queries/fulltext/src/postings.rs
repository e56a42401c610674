//! The rows that have a term, each with the term's frequency, the field's norm and the term's positions.
//!
//! A list has bit-packed blocks of 128 rows, and a shorter last block of varints. A list of several blocks begins with a skip entry
//! for each: its last row, where its bytes and its positions begin, and its impacts. Positions are varints of their differences.
//!
//! Invariant: for each row, its block has an impact with at least its frequency and at most its norm. So impacts bound the scores
//! of a block for every average length.

use bitpacking::{BitPacker, BitPacker4x};
use bytes::Bytes;
use segments::{Failure, Result, SegmentFile};

use crate::bm25::Bm25;
use crate::varint;

const BLOCK_ROWS: usize = BitPacker4x::BLOCK_LEN;
const IMPACTS: usize = 6;
const SKIP_BYTES: usize = 12 + 2 * IMPACTS;
/// Rows and frequencies have at most so many bits, so sums within a block cannot overflow.
pub(crate) const ROW_BITS: u8 = 24;
/// The row of a list that has ended.
pub(crate) const END: u32 = u32::MAX;

#[derive(Clone)]
struct Block {
    /// Filled up with [`END`] when it is read.
    rows: [u32; BLOCK_ROWS],
    /// The frequencies minus one.
    repeats: [u32; BLOCK_ROWS],
    norms: [u8; BLOCK_ROWS],
    length: usize,
}

impl Default for Block {
    fn default() -> Block {
        Block { rows: [END; BLOCK_ROWS], repeats: [0; BLOCK_ROWS], norms: [0; BLOCK_ROWS], length: 0 }
    }
}

impl Block {
    fn encode(&self, previous: Option<u32>, out: &mut Vec<u8>) {
        if self.length < BLOCK_ROWS {
            let mut least = previous.map_or(0, |row| row + 1);
            for ((&row, &repeats), &norm) in
                self.rows[..self.length].iter().zip(&self.repeats).zip(&self.norms)
            {
                varint::write((row - least) << 2 | u32::from(repeats > 0) << 1 | u32::from(norm > 0), out);
                if repeats > 0 {
                    varint::write(repeats, out);
                }
                out.extend((norm > 0).then_some(norm));
                least = row + 1;
            }
            return;
        }
        let (packer, mut packed) = (BitPacker4x::new(), [0; 8 * BLOCK_ROWS]);
        let (row_bits, repeat_bits) =
            (packer.num_bits_strictly_sorted(previous, &self.rows), packer.num_bits(&self.repeats));
        let norms = if self.norms == [self.norms[0]; BLOCK_ROWS] { 1 } else { BLOCK_ROWS };
        let mut bytes = packer.compress_strictly_sorted(previous, &self.rows, &mut packed, row_bits);
        bytes += packer.compress(&self.repeats, &mut packed[bytes..], repeat_bits);
        out.extend([row_bits, repeat_bits, norms as u8]);
        out.extend_from_slice(&packed[..bytes]);
        out.extend_from_slice(&self.norms[..norms]);
    }

    fn decode(&mut self, mut bytes: &[u8], previous: Option<u32>, length: usize) -> Option<()> {
        self.length = length;
        if previous.is_some_and(|row| row >> ROW_BITS > 0) {
            return None;
        }
        if length < BLOCK_ROWS {
            let mut least = previous.map_or(0, |row| row + 1);
            for at in 0..length {
                let head = varint::read(&mut bytes).filter(|head| head >> (ROW_BITS + 2) == 0)?;
                self.rows[at] = least + (head >> 2);
                self.repeats[at] = if head & 2 == 0 {
                    0
                } else {
                    varint::read(&mut bytes).filter(|repeats| repeats >> ROW_BITS == 0)?
                };
                self.norms[at] = if head & 1 == 0 { 0 } else { *bytes.split_off_first()? };
                least = self.rows[at] + 1;
            }
            self.rows[length..].fill(END);
            return Some(());
        }
        let &[row_bits @ ..=ROW_BITS, repeat_bits @ ..=ROW_BITS, norms] = bytes.split_off(..3)? else {
            return None;
        };
        let (packer, size) = (BitPacker4x::new(), BitPacker4x::compressed_block_size);
        packer.decompress_strictly_sorted(
            previous,
            bytes.split_off(..size(row_bits))?,
            &mut self.rows,
            row_bits,
        );
        packer.decompress(bytes.split_off(..size(repeat_bits))?, &mut self.repeats, repeat_bits);
        self.norms = if norms == 1 { [*bytes.first()?; BLOCK_ROWS] } else { *bytes.first_chunk()? };
        Some(())
    }

    /// Pairs of a frequency and a norm. The frequency 255 stands for all higher ones too.
    fn impacts(&self) -> [[u8; 2]; IMPACTS] {
        let (mut least_norms, mut highest) = ([u16::MAX; 256], 0);
        for (repeats, norm) in self.repeats[..self.length].iter().zip(self.norms) {
            let frequency = (*repeats as usize + 1).min(255);
            least_norms[frequency] = least_norms[frequency].min(norm.into());
            highest = highest.max(frequency);
        }
        let mut frontier: Vec<[u8; 2]> = Vec::with_capacity(2 * IMPACTS);
        for (frequency, &norm) in least_norms[..=highest].iter().enumerate().rev() {
            if norm < frontier.last().map_or(u16::MAX, |[_, norm]| (*norm).into()) {
                frontier.push([frequency as u8, norm as u8]);
            }
        }
        // The two neighbours with the closest frequencies lose least when they become one.
        while frontier.len() > IMPACTS {
            let ratio = |at: &usize| 256 * u32::from(frontier[at - 1][0]) / u32::from(frontier[*at][0]);
            let at = (1..frontier.len()).min_by_key(ratio).unwrap_or(1);
            frontier[at - 1][1] = frontier.remove(at)[1];
        }
        std::array::from_fn(|at| frontier[at.min(frontier.len() - 1)])
    }
}

/// The size of a list.
#[derive(Clone, Copy, Debug, Default, minicbor::Encode, minicbor::Decode)]
pub(crate) struct Counts {
    #[n(0)]
    pub(crate) rows: u64,
    /// The sum of the frequencies.
    #[n(1)]
    pub(crate) occurrences: u64,
}

impl Counts {
    pub(crate) fn add(&mut self, other: Counts) {
        self.rows = self.rows.saturating_add(other.rows);
        self.occurrences = self.occurrences.saturating_add(other.occurrences);
    }
}

/// Encodes one list after another.
#[derive(Default)]
pub(crate) struct PostingsWriter {
    block: Block,
    previous: Option<u32>,
    block_positions: usize,
    counts: Counts,
    skips: Vec<u8>,
    blocks: Vec<u8>,
    positions: Vec<u8>,
}

impl PostingsWriter {
    /// Adds a position to the row that is added next.
    #[inline]
    pub(crate) fn add_position(&mut self, difference: u32) {
        varint::write(difference, &mut self.positions);
    }

    #[inline]
    pub(crate) fn add(&mut self, row: u32, frequency: u32, norm: u8) {
        let Block { rows, repeats, norms, length } = &mut self.block;
        (rows[*length], repeats[*length], norms[*length]) = (row, frequency - 1, norm);
        *length += 1;
        self.counts.add(Counts { rows: 1, occurrences: frequency.into() });
        if *length == BLOCK_ROWS {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        let Some(&last) = self.block.rows[..self.block.length].last() else { return };
        if self.counts.rows >= BLOCK_ROWS as u64 {
            self.skips.extend(
                [last, self.blocks.len() as u32, self.block_positions as u32]
                    .map(u32::to_le_bytes)
                    .as_flattened(),
            );
            self.skips.extend(self.block.impacts().as_flattened());
        }
        self.block.encode(self.previous.replace(last), &mut self.blocks);
        (self.block.length, self.block_positions) = (0, self.positions.len());
    }

    /// Passes on the list and its positions, and begins the next.
    pub(crate) fn finish(&mut self, write: impl FnOnce(Counts, &[u8], &[u8]) -> Result<()>) -> Result<()> {
        self.end_block();
        self.skips.append(&mut self.blocks);
        write(std::mem::take(&mut self.counts), &self.skips, &self.positions)?;
        self.skips.clear();
        self.positions.clear();
        (self.previous, self.block_positions) = (None, 0);
        Ok(())
    }
}

/// Reads a list forwards.
pub(crate) struct Postings<'a> {
    file: &'a SegmentFile,
    bytes: Bytes,
    rows: usize,
    /// The number of skip entries.
    skips: usize,
    /// The current block. It may not be loaded yet, or be beyond the last.
    number: usize,
    is_loaded: bool,
    block: Block,
    at: usize,
    positions: Bytes,
    /// A row of the block, and where its positions begin.
    next_positions: (usize, usize),
}

impl<'a> Postings<'a> {
    pub(crate) fn new(
        file: &'a SegmentFile,
        rows: usize,
        bytes: Bytes,
        positions: Bytes,
    ) -> Result<Postings<'a>> {
        let skips = if rows < BLOCK_ROWS { 0 } else { rows.div_ceil(BLOCK_ROWS) };
        if bytes.len() < skips * SKIP_BYTES {
            return Err(file.damage("a list of postings is cut off"));
        }
        Ok(Postings {
            file,
            bytes,
            rows,
            skips,
            number: 0,
            is_loaded: false,
            block: Block::default(),
            at: 0,
            positions,
            next_positions: (0, 0),
        })
    }

    pub(crate) fn rows(&self) -> usize {
        self.rows
    }

    #[inline]
    fn skip(&self, number: usize) -> Option<&[u8; SKIP_BYTES]> {
        self.bytes.as_chunks().0.get(number).filter(|_| number < self.skips)
    }

    /// The last row of a block, and the offsets of its bytes and its positions.
    #[inline]
    fn limits(&self, number: usize) -> [u32; 3] {
        self.skip(number).map_or([END, 0, 0], |skip| {
            std::array::from_fn(|word| u32::from_le_bytes(skip.as_chunks().0[word]))
        })
    }

    /// Moves to the block that may have the row, without decoding it. Returns a limit for its last row.
    #[inline]
    pub(crate) fn seek_block(&mut self, row: u32) -> u32 {
        loop {
            let [last, ..] = self.limits(self.number);
            if last >= row {
                return last;
            }
            self.number += 1;
            self.is_loaded = false;
        }
    }

    /// Moves to the first row that is at least this one, and returns it. It never moves back.
    #[inline]
    pub(crate) fn seek(&mut self, row: u32) -> Result<u32> {
        if !self.is_loaded || self.block.rows[BLOCK_ROWS - 1] < row {
            self.seek_block(row);
            self.load()?;
        }
        if self.block.rows[self.at % BLOCK_ROWS] < row {
            self.at = self.block.rows.partition_point(|other| *other < row);
        }
        Ok(self.block.rows[self.at % BLOCK_ROWS])
    }

    fn load(&mut self) -> Result<()> {
        let [last, offset, positions] = self.limits(self.number);
        let previous = self.number.checked_sub(1).map(|number| self.limits(number)[0]);
        let length = self.rows.saturating_sub(self.number * BLOCK_ROWS).min(BLOCK_ROWS);
        let bytes = self.bytes.get(self.skips * SKIP_BYTES + offset as usize..);
        if bytes.and_then(|bytes| self.block.decode(bytes, previous, length)).is_none()
            || self.number < self.skips && self.block.rows[..length].last() != Some(&last)
        {
            return Err(self.damage());
        }
        (self.is_loaded, self.at, self.next_positions) = (true, 0, (0, positions as usize));
        Ok(())
    }

    #[cold]
    fn damage(&self) -> Failure {
        self.file.damage("a list of postings cannot be decoded")
    }

    /// The frequency and the norm of the row that was found last.
    #[inline]
    pub(crate) fn current(&self) -> (u32, u8) {
        (self.block.repeats[self.at % BLOCK_ROWS] + 1, self.block.norms[self.at % BLOCK_ROWS])
    }

    /// The row that was found last and those after it in its block, before `end`, with their frequencies and norms.
    #[inline]
    pub(crate) fn rest_of_block(&self, end: u32) -> impl ExactSizeIterator<Item = (u32, u32, u8)> {
        let Block { rows, repeats, norms, .. } = &self.block;
        let part = self.at..rows.partition_point(|row| *row < end).max(self.at);
        let values = repeats[part.clone()].iter().zip(&norms[part.clone()]);
        rows[part].iter().zip(values).map(|(row, (repeats, norm))| (*row, repeats.wrapping_add(1), *norm))
    }

    /// A limit for the impacts from the current block to the one that may have the row.
    #[inline]
    pub(crate) fn impact_until(&self, row: u32, bm25: &Bm25) -> f32 {
        let (mut number, mut highest) = (self.number, if self.skips == 0 { f32::INFINITY } else { 0.0 });
        while let Some(skip) = self.skip(number) {
            for &[frequency, norm] in skip[12..].as_chunks().0 {
                let impact =
                    if frequency == u8::MAX { f32::INFINITY } else { bm25.impact(frequency.into(), norm) };
                highest = if impact > highest { impact } else { highest };
            }
            if self.limits(number)[0] >= row {
                break;
            }
            number += 1;
        }
        highest
    }

    /// Appends the positions of the row that was found last. They can be read once.
    pub(crate) fn append_positions(&mut self, out: &mut Vec<u32>) -> Result<()> {
        let (from, offset) = self.next_positions;
        let mut decode = || {
            let (mut bytes, mut position) = (self.positions.get(offset..)?, 0_u32);
            varint::skip(
                &mut bytes,
                self.block.repeats.get(from..self.at)?.iter().map(|repeats| u64::from(*repeats) + 1).sum(),
            )?;
            for _ in 0..self.current().0 {
                position = position.checked_add(varint::read(&mut bytes)?)?;
                out.push(position);
            }
            Some(self.positions.len() - bytes.len())
        };
        self.next_positions = (self.at + 1, decode().ok_or_else(|| self.damage())?);
        Ok(())
    }

    /// Appends all rows with their positions to another list, in which their numbers begin at `first_row`.
    pub(crate) fn copy_to(&mut self, out: &mut PostingsWriter, first_row: u32) -> Result<()> {
        let positions = std::mem::take(&mut self.positions);
        let mut rest = &positions[..];
        for number in 0..self.skips.max(1) {
            self.number = number;
            self.load()?;
            let frequencies = self.block.repeats[..self.block.length].iter().map(|repeats| repeats + 1);
            let mut uncopied = 0;
            for (at, frequency) in frequencies.enumerate() {
                uncopied += u64::from(frequency);
                // The other list needs them only where one of its blocks ends.
                if !positions.is_empty()
                    && (out.block.length + 1 == BLOCK_ROWS || at + 1 == self.block.length)
                {
                    let before = rest;
                    varint::skip(&mut rest, std::mem::take(&mut uncopied)).ok_or_else(|| self.damage())?;
                    out.positions.extend_from_slice(&before[..before.len() - rest.len()]);
                }
                out.add(first_row + self.block.rows[at], frequency, self.block.norms[at]);
            }
        }
        Ok(())
    }

    /// Visits all rows with their frequencies. A row from `end` on is damage.
    pub(crate) fn for_each(&mut self, end: u32, mut visit: impl FnMut(u32, u32)) -> Result<()> {
        for number in 0..self.skips.max(1) {
            self.number = number;
            self.load()?;
            let rows = &self.block.rows[..self.block.length];
            if rows.last().is_some_and(|last| *last >= end) {
                return Err(self.damage());
            }
            rows.iter().zip(&self.block.repeats).for_each(|(row, repeats)| visit(*row, repeats + 1));
        }
        Ok(())
    }
}
