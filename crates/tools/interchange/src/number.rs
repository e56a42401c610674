//! Numbers as people write them: with either decimal mark, with separators between thousands, or with an exponent.

use std::io::Write;

use crate::options::DecimalMark;

/// Every decimal number with this many digits survives the conversion to a double.
const DOUBLE_DIGITS: usize = 15;
/// Separators of thousands beside the point and the comma: spaces of four widths, and the Swiss apostrophes.
const SEPARATORS: [char; 6] = [' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '\u{2019}'];

/// How a number was written.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Spelling {
    /// The number of digits after the decimal mark.
    pub(crate) scale: usize,
    pub(crate) has_exponent: bool,
    /// The separator of thousands.
    pub(crate) separator: Option<char>,
    /// As in `007` or `+4930123`: the number would lack a part of the text.
    pub(crate) is_code: bool,
    /// As in `12E3`, `555 123 456` or `192.168.100.200`: a number only among other numbers with fractions.
    pub(crate) is_doubtful: bool,
}

impl Spelling {
    pub(crate) fn is_integer(self) -> bool {
        self.scale == 0 && !self.has_exponent
    }
}

/// Reads a number, and leaves it in `plain` in the form that `str::parse` accepts.
pub(crate) fn read(text: &str, mark: DecimalMark, plain: &mut String) -> Option<Spelling> {
    let (mark, other_mark) = if mark == DecimalMark::Point { ('.', ',') } else { (',', '.') };
    plain.clear();
    let mut rest = match text.strip_prefix(['-', '\u{2212}']) {
        Some(rest) => {
            plain.push('-');
            rest
        }
        None => text.strip_prefix('+').unwrap_or(text),
    };
    let mut spelling = Spelling::default();
    let has_zero_first = rest.starts_with('0');
    let leading = digits(&mut rest, plain);
    let mut groups = 0;
    while let Some(separator) = rest.chars().next().filter(|c| *c == other_mark || SEPARATORS.contains(c)) {
        rest = rest.strip_prefix(separator)?;
        let is_same = *spelling.separator.get_or_insert(separator) == separator;
        if !is_same || has_zero_first || !(1..=3).contains(&leading) || digits(&mut rest, plain) != 3 {
            return None;
        }
        groups += 1;
    }
    if let Some(fraction) = rest.strip_prefix(mark) {
        rest = fraction;
        plain.push('.');
        spelling.scale = Some(digits(&mut rest, plain)).filter(|scale| *scale > 0)?;
    }
    if leading + spelling.scale == 0 {
        return None;
    }
    if let Some(exponent) = rest.strip_prefix(['e', 'E']) {
        let is_signed = exponent.starts_with(['+', '-']);
        spelling.has_exponent = true;
        spelling.is_doubtful = spelling.scale == 0 && !is_signed && (leading > 1 || rest.starts_with('E'));
        plain.push_str(if exponent.starts_with('-') { "e-" } else { "e" });
        rest = exponent.get(usize::from(is_signed)..)?;
        if digits(&mut rest, plain) == 0 {
            return None;
        }
    }
    spelling.is_code = (has_zero_first && leading > 1) || (text.starts_with('+') && spelling.is_integer());
    spelling.is_doubtful |=
        spelling.is_integer() && matches!((spelling.separator, groups), (Some(' '), _) | (Some('.'), 3));
    rest.is_empty().then_some(spelling)
}

/// Moves the digits at the start of `rest` to `plain`, and returns their number.
fn digits(rest: &mut &str, plain: &mut String) -> usize {
    let length = rest.bytes().take_while(u8::is_ascii_digit).count();
    let (digits, after) = rest.split_at(length);
    plain.push_str(digits);
    *rest = after;
    length
}

/// The digits of `plain` from the first that is not zero.
fn significant(plain: &[u8]) -> impl Iterator<Item = &u8> {
    let mantissa = plain.iter().take_while(|byte| !matches!(byte, b'e' | b'E'));
    mantissa.filter(|byte| byte.is_ascii_digit()).skip_while(|digit| **digit == b'0')
}

/// The number of digits of `plain` without the zeros at both ends.
fn precision(plain: &str) -> usize {
    (1..)
        .zip(significant(plain.as_bytes()))
        .filter(|(_, digit)| **digit != b'0')
        .last()
        .map_or(0, |(at, _)| at)
}

/// Whether the nearest double gives the digits of `plain` back.
pub(crate) fn fits_double(plain: &str) -> bool {
    if plain.len() <= DOUBLE_DIGITS && !plain.contains(['e', 'E']) {
        return true;
    }
    let (Ok(double), digits) = (plain.parse::<f64>(), precision(plain)) else { return false };
    if digits == 0 || (double.is_normal() && digits <= DOUBLE_DIGITS) {
        return true;
    }
    let prints = |form: std::fmt::Arguments<'_>| {
        let mut printed = [0; 64];
        printed.as_mut_slice().write_fmt(form).is_ok()
            && significant(&printed).eq(significant(plain.as_bytes()).take(digits))
    };
    // Programs print a double with the fewest digits that identify it, or with a fixed number of them.
    double.is_finite()
        && (prints(format_args!("{double:e}"))
            || (digits < 50 && prints(format_args!("{double:.*e}", digits - 1))))
}

/// `text` without a currency sign, with ASCII for full-width digits, and with a minus first for `(3.50)` and `3.50-`. These are numbers
/// only if the user says so: brackets may mean something else, and currencies may differ.
pub(crate) fn undecorated(text: &str) -> String {
    let narrow = |c: char| match c {
        '\u{ff01}'..='\u{ff5e}' => char::from_u32(u32::from(c) - 0xfee0).unwrap_or(c),
        other => other,
    };
    let text: String = text.chars().map(narrow).filter(|c| !"$€£¥₹".contains(*c)).collect();
    let text = text.trim();
    let in_brackets = text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
    match in_brackets.or_else(|| text.strip_suffix('-')) {
        Some(magnitude) => format!("-{}", magnitude.trim()),
        None => text.to_owned(),
    }
}

/// `plain` without the `.0` or `.00` that data frames and spreadsheets give to integers. Three zeros may be thousands.
pub(crate) fn whole(plain: &str) -> &str {
    plain.strip_suffix(".0").or(plain.strip_suffix(".00")).unwrap_or(plain)
}

/// The infinity that `text` names.
pub(crate) fn infinity(text: &str) -> Option<f64> {
    let word = text.strip_prefix(['-', '+']).unwrap_or(text);
    (word.eq_ignore_ascii_case("inf") || word.eq_ignore_ascii_case("infinity"))
        .then(|| if text.starts_with('-') { f64::NEG_INFINITY } else { f64::INFINITY })
}
