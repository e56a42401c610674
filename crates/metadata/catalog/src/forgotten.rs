//! What the cluster remembers of the histories that `psdb history --forget` has removed: times, and nothing else.
//!
//! Each collection has a setting. Reads use it to refuse older snapshots. An undo uses it to find out that it needs none of the removed
//! events. Always holds: the settings are limited in number and size, and a refused snapshot stays refused when its setting makes room.

use base::{CollectionId, Result, Timestamp};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson, doc};

use crate::{Catalog, SettingChange, Settings};

/// The start of the name of a setting. The number of its collection follows, or [`EVICTED`].
const SETTING: &str = "forgotten:";
/// This setting has the latest time of the settings that have made room.
const EVICTED: &str = "evicted";
const COLLECTIONS_MAX: usize = 64;
const SPANS_MAX: usize = 256;

/// A set of times, as sorted intervals. When they get too many, the closest ones are joined, so the set may have times that nobody added.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TimeSpans(Vec<[u64; 2]>);

impl TimeSpans {
    /// Adds the times from `first` to `last`.
    pub fn add(&mut self, first: Timestamp, last: Timestamp) {
        let (first, last) = (first.to_u64(), last.to_u64());
        let start = self.0.partition_point(|span| span[1] < first);
        let end = self.0.partition_point(|span| span[0] <= last).max(start);
        let joined = self
            .0
            .drain(start..end)
            .fold([first, last], |all, span| [all[0].min(span[0]), all[1].max(span[1])]);
        self.0.insert(start, joined);
        if self.0.len() > SPANS_MAX {
            let mut gaps =
                Vec::from_iter(self.0.windows(2).map(|pair| pair[1][0].saturating_sub(pair[0][1])));
            let closed = *gaps.select_nth_unstable(SPANS_MAX / 4).1;
            self.0.dedup_by(|next, kept| {
                let is_close = next[0].saturating_sub(kept[1]) <= closed;
                if is_close {
                    kept[1] = next[1];
                }
                is_close
            });
        }
    }

    /// Whether the set has a time from `first` to `last`.
    pub fn overlaps(&self, first: Timestamp, last: Timestamp) -> bool {
        self.0.iter().any(|span| span[0] <= last.to_u64() && first.to_u64() <= span[1])
    }

    fn encode(&self) -> Binary {
        let bytes = self.0.iter().flatten().flat_map(|time| time.to_be_bytes()).collect();
        Binary { subtype: BinarySubtype::Generic, bytes }
    }

    fn decode(bytes: &[u8]) -> TimeSpans {
        let pairs = bytes.as_chunks::<8>().0.as_chunks::<2>().0;
        TimeSpans(pairs.iter().map(|pair| pair.map(u64::from_be_bytes)).collect())
    }
}

/// The removed history of one collection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Forgotten {
    /// The events up to this time were removed.
    pub until: Timestamp,
    /// The times of their statements.
    pub written: TimeSpans,
    /// The times of the statements that may have written to other collections too.
    pub shared: TimeSpans,
}

/// The histories that were removed on request.
#[derive(Clone, Copy)]
pub struct ForgottenHistories<'c> {
    settings: &'c Settings,
}

impl Catalog {
    /// The histories that were removed on request.
    pub fn forgotten(&self) -> ForgottenHistories<'_> {
        ForgottenHistories { settings: self.settings() }
    }
}

impl<'c> ForgottenHistories<'c> {
    /// What is known of the removed history of a collection.
    pub fn of(self, collection: CollectionId) -> Option<Forgotten> {
        let stored = self.setting(collection.0)?;
        let spans = |name| Some(TimeSpans::decode(stored.as_document()?.get_binary_generic(name).ok()?));
        Some(Forgotten { until: until_of(stored)?, written: spans("written")?, shared: spans("shared")? })
    }

    /// The time of the last removal of any history.
    pub fn last_time(self) -> Timestamp {
        self.settings
            .with_prefix(SETTING)
            .filter_map(|(_, stored)| until_of(stored))
            .max()
            .unwrap_or_default()
    }

    /// Whether the events of a collection at this time were removed on request.
    pub fn covers(self, collection: CollectionId, time: Timestamp) -> bool {
        self.setting(collection.0).and_then(until_of) >= Some(time)
    }

    /// Whether the state of a collection at this time may have values that were removed on request.
    pub fn refuses_snapshot(self, collection: CollectionId, time: Timestamp) -> bool {
        self.setting(collection.0).or_else(|| self.setting(EVICTED)).and_then(until_of) > Some(time)
    }

    /// The changes that store what is known of a removed history. If there are too many settings, the oldest make room.
    pub fn remember(self, collection: CollectionId, known: &Forgotten) -> Result<Vec<SettingChange>> {
        let own = collection.0.to_string();
        let others = self.settings.with_prefix(SETTING).filter(|(name, _)| *name != EVICTED && *name != own);
        let mut others = Vec::from_iter(others.map(|(name, stored)| (until_of(stored), name)));
        others.sort_unstable();
        others.truncate(others.len().saturating_sub(COLLECTIONS_MAX - 1));
        let mut changes =
            Vec::from_iter(others.iter().map(|(_, name)| SettingChange::reset(format!("{SETTING}{name}"))));
        let with_time = |until: Timestamp| doc! { "until": until.to_u64().cast_signed() };
        if let Some((until, _)) = others.last() {
            let until = self.setting(EVICTED).and_then(until_of).max(*until).unwrap_or_default();
            changes.push(SettingChange::set(format!("{SETTING}{EVICTED}"), with_time(until))?);
        }
        let mut stored = with_time(known.until);
        stored.extend(doc! { "written": known.written.encode(), "shared": known.shared.encode() });
        changes.push(SettingChange::set(format!("{SETTING}{own}"), stored)?);
        Ok(changes)
    }

    fn setting(self, name: impl std::fmt::Display) -> Option<&'c Bson> {
        // Most clusters have none, and their reads then allocate no name.
        self.settings.with_prefix(SETTING).next()?;
        self.settings.get(&format!("{SETTING}{name}"))
    }
}

fn until_of(stored: &Bson) -> Option<Timestamp> {
    Some(Timestamp::from_u64(stored.as_document()?.get_i64("until").ok()?.cast_unsigned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_keep_every_time_and_the_long_pauses() {
        let times = (0..5_000).map(|n| Timestamp::from_u64(n * 7_919 % 10_007 + n % 2 * 1_000_000));
        let mut spans = TimeSpans::default();
        times.clone().for_each(|time| spans.add(time, time));
        let spans = TimeSpans::decode(&spans.encode().bytes);
        assert!(spans.0.len() <= SPANS_MAX);
        assert!(times.into_iter().all(|time| spans.overlaps(time, time)));
        assert!(!spans.overlaps(Timestamp::from_u64(10_007), Timestamp::from_u64(999_999)));
    }
}
