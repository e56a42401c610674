//! Text that a spreadsheet would run as a formula, and the apostrophe that prevents it.
//!
//! The characters are those of OWASP's page on CSV injection. A spreadsheet that splits a file at another delimiter overlooks its quotes,
//! so each **part** of a text after a delimiter or a line end may become a cell too. Always holds: [`unguarded_parts`] and then
//! [`unguarded`] undo [`guarded`] for every text, because text that already looks guarded gets another apostrophe.

use std::borrow::Cow;

/// Makes a spreadsheet treat the cell as text.
const GUARD: char = '\'';
const SIGNS: [char; 8] = ['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'];

fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches(GUARD);
    text.starts_with(['\t', '\r', '\n']) || text.trim_start().starts_with(SIGNS)
}

/// The positions of the parts that need a guard. The file's own `delimiter` begins no part, because quotes protect from it.
fn risky_parts(text: &str, delimiter: u8) -> impl Iterator<Item = usize> {
    let is_break = move |c: char| matches!(c, ',' | ';' | '\t' | '\r' | '\n') && c != char::from(delimiter);
    text.match_indices(is_break).filter_map(move |(at, mark)| {
        let part = text.get(at + 1..)?.trim_start_matches(GUARD);
        let part = part.trim_start_matches(|c: char| c == '"' || (c.is_whitespace() && !is_break(c)));
        // An array such as `[1, -2]` stays valid JSON.
        let is_number = || {
            part.split(',').next().is_some_and(|it| it.trim_end_matches([']', '}']).parse::<f64>().is_ok())
        };
        (part.starts_with(SIGNS) && !(mark == "," && is_number())).then_some(at + 1)
    })
}

/// `text` with its guards. Unless it `is_text`, it may begin with a sign, as a number does.
pub(crate) fn guarded(text: &str, is_text: bool, delimiter: u8) -> Cow<'_, str> {
    let (mut out, mut from) = (String::new(), 0);
    for at in (is_text && needs_guard(text)).then_some(0).into_iter().chain(risky_parts(text, delimiter)) {
        out.push_str(&text[from..at]);
        out.push(GUARD);
        from = at;
    }
    if out.is_empty() { text.into() } else { (out + &text[from..]).into() }
}

/// A quoted cell without the guards of its parts. `None` unless an export may have written it: then every risky part has a guard.
pub(crate) fn unguarded_parts(cell: &str, delimiter: u8) -> Option<String> {
    if !matches!(delimiter, b',' | b'\t') || !cell.contains(GUARD) {
        return None;
    }
    let (mut out, mut from) = (String::new(), 0);
    for at in risky_parts(cell, delimiter) {
        cell.get(at..)?.strip_prefix(GUARD)?;
        out.push_str(cell.get(from..at)?);
        from = at + 1;
    }
    cell.get(from..).filter(|_| from > 0).map(|rest| out + rest)
}

/// The text of a cell such as `="01234"`, by which programs keep a spreadsheet from making a number of it.
pub(crate) fn constant(cell: &str) -> Option<&str> {
    cell.strip_prefix("=\"")?.strip_suffix('"').filter(|text| !text.contains('"'))
}

/// Whether a cell may be text between single quotes, as in `'@home'`. An export puts such a cell between double quotes.
pub(crate) fn ends_with_guard(cell: &str) -> bool {
    cell.ends_with(GUARD)
}

/// The text of a guarded cell, or `None` for another cell.
pub(crate) fn unguarded(cell: &str) -> Option<&str> {
    cell.strip_prefix(GUARD).filter(|text| needs_guard(text))
}
