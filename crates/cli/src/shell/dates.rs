//! JavaScript's `Date`: dates from their parts, and the parts of dates.
//!
//! As in JavaScript, months count from 0, a part that is too large carries over, and parts are in local time unless a name has `UTC`.

use bson::{Bson, DateTime};
use jiff::Timestamp;
use jiff::civil::Date;
use jiff::tz::TimeZone;

use super::arithmetic::{double, from_integer};

const LOCAL_ZONE_FILE: &str = "/etc/localtime";
const OUT_OF_RANGE: &str = "the date is not between the years -9999 and 9999";
/// The milliseconds of the parts after the month, each with the value from which it counts.
const UNITS: [(f64, f64); 5] =
    [(86_400_000.0, 1.0), (3_600_000.0, 0.0), (60_000.0, 0.0), (1_000.0, 0.0), (1.0, 0.0)];

/// The date of year, month, day, hours, minutes, seconds and milliseconds. Only the year is required.
pub(super) fn from_parts(parts: &[Bson], is_local: bool) -> Result<DateTime, String> {
    let parts = parts.iter().map(|part| Ok(double(part)?.trunc())).collect::<Result<Vec<f64>, String>>()?;
    let Some(&year) = parts.first().filter(|_| parts.len() <= 7 && parts.iter().all(|part| part.is_finite()))
    else {
        return Err(
            "a date has 1 to 7 parts, which are numbers: year, month from 0, day, and the time".to_owned()
        );
    };
    let year = if (0.0..100.0).contains(&year) { year + 1900.0 } else { year };
    let months = year * 12.0 + parts.get(1).unwrap_or(&0.0);
    let rest_ms: f64 =
        parts.iter().skip(2).zip(UNITS).map(|(part, (unit, first))| (part - first) * unit).sum();
    let resolve = || {
        let month = Date::new(months.div_euclid(12.0) as i16, months.rem_euclid(12.0) as i8 + 1, 1).ok()?;
        let start = month.to_zoned(TimeZone::UTC).ok()?.timestamp().as_millisecond();
        let on_the_clock = Timestamp::from_millisecond(start.checked_add(rest_ms as i64)?).ok()?;
        zone(is_local).to_timestamp(TimeZone::UTC.to_datetime(on_the_clock)).ok()
    };
    Ok(DateTime::from_millis(resolve().ok_or(OUT_OF_RANGE)?.as_millisecond()))
}

/// The result of `getFullYear`, `getUTCHours` and the like. `None` for other methods.
pub(super) fn part(date: DateTime, method: &str) -> Option<Result<Bson, String>> {
    let name = method.strip_prefix("get")?;
    let Ok(time) = Timestamp::from_millisecond(date.timestamp_millis()) else {
        return Some(Err(OUT_OF_RANGE.to_owned()));
    };
    let zone = zone(!name.starts_with("UTC"));
    let clock = zone.to_datetime(time);
    Some(Ok(from_integer(match name.trim_start_matches("UTC") {
        "FullYear" => clock.year().into(),
        "Month" => i64::from(clock.month()) - 1,
        "Date" => clock.day().into(),
        "Day" => clock.weekday().to_sunday_zero_offset().into(),
        "Hours" => clock.hour().into(),
        "Minutes" => clock.minute().into(),
        "Seconds" => clock.second().into(),
        "Milliseconds" => clock.millisecond().into(),
        "TimezoneOffset" => i64::from(zone.to_offset(time).seconds()) / -60,
        _ => return None,
    })))
}

/// The local zone is that of `TZ`, or of the system. As in the C library, an unknown one is UTC.
fn zone(is_local: bool) -> TimeZone {
    let local = || {
        let name = std::env::var("TZ").unwrap_or_else(|_| LOCAL_ZONE_FILE.to_owned());
        match name.trim_start_matches(':') {
            path if path.starts_with('/') => TimeZone::tzif(path, &std::fs::read(path).ok()?).ok(),
            name => TimeZone::get(name).or_else(|_| TimeZone::posix(name)).ok(),
        }
    };
    is_local.then(local).flatten().unwrap_or(TimeZone::UTC)
}
