//! Rows that `$unwind` has made without copying: each is a document and the place of one element of its array.
//!
//! Invariant: the columns of such rows are those of the rows written out.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use super::extract::{self, Columns, Found, Paths, RawValue};
use super::{Batch, Column, ColumnBuilder, Layout, Row};
use crate::path::Path;
use crate::value::{DocRef, RawDoc, RawElement, RawFields};

/// How the rows of a batch derive from its documents.
#[derive(Clone, Debug)]
pub(super) struct Unwound {
    /// The path of the arrays.
    path: Arc<Path>,
    pub(super) rows: Vec<UnwoundRow>,
}

#[derive(Clone, Debug)]
pub(super) struct UnwoundRow {
    document: usize,
    /// The type of the element, and where the document has its bytes. Without it, the row is the document itself.
    element: Option<(u8, Range<usize>)>,
}

/// Collects a batch of unwound rows.
pub(crate) struct UnwoundBuilder {
    documents: Vec<Row>,
    unwound: Unwound,
    /// The size of the rows if they were written out.
    written_bytes: usize,
}

/// Where the bytes of a document have the elements of an array that are not unwound yet.
#[derive(Clone, Copy)]
pub(crate) struct ArrayPlace {
    next: usize,
    end: usize,
    /// The size of the document without the array.
    other_bytes: usize,
}

impl ArrayPlace {
    /// The place of an array that is a part of the document. `None` if it is empty.
    pub(crate) fn of(document: RawDoc<'_>, array: RawDoc<'_>) -> Option<ArrayPlace> {
        array.iter().next_element()?;
        let (document, array) = (document.bytes(), array.bytes());
        let start = array.as_ptr().addr() - document.as_ptr().addr();
        Some(ArrayPlace {
            next: start + 4,
            end: start + array.len(),
            other_bytes: document.len() - array.len(),
        })
    }

    /// Takes out the next elements, at most `count`. `document` has the bytes in which the array was found.
    pub(crate) fn take(&mut self, document: &[u8], count: usize) -> Column<'static> {
        let mut fields = RawFields::at(document.get(self.next..self.end).unwrap_or_default());
        let mut elements = ColumnBuilder::default();
        for RawElement { tag, value, .. } in std::iter::from_fn(|| fields.next_element()).take(count) {
            elements.push_raw(RawValue { tag, bytes: value });
            if elements.is_full() {
                break;
            }
        }
        self.next = self.end - fields.rest().len();
        elements.finish()
    }
}

impl Unwound {
    pub(super) fn split_off(&mut self, rows: usize) -> Unwound {
        Unwound { path: Arc::clone(&self.path), rows: self.rows.split_off(rows) }
    }

    pub(super) fn row<'a>(&self, documents: &'a [Row], row: usize) -> Cow<'a, Row> {
        let (row, path) = (&self.rows[row], self.path.parts());
        let document = &documents[row.document];
        let Some(RawValue { tag, bytes: value }) = row.element(documents) else {
            return Cow::Borrowed(document);
        };
        let written =
            document.with_field(path, &|writer, name| writer.element(&RawElement { tag, name, value }));
        Cow::Owned(written.expect("the array was found at this path").with_metadata(document.metadata()))
    }

    pub(super) fn columns<'a>(
        &self,
        documents: &'a [Row],
        roots: &[RawValue<'a>],
        paths: Paths,
    ) -> Columns<'a> {
        let array = self.path.parts();
        let (mut inside, mut outside) = (Vec::new(), Vec::new());
        let mut found = vec![Found::default(); paths.len()];
        for (column, path) in paths.numbered() {
            match path.strip_prefix(array) {
                Some(rest) => inside.push((column, rest)),
                // The value contains the element, and does not exist until the row is written out.
                None if array.starts_with(path) => {
                    found[column].values = vec![RawValue::DEFERRED; self.rows.len()]
                }
                None => outside.push((column, path)),
            }
        }
        let element = |row: &UnwoundRow| row.element(documents).map_or(RawValue::DEFERRED, RawValue::bounded);
        extract::descend(&self.rows.iter().map(element).collect::<Vec<_>>(), &inside, &mut found);
        extract::descend(roots, &outside, &mut found);
        for (column, _) in outside {
            found[column].values = self.rows.iter().map(|row| found[column].values[row.document]).collect();
        }
        Columns { rows: self.rows.len(), root: None, paths, found }
    }
}

impl UnwoundRow {
    #[inline]
    fn element<'a>(&self, documents: &'a [Row]) -> Option<RawValue<'a>> {
        let (tag, range) = self.element.clone()?;
        let DocRef::Raw(raw) = documents[self.document].as_doc() else { return None };
        Some(RawValue { tag, bytes: raw.bytes().get(range)? })
    }
}

impl UnwoundBuilder {
    /// With room for the rows of so many documents.
    pub(crate) fn new(path: Arc<Path>, documents: usize) -> UnwoundBuilder {
        UnwoundBuilder {
            documents: Vec::with_capacity(documents),
            unwound: Unwound { path, rows: Vec::with_capacity(Batch::ROWS_MAX.min(4 * documents)) },
            written_bytes: 0,
        }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.unwound.rows.len() >= Batch::ROWS_MAX || self.written_bytes >= Batch::BYTES_MAX
    }

    pub(crate) fn written_bytes(&self) -> usize {
        self.written_bytes
    }

    /// Adds a row that is written out already.
    pub(crate) fn push(&mut self, row: Row) {
        self.unwound.rows.push(UnwoundRow { document: self.documents.len(), element: None });
        self.written_bytes += row.memory_bytes();
        self.documents.push(row);
    }

    /// Adds a row for each element until the batch is full. Returns the elements that are left.
    pub(crate) fn push_elements(&mut self, row: Row, array: ArrayPlace) -> Option<(Row, ArrayPlace)> {
        let DocRef::Raw(raw) = row.as_doc() else { return None };
        let mut fields = RawFields::at(raw.bytes().get(array.next..array.end)?);
        while !self.is_full()
            && let Some(RawElement { tag, value, .. }) = fields.next_element()
        {
            let end = array.end - fields.rest().len();
            self.unwound.rows.push(UnwoundRow {
                document: self.documents.len(),
                element: Some((tag, end - value.len()..end)),
            });
            self.written_bytes += array.other_bytes + value.len();
        }
        let left = ArrayPlace { next: array.end - fields.rest().len(), ..array };
        let rest = fields.next_element().map(|_| (row.clone(), left));
        self.documents.push(row);
        rest
    }

    pub(crate) fn finish(self) -> Batch {
        let has_elements = self.unwound.rows.iter().any(|row| row.element.is_some());
        let layout = if has_elements { Layout::Unwound(Box::new(self.unwound)) } else { Layout::Documents };
        Batch { layout, ..Batch::from(self.documents) }
    }
}
