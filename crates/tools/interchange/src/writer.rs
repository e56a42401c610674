//! Writes documents as JSON, delimited text, BSON or a workbook, and compresses them.
//!
//! Delimited text is written so that a [`Reader`](crate::Reader) gets the same text back: a string that looks like another type has
//! quotes, and what a spreadsheet would run has an apostrophe. A table has a column for every field, so its rows wait for the last
//! document, unless the options give the columns.

use std::collections::HashMap;
use std::io::{self, BufReader, BufWriter, Seek, Write};

use bson::{Bson, Document};
use flate2::write::GzEncoder;
use protocol::literal::json::{self, Form};
use tempfile::SpooledTempFile;

use crate::excel::SheetWriter;
use crate::formula;
use crate::name::Compression;
use crate::options::Format;
use crate::problem::excerpt;
use crate::selection::Selection;
use crate::table::{CELLS_MAX, Scratch, first_element, has_syntax, is_deceptive, is_path};

/// Most bytes of the documents before the header that are kept in memory. The others wait in a temporary file.
const WAITING_BYTES_MAX: usize = 8 << 20;

/// How to write a file.
#[derive(Clone, Debug)]
pub struct WriteOptions {
    /// The format.
    pub format: Format,
    /// The compression of the whole file.
    pub compression: Option<Compression>,
    /// JSON: whether every number keeps its type.
    pub canonical: bool,
    /// Tables: the dotted paths to write. If there is none, those of all documents.
    pub columns: Vec<String>,
    /// Tables without given columns: whether a nested document is one cell, so that no name of a column is a path.
    pub flat: bool,
    /// Delimited text: whether text that a spreadsheet would run as a formula gets no apostrophe, and `1.125` no further zero.
    pub verbatim: bool,
}

/// What a complete file lacks.
#[derive(Debug)]
pub struct Written {
    /// A sentence for each kind of value that a workbook has as text.
    pub as_text: Vec<String>,
    /// A sentence for each given column that lacks values.
    pub column_warnings: Vec<String>,
}

/// Encodes the documents of one export in the chosen format.
pub struct Writer {
    out: BufWriter<Sink>,
    options: WriteOptions,
    records: usize,
    /// The paths that the documents have had. `None` if the options give the columns.
    paths: Option<Paths>,
    /// The columns that the options give.
    selection: Selection,
    /// The BSON of the documents that wait until the columns are known. `None` after the header.
    waiting: Option<BufWriter<SpooledTempFile>>,
    /// A workbook has it after the header.
    sheet: Option<SheetWriter>,
    line: String,
    scratch: Scratch,
}

impl Writer {
    /// Writes to `out`, which need not be buffered.
    pub fn new(out: Box<dyn Write>, options: WriteOptions) -> io::Result<Writer> {
        let sink = match options.compression {
            None => Sink::Plain(out),
            Some(Compression::Gzip) => Sink::Gzip(GzEncoder::new(out, flate2::Compression::default())),
            Some(Compression::Zstd) => {
                let mut encoder = zstd::Encoder::new(out, zstd::DEFAULT_COMPRESSION_LEVEL)?;
                encoder.include_checksum(true)?;
                Sink::Zstd(encoder)
            }
        };
        Ok(Writer {
            out: BufWriter::with_capacity(1 << 16, sink),
            records: 0,
            paths: options.columns.is_empty().then(|| Paths {
                is_for_sheet: options.format == Format::Xlsx,
                is_flat: options.flat,
                ..Paths::default()
            }),
            selection: Selection::new(&options.columns),
            waiting: options
                .format
                .is_table()
                .then(|| BufWriter::new(SpooledTempFile::new(WAITING_BYTES_MAX))),
            sheet: None,
            options,
            line: String::new(),
            scratch: Scratch::default(),
        })
    }

    /// Adds a document.
    pub fn write(&mut self, document: Document) -> io::Result<()> {
        let form = if self.options.canonical { Form::Canonical } else { Form::Relaxed };
        self.records += 1;
        match self.options.format {
            Format::Jsonl => writeln!(self.out, "{}", json::document_line(&document, form)),
            Format::Json => {
                let separator = if self.records == 1 { "[\n" } else { ",\n" };
                write!(self.out, "{separator}{}", json::document_line(&document, form))
            }
            Format::Bson => self.out.write_all(&document.to_vec().map_err(io::Error::other)?),
            _ => {
                if self.options.format == Format::Xlsx {
                    SheetWriter::check_rows(self.records)?;
                }
                let Some(waiting) = &mut self.waiting else { return self.write_row(&document) };
                if let Some(paths) = &mut self.paths {
                    paths.place(&document, "", &mut [])?;
                }
                waiting.write_all(&document.to_vec().map_err(io::Error::other)?).map_err(cannot_wait)?;
                if self.paths.is_none() {
                    self.write_header()?;
                }
                Ok(())
            }
        }
    }

    /// Completes the file.
    pub fn finish(mut self) -> io::Result<Written> {
        if self.options.format == Format::Json {
            writeln!(self.out, "{}", if self.records == 0 { "[]" } else { "\n]" })?;
        }
        self.write_header()?;
        let as_text = self.sheet.map_or(Ok(Vec::new()), |sheet| sheet.finish(&mut self.out))?;
        match self.out.into_inner().map_err(io::IntoInnerError::into_error)? {
            Sink::Plain(out) => out,
            Sink::Gzip(encoder) => encoder.finish()?,
            Sink::Zstd(encoder) => encoder.finish()?,
        }
        .flush()?;
        let column_warnings =
            if self.records == 0 { Vec::new() } else { self.selection.warnings(&self.options.columns) };
        Ok(Written { as_text, column_warnings })
    }

    /// Writes the header and the waiting documents, unless that was done.
    fn write_header(&mut self) -> io::Result<()> {
        let Some(waiting) = self.waiting.take() else { return Ok(()) };
        let mut waiting = waiting.into_inner().map_err(|error| cannot_wait(error.into_error()))?;
        if let Some(paths) = &self.paths {
            if let Some(name) = first_element(&paths.ordered).filter(|_| !paths.is_flat) {
                return Err(taken_for_path(name));
            }
            self.options.columns.clone_from(&paths.ordered);
        }
        if self.options.format == Format::Xlsx {
            self.sheet = Some(SheetWriter::begin(&self.options.columns, &mut self.out)?);
        } else if self.options.columns.is_empty() {
            return Ok(());
        } else {
            for name in &self.options.columns {
                push_cell(name, true, false, &self.options, &mut self.line);
            }
            self.end_line()?;
        }
        waiting.rewind()?;
        let mut waiting = BufReader::new(waiting);
        (0..self.records)
            .try_for_each(|_| self.write_row(&Document::from_reader(&mut waiting).map_err(io::Error::other)?))
    }

    /// Dates and ids are written without their types.
    fn write_row(&mut self, document: &Document) -> io::Result<()> {
        let columns = &self.options.columns;
        let mut cells = vec![None; columns.len()];
        match &mut self.paths {
            Some(paths) => paths.place(document, "", &mut cells)?,
            None => self.selection.place(document, columns, &mut cells),
        }
        if let Some(sheet) = &mut self.sheet {
            return sheet.row(columns, &cells, &mut self.out);
        }
        for (path, cell) in columns.iter().zip(cells) {
            let text = match cell {
                Some(Bson::String(text)) => {
                    let is_deceptive = is_deceptive(text, path == "_id", &mut self.scratch);
                    push_cell(text, true, is_deceptive, &self.options, &mut self.line);
                    continue;
                }
                None | Some(Bson::Null) => String::new(),
                Some(Bson::ObjectId(id)) => id.to_hex(),
                Some(Bson::DateTime(when)) if let Ok(text) = when.try_to_rfc3339_string() => text,
                Some(value @ Bson::Double(_)) if !self.options.verbatim => {
                    unlike_thousands(json::line(value, Form::Relaxed))
                }
                Some(value) => json::line(value, Form::Relaxed),
            };
            push_cell(&text, false, false, &self.options, &mut self.line);
        }
        self.end_line()
    }

    fn end_line(&mut self) -> io::Result<()> {
        // The delimiter after the last cell.
        self.line.pop();
        // Readers skip a line with nothing in it.
        self.line.push_str(if self.line.is_empty() { "\"\"\n" } else { "\n" });
        self.out.write_all(self.line.as_bytes())?;
        self.line.clear();
        Ok(())
    }
}

/// Makes `1.1250` of `1.125`, which would be 1125 with a decimal comma.
fn unlike_thousands(mut double: String) -> String {
    let fits_both = double.trim_start_matches('-').split_once('.').is_some_and(|(before, after)| {
        before.len() <= 3 && before != "0" && after.len() == 3 && !after.contains('e')
    });
    double.extend(fits_both.then_some('0'));
    double
}

fn taken_for_path(name: &str) -> io::Error {
    io::Error::other(format!(
        "an import would take the name of the field {} for a path into a document or an array; export and import with --flat, or as JSON",
        excerpt(name)
    ))
}

fn cannot_wait(error: io::Error) -> io::Error {
    io::Error::other(format!(
        "cannot keep the rows in a temporary file until all fields are known: {error}; name the columns, or set TMPDIR"
    ))
}

/// Appends a cell and a delimiter. `is_deceptive` text would be read as another type without quotes.
fn push_cell(text: &str, is_text: bool, is_deceptive: bool, options: &WriteOptions, line: &mut String) {
    let has_quotes = is_deceptive || has_syntax(text) || formula::ends_with_guard(text);
    line.extend(has_quotes.then_some('"'));
    let delimiter = if options.format == Format::Tsv { b'\t' } else { b',' };
    let text = if options.verbatim { text.into() } else { formula::guarded(text, is_text, delimiter) };
    for part in text.split_inclusive('"') {
        line.push_str(part);
        line.extend(part.ends_with('"').then_some('"'));
    }
    line.extend(has_quotes.then_some('"'));
    line.push(char::from(delimiter));
}

/// Dotted paths, in the order of their first occurrence.
#[derive(Default)]
struct Paths {
    ordered: Vec<String>,
    positions: HashMap<String, usize>,
    /// Whether each path must fit a sheet.
    is_for_sheet: bool,
    is_flat: bool,
}

impl Paths {
    /// Adds the paths of `document`, and puts each value into its cell, if there are `cells`. A nested document is one value if its names
    /// would not nest again.
    fn place<'d>(
        &mut self,
        document: &'d Document,
        prefix: &str,
        cells: &mut [Option<&'d Bson>],
    ) -> io::Result<()> {
        let mut path = prefix.to_owned();
        for (name, value) in document {
            path.replace_range(prefix.len().., name);
            if !self.is_flat && is_path(name) {
                return Err(taken_for_path(name));
            }
            if let Some(inner) = nested(value, &path).filter(|_| !self.is_flat) {
                self.place(inner, &format!("{path}."), cells)?;
                continue;
            }
            let position = match self.positions.get(&path) {
                Some(position) => *position,
                None => self.add(&path)?,
            };
            if let Some(cell) = cells.get_mut(position) {
                *cell = Some(value);
            }
        }
        Ok(())
    }

    /// Documents whose names are data can have more paths than the memory holds.
    fn add(&mut self, path: &str) -> io::Result<usize> {
        if path.is_empty() {
            return Err(io::Error::other(
                "a column cannot have the empty name of a field; name the columns, or export as JSON",
            ));
        }
        let position = self.ordered.len();
        if self.is_for_sheet {
            SheetWriter::check_column(position, path)?;
        } else if position == CELLS_MAX {
            return Err(io::Error::other(format!(
                "a table holds {CELLS_MAX} columns, and there are more, such as {}; export fewer fields, or as JSON",
                excerpt(path)
            )));
        }
        self.positions.insert(path.to_owned(), position);
        self.ordered.push(path.to_owned());
        Ok(position)
    }
}

/// The document at `path`, if a reader would build it again from the paths of its fields.
fn nested<'d>(value: &'d Bson, path: &str) -> Option<&'d Document> {
    let nests = |name: &String| !name.contains('.') && is_path(&format!("{path}.{name}"));
    value.as_document().filter(|inner| !inner.is_empty() && inner.keys().all(nests))
}

enum Sink {
    Plain(Box<dyn Write>),
    Gzip(GzEncoder<Box<dyn Write>>),
    Zstd(zstd::Encoder<'static, Box<dyn Write>>),
}

impl Sink {
    fn out(&mut self) -> &mut dyn Write {
        match self {
            Sink::Plain(out) => out,
            Sink::Gzip(encoder) => encoder,
            Sink::Zstd(encoder) => encoder,
        }
    }
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.out().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out().flush()
    }
}
