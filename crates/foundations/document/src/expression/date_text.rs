//! Dates as people write them: `Oct 20, 2020`, `Tue, 18 Jul 2017 18:04:13 +0000` or `02/08/2017 3pm`.
//!
//! `$dateFromString` without a format, `$toDate` and `$convert` accept these forms besides ISO 8601. A text consists of a
//! date, a time and a time zone in any order. The name of a weekday has no meaning.
//!
//! Invariant: a text that has a part twice, or anything else, is no date.

use super::date_format::{MONTHS, Parts, Reader};
use super::timezone::{HOUR_MS, MINUTE_MS, SECOND_MS, TimeZone};

const WEEKDAYS: [&str; 7] = ["Monday", "Tuesday", "Wednesday", "Thursday", "Friday", "Saturday", "Sunday"];
/// Abbreviations of offsets, with their minutes from UTC. One that is also the name of a region, like `CET`, has no summer time here.
const ABBREVIATIONS: [(i64, &[&str]); 23] = [
    (-600, &["HST"]),
    (-540, &["AKST"]),
    (-480, &["PST", "AKDT"]),
    (-420, &["MST", "PDT"]),
    (-360, &["CST", "MDT"]),
    (-300, &["EST", "CDT"]),
    (-240, &["AST", "EDT"]),
    (-210, &["NST"]),
    (-180, &["ADT"]),
    (0, &["Z", "UTC", "GMT", "WET"]),
    (60, &["CET", "MET", "WEST", "BST", "WAT"]),
    (120, &["CEST", "MEST", "EET", "SAST", "CAT"]),
    (180, &["EEST", "MSK", "EAT"]),
    (300, &["PKT"]),
    (420, &["WIB"]),
    (480, &["AWST", "HKT"]),
    (540, &["JST"]),
    (570, &["ACST"]),
    (600, &["AEST"]),
    (630, &["ACDT"]),
    (660, &["AEDT"]),
    (720, &["NZST"]),
    (780, &["NZDT"]),
];
/// Letters of a short name.
const SHORT: usize = 3;

/// The parts that were found so far.
#[derive(Default)]
struct Found {
    parts: Parts,
    has_time: bool,
    named_zone: Option<TimeZone>,
}

/// Parses a date. `zone` applies if the text has no time zone; it must not have one then.
pub(super) fn parse(text: &str, zone: Option<&TimeZone>) -> Option<i64> {
    let mut reader = Reader { rest: text };
    let mut found = Found::default();
    loop {
        reader.rest = reader.rest.trim_start_matches(|letter: char| letter == ',' || is_space(letter));
        match reader.rest.bytes().next() {
            None => break,
            Some(b'0'..=b'9') => found.number(&mut reader)?,
            Some(b'+' | b'-') => found.offset(&mut reader)?,
            Some(_) => found.word(&mut reader)?,
        }
        // The digits after a part belong to it, so it is another one than it seemed.
        if reader.rest.starts_with(|letter: char| letter.is_ascii_digit()) {
            return None;
        }
    }
    found.parts.month?;
    match (&found.named_zone, zone) {
        (Some(_), Some(_)) => None,
        (Some(named), None) => found.parts.moment(Some(named)),
        (None, zone) => found.parts.moment(zone),
    }
}

impl Found {
    /// Parses a part that begins with a digit.
    fn number(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let count = reader.rest.bytes().take_while(u8::is_ascii_digit).count();
        let after = reader.rest.get(count..)?;
        match (count, after.bytes().next()) {
            (1 | 2, Some(b':')) => self.clock(reader),
            (1 | 2, _) if is_half_day(after) => self.clock(reader),
            (4, Some(separator @ (b'-' | b'/'))) => {
                let year = reader.digits(4, 4)?;
                reader.skip(separator.into())?;
                let month = month(reader)?;
                reader.skip(separator.into())?;
                let day = reader.digits(1, 2)?;
                self.date(year, month, day)?;
                self.clock_after_letter(reader)
            }
            (1 | 2, Some(separator @ (b'-' | b'/' | b'.'))) => {
                let first = reader.digits(1, 2)?;
                reader.skip(separator.into())?;
                let is_named = !reader.rest.starts_with(|letter: char| letter.is_ascii_digit());
                let second = month_or_day(reader)?;
                reader.skip(separator.into())?;
                let digits = reader.rest.bytes().take_while(u8::is_ascii_digit).count();
                let third = reader.digits(1, 4)?;
                match (separator, digits) {
                    (b'/', _) if !is_named => self.date(full_year(third, digits)?, first, second),
                    (b'-', 2) if !is_named => self.date(full_year(first, 2)?, second, third),
                    _ => self.date(full_year(third, digits)?, second, first),
                }
            }
            (8, _) => {
                let (year, month, day) = (reader.digits(4, 4)?, reader.digits(2, 2)?, reader.digits(2, 2)?);
                self.date(year, month, day)?;
                self.clock_after_letter(reader)
            }
            (4, _) => set(&mut self.parts.year, reader.digits(4, 4)?),
            (1 | 2, _) => {
                let day = reader.digits(1, 2)?;
                let suffix = ["st", "nd", "rd", "th"].into_iter().find(|suffix| after.starts_with(suffix));
                reader.rest = after.get(suffix.map_or(0, str::len)..)?;
                set(&mut self.parts.day, day)
            }
            _ => None,
        }
    }

    /// Parses the name of a month, a weekday or a time zone.
    fn word(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        let length = reader.rest.bytes().take_while(u8::is_ascii_alphabetic).count();
        let (word, rest) = reader.rest.split_at_checked(length)?;
        if let Some(month) = name(word, &MONTHS) {
            reader.rest = rest.strip_prefix('.').unwrap_or(rest);
            return set(&mut self.parts.month, month);
        }
        reader.rest = rest;
        if name(word, &WEEKDAYS).is_some() {
            return Some(());
        }
        match ABBREVIATIONS.iter().find(|(_, names)| names.iter().any(|name| word.eq_ignore_ascii_case(name)))
        {
            Some((0, _)) if rest.starts_with(['+', '-']) => self.offset(reader),
            Some((minutes, _)) => set(&mut self.parts.offset_ms, minutes * MINUTE_MS),
            None => set(&mut self.named_zone, TimeZone::parse(word).ok()?),
        }
    }

    fn offset(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        set(&mut self.parts.offset_ms, reader.offset()?)
    }

    fn date(&mut self, year: i64, month: i64, day: i64) -> Option<()> {
        set(&mut self.parts.year, year)?;
        set(&mut self.parts.month, month)?;
        set(&mut self.parts.day, day)
    }

    /// Parses the time that follows the letter `T` after a date, if there is one.
    fn clock_after_letter(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        if reader.skip('T').or_else(|| reader.skip('t')).is_some() { self.clock(reader) } else { Some(()) }
    }

    /// Parses `12:10`, `12:10:40.5`, `121040` or `3pm`.
    fn clock(&mut self, reader: &mut Reader<'_>) -> Option<()> {
        if std::mem::replace(&mut self.has_time, true) {
            return None;
        }
        let mut hour = reader.number(1, 2, 0, 23)?;
        let has_colons = reader.skip(':').is_some();
        let has_more = |reader: &Reader<'_>| reader.rest.starts_with(|letter: char| letter.is_ascii_digit());
        let (mut minute, mut second, mut millis) = (0, 0, 0);
        if has_colons || has_more(reader) {
            minute = reader.number(2, 2, 0, 59)?;
            if (has_colons && reader.skip(':').is_some()) || (!has_colons && has_more(reader)) {
                second = reader.number(2, 2, 0, 59)?;
                if reader.skip('.').is_some() {
                    millis = reader.millis()?;
                }
            }
        }
        if is_half_day(reader.rest) {
            let half = reader.rest.trim_start();
            let is_afternoon = half.starts_with(['p', 'P']);
            reader.rest = half.get(2..)?;
            hour = (1..=12).contains(&hour).then_some(hour % 12 + if is_afternoon { 12 } else { 0 })?;
        }
        self.parts.time_ms = hour * HOUR_MS + minute * MINUTE_MS + second * SECOND_MS + millis;
        Some(())
    }
}

/// Whether the character is white space between or around the parts of a date.
pub(super) fn is_space(letter: char) -> bool {
    matches!(letter, '\0' | '\u{a0}') || letter.is_ascii_whitespace()
}

/// Sets a part. Fails if the text had it before.
fn set<T>(part: &mut Option<T>, value: T) -> Option<()> {
    part.replace(value).is_none().then_some(())
}

/// Whether the text continues with `am` or `pm`.
fn is_half_day(text: &str) -> bool {
    let text = text.trim_start();
    let word = text.bytes().take_while(u8::is_ascii_alphabetic).count();
    word == 2
        && text.get(..2).is_some_and(|half| ["am", "pm"].iter().any(|name| half.eq_ignore_ascii_case(name)))
}

/// The position of a full or a short name, from 1.
fn name(word: &str, names: &[&str]) -> Option<i64> {
    let is_name = |name: &str| {
        word.eq_ignore_ascii_case(name)
            || name.get(..SHORT).is_some_and(|short| word.eq_ignore_ascii_case(short))
            || (name == "September" && word.eq_ignore_ascii_case("Sept"))
    };
    (1_i64..).zip(names).find(|(_, name)| is_name(name)).map(|(position, _)| position)
}

/// Parses the number or the name of a month.
fn month(reader: &mut Reader<'_>) -> Option<i64> {
    month_or_day(reader).filter(|month| (1..=12).contains(month))
}

/// Parses the name of a month, or a number that may be a day.
fn month_or_day(reader: &mut Reader<'_>) -> Option<i64> {
    let length = reader.rest.bytes().take_while(u8::is_ascii_alphabetic).count();
    if length == 0 {
        return reader.digits(1, 2);
    }
    let (word, rest) = reader.rest.split_at_checked(length)?;
    reader.rest = rest;
    name(word, &MONTHS)
}

/// The year that 4 or 2 digits represent: 70 is 1970, and 69 is 2069.
fn full_year(year: i64, digits: usize) -> Option<i64> {
    match (digits, year) {
        (4, _) => Some(year),
        (2, 70..) => Some(1900 + year),
        (2, _) => Some(2000 + year),
        _ => None,
    }
}
