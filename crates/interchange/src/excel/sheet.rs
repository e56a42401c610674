//! A pass over the rows of a sheet. Each cell becomes the text that a clean CSV file would have, so that one set of rules gives the types.
//!
//! A formula is never evaluated: its cell has the result that the workbook stores.

use super::style::Style;
use super::workbook::Workbook;
use super::xml::{Tag, Xml, attribute, damaged};
use crate::buffer::RECORD_BYTES_MAX;
use crate::problem::{Error, Problem, Tally};
use crate::source::Source;
use crate::table::{CELLS_MAX, Marking, Row, Rows};

/// The value of a cell's attribute `t`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Storage {
    Number,
    Shared,
    Text,
    Bool,
    /// ISO 8601 without a zone.
    Date,
    /// Such as `#N/A`.
    Error,
}

/// See the module's comment.
pub(crate) struct Sheet<'a> {
    xml: Xml<'a>,
    workbook: &'a Workbook,
    skip_lines: u64,
    verbatim: bool,
    /// The number of the last row.
    line: u64,
    /// The content of the current cell, as it is stored and as text.
    stored: String,
    text: String,
    /// Formulas without a stored result.
    uncomputed: Tally,
}

impl<'a> Sheet<'a> {
    pub(crate) fn open(
        source: &'a mut Source,
        workbook: &'a Workbook,
        skip_lines: u64,
        verbatim: bool,
    ) -> Result<Sheet<'a>, Error> {
        let xml = Xml::new(workbook.sheet.open(source)?);
        let (stored, text) = (String::new(), String::new());
        Ok(Sheet { xml, workbook, skip_lines, verbatim, line: 0, stored, text, uncomputed: Tally::default() })
    }

    pub(crate) fn warning(&self) -> Option<Problem> {
        let text = format!("a formula has no stored result, so its cell is empty: {}", self.uncomputed);
        self.uncomputed.any().then(|| Problem::new(text))
    }

    /// Reads the rest of a `row` element.
    fn row(&mut self, row: &mut Row) -> Result<(), Error> {
        let (mut bytes, mut next_position) = (row.begin(self.line), 0);
        while let Some(tag) = self.xml.next()? {
            let (position, storage, style) = match tag {
                Tag::Close(tag) if tag.local_name().as_ref() == b"row" => break,
                Tag::Open(tag) if tag.local_name().as_ref() == b"c" => {
                    let storage = match &*attribute(&tag, b"t") {
                        "s" => Storage::Shared,
                        "str" | "inlineStr" => Storage::Text,
                        "b" => Storage::Bool,
                        "d" => Storage::Date,
                        "e" => Storage::Error,
                        _ => Storage::Number,
                    };
                    let style = self.workbook.styles.get(attribute(&tag, b"s").parse().unwrap_or(0_usize));
                    (column(&attribute(&tag, b"r")), storage, style.copied().unwrap_or(Style::Number))
                }
                _ => continue,
            };
            let position = position.unwrap_or(next_position);
            self.cell(storage, style)?;
            if position < next_position || bytes.len() > RECORD_BYTES_MAX {
                return Err(damaged(format!("the cells of row {} are out of order, or too long", self.line)));
            }
            next_position = position + 1;
            // A cell that has only a style may be thousands of columns to the right.
            if self.text.is_empty() {
                continue;
            }
            for _ in row.len()..position.min(CELLS_MAX) {
                row.end_cell(&bytes, Marking::Bare);
            }
            bytes.extend_from_slice(self.text.as_bytes());
            let is_text = matches!(storage, Storage::Shared | Storage::Text);
            row.end_cell(&bytes, if is_text { Marking::Text } else { Marking::Bare });
        }
        row.finish(bytes);
        if !self.verbatim {
            row.tidy(false);
        }
        Ok(())
    }

    /// Reads the rest of a `c` element into `text`.
    fn cell(&mut self, storage: Storage, style: Style) -> Result<(), Error> {
        self.stored.clear();
        self.text.clear();
        while let Some(tag) = self.xml.next()? {
            let (is_formula, is_rich) = match tag {
                Tag::Close(tag) if tag.local_name().as_ref() == b"c" => break,
                Tag::Open(tag) => match tag.local_name().as_ref() {
                    name @ (b"f" | b"v" | b"is") => (name == b"f", name == b"is"),
                    _ => continue,
                },
                _ => continue,
            };
            let out = if is_formula { &mut self.text } else { &mut self.stored };
            out.clear();
            self.xml.text(is_rich, out)?;
        }
        if self.stored.is_empty() && !self.text.is_empty() && storage == Storage::Number {
            self.uncomputed.add(&self.text, self.line);
        }
        self.text.clear();
        let stored = self.stored.as_str();
        match storage {
            _ if stored.is_empty() => {}
            Storage::Number => style.write(stored.trim(), self.workbook.is_1904, &mut self.text),
            Storage::Shared => {
                let shared =
                    stored.trim().parse().ok().and_then(|position| self.workbook.shared_string(position));
                self.text.push_str(
                    shared.ok_or_else(|| damaged(format!("a text of row {} is missing", self.line)))?,
                );
            }
            Storage::Bool => {
                self.text.push_str(if matches!(stored, "0" | "false") { "false" } else { "true" })
            }
            Storage::Date if stored.len() == 10 => self.text.extend([stored, "T00:00:00Z"]),
            Storage::Date if stored.contains('T') => self.text.extend([stored.trim_end_matches('Z'), "Z"]),
            Storage::Text | Storage::Error | Storage::Date => self.text.push_str(stored),
        }
        Ok(())
    }
}

impl Rows for Sheet<'_> {
    fn next(&mut self, row: &mut Row) -> Result<bool, Error> {
        while let Some(tag) = self.xml.next()? {
            let Tag::Open(tag) = tag else { continue };
            if tag.local_name().as_ref() == b"row" {
                self.line = attribute(&tag, b"r").parse::<u32>().map_or(self.line + 1, u64::from);
                if self.line > self.skip_lines {
                    return self.row(row).map(|()| true);
                }
            }
        }
        Ok(false)
    }
}

/// The position of the column in a reference such as `AB12`, which has up to three letters.
fn column(reference: &str) -> Option<usize> {
    let letters = reference.bytes().take(3).take_while(u8::is_ascii_uppercase);
    letters.fold(0, |number, letter| number * 26 + usize::from(letter - b'A') + 1).checked_sub(1)
}
