//! Orders rows that are variants of one document, such as those of an `$unwind`, by the fields in which they differ.
//!
//! Invariants: the order is that of the assembled documents. The work for one batch is bounded.

use std::cmp::Ordering;

use super::column::{Column, Types};
use super::nested::Content;
use super::stored::tag;
use crate::collation::Collation;
use crate::value::{RawDoc, Value};

/// The edited fields that are looked at, on all levels together.
const FIELDS_MAX: usize = 16;
/// The bytes of one such field in all rows.
const COMPARED_BYTES_MAX: usize = 2 * 1024 * 1024;

impl<'a> Column<'a> {
    /// The position of each row after a stable sort. `None` unless the rows are variants of one document.
    pub(crate) fn variant_ranks(&self, is_descending: bool, collation: &Collation) -> Option<Vec<i64>> {
        let mut columns = Vec::new();
        self.add_differences(&mut columns, &mut { FIELDS_MAX })?;
        let mut fields: Vec<Vec<Value<'_>>> = Vec::new();
        for column in &columns {
            let entries = column
                .rows_of(Types::ENTRIES)
                .into_iter()
                .map(|row| column.entry(column.words[row as usize]));
            if entries.map(<[u8]>::len).sum::<usize>() > COMPARED_BYTES_MAX {
                return None;
            }
            fields
                .push((0..self.rows()).map(|row| column.get(row).known().flatten()).collect::<Option<_>>()?);
        }
        let (mut sorted, mut ranks) = (Vec::from_iter(0..self.rows()), vec![0; self.rows()]);
        sorted.sort_by(|a, b| {
            let (a, b) = if is_descending { (*b, *a) } else { (*a, *b) };
            let mut orders = fields.iter().map(|values| collation.compare(&values[a], &values[b]));
            orders.find(|order| order.is_ne()).unwrap_or(Ordering::Equal)
        });
        sorted.into_iter().zip(0..).for_each(|(row, rank)| ranks[row] = rank);
        Some(ranks)
    }

    /// Adds the fields that may differ between the rows, in their order in the document.
    fn add_differences(&self, columns: &mut Vec<Column<'a>>, fields_left: &mut usize) -> Option<()> {
        let (mut names, mut first) = (Vec::new(), Vec::new());
        if self.only_tag() != Some(tag::FIELDS) || !self.is_writable() || !self.has_one_shape(&mut names) {
            return None;
        }
        self.write(0, &mut first);
        for (name, _) in RawDoc::new(&first).iter().filter(|(name, _)| names.contains(name)) {
            *fields_left = fields_left.checked_sub(1)?;
            match self.field(name) {
                field if field.is_one_value() => {}
                field if field.has(tag::FIELDS) => field.add_differences(columns, fields_left)?,
                field => columns.push(field),
            }
        }
        Some(())
    }

    /// Whether all rows have the same names in the same order, and differ only in the fields that this adds to `edited`.
    fn has_one_shape<'c>(&'c self, edited: &mut Vec<&'c str>) -> bool {
        if self.is_one_value() {
            return true;
        }
        let content = self.nested.as_ref().map(|nested| &nested.content);
        let (Some(tag::FIELDS), Some(Content::Record(record))) = (self.only_tag(), content) else {
            return false;
        };
        for (name, edit) in &record.edits {
            match edit.values() {
                Some(values) if values.has(tag::MISSING) || edited.len() == FIELDS_MAX => return false,
                Some(_) => edited.push(name),
                None => {}
            }
        }
        record.base.as_ref().is_none_or(|base| base.has_one_shape(edited))
    }

    fn is_one_value(&self) -> bool {
        self.only_tag().is_some_and(|tag| tag != tag::DEFERRED)
            && self.words.windows(2).all(|pair| pair[0] == pair[1])
    }
}
