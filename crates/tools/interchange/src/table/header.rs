//! Finds the header among the first rows of a table, and the names of the columns.
//!
//! The header is the first row, unless that is clearly a title, a comment or data. These exceptions give a doubt, and so does
//! a header that may be one of them.

use std::collections::{BTreeMap, HashSet};

use super::class::{Class, Scratch, class_below, has_syntax};
use super::comments::{CommentRule, is_number_or_colour};
use super::evidence::{self, Verdict};
use super::row::{Marking, Row};
use crate::options::ReadOptions;
use crate::problem::{Error, Problem, Setting, excerpt};
use crate::warning::{Doubt, Warnings};

/// Most rows above a header.
const TITLE_ROWS_MAX: usize = 30;

/// Where a table begins, and what its columns are called.
pub(crate) struct Heading {
    /// The line of the header, or of the first row if there is no header.
    pub(crate) line: u64,
    pub(crate) has_header: bool,
    /// Whether every name has quotes, even one that needs none. Then quotes say nothing about types.
    pub(super) is_quoted: bool,
    /// Empty where a column has no name.
    pub(super) names: Vec<String>,
    /// The cells of the header, if there is one.
    pub(super) written: Vec<String>,
    /// Tells the comments among the rows.
    pub(super) comments: Option<CommentRule>,
}

impl Heading {
    /// `sample` has the first rows that are not blank, after the lines that the options skip. A workbook has no `delimiter`.
    pub(crate) fn find(
        sample: &[Row],
        delimiter: Option<u8>,
        options: &ReadOptions,
        warnings: &mut Warnings,
    ) -> Result<Heading, Error> {
        let given = options.header.or((!options.columns.is_empty()).then_some(false));
        let (titles, table) = sample.split_at(table_start(sample, delimiter.is_some(), options));
        let Some((first, below)) = table.split_first() else {
            return Ok(Heading {
                line: 1,
                has_header: false,
                is_quoted: false,
                names: options.columns.clone(),
                written: Vec::new(),
                comments: None,
            });
        };
        if let Some(title) = titles.first() {
            let text = format!(
                "the table begins in line {}, and {} above it is skipped",
                first.line,
                excerpt(title.label())
            );
            warnings.doubt(Doubt::new(text, Setting::SkipLines));
        }
        let has_row_names = given != Some(false)
            && options.columns.is_empty()
            && delimiter.is_some_and(|delimiter| has_row_names(table, delimiter, options));
        if has_row_names {
            let text = format!(
                "line {} has one name too few, so the first column is read as the names of the rows",
                first.line
            );
            warnings.doubt(Doubt::new(text, Setting::RowNames).or(Setting::Columns));
        }
        let is_in_comment = first.is_aligned && first.is_plain_comment();
        let has_header =
            given.unwrap_or_else(|| has_row_names || is_in_comment || is_header(first, below, warnings));
        if has_header && let Some(fault) = &first.fault {
            return Err(Problem { text: format!("the header: {}", fault.text), ..fault.clone() }.into());
        }
        let is_alone = first.filled() == 1 && below.first().is_some_and(|row| row.filled() > first.width());
        let other = match first.cell(0).text.split_once(' ') {
            _ if is_alone => Some("has only one name and may be a title"),
            _ if is_in_comment => Some("may be a comment"),
            Some(("#" | "//", _)) if first.is_comment() => Some("may be a comment"),
            _ => None,
        };
        if let Some(other) = other.filter(|_| has_header && given.is_none() && !options.row_names) {
            let text = format!("line {} is read as the header, but {other}", first.line);
            warnings.doubt(Doubt::new(text, Setting::SkipLines));
        }
        let written: Vec<_> = first.cells().filter(|_| has_header).map(|cell| cell.text.to_owned()).collect();
        let names = match (options.columns.is_empty(), has_header) {
            (false, _) => options.columns.clone(),
            (true, true) if has_comment_mark(table) => written.iter().skip(1).cloned().collect(),
            (true, true) => has_row_names.then(String::new).into_iter().chain(written.clone()).collect(),
            (true, false) if first.is_aligned => vec![String::new(); usual_width(table)],
            (true, false) => vec![String::new(); table.iter().map(Row::len).max().unwrap_or_default()],
        };
        check(&names)?;
        let is_quoted = has_header
            && first.cells().all(|cell| cell.text.is_empty() || cell.marking.has_quotes())
            && first.cells().any(|cell| cell.marking.has_quotes() && !has_syntax(cell.text));
        let comments = delimiter
            .and_then(|_| CommentRule::of(table, options))
            .map(|rule| rule.with_columns(names.len()));
        Ok(Heading { line: first.line, has_header, is_quoted, names, written, comments })
    }

    /// Adds the columns that only the rows of `sample` have. A workbook stores no empty cells at the end of its header.
    pub(crate) fn widen(&mut self, sample: &[Row]) {
        let width = sample.iter().map(Row::width).fold(self.names.len(), usize::max);
        self.names.resize(width, String::new());
    }
}

/// Two columns with the same name would lose one of the values.
fn check(names: &[String]) -> Result<(), Problem> {
    let mut seen = HashSet::new();
    for name in names.iter().filter(|name| !name.is_empty()) {
        let fault = match (name.contains('\0'), seen.insert(name)) {
            (true, _) => "has a NUL character in its name",
            (_, false) => "occurs twice",
            _ => continue,
        };
        let text = format!("the column {} {fault}", excerpt(name));
        return Err(Problem::new(text).see(Setting::Header(true)).see(Setting::Columns));
    }
    Ok(())
}

/// Whether the header has no cell above the first column, as R writes it.
pub(super) fn has_row_names(table: &[Row], delimiter: u8, options: &ReadOptions) -> bool {
    let Some((header, below)) = table.split_first().filter(|_| !options.row_names) else {
        return options.row_names;
    };
    let mut names = HashSet::new();
    // Without quotes, a comma too many is rather a decimal comma, or a part of a text.
    let is_name = |row: &Row| delimiter != b',' || row.cell(0).marking == Marking::QuotedNeedlessly;
    header.len() > 1
        && header.filled() == header.len()
        && is_name(header)
        && below.iter().any(|row| row.width() > header.len())
        && below
            .iter()
            .all(|row| row.len() == header.len() + 1 && is_name(row) && names.insert(row.cell(0).text))
}

/// Whether the header has a cell that is above no column, as in the `# x y` that NumPy writes.
pub(super) fn has_comment_mark(table: &[Row]) -> bool {
    table.split_first().is_some_and(|(header, below)| {
        header.is_aligned && header.cell(0).text == "#" && header.len() == usual_width(below) + 1
    })
}

/// The number of rows above the table.
pub(super) fn table_start(sample: &[Row], is_delimited: bool, options: &ReadOptions) -> usize {
    if options.skip_lines.is_some() {
        return 0;
    }
    if !options.header.unwrap_or(options.columns.is_empty()) {
        let rule = CommentRule::of(sample, options)
            .filter(|_| is_delimited)
            .map(|rule| rule.with_columns(options.columns.len()));
        return rule.map_or(0, |rule| sample.iter().take_while(|row| rule.matches(row)).count());
    }
    let comments = comment_rows(sample);
    comments + title_rows(sample.get(comments..).unwrap_or_default())
}

fn usual_width(rows: &[Row]) -> usize {
    let mut widths = BTreeMap::<usize, usize>::new();
    rows.iter().for_each(|row| *widths.entry(row.width()).or_default() += 1);
    widths.into_iter().max_by_key(|(_, count)| *count).map_or(0, |(width, _)| width)
}

/// The number of comments at the start. The last one may be the header, as in `#name,age`.
fn comment_rows(sample: &[Row]) -> usize {
    // A complete row that begins with `#12` or `#fff` is data. `#a` is rather a name.
    let is_data = |row: &Row| {
        let first = row.cell(0).text;
        is_number_or_colour(first)
            && (first.len() > 3 || first.ends_with(char::is_numeric))
            && sample.last().is_some_and(|last| last.len() == row.len())
    };
    let (comments, rest) =
        sample.split_at(sample.iter().take_while(|row| row.is_comment() && !is_data(row)).count());
    let (Some(last), Some((next, below))) = (comments.last(), rest.split_first()) else { return 0 };
    // They are values, such as `#12`.
    if below.iter().filter(|row| row.is_comment()).count() * 2 > below.len() {
        return 0;
    }
    let mut scratch = Scratch::default();
    let is_header = |next: &Row, scratch: &mut Scratch| {
        values(next, &classes(next, scratch)).is_empty()
            && matches!(evidence::weigh(next, below, scratch), Verdict::Header)
    };
    let is_split = last.is_aligned && last.is_plain_comment();
    let is_spaced = is_split || last.cell(0).text.contains(' ');
    let fits = if is_split {
        // The mark stands before the names, or is the name of a column that numbers the rows.
        let is_numbered = last.len() == next.len()
            && last.cell(0).text == "#"
            && are_labels(&rest.iter().map(Row::label).collect::<Vec<_>>());
        (is_numbered || sample.get(comments.len() - 1..).is_some_and(has_comment_mark))
            && values(last, &classes(last, &mut scratch)).is_empty()
    } else {
        last.len() >= usual_width(rest)
            && (last.len() <= next.len() || !is_spaced)
            && last.filled() * 2 > usual_width(rest)
    };
    let is_comment =
        !fits || ((is_spaced || comments.len() > 1) && !below.is_empty() && is_header(next, &mut scratch));
    comments.len() - usize::from(!is_comment)
}

fn title_rows(sample: &[Row]) -> usize {
    let Some(first) = sample.first() else { return 0 };
    let usual = usual_width(sample);
    // A data frame's header lacks only the name of its index.
    if first.width() >= usual && (first.filled() * 2 > usual || first.filled() + 1 >= first.width()) {
        return 0;
    }
    let mut scratch = Scratch::default();
    let mut above = first.filled();
    for (position, pair) in (1..=TITLE_ROWS_MAX).zip(sample.windows(2)) {
        let ([previous, row], Some(below @ [_, ..])) = (pair, sample.get(position + 1..)) else { break };
        if row.width() >= usual && row.filled() > above {
            let classes = classes(row, &mut scratch);
            let texts = classes.iter().filter(|class| **class == Some(Class::Text)).count();
            let follows_gap = row.line > previous.next_line;
            // A spreadsheet pads a title with empty cells when it writes text, and marks it as text in a workbook.
            let is_padded_title =
                above == 1 && (previous.len() == row.len() || previous.cell(0).marking == Marking::Text);
            let has_values =
                (0..row.width()).any(|column| class_below(below, column, &mut scratch).is_some());
            // Numbers alone, as in `3,4`, may be one column with a decimal comma.
            let has_names = texts == row.filled()
                || (above == 1 && (is_padded_title || texts > 0) && are_labels(&values(row, &classes)));
            let is_header = (has_names && (follows_gap || is_padded_title || has_values))
                || (follows_gap && above * 2 <= row.filled());
            return if is_header { position } else { 0 };
        }
        above = above.max(row.filled());
    }
    0
}

/// False if `first` resembles the rows below it.
fn is_header(first: &Row, below: &[Row], warnings: &mut Warnings) -> bool {
    let mut scratch = Scratch::default();
    let line = first.line;
    let (is_header, text) = match weigh_values(first, below, &mut scratch) {
        Verdict::Header => return true,
        Verdict::Open(cell) => {
            (true, format!("line {line} is read as the header, although {} in it may be data", excerpt(cell)))
        }
        Verdict::Data(cell) => (
            false,
            format!("line {line} is read as data and not as a header, because it has {}", excerpt(cell)),
        ),
    };
    warnings
        .doubt(Doubt::new(text, Setting::Header(!is_header)).or((!is_header).then_some(Setting::Columns)));
    is_header
}

/// Decides by the numbers and other values in `first`, if it has any. A column without one kind of values says nothing.
fn weigh_values<'r>(first: &'r Row, below: &[Row], scratch: &mut Scratch) -> Verdict<'r> {
    let classes = classes(first, scratch);
    let values = values(first, &classes);
    let id = first.cells().position(|cell| cell.text.eq_ignore_ascii_case("id") || cell.text == "_id");
    if id.is_some_and(|column| evidence::is_name(first, below, column, scratch)) {
        return Verdict::Header;
    }
    let Some(value) = values.first() else { return evidence::weigh(first, below, scratch) };
    let (mut agrees, mut differs) = (false, false);
    for (column, class) in classes.into_iter().enumerate() {
        match (class, class_below(below, column, scratch)) {
            (None | Some(Class::Missing), _) | (_, None) => {}
            (class, below) if class == below => agrees = true,
            _ => differs = true,
        }
    }
    if differs || !agrees || are_labels(&values) { Verdict::Open(value) } else { Verdict::Data(value) }
}

/// The cells of `row` that are neither text nor missing.
fn values<'r>(row: &'r Row, classes: &[Option<Class>]) -> Vec<&'r str> {
    let cells = row.cells().zip(classes);
    cells
        .filter(|(_, class)| !matches!(class, None | Some(Class::Text | Class::Missing)))
        .map(|(cell, _)| cell.text)
        .collect()
}

/// Whether `values` are years or positions, which are usual names of columns.
fn are_labels(values: &[&str]) -> bool {
    let integers: Option<Vec<u32>> = values.iter().map(|value| value.parse().ok()).collect();
    integers.filter(|numbers| !numbers.is_empty()).is_some_and(|numbers| {
        numbers.iter().all(|number| (1900..=2100).contains(number))
            || (numbers.len() > 1 && numbers.is_sorted_by(|a, b| a.checked_add(1) == Some(*b)))
    })
}

/// `None` for an empty cell.
fn classes(row: &Row, scratch: &mut Scratch) -> Vec<Option<Class>> {
    row.cells().map(|cell| (!cell.text.is_empty()).then(|| Class::of(cell.text, false, scratch))).collect()
}
