//! Kernels of dates. The changes of a zone's offset and the months are looked up once for the range of a column.
//!
//! Where a result is the same for a whole period, like the text of a day, only the periods are computed here.
//!
//! Invariant: dates are at most [`MILLIS_MAX`] from the epoch, so nothing overflows. Other columns have no kernel.

use std::borrow::Cow;

use super::{ColumnCall, null_or_deferred};
use crate::batch::{Column, Types, simd, tag};
use crate::expression::TimeUnit;
use crate::expression::timezone::{
    Civil, DAY_MS, HOUR_MS, MINUTE_MS, SECOND_MS, TimeZone, date_of_days, days_in_month, weekday,
};
use crate::number::Number;

/// About 4,000 years.
const MILLIS_MAX: i64 = 1 << 47;

pub(super) fn kernel<'a>(call: &ColumnCall<'_, 'a>) -> Option<Column<'a>> {
    let dates = call.columns.first().filter(|dates| dates.has(tag::DATE))?;
    let result = match call.operator.name {
        "$dateTrunc" => Column::uniform(tag::DATE, truncate(call, &millis(dates)?)?),
        "$dateAdd" => Column::uniform(tag::DATE, shift(call, &millis(dates)?, 1)?),
        "$dateSubtract" => Column::uniform(tag::DATE, shift(call, &millis(dates)?, -1)?),
        "$dateDiff" => {
            let ends = &call.columns[1];
            let differences = simd::zip(&units(call, ends)?, &units(call, dates)?, i64::wrapping_sub);
            only_dates(Column::uniform(tag::INT64, differences), ends)
        }
        name => {
            let tag = if name == "$isoWeekYear" { tag::INT64 } else { tag::INT32 };
            Column::uniform(tag, part(name)?(&local(&millis(dates)?, &zone(call, 1)?)))
        }
    };
    Some(only_dates(result, dates))
}

/// A column in which rows with the same cell have the same result, for a call that reads only the period of its date.
pub(super) fn periods(call: &ColumnCall<'_, '_>) -> Option<Column<'static>> {
    let (unit, zone) = match call.operator.name {
        "$dateToString" => (finest_unit(call.constant(1)?.as_str()?)?, zone(call, 2)?),
        "$dateTrunc" => (unit(call, 1).filter(|unit| !matches!(unit, TimeUnit::Millis(_)))?, zone(call, 3)?),
        _ => return None,
    };
    let dates = &call.columns[0];
    if call.varying().any(|(position, _)| position > 0) || !dates.has_only(Types::ABSENT.with(tag::DATE)) {
        return None;
    }
    let millis = millis(dates)?;
    let local = local(&millis, &zone);
    let periods = match unit {
        TimeUnit::Months(_) => months(&local),
        TimeUnit::Days(_) => quotients(&local, DAY_MS),
        TimeUnit::Millis(length) => quotients(&local, length),
    };
    Some(only_dates(Column::uniform(tag::INT64, periods), dates))
}

/// The shortest period that a format of `$dateToString` tells apart.
fn finest_unit(format: &str) -> Option<TimeUnit> {
    let length = |specifier: &str| match specifier.bytes().next()? {
        b'Y' | b'm' | b'b' | b'B' => Some(i64::MAX),
        b'd' | b'j' | b'w' | b'u' | b'U' | b'V' | b'G' => Some(DAY_MS),
        b'H' => Some(HOUR_MS),
        b'M' => Some(MINUTE_MS),
        b'S' => Some(SECOND_MS),
        _ => None,
    };
    Some(match format.split('%').skip(1).map(length).min()?? {
        i64::MAX => TimeUnit::Months(1),
        length => TimeUnit::Millis(length),
    })
}

fn only_dates(result: Column<'static>, dates: &Column<'_>) -> Column<'static> {
    result.overridden(dates, |tag| (tag != tag::DATE).then_some(null_or_deferred(tag)))
}

fn millis<'c>(dates: &'c Column<'_>) -> Option<Cow<'c, [i64]>> {
    Some(dates.words_of(Types::of(&[tag::DATE])))
        .filter(|millis| simd::magnitude(millis) < MILLIS_MAX.cast_unsigned())
}

fn zone(call: &ColumnCall<'_, '_>, position: usize) -> Option<TimeZone> {
    match call.arguments.get(position)? {
        None => Some(TimeZone::UTC),
        Some(_) => TimeZone::parse(call.constant(position)?.as_str()?).ok(),
    }
}

fn unit(call: &ColumnCall<'_, '_>, position: usize) -> Option<TimeUnit> {
    TimeUnit::find(call.constant(position)?.as_str()?)
}

/// The milliseconds of the units of `$dateTrunc` or `$dateAdd`, if they are the same for all dates.
fn length(call: &ColumnCall<'_, '_>) -> Option<i64> {
    let count = if call.arguments[2].is_some() { Number::of(&call.constant(2)?)?.integer()? } else { 1 };
    let length = match (unit(call, 1)?, zone(call, 3)?) {
        (TimeUnit::Millis(length), _) => length,
        (TimeUnit::Days(1), TimeZone::Fixed(_)) => DAY_MS,
        _ => return None,
    };
    length.checked_mul(count).filter(|length| (-MILLIS_MAX..MILLIS_MAX).contains(length))
}

fn shift(call: &ColumnCall<'_, '_>, millis: &[i64], sign: i64) -> Option<Vec<i64>> {
    let amount = sign * length(call)?;
    Some(simd::map(millis, move |millis| millis.wrapping_add(amount)))
}

fn truncate(call: &ColumnCall<'_, '_>, millis: &[i64]) -> Option<Vec<i64>> {
    let length = length(call).filter(|length| *length > 0)? as f64;
    let start = zone(call, 3)?.bins_start();
    Some(simd::map(millis, move |millis| {
        let since = to_double(millis.wrapping_sub(start));
        millis.wrapping_sub(to_integer(since - (since / length).floor() * length))
    }))
}

/// The number of the unit of `$dateDiff` that each date is in.
fn units(call: &ColumnCall<'_, '_>, dates: &Column<'_>) -> Option<Vec<i64>> {
    let (millis, zone) = (millis(dates)?, zone(call, 3)?);
    Some(match (unit(call, 2)?, &zone) {
        (TimeUnit::Months(length), _) => quotients(&months(&local(&millis, &zone)), length),
        (TimeUnit::Days(1), _) => quotients(&local(&millis, &zone), DAY_MS),
        (TimeUnit::Millis(length @ ..MINUTE_MS), _) => quotients(&millis, length),
        (TimeUnit::Millis(length), TimeZone::Fixed(_)) => quotients(&local(&millis, &zone), length),
        // If all offsets are whole units, these begin as in UTC.
        (TimeUnit::Millis(length), _)
            if local(&millis, &zone)
                .iter()
                .zip(millis.iter())
                .all(|(local, millis)| (local - millis) % length == 0) =>
        {
            quotients(&millis, length)
        }
        _ => return None,
    })
}

/// Reads a part of local times.
type ReadPart = fn(&[i64]) -> Vec<i64>;

fn part(name: &str) -> Option<ReadPart> {
    fn each(numbers: &[i64], read: impl Fn(i64) -> i64) -> Vec<i64> {
        numbers.iter().copied().map(read).collect()
    }
    Some(match name {
        "$year" => |local| quotients(&months(local), 12),
        "$month" => |local| each(&months(local), |month| month.rem_euclid(12) + 1),
        "$dayOfMonth" => |local| of_days(local, |civil| civil.day),
        "$dayOfYear" => |local| of_days(local, Civil::day_of_year),
        "$week" => |local| of_days(local, Civil::week),
        "$isoWeek" => |local| of_days(local, |civil| civil.iso_week().1),
        "$isoWeekYear" => |local| of_days(local, |civil| civil.iso_week().0),
        "$dayOfWeek" => |local| each(&quotients(local, DAY_MS), |day| weekday(day) + 1),
        "$isoDayOfWeek" => |local| each(&quotients(local, DAY_MS), |day| weekday(day - 1) + 1),
        "$hour" => |local| each(&quotients(local, HOUR_MS), |hour| hour.rem_euclid(24)),
        "$minute" => |local| each(&quotients(local, MINUTE_MS), |minute| minute.rem_euclid(60)),
        "$second" => |local| each(&quotients(local, SECOND_MS), |second| second.rem_euclid(60)),
        "$millisecond" => |local| each(local, |millis| millis.rem_euclid(SECOND_MS)),
        _ => return None,
    })
}

/// A function of the day of each local time.
fn of_days(local: &[i64], read: fn(Civil) -> i64) -> Vec<i64> {
    let (days, of_day) = (quotients(local, DAY_MS), |day| read(Civil::of_local(day * DAY_MS)));
    match simd::bounds(&days) {
        (first, last) if last - first < days.len() as i64 => {
            look_up(days, first, &Vec::from_iter((first..=last).map(of_day)))
        }
        _ => days.into_iter().map(of_day).collect(),
    }
}

/// The months since the year 0.
fn months(local: &[i64]) -> Vec<i64> {
    let days = quotients(local, DAY_MS);
    let ((first, last), mut table) = (simd::bounds(&days), Vec::new());
    if last - first > 16 * days.len() as i64 {
        return of_days(local, |civil| civil.year * 12 + civil.month - 1);
    }
    while table.len() as i64 <= last - first {
        let (year, month, day) = date_of_days(first + table.len() as i64);
        table.extend(std::iter::repeat_n(
            year * 12 + month - 1,
            (days_in_month(year, month) - day + 1) as usize,
        ));
    }
    look_up(days, first, &table)
}

fn look_up(mut days: Vec<i64>, first: i64, table: &[i64]) -> Vec<i64> {
    days.iter_mut().for_each(|day| *day = table[day.wrapping_sub(first) as usize]);
    days
}

/// The times on the local clock.
fn local<'m>(millis: &'m [i64], zone: &TimeZone) -> Cow<'m, [i64]> {
    if zone.is_utc() {
        return millis.into();
    }
    let (first, last) = simd::bounds(millis);
    match zone.offsets(first, last, millis.len() / 4).as_deref() {
        Some(&[(_, offset)]) => simd::map(millis, move |millis| millis.wrapping_add(offset)).into(),
        Some(offsets) => millis
            .iter()
            .map(|millis| millis + offsets[offsets.partition_point(|(start, _)| start <= millis) - 1].1)
            .collect(),
        None => millis.iter().map(|millis| zone.local_ms(*millis)).collect(),
    }
}

/// Divides and rounds down. Only doubles have a vector instruction for that, and they are exact for such small numbers.
fn quotients(numbers: &[i64], divisor: i64) -> Vec<i64> {
    let divisor = divisor as f64;
    simd::map(numbers, move |number| to_integer((to_double(number) / divisor).floor()))
}

/// Doubles near this one have an integer of 51 bits in their low bits. So conversions are additions, which every processor has for vectors.
const BIAS: f64 = (3_i64 << 51) as f64;

#[inline(always)]
fn to_double(number: i64) -> f64 {
    f64::from_bits(BIAS.to_bits().wrapping_add_signed(number)) - BIAS
}

#[inline(always)]
fn to_integer(number: f64) -> i64 {
    (number + BIAS).to_bits().wrapping_sub(BIAS.to_bits()).cast_signed()
}
