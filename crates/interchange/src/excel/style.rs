//! A workbook stores dates as numbers. Only the number format of a cell's style tells them apart (ECMA-376, part 1, 18.8.30).

use std::collections::HashMap;
use std::fmt::Write;

use super::xml::{Tag, Xml, attribute, damaged};
use crate::problem::Error;

const STYLES_MAX: usize = 1 << 20;
const DAY_MS: i64 = 86_400_000;
/// The numbers of 1 January 1970 in the two date systems, and of the day after 31 December 9999.
const EPOCH_1900: i64 = 25_569;
const EPOCH_1904: i64 = 24_107;
const DAYS_MAX: f64 = 2_958_466.0;

/// What the number in a cell means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Style {
    Number,
    /// An integer that is shown with leading zeros up to this many digits, such as a postal code.
    Padded(u8),
    Date,
    /// A time of day, or a duration.
    Time,
}

/// The styles, by the positions that cells refer to.
pub(super) fn read(mut xml: Xml<'_>) -> Result<Vec<Style>, Error> {
    let (mut custom, mut styles, mut is_for_cells) = (HashMap::new(), Vec::new(), false);
    while let Some(tag) = xml.next()? {
        let id = |tag| attribute(tag, b"numFmtId").parse::<u32>().unwrap_or_default();
        match &tag {
            Tag::Open(tag) => match tag.local_name().as_ref() {
                b"numFmt" => drop(custom.insert(id(tag), Style::of_code(&attribute(tag, b"formatCode")))),
                b"cellXfs" => is_for_cells = true,
                b"xf" if is_for_cells => {
                    styles.push(custom.get(&id(tag)).copied().unwrap_or(Style::built_in(id(tag))))
                }
                _ => {}
            },
            Tag::Close(tag) => is_for_cells &= tag.local_name().as_ref() != b"cellXfs",
            Tag::Other => {}
        }
        if styles.len() + custom.len() > STYLES_MAX {
            return Err(damaged(format!("it has more than {STYLES_MAX} styles")));
        }
    }
    Ok(styles)
}

impl Style {
    fn built_in(id: u32) -> Style {
        match id {
            14..=17 | 22 | 27..=31 | 36 | 50..=51 | 54 | 57..=58 => Style::Date,
            18..=21 | 32..=33 | 45..=47 => Style::Time,
            _ => Style::Number,
        }
    }

    fn of_code(code: &str) -> Style {
        // Without literal text, colours and locales.
        let (mut letters, mut rest) = (String::new(), code.chars().map(|c| c.to_ascii_lowercase()));
        while let Some(character) = rest.next() {
            match character {
                '"' => drop(rest.find(|c| *c == '"')),
                '\\' | '_' | '*' => drop(rest.next()),
                '[' => {
                    let inner: String = rest.by_ref().take_while(|c| *c != ']').collect();
                    if inner.chars().all(|c| "hms".contains(c)) {
                        return Style::Time;
                    }
                }
                other => letters.push(other),
            }
        }
        // The first section is for positive numbers. These signs are shown as they are, even without a backslash.
        let digits = letters.split(';').next().unwrap_or_default().replace(['-', ' ', '(', ')'], "");
        if digits.len() > 1 && digits.bytes().all(|byte| byte == b'0') {
            return u8::try_from(digits.len()).map_or(Style::Number, Style::Padded);
        }
        match (letters.contains(['y', 'd']), letters.contains(['h', 's'])) {
            (false, true) => Style::Time,
            (false, false) if !letters.contains('m') => Style::Number,
            _ => Style::Date,
        }
    }

    /// Appends the text of the number `stored`, as delimited text would have it.
    pub(super) fn write(self, stored: &str, is_1904: bool, out: &mut String) {
        let Ok(number) = stored.parse::<f64>() else { return out.push_str(stored) };
        let is_whole = number.fract() == 0.0 && number.abs() < 1e15;
        let milliseconds = (number * DAY_MS as f64).round() as i64;
        let _ = match self {
            Style::Date if (-DAYS_MAX..DAYS_MAX).contains(&number) => {
                // The system of 1900 counts a 29 February that this year did not have.
                let epoch =
                    if is_1904 { EPOCH_1904 } else { EPOCH_1900 - i64::from((0.0..60.0).contains(&number)) };
                let date = bson::DateTime::from_millis(milliseconds - epoch * DAY_MS);
                out.write_str(protocol::literal::date::write(date).as_deref().unwrap_or(stored))
            }
            Style::Time if (0.0..DAYS_MAX).contains(&number) => {
                let (seconds, fraction) = (milliseconds / 1000, milliseconds % 1000);
                write!(out, "{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
                    .and_then(|()| if fraction > 0 { write!(out, ".{fraction:03}") } else { Ok(()) })
            }
            Style::Padded(width) if is_whole => write!(out, "{number:0width$}", width = usize::from(width)),
            // Libraries store integers with more digits than a double has.
            _ if stored.bytes().skip(1).all(|byte| byte.is_ascii_digit()) => out.write_str(stored),
            _ if is_whole => write!(out, "{number}"),
            _ => write!(out, "{number:?}"),
        };
    }
}
