//! Errors, warnings and the reasons for refused records. Each names its cause, and the setting that may help.

use std::io;

use crate::doubt::Doubt;
use crate::options::{ColumnType, DecimalMark, ReadOptions, RowKind};

/// Longest excerpt of the input in a message, in characters.
const EXCERPT_CHARACTERS_MAX: usize = 60;

/// A field of [`ReadOptions`] that a message points to. The caller knows how its user sets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// `format`
    Format,
    /// `encoding`
    Encoding,
    /// This value of `records`.
    Records(String),
    /// `delimiter`
    Delimiter,
    /// `quotes`
    Quotes,
    /// `sheet`
    Sheet,
    /// `skip_lines`
    SkipLines,
    /// `header`
    Header,
    /// This entry in `skip_rows`.
    SkipRows(RowKind),
    /// This entry in `keep_rows`.
    KeepRows(RowKind),
    /// `merged_cells`
    MergedCells,
    /// `columns`
    Columns,
    /// This entry in `types`.
    Type(String, ColumnType),
    /// `decimal_mark`
    DecimalMark,
    /// This entry in `column_marks`.
    ColumnMark(String, DecimalMark),
    /// `first_year`
    FirstYear,
    /// `missing`
    Missing,
    /// `flat`
    Flat,
}

impl Setting {
    /// Whether `options` decide it, in either way.
    pub(crate) fn is_given(&self, options: &ReadOptions) -> bool {
        match self {
            Setting::Format => options.format.is_some(),
            Setting::Encoding => options.encoding.is_some(),
            Setting::Records(_) => options.records.is_some(),
            Setting::Delimiter => options.delimiter.is_some(),
            Setting::Quotes => options.quotes.is_some(),
            Setting::Sheet => options.sheet.is_some(),
            Setting::SkipLines => options.skip_lines.is_some(),
            Setting::Header => options.header.is_some() || !options.columns.is_empty(),
            Setting::SkipRows(kind) | Setting::KeepRows(kind) => {
                options.skip_rows.contains(kind) || options.keep_rows.contains(kind)
            }
            Setting::MergedCells => options.merged_cells.is_some(),
            Setting::Columns => !options.columns.is_empty(),
            Setting::Type(column, _) => options.types.iter().any(|(name, _)| name == column),
            Setting::DecimalMark => options.decimal_mark.is_some(),
            Setting::ColumnMark(column, _) => options.column_marks.iter().any(|(name, _)| name == column),
            Setting::FirstYear => options.first_year.is_some(),
            Setting::Missing => options.missing.is_some(),
            Setting::Flat => options.flat,
        }
    }
}

/// Something that is wrong with the input, or worth knowing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// What it is and where, without a full stop.
    pub text: String,
    /// The settings that may help.
    pub settings: Vec<Setting>,
}

impl Problem {
    pub(crate) fn new(text: impl Into<String>) -> Problem {
        Problem { text: text.into(), settings: Vec::new() }
    }

    pub(crate) fn see(mut self, setting: Setting) -> Problem {
        self.settings.push(setting);
        self
    }
}

/// Why a file cannot be read to its end.
#[derive(Debug)]
pub enum Error {
    /// Reading or unpacking has failed.
    Io(io::Error),
    /// The content is invalid or of another format.
    Content(Problem),
    /// The content has several plausible readings.
    Ambiguous(Doubt),
    /// The options do not fit this file.
    Options(Problem),
}

impl Error {
    pub(crate) fn content(text: impl Into<String>) -> Error {
        Error::Content(Problem::new(text))
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Error {
        Error::Io(error)
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Error {
        Error::Content(problem)
    }
}

impl From<Doubt> for Error {
    fn from(doubt: Doubt) -> Error {
        Error::Ambiguous(doubt)
    }
}

/// The start of `text` in quotes, for a message.
pub(crate) fn excerpt(text: &str) -> String {
    let start: String = text.chars().take(EXCERPT_CHARACTERS_MAX).collect();
    format!("{start:?}{}", if start.len() < text.len() { "..." } else { "" })
}

/// Counts cases of one kind, and remembers the first for a message.
#[derive(Clone, Debug, Default)]
pub(crate) struct Tally {
    pub(crate) count: u64,
    /// The first case, as `"NA" in line 3`.
    pub(crate) first: String,
    pub(crate) first_line: u64,
    /// The start of its text.
    pub(crate) first_text: String,
}

impl Tally {
    pub(crate) fn add(&mut self, text: &str, line: u64) {
        if self.count == 0 {
            self.first = format!("{} in line {line}", excerpt(text));
            self.first_line = line;
            self.first_text = text.chars().take(EXCERPT_CHARACTERS_MAX).collect();
        }
        self.count += 1;
    }

    pub(crate) fn any(&self) -> bool {
        self.count > 0
    }

    /// Itself, if there is a case.
    pub(crate) fn cases(&self) -> Option<&Tally> {
        self.any().then_some(self)
    }
}

impl std::fmt::Display for Tally {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.count {
            0 | 1 => f.write_str(&self.first),
            count => write!(f, "{} and {} more", self.first, count - 1),
        }
    }
}
