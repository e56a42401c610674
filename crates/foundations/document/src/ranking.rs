//! The first or the last values in an order: the state of `$minN $maxN $top $topN $bottom $bottomN`.
//!
//! Keys are encoded (`key`, `sort::SortSpec::key`), so that they compare as bytes. The expressions `$minN` and `$maxN`
//! use it, too.
//!
//! Invariant: it holds at most as many values as its limit, which is at least 1. Of values with equal keys, the earlier
//! one stays.

use std::collections::BTreeMap;

use bson::Bson;

use crate::kept_value::KeptValue;

/// Approximate memory of an entry, in addition to its key and its value.
const ENTRY_BYTES: usize = 64;

/// The end of the order whose values are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    /// The lowest keys.
    First,
    /// The highest keys.
    Last,
}

/// The values with the lowest or the highest keys.
#[derive(Clone, Debug)]
pub(crate) struct Ranking {
    end: End,
    limit: usize,
    arrivals: u64,
    /// By key, then by arrival.
    entries: BTreeMap<(Vec<u8>, u64), KeptValue>,
}

impl Ranking {
    pub(crate) fn new(end: End) -> Ranking {
        Ranking { end, limit: 1, arrivals: 0, entries: BTreeMap::new() }
    }

    /// Adds a value, if it belongs to the `limit` best ones. Returns the growth in bytes.
    pub(crate) fn add(&mut self, limit: usize, key: Vec<u8>, value: KeptValue) -> usize {
        self.limit = limit;
        let mut freed = 0;
        if self.entries.len() >= limit {
            let worst = match self.end {
                End::First => self.entries.last_key_value(),
                End::Last => self.entries.first_key_value(),
            };
            let is_better = worst.is_none_or(|((worst, _), _)| match self.end {
                End::First => key < *worst,
                End::Last => key > *worst,
            });
            if !is_better {
                return 0;
            }
            let removed = match self.end {
                End::First => self.entries.pop_last(),
                End::Last => self.pop_lowest(),
            };
            freed = removed.map_or(0, |((key, _), value)| entry_bytes(&key, &value));
        }
        let bytes = entry_bytes(&key, &value);
        self.entries.insert((key, self.arrivals), value);
        self.arrivals += 1;
        bytes.saturating_sub(freed)
    }

    /// Removes the value with the lowest key, and of several the one that came last.
    fn pop_lowest(&mut self) -> Option<((Vec<u8>, u64), KeptValue)> {
        let ((lowest, _), _) = self.entries.first_key_value()?;
        let mut place = (lowest.clone(), u64::MAX);
        let ((_, arrival), _) = self.entries.range(..=&place).next_back()?;
        place.1 = *arrival;
        self.entries.remove_entry(&place)
    }

    /// The values in the order of their keys.
    pub(crate) fn into_values(self) -> impl DoubleEndedIterator<Item = Bson> {
        self.entries.into_values().map(KeptValue::into_bson)
    }

    /// The limit, and the keys with their values in order.
    pub(crate) fn into_entries(self) -> (usize, impl Iterator<Item = (Vec<u8>, Bson)>) {
        (self.limit, self.entries.into_iter().map(|((key, _), value)| (key, value.into_bson())))
    }

    /// Like [`Ranking::into_entries`], for reading.
    pub(crate) fn entries(&self) -> (usize, impl Iterator<Item = (&[u8], &KeptValue)>) {
        (self.limit, self.entries.iter().map(|((key, _), value)| (&key[..], value)))
    }
}

fn entry_bytes(key: &[u8], value: &KeptValue) -> usize {
    ENTRY_BYTES + key.len() + value.memory_bytes()
}
