//! Cursors: the way in which a query reads many keys and ranges of one view.
//!
//! A cursor lends what it reads, so a key that a query passes over costs no copy. It also keeps its place, so a seek to a
//! nearby range or a lookup of a nearby key repeats little work.

use std::ops::Range;

use bytes::Bytes;

use crate::{Direction, KeyRange, Result};

const CACHE_LINE_BYTES: usize = 64;
/// A reader probably skips most of a longer value.
pub(crate) const WARMED_VALUE_BYTES_MAX: usize = 1024;

/// Brings bytes into the CPU's cache. Read in order and all at once, they come several times faster than when a query meets them.
#[inline]
pub(crate) fn warm(bytes: &[u8]) {
    let (lines, rest) = bytes.as_chunks::<CACHE_LINE_BYTES>();
    let ends = rest.first().unwrap_or(&0) ^ bytes.last().unwrap_or(&0);
    std::hint::black_box(lines.iter().fold(ends, |all, line| all ^ line[0]));
}

/// The same for the start of a value.
#[inline]
pub(crate) fn warm_value(value: &[u8]) {
    warm(&value[..value.len().min(WARMED_VALUE_BYTES_MAX)]);
}

/// A key and its value, lent by a [`Cursor`].
#[derive(Clone, Copy)]
pub struct Pair<'a> {
    /// The key.
    pub key: &'a [u8],
    /// Its value.
    pub value: &'a [u8],
    pub(crate) key_owner: &'a Bytes,
    pub(crate) value_owner: &'a Bytes,
}

impl Pair<'_> {
    /// The key, without a copy. It keeps its whole block in memory.
    #[inline]
    pub fn shared_key(&self) -> Bytes {
        self.key_owner.slice_ref(self.key)
    }

    /// A part of the value, without a copy. Panics if the slice is no part of it.
    #[inline]
    pub fn shared(&self, part: &[u8]) -> Bytes {
        self.value_owner.slice_ref(part)
    }
}

/// Consecutive pairs of a cursor, which can be read together. It shares each block once, and not each pair.
#[derive(Default)]
pub struct Chunk {
    owners: Vec<Bytes>,
    /// Where `owners` may have a block, by a hash of its address. A merge takes its pairs from several blocks in turn.
    recent: [u16; 32],
    /// Each key and each value: the position of its owner, and where that has it.
    pairs: Vec<[(usize, Range<usize>); 2]>,
    value_bytes: usize,
}

impl Chunk {
    /// The size of the values at which a chunk takes no more.
    const BYTES_MAX: usize = 256 * 1024;

    /// The number of pairs.
    #[inline]
    pub fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Whether it has no pairs.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Removes all pairs, and releases their blocks.
    pub fn clear(&mut self) {
        self.owners.clear();
        self.pairs.clear();
        self.value_bytes = 0;
    }

    /// The pair at a position.
    #[inline]
    pub fn get(&self, position: usize) -> Option<Pair<'_>> {
        self.pairs.get(position).map(|places| self.pair(places))
    }

    /// The pairs in the order of the cursor.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = Pair<'_>> {
        self.pairs.iter().map(|places| self.pair(places))
    }

    #[inline]
    fn pair(&self, [key, value]: &[(usize, Range<usize>); 2]) -> Pair<'_> {
        let (key_owner, value_owner) = (&self.owners[key.0], &self.owners[value.0]);
        Pair { key: &key_owner[key.1.clone()], value: &value_owner[value.1.clone()], key_owner, value_owner }
    }

    #[inline]
    pub(crate) fn has_room(&self, pairs_max: usize) -> bool {
        self.pairs.len() < pairs_max && self.value_bytes < Chunk::BYTES_MAX
    }

    #[inline]
    pub(crate) fn push(&mut self, pair: Pair<'_>) {
        warm_value(pair.value);
        let places = [self.place(pair.key_owner, pair.key), self.place(pair.value_owner, pair.value)];
        self.pairs.push(places);
        self.value_bytes += pair.value.len();
    }

    /// Adds a pair from the block of the last one.
    #[inline]
    pub(crate) fn push_neighbour(&mut self, key: Range<usize>, value: Range<usize>) {
        let [_, (owner, _)] = self.pairs[self.pairs.len() - 1];
        self.value_bytes += value.len();
        self.pairs.push([(owner, key), (owner, value)]);
    }

    #[inline]
    fn place(&mut self, owner: &Bytes, part: &[u8]) -> (usize, Range<usize>) {
        let hash = (owner.as_ptr().addr() as u64).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        let recent = &mut self.recent[(hash >> 59) as usize];
        let mut position = usize::from(*recent);
        if !self.owners.get(position).is_some_and(|known| std::ptr::eq(&known[..], &owner[..])) {
            position = self.owners.len();
            *recent = position as u16;
            self.owners.push(owner.clone());
        }
        let start = if part.is_empty() { 0 } else { part.as_ptr().addr() - owner.as_ptr().addr() };
        (position, start..start + part.len())
    }
}

/// A reader of one view. It has no keys before its first seek, and must not be used after a fault.
pub trait Cursor: Send {
    /// Begins to read another range.
    fn seek(&mut self, range: KeyRange, direction: Direction);

    /// The same for a range that has at most one key.
    fn seek_one(&mut self, range: KeyRange, direction: Direction) {
        self.seek(range, direction);
    }

    /// The same, forward, for one of several ascending ranges that all end at `horizon` or before. The cursor may read ahead that far.
    fn seek_onward(&mut self, range: KeyRange, _horizon: &Bytes) {
        self.seek(range, Direction::Forward);
    }

    /// The next key of the range with its value.
    fn next(&mut self) -> Result<Option<Pair<'_>>>;

    /// Replaces the content of a chunk with at most `pairs_max` next pairs, and fewer if they are large. It is empty at the end.
    fn next_chunk(&mut self, pairs_max: usize, chunk: &mut Chunk) -> Result<()> {
        chunk.clear();
        while chunk.has_room(pairs_max)
            && let Some(pair) = self.next()?
        {
            chunk.push(pair);
        }
        Ok(())
    }

    /// What [`Cursor::next`] has returned last.
    fn current(&self) -> Option<Pair<'_>>;

    /// The value of a key that probably exists. Does not move the cursor.
    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>>;

    /// Announces that the current pair and the next ones each lead to a [`Cursor::get`], as index entries do. `target` appends the key
    /// that a pair leads to. It is only a hint, and changes no result.
    fn prefetch(&mut self, _target: &dyn Fn(Pair<'_>, &mut Vec<u8>)) {}

    /// Whether every value has passed a checksum since it was read from the disk.
    fn checks_values(&self) -> bool;
}
