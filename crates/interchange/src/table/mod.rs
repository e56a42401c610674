//! Converts the rows of delimited text or of a sheet to documents, in two passes.
//!
//! The first rows give the `dialect` and the `header`. The survey then reads every cell into the `profile` of its column, and `choice`
//! derives the types. So the last row of a file counts as much as the first. The second pass converts the rows to their `shape`.

mod row;
mod delimited;
mod class;
mod header;
mod dialect;
mod column;
mod profile;
mod choice;
mod path;
mod shape;

use std::collections::HashSet;

use crate::options::{ColumnType, ReadOptions};
use crate::problem::{Error, Problem, Setting, Tally, excerpt};
use crate::raw::RawWriter;
use crate::record::{Record, Take};
use choice::Chooser;
pub(crate) use class::{Scratch, has_syntax, is_deceptive};
pub use column::Column;
pub(crate) use delimited::{Delimited, Dialect};
pub(crate) use dialect::Trial;
pub(crate) use header::Heading;
pub(crate) use path::is_path;
use profile::Profile;
pub(crate) use row::{CELLS_MAX, Marking, Row, Rows, sample};
use shape::Shape;

/// What a row with sums begins with, in lower case.
const TOTALS: [&str; 7] = ["total", "totals", "grand total", "sum", "summe", "gesamt", "subtotal"];

/// A table whose columns are known.
pub(crate) struct Table {
    has_header: bool,
    shape: Shape,
    /// The last line, if it lacks both cells and its line end.
    pub(crate) cut_line: Option<u64>,
}

/// What the first pass has seen.
pub(crate) struct Survey {
    names: Vec<String>,
    profiles: Vec<Profile>,
    /// Rows with fewer cells than there are columns.
    short: Tally,
    cut_line: Option<u64>,
    /// The last row, if it seems to have sums.
    total: Tally,
}

impl Survey {
    /// `rows` begin at the heading's line.
    pub(crate) fn run(
        rows: &mut dyn Rows,
        heading: &Heading,
        options: &ReadOptions,
    ) -> Result<Survey, Error> {
        let names = complete_names(&heading.names);
        let given = options.only_strings.then_some(ColumnType::String);
        let new_profile = |name: &String| Profile { given, is_id: name == "_id", ..Profile::default() };
        let mut profiles: Vec<Profile> = names.iter().map(new_profile).collect();
        for (name, kind) in &options.types {
            let Some(profile) = position_of(name, &names).and_then(|position| profiles.get_mut(position))
            else {
                return Err(Error::Options(Problem::new(format!(
                    "a type is given, but there is no column {name:?}"
                ))));
            };
            profile.given = Some(*kind);
        }
        let named = heading.names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        let missing = options.missing.as_deref().unwrap_or_default();
        let (mut short, mut cut_line, mut scratch) = (Tally::default(), None, Scratch::default());
        let (mut label, mut last_line) = (String::new(), 0);
        each_row(rows, heading.has_header, &mut |row| {
            if row.fault.is_some() || row.width() > names.len() {
                return true;
            }
            if row.len() < named {
                short.add(row.cell(0).text, row.line);
                cut_line = row.is_unterminated.then_some(row.line);
            }
            label.clear();
            last_line = row.line;
            for (cell, profile) in row.cells().zip(&mut profiles) {
                if !cell.text.is_empty() && !missing.iter().any(|word| word == cell.text) {
                    profile.add(cell, row.line, options.missing.is_none(), &mut scratch);
                    if label.is_empty() {
                        label.push_str(cell.text);
                    }
                }
            }
            true
        })?;
        let mut total = Tally::default();
        if TOTALS.contains(&label.trim_end_matches(':').to_lowercase().as_str()) {
            total.add(&label, last_line);
        }
        Ok(Survey { names, profiles, short, cut_line, total })
    }

    /// Chooses the types. A workbook has no `delimiter`.
    pub(crate) fn conclude(
        self,
        heading: &Heading,
        options: &ReadOptions,
        delimiter: Option<u8>,
        warnings: &mut Vec<Problem>,
    ) -> Result<Table, Error> {
        let mut chooser = Chooser::new(&self.profiles, options, delimiter, heading, warnings);
        let mut columns = Vec::new();
        for ((name, profile), written) in self.names.into_iter().zip(&self.profiles).zip(&heading.names) {
            let mut column = chooser.column(name, profile)?;
            column.is_unused = written.is_empty() && !profile.is_used;
            if written.is_empty() && heading.has_header {
                column.remark.get_or_insert_with(|| Problem::new("it has no name in the header"));
            }
            columns.push(column);
        }
        // A workbook stores no empty cells.
        if delimiter.is_some() && self.short.any() {
            warnings
                .push(Problem::new(format!("a row has fewer cells than there are columns: {}", self.short)));
        }
        if self.total.any() {
            warnings
                .push(Problem::new(format!("the last row is imported, but may be a sum: {}", self.total)));
        }
        Ok(Table {
            has_header: heading.has_header,
            shape: Shape::new(columns, options, warnings),
            cut_line: self.cut_line.filter(|_| delimiter.is_some() && self.short.count == 1),
        })
    }
}

impl Table {
    /// The columns that have a name or a value.
    pub(crate) fn columns(&self) -> Vec<Column> {
        self.shape.columns.iter().filter(|column| !column.is_unused).cloned().collect()
    }

    /// The second pass.
    pub(crate) fn read(&self, rows: &mut dyn Rows, take: Take<'_>) -> Result<(), Error> {
        let (mut out, mut scratch, mut number) = (RawWriter::default(), Scratch::default(), 0);
        let columns = self.shape.columns.len();
        each_row(rows, self.has_header, &mut |row| {
            let document = match &row.fault {
                Some(fault) => Err(fault.clone()),
                None if row.width() > columns => {
                    let (cells, line, extra) =
                        (row.width(), row.line, excerpt(row.cell(row.width() - 1).text));
                    let text = format!(
                        "{cells} cells, but there are only {columns} columns (line {line} ends with {extra})"
                    );
                    Err(Problem::new(text).see(Setting::Delimiter).see(Setting::SkipLines))
                }
                None => self.shape.document(row, &mut out, &mut scratch),
            };
            number += 1;
            take(Record { number, document })
        })
    }
}

/// Visits the rows that are neither blank nor the header, while `visit` returns true.
fn each_row(
    rows: &mut dyn Rows,
    mut is_header: bool,
    visit: &mut dyn FnMut(&Row) -> bool,
) -> Result<(), Error> {
    let mut row = Row::default();
    while rows.next(&mut row)? {
        if !row.is_blank() && !std::mem::take(&mut is_header) && !visit(&row) {
            break;
        }
    }
    Ok(())
}

/// The column with this name, or else the only one that has it in another letter case.
fn position_of(name: &str, names: &[String]) -> Option<usize> {
    let mut alike = names.iter().enumerate().filter(|(_, known)| known.to_lowercase() == name.to_lowercase());
    names.iter().position(|known| known == name).or_else(|| Some(alike.next().xor(alike.next())?.0))
}

/// Names the columns without a name after their positions.
fn complete_names(names: &[String]) -> Vec<String> {
    let taken: HashSet<&String> = names.iter().collect();
    let complete = |(position, name): (usize, &String)| {
        if !name.is_empty() {
            return name.clone();
        }
        let mut name = format!("column{position}");
        while taken.contains(&name) {
            name.push('_');
        }
        name
    };
    (1..).zip(names).map(complete).collect()
}
