//! Errors, warnings and the reasons for refused records. Each names its cause, and the setting that may help.

use std::io;

use crate::options::ColumnType;

/// Longest excerpt of the input in a message, in characters.
const EXCERPT_CHARACTERS_MAX: usize = 60;

/// A field of [`ReadOptions`](crate::ReadOptions) that overrides a guess. The caller knows how its user sets it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// `format`
    Format,
    /// `encoding`
    Encoding,
    /// `delimiter`
    Delimiter,
    /// `quotes`
    Quotes,
    /// `sheet`
    Sheet,
    /// `skip_lines`
    SkipLines,
    /// This value of `header`.
    Header(bool),
    /// `columns`
    Columns,
    /// This entry in `types`.
    Type(String, ColumnType),
    /// `decimal_mark`
    DecimalMark,
    /// `date_order`
    DateOrder,
    /// `first_year`
    FirstYear,
    /// `missing`
    Missing,
    /// `flat`
    Flat,
    /// `array_indexes`
    ArrayIndexes,
}

/// Something that is wrong with the input, or doubtful.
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
    /// The content is invalid, ambiguous or of another format.
    Content(Problem),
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
}

impl Tally {
    pub(crate) fn add(&mut self, text: &str, line: u64) {
        if self.count == 0 {
            self.first = format!("{} in line {line}", excerpt(text));
            self.first_line = line;
        }
        self.count += 1;
    }

    pub(crate) fn any(&self) -> bool {
        self.count > 0
    }

    /// Says `what` the cases are, if there are any.
    pub(crate) fn warning(&self, what: &str) -> Option<Problem> {
        self.any().then(|| Problem::new(format!("{what}: {self}")))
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
