//! The types of the columns of a CSV file: those that the user gives, or else what the first rows suggest.

use bson::Bson;
use clap::ValueEnum;
use csv::StringRecord;

use super::load::LoadOptions;
use crate::failure::Failure;
use crate::literal;

/// How the cells of a column are converted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum ColumnType {
    /// Each cell has the type that it looks like.
    Auto,
    String,
    Int,
    Long,
    Double,
    Decimal,
    Bool,
    Date,
}

impl ColumnType {
    /// The value of a cell. `None` if it is not of this type.
    pub(super) fn convert(self, cell: &str) -> Option<Bson> {
        match self {
            ColumnType::Auto => Some(infer(cell)),
            ColumnType::String => Some(cell.into()),
            ColumnType::Int => cell.parse().ok().map(Bson::Int32),
            ColumnType::Long => cell.parse().ok().map(Bson::Int64),
            ColumnType::Double => cell.parse().ok().map(Bson::Double),
            ColumnType::Decimal => cell.parse().ok().map(Bson::Decimal128),
            ColumnType::Bool => cell.parse().ok().map(Bson::Boolean),
            ColumnType::Date => bson::DateTime::parse_rfc3339_str(cell).ok().map(Bson::DateTime),
        }
    }
}

/// Parses `COLUMN:TYPE`.
pub(super) fn parse(text: &str) -> Result<(String, ColumnType), String> {
    let (column, name) = text.rsplit_once(':').ok_or("write COLUMN:TYPE, as in zip:string")?;
    Ok((column.to_owned(), ColumnType::from_str(name, true).map_err(|_| format!("{name:?} is not a type"))?))
}

/// The type of each column. If a cell of the sample is text, its whole column is.
pub(super) fn choose(
    columns: &StringRecord,
    sample: &[&StringRecord],
    options: &LoadOptions,
) -> Result<Vec<ColumnType>, Failure> {
    let is_text = |cell: &str| !cell.is_empty() && matches!(infer(cell), Bson::String(_));
    let suggested = |position| match !options.infer_types
        || sample.iter().filter_map(|row| row.get(position)).any(is_text)
    {
        true => ColumnType::String,
        false => ColumnType::Auto,
    };
    let mut types: Vec<ColumnType> = (0..columns.len()).map(suggested).collect();
    for (name, given) in &options.types {
        let found = columns.iter().zip(&mut types).find(|(column, _)| column == name);
        let (_, chosen) =
            found.ok_or_else(|| Failure::usage(format!("--types: there is no column {name:?}")))?;
        *chosen = *given;
    }
    Ok(types)
}

/// Detects the type of a cell. Numbers with leading zeros stay strings, because they are usually codes.
fn infer(cell: &str) -> Bson {
    match cell {
        "true" => return Bson::Boolean(true),
        "false" => return Bson::Boolean(false),
        _ => {}
    }
    let digits = cell.strip_prefix('-').unwrap_or(cell);
    let leading_zero = digits.len() > 1 && digits.starts_with('0') && !digits.starts_with("0.");
    let numeric = digits.starts_with(|c: char| c.is_ascii_digit())
        && digits.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'.' | b'e' | b'E' | b'-' | b'+'));
    if numeric && !leading_zero {
        if let Ok(number) = literal::parse(cell) {
            return number;
        }
    } else if cell.len() >= 20 && cell.as_bytes().get(10) == Some(&b'T') {
        if let Ok(date) = bson::DateTime::parse_rfc3339_str(cell) {
            return Bson::DateTime(date);
        }
    } else if let Some(json) =
        cell.get(..1).filter(|first| matches!(*first, "{" | "[")).and_then(|_| literal::parse(cell).ok())
    {
        return json;
    }
    Bson::String(cell.to_owned())
}
