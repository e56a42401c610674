//! Stored columns, as batches read them.
//!
//! A block is a tree of columns. Each *slot* of a column is a type byte and a word of 64 bits, so one column can mix all types.
//! The word of a shredded document is its slot in the columns of its fields. That of a shredded array is a range of slots in the
//! column of its elements. Any document or array may instead be an entry of the dictionary, as a whole.
//!
//! Invariant: reading cannot fail, as with the bytes of a document. Whoever makes a batch has read the block and verified its
//! checksums. A word that points outside of its column or dictionary causes no panic.

use std::fmt::Debug;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;

/// The type byte of a slot, and the meaning of its word. All other types of BSON have their own type byte too. Their word is the
/// number of the dictionary entry that has the bytes of the value, as a document encodes them.
pub mod tag {
    /// No value. The word is ignored.
    pub const MISSING: u8 = 0x00;
    /// The word has the bits of the number.
    pub const DOUBLE: u8 = 0x01;
    /// A dictionary entry with the text alone, without its length and NUL.
    pub const STRING: u8 = 0x02;
    /// A dictionary entry with a whole document.
    pub const DOCUMENT: u8 = 0x03;
    /// A dictionary entry with a whole array.
    pub const ARRAY: u8 = 0x04;
    /// An empty dictionary entry.
    pub const UNDEFINED: u8 = 0x06;
    /// A dictionary entry of 12 bytes.
    pub const OBJECT_ID: u8 = 0x07;
    /// The word is 0 or 1.
    pub const BOOLEAN: u8 = 0x08;
    /// The word is the milliseconds.
    pub const DATE: u8 = 0x09;
    /// The word is ignored.
    pub const NULL: u8 = 0x0A;
    /// The word is the number.
    pub const INT32: u8 = 0x10;
    /// The word is the number.
    pub const INT64: u8 = 0x12;
    /// A dictionary entry of 16 bytes.
    pub const DECIMAL: u8 = 0x13;
    /// A shredded document. The word is its slot in the columns of its fields.
    pub const FIELDS: u8 = 0x14;
    /// A shredded array. The word is from [`range_word`](super::range_word).
    pub const ELEMENTS: u8 = 0x15;
    /// Only the row evaluator knows the value. No stored column has it.
    pub const DEFERRED: u8 = 0x16;
}

/// Rows that are stored as columns.
pub trait StoredBlock: Debug + Send + Sync {
    /// The column of a field of the shredded documents in `parent`. `None` if none of them has it. Of fields with equal names,
    /// the first counts.
    fn field(&self, parent: ColumnId, name: &str) -> Option<ColumnId>;

    /// The column of the elements of the shredded arrays in `parent`. `None` if all are empty.
    fn elements(&self, parent: ColumnId) -> Option<ColumnId>;

    /// The slots of a column other than the root. It may be decoded by the first of many calls.
    fn column(&self, id: ColumnId) -> &StoredColumn;

    /// Appends the shredded document of `parent` that has this word, with its length and its NUL.
    fn write_document(&self, parent: ColumnId, slot: usize, out: &mut Vec<u8>);
}

/// A column of one block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ColumnId(pub u32);

impl ColumnId {
    /// The rows: shredded documents whose words are their numbers.
    pub const ROOT: ColumnId = ColumnId(0);
}

/// A decoded column.
#[derive(Clone, Debug)]
pub struct StoredColumn {
    /// The type of each slot.
    pub tags: Tags,
    /// The word of each slot. Slots beyond the end have the word 0, so a column with one dictionary entry needs none.
    pub words: Vec<i64>,
    /// The values that do not fit into a word.
    pub dictionary: Arc<Dictionary>,
}

/// The type bytes of a column. See [`tag`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Tags {
    /// One for all slots.
    Uniform(u8),
    /// One for each slot. Slots beyond the end are missing.
    Mixed(Vec<u8>),
}

/// Numbered strings of bytes. They need not be sorted or differ, but operators work once for each entry.
#[derive(Clone, Debug, Default)]
pub struct Dictionary {
    bytes: Bytes,
    ends: Vec<u32>,
}

impl Tags {
    /// The type byte of a slot.
    #[inline(always)]
    pub fn get(&self, slot: usize) -> u8 {
        match self {
            Tags::Uniform(tag) => *tag,
            Tags::Mixed(tags) => tags.get(slot).copied().unwrap_or(tag::MISSING),
        }
    }
}

impl Dictionary {
    /// Consecutive entries, and the offset at which each ends.
    pub fn new(bytes: Bytes, ends: Vec<u32>) -> Dictionary {
        Dictionary { bytes, ends }
    }

    /// The number of entries.
    pub fn entries(&self) -> usize {
        self.ends.len()
    }

    /// The entry with this number. Empty if there is none.
    #[inline]
    pub fn get(&self, entry: usize) -> &[u8] {
        let end_of = |entry: usize| self.ends.get(entry).map_or(0, |end| *end as usize);
        self.bytes.get(end_of(entry.wrapping_sub(1))..end_of(entry)).unwrap_or_default()
    }

    /// The memory of the entries, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&self.ends[..])
    }
}

/// The word of an array whose `count` elements begin at the slot `start`.
#[inline(always)]
pub fn range_word(start: u32, count: u32) -> i64 {
    i64::from(start) << 32 | i64::from(count)
}

/// The slots of the elements of an array with this word.
#[inline(always)]
pub fn word_range(word: i64) -> Range<usize> {
    let start = (word >> 32) as u32 as usize;
    start..start + word as u32 as usize
}
