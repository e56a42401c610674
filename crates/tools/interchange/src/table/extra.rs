//! Rows below the header that may not be data: comments, repeated headers, sums, notes and hidden rows.
//!
//! Always holds: a row is skipped only if the options skip its kind, or if it repeats the header above a column of values, where it
//! cannot be data. Any other such row that stands out is a doubt. The kind follows from the row alone, so both passes agree.

use std::collections::HashSet;

use super::class::is_missing;
use super::header::Heading;
use super::row::Row;
use crate::doubt::Doubt;
use crate::options::{ReadOptions, RowKind};
use crate::problem::{Problem, Setting, Tally};
use crate::warning::Warnings;
use crate::words::names_a_sum;

/// Tells the kinds of one table's rows.
#[derive(Clone)]
pub(super) struct RowFilter {
    /// Empty if there is no header.
    header: Vec<String>,
    /// Those of its cells that data has seldom by chance, unlike a year or a letter.
    names: Vec<String>,
    columns: usize,
    skipped: Vec<RowKind>,
}

impl RowFilter {
    pub(super) fn new(heading: &Heading, options: &ReadOptions) -> RowFilter {
        let mut skipped = options.skip_rows.clone();
        if heading.is_above_values && !options.keep_rows.contains(&RowKind::Header) {
            skipped.push(RowKind::Header);
        }
        let is_word = |name: &&String| name.len() > 1 && name.contains(char::is_alphabetic);
        let names = heading.written.iter().filter(is_word).cloned().collect();
        RowFilter { header: heading.written.clone(), names, columns: heading.names.len(), skipped }
    }

    pub(super) fn has_header(&self) -> bool {
        !self.header.is_empty()
    }

    pub(super) fn skips(&self, row: &Row) -> bool {
        self.skipped.iter().any(|kind| self.is(*kind, row))
    }

    /// Whether `row` has several names of the header, as that of a joined file with other columns does.
    fn shares_names(&self, row: &Row) -> bool {
        let name = |at: usize| {
            let text = row.cell(at).text.trim_start_matches('\u{feff}');
            self.names.iter().position(|name| name.eq_ignore_ascii_case(text))
        };
        // This runs for each row, so two cells dismiss most rows.
        name(0).or_else(|| name(1)).is_some() && {
            let shared = (0..row.len()).filter_map(name).collect::<HashSet<_>>().len();
            let begins_alike = self.header.first().is_some_and(|first| first == row.cell(0).text);
            (shared > 1 || begins_alike && row.filled() == 2)
                && shared * 2 >= row.filled().min(self.names.len())
        }
    }

    fn is(&self, kind: RowKind, row: &Row) -> bool {
        match kind {
            RowKind::Comment => row.is_comment() && !is_missing(row.cell(0).text),
            RowKind::Header => self.has_header() && row.repeats(self.header.iter().map(String::as_str)),
            RowKind::Total => self.columns > 1 && names_a_sum(row.label()),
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
    /// Headers with other columns. To skip them would put the values below them into wrong fields.
    other_headers: Tally,
    hidden: Tally,
    totals: Tally,
    /// The number of rows of data after the last sum.
    after_total: u64,
    /// The notes after the last row of data that read like a sentence, and those that follow an empty line.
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
        } else if filter.skips(row) {
            // The options have decided.
        } else if filter.shares_names(row) {
            self.other_headers.add(label, line);
        } else if filter.is(RowKind::Comment, row) && !row.begins_with_code() {
            self.comments.add(label, line);
        } else if filter.is(RowKind::Total, row) {
            self.totals.add(label, line);
            self.after_total = 0;
        } else if filter.is(RowKind::Note, row) {
            if follows_gap || self.footnotes.any() {
                self.footnotes.add(label, line);
            }
            if is_sentence(label) {
                self.sentences.add(label, line);
            }
        } else {
            (self.footnotes.count, self.sentences.count, self.has_data) = (0, 0, true);
            self.has_sentences = self.has_sentences || is_sentence(row.cell(0).text);
            self.has_gaps |= follows_gap;
            self.after_total += 1;
        }
    }

    pub(super) fn conclude(
        &self,
        heading: &Heading,
        options: &ReadOptions,
        warnings: &mut Warnings,
    ) -> Result<(), Doubt> {
        self.check_other_headers(options)?;
        let (notes, are_notes_rare) = match self.footnotes.any() && !self.has_gaps {
            true => (&self.footnotes, true),
            false => (&self.sentences, !self.has_sentences),
        };
        // Each kind is in doubt if it stands out. Otherwise `outcome` says what becomes of its rows.
        for (rows, kind, what, stands_out, outcome) in [
            (&self.comments, RowKind::Comment, "a comment", self.has_data, None),
            (&self.headers, RowKind::Header, "a repeated header", !heading.is_above_values, Some("skipped")),
            (&self.totals, RowKind::Total, "a sum", self.has_data && self.after_total == 0, Some("imported")),
            (notes, RowKind::Note, "a note", are_notes_rare && self.has_data, None),
            (&self.hidden, RowKind::Hidden, "hidden on purpose", true, None),
        ] {
            if !rows.any() || options.skip_rows.contains(&kind) || options.keep_rows.contains(&kind) {
                continue;
            }
            if stands_out {
                let line = rows.first_line;
                return Err(Doubt::new(format!("a row may be data, or {what}: {rows}"), options)
                    .or(format!("line {line} is data"), |it| it.keep_rows.push(kind))
                    .or(format!("line {line} is {what}, and all such rows are skipped"), |it| {
                        it.skip_rows.push(kind);
                        if kind == RowKind::Comment && heading.looks_like_comment {
                            (it.header, it.skip_lines) = (Some(true), Some(heading.line - 1));
                        }
                    }));
            }
            let other =
                if kind == RowKind::Header { Setting::KeepRows(kind) } else { Setting::SkipRows(kind) };
            let text = outcome.map(|outcome| format!("a row that looks like {what} is {outcome}: {rows}"));
            warnings.advise(text.map(|text| Problem::new(text).see(other)));
        }
        Ok(())
    }

    fn check_other_headers(&self, options: &ReadOptions) -> Result<(), Doubt> {
        let (rows, line) = (&self.other_headers, self.other_headers.first_line);
        if !rows.any() || options.keep_rows.contains(&RowKind::Header) {
            return Ok(());
        }
        let text = format!(
            "a row may be data, or the header of another table, which needs a file of its own: {rows}"
        );
        let doubt = Doubt::new(text, options).or(format!("line {line} is data"), |it| {
            // The options cannot both skip and keep headers.
            it.skip_rows.retain(|kind| *kind != RowKind::Header);
            it.keep_rows.push(RowKind::Header);
        });
        Err(match options.skip_lines {
            Some(_) => doubt,
            None => doubt
                .or(format!("the lines above line {line} are skipped"), |it| it.skip_lines = Some(line - 1)),
        })
    }
}

/// As in `Source: census`, `* estimated` or `(3 rows)`.
fn is_sentence(text: &str) -> bool {
    text.starts_with(['*', '(', '©']) || text.contains(": ") || text.split(' ').nth(4).is_some()
}
