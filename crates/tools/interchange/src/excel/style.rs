//! A workbook stores dates as numbers. Only the number format of a cell's style tells them apart (ECMA-376, part 1, 18.8.30).

use std::fmt::Write;

pub(super) const DAY_MS: i64 = 86_400_000;
/// The numbers of 1 January 1970 in the two date systems, and of the day after 31 December 9999.
pub(super) const EPOCH_1900: i64 = 25_569;
const EPOCH_1904: i64 = 24_107;
pub(super) const DAYS_MAX: f64 = 2_958_466.0;
/// From this many days on, a time is that of a date. Below, it is a sum of hours.
const TIME_DAYS_MAX: f64 = 367.0;

/// What the number in a cell means.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Style {
    #[default]
    Number,
    /// An integer such as a postal code, which is shown with fixed `zeros` before at least `width` digits.
    Padded {
        zeros: u8,
        width: u8,
    },
    Date,
    /// A time of day. The number may also have a date, which is not shown.
    Time,
    Duration,
}

impl Style {
    /// Appends the text of a number that is `stored` so, as delimited text would have it.
    pub(super) fn write(self, number: f64, stored: &str, is_1904: bool, out: &mut String) {
        let is_date = self == Style::Date || (self == Style::Time && number >= TIME_DAYS_MAX);
        let is_whole = number.fract() == 0.0 && number.abs() < 1e15;
        let milliseconds = (number * DAY_MS as f64).round() as i64;
        let _ = match self {
            _ if is_date && (-DAYS_MAX..DAYS_MAX).contains(&number) => {
                // The system of 1900 counts a 29 February that this year did not have.
                let epoch =
                    if is_1904 { EPOCH_1904 } else { EPOCH_1900 - i64::from((0.0..60.0).contains(&number)) };
                let date = bson::DateTime::from_millis(milliseconds - epoch * DAY_MS);
                out.write_str(protocol::literal::date::write(date).as_deref().unwrap_or(stored))
            }
            Style::Time | Style::Duration if number.abs() < DAYS_MAX => {
                let (seconds, fraction) = (milliseconds.abs() / 1000, milliseconds.abs() % 1000);
                out.extend((milliseconds < 0).then_some('-'));
                write!(out, "{:02}:{:02}:{:02}", seconds / 3600, seconds / 60 % 60, seconds % 60)
                    .and_then(|()| if fraction > 0 { write!(out, ".{fraction:03}") } else { Ok(()) })
            }
            Style::Padded { zeros, width } if is_whole => {
                out.extend((0..zeros).filter(|_| number >= 0.0).map(|_| '0'));
                write!(out, "{number:0width$}", width = usize::from(width))
            }
            // Libraries store integers with more digits than a double has.
            _ if stored.bytes().skip(1).all(|byte| byte.is_ascii_digit()) => out.write_str(stored),
            _ if is_whole => write!(out, "{number}"),
            _ => write!(out, "{number:?}"),
        };
    }
}
