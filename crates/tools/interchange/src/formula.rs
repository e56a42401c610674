//! Text that a spreadsheet would run as a formula, and the apostrophe that prevents it.
//!
//! The characters are those of OWASP's page on CSV injection. Always holds: [`unguarded`] undoes the guard for every text, because
//! text that already looks guarded gets another apostrophe.

/// Makes a spreadsheet treat the cell as text.
pub(crate) const GUARD: char = '\'';

/// Whether `text` must be written after a [`GUARD`].
pub(crate) fn needs_guard(text: &str) -> bool {
    let text = text.trim_start_matches(GUARD);
    text.starts_with(['\t', '\r', '\n'])
        || text.trim_start().starts_with(['=', '+', '-', '@', '\u{ff1d}', '\u{ff0b}', '\u{ff0d}', '\u{ff20}'])
}

/// The text of a cell such as `="01234"`, by which programs keep a spreadsheet from making a number of it.
pub(crate) fn constant(cell: &str) -> Option<&str> {
    cell.strip_prefix("=\"")?.strip_suffix('"').filter(|text| !text.contains('"'))
}

/// The text of a guarded cell, or `None` for another cell.
pub(crate) fn unguarded(cell: &str) -> Option<&str> {
    cell.strip_prefix(GUARD).filter(|text| needs_guard(text))
}
