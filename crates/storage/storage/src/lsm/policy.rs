//! Decides which runs of a part of a keyspace are merged. A pure function of their sizes.
//!
//! Runs of similar size are merged when there are enough of them (size-tiered compaction). So sizes grow geometrically with
//! age, and a byte is rewritten once for each tier. Under load, tiers are wide and few, which favours writes. Afterwards they
//! are narrow, which favours reads. All runs are merged when a quarter of the entries are tombstones, which scans must step over.
//! Under load it takes two fifths.

use std::ops::Range;

const TIER_RUNS_MIN: usize = 4;
const TIER_RUNS_MIN_UNDER_LOAD: usize = 8;
/// With more runs, reads matter more than the load.
const RUNS_MAX_UNDER_LOAD: usize = 16;
/// A run belongs to a tier if it has at most this many times the bytes of the largest newer one.
const TIER_FACTOR: u64 = 3;
/// Without load, a part of this many tables is cheap enough to be kept in one large run.
const CHEAP_TABLES_MAX: u64 = 16;
/// A read's step over a tombstone counts like the merge of so many bytes.
const BYTES_PER_SKIP: u64 = 64;

/// What the policy knows about a run.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RunSize {
    pub(super) bytes: u64,
    pub(super) entries: u64,
    pub(super) tombstones: u64,
    /// Whether one of its tables is in the way, even if nothing is merged with it.
    pub(super) needs_rewrite: bool,
}

/// The circumstances of a choice.
#[derive(Clone, Copy)]
pub(super) struct Policy {
    /// Whether the keyspace is being written quickly.
    pub(super) is_under_load: bool,
    /// The size of a full table.
    pub(super) table_bytes: u64,
}

impl Policy {
    /// The runs to merge next. They are given newest first; `has_oldest` says whether the last one is the part's oldest.
    pub(super) fn choose(self, runs: &[RunSize], has_oldest: bool) -> Option<Range<usize>> {
        let (oldest, newer) = runs.split_last()?;
        let total = |of: fn(&RunSize) -> u64| runs.iter().map(of).sum::<u64>();
        let bytes = total(|run| run.bytes);
        let (tombstones, entries) = (total(|run| run.tombstones), total(|run| run.entries));
        // Under load, what is still live in a queue will soon be deleted too.
        let (cheap_bytes, is_littered) = match self.is_under_load {
            true => (self.table_bytes / 4, 5 * tombstones > 2 * entries),
            false => (self.table_bytes * CHEAP_TABLES_MAX, 4 * tombstones > entries),
        };
        let is_outgrown =
            bytes < cheap_bytes && !newer.is_empty() && 2 * (bytes - oldest.bytes) >= oldest.bytes;
        if has_oldest && (is_outgrown || is_littered) {
            return Some(0..runs.len());
        }
        let is_wide = self.is_under_load && runs.len() <= RUNS_MAX_UNDER_LOAD;
        let width = if is_wide { TIER_RUNS_MIN_UNDER_LOAD } else { TIER_RUNS_MIN };
        let tier = (0..runs.len()).map(|first| tier_from(runs, first)).find(|tier| tier.len() >= width);
        tier.or_else(|| runs.iter().position(|run| run.needs_rewrite).map(|position| position..position + 1))
    }

    /// Whether a merge of all runs of a part is worth it: it reads `rewritten` of the part's `bytes`, and leaves `hidden` out.
    pub(super) fn reclaims(self, hidden: u64, rewritten: u64, bytes: u64) -> bool {
        // The second condition is for a log, which loses its oldest entries one by one: not each of them is worth a table.
        hidden * if self.is_under_load { 3 } else { 5 } >= rewritten && hidden * 16 >= bytes
    }
}

/// Whether a full disk makes it worth to rewrite so many bytes for the `hidden` ones among them.
pub(super) fn reclaims_in_need(hidden: u64, rewritten: u64) -> bool {
    hidden > 0 && hidden * 20 >= rewritten
}

/// Whether reads have spent about as much on stepping over tombstones as the merge costs that removes them.
pub(super) fn is_paid_by_reads(skipped: u64, rewritten: u64) -> bool {
    skipped >= rewritten / BYTES_PER_SKIP
}

fn tier_from(runs: &[RunSize], first: usize) -> Range<usize> {
    let mut largest = 0;
    let members = runs.iter().skip(first).take_while(|run| {
        let belongs = largest == 0 || run.bytes <= TIER_FACTOR * largest;
        largest = largest.max(run.bytes);
        belongs
    });
    first..first + members.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CALM: Policy = Policy { is_under_load: false, table_bytes: 10 };
    const LOADED: Policy = Policy { is_under_load: true, ..CALM };

    /// Merges until the policy is content. Returns the bytes that were rewritten.
    fn settle(policy: Policy, runs: &mut Vec<RunSize>) -> u64 {
        let mut rewritten = 0;
        while let Some(chosen) = policy.choose(runs, true) {
            let bytes = runs[chosen.clone()].iter().map(|run| run.bytes).sum();
            rewritten += bytes;
            runs.splice(chosen, [run(bytes)]);
        }
        rewritten
    }

    fn run(bytes: u64) -> RunSize {
        RunSize { bytes, entries: bytes, ..RunSize::default() }
    }

    #[test]
    fn a_growing_part_has_few_runs_and_is_rewritten_a_few_times() {
        for (policy, flushes, runs_max, rewrites_max) in
            [(LOADED, 120, 16, 2), (LOADED, 500, 16, 3), (CALM, 16, 5, 4), (CALM, 100_000, 24, 9)]
        {
            let (mut runs, mut rewritten) = (Vec::new(), 0);
            for flush in 0..flushes {
                runs.insert(0, run(8 + flush % 3));
                rewritten += settle(policy, &mut runs);
                assert!(runs.len() <= runs_max, "{runs:?}");
            }
            assert!(rewritten <= rewrites_max * 9 * flushes, "{rewritten} for {flushes}");
            settle(CALM, &mut runs);
            assert!(runs.len() <= 6 || !policy.is_under_load, "{runs:?}");
        }
    }

    #[test]
    fn small_tombstones_make_large_values_go() {
        let deletes = RunSize { bytes: 10, entries: 400, tombstones: 400, needs_rewrite: false };
        let documents = RunSize { bytes: 1_000_000, entries: 1_000, ..RunSize::default() };
        assert_eq!(CALM.choose(&[deletes, documents], true), Some(0..2));
        assert_eq!(CALM.choose(&[deletes, documents], false), None, "tombstones stay while older runs exist");
        assert_eq!(LOADED.choose(&[deletes, documents], true), None);
        let most = RunSize { entries: 700, tombstones: 700, ..deletes };
        assert_eq!(LOADED.choose(&[most, documents], true), Some(0..2));
    }
}
