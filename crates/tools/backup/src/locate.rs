//! Finds the moment of a date, for `restore --at` (`dates`).
//!
//! Always holds: the log is read only if timestamps and wall clocks disagree about the date, and then the operator is told.

use base::stream_place::{Kind, StreamPlace};
use base::{EventPosition, Timestamp};
use futures::StreamExt;
use job::{Progress, Selection};

use crate::dates::{DateSearch, Found, Reading, Skew};
use crate::manifest::Generation;
use crate::periods::date;
use crate::record::Record;
use crate::{Error, Moment, Repository, Result, Wanted};

impl Repository {
    /// Like [`Repository::choose`], but a date is one of the nodes' wall clocks.
    pub(crate) async fn locate(
        &self,
        wanted: Wanted,
        selection: &Selection,
        progress: &Progress,
    ) -> Result<Moment> {
        let (Wanted::At(date_ms), all) = (wanted, &self.manifest.generations) else {
            return self.choose(wanted, selection);
        };
        // Changes without a wall clock do not show since when the timestamps are ahead.
        let is_any_doubted = all.iter().any(Generation::is_undated)
            && all
                .iter()
                .flat_map(|generation| self.manifest.readings(generation))
                .any(Reading::is_far_ahead);
        let is_skewed = |generation: &Generation| {
            let skews = self.manifest.readings(generation).map(Reading::skew);
            is_any_doubted || skews.fold(generation.skew, Skew::union).is_some_and(|skew| skew.has(date_ms))
        };
        let skewed = all.iter().position(is_skewed).zip(all.iter().rposition(is_skewed));
        let Some(generations) = skewed.and_then(|(first, last)| all.get(first..=last)) else {
            return self.choose(wanted, selection);
        };
        let history = |time: Timestamp| {
            let begun = generations.iter().rfind(|generation| generation.from.time <= time);
            begun.or(generations.first()).unwrap_or(self.manifest.newest()).history
        };
        match self.search(generations, date_ms).await? {
            Found::Before(time) => {
                progress.say(format!(
                    "timestamps and wall clocks of the cluster have differed; by the dates of the changes around it, {} has the timestamp {}",
                    date(date_ms), date(time.millis() - 1)
                ));
                self.choose(Wanted::Before(EventPosition::first_at(time), history(time)), selection)
            }
            Found::Uncertain([before, after]) => {
                let choice = |position: EventPosition, side, reading: Reading| {
                    let token = StreamPlace::new(position, Kind::Event).text(history(position.time));
                    format!(
                        " For the state {side} a clock showed {}, use --before {token}.",
                        date(reading.wall_ms)
                    )
                };
                let before =
                    before.map(|reading| choice(EventPosition::first_after(reading.time), "when", reading));
                let after = after
                    .map(|reading| choice(EventPosition::first_at(reading.time), "just before", reading));
                Err(Error::Refused(format!(
                    "{} cannot be restored: a clock of the cluster was wrong, so it is unknown which changes were earlier.{}",
                    date(date_ms),
                    String::from_iter(before.into_iter().chain(after))
                )))
            }
        }
    }

    async fn search(&self, generations: &[Generation], date_ms: i64) -> Result<Found> {
        let mut known =
            Vec::from_iter(generations.iter().flat_map(|generation| self.manifest.readings(generation)));
        known.sort_unstable();
        let (mut known, mut search, mut next) = (known.into_iter().peekable(), DateSearch::new(date_ms), 0);
        let mut add_known = |search: &mut DateSearch, until: Timestamp| {
            while let Some(reading) = known.next_if(|reading| reading.time <= until) {
                search.add(reading);
            }
        };
        for generation in generations {
            if generation.interruption.is_some() {
                search.add_gap();
            }
            let end = self.manifest.end_of(generation);
            let mut segments =
                std::pin::pin!(self.files.read_segments(generation.first_segment.max(next)..end.next));
            while let Some(segment) = segments.next().await {
                let segment = match segment {
                    // A moment before the damage can still be restored.
                    Err(error) if error.is_damage() => {
                        search.add_gap();
                        continue;
                    }
                    segment => segment?,
                };
                for record in segment.records() {
                    if let Some((time, wall_ms)) = Record::times(&record?) {
                        add_known(&mut search, time);
                        search.add(Reading::new(time, wall_ms));
                    }
                }
            }
            add_known(&mut search, end.until.time);
            next = next.max(end.next);
        }
        Ok(search.finish())
    }
}
