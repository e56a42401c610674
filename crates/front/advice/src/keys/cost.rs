//! What a workload costs with a placement key and without one (`docs/decisions/095-placement-keys.md`).
//!
//! The unit is one request to a shard. Always holds: a key is taken only if it saves more than it must lose to be given up.

use catalog::balance::KeyAdvice;

use super::pattern::AccessPattern;
use super::skew::Skew;
use super::{Layout, frequent_fields, percent, share};

/// What the client's node does for any operation, and what the replicas do for a write.
const COMMAND: f64 = 1.0;
const REPLICATION: f64 = 3.0;
/// The lookup or the registration of a key, or the note of a stray.
const DIRECTORY: f64 = 1.2;
/// A key is taken up to the first share of the cost without it, and kept up to the second.
const TAKEN_MAX: f64 = 0.85;
const KEPT_MAX: f64 = 1.05;
/// Fewer operations tell nothing.
const OPERATIONS_MIN: u64 = 300;
/// Strays add up, so a key may have only so many writes of it for each read by it, and so many documents with arrays.
const STRAYS_MAX: f64 = 0.01;
/// One value may have the documents of this many shards, or this share of all.
const SHARDS_OF_A_VALUE_MAX: f64 = 1.5;
const VALUE_SHARE_MAX: f64 = 0.02;
/// Larger values are spread, as long as they have no more than this share together. Their reads cost more than under `_id`.
const SPREAD_SHARE_MAX: f64 = 0.5;

/// The operations of a period under a placement key.
pub(crate) struct Forecast {
    pub(crate) path: String,
    operations: u64,
    /// Those that ask all shards without it.
    scattered: u64,
    /// The reads, also those of writes, that give it one value, and those of them that have met strays.
    reads: u64,
    widened: u64,
    stray_writes: u64,
    with_key: f64,
    without_key: f64,
}

impl Forecast {
    pub(crate) fn of(layout: &Layout, patterns: &[AccessPattern], path: &str) -> Forecast {
        let (key, nodes) = ([path.to_owned()], layout.nodes.min(layout.shards) as f64);
        // Only under `_id` does a node read its shards as one.
        let all_shards = (nodes + layout.shards as f64) / 2.0;
        let [path] = key.clone();
        let mut sum = Forecast {
            path,
            operations: 0,
            scattered: 0,
            reads: 0,
            widened: 0,
            stray_writes: 0,
            with_key: 0.0,
            without_key: 0.0,
        };
        for pattern in patterns {
            let (count, is_exact) = (pattern.totals.count, !pattern.has_collation);
            let is_by_id = is_exact && pattern.equal.contains("_id");
            let is_by_unique_key =
                is_by_id || is_exact && layout.unique_keys.iter().any(|fields| pattern.fixes(fields));
            let (without_key, with_key) = match () {
                () if pattern.is_insert || is_by_id => (1.0, 1.0 + DIRECTORY),
                () if is_by_unique_key => (1.0 + DIRECTORY, 1.0 + DIRECTORY),
                () => {
                    sum.scattered += count;
                    (nodes, all_shards)
                }
            };
            let keeps_key = pattern.is_read || !pattern.makes_strays(&key);
            let with_key = match keeps_key && is_exact && !is_by_unique_key && pattern.fixes(&key) {
                true => {
                    (sum.reads, sum.widened) = (sum.reads + count, sum.widened + pattern.totals.strays);
                    1.0 + all_shards * share(pattern.totals.strays, count)
                }
                false if pattern.makes_strays(&key) => {
                    sum.stray_writes += count;
                    with_key + DIRECTORY + REPLICATION
                }
                false => with_key,
            };
            let fixed = COMMAND + if pattern.is_read { 0.0 } else { REPLICATION };
            sum.operations += count;
            sum.with_key += (fixed + with_key) * count as f64;
            sum.without_key += (fixed + without_key) * count as f64;
        }
        sum
    }

    /// The key that saves most, if any pays.
    pub(crate) fn best(layout: &Layout, patterns: &[AccessPattern]) -> Option<Forecast> {
        let paths = frequent_fields(patterns).filter_map(|fields| <[String; 1]>::try_from(fields).ok());
        let all = paths.filter(|[path]| path != "_id").map(|[path]| Forecast::of(layout, patterns, &path));
        all.filter(Forecast::pays).min_by(|a, b| a.with_key.total_cmp(&b.with_key))
    }

    pub(crate) fn pays(&self) -> bool {
        self.reads >= OPERATIONS_MIN
            && self.with_key <= TAKEN_MAX * self.without_key
            && share(self.stray_writes, self.reads) <= STRAYS_MAX
    }

    pub(crate) fn saved_requests(&self) -> f64 {
        self.without_key - self.with_key
    }

    pub(crate) fn advice(&self, spread: Vec<u64>) -> KeyAdvice {
        let targeted_percent = (100.0 * share(self.reads, self.scattered)) as u32;
        KeyAdvice { path: self.path.clone(), reason: self.gain(), targeted_percent, spread }
    }

    /// Why the key is taken.
    pub(crate) fn gain(&self) -> String {
        format!(
            "{} of the operations read one value of it and asked all shards, so it should save {} of the work",
            percent(share(self.reads, self.operations)),
            percent(self.saved_requests() / self.without_key)
        )
    }

    /// Why the key is given up, if it must be.
    pub(crate) fn loss(&self) -> Option<String> {
        (self.operations >= OPERATIONS_MIN && self.with_key > KEPT_MAX * self.without_key).then(|| {
            format!(
                "{} has cost {} more work, because only {} of the operations read one value of it in one shard",
                self.path,
                percent(-self.saved_requests() / self.without_key),
                percent(share(self.reads.saturating_sub(self.widened), self.operations))
            )
        })
    }
}

/// The hashes of the values that a key must spread, or why it does not fit.
pub(crate) type Fit = Result<Vec<u64>, String>;

/// How a key fits a sample of documents. One that is in use keeps what it spreads, until another value exceeds the limit by as much again.
pub(crate) fn fit(layout: &Layout, path: &str, (skew, sampled): (&Skew, u64), in_use: Option<&[u64]>) -> Fit {
    let arrays = share(skew.arrays, sampled);
    if in_use.is_none() && arrays > STRAYS_MAX {
        return Err(format!("{} of the documents have an array in {path}", percent(arrays)));
    }
    let limit =
        VALUE_SHARE_MAX.max(SHARDS_OF_A_VALUE_MAX / layout.shards as f64).min(super::MOST_FREQUENT_SHARE_MAX);
    let above = |limit| skew.values().filter(move |(_, count)| share(*count, sampled) > limit);
    if let Some(spread) = in_use.filter(|spread| above(2.0 * limit).all(|(hash, _)| spread.contains(&hash))) {
        return Ok(spread.to_vec());
    }
    let (hashes, counts): (Vec<_>, Vec<_>) = above(limit).unzip();
    match share(counts.iter().sum(), sampled) {
        large if large > SPREAD_SHARE_MAX => Err(format!(
            "{} of the documents have values of {path} that are too common for one shard",
            percent(large)
        )),
        _ => Ok(hashes),
    }
}
