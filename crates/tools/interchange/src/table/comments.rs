//! Tells the comments of delimited text from rows of data that begin with `#` or `//`, by comparing them with the first rows.
//!
//! Always holds: a row is an evident comment only if it does not fit the table. So `# of seats,5` below `doors,4` is data, and so are
//! `#12` and `#fff` in any table. The verdict depends only on the row and the sample, so both passes agree.

use super::class::{Class, Scratch, class_below, is_missing};
use super::row::Row;
use crate::options::{ReadOptions, RowKind};

/// Most columns whose values are compared.
const COMPARED_COLUMNS_MAX: usize = 32;

/// What the rows look like that do not begin like a comment.
#[derive(Clone)]
pub(super) struct CommentRule {
    fewest_cells: usize,
    most_cells: usize,
    /// For each column, the class of its values. `None` for text.
    classes: Vec<Option<Class>>,
    /// Whether a complete row begins with a value such as `#rust`.
    has_tags: bool,
}

impl CommentRule {
    /// `table` may begin with a header. `None` if the options decide, or if there is no row to compare with.
    pub(super) fn of(table: &[Row], options: &ReadOptions) -> Option<CommentRule> {
        if options.keep_rows.contains(&RowKind::Comment) || options.skip_rows.contains(&RowKind::Comment) {
            return None;
        }
        let rows = || table.iter().filter(|row| row.fault.is_none() && !row.is_comment());
        let (fewest_cells, most_cells) = (rows().map(Row::len).min()?, rows().map(Row::len).max()?);
        let mut scratch = Scratch::default();
        let classes = (0..most_cells.min(COMPARED_COLUMNS_MAX))
            .map(|column| class_below(rows().skip(1), column, &mut scratch))
            .collect();
        let is_tagged = |row: &Row| row.is_comment() && !row.is_plain_comment() && row.len() == most_cells;
        Some(CommentRule { fewest_cells, most_cells, classes, has_tags: table.iter().skip(1).any(is_tagged) })
    }

    /// The rule for a table whose rows may have this many cells, although the sample has none so long.
    pub(super) fn with_columns(self, columns: usize) -> CommentRule {
        CommentRule { most_cells: self.most_cells.max(columns), ..self }
    }

    /// Whether `row` is an evident comment.
    pub(super) fn matches(&self, row: &Row) -> bool {
        // A quote in a comment may have joined it with rows of data.
        if !row.is_comment() || row.fault.is_some() || row.next_line > row.line + 1 {
            return false;
        }
        let first = row.cell(0).text;
        let has_other_length = row.len() < self.fewest_cells || row.width() > self.most_cells;
        let is_among_values = matches!(self.classes.first(), Some(Some(_)));
        let stands_out = if row.is_plain_comment() {
            has_other_length || is_among_values
        } else {
            let is_word = first.trim_start_matches(['#', '/']).starts_with(char::is_alphabetic)
                && !is_number_or_colour(first)
                && !is_missing(first);
            is_word && has_other_length && !self.has_tags && (is_among_values || first.contains(' '))
        };
        // Spaces split a comment into words, which may be numbers by chance.
        stands_out && (row.is_aligned || !self.has_values(row, usize::from(has_other_length)))
    }

    /// Whether the cells that have the class of their column make up for those that do not, and for further `misfits`.
    fn has_values(&self, row: &Row, mut misfits: usize) -> bool {
        let (mut fits, mut scratch) = (0, Scratch::default());
        for (cell, class) in row.cells().zip(&self.classes).filter(|(cell, _)| !cell.text.is_empty()) {
            match class {
                Some(class) if *class == Class::of(cell.text, false, &mut scratch) => fits += 1,
                Some(_) => misfits += 1,
                None => {}
            }
        }
        fits >= misfits
    }
}

/// As in `#12` or `#ff0000`.
pub(super) fn is_number_or_colour(text: &str) -> bool {
    text.strip_prefix('#')
        .is_some_and(|rest| !rest.is_empty() && rest.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
