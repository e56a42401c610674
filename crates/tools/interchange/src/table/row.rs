//! One row of a table. All rows of a pass share its buffers, so a cell costs no allocation.

use std::ops::Range;

use crate::encoding::invalid_text;
use crate::formula;
use crate::options::DecimalMark;
use crate::problem::{Error, Problem};

/// Most cells in a row.
pub(crate) const CELLS_MAX: usize = 100_000;
/// What a comment begins with.
pub(super) const COMMENT_MARKS: [&str; 2] = ["#", "//"];

/// What the file says about a cell beside its text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Marking {
    /// Nothing.
    Bare,
    /// It has quotes, which its content explains.
    Quoted,
    /// It has quotes that its content does not need. Some writers mark text in this way, and others quote everything.
    QuotedNeedlessly,
    /// It is text: by its type in a workbook, by the apostrophe before a formula, or as in `="01234"`.
    Text,
    /// It is a number in a workbook, and so has a decimal point in every country.
    Number,
}

impl Marking {
    pub(super) fn has_quotes(self) -> bool {
        matches!(self, Marking::Quoted | Marking::QuotedNeedlessly)
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Cell<'r> {
    pub(crate) text: &'r str,
    pub(crate) marking: Marking,
}

impl Cell<'_> {
    /// Its decimal mark, in a column whose texts have `written`.
    pub(super) fn mark(self, written: DecimalMark) -> DecimalMark {
        if self.marking == Marking::Number { DecimalMark::Point } else { written }
    }

    /// Whether it is the null of PostgreSQL's and MySQL's text files.
    pub(super) fn is_null(self) -> bool {
        self.marking == Marking::Bare && self.text == "\\N"
    }
}

/// A pass over the rows of a table.
pub(crate) trait Rows {
    /// Fills `row` with the next one, or returns false at the end.
    fn next(&mut self, row: &mut Row) -> Result<bool, Error>;
}

/// The cells of the current row, as ranges of one text.
#[derive(Clone, Debug, Default)]
pub(crate) struct Row {
    text: String,
    cells: Vec<(Range<usize>, Marking)>,
    /// Its first line, starting at 1.
    pub(crate) line: u64,
    /// The line after its last one.
    pub(crate) next_line: u64,
    /// Whether the input ends in it, without a line end.
    pub(crate) is_unterminated: bool,
    /// Whether a workbook does not show it.
    pub(crate) is_hidden: bool,
    /// Whether runs of spaces separate its cells. An empty cell then leaves no trace.
    pub(super) is_aligned: bool,
    /// Why it is invalid.
    pub(crate) fault: Option<Problem>,
}

impl Row {
    pub(crate) fn cell(&self, position: usize) -> Cell<'_> {
        match self.cells.get(position) {
            Some((range, marking)) => {
                Cell { text: self.text.get(range.clone()).unwrap_or_default(), marking: *marking }
            }
            None => Cell { text: "", marking: Marking::Bare },
        }
    }

    pub(crate) fn cells(&self) -> impl Iterator<Item = Cell<'_>> {
        (0..self.len()).map(|position| self.cell(position))
    }

    pub(crate) fn len(&self) -> usize {
        self.cells.len()
    }

    /// The number of cells up to the last one that is not empty.
    pub(crate) fn width(&self) -> usize {
        self.cells.iter().rposition(|(range, _)| !range.is_empty()).map_or(0, |last| last + 1)
    }

    /// The number of cells that are not empty.
    pub(crate) fn filled(&self) -> usize {
        self.cells.iter().filter(|(range, _)| !range.is_empty()).count()
    }

    /// The first cell that is not empty.
    pub(super) fn label(&self) -> &str {
        self.cells().map(|cell| cell.text).find(|text| !text.is_empty()).unwrap_or_default()
    }

    /// Whether it begins like a comment.
    pub(super) fn is_comment(&self) -> bool {
        let first = self.cell(0);
        !first.marking.has_quotes() && COMMENT_MARKS.iter().any(|mark| first.text.starts_with(mark))
    }

    /// Whether it begins like a comment and unlike a value: as `# text`, `##text` or `#----` do, and `#fff` and `# 12` do not.
    pub(super) fn is_plain_comment(&self) -> bool {
        let text = self.cell(0).text;
        self.is_comment()
            && match text.trim_start_matches(['#', '/']) {
                "" => self.is_aligned || self.len() == 1,
                rest if rest.trim().bytes().all(|byte| byte.is_ascii_digit()) => false,
                rest => rest.starts_with([' ', '\t', '-', '=', '*']) || text.starts_with("##"),
            }
    }

    /// Whether its first cell is a value such as `#12` or `#ff0000`.
    pub(super) fn begins_with_code(&self) -> bool {
        let digits = self.cell(0).text.strip_prefix('#');
        digits.is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
    }

    /// Whether it has the `cells` of a header. The second of two joined files may begin with a byte order mark.
    pub(super) fn repeats<'c>(&self, cells: impl Iterator<Item = &'c str>) -> bool {
        self.cells().map(|cell| cell.text.trim_start_matches('\u{feff}')).eq(cells)
    }

    /// Whether it is unknown to which of the `columns` its cells belong.
    pub(super) fn is_misaligned(&self, columns: usize) -> bool {
        self.is_aligned && self.len() < columns
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.text.len() + size_of_val(self.cells.as_slice())
    }

    pub(crate) fn is_blank(&self) -> bool {
        self.fault.is_none() && self.width() == 0
    }

    /// Empties the row, and lends its buffer. The caller appends each cell's bytes, calls [`Row::end_cell`], and returns the buffer
    /// to [`Row::finish`].
    pub(crate) fn begin(&mut self, line: u64) -> Vec<u8> {
        (self.line, self.next_line, self.is_unterminated, self.fault) = (line, line + 1, false, None);
        self.cells.clear();
        self.text.clear();
        std::mem::take(&mut self.text).into_bytes()
    }

    pub(crate) fn end_cell(&mut self, bytes: &[u8], marking: Marking) {
        if self.cells.len() < CELLS_MAX {
            let start = self.cells.last().map_or(0, |(range, _)| range.end);
            self.cells.push((start..bytes.len(), marking));
        } else if self.fault.is_none() {
            self.fault = Some(Problem::new(format!("line {} has more than {CELLS_MAX} cells", self.line)));
        }
    }

    pub(crate) fn finish(&mut self, bytes: Vec<u8>) {
        match String::from_utf8(bytes) {
            Ok(text) if self.cells.iter().all(|(range, _)| text.is_char_boundary(range.end)) => {
                self.text = text
            }
            _ => self.fault = self.fault.take().or_else(|| Some(invalid_text(self.line))),
        }
    }

    /// Removes the spaces around cells without quotes. With the `delimiter` of a text file, also what keeps a spreadsheet from running a cell.
    pub(crate) fn tidy(&mut self, delimiter: Option<u8>) {
        let unguards = delimiter.is_some();
        for (range, marking) in &mut self.cells {
            if let Some(delimiter) = delimiter.filter(|_| marking.has_quotes())
                && let Some(plain) =
                    self.text.get(range.clone()).and_then(|it| formula::unguarded_parts(it, delimiter))
            {
                *range = self.text.len()..self.text.len() + plain.len();
                self.text.push_str(&plain);
            }
            let mut text = self.text.get(range.clone()).unwrap_or_default();
            let is_plain = |byte: Option<&u8>| byte.is_none_or(u8::is_ascii_graphic);
            let is_trimmed = is_plain(text.as_bytes().first()) && is_plain(text.as_bytes().last());
            if !is_trimmed && !marking.has_quotes() {
                range.start += text.len() - text.trim_start().len();
                text = text.trim();
                range.end = range.start + text.len();
            }
            let may_be_guarded = unguards && (marking.has_quotes() || !formula::ends_with_guard(text));
            if may_be_guarded && let Some(rest) = formula::unguarded(text) {
                (range.start, *marking) = (range.end - rest.len(), Marking::Text);
            } else if unguards && let Some(inner) = formula::constant(text) {
                (*range, *marking) = (range.end - 1 - inner.len()..range.end - 1, Marking::Text);
            }
        }
    }
}

/// The first rows that are not blank, from which the layout of a table is found. Comments at the start do not count as rows.
pub(crate) fn sample(rows: &mut dyn Rows) -> Result<Vec<Row>, Error> {
    const ROWS: usize = 200;
    const COMMENTS: usize = 10_000;
    const BYTES: usize = 4 << 20;
    let (mut sample, mut row, mut bytes) = (Vec::new(), Row::default(), 0);
    let is_sentence = |row: &Row| {
        row.len() == 1
            && row.label().contains(' ')
            && row.label().trim_start_matches('#').starts_with(char::is_alphabetic)
    };
    let (mut comments, mut has_begun) = (0, false);
    while sample.len() < ROWS + comments.min(COMMENTS) && bytes < BYTES && rows.next(&mut row)? {
        if !row.is_blank() {
            has_begun |= !row.is_comment();
            comments += usize::from(!has_begun && (row.is_plain_comment() || is_sentence(&row)));
            bytes += row.memory_bytes();
            sample.push(row.clone());
        }
    }
    Ok(sample)
}
