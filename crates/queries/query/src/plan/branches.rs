//! Narrows an ordered scan of an index to the keys that the branches of an `$or` allow.
//!
//! Keyset pagination depends on it: `{$or: [{at: {$lt: t}}, {at: t, _id: {$lt: id}}]}` has no bounds as a whole, but each branch is a
//! range of the index `{at: 1, _id: 1}`. One scan of all these ranges keeps the order of the index, and begins where the page does.
//!
//! Always holds: only fields without arrays are narrowed, so a matching document keeps all its entries. A position therefore means the
//! same in a scan that is not narrowed.

use indexing::bounds::{Bounds, Interval};
use indexing::conditions::Conditions;
use storage::KeyRange;

use super::access::{IndexAccess, field_checks, is_scalar, key_prefix, scalar_bounds};
use super::key_ranges::key_ranges;
use crate::state::ShardIndex;

/// The most branches that are examined for one scan.
const BRANCHES_MAX: usize = 128;
/// The most intervals that are copied for each branch.
const INTERVALS_MAX: usize = 1_000;

/// Bounds for each field of an index.
type Region = Vec<Bounds>;

/// Narrows a scan whose ranges have the bounds of its first `ranged` fields.
pub(super) fn narrow(access: &mut IndexAccess, conditions: &Conditions<'_>, ranged: usize) {
    let index = &access.index;
    let regions = Divider { index, branches_left: BRANCHES_MAX }.divide(access.bounds.clone(), conditions);
    if regions.contains(&access.bounds) {
        return;
    }
    let directions = || index.spec.key.iter().map(|(_, kind)| kind.direction());
    let (mut ranges, mut ranged_in_all) = (Vec::new(), access.bounds.len());
    for region in regions.iter().cloned().flat_map(with_ends_apart) {
        let fields: Vec<_> = directions().zip(&region).collect();
        let (more, kept) = key_ranges(key_prefix(index.spec.id), &fields);
        // It has too many combinations, so its ranges are wider than those of the scan.
        if kept < ranged {
            return;
        }
        ranges.extend(more);
        ranged_in_all = ranged_in_all.min(kept);
    }
    for (field, bounds) in access.bounds.iter_mut().enumerate() {
        let of_regions = regions.iter().filter_map(|region| region.get(field));
        *bounds = Bounds::from_intervals(of_regions.flat_map(|bounds| bounds.0.iter().cloned()).collect());
    }
    access.checks = field_checks(&directions().zip(&access.bounds).collect::<Vec<_>>(), ranged_in_all);
    access.ranges = without_overlaps(ranges);
}

struct Divider<'i> {
    index: &'i ShardIndex,
    branches_left: usize,
}

impl Divider<'_> {
    /// Parts of a region that have all its entries whose documents satisfy each `$or` of the conditions.
    fn divide(&mut self, region: Region, conditions: &Conditions<'_>) -> Vec<Region> {
        let mut regions = vec![region];
        for branches in &conditions.ors {
            let intervals: usize = regions.iter().flatten().map(|bounds| bounds.0.len()).sum();
            let left = self.branches_left.checked_sub(regions.len() * branches.len());
            let Some(left) = left.filter(|_| intervals <= INTERVALS_MAX) else { continue };
            self.branches_left = left;
            for region in std::mem::take(&mut regions) {
                let of_branch =
                    |branch| self.restrict(&region, &Conditions::of_node(branch, &conditions.collation));
                let parts: Vec<Region> = branches.iter().flat_map(of_branch).collect();
                regions.extend(if parts.contains(&region) { vec![region] } else { parts });
            }
        }
        regions
    }

    /// The parts of a region that a branch allows.
    fn restrict(&mut self, region: &[Bounds], branch: &Conditions<'_>) -> Vec<Region> {
        let mut part = region.to_vec();
        for (field, ((path, _), bounds)) in self.index.spec.key.iter().zip(&mut part).enumerate() {
            if is_scalar(self.index, field) && branch.mention(path) {
                *bounds = bounds.intersect(&scalar_bounds(self.index, path, branch));
            }
        }
        if part.iter().any(|bounds| bounds.0.is_empty()) { Vec::new() } else { self.divide(part, branch) }
    }
}

/// Makes single values of the included ends of a region's intervals, because a range has the bounds of later fields only after those.
/// With `{at: {$lte: t}, _id: {$lt: id}}`, a scan then begins at `id`, and not at the first entry of `t`.
fn with_ends_apart(mut region: Region) -> Vec<Region> {
    let mut regions = Vec::new();
    for field in 0..region.len() {
        if region.get(field + 1).is_none_or(Bounds::is_full) || region[field].is_full() {
            break;
        }
        if region[field].are_points() {
            continue;
        }
        let ends = region[field].0.iter().flat_map(|interval| [&interval.low, &interval.high]);
        let ends =
            Bounds::from_intervals(ends.cloned().map(Interval::point).collect()).intersect(&region[field]);
        if ends.0.is_empty() {
            break;
        }
        let mut inner = region.clone();
        inner[field] = region[field].intersect(&ends.complement());
        regions.push(inner);
        region[field] = ends;
    }
    regions.push(region);
    regions
}

/// The same keys in ascending order, each once. Ranges that only touch stay apart, because each may have an order of its own.
fn without_overlaps(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    ranges.dedup_by(|next, last| {
        let overlaps = last.contains(&next.start);
        if overlaps {
            last.end = last.end.take().zip(next.end.take()).map(|(a, b)| a.max(b));
        }
        overlaps
    });
    ranges
}
