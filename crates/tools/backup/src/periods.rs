//! The moments that a backup can restore, and why it cannot restore the others.

use std::collections::BTreeMap;

use base::stream_place::StreamPlace;
use base::{EventPosition, HistoryId, Timestamp};
use job::Selection;

use crate::dates::Reading;
use crate::manifest::{Base, Cause, Generation, Manifest, moment_of};
use crate::{Error, Result};

/// The moment that an operator asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wanted {
    /// The newest one that can be restored.
    Newest,
    /// The end of this millisecond since 1970.
    At(i64),
    /// Just before the command or the transaction of an event.
    Before(EventPosition, HistoryId),
}

/// A moment that can be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Moment {
    /// The state has the events before this position.
    pub position: EventPosition,
    pub(crate) generation: u64,
}

/// Moments of one generation, with both ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Period {
    pub(crate) generation: u64,
    pub(crate) history: HistoryId,
    pub(crate) from: EventPosition,
    pub(crate) until: EventPosition,
}

impl Wanted {
    /// Just before the event with this resume token.
    pub fn before(token: &str) -> Result<Wanted> {
        let invalid = |_| {
            Error::Refused("this is no token of 'psdb backup list', or of a change stream of PSDB".to_owned())
        };
        StreamPlace::parse(token)
            .map(|(place, history)| Wanted::Before(moment_of(place.position), history))
            .map_err(invalid)
    }
}

/// The millisecond of the last event that a moment may have.
pub(crate) fn millis(moment: EventPosition) -> i64 {
    let is_first = moment == EventPosition::first_at(moment.time);
    Timestamp::from_u64(moment.time.to_u64().saturating_sub(is_first.into())).millis()
}

/// A millisecond as users write it.
pub(crate) fn date(ms: i64) -> String {
    bson::DateTime::from_millis(ms).try_to_rfc3339_string().unwrap_or_else(|_| ms.to_string())
}

impl Manifest {
    /// The reading that is nearest to a timestamp, if its clocks disagree. Of several in one millisecond, the next one.
    fn skewed_near(&self, time: Timestamp) -> Option<Reading> {
        let distance = |reading: &Reading| {
            (
                reading.time.millis().abs_diff(time.millis()),
                reading.time < time,
                reading.time.to_u64().abs_diff(time.to_u64()),
            )
        };
        let readings = self.generations.iter().flat_map(|generation| self.readings(generation));
        readings.min_by_key(distance).filter(|reading| reading.skew().is_some())
    }

    /// The date of a moment, in milliseconds since 1970.
    pub(crate) fn date_of(&self, moment: EventPosition) -> i64 {
        millis(moment).saturating_sub(self.skewed_near(moment.time).map_or(0, Reading::offset_ms))
    }

    /// The last millisecond that ends before a moment.
    pub(crate) fn date_before(&self, moment: EventPosition) -> i64 {
        let ms = moment.time.millis() - 1;
        match self.skewed_near(moment.time) {
            Some(near) if near.time < moment.time => ms.saturating_sub(near.offset_ms()).max(near.wall_ms),
            near => ms.saturating_sub(near.map_or(0, Reading::offset_ms)),
        }
    }

    /// The first and the last millisecond whose end a period has.
    pub(crate) fn dates_of(&self, period: &Period) -> (i64, i64) {
        (self.date_of(period.from), self.date_before(period.until))
    }

    /// The periods in which all selected collections can be restored, by their beginnings.
    pub(crate) fn periods(&self, selection: &Selection) -> Vec<Period> {
        let loss = |generation: &Generation| Some((generation.number, self.loss(generation, selection)?.0));
        let losses = BTreeMap::from_iter(self.generations.iter().filter_map(loss));
        let intact = |period: Period| {
            let until = losses.get(&period.generation).copied().unwrap_or(Some(period.until))?;
            (period.from <= until).then_some(Period { until: until.min(period.until), ..period })
        };
        self.stored_periods(selection).into_iter().filter_map(intact).collect()
    }

    /// The newest of these.
    pub(crate) fn newest_period(&self, selection: &Selection) -> Option<Period> {
        // After a recovery, the clock may be behind that of the lost nodes.
        self.periods(selection).into_iter().max_by_key(|period| (period.generation, period.until))
    }

    /// The periods that there would be without damage.
    pub(crate) fn stored_periods(&self, selection: &Selection) -> Vec<Period> {
        let mut periods = Vec::new();
        for generation in &self.generations {
            let (end, mut from) = (self.end_of(generation).until, Some(generation.from));
            let mut add = |from: Option<EventPosition>, until: EventPosition| {
                let (history, until) = (generation.history, until.min(end));
                let from = from.filter(|from| *from <= until);
                periods.extend(from.map(|from| Period {
                    generation: generation.number,
                    history,
                    from,
                    until,
                }));
            };
            let mut gaps = Vec::from_iter(self.gaps(generation, selection));
            gaps.sort_by_key(|base| base.from);
            for base in gaps {
                add(from, base.from);
                from = from.zip(base.until).map(|(from, until)| from.max(until));
            }
            add(from, end);
        }
        periods.sort_by_key(|period| period.from);
        periods
    }

    /// The bases that selected collections have had to wait for.
    fn gaps<'m>(&self, generation: &'m Generation, selection: &Selection) -> impl Iterator<Item = &'m Base> {
        generation
            .bases
            .iter()
            .filter(move |base| !base.is_skipped && base.names.iter().any(|name| selection.has(name)))
    }

    /// Why a moment is in no period.
    pub(crate) fn reason(&self, moment: EventPosition, selection: &Selection) -> String {
        let covers =
            |generation: &&Generation| generation.from <= moment && moment <= self.end_of(generation).until;
        let Some(generation) = self.generations.iter().find(covers) else {
            return match self.generations.iter().find(|generation| generation.from > moment) {
                None => "the backup ends earlier".to_owned(),
                Some(next) if self.generations.first().is_some_and(|first| first.number == next.number) => {
                    "the backup begins later".to_owned()
                }
                Some(next) => {
                    next.interruption.clone().unwrap_or_else(|| "the log was interrupted".to_owned())
                }
            };
        };
        if let Some((_, damage)) = self.loss(generation, selection).filter(|(until, _)| *until < Some(moment))
        {
            return damage.reason.clone();
        }
        let waits = |base: &&Base| base.from < moment && base.until.is_none_or(|until| moment < until);
        let base = self
            .gaps(generation, selection)
            .filter(waits)
            .max_by_key(|base| (base.until.is_none(), base.until));
        if let Some(base) = base.filter(|base| base.forgotten_until.is_some()) {
            return format!(
                "the history of {} was removed before the backup had read it; other collections can be restored",
                base.name()
            );
        }
        match base.map(|base| (base.cause, base.name())) {
            Some((Cause::Unlogged, name)) => {
                format!("{name} had no change log; other collections can be restored")
            }
            Some((Cause::Break, name)) => {
                format!(
                    "{name} had changed without events, and was not copied again yet; other collections can be restored"
                )
            }
            _ => "the collections were not all copied yet".to_owned(),
        }
    }

    /// The moment that an operator wants. Damage never makes it another one.
    pub(crate) fn choose(&self, wanted: Wanted, selection: &Selection) -> Result<Moment> {
        let mut periods = self.stored_periods(selection);
        let position = match wanted {
            Wanted::Newest => periods
                .iter()
                .max_by_key(|period| (period.generation, period.until))
                .map_or(self.log.until, |period| period.until),
            Wanted::At(ms) => EventPosition::first_at(Timestamp::from_millis(ms.saturating_add(1))),
            Wanted::Before(position, history) => {
                if self.generations.iter().all(|generation| generation.history != history) {
                    return Err(Error::Refused(
                        "the token is from another cluster than this backup".to_owned(),
                    ));
                }
                periods.retain(|period| period.history == history);
                position
            }
        };
        let having = periods.iter().filter(|period| (period.from..=period.until).contains(&position));
        let intact = self.periods(selection);
        let is_intact = |generation| {
            intact.iter().any(|period| period.generation == generation && position <= period.until)
        };
        if let Some(generation) =
            having.map(|period| period.generation).max_by_key(|number| (is_intact(*number), *number))
        {
            return Ok(Moment { position, generation });
        }
        let what = match wanted {
            Wanted::Newest => "nothing can".to_owned(),
            Wanted::At(ms) => format!("{} cannot", date(ms)),
            Wanted::Before(..) => format!("{} cannot", date(self.date_of(position))),
        };
        let distance = |period: &&Period| {
            [period.from, period.until]
                .map(|end| end.time.millis().abs_diff(position.time.millis()))
                .into_iter()
                .min()
        };
        let nearest = intact.iter().min_by_key(distance).map_or_else(String::new, |period| {
            let (from, until) = self.dates_of(period);
            format!(
                " --at can choose from {} to {}, and the default is the newest moment.",
                date(from),
                date(until)
            )
        });
        Err(Error::Refused(format!(
            "{what} be restored: {}.{nearest} See 'psdb backup list'",
            self.reason(position, selection)
        )))
    }
}
