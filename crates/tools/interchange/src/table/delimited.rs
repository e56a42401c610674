//! Splits delimited text into rows: RFC 4180, and what files have in practice.
//!
//! Lines end with LF, CRLF or CR, and spaces may surround a quoted cell. A general CSV parser hides what is needed here: whether a
//! cell had quotes, whether they were well-formed, and whether the input ended between them.

use super::row::{COMMENT_MARKS, Marking, Row, Rows};
use crate::buffer::{Buffer, RECORD_BYTES_MAX, count_lines, next_line};
use crate::doubt::Doubt;
use crate::options::{Quotes, ReadOptions, Spacing};
use crate::problem::{Error, Problem, Setting, Tally};
use crate::warning::Warnings;

/// Opens and closes a block of code in Markdown.
pub(super) const FENCE: &str = "```";

/// The syntax of one file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Dialect {
    pub(crate) delimiter: u8,
    /// Set if the columns are aligned. The delimiter is then a space.
    pub(super) spacing: Option<Spacing>,
    pub(crate) quotes: Quotes,
    /// The number of lines before the first row.
    pub(crate) skip_lines: u64,
    /// Whether the table is in a Markdown fence.
    pub(super) is_fenced: bool,
    /// The line from which comments are skipped. That happens before they are split, so their quotes mean nothing.
    pub(super) skips_comments_from: u64,
    pub(super) verbatim: bool,
}

/// What a pass has seen of quotes.
#[derive(Debug, Default)]
pub(crate) struct QuoteUse {
    /// Quotes that are not closed, or that are closed in the middle of a cell.
    stray: Tally,
    /// Whether the first of these follows a backslash.
    is_escaped: bool,
    /// Whether a cell proves that the writer knew about quotes.
    is_deliberate: bool,
    /// Rows whose lines each look like a row, so that two unrelated quotes may have joined them.
    joined: Tally,
    /// Whether another row has a quoted cell. Its writer would have doubled a quote that is only a character.
    has_quoted_cells: bool,
}

impl QuoteUse {
    /// The convention that explains the stray quotes. Most writers of TSV never quote.
    pub(crate) fn better(&self, dialect: Dialect) -> Option<Quotes> {
        match (self.stray.any(), dialect.quotes) {
            (true, Quotes::Doubled) if self.is_escaped => Some(Quotes::Backslash),
            (true, Quotes::Doubled) if dialect.delimiter == b'\t' && !self.is_deliberate => {
                Some(Quotes::Plain)
            }
            _ => None,
        }
    }

    pub(super) fn strays(&self) -> u64 {
        self.stray.count
    }

    pub(crate) fn conclude(&self, options: &ReadOptions, warnings: &mut Warnings) -> Result<(), Doubt> {
        if self.joined.any() && !self.has_quoted_cells && options.quotes.is_none() {
            let text = format!(
                "two quotes, which may be ditto or inch marks, join lines that look like rows: {}",
                self.joined
            );
            return Err(Doubt::new(text, options)
                .or("quotes enclose a cell of several lines", |it| it.quotes = Some(Quotes::Doubled))
                .or("quotes are ordinary characters", |it| it.quotes = Some(Quotes::Plain)));
        }
        let text = |cells| format!("a quote does not enclose its cell: {cells}");
        warnings.advise(self.stray.cases().map(|cells| Problem::new(text(cells)).see(Setting::Quotes)));
        Ok(())
    }
}

/// A pass over delimited text.
pub(crate) struct Delimited<'a> {
    text: Buffer<'a>,
    dialect: Dialect,
    /// The line at the start of the window.
    line: u64,
    pub(crate) quote_use: QuoteUse,
}

impl<'a> Delimited<'a> {
    pub(crate) fn new(text: Buffer<'a>, dialect: Dialect) -> Delimited<'a> {
        Delimited { text, dialect, line: 1, quote_use: QuoteUse::default() }
    }

    fn grow(&mut self) -> Result<(), Error> {
        if self.text.window().len() <= RECORD_BYTES_MAX {
            return Ok(self.text.grow()?);
        }
        self.quote_use.stray.add("\"", self.line);
        let text = format!(
            "the row in line {} is longer than {RECORD_BYTES_MAX} bytes; perhaps a quote is never closed",
            self.line
        );
        Err(Problem::new(text).see(Setting::Quotes).into())
    }
}

impl Rows for Delimited<'_> {
    fn next(&mut self, row: &mut Row) -> Result<bool, Error> {
        while !self.text.peek(1)?.is_empty() {
            let (window, complete) = (self.text.window(), self.text.has_ended());
            let is_fence = self.dialect.is_fenced && window.starts_with(FENCE.as_bytes());
            let is_comment = self.line >= self.dialect.skips_comments_from
                && COMMENT_MARKS.iter().any(|mark| window.starts_with(mark.as_bytes()));
            if self.line <= self.dialect.skip_lines || is_fence || is_comment {
                match next_line(window, 0, complete).or(complete.then_some(window.len())) {
                    Some(length) => {
                        self.text.consume(length);
                        self.line += 1;
                    }
                    None => self.grow()?,
                }
                continue;
            }
            let quotes = if is_comment_with_open_quote(window) { Quotes::Plain } else { self.dialect.quotes };
            let bytes = row.begin(self.line);
            let mut split = Split {
                window,
                complete,
                dialect: Dialect { quotes, ..self.dialect },
                bytes,
                row,
                oddities: Vec::new(),
            };
            let length = if self.dialect.spacing.is_some() { split.aligned_row() } else { split.row() };
            let Split { bytes, oddities, .. } = split;
            let Some(length) = length else {
                self.grow()?;
                continue;
            };
            for (oddity, start) in oddities {
                let cell = window.get(start..length.min(start + 256)).unwrap_or_default();
                self.quote_use.note(oddity, cell, row.line);
            }
            row.finish(bytes);
            if let Some(lines) = window.get(..length)
                && joins_rows(row, lines, self.dialect.delimiter)
            {
                self.quote_use.note(Oddity::Joined, lines.get(..256).unwrap_or(lines), row.line);
            } else if !self.quote_use.has_quoted_cells && row.fault.is_none() {
                // Two ditto marks side by side enclose one delimiter.
                self.quote_use.has_quoted_cells =
                    row.cells().any(|cell| cell.marking.has_quotes() && cell.text.len() > 1);
            }
            if !self.dialect.verbatim {
                row.tidy(Some(self.dialect.delimiter));
            }
            self.text.consume(length);
            self.line = row.next_line;
            row.is_aligned = self.dialect.spacing.is_some();
            if !(row.is_aligned && is_ruler(row)) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Whether `text` begins with a line such as `# see "Notes on`, whose quote must not join it with the rows below.
fn is_comment_with_open_quote(text: &[u8]) -> bool {
    let Some(rest) = text.strip_prefix(b"# ") else { return false };
    let line = next_line(rest, 0, true).and_then(|end| rest.get(..end)).unwrap_or(rest);
    let mut parts = line.split(|byte| *byte == b'"');
    parts.next().is_some_and(|before| matches!(before, [] | [.., b' '])) && parts.count() % 2 == 1
}

/// Whether `row` is a line such as `-----  ---`, which programs draw below a header.
fn is_ruler(row: &Row) -> bool {
    row.fault.is_none()
        && row
            .cells()
            .all(|cell| cell.marking == Marking::Bare && cell.text.bytes().all(|byte| b"-= ".contains(&byte)))
        && row.cells().any(|cell| cell.text.contains("---") || cell.text.contains("==="))
}

/// Whether the `lines` of a row may be rows of their own: if a cell begins and ends with a quote that stands alone between delimiters, if
/// each line has as many cells as the row, or if a cell has both line ends and the tabs that delimit cells.
fn joins_rows(row: &Row, lines: &[u8], delimiter: u8) -> bool {
    if row.next_line == row.line + 1 || row.fault.is_some() {
        return false;
    }
    let (mark, ends) = (char::from(delimiter), ['\n', '\r']);
    let Some(text) = row.cells().map(|cell| cell.text.trim_matches(' ')).find(|text| text.contains(ends))
    else {
        return false;
    };
    if delimiter == b'\t' {
        return text.contains('\t') && !text.contains('"');
    }
    let stand_alone = text.starts_with([mark, '\n', '\r']) && text.ends_with([mark, '\n', '\r']);
    if row.len() == 1 || (stand_alone && (text.starts_with(mark) || text.ends_with(mark))) {
        return stand_alone;
    }
    let mut lines = lines.split(|byte| matches!(byte, b'\n' | b'\r')).filter(|line| !line.is_empty());
    // A doubled quote shows that the writer knew the rules.
    !text.contains('"') && lines.all(|line| memchr::memchr_iter(delimiter, line).count() + 1 == row.len())
}

/// Something about a quoted cell that [`QuoteUse`] counts, once its row is complete.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Oddity {
    Stray,
    Escaped,
    Deliberate,
    Joined,
}

impl QuoteUse {
    fn note(&mut self, oddity: Oddity, cell: &[u8], line: u64) {
        let text = || String::from_utf8_lossy(cell.trim_ascii_end());
        match oddity {
            Oddity::Deliberate => self.is_deliberate |= !self.stray.any(),
            Oddity::Joined => self.joined.add(&text(), line),
            Oddity::Stray | Oddity::Escaped => {
                self.is_escaped |= oddity == Oddity::Escaped && !self.stray.any();
                self.stray.add(&text(), line);
            }
        }
    }
}

/// An attempt to split the row at the start of a window. Its methods return `None` if the window ends too early.
struct Split<'s> {
    window: &'s [u8],
    complete: bool,
    dialect: Dialect,
    /// The content of the cells.
    bytes: Vec<u8>,
    row: &'s mut Row,
    /// With the start of each one's cell. Only tabs and malformed quotes add to it.
    oddities: Vec<(Oddity, usize)>,
}

impl Split<'_> {
    /// Returns the length of the row.
    fn row(&mut self) -> Option<usize> {
        let mut at = 0;
        loop {
            let start = self.skip_spaces(at);
            let end = match self.window.get(start) {
                Some(b'"') if self.dialect.quotes != Quotes::Plain => self.quoted(start)?,
                _ => self.bare(at, at)?,
            };
            match self.window.get(end) {
                Some(byte) if *byte == self.dialect.delimiter => at = end + 1,
                Some(_) => return next_line(self.window, end, self.complete),
                None => {
                    self.row.is_unterminated = true;
                    return self.complete.then_some(end);
                }
            }
        }
    }

    /// Returns the length of a row of aligned columns.
    fn aligned_row(&mut self) -> Option<usize> {
        let mut at = 0;
        loop {
            at = match self.window.get(at) {
                Some(b' ' | b'\t') => at + 1,
                Some(b'\n' | b'\r') => return next_line(self.window, at, self.complete),
                Some(b'"') if self.dialect.quotes != Quotes::Plain => self.quoted(at)?,
                Some(_) => self.bare(at, at)?,
                None => {
                    self.row.is_unterminated = true;
                    return self.complete.then_some(at);
                }
            };
        }
    }

    /// Whether `byte` may follow a cell.
    fn is_boundary(&self, byte: u8) -> bool {
        matches!(byte, b'\n' | b'\r')
            || byte == self.dialect.delimiter
            || (byte == b'\t' && self.dialect.spacing.is_some())
    }

    fn skip_spaces(&self, from: usize) -> usize {
        let rest = self.window.get(from..).unwrap_or_default();
        from + rest.iter().take_while(|byte| **byte == b' ' && self.dialect.delimiter != b' ').count()
    }

    /// Adds the text from `start` to the first delimiter or line end after `from`, and returns its end.
    fn bare(&mut self, start: usize, from: usize) -> Option<usize> {
        let rest = self.window.get(from..)?;
        let is_boundary = |at: usize| rest.get(at).is_some_and(|byte| self.is_boundary(*byte));
        let found = match self.dialect.spacing {
            None => memchr::memchr3(self.dialect.delimiter, b'\n', b'\r', rest),
            Some(Spacing::Any) => (0..rest.len()).find(|at| is_boundary(*at)),
            Some(Spacing::Wide) => {
                (0..rest.len()).find(|at| is_boundary(at + usize::from(rest.get(*at) == Some(&b' '))))
            }
        };
        let end = found.map(|length| from + length).or(self.complete.then_some(self.window.len()))?;
        self.bytes.extend_from_slice(self.window.get(start..end)?);
        self.row.end_cell(&self.bytes, Marking::Bare);
        Some(end)
    }

    /// Adds the cell whose opening quote is at `start`, and returns its end.
    fn quoted(&mut self, start: usize) -> Option<usize> {
        let escape = if self.dialect.quotes == Quotes::Backslash { b'\\' } else { b'"' };
        let (content_start, line, mut at) = (self.bytes.len(), self.row.line, start + 1);
        loop {
            let rest = self.window.get(at..)?;
            let Some(length) = memchr::memchr2(b'"', escape, rest) else {
                self.oddity(Oddity::Stray, start);
                self.fail(format!("a quote is never closed (line {line})"));
                return self.complete.then_some(self.window.len());
            };
            let (plain, special) = rest.split_at(length);
            self.bytes.extend_from_slice(plain);
            at += length + 1;
            match special {
                [_] if !self.complete => return None,
                [b'"', byte @ b'"', ..] | [b'\\', byte @ (b'"' | b'\\'), ..] => {
                    self.bytes.push(*byte);
                    at += 1;
                }
                [b'\\', ..] => self.bytes.push(b'\\'),
                _ => break,
            }
        }
        let (end, delimiter) = (self.skip_spaces(at), self.dialect.delimiter);
        let content = self.bytes.get(content_start..)?;
        let lines = count_lines(content);
        self.row.next_line += lines;
        if self.window.get(end).is_some_and(|byte| !self.is_boundary(*byte)) {
            self.oddity(if content.ends_with(b"\\") { Oddity::Escaped } else { Oddity::Stray }, start);
            if lines > 0 {
                self.fail(format!("a quote of line {line} is closed inside a cell of line {}", line + lines));
            }
            // As in `"Heroes" live`: the quotes are a part of the text.
            self.bytes.truncate(content_start);
            return self.bare(start, end);
        }
        // Writers quote a comma whatever the delimiter is.
        let is_needed = lines > 0 || memchr::memchr3(delimiter, b',', b'"', content).is_some();
        if delimiter == b'\t'
            && !(lines > 0 && content.contains(&b'\t'))
            && (lines > 0 || content.contains(&b'"') || line == self.dialect.skip_lines + 1)
        {
            self.oddity(Oddity::Deliberate, start);
        }
        self.row.end_cell(&self.bytes, if is_needed { Marking::Quoted } else { Marking::QuotedNeedlessly });
        Some(end)
    }

    fn oddity(&mut self, oddity: Oddity, start: usize) {
        if self.oddities.iter().all(|(known, _)| *known != oddity) {
            self.oddities.push((oddity, start));
        }
    }

    fn fail(&mut self, text: String) {
        self.row.fault.get_or_insert(Problem::new(text).see(Setting::Quotes));
    }
}
