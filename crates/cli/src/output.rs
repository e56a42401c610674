//! Standard output and the terminal, for all subcommands.
//!
//! Writing returns errors and does not panic, so a command ends quietly when the reader closes its pipe.

use std::io::{IsTerminal, Write};

use bson::Document;

use crate::failure::Failure;
use crate::literal::json;
use crate::literal::print::{self, printable};

/// Width if the output is not a terminal, in columns.
const WIDTH_DEFAULT: usize = 100;

/// Whether standard output is a terminal that supports colours.
pub fn is_terminal() -> bool {
    std::io::stdout().is_terminal() && std::env::var_os("NO_COLOR").is_none()
}

/// The colours for documents: none unless standard output is a terminal.
pub fn palette() -> print::Palette {
    if is_terminal() { print::Palette::coloured() } else { print::Palette::plain() }
}

/// Width of the terminal, in columns.
pub fn width() -> usize {
    match comfy_table::Table::new().width() {
        Some(columns) if columns >= 20 => usize::from(columns),
        _ => WIDTH_DEFAULT,
    }
}

/// Width for tables. A pipe has no end of a line at which a value would have to be broken.
pub fn table_width() -> usize {
    if std::io::stdout().is_terminal() { width() } else { usize::from(u16::MAX) }
}

/// Writes one line to standard output, with control characters escaped (see [`printable`]).
pub fn say(line: impl std::fmt::Display) -> Result<(), Failure> {
    say_verbatim(printable(&line.to_string()))
}

/// Writes stored data as one line: escaped for a terminal, and unchanged for a program that reads it.
pub fn say_data(line: impl std::fmt::Display) -> Result<(), Failure> {
    if std::io::stdout().is_terminal() { say(line) } else { say_verbatim(line) }
}

/// Writes one line that may have escape sequences of its own. The caller has escaped the names and values in it.
pub fn say_verbatim(line: impl std::fmt::Display) -> Result<(), Failure> {
    writeln!(std::io::stdout().lock(), "{line}")?;
    Ok(())
}

/// Writes one line to standard error. Ignores errors, because there is nowhere to report them.
pub fn warn(line: impl std::fmt::Display) {
    let _ = writeln!(std::io::stderr().lock(), "{}", printable(&line.to_string()));
}

/// A number of documents as text.
pub fn documents(count: u64) -> String {
    if count == 1 { "1 document".to_owned() } else { format!("{} documents", grouped(count)) }
}

/// Writes a document as one line of relaxed Extended JSON.
pub fn json_line(document: &Document) -> Result<(), Failure> {
    say_verbatim(json::document_line(document, json::Form::Relaxed))
}

/// A progress bar on standard error, which is only drawn on a terminal. `{rate}` is the rate as a whole number.
pub fn progress(length: Option<u64>, template: &str) -> indicatif::ProgressBar {
    let bar = match length {
        Some(length) => indicatif::ProgressBar::new(length),
        None => indicatif::ProgressBar::new_spinner(),
    };
    let style = indicatif::ProgressStyle::with_template(template)
        .expect("the templates are constants")
        .with_key("rate", |state: &indicatif::ProgressState, out: &mut dyn std::fmt::Write| {
            let _ = write!(out, "{}/s", grouped(state.per_sec() as u64));
        })
        .progress_chars("=> ");
    bar.with_style(style)
}

/// Formats a number with commas between the thousands.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push(',');
        }
        out.push(digit);
    }
    out
}
