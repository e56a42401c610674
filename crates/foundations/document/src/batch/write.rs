//! Assembles the bytes of the values of a column.
//!
//! Invariant: the fields of a record have the order that the row evaluator gives them.

use std::sync::PoisonError;

use smallvec::{SmallVec, smallvec};

use super::column::{Cell, Column, Types};
use super::nested::{Content, Edit, Nested, Record};
use super::stored::{tag, word_range};
use crate::value::{ElementNames, RawDoc};

/// Once a record has had an old document of this size, it assembles only those old fields that it keeps.
const PRUNED_BYTES_MIN: usize = 4096;

/// Tells by its name whether a field is needed. `None` if all are.
type Wanted<'w> = Option<&'w dyn Fn(&[u8]) -> bool>;

impl Column<'_> {
    /// The cell of a row. A shredded value is assembled in the buffer.
    #[inline]
    pub(crate) fn read<'c>(&'c self, row: usize, buffer: &'c mut Vec<u8>) -> Cell<'c> {
        if !(Types::SHREDDED.has(self.tag(row)) && self.is_writable()) {
            return self.get(row);
        }
        buffer.clear();
        Cell::of_entry(self.write(row, buffer), buffer)
    }

    /// Appends the value of a row as a document encodes it, and returns its type in BSON.
    pub(super) fn write(&self, row: usize, out: &mut Vec<u8>) -> u8 {
        let (tag, word) = (self.tag(row), self.words.get(row).copied().unwrap_or(0));
        match (tag, self.nested.as_deref()) {
            (tag::FIELDS, Some(nested)) => {
                nested.write_document(word as usize, out);
                return tag::DOCUMENT;
            }
            (tag::ELEMENTS, Some(nested)) => {
                enclose(out, |out| nested.write_elements(word, out));
                return tag::ARRAY;
            }
            (tag::MISSING | tag::DEFERRED | tag::FIELDS | tag::ELEMENTS, _) => return tag::MISSING,
            (tag::NULL, _) => {}
            (tag::BOOLEAN, _) => out.push(u8::from(word != 0)),
            (tag::INT32, _) => out.extend_from_slice(&(word as i32).to_le_bytes()),
            (tag::INT64 | tag::DOUBLE | tag::DATE, _) => out.extend_from_slice(&word.to_le_bytes()),
            (tag::STRING, _) => {
                let text = self.entry(word);
                out.extend_from_slice(&(text.len() as u32 + 1).to_le_bytes());
                out.extend_from_slice(text);
                out.push(0);
            }
            _ => out.extend_from_slice(self.entry(word)),
        }
        tag
    }

    /// Appends a field with the value of a row, unless it is missing.
    fn write_field(&self, name: &[u8], row: usize, out: &mut Vec<u8>) {
        let start = out.len();
        write_header(tag::MISSING, name, out);
        match self.write(row, out) {
            tag::MISSING => out.truncate(start),
            tag => out[start] = tag,
        }
    }
}

impl Nested<'_> {
    fn write_document(&self, slot: usize, out: &mut Vec<u8>) {
        match &self.content {
            Content::Stored(block, id) => block.write_document(*id, slot, out),
            Content::Record(record) => enclose(out, |out| record.write_fields(slot, None, out)),
            Content::Elements(_) => enclose(out, |_| {}),
        }
    }

    fn write_elements(&self, word: i64, out: &mut Vec<u8>) {
        let (mut names, slots) = (ElementNames::default(), word_range(word));
        if let Content::Elements(elements) = &self.content {
            slots.for_each(|slot| elements.write_field(names.next_name(), slot, out));
        } else if let Some(elements) = self.elements(&Vec::from_iter(slots.start as i64..slots.end as i64)) {
            (0..slots.len()).for_each(|element| elements.write_field(names.next_name(), element, out));
        }
    }
}

impl Record<'_> {
    /// It may leave out the old fields that are not wanted.
    fn write_fields(&self, row: usize, wanted: Wanted<'_>, out: &mut Vec<u8>) {
        let mut is_written: SmallVec<[bool; 16]> = smallvec![false; self.edits.len()];
        match self.base.as_ref().and_then(|base| Some((base, base.tag(row), *base.words.get(row)?))) {
            Some((base, tag::DOCUMENT, word)) => {
                self.write_old(base.entry(word), row, wanted, &mut is_written, out)
            }
            Some((base, tag::FIELDS, word)) => {
                let (known, bytes) = &mut *self.written.lock().unwrap_or_else(PoisonError::into_inner);
                let is_shared = *known == Some(word) || base.words.get(row + 1) == Some(&word);
                if !is_shared
                    && bytes.capacity() >= PRUNED_BYTES_MIN
                    && let Some(Content::Record(old)) = base.nested.as_ref().map(|nested| &nested.content)
                {
                    *known = None;
                    bytes.clear();
                    let is_wanted =
                        |name: &[u8]| self.reads_old(name) && wanted.is_none_or(|wanted| wanted(name));
                    enclose(bytes, |bytes| old.write_fields(word as usize, Some(&is_wanted), bytes));
                } else if known.replace(word) != Some(word) {
                    bytes.clear();
                    base.write(row, bytes);
                }
                self.write_old(bytes, row, wanted, &mut is_written, out);
            }
            _ => {}
        }
        for ((name, edit), is_written) in self.edits.iter().zip(is_written) {
            if let Some(values) = edit.values().filter(|_| !is_written) {
                values.write_field(name.as_bytes(), row, out);
            }
        }
    }

    /// Whether the value or the place of this old field matters.
    fn reads_old(&self, name: &[u8]) -> bool {
        let edit = self.edits.iter().find(|(edited, _)| edited.as_bytes() == name);
        edit.map_or(self.keeps_others, |(_, edit)| matches!(edit, Edit::Keep | Edit::Replace(_)))
    }

    /// Appends what becomes of the fields of the old document.
    fn write_old(
        &self,
        document: &[u8],
        row: usize,
        wanted: Wanted<'_>,
        is_written: &mut [bool],
        out: &mut Vec<u8>,
    ) {
        let mut fields = RawDoc::new(document).iter();
        while let Some(field) = fields.next_element() {
            match self.edits.iter().zip(&mut *is_written).find(|((name, _), _)| name.as_bytes() == field.name)
            {
                None if !self.keeps_others => {}
                None | Some(((_, Edit::Keep), _)) if wanted.is_some_and(|wanted| !wanted(field.name)) => {}
                None | Some(((_, Edit::Keep), _)) => {
                    write_header(field.tag, field.name, out);
                    out.extend_from_slice(field.value);
                }
                Some(((_, Edit::Replace(values)), is_written)) if !*is_written => {
                    *is_written = true;
                    values.write_field(field.name, row, out);
                }
                Some(_) => {}
            }
        }
    }
}

fn write_header(tag: u8, name: &[u8], out: &mut Vec<u8>) {
    out.push(tag);
    out.extend_from_slice(name);
    out.push(0);
}

/// Appends a document or an array with the fields that `write` appends.
fn enclose(out: &mut Vec<u8>, write: impl FnOnce(&mut Vec<u8>)) {
    let start = out.len();
    out.extend_from_slice(&[0; 4]);
    write(out);
    out.push(0);
    let length = (out.len() - start) as u32;
    out[start..start + 4].copy_from_slice(&length.to_le_bytes());
}
