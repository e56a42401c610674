//! Measures access paths by probes of their indexes.
//!
//! An entry is read in a small part of the time that its document takes. So the planner can count the entries of the cheapest
//! path, and of the others until they are known to cost more. Always holds: the entries that the probes of one read visit are
//! limited, so the cost of planning does not depend on the size of the indexes. Of a union of shards, they count only one.

use std::sync::Arc;

use storage::{Cursor, Result, View};

use super::entries::Jumps;
use super::{Access, IndexAccess};
use crate::encoding::{self, Count};

/// The entries that the probes of a read visit if it needs only a few documents, or if its first plan is probably good.
pub(super) const ENTRIES_FEW: u64 = 1_000;
/// The entries that the probes of a read visit at most: one or two milliseconds.
pub(crate) const ENTRIES_MAX: u64 = 60_000;
/// The number of entries that are read in the time of one document.
pub(crate) const ENTRIES_PER_FETCH: u64 = 32;
/// The same for deciding which probe continues. It is lower, so that no probe costs more than a part of the best plan.
const PROBED_PER_FETCH: u64 = 8;
/// The number of entries that a seek counts as.
const SEEK_ENTRIES: u64 = 16;
/// The number of ranges after which a probe extrapolates.
const RANGES_MAX: usize = 50;
/// The fewest entries that a probe visits in one turn.
const TURN_ENTRIES_MIN: u64 = 24;
/// The fewest entries that stand for a whole index.
const SAMPLE_ENTRIES_MIN: u64 = 100;

/// The number of documents in the shard.
pub(super) fn documents(view: &dyn View) -> Result<u64> {
    Ok(Count::decode(view.get(encoding::COUNT_KEY)?.as_deref())?.documents)
}

/// About the same, from a random part of the view.
pub(super) fn documents_roughly(view: &Arc<dyn View>) -> Result<u64> {
    let (part, parts) = view.random_part().unwrap_or((view, 1));
    Ok(documents(part.as_ref())?.saturating_mul(parts))
}

/// A count of the entries of an access path, which can be continued.
pub(super) struct Probe<'a> {
    accesses: &'a [Arc<IndexAccess>],
    view: &'a Arc<dyn View>,
    /// The number of entries that each one in `view` stands for.
    weight: u64,
    cursor: Option<Box<dyn Cursor>>,
    /// The access and the range that are being read, and whether the cursor is in that range.
    at: (usize, usize, bool),
    ranges_done: usize,
    jumps: Jumps,
    /// Whether the read fetches the documents of an exact scan. A count does not.
    fetches_exact: bool,
    /// [`PROBED_PER_FETCH`], or more for a path whose only merit is that it fetches for few of its entries.
    probed_per_fetch: u64,
    /// The entries that were visited, and those of them whose documents the path would fetch.
    pub(super) entries: u64,
    pub(super) fetched: u64,
    pub(super) is_complete: bool,
}

impl<'a> Probe<'a> {
    pub(super) fn new(view: &'a Arc<dyn View>, accesses: &'a [Arc<IndexAccess>]) -> Probe<'a> {
        let (view, weight) = view.random_part().unwrap_or((view, 1));
        let (at, jumps) = ((0, 0, false), Jumps::default());
        Probe {
            accesses,
            view,
            weight,
            cursor: None,
            at,
            ranges_done: 0,
            jumps,
            fetches_exact: true,
            probed_per_fetch: if accesses.iter().any(|scan| scan.may_reject_most) {
                ENTRIES_PER_FETCH
            } else {
                PROBED_PER_FETCH
            },
            entries: 0,
            fetched: 0,
            is_complete: false,
        }
    }

    /// A probe of a union whose documents are only counted.
    pub(super) fn of_count(view: &'a Arc<dyn View>, accesses: &'a [Arc<IndexAccess>]) -> Probe<'a> {
        Probe { fetches_exact: false, ..Probe::new(view, accesses) }
    }

    /// A probe of a path that is known to fetch this many documents.
    pub(super) fn known(view: &'a Arc<dyn View>, fetched: u64) -> Probe<'a> {
        Probe { fetched, is_complete: true, ..Probe::new(view, &[]) }
    }

    /// The cost of what it has counted, in fetches.
    pub(super) fn cost(&self) -> u64 {
        self.fetched + self.entries / ENTRIES_PER_FETCH
    }

    /// Counts until it has visited this many entries, or all.
    pub(super) fn advance_to(&mut self, entries: u64) -> Result<()> {
        while !self.is_complete && self.entries < entries {
            let (number, position, is_sought) = self.at;
            let Some(access) = self.accesses.get(number) else {
                self.is_complete = true;
                break;
            };
            let Some(range) = access.ranges.get(position) else {
                self.at = (number + 1, 0, false);
                continue;
            };
            if self.ranges_done == RANGES_MAX {
                self.extrapolate();
                break;
            }
            let cursor = self.cursor.get_or_insert_with(|| Arc::clone(self.view).cursor());
            if !is_sought {
                cursor.seek(range.clone(), access.direction);
                (self.at.2, self.entries) = (true, self.entries + SEEK_ENTRIES);
            }
            let Some(pair) = cursor.next()? else {
                (self.at, self.ranges_done) = ((number, position + 1, false), self.ranges_done + 1);
                continue;
            };
            self.entries += self.weight;
            let fields = match access.checks.is_empty() {
                true => &[],
                false => encoding::split_index_entry(pair.key, pair.value)?.fields,
            };
            match access.rejection(fields).map(|rejection| self.jumps.after(access, &rejection, range)) {
                None if access.is_exact && !self.fetches_exact => {}
                None => self.fetched += self.weight,
                Some(None) => {}
                Some(Some(rest)) => {
                    cursor.seek(rest, access.direction);
                    self.entries += SEEK_ENTRIES;
                }
            }
        }
        Ok(())
    }

    fn extrapolate(&mut self) {
        let ranges = self.accesses.iter().map(|access| access.ranges.len() as u64).sum::<u64>();
        let scale = |counted: u64| counted.saturating_mul(ranges) / RANGES_MAX as u64;
        (self.entries, self.fetched, self.is_complete) = (scale(self.entries), scale(self.fetched), true);
    }

    /// The cost of a scan of most of an index, if it has rejected nearly all of enough entries.
    pub(super) fn sampled_cost(&self, documents: u64) -> Option<f64> {
        let is_sample = !self.is_complete
            && self.entries >= SAMPLE_ENTRIES_MIN
            && matches!(self.accesses, [scan] if scan.may_reject_most);
        (is_sample && self.cost() <= self.entries / PROBED_PER_FETCH)
            .then(|| self.cost() as f64 * (documents as f64 / self.entries as f64).max(1.0))
    }

    /// The number of documents that the path fetches: counted, or guessed from the count so far and from the bounds.
    pub(super) fn estimate(&self, documents: u64) -> f64 {
        let Some(access) = self.accesses.first().filter(|_| !self.is_complete) else {
            return self.cost() as f64;
        };
        let floor = self.cost().max(1) as f64;
        let points = access.point_fields() as i32;
        let ranges = access.bounded_fields() as i32 - points;
        // On a logarithmic scale between the count and all documents, each field with single values removes two thirds of
        // what is left, and each field with ranges one third.
        floor * (documents as f64 / floor).max(1.0).powf(0.33_f64.powi(points) * 0.67_f64.powi(ranges))
    }
}

/// A path that fetches the same documents as another one, its leader. It can only save entries, so the followers of a leader are
/// together measured about as far as it is.
#[derive(Clone, Copy)]
pub(super) struct Follower {
    /// The position of the leader.
    pub(super) leader: usize,
    /// The number of its followers.
    count: u64,
}

/// For each path, whether it is a follower. A path that rejects no entries never follows one that does.
pub(super) fn followers(paths: &[Access]) -> Vec<Option<Follower>> {
    let scans = paths.iter().enumerate().filter_map(|(position, path)| match path {
        Access::Index(scan) => Some((position, scan)),
        _ => None,
    });
    let mut left: Vec<_> = scans.collect();
    left.sort_by_key(|(_, scan)| scan.checks.len());
    let mut followers = vec![None; paths.len()];
    while left.len() > 1 {
        let (leader, first) = left.remove(0);
        let same: Vec<_> = left.extract_if(.., |(_, scan)| scan.fetches_like(first)).collect();
        for (position, _) in &same {
            followers[*position] = Some(Follower { leader, count: same.len() as u64 });
        }
    }
    followers
}

/// Continues the probe that has the lowest cost so far, until that one is complete or all have visited `entries_max` together.
pub(super) fn race(probes: &mut [Probe<'_>], followers: &[Option<Follower>], entries_max: u64) -> Result<()> {
    let mut visited = 0;
    while visited < entries_max {
        let may_continue = |(position, probe): &(usize, &Probe<'_>)| {
            let has_budget = |Follower { leader, count }| {
                (probe.entries + TURN_ENTRIES_MIN) * (count - 1) <= probes[leader].entries
            };
            probe.is_complete || followers[*position].is_none_or(has_budget)
        };
        let so_far = |(_, probe): &(usize, &Probe<'_>)| {
            (probe.fetched + probe.entries / probe.probed_per_fetch, probe.is_complete)
        };
        let next = probes.iter().enumerate().filter(may_continue).min_by_key(so_far);
        let Some((position, _)) = next.filter(|(_, probe)| !probe.is_complete) else { break };
        let probe = &mut probes[position];
        let turn = (probe.entries / 4).max(TURN_ENTRIES_MIN);
        probe.advance_to(probe.entries + turn)?;
        visited += turn;
    }
    Ok(())
}

/// The position of the cheapest path that is known to cost at most this many fetches.
pub(crate) fn cheapest_within(view: &Arc<dyn View>, paths: &[Access], fetches: u64) -> Result<Option<usize>> {
    let mut best = None;
    let (mut fetches_max, followers) = (fetches, followers(paths));
    for (position, path) in paths.iter().enumerate().filter(|(_, path)| !path.scans().is_empty()) {
        let mut probe = Probe::new(view, path.scans());
        let share = fetches_max / followers[position].map_or(1, |follower| follower.count);
        while !probe.is_complete && probe.cost() <= share && probe.entries < ENTRIES_MAX {
            probe.advance_to(probe.entries + (share - probe.cost()).clamp(TURN_ENTRIES_MIN, ENTRIES_MAX))?;
        }
        if probe.is_complete && probe.cost() <= fetches_max {
            (best, fetches_max) = (Some(position), probe.cost());
        }
    }
    Ok(best)
}

/// Whether the values of a field repeat at the start of a scan, so that it pays to jump from one to the next.
pub(super) fn has_repeated_values(view: &Arc<dyn View>, access: &IndexAccess, field: usize) -> Result<bool> {
    const ENTRIES: usize = 128;
    const VALUES_MAX: usize = ENTRIES / 4;
    let (mut cursor, mut last, mut values, mut entries) = (Arc::clone(view).cursor(), Vec::new(), 0, 0);
    for range in access.ranges.iter().take(RANGES_MAX) {
        cursor.seek(range.clone(), access.direction);
        while let Some(pair) = cursor.next()? {
            let fields = encoding::split_index_entry(pair.key, pair.value)?.fields;
            let value = access.field(field, fields).map_or(fields, |(_, value)| value);
            if value != last {
                value.clone_into(&mut last);
                values += 1;
            }
            entries += 1;
            if entries == ENTRIES {
                return Ok(values <= VALUES_MAX);
            }
        }
    }
    Ok(true)
}
