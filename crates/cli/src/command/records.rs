//! Reads the records of a stream: JSON lines, JSON arrays or CSV. Holds one record in memory, or the first rows of CSV.
//!
//! `load` uses it. An invalid record is passed on with the reason, and reading continues after it.

use std::collections::BTreeSet;
use std::io::{BufRead, Read};

use bson::{Bson, Document, RawDocumentBuf};

use super::column_types::{self, ColumnType};
use super::load::{Format, LoadOptions};
use crate::failure::Failure;
use crate::literal;

/// Longest record, in bytes: the largest message of the wire protocol.
const RECORD_BYTES_MAX: usize = base::limits::MESSAGE_BYTES_MAX;
/// Size of the first rows of CSV, which determine the types of the columns.
const SAMPLE_BYTES: u64 = 4 * 1024 * 1024;

/// One record of the input.
pub(super) struct Record {
    /// Its line (JSON lines) or its position (JSON arrays, CSV), starting at 1.
    pub(super) number: u64,
    /// The document, or why the record is invalid.
    pub(super) document: Result<RawDocumentBuf, String>,
    /// Number of bytes of the input that were read so far.
    pub(super) bytes_read: u64,
}

/// Reads records until the end, or until `take` returns false.
pub(super) fn read(
    input: Box<dyn BufRead + Send>,
    options: &LoadOptions,
    take: &mut dyn FnMut(Record) -> bool,
) -> Result<(), Failure> {
    match options.format {
        Format::Jsonl => read_lines(input, take),
        Format::Json => read_values(input, take),
        Format::Csv => read_csv(input, options, take),
    }
}

fn read_lines(
    mut input: Box<dyn BufRead + Send>,
    take: &mut dyn FnMut(Record) -> bool,
) -> Result<(), Failure> {
    let mut line = Vec::new();
    let mut bytes_read = 0;
    for number in 1.. {
        line.clear();
        let limit = RECORD_BYTES_MAX as u64 + 1;
        let length = (&mut input).take(limit).read_until(b'\n', &mut line)?;
        if length == 0 {
            return Ok(());
        }
        if length > RECORD_BYTES_MAX {
            return Err(Failure::refused(format!("line {number} is longer than {RECORD_BYTES_MAX} bytes")));
        }
        bytes_read += length as u64;
        if line.iter().all(u8::is_ascii_whitespace) {
            continue;
        }
        if !take(Record { number, document: parse(&line), bytes_read }) {
            return Ok(());
        }
    }
    Ok(())
}

/// Reads `[{..}, {..}]` or `{..} {..}`.
fn read_values(input: Box<dyn BufRead + Send>, take: &mut dyn FnMut(Record) -> bool) -> Result<(), Failure> {
    let mut splitter = Splitter { input, bytes_read: 0, in_array: false, ended: false };
    for number in 1.. {
        let Some(text) = splitter.next()? else {
            if let Some(reason) = splitter.bad_end()? {
                let bytes_read = splitter.bytes_read;
                take(Record { number, document: Err(reason.to_owned()), bytes_read });
            }
            return Ok(());
        };
        if !take(Record { number, document: parse(&text), bytes_read: splitter.bytes_read }) {
            return Ok(());
        }
    }
    Ok(())
}

/// Splits a stream of JSON into its top-level documents, by counting brackets outside of strings.
struct Splitter {
    input: Box<dyn BufRead + Send>,
    bytes_read: u64,
    in_array: bool,
    ended: bool,
}

impl Splitter {
    /// The bytes of the next document.
    fn next(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let Some(first) = self.first_byte()? else {
            return Ok(None);
        };
        let mut text = vec![first];
        let mut depth = usize::from(first == b'{');
        let mut quote = None;
        let mut escaped = false;
        while depth > 0 || first != b'{' {
            let Some(byte) = self.byte()? else {
                break;
            };
            // A value that is not a document ends at the next separator. The parser then reports it.
            if first != b'{' && quote.is_none() && matches!(byte, b',' | b'\n' | b']') {
                self.ended = byte == b']';
                break;
            }
            text.push(byte);
            match (quote, byte) {
                _ if escaped => escaped = false,
                (Some(_), b'\\') => escaped = true,
                (Some(open), byte) if open == byte => quote = None,
                (Some(_), _) => {}
                (None, b'"' | b'\'') => quote = Some(byte),
                (None, b'{' | b'[') => depth += 1,
                (None, b'}' | b']') => depth = depth.saturating_sub(1),
                _ => {}
            }
            if text.len() > RECORD_BYTES_MAX {
                return Err(Failure::refused(format!("a document is longer than {RECORD_BYTES_MAX} bytes")));
            }
        }
        Ok(Some(text))
    }

    /// The first byte of the next value, after separators and the array's opening bracket.
    fn first_byte(&mut self) -> Result<Option<u8>, Failure> {
        while !self.ended {
            match self.byte()? {
                None => return Ok(None),
                Some(b' ' | b'\t' | b'\r' | b'\n' | b',' | 0xEF | 0xBB | 0xBF) => {}
                Some(b'[') if !self.in_array => self.in_array = true,
                Some(b']') if self.in_array => self.ended = true,
                Some(byte) => return Ok(Some(byte)),
            }
        }
        Ok(None)
    }

    /// The error at the end of the input, after the last document, if there is one.
    fn bad_end(&mut self) -> Result<Option<&'static str>, Failure> {
        if self.in_array && !self.ended {
            return Ok(Some("the array is not closed: the input is truncated"));
        }
        while let Some(byte) = self.byte()? {
            if !byte.is_ascii_whitespace() {
                return Ok(Some("there is more input after the end of the array"));
            }
        }
        Ok(None)
    }

    fn byte(&mut self) -> Result<Option<u8>, Failure> {
        let byte = self.input.fill_buf()?.first().copied();
        if byte.is_some() {
            self.input.consume(1);
            self.bytes_read += 1;
        }
        Ok(byte)
    }
}

fn parse(bytes: &[u8]) -> Result<RawDocumentBuf, String> {
    let text = std::str::from_utf8(bytes)
        .map_err(|error| format!("byte {} is not UTF-8", error.valid_up_to() + 1))?
        .trim();
    let document = literal::parse_document(text).map_err(|error| error.render(text))?;
    to_raw(&document)
}

fn to_raw(document: &Document) -> Result<RawDocumentBuf, String> {
    RawDocumentBuf::try_from(document).map_err(|error| error.to_string())
}

fn read_csv(
    input: Box<dyn BufRead + Send>,
    options: &LoadOptions,
    take: &mut dyn FnMut(Record) -> bool,
) -> Result<(), Failure> {
    let has_header = options.columns.is_empty();
    let mut reader = csv::ReaderBuilder::new()
        .has_headers(has_header)
        .flexible(true)
        .delimiter(options.delimiter)
        .from_reader(QuoteTracker::new(input, options.delimiter));
    let columns = if has_header {
        reader.headers().map_err(|error| Failure::refused(format!("the header: {error}")))?.clone()
    } else {
        csv::StringRecord::from(options.columns.clone())
    };
    check_columns(&columns)?;
    let mut sample = Vec::new();
    while reader.position().byte() < SAMPLE_BYTES
        && let Some(row) = read_row(&mut reader)?
    {
        sample.push(row);
    }
    let valid: Vec<_> = sample.iter().filter_map(|row| row.cells.as_ref().ok()).collect();
    let types = column_types::choose(&columns, &valid, options)?;
    let later = std::iter::from_fn(|| read_row(&mut reader).transpose());
    for (number, row) in (1..).zip(sample.into_iter().map(Ok).chain(later)) {
        let Row { cells, bytes_read } = row?;
        let document = cells.and_then(|cells| csv_document(&columns, &cells, &types));
        if !take(Record { number, document, bytes_read }) {
            break;
        }
    }
    Ok(())
}

/// A row of CSV, or why it is invalid.
struct Row {
    cells: Result<csv::StringRecord, String>,
    bytes_read: u64,
}

fn read_row(reader: &mut csv::Reader<QuoteTracker>) -> Result<Option<Row>, Failure> {
    let mut cells = csv::StringRecord::new();
    let cells = match reader.read_record(&mut cells) {
        Ok(false) => return Ok(None),
        Ok(true) if reader.get_ref().ended_in_quotes() => Err("a quote is never closed".to_owned()),
        Ok(true) => Ok(cells),
        Err(error) if error.is_io_error() => return Err(Failure::refused(error)),
        Err(error) => Err(error.to_string()),
    };
    Ok(Some(Row { cells, bytes_read: reader.position().byte() }))
}

/// Two columns with the same name would lose one of the values.
fn check_columns(columns: &csv::StringRecord) -> Result<(), Failure> {
    let mut seen = BTreeSet::new();
    match columns.iter().find(|column| !seen.insert(*column)) {
        Some(twice) => Err(Failure::refused(format!("the column {twice:?} occurs twice"))),
        None => Ok(()),
    }
}

/// The input of the CSV reader. It tracks quotes, because that reader accepts a quoted cell that the end of the input
/// truncates.
struct QuoteTracker {
    input: Box<dyn BufRead + Send>,
    delimiter: u8,
    cell: Cell,
    ended: bool,
}

/// The position in a cell.
enum Cell {
    Start,
    Plain,
    Quoted,
    /// After a quote in a quoted cell, which ends the cell or is the first half of a doubled quote.
    Closed,
}

impl QuoteTracker {
    fn new(input: Box<dyn BufRead + Send>, delimiter: u8) -> QuoteTracker {
        QuoteTracker { input, delimiter, cell: Cell::Start, ended: false }
    }

    /// Whether the input ended in a quoted cell.
    fn ended_in_quotes(&self) -> bool {
        self.ended && matches!(self.cell, Cell::Quoted)
    }
}

impl Read for QuoteTracker {
    fn read(&mut self, buffer: &mut [u8]) -> std::io::Result<usize> {
        let length = self.input.read(buffer)?;
        self.ended = length == 0;
        for byte in buffer.iter().take(length) {
            self.cell = match (&self.cell, byte) {
                (Cell::Start | Cell::Closed, b'"') => Cell::Quoted,
                (Cell::Quoted, b'"') => Cell::Closed,
                (Cell::Quoted, _) => Cell::Quoted,
                (_, b'\n' | b'\r') => Cell::Start,
                _ if *byte == self.delimiter => Cell::Start,
                _ => Cell::Plain,
            };
        }
        Ok(length)
    }
}

/// Converts a row to a document. Empty cells are omitted, and dotted columns become nested documents.
fn csv_document(
    columns: &csv::StringRecord,
    row: &csv::StringRecord,
    types: &[ColumnType],
) -> Result<RawDocumentBuf, String> {
    if row.len() > columns.len() {
        return Err(format!("{} cells, but there are only {} columns", row.len(), columns.len()));
    }
    let mut document = Document::new();
    for ((column, kind), cell) in
        columns.iter().zip(types).zip(row.iter()).filter(|(_, cell)| !cell.is_empty())
    {
        let value = kind
            .convert(cell)
            .ok_or_else(|| format!("{cell:?} does not have the type of column {column:?}"))?;
        set_path(&mut document, column.trim_start_matches('\u{feff}'), value)?;
    }
    to_raw(&document)
}

fn set_path(document: &mut Document, path: &str, value: Bson) -> Result<(), String> {
    let Some((parent, rest)) = path.split_once('.') else {
        document.insert(path, value);
        return Ok(());
    };
    match document.entry(parent.to_owned()).or_insert_with(|| Document::new().into()) {
        Bson::Document(inner) => set_path(inner, rest, value),
        _ => Err(format!("column {path:?}: {parent:?} is already a value")),
    }
}
