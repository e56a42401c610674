//! How dates relate to timestamps (`docs/decisions/057-wrong-clocks-and-expiry.md`).
//!
//! Operators ask for dates, and the log is in the order of timestamps. After a wall clock was wrong, the two may differ for good. So
//! each change has both, which is a *reading*. A date lies between the reading that is closest before it and the one that is closest
//! after it. Always holds: if changes with other dates are between these two, the date is found only if the timestamps have kept time.

use base::Timestamp;
use serde::{Deserialize, Serialize};

/// Dates that differ by no more are taken for equal, because the clocks of nodes are never exactly so.
const TOLERANCE_MS: u64 = 1_000;
/// If the readings around a date disagree by more, the operator has to choose.
const DISAGREEMENT_MS_MAX: u64 = 10_000;
/// Restarts and the usual differences between machines put timestamps less far ahead.
const FAR_AHEAD_MS: i64 = 60_000;

/// A timestamp, and the wall clock of a node at that time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) time: Timestamp,
    pub(crate) wall_ms: i64,
}

/// The dates for which timestamps and wall clocks may disagree about what was earlier, with both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Skew {
    from_ms: i64,
    until_ms: i64,
}

impl Reading {
    /// Earlier releases have sent no wall clock.
    pub(crate) fn new(time: Timestamp, wall_ms: Option<i64>) -> Reading {
        Reading { time, wall_ms: wall_ms.unwrap_or(time.millis()) }
    }

    /// How far the timestamp is ahead.
    pub(crate) fn offset_ms(self) -> i64 {
        self.time.millis().saturating_sub(self.wall_ms)
    }

    /// Whether a clock must have been wrong.
    pub(crate) fn is_far_ahead(self) -> bool {
        self.offset_ms() > FAR_AHEAD_MS
    }

    /// `None` if both agree.
    pub(crate) fn skew(self) -> Option<Skew> {
        let (from_ms, until_ms) =
            (self.wall_ms.min(self.time.millis()), self.wall_ms.max(self.time.millis()));
        (from_ms.abs_diff(until_ms) > TOLERANCE_MS).then_some(Skew { from_ms, until_ms })
    }

    /// The first timestamp after a millisecond, if the offset was the same then.
    fn time_after(self, date_ms: i64) -> Timestamp {
        match date_ms == self.wall_ms && self.skew().is_some() {
            // Timestamps that are ahead may stand still.
            true => self.next(),
            false => Timestamp::from_millis(date_ms.saturating_add(self.offset_ms()).saturating_add(1)),
        }
    }

    fn next(self) -> Timestamp {
        Timestamp::from_u64(self.time.to_u64().saturating_add(1))
    }
}

impl Skew {
    /// One that covers both.
    pub(crate) fn union(one: Option<Skew>, other: Option<Skew>) -> Option<Skew> {
        one.into_iter().chain(other).reduce(|one, other| Skew {
            from_ms: one.from_ms.min(other.from_ms),
            until_ms: one.until_ms.max(other.until_ms),
        })
    }

    /// Whether it has this date, within the tolerance.
    pub(crate) fn has(self, date_ms: i64) -> bool {
        (self.from_ms.saturating_sub_unsigned(TOLERANCE_MS)
            ..=self.until_ms.saturating_add_unsigned(TOLERANCE_MS))
            .contains(&date_ms)
    }
}

/// Finds a date among readings, which it gets in the order of their timestamps.
pub(crate) struct DateSearch {
    date_ms: i64,
    /// The number of readings and gaps so far.
    count: u64,
    /// The closest readings on both sides, with their numbers.
    before: Option<(u64, Reading)>,
    after: Option<(u64, Reading)>,
}

/// Where a date is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Found {
    /// Just before this timestamp.
    Before(Timestamp),
    /// Somewhere after the last change that has an earlier date, or before the first one that has a later date.
    Uncertain([Option<Reading>; 2]),
}

impl DateSearch {
    pub(crate) fn new(date_ms: i64) -> DateSearch {
        DateSearch { date_ms, count: 0, before: None, after: None }
    }

    pub(crate) fn add(&mut self, reading: Reading) {
        self.count += 1;
        let is_clearly_before = |(_, other): (u64, Reading)| {
            reading.wall_ms.saturating_add_unsigned(TOLERANCE_MS) < other.wall_ms
        };
        if reading.wall_ms <= self.date_ms && !self.before.is_some_and(is_clearly_before) {
            self.before = Some((self.count, reading));
        } else if reading.wall_ms > self.date_ms && self.after.is_none_or(is_clearly_before) {
            self.after = Some((self.count, reading));
        }
    }

    /// Notes that changes are missing here.
    pub(crate) fn add_gap(&mut self) {
        self.count += u64::from(self.count > 0);
    }

    pub(crate) fn finish(&self) -> Found {
        let (date_ms, uncertain) =
            (self.date_ms, Found::Uncertain([self.before, self.after].map(|side| Some(side?.1))));
        let beyond = |reading: Reading, is_outermost: bool| match is_outermost || reading.skew().is_none() {
            true => Found::Before(reading.time_after(date_ms)),
            false => uncertain,
        };
        match (self.before, self.after) {
            // Later dates before the last reading are from a clock that was ahead.
            (Some((number, last)), _) if number == self.count => beyond(last, true),
            (Some((number, before)), Some((next, after))) => {
                if number + 1 != next && before.offset_ms().abs_diff(after.offset_ms()) > DISAGREEMENT_MS_MAX
                {
                    return uncertain;
                }
                let nearer = std::cmp::min_by_key(before, after, |reading| reading.wall_ms.abs_diff(date_ms));
                let (one, other) = (before.next(), after.time);
                Found::Before(nearer.time_after(date_ms).clamp(one.min(other), one.max(other)))
            }
            (Some((_, last)), None) => beyond(last, false),
            (None, Some((number, first))) => beyond(first, number == 1),
            (None, None) => uncertain,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: i64 = 365 * 86_400;

    /// How many changes are before a date. Each has a timestamp and a wall clock. All are seconds from some day on.
    fn changes_before(date: i64, changes: &[(i64, i64)]) -> Option<usize> {
        let ms = |seconds: i64| (1_800_000_000 + seconds) * 1000;
        let reading = |(count, (time, wall)): (u64, &(i64, i64))| {
            Reading::new(
                Timestamp::from_u64(Timestamp::from_millis(ms(*time)).to_u64() + count),
                Some(ms(*wall)),
            )
        };
        let (readings, mut search) =
            (Vec::from_iter((0..).zip(changes).map(reading)), DateSearch::new(ms(date)));
        readings.iter().for_each(|reading| search.add(*reading));
        let Found::Before(time) = search.finish() else { return None };
        Some(readings.partition_point(|reading| reading.time < time))
    }

    #[test]
    fn wall_clocks_decide_where_timestamps_have_stood_still() {
        for ahead in [300, YEAR] {
            let changes = [(0, 0), (10, 10), (ahead, ahead), (ahead, 30), (ahead, 40), (ahead, 50)];
            assert_eq!(
                [5, 30, 39, 45, 50].map(|date| changes_before(date, &changes)),
                [1, 4, 4, 5, 6].map(Some)
            );
            assert_eq!(changes_before(20, &changes), None, "the third change may be earlier or later");
        }
    }

    #[test]
    fn timestamps_decide_where_they_have_kept_time() {
        for error in [-YEAR, -3_600, 3_600, YEAR] {
            let changes = [(0, 0), (10, 10 + error), (20, 20 + error), (30, 30), (40, 40 + error)];
            assert_eq!([5, 15, 25].map(|date| changes_before(date, &changes)), [1, 2, 3].map(Some));
        }
    }

    #[test]
    fn a_date_that_the_clock_has_shown_twice_is_uncertain() {
        assert_eq!(changes_before(5, &[(0, 0), (10, 10), (3_600, 0), (3_610, 10)]), None);
    }
}
