//! Rows below the header that may not be data: comments, repeated headers, sums, notes and hidden rows.
//!
//! Always holds: such a row is imported, with a doubt, unless the options skip its kind. Only an evident comment is skipped by default,
//! also with a doubt. The kind follows from the row and those above it, so both passes skip the same rows. The doubt also depends on the
//! rows below.

use super::class::is_missing;
use super::comments::{CommentRule, is_number_or_colour};
use super::header::Heading;
use super::row::Row;
use crate::options::{ReadOptions, RowKind};
use crate::problem::{Setting, Tally};
use crate::warning::{Doubt, Warnings};

/// Tells the kinds of one table's rows.
#[derive(Clone)]
pub(super) struct RowFilter {
    /// Empty if there is no header.
    header: Vec<String>,
    columns: usize,
    skipped: Vec<RowKind>,
    comments: Option<CommentRule>,
}

impl RowFilter {
    pub(super) fn new(heading: &Heading, options: &ReadOptions) -> RowFilter {
        RowFilter {
            header: heading.written.clone(),
            columns: heading.names.len(),
            skipped: options.skip_rows.clone(),
            comments: heading.comments.clone(),
        }
    }

    pub(super) fn has_header(&self) -> bool {
        !self.header.is_empty()
    }

    pub(super) fn skips_totals(&self) -> bool {
        self.skipped.contains(&RowKind::Total)
    }

    pub(super) fn skips(&self, row: &Row) -> bool {
        self.skipped.iter().any(|kind| self.is(*kind, row))
    }

    pub(super) fn is_evident_comment(&self, row: &Row) -> bool {
        self.comments.as_ref().is_some_and(|rule| rule.matches(row))
    }

    fn is(&self, kind: RowKind, row: &Row) -> bool {
        match kind {
            RowKind::Comment => row.is_comment() && !is_missing(row.cell(0).text),
            RowKind::Header => {
                // The second of two joined files may begin with a byte order mark.
                let cells = row.cells().map(|cell| cell.text.trim_start_matches('\u{feff}'));
                self.has_header() && cells.eq(self.header.iter().map(String::as_str))
            }
            RowKind::Total => row.is_total,
            RowKind::Note => self.columns > 1 && row.width() == 1,
            RowKind::Hidden => row.is_hidden,
        }
    }
}

/// What the first pass has seen of such rows.
#[derive(Default)]
pub(super) struct ExtraRows {
    comments: Tally,
    headers: Tally,
    hidden: Tally,
    totals: Tally,
    /// The notes that read like a sentence, and those after the last row of data and an empty line.
    sentences: Tally,
    footnotes: Tally,
    has_data: bool,
    /// Whether rows of data have these traits too. Then the traits say nothing.
    has_sentences: bool,
    has_gaps: bool,
    next_line: Option<u64>,
}

impl ExtraRows {
    pub(super) fn add(&mut self, row: &Row, filter: &RowFilter) {
        let (label, line) = (row.label(), row.line);
        let follows_gap = self.next_line.replace(row.next_line).is_some_and(|expected| line > expected);
        if filter.is(RowKind::Hidden, row) {
            self.hidden.add(label, line);
        }
        if filter.is(RowKind::Header, row) {
            self.headers.add(label, line);
        } else if filter.is(RowKind::Comment, row) && !is_number_or_colour(label) {
            self.comments.add(label, line);
        } else if filter.is(RowKind::Total, row) {
            self.totals.add(label, line);
        } else if filter.is(RowKind::Note, row) {
            if follows_gap || self.footnotes.any() {
                self.footnotes.add(label, line);
            }
            if is_sentence(label) {
                self.sentences.add(label, line);
            }
        } else {
            (self.footnotes.count, self.has_data) = (0, true);
            self.has_sentences = self.has_sentences || is_sentence(row.cell(0).text);
            self.has_gaps |= follows_gap;
        }
    }

    pub(super) fn conclude(&self, warnings: &mut Warnings) {
        let (notes, are_notes_rare) = match self.footnotes.any() && !self.has_gaps {
            true => (&self.footnotes, true),
            false => (&self.sentences, !self.has_sentences),
        };
        for (rows, is_doubtful, kind, what) in [
            (&self.comments, self.has_data, RowKind::Comment, "a row is imported, but may be a comment"),
            (&self.headers, true, RowKind::Header, "a row is imported, but repeats the header"),
            (&self.totals, true, RowKind::Total, "a row is imported, but may be a sum"),
            (notes, are_notes_rare && self.has_data, RowKind::Note, "a row is imported, but may be a note"),
            (&self.hidden, true, RowKind::Hidden, "rows that are hidden or filtered out are imported too"),
        ] {
            warnings.doubt(Doubt::about(rows, what, Setting::SkipRows(kind)).filter(|_| is_doubtful));
        }
    }
}

/// As in `Source: census`, `* estimated` or `(3 rows)`.
fn is_sentence(text: &str) -> bool {
    text.starts_with(['*', '(', '©']) || text.contains(": ") || text.split(' ').nth(4).is_some()
}
