//! Merged cells. A sheet stores the value in the first cell of a range, and lists the ranges after its last row.
//!
//! So the survey collects the ranges, and the second pass repeats each value in the rows below it. That changes no column's type. A value is not
//! repeated to the right, where the columns mean something else.

use std::collections::BTreeMap;

use crate::buffer::RECORD_BYTES_MAX;
use crate::doubt::Doubt;
use crate::options::ReadOptions;
use crate::problem::{Error, Problem, Setting, Tally};
use crate::table::{Heading, Marking, Row};
use crate::warning::{Notice, Warnings};

const RANGES_MAX: usize = 1 << 22;

/// The first column of a range with several rows.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    first_line: u32,
    last_line: u32,
    column: u16,
}

/// The ranges that touch a table.
#[derive(Default)]
pub(super) struct MergedRanges {
    spans: Vec<Span>,
    in_header: Tally,
    down: Tally,
    across: Tally,
}

impl MergedRanges {
    /// Adds a range such as `A2:B3`.
    pub(super) fn add(&mut self, range: &str, heading: &Heading) -> Result<(), Error> {
        let place = |cell: &str| {
            let line: u32 = cell.trim_start_matches(|c: char| !c.is_ascii_digit()).parse().ok()?;
            Some((line, column(cell.trim_start_matches('$'))?))
        };
        let corners = range.split_once(':').and_then(|(first, last)| place(first).zip(place(last)));
        let Some(((first_line, column), (last_line, last_column))) = corners else { return Ok(()) };
        let line = u64::from(first_line);
        if line < heading.line + u64::from(heading.has_header) {
            if u64::from(last_line) >= heading.line {
                self.in_header.add(range, line);
            }
            return Ok(());
        }
        if last_column > column {
            self.across.add(range, line);
        }
        if last_line > first_line {
            if self.spans.len() == RANGES_MAX {
                return Err(Error::content(format!("the sheet has more than {RANGES_MAX} merged cells")));
            }
            self.down.add(range, line);
            self.spans.push(Span { first_line, last_line, column });
        }
        Ok(())
    }

    /// The spans in the order of their first rows.
    pub(super) fn conclude(
        mut self,
        heading: &Heading,
        options: &ReadOptions,
        warnings: &mut Warnings,
    ) -> Result<Vec<Span>, Doubt> {
        if self.in_header.any() && options.skip_lines.is_none() && options.columns.is_empty() {
            let (line, ranges) = (heading.line, &self.in_header);
            return Err(Doubt::new(
                format!("the header has merged cells, so it may have two rows: {ranges}"),
                options,
            )
            .or(format!("the table begins in line {line}"), |it| it.skip_lines = Some(line - 1))
            .or(format!("the table begins below line {line}"), |it| it.skip_lines = Some(line)));
        }
        let text = |ranges| format!("the value of merged cells is repeated in each of their rows: {ranges}");
        warnings.advise(self.down.cases().map(|ranges| Problem::new(text(ranges)).see(Setting::MergedCells)));
        warnings.notice(Notice::MergedColumns, self.across.cases());
        self.spans.sort_unstable();
        Ok(self.spans)
    }
}

struct MergedValue {
    text: String,
    marking: Marking,
    last_line: u64,
}

/// Repeats the values of spans during one pass.
#[derive(Default)]
pub(super) struct Repeater<'s> {
    ahead: &'s [Span],
    /// By column. Each is in the last row too, so the limit of a row bounds them.
    open: BTreeMap<usize, MergedValue>,
    spare: Row,
}

impl<'s> Repeater<'s> {
    pub(super) fn new(spans: &'s [Span]) -> Repeater<'s> {
        Repeater { ahead: spans, ..Repeater::default() }
    }

    /// A blank row stays blank: it is the lower part of a row whose cells are all merged.
    pub(super) fn fill(&mut self, row: &mut Row) -> Result<(), Error> {
        if row.is_blank() || row.fault.is_some() {
            return Ok(());
        }
        self.open.retain(|column, value| value.last_line >= row.line && row.cell(*column).text.is_empty());
        if let Some((last, _)) = self.open.last_key_value() {
            let mut bytes = self.spare.begin(row.line);
            for column in 0..row.len().max(last + 1) {
                let (own, merged) = (row.cell(column), self.open.get(&column));
                bytes.extend_from_slice(merged.map_or(own.text, |value| &value.text).as_bytes());
                self.spare.end_cell(&bytes, merged.map_or(own.marking, |value| value.marking));
            }
            if bytes.len() > RECORD_BYTES_MAX {
                return Err(Error::content(format!(
                    "row {} is longer than {RECORD_BYTES_MAX} bytes",
                    row.line
                )));
            }
            self.spare.finish(bytes);
            std::mem::swap(row, &mut self.spare);
        }
        while let [span, rest @ ..] = self.ahead
            && u64::from(span.first_line) <= row.line
        {
            let cell = row.cell(span.column.into());
            if u64::from(span.first_line) == row.line && !cell.text.is_empty() {
                self.open.entry(span.column.into()).or_insert_with(|| MergedValue {
                    text: cell.text.to_owned(),
                    marking: cell.marking,
                    last_line: span.last_line.into(),
                });
            }
            self.ahead = rest;
        }
        Ok(())
    }
}

/// The position of the column in a reference such as `AB12`, which has up to three letters.
pub(super) fn column(reference: &str) -> Option<u16> {
    let letters = reference.bytes().take(3).take_while(u8::is_ascii_alphabetic);
    let digits = letters.map(|letter| u16::from(letter.to_ascii_uppercase() - b'A') + 1);
    digits.fold(0, |number, digit| number * 26 + digit).checked_sub(1)
}
