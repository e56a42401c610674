//! Cursors: the way in which a query reads many keys and ranges of one view.
//!
//! A cursor lends what it reads, so a key that a query passes over costs no copy. It also keeps its place, so a seek to a
//! nearby range or a lookup of a nearby key repeats little work.

use bytes::Bytes;

use crate::{Direction, KeyRange, Result};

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

/// A reader of one view. It has no keys before its first seek, and must not be used after a fault.
pub trait Cursor: Send {
    /// Begins to read another range.
    fn seek(&mut self, range: KeyRange, direction: Direction);

    /// The same for a range that has at most one key.
    fn seek_one(&mut self, range: KeyRange, direction: Direction) {
        self.seek(range, direction);
    }

    /// The next key of the range with its value.
    fn next(&mut self) -> Result<Option<Pair<'_>>>;

    /// What [`Cursor::next`] has returned last.
    fn current(&self) -> Option<Pair<'_>>;

    /// The value of a key that probably exists. Does not move the cursor.
    fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>>;

    /// Whether every value has passed a checksum since it was read from the disk.
    fn checks_values(&self) -> bool;
}
