//! Finds the syntax of delimited text: tries each usual delimiter on the first rows, and takes the one that gives the most regular table.

use super::delimited::{Delimited, Dialect, FENCE};
use super::header::{has_row_names, table_start};
use super::row::{self, Row};
use crate::buffer::{Buffer, next_line};
use crate::number;
use crate::options::{DecimalMark, Format, Quotes, ReadOptions, RowKind};
use crate::problem::{Error, Setting};
use crate::warning::{Doubt, Warnings};

/// Number of bytes that are tried.
const SAMPLE_BYTES: usize = 1 << 20;
/// Of two that fit equally well the first one wins, because it is rarer in text.
const DELIMITERS: [u8; 4] = *b"\t;|,";
/// These are never chosen, because text has them too.
const RARE_DELIMITERS: [char; 5] = [' ', ':', '^', '~', '\u{1f}'];

/// The first rows in one dialect.
pub(crate) struct Trial {
    pub(crate) dialect: Dialect,
    pub(crate) sample: Vec<Row>,
    /// The number of cells in the first row of the table.
    columns: usize,
    /// Up to 2 for each row that fits the first one.
    score: usize,
}

impl Trial {
    /// The best trial for `text`. `named` is the format that the options or the file's name give.
    pub(crate) fn best(
        mut text: Buffer<'_>,
        options: &ReadOptions,
        named: Option<Format>,
        warnings: &mut Warnings,
    ) -> Result<Trial, Error> {
        let is_complete = text.peek(SAMPLE_BYTES)?.len() < SAMPLE_BYTES;
        let head = text.window();
        let (lead_lines, is_fenced, declared) = lead(head);
        let run = |delimiter| {
            let dialect = Dialect {
                delimiter,
                quotes: options.quotes.unwrap_or(Quotes::Doubled),
                skip_lines: options.skip_lines.unwrap_or_default().max(lead_lines),
                is_fenced,
                skips_comments: options.skip_rows.contains(&RowKind::Comment),
                verbatim: options.verbatim,
            };
            Trial::run(head, is_complete, dialect, options)
        };
        if let Some(delimiter) =
            options.delimiter.or((options.format == Some(Format::Tsv)).then_some(b'\t')).or(declared)
        {
            return run(delimiter);
        }
        let mut trials = Vec::new();
        for delimiter in DELIMITERS {
            trials.push(run(delimiter)?);
        }
        trials.sort_by_key(|trial| std::cmp::Reverse((trial.columns > 1, trial.score)));
        let mut tables = trials.iter().filter(|trial| trial.columns > 1);
        match (tables.next(), tables.next()) {
            (Some(best), Some(second)) if best.score == second.score => {
                let (best, second) = (best.dialect.delimiter_name(), second.dialect.delimiter_name());
                let text = format!("the delimiter is taken to be {best}, but {second} fits as well");
                warnings.doubt(Doubt::new(text, Setting::Delimiter));
            }
            (Some(_), _) => {}
            (None, _) => return run(single_column(&trials, named, warnings)),
        }
        Ok(trials.swap_remove(0))
    }

    fn run(head: &[u8], is_complete: bool, dialect: Dialect, options: &ReadOptions) -> Result<Trial, Error> {
        let mut rows = Delimited::new(Buffer::new(Box::new(head)), dialect);
        let mut sample = row::sample(&mut rows)?;
        let is_cut = !is_complete && sample.pop_if(|row| row.is_unterminated).is_some();
        // The end of the sample may be inside quotes. The survey then finds the convention.
        if let Some(quotes) = rows.quote_use.better(dialect).filter(|_| options.quotes.is_none() && !is_cut) {
            return Trial::run(head, is_complete, Dialect { quotes, ..dialect }, options);
        }
        let table = sample.get(table_start(&sample, options)..).unwrap_or_default();
        let columns = match options.columns.len() {
            0 => {
                table.first().map_or(0, Row::len)
                    + usize::from(has_row_names(table, dialect.delimiter, options))
            }
            given => given,
        };
        let fit = |row: &Row| match row.fault.is_none() && row.width() <= columns && row.len() > 1 {
            true => 1 + usize::from(row.len() >= columns),
            false => 0,
        };
        let score = table.iter().map(fit).sum::<usize>().saturating_sub(rows.quote_use.strays() as usize);
        Ok(Trial { dialect, sample, columns, score })
    }

    /// Whether the text is a table beyond doubt: it has several columns, and most rows have them.
    pub(crate) fn is_convincing(&self) -> bool {
        self.columns > 1 && self.score > self.sample.len()
    }
}

/// The delimiter for a header with one name.
fn single_column(trials: &[Trial], named: Option<Format>, warnings: &mut Warnings) -> u8 {
    let rows = |delimiter| {
        let trial = trials.iter().find(|trial| trial.dialect.delimiter == delimiter);
        trial.and_then(|trial| trial.sample.get(1..)).unwrap_or_default()
    };
    let is_number =
        |row: &Row| number::read(row.cell(0).text, DecimalMark::Comma, &mut String::new()).is_some();
    if rows(b',').iter().any(|row| row.len() > 1)
        && rows(b';').iter().all(|row| row.len() == 1 && is_number(row))
    {
        return b';';
    }
    let chosen = if named == Some(Format::Tsv) { b'\t' } else { b',' };
    for trial in trials.iter().filter(|trial| trial.dialect.delimiter != chosen) {
        let rows = rows(trial.dialect.delimiter);
        if rows.len() > 1 && rows.iter().all(|row| row.len() > 1) {
            let name = trial.dialect.delimiter_name();
            let text = format!("the header has one column, but each row below it has {name}");
            warnings.doubt(Doubt::new(text, Setting::Delimiter).or(Setting::SkipLines));
        }
    }
    let whole = trials.iter().find(|trial| trial.dialect.delimiter == chosen);
    if let Some(rare) =
        whole.and_then(|trial| RARE_DELIMITERS.into_iter().find(|rare| splits(&trial.sample, *rare)))
    {
        let text = format!("the table has one column, but {:?} would split each row alike", rare.to_string());
        warnings.doubt(Doubt::new(text, Setting::Delimiter));
    }
    chosen
}

/// Whether `delimiter` gives all `rows` the same number of cells. Names have spaces too, so a space must also give a number.
fn splits(rows: &[Row], delimiter: char) -> bool {
    let parts = |row| Row::label(row).split(delimiter).filter(|part| delimiter != ' ' || !part.is_empty());
    let [first, below @ ..] = rows else { return false };
    let is_number = |part: &str| number::read(part, DecimalMark::Point, &mut String::new()).is_some();
    let width = parts(first).count();
    width > 1
        && !below.is_empty()
        && below
            .iter()
            .all(|row| parts(row).count() == width && (delimiter != ' ' || parts(row).any(is_number)))
}

/// The number of lines before the table that are syntax, whether a Markdown fence is among them, and the delimiter that Excel's
/// `sep=;` declares.
fn lead(head: &[u8]) -> (u64, bool, Option<u8>) {
    fn rest(text: &[u8], skips_line: bool) -> &[u8] {
        if skips_line {
            next_line(text, 0, true).and_then(|start| text.get(start..)).unwrap_or_default()
        } else {
            text
        }
    }
    let is_fenced = head.starts_with(FENCE.as_bytes());
    let line = rest(head, is_fenced);
    let has_type = is_type_line(line);
    let line = rest(line, has_type);
    let declared = match line.strip_prefix(b"\"").unwrap_or(line) {
        [b's' | b'S', b'e' | b'E', b'p' | b'P', b'=', delimiter @ (b'\t' | b' '..=b'~'), rest @ ..] => {
            matches!(rest, [] | [b'\r' | b'\n' | b'"', ..]).then_some(*delimiter)
        }
        _ => None,
    };
    (u64::from(is_fenced) + u64::from(has_type) + u64::from(declared.is_some()), is_fenced, declared)
}

/// Whether `text` begins with a line such as `#TYPE System.IO.FileInfo`, which PowerShell writes above the header.
fn is_type_line(text: &[u8]) -> bool {
    let Some(name) = text.strip_prefix(b"#TYPE ") else { return false };
    matches!(
        name.iter().find(|byte| !byte.is_ascii_alphanumeric() && **byte != b'_'),
        Some(b'.' | b'\r' | b'\n')
    )
}

impl Dialect {
    pub(crate) fn delimiter_name(self) -> String {
        match self.delimiter {
            b'\t' => "a tab".to_owned(),
            other => format!("\"{}\"", other.escape_ascii()),
        }
    }
}
