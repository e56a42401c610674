//! Dates as people write them: `2024-03-05T10:00:00Z`, `2024/3/5`, `5.3.2024 10:00`, `3/5/2024 1:30 PM` or `5 Mar 2024`.
//!
//! A year has four digits. A time without a zone is in UTC, whatever the zone of this machine is.

use jiff::civil::Date;

use crate::options::DateOrder;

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
    /// The day and the month, in the order of the text.
    pair: (u32, u32),
    /// Their order, if the form fixes it.
    order: Option<DateOrder>,
    /// Whether points separate them. Then the day is first, unless the user says otherwise.
    has_points: bool,
    /// The time from midnight UTC of that day, in milliseconds.
    time: i64,
    has_zone: bool,
    /// Whether it has digits beyond milliseconds, which BSON cannot store.
    pub(crate) is_too_precise: bool,
}

impl WrittenDate {
    pub(crate) fn read(text: &str) -> Option<WrittenDate> {
        let mut rest = Scanner(text);
        let first = rest.part()?;
        let has_points = rest.0.starts_with('.');
        let second = rest.separator()?.part()?;
        let third = rest.separator()?.part()?;
        let (year, pair, order) = match (first, second, third) {
            (Part::Year(year), Part::Small(month) | Part::Month(month), Part::Small(day))
            | (Part::Small(day), Part::Month(month), Part::Year(year))
            | (Part::Month(month), Part::Small(day), Part::Year(year)) => {
                (year, (day, month), Some(DateOrder::DayFirst))
            }
            (Part::Small(first), Part::Small(second), Part::Year(year)) => (year, (first, second), None),
            _ => return None,
        };
        let mut date =
            WrittenDate { year, pair, order, has_points, time: 0, has_zone: false, is_too_precise: false };
        if !rest.0.is_empty() {
            let _ = rest.eat("T") || rest.eat(", ") || rest.eat(" ");
            date.read_time(&mut rest)?;
        }
        rest.0.is_empty().then_some(date)
    }

    /// Reads a date that needs no interpretation: one with a time and a zone, as in RFC 3339.
    pub(crate) fn read_instant(text: &str) -> Option<(i64, WrittenDate)> {
        if text.len() < 20 || !matches!(text.as_bytes().get(10), Some(b'T' | b' ')) {
            return None;
        }
        let date = WrittenDate::read(text).filter(|date| date.has_zone && date.order.is_some())?;
        Some((date.milliseconds(None)?, date))
    }

    fn read_time(&mut self, rest: &mut Scanner<'_>) -> Option<()> {
        let mut hour = rest.number(1, 2)?;
        let minute = rest.eat(":").then(|| rest.number(2, 2))??;
        let second = if rest.eat(":") { rest.number(2, 2)? } else { 0 };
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
            (None, (13.., ..=12)) => Some(DateOrder::DayFirst),
            (None, (..=12, 13..)) => Some(DateOrder::MonthFirst),
            _ => None,
        }
    }

    /// Whether the two orders give two valid dates.
    pub(crate) fn is_ambiguous(&self) -> bool {
        let (first, second) = self.pair;
        self.order.is_none() && !self.has_points && first != second && first.max(second) <= 12
    }

    /// The milliseconds since 1970. `None` if there is no such day.
    pub(crate) fn milliseconds(&self, order: Option<DateOrder>) -> Option<i64> {
        let (day, month) = match self.order.or(order) {
            Some(DateOrder::MonthFirst) => (self.pair.1, self.pair.0),
            _ => self.pair,
        };
        let date =
            Date::new(self.year.try_into().ok()?, month.try_into().ok()?, day.try_into().ok()?).ok()?;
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
            1 | 2 => digits.parse().ok().map(Part::Small),
            4 => digits.parse().ok().map(Part::Year),
            0 => {
                let word = Some(self.take_while(u8::is_ascii_alphabetic)).filter(|word| word.len() >= 3)?;
                let begins =
                    |name: &str| name.get(..word.len()).is_some_and(|it| it.eq_ignore_ascii_case(word));
                (1..).zip(MONTHS).find(|(_, name)| begins(name)).map(|(month, _)| Part::Month(month))
            }
            _ => None,
        }
    }

    fn separator(&mut self) -> Option<&mut Self> {
        ["-", "/", ". ", ".", ", ", " "].iter().any(|separator| self.eat(separator)).then_some(self)
    }
}
