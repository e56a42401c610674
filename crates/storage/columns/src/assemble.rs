//! Writes shredded documents as BSON again, from the columns that are decoded.
//!
//! Invariant: the output has a limit. A damaged block could otherwise repeat a long value a million times.

use std::sync::OnceLock;

use document::batch::{StoredColumn, tag, word_range};
use document::value::ElementNames;

use crate::head::Head;
use crate::kept::Kept;
use crate::shape::Step;

/// Each method returns `None` if the block turns out to be damaged.
pub(crate) struct Assembler<'a> {
    pub(crate) head: &'a Head,
    pub(crate) columns: &'a [OnceLock<StoredColumn>],
    pub(crate) out: &'a mut Vec<u8>,
    /// The length that `out` must not exceed.
    pub(crate) end_max: usize,
}

impl Assembler<'_> {
    /// Appends the document that has this slot in the fields of `parent`.
    pub(crate) fn document(&mut self, parent: usize, slot: usize, kept: &Kept) -> Option<()> {
        let (node, start) = (self.head.nodes().get(parent)?, self.open());
        let (fields, shapes) = (node.fields(), node.shapes().and_then(|shapes| self.columns[shapes].get()));
        let mut shape = shapes.map_or(&[][..], |shapes| shapes.dictionary.get(word(shapes, slot) as usize));
        if shape.is_empty() {
            for column in fields.clone() {
                self.field(column, slot, kept)?;
            }
        }
        while !shape.is_empty() {
            match Step::read(&mut shape, fields.len()).ok()? {
                Step::Column(position) => self.field(fields.start + position, slot, kept)?,
                Step::Inline(element) if kept.field(element.name).is_some() => {
                    self.begin_element(element.tag, element.name);
                    self.out.extend_from_slice(element.value);
                }
                Step::Inline(_) => {}
            }
        }
        self.close(start)
    }

    fn array(&mut self, parent: usize, range: i64, kept: &Kept) -> Option<()> {
        let (start, mut names) = (self.open(), ElementNames::default());
        if let Some(column) = self.head.nodes()[parent].elements() {
            let values = self.columns[column].get()?;
            for slot in word_range(range) {
                self.element(names.next_name(), (column, values), slot, kept)?;
            }
        }
        self.close(start)
    }

    #[inline(always)]
    fn field(&mut self, column: usize, slot: usize, kept: &Kept) -> Option<()> {
        let Some(values) = self.columns[column].get() else { return Some(()) };
        let name = self.head.name(column);
        let Some(kept) = kept.field(name) else { return Some(()) };
        self.element(name, (column, values), slot, kept)
    }

    #[inline(always)]
    fn element(
        &mut self,
        name: &[u8],
        (column, values): (usize, &StoredColumn),
        slot: usize,
        kept: &Kept,
    ) -> Option<()> {
        let (tag, word) = (values.tags.get(slot), word(values, slot));
        let written_tag = match tag {
            tag::MISSING => return Some(()),
            tag::FIELDS => tag::DOCUMENT,
            tag::ELEMENTS => tag::ARRAY,
            _ => tag,
        };
        self.begin_element(written_tag, name);
        match tag {
            tag::NULL => {}
            tag::BOOLEAN => self.out.push(word as u8),
            tag::INT32 => self.out.extend_from_slice(&(word as i32).to_le_bytes()),
            tag::INT64 | tag::DATE | tag::DOUBLE => self.out.extend_from_slice(&word.to_le_bytes()),
            tag::FIELDS => self.document(column, word as usize, kept)?,
            tag::ELEMENTS => self.array(column, word, kept)?,
            tag::STRING => {
                let text = values.dictionary.get(word as usize);
                self.out.extend_from_slice(&(text.len() as u32 + 1).to_le_bytes());
                self.out.extend_from_slice(text);
                self.out.push(0);
            }
            _ => self.out.extend_from_slice(values.dictionary.get(word as usize)),
        }
        (self.out.len() <= self.end_max).then_some(())
    }

    #[inline(always)]
    fn begin_element(&mut self, tag: u8, name: &[u8]) {
        self.out.push(tag);
        self.out.extend_from_slice(name);
        self.out.push(0);
    }

    #[inline]
    fn open(&mut self) -> usize {
        self.out.extend_from_slice(&[0; 4]);
        self.out.len() - 4
    }

    #[inline]
    fn close(&mut self, start: usize) -> Option<()> {
        self.out.push(0);
        let length = (self.out.len() - start) as u32;
        self.out[start..start + 4].copy_from_slice(&length.to_le_bytes());
        (self.out.len() <= self.end_max).then_some(())
    }
}

#[inline(always)]
fn word(column: &StoredColumn, slot: usize) -> i64 {
    column.words.get(slot).copied().unwrap_or(0)
}
