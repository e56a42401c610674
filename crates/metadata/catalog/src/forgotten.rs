//! What the cluster remembers of the histories that `psdb history --forget` has removed: times, and nothing else.
//!
//! Each collection has a setting. Reads use it to refuse older snapshots. An undo uses it to find out that it needs none of the removed
//! events. Each node uses it to find out which of its files it must erase. Always holds: the settings are limited in number and size, and a refused snapshot stays refused when its setting makes room.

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
    /// When all logs had removed these events. Nodes then erase their files. Earlier releases do not record it.
    pub trimmed: Option<Timestamp>,
}

/// Asks each node to erase what its files still have of a removed history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ErasureRequest {
    /// `None` for any collection whose setting has made room.
    pub collection: Option<CollectionId>,
    /// No later Raft entry has a removed value.
    pub time: Timestamp,
}

impl ErasureRequest {
    /// The requests as a node stores them.
    pub fn encode_all(requests: &[ErasureRequest]) -> Vec<u8> {
        let numbers = |own: &ErasureRequest| [own.collection.map_or(u64::MAX, |id| id.0), own.time.to_u64()];
        requests.iter().flat_map(numbers).flat_map(u64::to_be_bytes).collect()
    }

    /// The inverse.
    pub fn decode_all(bytes: &[u8]) -> Vec<ErasureRequest> {
        let pairs =
            bytes.as_chunks::<8>().0.as_chunks::<2>().0.iter().map(|pair| pair.map(u64::from_be_bytes));
        let request = |[id, time]: [u64; 2]| ErasureRequest {
            collection: (id != u64::MAX).then_some(CollectionId(id)),
            time: Timestamp::from_u64(time),
        };
        pairs.map(request).collect()
    }

    /// Whether a node that has carried out the requests in `done` must still carry out this one.
    pub fn is_due(self, done: &[ErasureRequest]) -> bool {
        match self.collection {
            Some(_) => !done.contains(&self),
            // Only a node that has missed all later requests can have missed one that made room for them.
            None => done.iter().all(|done| done.time < self.time),
        }
    }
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
        let (until, trimmed) = (until_of(stored)?, trimmed_of(stored));
        Some(Forgotten { until, written: spans("written")?, shared: spans("shared")?, trimmed })
    }

    /// The last request for each collection.
    pub fn erasures(self) -> Vec<ErasureRequest> {
        let request = |(name, stored): (&str, &Bson)| {
            Some(ErasureRequest {
                collection: name.parse().ok().map(CollectionId),
                time: trimmed_of(stored)?,
            })
        };
        self.settings.with_prefix(SETTING).filter_map(request).collect()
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
        let with_times = |until: Timestamp, trimmed: Option<Timestamp>| {
            doc! { "until": until.to_u64().cast_signed(), "trimmed": trimmed.map(|time| time.to_u64().cast_signed()) }
        };
        if let Some((until, _)) = others.last() {
            let until = self.setting(EVICTED).and_then(until_of).max(*until).unwrap_or_default();
            let evicted = others.iter().map(|(_, name)| *name).chain([EVICTED]);
            let trimmed = evicted.filter_map(|name| trimmed_of(self.setting(name)?)).max();
            changes.push(SettingChange::set(format!("{SETTING}{EVICTED}"), with_times(until, trimmed))?);
        }
        let mut stored = with_times(known.until, known.trimmed);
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
    time_in(stored, "until")
}

fn trimmed_of(stored: &Bson) -> Option<Timestamp> {
    time_in(stored, "trimmed")
}

fn time_in(stored: &Bson, field: &str) -> Option<Timestamp> {
    Some(Timestamp::from_u64(stored.as_document()?.get_i64(field).ok()?.cast_unsigned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_has_missed_an_evicted_request_erases_all_collections() {
        let (mut catalog, mut absent, mut present) = (Catalog::default(), Vec::new(), Vec::new());
        for number in 1..=COLLECTIONS_MAX as u64 + 2 {
            let time = Timestamp::from_u64(number);
            let known = Forgotten { until: time, trimmed: Some(time), ..Forgotten::default() };
            for change in catalog.forgotten().remember(CollectionId(number), &known).expect("valid") {
                catalog = catalog.with_setting(&change).expect("valid");
            }
            let requests = catalog.forgotten().erasures();
            let due = Vec::from_iter(requests.iter().filter(|request| request.is_due(&present)));
            assert_eq!(due, [&ErasureRequest { collection: Some(CollectionId(number)), time }]);
            present = ErasureRequest::decode_all(&ErasureRequest::encode_all(&requests));
            if number == 1 {
                absent.clone_from(&present);
            }
        }
        assert!(present.iter().any(|request| request.collection.is_none() && request.is_due(&absent)));
    }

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
