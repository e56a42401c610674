//! The options with which both commands choose statements.

use bson::{Bson, DateTime, Document};
use jiff::civil::Time;
use jiff::{Timestamp, ToSpan, Zoned};

use crate::literal::time::{LOCAL_ZONE, moment_ms};

#[derive(clap::Args)]
pub(super) struct Choice {
    /// Only the statements of this user: NAME or NAME@DATABASE.
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Only those of this application, which is the appName of its connection string.
    #[arg(long, value_name = "NAME")]
    application: Option<String>,
    /// Only those from this time on: an age such as 10m, a local time such as 14:02, or 2026-05-01T12:30:00Z.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    since: Option<Moment>,
    /// Only those up to this time.
    #[arg(long, value_name = "TIME", value_parser = moment)]
    until: Option<Moment>,
}

#[derive(Clone, Copy)]
enum Moment {
    Milliseconds(i64),
    OfDay(Time),
}

fn moment(text: &str) -> Result<Moment, String> {
    let of_day = ["%H:%M", "%H:%M:%S"].into_iter().find_map(|format| Time::strptime(format, text).ok());
    of_day.map(Moment::OfDay).map_or_else(
        || moment_ms(text).map(Moment::Milliseconds).map_err(|advice| format!("{advice} or 14:02")),
        Ok,
    )
}

impl Choice {
    pub(super) fn has_start(&self) -> bool {
        self.since.is_some()
    }

    /// The fields for `psdbHistory` and `psdbUndo`.
    pub(super) fn fields(&self) -> Document {
        let (since, until) = period(self.since, self.until, &Timestamp::now().to_zoned(LOCAL_ZONE.clone()));
        let date = |ms| Bson::DateTime(DateTime::from_millis(ms));
        let name = |name: &Option<String>| name.as_deref().map(Bson::from);
        let all = [
            ("user", name(&self.user)),
            ("application", name(&self.application)),
            ("since", since.map(date)),
            ("until", until.map(date)),
        ];
        all.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
    }
}

/// A time of day is the last such time. At the end of a period, it is the first one after the start.
fn period(since: Option<Moment>, until: Option<Moment>, now: &Zoned) -> (Option<i64>, Option<i64>) {
    let around = |ms: i64, time: Time| {
        let zone = now.time_zone();
        let day = Timestamp::from_millisecond(ms).map_or(now.date(), |then| zone.to_datetime(then).date());
        let on =
            move |days: i32| zone.to_timestamp(day.checked_add(days.days()).ok()?.to_datetime(time)).ok();
        (-1..=1).filter_map(on).map(Timestamp::as_millisecond)
    };
    let now_ms = now.timestamp().as_millisecond();
    let last = |moment| match moment {
        Moment::Milliseconds(ms) => ms,
        Moment::OfDay(time) => around(now_ms, time).rfind(|ms| *ms <= now_ms).unwrap_or(now_ms),
    };
    let since = since.map(last);
    let until = until.map(|until| match (since, until) {
        (Some(since), Moment::OfDay(time)) => around(since, time).find(|ms| *ms >= since).unwrap_or(since),
        _ => last(until),
    });
    (since, until)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_of_day_are_local_and_make_the_latest_period() {
        let at = |text: &str| format!("{text}[Europe/Berlin]").parse::<Zoned>().expect("a time");
        for (now, since, until, expected) in [
            ("2026-05-02T15:00", "14:02", "14:05", ["2026-05-02T14:02", "2026-05-02T14:05"]),
            ("2026-05-02T14:04", "14:02", "14:05", ["2026-05-02T14:02", "2026-05-02T14:05"]),
            ("2026-05-02T09:00", "14:02:30", "14:05", ["2026-05-01T14:02:30", "2026-05-01T14:05"]),
            ("2026-03-29T09:00", "23:50", "4:10", ["2026-03-28T23:50", "2026-03-29T04:10"]),
        ] {
            let [start, end] = expected.map(|text| Some(at(text).timestamp().as_millisecond()));
            assert_eq!(period(moment(since).ok(), moment(until).ok(), &at(now)), (start, end));
        }
        assert!(moment("25:00").is_err());
    }
}
