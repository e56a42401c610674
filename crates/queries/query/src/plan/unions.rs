//! The index scans for the branches of an `$or`.
//!
//! A branch is planned like a filter of its own, together with the conditions around the `$or`. So it may become several scans itself.
//! Always holds: each document that matches the filter lies within the bounds of one of the scans.

use document::sort::SortSpec;
use indexing::conditions::Conditions;

use super::access::by_shape;
use super::cost::Goal;
use super::equivalent::Related;
use super::{Access, IndexAccess};
use crate::failure::Failure;
use crate::state::ShardIndex;

/// The most index scans of a plan: a position counts them in 16 bits.
pub(super) const UNION_BRANCHES_MAX: usize = u16::MAX as usize;
/// The most branches whose candidates are measured. With more, the shape of the bounds decides.
const MEASURED_BRANCHES_MAX: usize = 32;
/// The most `$or`s within each other that become scans.
const DEPTH_MAX: usize = 8;

/// Plans the `$or`s of a read.
#[derive(Clone, Copy)]
pub(super) struct Unions<'a> {
    pub(super) indexes: &'a [&'a ShardIndex],
    /// An order that the scans should provide if they can.
    pub(super) sort: Option<&'a SortSpec>,
    /// The read, if candidates may be measured.
    pub(super) goal: Option<Goal<'a>>,
}

impl Unions<'_> {
    /// The union for the `$or` with this number. `None` if a branch has no index.
    pub(super) fn of(&self, or: u16, outer: &Conditions<'_>) -> Result<Option<Access>, Failure> {
        let count = outer.ors.get(usize::from(or)).and_then(|branches| u16::try_from(branches.len()).ok());
        let Some(count) = count else { return Ok(None) };
        let mut accesses = Vec::with_capacity(usize::from(count));
        for branch in 0..count {
            let Some(conditions) = outer.branch(or, branch) else { return Ok(None) };
            if conditions.are_contradictory() {
                continue;
            }
            let Some(best) = self.of_branch(&conditions)? else { return Ok(None) };
            accesses.extend_from_slice(best.scans());
        }
        if accesses.is_empty() {
            return Ok(Some(Access::Nothing));
        }
        Ok((accesses.len() <= UNION_BRANCHES_MAX).then_some(Access::Union { or, accesses }))
    }

    fn of_branch(&self, conditions: &Conditions<'_>) -> Result<Option<Access>, Failure> {
        if let Some(goal) = &self.goal {
            goal.request.context.steps.check()?;
        }
        let goal = self.goal.filter(|_| conditions.copies() <= MEASURED_BRANCHES_MAX);
        let mut scans = Vec::new();
        for index in Related::among(self.indexes, conditions, self.sort).distinct {
            match goal {
                _ if !serves_branch(index, conditions) => {}
                Some(_) => IndexAccess::add_variants(index, conditions, self.sort, &mut scans),
                None => scans.push(IndexAccess::new(index, conditions, self.sort)),
            }
        }
        scans.retain(|scan| scan.gap.is_none() && (scan.is_bounded() || scan.leaves_out()));
        scans.sort_by(|a, b| {
            let by_points = a.is_wide.cmp(&b.is_wide).then(b.point_fields().cmp(&a.point_fields()));
            by_points.then(b.provides_sort.cmp(&a.provides_sort)).then_with(|| by_shape(a, b))
        });
        if let Some(empty) = scans.iter().position(|scan| scan.ranges.is_empty()) {
            return Ok(Some(Access::of_index(IndexAccess { is_exact: true, ..scans.swap_remove(empty) })));
        }
        let is_ideal = |scan: &IndexAccess| {
            scan.is_of_one_key()
                || (scan.is_exact && scan.checks.is_empty() && (self.sort.is_none() || scan.provides_sort))
        };
        if let Some(ideal) = scans.iter().position(is_ideal) {
            return Ok(Some(Access::of_index(scans.swap_remove(ideal))));
        }
        let mut paths: Vec<Access> = scans.into_iter().map(Access::of_index).collect();
        if conditions.choice.as_ref().is_some_and(|choice| choice.branches.len() < DEPTH_MAX) {
            for or in (0..u16::MAX).take(conditions.ors.len()) {
                paths.extend(self.of(or, conditions)?);
            }
        }
        let best = match goal.filter(|_| paths.len() > 1) {
            Some(goal) => goal.best_by_index(&paths)?,
            None => 0,
        };
        Ok(paths.into_iter().nth(best))
    }
}

/// Whether the branch itself can narrow a scan of the index. Otherwise one scan serves all branches better.
fn serves_branch(index: &ShardIndex, branch: &Conditions<'_>) -> bool {
    let spec = &index.spec;
    branch.text.is_some()
        || spec.options.partial_filter.is_some()
        || branch.own_paths().any(|path| spec.kind().has_path(spec, path))
}
