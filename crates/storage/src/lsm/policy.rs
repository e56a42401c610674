//! Decides which runs of a keyspace are merged. A pure function of their sizes.
//!
//! Runs of similar size are merged when there are four (size-tiered compaction). So sizes grow geometrically with age, a
//! read looks at few runs, and a byte is rewritten a few times. Two rules return space: all runs are merged when the newer
//! ones have half of the size of the oldest, and when a quarter of the entries are tombstones.

use std::ops::Range;

const TIER_RUNS_MIN: usize = 4;
/// A run belongs to a tier if it has at most this many times the bytes of the newer ones together.
const TIER_FACTOR: u64 = 2;

/// What the policy knows about a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RunSize {
    pub(super) bytes: u64,
    pub(super) entries: u64,
    pub(super) tombstones: u64,
    /// Whether most of a file with one of its tables is unused.
    pub(super) pins_file: bool,
}

/// The runs to merge next. They are given newest first; `has_oldest` says whether the last one is the keyspace's oldest.
pub(super) fn choose(runs: &[RunSize], has_oldest: bool) -> Option<Range<usize>> {
    let (oldest, newer) = runs.split_last()?;
    let total = |of: fn(&RunSize) -> u64| runs.iter().map(of).sum::<u64>();
    let is_outdated = !newer.is_empty() && 2 * (total(|run| run.bytes) - oldest.bytes) >= oldest.bytes;
    if has_oldest && (is_outdated || 4 * total(|run| run.tombstones) > total(|run| run.entries)) {
        return Some(0..runs.len());
    }
    let tier = (0..runs.len()).map(|first| tier_from(runs, first)).find(|tier| tier.len() >= TIER_RUNS_MIN);
    tier.or_else(|| runs.iter().position(|run| run.pins_file).map(|position| position..position + 1))
}

fn tier_from(runs: &[RunSize], first: usize) -> Range<usize> {
    let mut bytes = 0;
    let members = runs.iter().skip(first).take_while(|run| {
        let belongs = bytes == 0 || run.bytes <= TIER_FACTOR * bytes;
        bytes += run.bytes;
        belongs
    });
    first..first + members.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(bytes: u64) -> RunSize {
        RunSize { bytes, entries: bytes, ..RunSize::default() }
    }

    #[test]
    fn a_growing_keyspace_has_few_runs_and_is_rewritten_a_few_times() {
        for (flushes, runs_max, rewrites_max) in [(32, 5, 4), (100_000, 14, 16)] {
            let (mut runs, mut rewritten) = (Vec::new(), 0);
            for _ in 0..flushes {
                runs.insert(0, run(1));
                while let Some(chosen) = choose(&runs, true) {
                    let bytes = runs[chosen.clone()].iter().map(|run| run.bytes).sum();
                    rewritten += bytes;
                    runs.splice(chosen, [run(bytes)]);
                }
                assert!(runs.len() <= runs_max, "{runs:?}");
            }
            assert!(rewritten <= rewrites_max * flushes, "{rewritten} for {flushes}");
        }
    }

    #[test]
    fn small_tombstones_make_large_values_go() {
        let deletes = RunSize { bytes: 10, entries: 400, tombstones: 400, pins_file: false };
        let documents = RunSize { bytes: 1_000_000, entries: 1_000, ..RunSize::default() };
        assert_eq!(choose(&[deletes, documents], true), Some(0..2));
        assert_eq!(choose(&[deletes, documents], false), None, "tombstones stay while older runs exist");
    }
}
