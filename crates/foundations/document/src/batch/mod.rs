//! Batches: the rows that operators pass to each other, and their typed columns.
//!
//! A batch holds documents as they are stored, or is *columnar*: a column of documents whose fields are columns too (`stored`,
//! `nested`). An operator names the paths that it needs. `extract` finds them in one pass over each document, or gathers them
//! from the columns. Filters, expressions, groups and sorts have loops over the result. A loop never fails because of a value. It
//! *defers* the rows that it cannot decide, and the operator gives those to the row evaluator, in their order. So errors are those
//! of a run that takes one row at a time.
//!
//! Stages keep rows in columns until a document is needed (`docs/decisions/064-typed-columns.md`).
//!
//! Invariants: a full batch of documents fits the CPU's cache unless its last row is large, also after its unwound rows are written
//! out. A columnar batch is written out in such pieces. The size of each column is bounded.

mod builder;
mod column;
mod distinct;
mod extract;
mod nested;
mod row;
pub(crate) mod simd;
mod stored;
mod unwound;
mod variants;
mod write;

use std::borrow::Cow;
use std::sync::Arc;

use base::Error;
use bytes::Bytes;

pub(crate) use self::builder::ColumnBuilder;
pub(crate) use self::column::{Cell, Column, Types, double_of, word_of};
pub(crate) use self::distinct::Distinct;
use self::extract::RawValue;
pub(crate) use self::extract::{Columns, Paths};
pub(crate) use self::nested::{Arrays, Edit};
pub use self::row::{AnnotatedRow, Row};
pub(crate) use self::row::{remove_path, set_path};
pub use self::stored::{ColumnId, Dictionary, StoredBlock, StoredColumn, Tags, range_word, tag, word_range};
use self::unwound::Unwound;
pub(crate) use self::unwound::{ArrayPlace, UnwoundBuilder};
use crate::path::Path;
use crate::value::{DocBuf, Value};

/// Fewer rows are not worth the allocations of columns.
pub(crate) const COLUMN_ROWS_MIN: usize = 4;

/// Copying a document of this size to a column is cheaper than decoding it.
const LARGE_ROW_BYTES_MIN: usize = 1024;

/// Rows in their order.
#[derive(Clone, Debug, Default)]
pub struct Batch {
    /// The rows, or the documents that the rows were unwound from.
    documents: Vec<Row>,
    layout: Layout,
    origins: Origins,
    /// The memory of `documents`, or of computed columns.
    bytes: usize,
}

/// How the rows of a batch derive from its documents.
#[derive(Clone, Debug, Default)]
enum Layout {
    #[default]
    Documents,
    Unwound(Box<Unwound>),
    /// A column of documents, none of which is deferred.
    Columnar(Box<Column<'static>>),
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

/// Whether a batch is the last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// More rows may follow.
    More,
    /// No rows follow.
    Done,
}

impl Flow {
    /// `Done` if the condition holds.
    pub fn done_if(is_done: bool) -> Flow {
        if is_done { Flow::Done } else { Flow::More }
    }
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
    /// The rows of a full columnar batch. Several of its columns fit the CPU's cache.
    pub const COLUMNAR_ROWS_MAX: usize = 4096;

    /// These rows of a block, in this order.
    pub fn of_stored(block: Arc<dyn StoredBlock>, rows: impl IntoIterator<Item = u32>) -> Batch {
        Batch::of_column(Column::of_block(&block, rows.into_iter().map(i64::from).collect()))
    }

    /// The rows of a column of documents.
    pub(crate) fn of_column(documents: Column<'static>) -> Batch {
        Batch {
            bytes: documents.memory_bytes(),
            layout: Layout::Columnar(Box::new(documents)),
            ..Batch::default()
        }
    }

    /// Whether its rows are in columns, so that each must be assembled before it is read as a document.
    #[inline]
    pub fn is_columnar(&self) -> bool {
        self.as_column().is_some()
    }

    /// The rows of a columnar batch.
    #[inline]
    pub(crate) fn as_column(&self) -> Option<&Column<'static>> {
        if let Layout::Columnar(documents) = &self.layout { Some(documents) } else { None }
    }

    /// Takes out all rows, and returns these documents in their places. `None`, and no change, unless they can be assembled.
    pub(crate) fn take_as(&mut self, documents: Column<'static>) -> Option<Batch> {
        (documents.has_only(Types::DOCUMENTS) && documents.is_writable())
            .then(|| Batch { origins: std::mem::take(self).origins, ..Batch::of_column(documents) })
    }

    /// Whether its rows are made of large encoded documents.
    pub(crate) fn has_large_rows(&self) -> bool {
        self.bytes >= self.documents.len().max(1) * LARGE_ROW_BYTES_MIN
            && !self.is_columnar()
            && self.documents.iter().all(|row| matches!(row, Row::Raw(_)))
    }

    /// Copies the rows to a column, so that a script gets them together, or a stage changes them without decoding them. No change if they
    /// are few and small, are very large, or have metadata.
    pub(crate) fn make_columnar(&mut self) {
        let rows_min = if self.has_large_rows() { 1 } else { COLUMN_ROWS_MIN };
        if self.is_columnar() || self.len() < rows_min || self.bytes > 2 * Batch::BYTES_MAX {
            return;
        }
        let mut documents = ColumnBuilder::default();
        for number in 0..self.len() {
            let row = self.row(number);
            if row.metadata().is_some() || documents.is_full() {
                return;
            }
            documents.push(Cell::Value(Value::Document(row.as_doc())));
        }
        if let Some(columnar) = self.take_as(documents.finish()) {
            *self = columnar;
        }
    }

    /// Takes out the first rows of a columnar batch, as one batch of documents. Of another batch, it takes all rows.
    pub fn take_written(&mut self) -> Batch {
        if !self.is_columnar() {
            return std::mem::take(self);
        }
        let mut written = Batch::with_capacity(self.len().min(Batch::ROWS_MAX));
        while written.len() < self.len() && !written.is_full() {
            written.push(self.row(written.len()).into_owned());
        }
        Batch { origins: self.take_first(written.len()).origins, ..written }
    }

    /// Takes out at most the first `rows` rows.
    pub(crate) fn take_first(&mut self, rows: usize) -> Batch {
        let rest = self.split_off(rows);
        std::mem::replace(self, rest)
    }

    /// Drops rows of a columnar batch whose values at a path, or the elements of those, are all in earlier rows.
    pub fn keep_distinct(&mut self, path: &Path) {
        if let Some(documents) = self.as_column() {
            self.keep(&simd::positions(&distinct::has_new_values(documents, path.parts()), |is_new| is_new));
        }
    }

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
            Layout::Columnar(documents) => documents.rows(),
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
            Layout::Columnar(documents) => **documents = documents.select(rows),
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
            Layout::Columnar(documents) => {
                let rest = Batch::of_column(documents.slice(rows..documents.rows()));
                **documents = documents.slice(0..rows);
                rest
            }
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

    /// The row with this number. An unwound or columnar row is written out for each call. Panics if there is no such row.
    #[inline]
    pub fn row(&self, row: usize) -> Cow<'_, Row> {
        match &self.layout {
            Layout::Documents => Cow::Borrowed(&self.documents[row]),
            Layout::Unwound(unwound) => unwound.row(&self.documents, row),
            Layout::Columnar(documents) => {
                let mut bytes = Vec::with_capacity(128);
                documents.write(row, &mut bytes);
                Cow::Owned(Row::Raw(DocBuf::from_validated(bytes.into())))
            }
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
    pub(crate) fn columns(&self, paths: Paths) -> Columns<'_> {
        let roots: Vec<_> = self.documents.iter().map(|row| RawValue::root(row.as_doc())).collect();
        match &self.layout {
            Layout::Empty(rows) => Columns::extract(&vec![RawValue::MISSING; *rows], paths),
            Layout::Columnar(documents) => Columns::below((**documents).clone(), paths),
            Layout::Documents => Columns::extract(&roots, paths),
            Layout::Unwound(unwound) => unwound.columns(&self.documents, &roots, paths.without_root()),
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
