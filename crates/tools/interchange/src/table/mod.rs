//! Converts the rows of delimited text or of a sheet to documents, in two passes.
//!
//! The first rows give the `dialect` and the `header`. The survey then reads every cell into the `profile` of its column, and `choice`
//! derives the types. So the last row of a file counts as much as the first. The second pass converts the rows to their `shape`.

mod row;
mod delimited;
mod class;
mod evidence;
mod header;
mod extra;
mod dialect;
mod column;
mod profile;
mod choice;
mod path;
mod shape;

use crate::options::{ColumnType, ReadOptions};
use crate::problem::{Error, Problem, Setting, Tally, excerpt};
use crate::raw::RawWriter;
use crate::record::{Record, Take};
use crate::warning::{Notice, Warnings};
use choice::Chooser;
pub(crate) use class::{Scratch, has_syntax, is_deceptive};
pub use column::Column;
pub(crate) use delimited::{Delimited, Dialect};
pub(crate) use dialect::Trial;
use extra::{ExtraRows, RowFilter};
pub(crate) use header::Heading;
pub(crate) use path::{first_element, is_path};
use profile::Profile;
pub(crate) use row::{CELLS_MAX, Marking, Row, Rows, sample};
use shape::Shape;

/// A table whose columns are known.
pub(crate) struct Table {
    filter: RowFilter,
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
    filter: RowFilter,
    extra: ExtraRows,
}

impl Survey {
    /// `rows` begin at the heading's line.
    pub(crate) fn run(
        rows: &mut dyn Rows,
        heading: &Heading,
        options: &ReadOptions,
    ) -> Result<Survey, Error> {
        let names = header::complete_names(&heading.names);
        let given = options.only_strings.then_some(ColumnType::String);
        let new_profile = |name: &String| Profile {
            given,
            given_mark: options.decimal_mark,
            given_order: options.date_order,
            is_id: name == "_id",
            ..Profile::default()
        };
        let mut profiles: Vec<Profile> = names.iter().map(new_profile).collect();
        for (name, kind) in &options.types {
            profile_of(name, "a type", &names, &mut profiles)?.given = Some(*kind);
        }
        for (name, mark) in &options.column_marks {
            profile_of(name, "a decimal mark", &names, &mut profiles)?.given_mark = Some(*mark);
        }
        let named = heading.names.iter().rposition(|name| !name.is_empty()).map_or(0, |last| last + 1);
        let missing = options.missing.as_deref().unwrap_or_default();
        let (mut short, mut cut_line, mut scratch) = (Tally::default(), None, Scratch::default());
        let (filter, mut extra) = (RowFilter::new(heading, options), ExtraRows::default());
        each_row(rows, &filter, &mut |row| {
            extra.add(row, &filter);
            if filter.skips(row)
                || row.fault.is_some()
                || row.width() > names.len()
                || row.is_misaligned(names.len())
            {
                return true;
            }
            if row.len() < named {
                short.add(row.cell(0).text, row.line);
                cut_line = row.is_unterminated.then_some(row.line);
            }
            for (cell, profile) in row.cells().zip(&mut profiles) {
                if !cell.text.is_empty() && !missing.iter().any(|word| word == cell.text) {
                    profile.add(cell, row.line, options.missing.is_none(), &mut scratch);
                }
            }
            true
        })?;
        Ok(Survey { names, profiles, short, cut_line, filter, extra })
    }

    /// Chooses the types. A workbook has no `delimiter`.
    pub(crate) fn conclude(
        self,
        heading: &Heading,
        options: &ReadOptions,
        delimiter: Option<u8>,
        warnings: &mut Warnings,
    ) -> Result<Table, Error> {
        self.extra.conclude(heading, options, warnings)?;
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
        warnings.notice(Notice::ShortRow, self.short.cases().filter(|_| delimiter.is_some()));
        Ok(Table {
            filter: self.filter,
            shape: Shape::new(columns, options)?,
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
        each_row(rows, &self.filter, &mut |row| {
            if self.filter.skips(row) {
                return true;
            }
            let document = match &row.fault {
                Some(fault) => Err(fault.clone()),
                None if row.width() > columns => {
                    let (cells, line, extra) =
                        (row.width(), row.line, excerpt(row.cell(row.width() - 1).text));
                    let text = format!(
                        "{cells} cells, but there are only {columns} columns (line {line} ends with {extra})"
                    );
                    Err(Problem::new(text).see(Setting::Delimiter).see(Setting::Columns))
                }
                None if row.is_misaligned(columns) => {
                    let text = format!(
                        "line {} fills {} of {columns} columns, and spaces do not say which",
                        row.line,
                        row.len()
                    );
                    Err(Problem::new(text).see(Setting::Delimiter))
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
    filter: &RowFilter,
    visit: &mut dyn FnMut(&Row) -> bool,
) -> Result<(), Error> {
    let (mut row, mut is_header) = (Row::default(), filter.has_header());
    while rows.next(&mut row)? {
        if !row.is_blank() && !std::mem::take(&mut is_header) && !visit(&row) {
            break;
        }
    }
    Ok(())
}

/// The profile of the column for which the options give `what`.
fn profile_of<'p>(
    name: &str,
    what: &str,
    names: &[String],
    profiles: &'p mut [Profile],
) -> Result<&'p mut Profile, Error> {
    let profile = position_of(name, names).and_then(|position| profiles.get_mut(position));
    profile.ok_or_else(|| {
        Error::Options(Problem::new(format!("{what} is given, but there is no column {name:?}")))
    })
}

/// The column with this name, or else the only one that has it in another letter case.
fn position_of(name: &str, names: &[String]) -> Option<usize> {
    let mut alike = names.iter().enumerate().filter(|(_, known)| known.to_lowercase() == name.to_lowercase());
    names.iter().position(|known| known == name).or_else(|| Some(alike.next().xor(alike.next())?.0))
}
