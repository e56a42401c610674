//! Documents and arrays whose content is in other columns: stored ones, or those that a stage has computed.
//!
//! A stage does not copy a document to change it. It makes a *record*: the column of the old documents, and a column for each new
//! field. Reading a field gathers one column, and `write` assembles bytes only for the rows that need them.
//!
//! Invariant: nothing inside a shredded value is deferred. The value as a whole is deferred instead.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use super::column::{Cell, Column, Entries, Types};
use super::distinct::Distinct;
use super::extract::{RawValue, find_fields};
use super::simd;
use super::stored::{ColumnId, StoredBlock, Tags, range_word, tag, word_range};
use crate::path::Part;
use crate::value::RawDoc;

/// The elements of all shredded arrays of a column. Further arrays are deferred.
const ELEMENTS_MAX: usize = 256 * 1024;
/// The same for arrays that are bytes.
const ENCODED_ELEMENTS_MAX: usize = 8 * 1024;
/// What a stored document or array counts for [`Nested::bytes_max`].
const STORED_BYTES: usize = 4 * 1024 * 1024;
/// What any value counts at least. Many copies of an empty array are large too.
const VALUE_BYTES_MIN: usize = 32;
/// A value that may be larger is left to the row evaluator, which counts its memory.
const WRITTEN_BYTES_MAX: usize = 16 * STORED_BYTES;
/// The same for a value with more levels of computed columns, so that recursion is bounded.
const DEPTH_MAX: usize = 16;

/// The content of the shredded values of a column.
#[derive(Debug)]
pub(super) struct Nested<'a> {
    pub(super) content: Content<'a>,
    depth: usize,
    /// An estimate of the largest value. It grows with each copy of a column.
    bytes_max: usize,
    memory_bytes: usize,
}

#[derive(Debug)]
pub(super) enum Content<'a> {
    Stored(Arc<dyn StoredBlock>, ColumnId),
    Elements(Column<'a>),
    Record(Record<'a>),
}

/// Documents that are made of others. All its columns have the same rows.
#[derive(Debug)]
pub(super) struct Record<'a> {
    /// The old documents. Other values count as empty ones.
    pub(super) base: Option<Column<'a>>,
    /// Whether the fields without an edit stay.
    pub(super) keeps_others: bool,
    pub(super) edits: Vec<(String, Edit<'a>)>,
    /// The word and the bytes of the old document that was written last. The rows of an `$unwind` share it.
    pub(super) written: Mutex<(Option<i64>, Vec<u8>)>,
}

/// What a record does with one field.
#[derive(Debug)]
pub(crate) enum Edit<'a> {
    Keep,
    Drop,
    /// A value in the place of the old one, or else at the end.
    Replace(Column<'a>),
    /// A value at the end.
    Append(Column<'a>),
}

/// The arrays of a column, as one sequence of elements with offsets.
pub(crate) struct Arrays<'a> {
    /// Whether each row has an array whose elements are here.
    pub(crate) is_listed: Vec<bool>,
    /// Where the elements of each row begin, and where the last end.
    offsets: Vec<u32>,
    pub(crate) elements: Column<'a>,
}

impl<'a> Edit<'a> {
    pub(super) fn values(&self) -> Option<&Column<'a>> {
        match self {
            Edit::Keep | Edit::Drop => None,
            Edit::Replace(values) | Edit::Append(values) => Some(values),
        }
    }
}

impl<'a> Nested<'a> {
    fn stored(block: &Arc<dyn StoredBlock>, id: ColumnId) -> Arc<Nested<'a>> {
        let content = Content::Stored(Arc::clone(block), id);
        Arc::new(Nested { content, depth: 0, bytes_max: STORED_BYTES, memory_bytes: 0 })
    }

    /// A field of the documents with these words. `None` if none has it.
    fn field(&self, name: &str, slots: &[i64]) -> Option<Column<'a>> {
        match &self.content {
            Content::Stored(block, id) => Some(Column::stored(block, block.field(*id, name)?, slots)),
            Content::Elements(_) => None,
            Content::Record(record) => match record.edits.iter().find(|(edited, _)| edited == name) {
                None if !record.keeps_others => None,
                None | Some((_, Edit::Keep)) => Some(record.base.as_ref()?.gather(slots).field(name)),
                Some((_, edit)) => Some(edit.values()?.gather(slots)),
            },
        }
    }

    /// The elements in these slots.
    pub(super) fn elements(&self, slots: &[i64]) -> Option<Column<'a>> {
        match &self.content {
            Content::Stored(block, id) => Some(Column::stored(block, block.elements(*id)?, slots)),
            Content::Elements(elements) => Some(elements.gather(slots)),
            Content::Record(_) => None,
        }
    }
}

impl<'a> Column<'a> {
    /// These rows of a block.
    pub(super) fn of_block(block: &Arc<dyn StoredBlock>, rows: Vec<i64>) -> Column<'a> {
        Column { nested: Some(Nested::stored(block, ColumnId::ROOT)), ..Column::uniform(tag::FIELDS, rows) }
    }

    fn stored(block: &Arc<dyn StoredBlock>, id: ColumnId, slots: &[i64]) -> Column<'a> {
        let stored = block.column(id);
        let mut column = Column::new(stored.tags.gather(slots), simd::gather(&stored.words, slots));
        if column.has_any(Types::ENTRIES) {
            column.entries = Entries::Dictionary(Arc::clone(&stored.dictionary));
        }
        column.nested = column.has_any(Types::SHREDDED).then(|| Nested::stored(block, id));
        column
    }

    /// Documents with these fields, whose names must differ.
    pub(crate) fn of_fields(
        rows: usize,
        fields: impl IntoIterator<Item = (String, Column<'a>)>,
    ) -> Column<'a> {
        let edits = fields.into_iter().map(|(name, values)| (name, Edit::Append(values))).collect();
        Column::of_record(rows, Record { base: None, keeps_others: false, edits, written: Mutex::default() })
    }

    /// Its documents with these edits. Any other value becomes a document too.
    pub(crate) fn edited(self, keeps_others: bool, edits: Vec<(String, Edit<'a>)>) -> Column<'a> {
        let rows = self.rows();
        let is_read =
            keeps_others || edits.iter().any(|(_, edit)| matches!(edit, Edit::Keep | Edit::Replace(_)));
        Column::of_record(
            rows,
            Record { base: is_read.then_some(self), keeps_others, edits, written: Mutex::default() },
        )
    }

    fn of_record(rows: usize, record: Record<'a>) -> Column<'a> {
        let parts = || record.edits.iter().filter_map(|(_, edit)| edit.values()).chain(&record.base);
        let column =
            parts().fold(Column::uniform(tag::FIELDS, (0..rows as i64).collect()), Column::deferred_with);
        let names = record.edits.iter().map(|(name, _)| name.len()).sum();
        let nested = Nested {
            depth: 1 + parts().map(Column::depth).max().unwrap_or(0),
            bytes_max: parts().map(Column::bytes_max).fold(names, usize::saturating_add),
            memory_bytes: parts().map(Column::memory_bytes).fold(names, usize::saturating_add),
            content: Content::Record(record),
        };
        Column { nested: Some(Arc::new(nested)), ..column }
    }

    fn depth(&self) -> usize {
        self.nested.as_ref().map_or(0, |nested| nested.depth)
    }

    /// An estimate of its largest value, if that were assembled.
    pub(crate) fn bytes_max(&self) -> usize {
        let nested = self.nested.as_ref().map_or(0, |nested| nested.bytes_max);
        nested.max(self.entries.bytes_max()).max(VALUE_BYTES_MIN)
    }

    /// Approximate memory, without that of a stored block.
    pub(crate) fn memory_bytes(&self) -> usize {
        let nested = self.nested.as_ref().map_or(0, |nested| nested.memory_bytes);
        nested.saturating_add(size_of_val(self.words()) + self.entries.bytes_max())
    }

    /// Whether its shredded values may be assembled.
    pub(crate) fn is_writable(&self) -> bool {
        self.nested
            .as_ref()
            .is_none_or(|nested| nested.depth <= DEPTH_MAX && nested.bytes_max <= WRITTEN_BYTES_MAX)
    }

    /// The values at a path. One that leads through an array is deferred.
    pub(crate) fn at(self, path: &[Part]) -> Column<'a> {
        path.iter().fold(self, |parents, part| parents.field(&part.name))
    }

    /// A field of each document. That of an array is deferred, and that of another value is missing.
    pub(crate) fn field(&self, name: &str) -> Column<'a> {
        let nested = self.nested.as_ref().filter(|_| self.has(tag::FIELDS));
        let shredded = nested.and_then(|nested| nested.field(name, &self.words));
        let shredded = shredded.unwrap_or_else(|| Column::constant(Cell::Missing, self.rows()));
        let fields = shredded.overridden(self, |parent| match parent {
            tag::FIELDS => None,
            tag::ARRAY | tag::ELEMENTS | tag::DEFERRED => Some(tag::DEFERRED),
            _ => Some(tag::MISSING),
        });
        match self.only_tag() {
            Some(tag::DOCUMENT) => self.field_of_entries(name),
            _ if !self.has(tag::DOCUMENT) => fields,
            _ => {
                let rows = self.rows_of(Types::of(&[tag::DOCUMENT]));
                fields.patched(&rows, self.select(&rows).field_of_entries(name))
            }
        }
    }

    fn field_of_entries(&self, name: &str) -> Column<'a> {
        if let Some(documents) = self.borrowed() {
            return Column::decode(&find_fields(&documents, &[name])[0]);
        }
        let distinct = Distinct::of(&[self], self.rows());
        let document =
            |row: &u32| RawValue { tag: tag::DOCUMENT, bytes: self.entry(self.words[*row as usize]) };
        let documents: Vec<_> = distinct.firsts.iter().map(document).collect();
        distinct.spread(&Column::decode(&find_fields(&documents, &[name])[0]).assembled(&|_| true))
    }

    /// The documents and arrays, if they are parts of a batch's documents. Other values have only their type.
    pub(super) fn borrowed(&self) -> Option<Vec<RawValue<'a>>> {
        let (Entries::Borrowed(parts), None) = (&self.entries, &self.nested) else { return None };
        let bytes = |word: &i64| parts.get(*word as usize).copied().unwrap_or_default();
        Some(
            self.words
                .iter()
                .enumerate()
                .map(|(row, word)| RawValue { tag: self.tag(row), bytes: bytes(word) })
                .collect(),
        )
    }

    /// Sets the values at a path, in the rows that have documents along it.
    pub(crate) fn with_values_at(self, path: &[Part], values: Column<'a>) -> Column<'a> {
        let Some((first, rest)) = path.split_first() else { return values };
        let values =
            if rest.is_empty() { values } else { self.field(&first.name).with_values_at(rest, values) };
        self.with_documents_edited(vec![(first.name.clone(), Edit::Replace(values))])
    }

    /// Like [`Column::edited`], but all other fields and values stay as they are.
    pub(crate) fn with_documents_edited(self, edits: Vec<(String, Edit<'a>)>) -> Column<'a> {
        if self.has_only(Types::DOCUMENTS) {
            return self.edited(true, edits);
        }
        let picks = simd::map(&self.tags(), |tag| u8::from(!Types::DOCUMENTS.has(tag)));
        Column::choose(vec![self.clone().edited(true, edits), self], &picks)
    }

    /// The number of elements of a row. `None` if it has no array.
    #[inline]
    pub(crate) fn array_len(&self, row: usize) -> Option<usize> {
        match self.tag(row) {
            tag::ELEMENTS => Some(word_range(self.words[row]).len()),
            tag::ARRAY => Some(self.get(row).known()??.as_array()?.len()),
            _ => None,
        }
    }

    /// The arrays of the wanted rows, or of all.
    pub(crate) fn arrays(&self, wanted: Option<&[bool]>) -> Arrays<'a> {
        let mut is_listed = simd::map(&self.tags(), |tag| Types::ARRAYS.has(tag));
        if let Some(wanted) = wanted {
            simd::update(&mut is_listed, wanted, |is_array, is_wanted| is_array & is_wanted);
        }
        if let Some(nested) = self.nested.as_ref().filter(|_| self.has(tag::ELEMENTS)) {
            return self.shredded_arrays(nested, is_listed);
        }
        if let Some(arrays) = self.borrowed() {
            return Arrays::decode(is_listed, &|row| arrays[row].bytes);
        }
        let Arrays { is_listed, offsets, elements } =
            Arrays::decode(is_listed, &|row| self.entry(self.words[row]));
        Arrays { is_listed, offsets, elements: elements.assembled(&|_| true) }
    }

    fn shredded_arrays(&self, nested: &Nested<'a>, mut is_listed: Vec<bool>) -> Arrays<'a> {
        let (mut offsets, mut total) = (vec![0; self.rows() + 1], 0);
        for (row, (is_listed, end)) in is_listed.iter_mut().zip(&mut offsets[1..]).enumerate() {
            let count = match self.tag(row) {
                tag::ARRAY if self.array_len(row) == Some(0) => 0,
                tag::ARRAY => usize::MAX,
                _ => self.words[row] as u32 as usize,
            };
            *is_listed &= count <= ELEMENTS_MAX - total;
            total += count * usize::from(*is_listed);
            *end = total as u32;
        }
        let slots = runs::<1>(&offsets, |row| word_range(self.words[row]).start as i64);
        let elements = nested.elements(&slots).unwrap_or_else(|| Column::constant(Cell::Missing, total));
        Arrays { is_listed, offsets, elements }
    }
}

/// For each row, as many numbers as it has elements: `first` of the row, and then steps of `STEP`.
fn runs<const STEP: i64>(offsets: &[u32], first: impl Fn(usize) -> i64) -> Vec<i64> {
    /// So many are written at once. The next row overwrites the surplus, so short arrays cause no mispredicted branch.
    const WIDTH: usize = 8;
    let total = offsets.last().map_or(0, |total| *total as usize);
    let mut numbers = vec![0; total + WIDTH];
    for (row, ends) in offsets.windows(2).enumerate() {
        let (mut at, mut next) = (ends[0] as usize, first(row));
        loop {
            for number in &mut numbers[at..at + WIDTH] {
                (*number, next) = (next, next.wrapping_add(STEP));
            }
            at += WIDTH;
            if at >= ends[1] as usize {
                break;
            }
        }
    }
    numbers.truncate(total);
    numbers
}

impl<'a> Arrays<'a> {
    fn decode(mut is_listed: Vec<bool>, bytes: &dyn Fn(usize) -> &'a [u8]) -> Arrays<'a> {
        let (mut offsets, mut elements) =
            (vec![0; is_listed.len() + 1], Vec::with_capacity(4 * is_listed.len()));
        let (limit, mut has_room) = (ENCODED_ELEMENTS_MAX.max(8 * is_listed.len()).min(ELEMENTS_MAX), true);
        for (row, is_listed) in is_listed.iter_mut().enumerate() {
            let mut fields = RawDoc::new(if *is_listed { bytes(row) } else { &[] }).iter();
            while has_room && let Some(element) = fields.next_element() {
                elements.push(RawValue { tag: element.tag, bytes: element.value });
                has_room = elements.len() <= limit;
            }
            if !has_room {
                elements.truncate(offsets[row] as usize);
                *is_listed = false;
            }
            offsets[row + 1] = elements.len() as u32;
        }
        Arrays { is_listed, offsets, elements: Column::decode(&elements) }
    }

    /// Consecutive elements, as arrays of these lengths.
    pub(crate) fn of_lengths(lengths: impl Iterator<Item = usize>, elements: Column<'a>) -> Arrays<'a> {
        let mut offsets = vec![0];
        lengths.for_each(|length| offsets.push(offsets[offsets.len() - 1] + length as u32));
        Arrays { is_listed: vec![true; offsets.len() - 1], offsets, elements }
    }

    /// For each row, an array of its cells in these columns. `None` if there are too many.
    pub(crate) fn of_columns(columns: &[Column<'a>], rows: usize) -> Option<Arrays<'a>> {
        let width =
            u8::try_from(columns.len()).ok().filter(|_| columns.len().pow(2) * rows <= 4 * ELEMENTS_MAX)?;
        let offsets: Vec<u32> = (0..=rows as u32).map(|row| row * u32::from(width)).collect();
        let (owners, picks) = (runs::<0>(&offsets, |row| row as i64), Vec::from_iter(0..width).repeat(rows));
        let elements = Column::choose(columns.iter().map(|column| column.gather(&owners)).collect(), &picks);
        Some(Arrays { is_listed: vec![true; rows], offsets, elements: elements.or_null() })
    }

    /// The numbers of the elements of a row.
    #[inline]
    pub(crate) fn range(&self, row: usize) -> Range<usize> {
        self.offsets[row] as usize..self.offsets[row + 1] as usize
    }

    /// The row of each element.
    pub(crate) fn owners(&self) -> Vec<i64> {
        runs::<0>(&self.offsets, |row| row as i64)
    }

    /// The offsets if only the marked elements were there.
    fn offsets_of(&self, marks: &[bool]) -> Vec<u32> {
        let (mut before, mut count) = (vec![0; marks.len() + 1], 0_u32);
        for (sum, is_marked) in before[1..].iter_mut().zip(marks) {
            count = count.wrapping_add(u32::from(*is_marked));
            *sum = count;
        }
        self.offsets.iter().map(|offset| before[*offset as usize]).collect()
    }

    /// Whether each row has a marked element.
    pub(crate) fn any(&self, marks: &[bool]) -> Vec<bool> {
        let offsets = self.offsets_of(marks);
        simd::zip(&offsets[1..], &offsets, |end, start| end != start)
    }

    /// Keeps the marked elements.
    pub(crate) fn retain(self, marks: &[bool]) -> Arrays<'a> {
        let elements = self.elements.select(&simd::positions(marks, |is_marked| is_marked));
        Arrays { offsets: self.offsets_of(marks), elements, ..self }
    }

    /// The element of each row at an index, which counts from the end if it is negative. It is missing if there is none.
    pub(crate) fn element_at(&self, index: i32) -> Column<'a> {
        let places = Column::from_fn(self.is_listed.len(), |row| {
            let range = self.range(row);
            let place = (if index < 0 { range.end } else { range.start }) as i64 + i64::from(index);
            (if range.contains(&(place as usize)) { tag::INT64 } else { tag::MISSING }, place)
        });
        self.elements.gather(&places.words).overridden(&places, |tag| (tag == tag::MISSING).then_some(tag))
    }

    /// The arrays as a column, in which the other rows are deferred. `bytes_max` is a size that none exceeds, if one is known.
    pub(crate) fn into_column(mut self, bytes_max: Option<usize>) -> Column<'a> {
        if self.elements.has(tag::DEFERRED) {
            let deferred = self.any(&simd::map(&self.elements.tags(), |tag| tag == tag::DEFERRED));
            simd::update(&mut self.is_listed, &deferred, |is_listed, is_deferred| is_listed & !is_deferred);
        }
        let tags =
            simd::map(&self.is_listed, |is_listed| if is_listed { tag::ELEMENTS } else { tag::DEFERRED });
        let words = simd::zip(&self.offsets[1..], &self.offsets, |end, start| {
            range_word(start, end.wrapping_sub(start))
        });
        let longest = || simd::fold(&words, 0, |longest, word| (word as u32).max(longest)) as usize;
        let nested = Nested {
            depth: 1 + self.elements.depth(),
            bytes_max: bytes_max.unwrap_or_else(|| self.elements.bytes_max().saturating_mul(longest())),
            memory_bytes: self.elements.memory_bytes(),
            content: Content::Elements(self.elements),
        };
        Column { nested: Some(Arc::new(nested)), ..Column::new(Tags::Mixed(tags), words) }
    }
}
