//! Writes a segment. Vectors and postings stream to the output, and the lists are made of what is read back.
//!
//! Invariant: its memory does not depend on the documents. The postings are written before the lists take theirs.

use std::collections::BTreeMap;

use document::DocRef;
use document::path::Path;
use document::vector::{Elements, VectorField};
use segments::{Builder, Output, Result};

use crate::column::{ColumnWriter, Layout};
use crate::directory::{ColumnId, Directory};
use crate::lists::Lists;
use crate::postings::PostingsWriter;
use crate::query::ElementType;

const ROWS_MAX: u32 = 1 << 20;
const FILE_BYTES_MAX: u64 = 512 << 20;
/// The memory of all columns, and that of all filter fields.
const MEMORY_BYTES_MAX: usize = 16 << 20;
/// A run is one entry of the cache.
const RUN_BYTES_MAX: usize = 2 << 20;

pub(crate) struct SegmentBuilder<'a> {
    fields: &'a [VectorField],
    has_lists: bool,
    rows: u32,
    file_bytes: u64,
    columns: BTreeMap<ColumnId, ColumnWriter>,
    filters: Vec<PostingsWriter<'a>>,
}

impl<'a> SegmentBuilder<'a> {
    pub(crate) fn new(fields: &'a [VectorField], filters: &'a [Path], has_lists: bool) -> SegmentBuilder<'a> {
        let writer = |path| PostingsWriter::new(path, (MEMORY_BYTES_MAX / filters.len()).min(RUN_BYTES_MAX));
        SegmentBuilder {
            fields,
            has_lists,
            rows: 0,
            file_bytes: 0,
            columns: BTreeMap::new(),
            filters: filters.iter().map(writer).collect(),
        }
    }
}

impl Builder for SegmentBuilder<'_> {
    fn add(&mut self, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        for (number, field) in self.fields.iter().enumerate() {
            let Some(elements) = Elements::of(document, field) else { continue };
            let element_type = ElementType::of(&elements);
            let column = self
                .columns
                .entry((number, element_type))
                .or_insert_with(|| ColumnWriter::new(Layout::new(element_type, field.dimensions)));
            column.add(self.rows, &elements, field, out)?;
        }
        self.filters.iter_mut().try_for_each(|filter| filter.add(self.rows, document, out))?;
        self.rows += 1;
        self.file_bytes = out.position();
        Ok(())
    }

    fn is_full(&self) -> bool {
        self.rows >= ROWS_MAX
            || self.file_bytes >= FILE_BYTES_MAX
            || self.columns.values().map(ColumnWriter::memory_bytes).sum::<usize>() >= MEMORY_BYTES_MAX
    }

    fn finish(self: Box<Self>, out: &mut Output) -> Result<()> {
        let filters = self.filters.into_iter().map(|filter| filter.finish(out)).collect::<Result<_>>()?;
        let mut columns = Vec::new();
        for (id @ (field, _), writer) in self.columns {
            let (layout, column) = (writer.layout, writer.finish(out)?);
            let lists = if self.has_lists {
                Lists::build(&column, layout, self.fields[field].similarity, out)?
            } else {
                None
            };
            columns.push((id, column, lists));
        }
        Directory { columns, filters }.write(out)
    }
}
