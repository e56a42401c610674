//! Batches: the rows that operators pass to each other, and their typed columns.
//!
//! A batch holds documents as they are stored. An operator names the paths that it needs, `extract` finds them in one pass over
//! each document, and `column` decodes each into a vector of one type. Filters, expressions, groups and sorts have loops over
//! these vectors. A loop never fails because of a value. It *defers* the rows that it cannot decide, and the operator gives
//! those to the row evaluator, in their order. So errors are those of a run that takes one row at a time.
//!
//! Invariants: a full batch fits the CPU's cache unless its last row is large, also after its unwound rows are written out.
//! Columns live only during one call of an operator, and their size is bounded.

mod column;
mod extract;
mod row;
mod unwound;

use std::borrow::Cow;

use base::Error;
use bytes::Bytes;

pub(crate) use self::column::{Cell, Column, Vector};
pub(crate) use self::extract::{Arrays, Columns, Paths, RawValue};
pub use self::row::{AnnotatedRow, Row};
pub(crate) use self::row::{remove_path, set_path};
use self::unwound::Unwound;
pub(crate) use self::unwound::{ArrayPlace, UnwoundBuilder};
use crate::value::DocBuf;

/// Fewer rows are not worth the allocations of columns.
pub(crate) const COLUMN_ROWS_MIN: usize = 4;

/// Rows in their order.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The rows, or the documents that the rows were unwound from.
    documents: Vec<Row>,
    layout: Layout,
    origins: Origins,
    /// The memory of `documents`.
    bytes: usize,
}

/// How the rows of a batch derive from its documents.
#[derive(Clone, Debug, Default)]
enum Layout {
    #[default]
    Documents,
    Unwound(Box<Unwound>),
    /// So many rows without fields, and no documents.
    Empty(usize),
}

/// The number that each row had in the batch of its source.
#[derive(Clone, Debug, Default)]
struct Origins {
    /// Those of the first rows.
    listed: Vec<usize>,
    /// What is added to the numbers of the other rows.
    offset: usize,
}

/// The failure of one row of a batch. The rows before it have their results.
#[derive(Clone, Debug, PartialEq)]
pub struct RowError {
    /// The number of the row.
    pub row: usize,
    /// Why it has failed.
    pub error: Error,
}

impl Batch {
    /// The rows of a full batch.
    pub const ROWS_MAX: usize = 256;
    /// The memory at which a batch with fewer rows is full.
    pub const BYTES_MAX: usize = 256 * 1024;

    /// An empty batch with room for this many rows.
    pub fn with_capacity(rows: usize) -> Batch {
        Batch { documents: Vec::with_capacity(rows), ..Batch::default() }
    }

    /// Any number of rows without fields, for operators that only count. They take no memory.
    pub fn of_empty(rows: usize) -> Batch {
        Batch { layout: Layout::Empty(rows), ..Batch::default() }
    }

    /// The number of rows.
    #[inline]
    pub fn len(&self) -> usize {
        match &self.layout {
            Layout::Documents => self.documents.len(),
            Layout::Unwound(unwound) => unwound.rows.len(),
            Layout::Empty(rows) => *rows,
        }
    }

    /// Whether it has no rows.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether further rows belong into another batch.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.len() >= Batch::ROWS_MAX || self.bytes >= Batch::BYTES_MAX
    }

    /// Approximate memory that the rows take, in bytes.
    pub fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Appends a row.
    #[inline]
    pub fn push(&mut self, row: Row) {
        if !matches!(self.layout, Layout::Documents) {
            self.write_out();
        }
        self.bytes += row.memory_bytes();
        self.documents.push(row);
    }

    /// The same rows with these origins.
    pub(crate) fn with_origins(self, origins: impl IntoIterator<Item = usize>) -> Batch {
        Batch {
            origins: Origins { listed: origins.into_iter().take(self.len()).collect(), offset: 0 },
            ..self
        }
    }

    /// The origins of all rows.
    pub(crate) fn origins(&self) -> impl Iterator<Item = usize> {
        (0..self.len()).map(|row| self.origin(row))
    }

    /// The number that a row had in the batch of its source, which finds its keys by that. Stages keep it if they make at most
    /// one row of each row, at once.
    #[inline]
    pub fn origin(&self, row: usize) -> usize {
        self.origins.listed.get(row).copied().unwrap_or(self.origins.offset + row)
    }

    /// Keeps the rows with these numbers, which must ascend.
    pub fn keep(&mut self, rows: &[u32]) {
        fn keep_of<T>(items: &mut Vec<T>, rows: &[u32]) {
            let (mut numbers, mut kept) = (0.., rows.iter().copied().peekable());
            items.retain(|_| numbers.next().is_some_and(|number| kept.next_if_eq(&number).is_some()));
        }
        if rows.len() == self.len() {
            return;
        }
        self.origins.listed = rows.iter().map(|row| self.origin(*row as usize)).collect();
        match &mut self.layout {
            Layout::Empty(count) => *count = rows.len(),
            Layout::Unwound(unwound) => keep_of(&mut unwound.rows, rows),
            Layout::Documents => {
                keep_of(&mut self.documents, rows);
                self.bytes = self.documents.iter().map(Row::memory_bytes).sum();
            }
        }
    }

    /// Keeps at most the first `rows` rows.
    pub fn truncate(&mut self, rows: usize) {
        self.split_off(rows);
    }

    /// Keeps at most the first `rows` rows, and returns the others.
    pub fn split_off(&mut self, rows: usize) -> Batch {
        if rows >= self.len() {
            return Batch::default();
        }
        let rest = match &mut self.layout {
            Layout::Empty(count) => Batch::of_empty(std::mem::replace(count, rows) - rows),
            Layout::Unwound(unwound) => Batch {
                layout: Layout::Unwound(Box::new(unwound.split_off(rows))),
                ..Batch::from(self.documents.clone())
            },
            Layout::Documents => {
                let rest = Batch::from(self.documents.split_off(rows));
                self.bytes -= rest.bytes;
                rest
            }
        };
        let Origins { listed, offset } = &mut self.origins;
        Batch {
            origins: Origins { listed: listed.split_off(rows.min(listed.len())), offset: *offset + rows },
            ..rest
        }
    }

    /// The row with this number. An unwound row is written out for each call. Panics if there is no such row.
    #[inline]
    pub fn row(&self, row: usize) -> Cow<'_, Row> {
        match &self.layout {
            Layout::Documents => Cow::Borrowed(&self.documents[row]),
            Layout::Unwound(unwound) => unwound.row(&self.documents, row),
            Layout::Empty(_) => {
                Cow::Owned(Row::Raw(DocBuf::from_validated(Bytes::from_static(&[5, 0, 0, 0, 0]))))
            }
        }
    }

    /// All rows.
    pub fn into_rows(mut self) -> Vec<Row> {
        if !matches!(self.layout, Layout::Documents) {
            self.write_out();
        }
        self.documents
    }

    /// Gives each row a document of its own.
    fn write_out(&mut self) {
        let written = (0..self.len()).map(|row| self.row(row).into_owned()).collect();
        *self = Batch { origins: std::mem::take(&mut self.origins), ..written };
    }

    /// The columns at these paths.
    pub(crate) fn columns<'a>(&'a self, paths: Paths<'a>) -> Columns<'a> {
        let roots: Vec<_> = self.documents.iter().map(|row| RawValue::root(row.as_doc())).collect();
        match &self.layout {
            Layout::Empty(rows) => Columns::extract(&vec![RawValue::MISSING; *rows], paths),
            Layout::Documents => Columns::extract(&roots, paths),
            Layout::Unwound(unwound) => unwound.columns(&self.documents, &roots, paths),
        }
    }
}

impl From<Vec<Row>> for Batch {
    fn from(rows: Vec<Row>) -> Batch {
        Batch { bytes: rows.iter().map(Row::memory_bytes).sum(), documents: rows, ..Batch::default() }
    }
}

impl FromIterator<Row> for Batch {
    fn from_iter<I: IntoIterator<Item = Row>>(rows: I) -> Batch {
        Batch::from(Vec::from_iter(rows))
    }
}
