//! Dates as people write them: `2024-03-05T10:00:00Z`, `2024/3/5`, `5.3.2024 10:00`, `3/5/2024 1:30 PM` or `5 Mar 2024`.
//!
//! A time without a zone is in UTC, whatever the zone of this machine is.

use jiff::civil::Date;

use crate::options::DateOrder;

/// As in POSIX's `strptime`.
pub(crate) const USUAL_FIRST_YEAR: u16 = 1969;
/// As in spreadsheets.
pub(crate) const EARLY_FIRST_YEAR: u16 = 1930;

const WEEKDAYS: [&str; 7] = ["monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// A date whose day and month may still be open to interpretation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WrittenDate {
    year: u32,
    /// Whether no part has four digits. Then `year` is only the last part.
    pub(crate) has_short_year: bool,
    /// The day and the month, in the order of the text.
    pair: (u32, u32),
    /// Their order, if the form fixes it.
    order: Option<DateOrder>,
    /// Whether points separate them. Then the day is first, unless the user says otherwise.
    has_points: bool,
    /// The time from midnight UTC of that day, in milliseconds.
    time: i64,
    pub(crate) has_zone: bool,
    /// Whether it has digits beyond milliseconds, which BSON cannot store.
    pub(crate) is_too_precise: bool,
}

impl WrittenDate {
    pub(crate) fn read(text: &str) -> Option<WrittenDate> {
        let mut rest = Scanner(text);
        if rest.name(&WEEKDAYS).is_some() {
            rest.separator();
        }
        let is_compact = matches!(rest.digits(), 8 | 14);
        let has_points = rest.0.trim_start_matches(|c: char| c.is_ascii_digit()).starts_with('.');
        let parts = if is_compact {
            // `05032024` has no month in its third pair, so it is refused.
            let year = rest.number(4, 4)?;
            [Part::Year(year), Part::Small(rest.number(2, 2)?), Part::Small(rest.number(2, 2)?)]
        } else {
            [rest.part()?, rest.separator().part()?, rest.separator().part()?]
        };
        let has_short_year = !parts.iter().any(|part| matches!(part, Part::Year(_)));
        // In `5 Mar 10:30:15`, the last part is an hour.
        if has_short_year && rest.0.starts_with(':') {
            return None;
        }
        rest.eat("日");
        let (year, pair, order) = match parts {
            [Part::Year(year), Part::Small(month) | Part::Month(month), Part::Small(day)]
            | [Part::Small(day), Part::Month(month), Part::Year(year) | Part::Small(year)]
            | [Part::Month(month), Part::Small(day), Part::Year(year) | Part::Small(year)] => {
                (year, (day, month), Some(DateOrder::DayFirst))
            }
            [Part::Small(first), Part::Small(second), Part::Year(year) | Part::Small(year)] => {
                (year, (first, second), None)
            }
            _ => return None,
        };
        let mut date = WrittenDate {
            year,
            has_short_year,
            pair,
            order,
            has_points,
            time: 0,
            has_zone: false,
            is_too_precise: false,
        };
        if !rest.0.is_empty() {
            let _ = rest.eat("T") || rest.eat(", ") || rest.eat(" ") || rest.eat(":");
            date.read_time(&mut rest, is_compact)?;
        }
        rest.0.is_empty().then_some(date)
    }

    /// Reads a date that needs no interpretation: one with a time and a zone, as in RFC 3339.
    pub(crate) fn read_instant(text: &str) -> Option<(i64, WrittenDate)> {
        if text.len() < 20 || !matches!(text.as_bytes().get(10), Some(b'T' | b' ')) {
            return None;
        }
        let date = WrittenDate::read(text)
            .filter(|date| date.has_zone && date.order.is_some() && !date.has_short_year)?;
        Some((date.milliseconds(None, USUAL_FIRST_YEAR)?, date))
    }

    fn read_time(&mut self, rest: &mut Scanner<'_>, is_compact: bool) -> Option<()> {
        let mut hour = rest.number(1, 2)?;
        let minute = (rest.eat(":") || is_compact).then(|| rest.number(2, 2))??;
        let second = if rest.eat(":") || rest.digits() == 2 && is_compact { rest.number(2, 2)? } else { 0 };
        let mut fraction = 0;
        if rest.eat(".") || rest.eat(",") {
            let digits = Some(rest.take_while(u8::is_ascii_digit)).filter(|digits| !digits.is_empty())?;
            fraction =
                digits.bytes().chain(*b"00").take(3).fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
            self.is_too_precise = digits.bytes().skip(3).any(|digit| digit != b'0');
        }
        rest.space();
        let is_afternoon = rest.eat("PM");
        if is_afternoon || rest.eat("AM") {
            hour = (1..=12).contains(&hour).then_some(hour % 12 + if is_afternoon { 12 } else { 0 })?;
            rest.space();
        }
        self.has_zone = rest.eat("Z") || rest.eat("UTC") || rest.eat("GMT");
        let mut offset = 0;
        let is_west = rest.eat("-");
        if is_west || rest.eat("+") {
            let hours = rest.number(2, 2).filter(|hours| *hours < 24)?;
            let minutes = if rest.eat(":") || !rest.0.is_empty() { rest.number(2, 2)? } else { 0 };
            offset =
                (minutes < 60).then_some(i64::from(hours * 60 + minutes))? * if is_west { -1 } else { 1 };
            self.has_zone = true;
        }
        self.time = ((i64::from(hour * 60 + minute) - offset) * 60 + i64::from(second)) * 1000 + fraction;
        (hour < 24 && minute < 60 && second <= 60).then_some(())
    }

    /// The only order in which this date is valid, if its form leaves the order open.
    pub(crate) fn required_order(&self) -> Option<DateOrder> {
        match (self.order, self.pair) {
            // `24/03/05` may begin with its year.
            (None, (13.., ..=12)) if !self.has_short_year || self.year > 31 => Some(DateOrder::DayFirst),
            (None, (..=12, 13..)) => Some(DateOrder::MonthFirst),
            _ => None,
        }
    }

    /// Whether two orders may give two valid dates.
    pub(crate) fn is_ambiguous(&self) -> bool {
        let (first, second) = self.pair;
        let is_open = self.has_short_year || (first != second && first.max(second) <= 12);
        self.order.is_none() && !self.has_points && is_open && self.required_order().is_none()
    }

    /// The milliseconds since 1970. `None` if there is no such day.
    pub(crate) fn milliseconds(&self, order: Option<DateOrder>, first_year: u16) -> Option<i64> {
        let ((first, second), first_year) = (self.pair, u32::from(first_year));
        let (year, month, day) = match self.order.or(order) {
            _ if self.has_short_year && order == Some(DateOrder::YearFirst) => (first, second, self.year),
            Some(DateOrder::YearFirst) => return None,
            Some(DateOrder::MonthFirst) => (self.year, first, second),
            _ => (self.year, second, first),
        };
        let year =
            if self.has_short_year { first_year + (year + 100 - first_year % 100) % 100 } else { year };
        let date = Date::new(year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()?;
        Some(date.duration_since(Date::constant(1970, 1, 1)).as_secs() * 1000 + self.time)
    }
}

enum Part {
    Year(u32),
    Small(u32),
    Month(u32),
}

/// The rest of a text.
struct Scanner<'t>(&'t str);

impl<'t> Scanner<'t> {
    /// `is_wanted` accepts only ASCII.
    fn take_while(&mut self, is_wanted: fn(&u8) -> bool) -> &'t str {
        let (taken, rest) = self.0.split_at(self.0.bytes().take_while(is_wanted).count());
        self.0 = rest;
        taken
    }

    fn eat(&mut self, word: &str) -> bool {
        let found = self.0.split_at_checked(word.len()).filter(|(start, _)| start.eq_ignore_ascii_case(word));
        found.inspect(|(_, rest)| self.0 = rest).is_some()
    }

    fn space(&mut self) {
        self.0 = self.0.trim_start();
    }

    fn number(&mut self, digits_min: usize, digits_max: usize) -> Option<u32> {
        let length = self.0.bytes().take(digits_max).take_while(u8::is_ascii_digit).count();
        let (digits, rest) = self.0.split_at(length);
        self.0 = rest;
        digits.parse().ok().filter(|_| length >= digits_min)
    }

    fn part(&mut self) -> Option<Part> {
        let digits = self.take_while(u8::is_ascii_digit);
        match digits.len() {
            1 | 2 => {
                let _ = ["st", "nd", "rd", "th"].iter().any(|ending| self.eat(ending));
                digits.parse().ok().map(Part::Small)
            }
            4 => digits.parse().ok().map(Part::Year),
            0 => self.name(&MONTHS).map(Part::Month),
            _ => None,
        }
    }

    /// The number of digits that follow.
    fn digits(&self) -> usize {
        self.0.bytes().take_while(u8::is_ascii_digit).count()
    }

    /// Takes three or more first letters of one of `names`, and returns its position, starting at 1.
    fn name(&mut self, names: &[&str]) -> Option<u32> {
        let mut rest = Scanner(self.0);
        let word = Some(rest.take_while(u8::is_ascii_alphabetic)).filter(|word| word.len() >= 3)?;
        let begins = |name: &str| name.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word));
        let (position, _) = (1..).zip(names).find(|(_, name)| begins(name))?;
        *self = rest;
        Some(position)
    }

    /// `05MAR2024` has none.
    fn separator(&mut self) -> &mut Self {
        let _ = ["-", "/", ". ", ".", ", ", " ", "年", "月"].iter().any(|separator| self.eat(separator));
        self
    }
}
