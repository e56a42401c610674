//! The scalars of a field by row, for sorts, facets, scores and wide ranges.
//!
//! A column is made from the postings when a search needs it, and stays in the cache. So fields that are only searched cost nothing.
//!
//! Invariant: values are numbered in their order, and those of a row ascend without repetition.

use std::sync::Arc;

use segments::Result;

use crate::dictionary::FieldNumber;
use crate::field::{FieldName, Level};
use crate::reader::Reader;
use crate::scalar;

#[derive(Default)]
pub(crate) struct Column {
    terms: Vec<u8>,
    /// Where each term begins, and where the last ends.
    term_starts: Vec<u32>,
    ordinals: Vec<u32>,
    /// The same for the ordinals of each row.
    row_starts: Vec<u32>,
}

impl Column {
    pub(crate) fn open(reader: &Reader<'_>, name: &FieldName) -> Result<Arc<Column>> {
        let Some(field) = reader.field(name)? else { return Ok(Arc::default()) };
        let column = reader.file().decoded(field.0.into(), || {
            let column = Column::invert(reader, name.level(), field)?;
            let bytes = column.memory_bytes();
            Ok((column, bytes))
        })?;
        reader.memory.grow(column.memory_bytes())?;
        Ok(column)
    }

    fn invert(reader: &Reader<'_>, level: Level, field: FieldNumber) -> Result<Column> {
        let mut column = Column {
            term_starts: vec![0],
            row_starts: vec![0; reader.rows(level) as usize + 1],
            ..Column::default()
        };
        let (mut pairs, memory) = (Vec::new(), reader.memory.clone());
        reader.scan(field, &(Vec::new()..vec![u8::MAX]), &mut |term, terms| {
            let ordinal = column.values() as u32;
            column.terms.extend_from_slice(term);
            column.term_starts.push(column.terms.len() as u32);
            reader.for_each_row(level, &terms.entry()?, |row, _| {
                pairs.push((row, ordinal));
                column.row_starts[row as usize] += 1;
            })?;
            Ok(memory.set(column.memory_bytes() + 3 * size_of::<u32>() * pairs.len())?)
        })?;
        // A counting sort by row.
        let mut end = 0;
        for count in &mut column.row_starts {
            end += *count;
            *count = end;
        }
        column.ordinals = vec![0; pairs.len()];
        for (row, ordinal) in pairs.into_iter().rev() {
            column.row_starts[row as usize] -= 1;
            column.ordinals[column.row_starts[row as usize] as usize] = ordinal;
        }
        column.terms.shrink_to_fit();
        column.term_starts.shrink_to_fit();
        Ok(column)
    }

    fn memory_bytes(&self) -> usize {
        self.terms.len()
            + size_of::<u32>() * (self.term_starts.len() + self.ordinals.len() + self.row_starts.len())
    }

    /// The number of distinct values.
    pub(crate) fn values(&self) -> usize {
        self.term_starts.len().saturating_sub(1)
    }

    #[inline]
    pub(crate) fn ordinals(&self, row: u32) -> &[u32] {
        part(&self.ordinals, &self.row_starts, row)
    }

    #[inline]
    pub(crate) fn term(&self, ordinal: u32) -> &[u8] {
        part(&self.terms, &self.term_starts, ordinal)
    }

    /// The number of lower values.
    pub(crate) fn values_before(&self, term: &[u8]) -> u32 {
        let (mut low, mut high) = (0, self.values() as u32);
        while low < high {
            let middle = u32::midpoint(low, high);
            (low, high) = if self.term(middle) < term { (middle + 1, high) } else { (low, middle) };
        }
        low
    }

    /// The numbers or the dates of a row, ascending.
    pub(crate) fn magnitudes(&self, row: u32, tag: u8) -> impl Iterator<Item = f64> {
        self.ordinals(row).iter().filter_map(move |ordinal| scalar::magnitude(self.term(*ordinal), tag))
    }
}

#[inline]
fn part<'a, T>(all: &'a [T], starts: &[u32], number: u32) -> &'a [T] {
    match starts.get(number as usize..) {
        Some(&[start, end, ..]) => &all[start as usize..end as usize],
        _ => &[],
    }
}
