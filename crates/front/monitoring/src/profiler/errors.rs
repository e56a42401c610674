//! How often this node's clients have got each error, by collection and code.
//!
//! Always holds: memory is bounded, and has no messages, because these may quote values. When the table is full, further kinds of
//! errors are only counted together, until [`ErrorStatistics::collect`] has evicted the rarest.

use std::collections::BTreeMap;

use base::{Code, MonoTime};
use bson::{Document, doc};
use parking_lot::Mutex;

use super::timeline::{HOUR_S, Timeline};
use crate::summary::long;

const KINDS_MAX: usize = 512;
/// How many kinds a full table loses at a time.
const EVICTED: usize = KINDS_MAX / 4;
/// A longer name is that of no collection or command, and is cut.
const NAME_BYTES_MAX: usize = 256;

/// A bounded table of error counts.
#[derive(Default)]
pub struct ErrorStatistics(Mutex<Table>);

#[derive(Default)]
struct Table {
    kinds: BTreeMap<(String, i32), Occurrences>,
    others: Timeline<u64>,
}

#[derive(Default)]
struct Occurrences {
    counts: Timeline<u64>,
    last: MonoTime,
    last_command: String,
}

impl ErrorStatistics {
    /// Counts errors of a command or of its statements.
    #[cold]
    pub fn record(&self, now: MonoTime, command: &str, namespace: &str, code: Code, count: usize) {
        let cut = |name: &str| name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
        let kind = (cut(namespace), code.0);
        let Table { kinds, others } = &mut *self.0.lock();
        if kinds.len() >= KINDS_MAX && !kinds.contains_key(&kind) {
            return others.add(now.0.as_secs(), count as u64);
        }
        let known = kinds.entry(kind).or_default();
        known.counts.add(now.0.as_secs(), count as u64);
        (known.last, known.last_command) = (now, cut(command));
    }

    /// Makes room for new kinds. Call it every few seconds.
    pub fn collect(&self, now: MonoTime) {
        let Table { kinds, others } = &mut *self.0.lock();
        if kinds.len() >= KINDS_MAX {
            let mut all = Vec::from_iter(std::mem::take(kinds));
            all.sort_by_cached_key(|(_, known)| (known.counts.sum(now.0.as_secs(), HOUR_S), known.last));
            all.drain(..EVICTED).for_each(|(_, evicted)| others.absorb(evicted.counts));
            others.add(now.0.as_secs(), 0);
            kinds.extend(all);
        }
    }

    /// The errors of a period. The last document has only the `count` of the kinds that were not kept.
    pub fn list(&self, now: MonoTime, period_s: u32) -> Vec<Document> {
        let count = |counts: &Timeline<u64>| long(counts.sum(now.0.as_secs(), period_s.into()));
        let table = self.0.lock();
        let kinds = table.kinds.iter().filter(|(_, known)| count(&known.counts) > 0).map(
            |((namespace, code), known)| {
                doc! {
                    "ns": namespace,
                    "code": code,
                    "codeName": Code(*code).name(),
                    "count": count(&known.counts),
                    "lastCommand": &known.last_command,
                    "ageMillis": now.since(known.last).as_millis() as i64,
                }
            },
        );
        kinds.chain([doc! { "count": count(&table.others) }]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_names_is_bounded_and_displaces_no_frequent_error() {
        let (errors, now) = (ErrorStatistics::default(), MonoTime::default());
        for round in 0..3 {
            errors.record(now, "insert", "shop.c", Code(round), 5);
            (0..1_000).for_each(|number| {
                errors.record(now, "find", &format!("{round}.{number}{:é<999}", ""), Code(73), 1)
            });
            errors.collect(now);
        }
        let listed = errors.list(now, 60);
        let counts = || listed.iter().flat_map(|kind| kind.get_i64("count"));
        assert!(
            listed.len() <= KINDS_MAX
                && listed.iter().flat_map(|kind| kind.get_str("ns")).all(|name| name.len() <= 256)
        );
        assert_eq!((counts().filter(|count| *count == 5).count(), counts().sum::<i64>()), (3, 3_015));
    }
}
