//! Finds the header among the first rows of a table, and the names of the columns.
//!
//! The header is the first row, unless that is clearly a title or clearly data. Both exceptions give a warning, and so does
//! a header that may be one of them.

use std::collections::{BTreeMap, HashSet};

use super::class::{Class, Scratch, has_syntax};
use super::row::{Marking, Row};
use crate::options::ReadOptions;
use crate::problem::{Error, Problem, Setting, excerpt};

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
}

impl Heading {
    /// `sample` has the first rows that are not blank, after the lines that the options skip.
    pub(crate) fn find(
        sample: &[Row],
        options: &ReadOptions,
        warnings: &mut Vec<Problem>,
    ) -> Result<Heading, Error> {
        let given = options.header.or((!options.columns.is_empty()).then_some(false));
        let (titles, table) = sample.split_at(table_start(sample, options));
        let Some((first, below)) = table.split_first() else {
            return Ok(Heading {
                line: 1,
                has_header: false,
                is_quoted: false,
                names: options.columns.clone(),
            });
        };
        if let Some(title) = titles.first() {
            let title = title.cells().map(|cell| cell.text).find(|text| !text.is_empty()).unwrap_or_default();
            let text = format!(
                "the table begins in line {}, and {} above it is skipped",
                first.line,
                excerpt(title)
            );
            warnings.push(Problem::new(text).see(Setting::SkipLines));
        }
        let has_header = given.unwrap_or_else(|| is_header(first, below, warnings));
        if has_header && let Some(fault) = &first.fault {
            return Err(Problem { text: format!("the header: {}", fault.text), ..fault.clone() }.into());
        }
        let may_be_title =
            first.filled() == 1 && below.first().is_some_and(|row| row.filled() > first.width());
        if has_header && may_be_title && given.is_none() && options.skip_lines.is_none() {
            let text = format!(
                "line {} is read as the header, but has only one name and may be a title",
                first.line
            );
            warnings.push(Problem::new(text).see(Setting::SkipLines));
        }
        let names = match (options.columns.is_empty(), has_header) {
            (false, _) => options.columns.clone(),
            (true, true) => first.cells().map(|cell| cell.text.to_owned()).collect(),
            (true, false) => vec![String::new(); table.iter().map(Row::len).max().unwrap_or_default()],
        };
        check(&names)?;
        let is_quoted = has_header
            && first.cells().all(|cell| cell.text.is_empty() || cell.marking.has_quotes())
            && first.cells().any(|cell| cell.marking.has_quotes() && !has_syntax(cell.text));
        Ok(Heading { line: first.line, has_header, is_quoted, names })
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

/// The number of rows above the table.
pub(super) fn table_start(sample: &[Row], options: &ReadOptions) -> usize {
    let has_no_header = !options.header.unwrap_or(options.columns.is_empty());
    let Some(first) = sample.first().filter(|_| options.skip_lines.is_none() && !has_no_header) else {
        return 0;
    };
    let mut widths = BTreeMap::<usize, usize>::new();
    sample.iter().for_each(|row| *widths.entry(row.width()).or_default() += 1);
    let usual = widths.into_iter().max_by_key(|(_, count)| *count).map_or(0, |(width, _)| width);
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
            let is_comment = above == 1 && previous.cell(0).text.starts_with('#');
            // Numbers alone, as in `3,4`, may be one column with a decimal comma.
            let has_names = texts == row.filled()
                || (above == 1 && (is_padded_title || texts > 0) && are_labels(&values(row, &classes)));
            let is_header = (has_names && (follows_gap || is_padded_title || is_comment || has_values))
                || (follows_gap && above * 2 <= row.filled());
            return if is_header { position } else { 0 };
        }
        above = above.max(row.filled());
    }
    0
}

/// False if `first` has the same kinds of values as the rows below it. A column without one kind of values says nothing.
fn is_header(first: &Row, below: &[Row], warnings: &mut Vec<Problem>) -> bool {
    let mut scratch = Scratch::default();
    let classes = classes(first, &mut scratch);
    let values = values(first, &classes);
    let has_id = first.cells().any(|cell| cell.text.eq_ignore_ascii_case("id") || cell.text == "_id");
    let Some(value) = values.first().filter(|_| !has_id) else { return true };
    let (mut agrees, mut differs) = (false, false);
    for (column, class) in classes.into_iter().enumerate() {
        match (class, class_below(below, column, &mut scratch)) {
            (None | Some(Class::Missing), _) | (_, None) => {}
            (class, below) if class == below => agrees = true,
            _ => differs = true,
        }
    }
    let is_header = differs || !agrees || are_labels(&values);
    let (line, value) = (first.line, excerpt(value));
    warnings.push(match is_header {
        true => {
            Problem::new(format!("line {line} is read as the header, although {value} in it may be data"))
                .see(Setting::Header(false))
        }
        false => {
            Problem::new(format!("line {line} is read as data and not as a header, because it has {value}"))
                .see(Setting::Header(true))
                .see(Setting::Columns)
        }
    });
    is_header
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

/// The class of all values of a column, unless it is text or they differ.
fn class_below(rows: &[Row], column: usize, scratch: &mut Scratch) -> Option<Class> {
    let cells = rows.iter().map(|row| row.cell(column).text).filter(|text| !text.is_empty());
    let mut classes =
        cells.map(|text| Class::of(text, false, scratch)).filter(|class| *class != Class::Missing);
    let first = classes.next().filter(|class| *class != Class::Text)?;
    classes.all(|class| class == first).then_some(first)
}
