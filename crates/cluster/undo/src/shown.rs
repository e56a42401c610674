//! Times, stamps and values as clients give and get them.

use base::limits::CLOCK_AHEAD_MS_MAX;
use base::{Error, Result, Stamp, Timestamp};
use bson::{Bson, DateTime, Document, doc};
use cluster::Cluster;
use cluster::command::history::{Choice, Moment};
use query::change_log::Selection;

/// The most bytes of the lists in a reply.
pub(crate) const LISTED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// An entry may have got its time a moment before one of its commands began.
const EARLY_MS: i64 = 1_000;

/// Converts between dates and the cluster's clock, which stays ahead for good if a wall clock was once far ahead.
#[derive(Clone, Copy, Default)]
pub(crate) struct Dates {
    ahead_ms: i64,
}

impl Dates {
    pub(crate) fn of(cluster: &Cluster) -> Dates {
        let (now, wall_ms) = cluster.clock.now_with_wall_ms();
        let ahead_ms = now.millis().saturating_sub(wall_ms);
        Dates { ahead_ms: if ahead_ms.saturating_abs() > CLOCK_AHEAD_MS_MAX { ahead_ms } else { 0 } }
    }

    pub(crate) fn date(self, time: Timestamp) -> DateTime {
        DateTime::from_millis(time.millis().saturating_sub(self.ahead_ms))
    }

    /// Fails with `BadValue` (2) if the period of a choice ends before it begins.
    pub(crate) fn check_period(self, choice: &Choice) -> Result<()> {
        let Selection { since, until, .. } = self.selection(choice, Timestamp::from_u64(u64::MAX));
        (since <= until).then_some(()).ok_or_else(|| Error::bad_value("'since' is later than 'until'"))
    }

    /// The statements of a choice up to `now`. A date includes its whole millisecond.
    pub(crate) fn selection(self, choice: &Choice, now: Timestamp) -> Selection {
        let first_at = |ms: i64| Timestamp::from_millis(ms.saturating_add(self.ahead_ms));
        let since = choice.since.map_or(Timestamp::default(), |since| match since {
            Moment::Date(ms) => first_at(ms),
            Moment::Time(time) => time,
        });
        let until = choice.until.map_or(now, |until| match until {
            Moment::Date(ms) => {
                Timestamp::from_u64(first_at(ms.saturating_add(1)).to_u64().saturating_sub(1))
            }
            Moment::Time(time) => time,
        });
        let Choice { ids, user, application, .. } = choice.clone();
        Selection { ids, user, application, since, until: until.min(now) }
    }

    /// The fields that describe a statement.
    pub(crate) fn statement(self, Stamp { statement, author, .. }: &Stamp, time: Timestamp) -> Document {
        doc! {
            "statement": statement.to_string(),
            "time": self.date(time),
            "user": author.user(),
            "application": author.application(),
            "shape": author.shape(),
        }
    }
}

/// The time from which the logs have the events of statements that began at this one or later.
pub(crate) fn events_from(began: Timestamp) -> Timestamp {
    Timestamp::from_millis(began.millis() - EARLY_MS)
}

pub(crate) fn long(count: u64) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

/// Reads a field that [`timestamp`] has made.
pub(crate) fn time_in(fields: &Document, name: &str) -> Option<Timestamp> {
    fields.get_timestamp(name).ok().map(|time| Timestamp { seconds: time.time, counter: time.increment })
}

pub(crate) fn timestamp(time: Timestamp) -> Bson {
    Bson::Timestamp(bson::Timestamp { time: time.seconds, increment: time.counter })
}
