//! The shape of a table's documents: which columns are fields, and which are paths into nested documents.

use std::collections::HashMap;

use bson::spec::ElementType;
use bson::{Bson, Document, RawDocument, RawDocumentBuf};

use super::class::Scratch;
use super::column::Column;
use super::row::Row;
use crate::problem::{Problem, Setting, excerpt};
use crate::raw::RawWriter;

/// A field that has a column's values, or the fields of a nested document, or one of them in each row.
#[derive(Default)]
struct Field {
    name: String,
    column: Option<usize>,
    /// The first column that belongs to it or to a field in it.
    first_column: usize,
    /// Positions in [`Shape::fields`], in the order of their first columns.
    children: Vec<usize>,
}

/// See the module's comment.
pub(super) struct Shape {
    pub(super) columns: Vec<Column>,
    /// The first one is the document itself.
    fields: Vec<Field>,
    /// The texts that the options declare as missing values.
    missing: Vec<String>,
}

/// Whether `name` is a path such as `address.city`, and not prose such as `No.`, `Weight (approx. kg)` or `PM2.5`.
pub(crate) fn is_path(name: &str) -> bool {
    let is_word = |part: &str| {
        !part.is_empty()
            && part.trim() == part
            && part.chars().all(|c| c.is_alphanumeric() || " _-$@".contains(c))
    };
    let has_fraction =
        name.as_bytes().windows(3).any(|three| matches!(three, [b'0'..=b'9', b'.', b'0'..=b'9']));
    (2..=base::limits::NESTING_MAX).contains(&name.split('.').count())
        && name.split('.').all(is_word)
        && !has_fraction
}

impl Shape {
    pub(super) fn new(columns: Vec<Column>, is_flat: bool, missing: Vec<String>) -> Shape {
        let mut fields = vec![Field::default()];
        let mut known = HashMap::new();
        for (position, column) in columns.iter().enumerate() {
            let parts = if !is_flat && is_path(&column.name) { usize::MAX } else { 1 };
            let mut current = 0;
            for name in column.name.splitn(parts, '.') {
                current = *known.entry((current, name)).or_insert_with(|| {
                    let new = fields.len();
                    fields[current].children.push(new);
                    fields.push(Field { name: name.to_owned(), first_column: position, ..Field::default() });
                    new
                });
            }
            fields[current].column = Some(position);
        }
        Shape { columns, fields, missing }
    }

    /// Converts a row. Empty cells are omitted, and so are nested documents without fields.
    pub(super) fn document(
        &self,
        row: &Row,
        out: &mut RawWriter,
        scratch: &mut Scratch,
    ) -> Result<RawDocumentBuf, Problem> {
        out.truncate(0);
        self.write_fields(&self.fields[0], row, out, scratch)?;
        out.finish()
    }

    /// Writes a document, and returns whether it has a field.
    fn write_fields(
        &self,
        parent: &Field,
        row: &Row,
        out: &mut RawWriter,
        scratch: &mut Scratch,
    ) -> Result<bool, Problem> {
        let start = out.open();
        let children = parent.children.iter().map(|child| &self.fields[*child]);
        // A short row must not cost as much as the header.
        for field in children.take_while(|field| field.first_column < row.len()) {
            let own = field.column.map(|position| (&self.columns[position], row.cell(position)));
            let own = own.filter(|(column, cell)| !column.omits(*cell, &self.missing));
            let element = out.name(field.name.as_bytes());
            let value = out.position();
            let is_nested = !field.children.is_empty() && self.write_fields(field, row, out, scratch)?;
            match own {
                Some((column, cell)) if is_nested => {
                    let kind = merge_cell(cell.text, value, out, scratch).ok_or_else(|| {
                        let (name, line) = (excerpt(&column.name), row.line);
                        Problem::new(format!("{name} is both a value and a document in line {line}"))
                            .see(Setting::Flat)
                    })?;
                    out.set_type(element, kind);
                }
                Some((column, cell)) => {
                    out.truncate(value);
                    let kind = column.write(cell, row.line, out, scratch)?;
                    out.set_type(element, kind);
                }
                None if is_nested => out.set_type(element, ElementType::EmbeddedDocument),
                None => out.truncate(element),
            }
        }
        let has_fields = out.position() > start + 4;
        out.close(start);
        Ok(has_fields)
    }
}

/// Adds the fields of the JSON document `text` to the document that was written from `start`, whose own fields win. `None` if `text` is
/// something else.
fn merge_cell(text: &str, start: usize, out: &mut RawWriter, scratch: &mut Scratch) -> Option<ElementType> {
    let decode = |bytes: &[u8]| Document::try_from(RawDocument::from_bytes(bytes).ok()?).ok();
    let (ElementType::EmbeddedDocument, bytes) = scratch.json.value(text)? else { return None };
    let mut whole = decode(bytes)?;
    merge(&mut whole, decode(out.written(start..out.position()))?);
    out.truncate(start);
    out.value(whole.into())
}

fn merge(whole: &mut Document, parts: Document) {
    for (name, part) in parts {
        match (whole.get_mut(&name), part) {
            (Some(Bson::Document(inner)), Bson::Document(parts)) => merge(inner, parts),
            (_, part) => drop(whole.insert(name, part)),
        }
    }
}
