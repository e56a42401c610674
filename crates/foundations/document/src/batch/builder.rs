//! Makes a column of single values, which it copies.

use std::sync::Arc;

use bson::{Bson, Document};

use super::column::{Cell, Column, Entries, Types};
use super::extract::RawValue;
use super::stored::{Dictionary, Tags, tag};
use crate::value::{ArrayRef, DocBuf, DocRef, DocWriter, RawElement, Value};

/// The entries of a column that is computed for one batch. Further values are deferred.
const ENTRY_BYTES_MAX: usize = 1024 * 1024;

/// A column that grows.
#[derive(Debug, Default)]
pub(crate) struct ColumnBuilder {
    tags: Vec<u8>,
    words: Vec<i64>,
    bytes: Vec<u8>,
    ends: Vec<u32>,
}

impl ColumnBuilder {
    /// Whether it has all that may be computed for one batch.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes.len() >= ENTRY_BYTES_MAX
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.tags.len() + size_of_val(&self.words[..]) + self.bytes.len() + size_of_val(&self.ends[..])
    }

    /// Adds a row. A value that BSON cannot encode is deferred.
    #[inline]
    pub(crate) fn push(&mut self, cell: Cell<'_>) {
        match (cell.to_word(), cell) {
            (None, Cell::Value(value)) => self.push_large(value),
            (slot, _) => self.push_word(slot.unwrap_or_default()),
        }
    }

    /// The same for an owned value, of which nothing is lost.
    pub(crate) fn push_owned(&mut self, value: Bson) {
        match value {
            Bson::Array(_) | Bson::DbPointer(_) => {
                self.push_encoded(DocWriter::of([("", Value::from(&value))]), || value)
            }
            _ => self.push(Cell::Value(Value::from(&value))),
        }
    }

    /// Adds a value of a document, without decoding it.
    pub(super) fn push_raw(&mut self, value: RawValue<'_>) {
        match Types::ENTRIES.has(value.tag) {
            true => self.push_entry(value.tag, value.entry()),
            false => self.push(RawElement { tag: value.tag, name: &[], value: value.bytes }.decode().into()),
        }
    }

    /// Adds a row of a column.
    #[inline]
    pub(crate) fn push_row(&mut self, column: &Column<'_>, row: usize) {
        match (column.tag(row), column.words[row]) {
            (tag, word) if Types::ENTRIES.has(tag) => self.push_entry(tag, column.entry(word)),
            (tag, _) if Types::SHREDDED.has(tag) => match column.is_writable() {
                true => {
                    let tag = column.write(row, &mut self.bytes);
                    self.push_entry(tag, &[]);
                }
                false => self.push(Cell::Deferred),
            },
            slot => self.push_word(slot),
        }
    }

    #[inline]
    fn push_word(&mut self, (tag, word): (u8, i64)) {
        self.tags.push(tag);
        self.words.push(word);
    }

    fn push_large(&mut self, value: Value<'_>) {
        match value {
            Value::String(text) => self.push_entry(tag::STRING, text.as_bytes()),
            Value::Document(DocRef::Raw(raw)) => self.push_entry(tag::DOCUMENT, raw.bytes()),
            Value::Array(ArrayRef::Raw(raw)) => self.push_entry(tag::ARRAY, raw.bytes()),
            Value::Decimal128(number) => self.push_entry(tag::DECIMAL, &number.bytes()),
            Value::ObjectId(id) => self.push_entry(tag::OBJECT_ID, &id),
            _ => self.push_encoded(DocWriter::of([("", value)]), || value.to_bson()),
        }
    }

    /// Adds the only field of a document. The rare types that a writer refuses are encoded from a tree.
    fn push_encoded(&mut self, written: Option<DocBuf>, value: impl FnOnce() -> Bson) {
        let written =
            written.or_else(|| DocBuf::encode(&Document::from_iter([(String::new(), value())])).ok());
        match written.as_ref().and_then(|written| written.as_raw().iter().next_element()) {
            Some(field) => {
                self.push_entry(field.tag, RawValue { tag: field.tag, bytes: field.value }.entry())
            }
            None => self.push_word((tag::DEFERRED, 0)),
        }
    }

    fn push_entry(&mut self, tag: u8, bytes: &[u8]) {
        self.push_word((tag, self.ends.len() as i64));
        self.bytes.extend_from_slice(bytes);
        self.ends.push(self.bytes.len() as u32);
    }

    /// The bytes of the entry of a row. Empty if its type needs none.
    #[inline]
    pub(crate) fn entry(&self, row: usize) -> &[u8] {
        if !Types::ENTRIES.has(self.tags[row]) {
            return &[];
        }
        let entry = self.words[row] as usize;
        let start = entry.checked_sub(1).map_or(0, |previous| self.ends[previous]);
        &self.bytes[start as usize..self.ends[entry] as usize]
    }

    pub(crate) fn get(&self, row: usize) -> Cell<'_> {
        match self.tags[row] {
            tag if Types::ENTRIES.has(tag) => Cell::of_entry(tag, self.entry(row)),
            tag => Cell::of_word(tag, self.words[row]),
        }
    }

    /// A column of these rows.
    pub(crate) fn copy(&self, rows: impl Iterator<Item = usize>) -> Column<'static> {
        let mut copy = ColumnBuilder::default();
        rows.for_each(|row| match self.tags[row] {
            tag if Types::ENTRIES.has(tag) => copy.push_entry(tag, self.entry(row)),
            tag => copy.push_word((tag, self.words[row])),
        });
        copy.finish()
    }

    pub(crate) fn finish(self) -> Column<'static> {
        let mut column = Column::new(Tags::Mixed(self.tags), self.words);
        if !self.ends.is_empty() {
            column.entries = Entries::Dictionary(Arc::new(Dictionary::new(self.bytes.into(), self.ends)));
        }
        column
    }
}

impl Column<'_> {
    /// A copy of the wanted rows without shredded values, as far as it is small enough. The other rows are deferred.
    pub(crate) fn assembled(&self, is_wanted: &dyn Fn(usize) -> bool) -> Column<'static> {
        let mut builder = ColumnBuilder::default();
        for row in 0..self.rows() {
            if is_wanted(row) && !builder.is_full() {
                builder.push_row(self, row)
            } else {
                builder.push(Cell::Deferred)
            }
        }
        builder.finish()
    }

    /// The rows for [`Column::unpack`]: their number, their type bytes, their words, and their entries, whose words are their sizes.
    /// None may be shredded.
    pub(crate) fn pack(&self) -> Vec<u8> {
        let (mut words, mut entries) = (self.words.clone(), Vec::new());
        for row in self.rows_of(Types::ENTRIES) {
            let entry = self.entry(words[row as usize]);
            words[row as usize] = entry.len() as i64;
            entries.extend_from_slice(entry);
        }
        let words: Vec<_> = words.into_iter().map(i64::to_le_bytes).collect();
        [&(self.rows() as u32).to_le_bytes(), &*self.tags(), words.as_flattened(), &entries].concat()
    }

    /// The column in these bytes. `None` if they are malformed.
    pub(crate) fn unpack(bytes: &[u8]) -> Option<Column<'static>> {
        let (rows, bytes) =
            bytes.split_first_chunk().map(|(rows, rest)| (u32::from_le_bytes(*rows) as usize, rest))?;
        let (tags, rest) = bytes.split_at_checked(rows)?;
        let (words, entries) = rest.split_at_checked(8 * rows)?;
        let words = words.as_chunks().0.iter().copied().map(i64::from_le_bytes).collect();
        let (mut column, mut ends, mut end) =
            (Column::new(Tags::Mixed(tags.to_vec()), words), Vec::new(), 0_u32);
        for row in column.rows_of(Types::ENTRIES) {
            let size = std::mem::replace(column.words.get_mut(row as usize)?, ends.len() as i64);
            end = end.checked_add(size.try_into().ok()?)?;
            ends.push(end);
        }
        column.entries = Entries::Dictionary(Arc::new(Dictionary::new(entries.to_vec().into(), ends)));
        (end as usize == entries.len()
            && !tags.iter().any(|tag| matches!(tag, tag::FIELDS..=0x7E | 0x80..=0xFE)))
        .then_some(column)
    }
}
