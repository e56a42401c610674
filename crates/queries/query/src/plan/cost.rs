//! The choice between access paths by their cost.
//!
//! A path that visits exactly the matching documents, in the right order, is taken at once. Others are measured (`estimate`).
//! What no probe can tell is how soon a scan with a limit finds its documents. Such a plan is tentative: the executor compares it
//! with its rivals again while it runs.

use std::sync::Arc;

use document::filter::Node;
use document::sort::SortSpec;
use indexing::conditions::{Choice, Conditions};
use storage::{Direction, View};

use super::access::by_shape;
use super::equivalent::Related;
use super::estimate::{self, Follower, Probe};
use super::unions::Unions;
use super::{Access, Gap, IndexAccess, Plan, Skipped, collection_scan, finish, without_empty};
use crate::demand::Demand;
use crate::failure::Failure;
use crate::read::ReadRequest;
use crate::state::{ShardIndex, ShardState};

/// The number of documents that a collection scan reads in the time of one fetch.
const SCANNED_PER_FETCH: u64 = 4;
/// The number of entries that a count passes in the time of one fetch.
const COUNTED_PER_FETCH: f64 = 8.0;
/// The cost of sorting `n` documents, in fetches, divided by `n * log2(n)`.
const SORT_COST: f64 = 0.1;
/// A shard with fewer documents is read quickly with any plan.
const FEW_DOCUMENTS: u64 = 1_000;
/// The most documents that a tentative plan holds back.
pub(super) const TENTATIVE_LIMIT_MAX: u64 = 2_000;
/// The most ranges whose first entries are cheaper to read than any other plan is likely to be.
const MERGED_RANGES_MAX: usize = 200;

/// A read, with the order and the number of the documents that its access path must provide.
#[derive(Clone, Copy)]
pub(super) struct Goal<'a> {
    pub(super) state: &'a ShardState,
    pub(super) view: &'a Arc<dyn View>,
    pub(super) request: &'a ReadRequest,
    pub(super) sort: Option<&'a SortSpec>,
    pub(super) limit: Option<u64>,
    /// The normal form of the filter, if the planner may choose the conditions of a scan.
    pub(super) normalized: Option<&'a Node>,
}

impl<'a> Goal<'a> {
    /// The conditions of its filter.
    pub(super) fn conditions(&self) -> Conditions<'a> {
        match self.normalized {
            Some(root) => Conditions::of_normalized(root, self.request.collation()),
            None => Conditions::of(&self.request.filter),
        }
    }

    /// The cheapest scan of a hinted index.
    pub(super) fn best_scan(
        &self,
        index: &ShardIndex,
        conditions: &Conditions<'_>,
    ) -> Result<IndexAccess, Failure> {
        let mut scans = Vec::with_capacity(1);
        IndexAccess::add_variants(index, conditions, self.sort, &mut scans);
        let best = match scans.len() {
            1 => 0,
            _ => self.best_by_index(&Vec::from_iter(scans.iter().cloned().map(Access::of_index)))?,
        };
        let mut scan = scans.swap_remove(best);
        // A sparse index on `a.b` has `{a: [{b: 1}, {}]}`, which matches null, only under 1.
        let mut fields = index.spec.key.iter().zip(&index.multikey);
        if scan.gap == Some(Gap::Sparse)
            && index.spec.is_plain()
            && fields.any(|((path, _), arrays)| path.contains('.') && !arrays.is_empty())
        {
            scan = IndexAccess::new(index, &conditions.preferring(Some(Choice::WHOLE_ARRAYS)), self.sort);
        }
        Ok(scan.within_branches(conditions))
    }

    /// The position of the cheapest of these paths, where a collection scan is no alternative.
    pub(super) fn best_by_index(&self, paths: &[Access]) -> Result<usize, Failure> {
        // The executor never revises this choice, so a small limit must not make it a guess.
        self.best_of(paths, estimate::documents_roughly(self.view)?, estimate::ENTRIES_FEW)
    }

    /// The cheapest plan with these indexes.
    pub(super) fn cheapest(&self, indexes: &[&ShardIndex]) -> Result<Plan, Failure> {
        let conditions = self.conditions();
        if conditions.are_contradictory() {
            return Ok(Plan::of(Access::Nothing, false));
        }
        let Related { distinct, equivalent } = Related::among(indexes, &conditions, self.sort);
        let mut accesses = Vec::with_capacity(distinct.len());
        for index in distinct {
            IndexAccess::add_variants(index, &conditions, self.sort, &mut accesses);
        }
        accesses.retain(|access| access.gap.is_none());
        let has_bounds = accesses.iter().any(IndexAccess::is_bounded);
        accesses.retain(|access| {
            access.is_useful()
                || access.leaves_out()
                || access.may_reject_most
                || (!has_bounds && access.can_jump())
        });
        accesses.sort_by(by_shape);
        let is_rival = |id| accesses.iter().any(|access| access.index.spec.id == id);
        let skipped: Vec<_> =
            equivalent.into_iter().filter_map(|(first, id)| is_rival(first).then_some(id)).collect();
        let skipped = (!skipped.is_empty())
            .then(|| Box::new(Skipped { indexes: Arc::clone(&self.state.indexes), ids: skipped }));
        let plan = Plan { skipped, ..self.cheapest_of(accesses, indexes, &conditions)? };
        self.substituted(plan, indexes, &conditions)
    }

    /// The cheapest of these scans, of the unions for each `$or`, and of a collection scan.
    fn cheapest_of(
        &self,
        mut accesses: Vec<IndexAccess>,
        indexes: &[&ShardIndex],
        conditions: &Conditions<'_>,
    ) -> Result<Plan, Failure> {
        let best = accesses.iter().position(IndexAccess::is_of_one_key);
        let may_save_sort = !conditions.ors.is_empty()
            || accesses.iter().any(|access| access.provides_sort || access.orders_ranges);
        let ideal = || {
            let mut ideal =
                (0..).zip(&accesses).filter(|(_, access)| self.is_ideal(access, may_save_sort)).peekable();
            let (first, _) = *ideal.peek()?;
            let with_ties =
                (accesses.len() > 1).then(|| ideal.find(|(_, access)| !self.mixes_ties(access))).flatten();
            Some(with_ties.map_or(first, |(position, _)| position))
        };
        if let Some(best) = best.or_else(ideal) {
            let best = accesses.remove(best);
            return Ok(finish(best, self.sort, accesses.into_iter().map(Access::of_index).collect()));
        }
        let mut paths: Vec<Access> = accesses.into_iter().map(Access::of_index).collect();
        // With a limit, the executor stops an ordered scan as soon as its other documents are too far behind.
        let partial = self.sort.filter(|_| self.limit.is_some());
        let unions = Unions { indexes, sort: partial, goal: Some(*self) };
        for or in (0..u16::MAX).take(conditions.ors.len()) {
            let union = unions.of(or, conditions)?;
            let union = union.filter(|union| !paths.iter().any(|path| supersedes(path, union.scans())));
            paths.extend(union);
        }
        let is_whole =
            |path: &Access| matches!(path, Access::Index(scan) if !scan.is_useful() && !scan.can_jump());
        if paths.len() < 2 && paths.iter().all(is_whole) {
            return self.without_bounds(indexes, conditions);
        }
        self.measured(paths)
    }

    /// Whether no other path can be better: this one fetches only documents that the read returns, or that every path must sort.
    fn is_ideal(&self, access: &IndexAccess, may_save_sort: bool) -> bool {
        let is_merged =
            access.orders_ranges && self.limit.is_some() && access.ranges.len() <= MERGED_RANGES_MAX;
        let is_narrow = !access.is_wide || access.provides_sort || self.request.demand == Demand::Number;
        access.is_exact
            && access.checks.is_empty()
            && access.patterns.is_empty()
            && is_narrow
            && (self.sort.is_none() || !may_save_sort || access.provides_sort || is_merged)
    }

    /// A scan of the collection, or of a whole sparse or partial index that has every matching document and only few others.
    fn without_bounds(&self, indexes: &[&ShardIndex], conditions: &Conditions<'_>) -> Result<Plan, Failure> {
        let leaves_out =
            |index: &&&ShardIndex| index.spec.options.sparse || index.spec.options.partial_filter.is_some();
        for index in indexes.iter().filter(leaves_out) {
            let access = IndexAccess::new(index, conditions, self.sort);
            if access.gap.is_none() {
                let scans = [Arc::new(access)];
                let mut probe = Probe::new(self.view, &scans);
                probe.advance_to(estimate::ENTRIES_FEW)?;
                if probe.fetched <= estimate::documents_roughly(self.view)? / 3 {
                    let [access] = scans.clone();
                    return Ok(finish(Arc::unwrap_or_clone(access), self.sort, Vec::new()));
                }
            }
        }
        Ok(Plan::of(collection_scan(self.state, Direction::Forward), self.sort.is_some()))
    }

    /// The cheapest of these paths, or a collection scan if they are all wide.
    fn measured(&self, mut paths: Vec<Access>) -> Result<Plan, Failure> {
        let is_wide = |path: &Access| self.is_wide(path);
        if paths.len() == 1 && !paths.iter().any(is_wide) {
            return Ok(self.plan_with(0, paths));
        }
        let documents = estimate::documents_roughly(self.view)?;
        if documents < FEW_DOCUMENTS {
            paths.retain(|path| {
                path.provides_sort()
                    || path
                        .scans()
                        .iter()
                        .all(|scan| scan.is_bounded() || scan.leaves_out() || scan.may_reject_most)
            });
        }
        if paths.is_empty() || (documents >= FEW_DOCUMENTS && paths.iter().all(is_wide)) {
            paths.insert(0, collection_scan(self.state, Direction::Forward));
        }
        Ok(self.plan_with(self.best_of(&paths, documents, estimate::ENTRIES_FEW / 4)?, paths))
    }

    /// Whether a path probably fetches most documents, without saving a sort.
    fn is_wide(&self, path: &Access) -> bool {
        path.scans().iter().any(|scan| scan.is_wide) && !path.provides_sort() && !self.only_counts(path)
    }

    /// Whether the read needs only the number of a path's entries.
    fn only_counts(&self, path: &Access) -> bool {
        self.request.demand == Demand::Number
            && path.is_exact()
            && path.scans().iter().all(|scan| !scan.is_on_id() && (scan.is_bounded() || scan.leaves_out()))
    }

    /// The position of the cheapest path. The probes may visit `entries_min` entries, however small the limit is.
    fn best_of(&self, paths: &[Access], documents: u64, entries_min: u64) -> Result<usize, Failure> {
        let estimates = self.estimates(paths, documents, entries_min)?;
        // A guess does not justify a wide path, nor one that looks worse than another.
        let is_fit = |(path, (_, is_counted)): &(&Access, &(f64, bool))| {
            *is_counted || !(self.is_wide(path) || self.is_dominated(path, paths))
        };
        let fewest = estimates.iter().map(|(fetches, _)| *fetches).fold(f64::INFINITY, f64::min);
        let costs = (0..).zip(paths.iter().zip(&estimates)).filter(|(_, pair)| is_fit(pair));
        // Nothing tells how large a group of ties is, so a path that must sort one counts as read to its end, if another need not.
        let mixes = |path: &Access| path.scans().iter().any(|scan| self.mixes_ties(scan));
        let has_ties = self.limit.is_some() && paths.iter().any(|path| path.provides_sort() && !mixes(path));
        let cost =
            |path, fetches| if has_ties && mixes(path) { fetches } else { self.cost(path, fetches, fewest) };
        let costs = costs.map(|(position, (path, (fetches, _)))| (position, cost(path, *fetches)));
        let best = costs.min_by(|(_, a), (_, b)| a.total_cmp(b)).map_or(0, |(position, _)| position);
        // The executor never gives up a sort, so a page is not sorted because of a short probe.
        let is_rash = self.limit.is_some()
            && entries_min < estimate::ENTRIES_MAX
            && paths.iter().any(Access::provides_sort)
            && !estimates[best].1
            && ordered_parts(&paths[best]).is_none();
        if is_rash {
            self.best_of(paths, documents, (8 * entries_min).min(estimate::ENTRIES_MAX))
        } else {
            Ok(best)
        }
    }

    /// Whether another path returns a page in its order, and has bounds on more fields, or on as many while this one must sort. The
    /// probes of a page are short, so among many paths their counts tell only which had a turn.
    fn is_dominated(&self, path: &Access, paths: &[Access]) -> bool {
        let Access::Index(scan) = path else { return false };
        let shape = |scan: &IndexAccess| (scan.point_fields(), scan.bounded_fields(), scan.provides_sort);
        let is_better = |other: &IndexAccess| {
            other.provides_sort
                && other.bounded_fields() >= scan.bounded_fields()
                && shape(other) > shape(scan)
                && (!self.mixes_ties(other) || self.mixes_ties(scan) || !scan.provides_sort)
        };
        self.limit.is_some_and(|limit| limit <= TENTATIVE_LIMIT_MAX)
            && paths.iter().any(|other| matches!(other, Access::Index(other) if is_better(other)))
    }

    /// For each path: the documents that it fetches if it runs to its end, and whether they were counted.
    fn estimates(
        &self,
        paths: &[Access],
        documents: u64,
        entries_min: u64,
    ) -> Result<Vec<(f64, bool)>, Failure> {
        let probe = |path| match path {
            &Access::Collection { .. } => Probe::known(self.view, documents / SCANNED_PER_FETCH),
            Access::Index(scan) if !scan.is_bounded() && !scan.leaves_out() && scan.checks.is_empty() => {
                Probe::known(self.view, documents)
            }
            Access::Union { accesses, .. }
                if self.request.demand == Demand::Number
                    && !accesses.iter().all(|scan| scan.is_exact)
                    && !accesses.iter().any(|scan| scan.is_on_id()) =>
            {
                Probe::of_count(self.view, accesses)
            }
            path => Probe::new(self.view, path.scans()),
        };
        let mut probes: Vec<Probe<'_>> = paths.iter().map(probe).collect();
        let may_end_early = self.sort.is_none() || paths.iter().any(Access::provides_sort);
        let entries_max = match self.limit.filter(|_| may_end_early) {
            Some(limit) => limit.saturating_mul(10).clamp(entries_min, estimate::ENTRIES_MAX),
            None => estimate::ENTRIES_MAX,
        };
        let followers = estimate::followers(paths);
        estimate::race(&mut probes, &followers, entries_max)?;
        // The order of a path may make up for more entries than the best one has.
        let counted = probes.iter().filter(|probe| probe.is_complete).map(Probe::cost).min();
        let worthwhile = counted.map_or(0, |cost| cost.saturating_mul(8).saturating_add(64).min(entries_max));
        for ((probe, path), follower) in probes.iter_mut().zip(paths).zip(&followers) {
            if path.provides_sort() && follower.is_none() {
                probe.advance_to(worthwhile.min(estimate::ENTRIES_FEW))?;
            }
        }
        let estimate = |(probe, follower): (&Probe<'_>, &Option<Follower>)| match follower {
            // Nothing shows that it is better than its leader.
            Some(Follower { leader, .. }) if !probe.is_complete => {
                (probes[*leader].estimate(documents) + 1.0, false)
            }
            _ => match probe.sampled_cost(documents) {
                Some(cost) => (cost, true),
                None => (probe.estimate(documents), probe.is_complete),
            },
        };
        Ok(probes.iter().zip(&followers).map(estimate).collect())
    }

    /// The cost of a path that fetches this many documents, if the most selective one fetches `fewest`.
    fn cost(&self, path: &Access, fetches: f64, fewest: f64) -> f64 {
        if self.limit.is_none() && self.only_counts(path) {
            return fetches / COUNTED_PER_FETCH;
        }
        let is_ordered = path.provides_sort() || self.sort.is_none();
        // With a limit, an ordered scan ends early. The more of its documents match, the earlier it ends.
        let until_limit = |limit: u64| limit as f64 * fetches / fewest.max(1.0);
        let fetched = match (self.limit, ordered_parts(path)) {
            (Some(limit), _) if is_ordered => fetches.min(until_limit(limit)),
            (Some(limit), Some(parts)) => fetches.min(2.0 * parts as f64 * until_limit(limit)),
            _ => fetches,
        };
        fetched + if is_ordered { 0.0 } else { fetched * (fetched + 2.0).log2() * SORT_COST }
    }

    fn plan_with(&self, position: usize, mut paths: Vec<Access>) -> Plan {
        let chosen = paths.remove(position);
        let sort_needed = self.sort.is_some() && !chosen.provides_sort();
        let has_rival = paths
            .iter()
            .flat_map(Access::scans)
            .any(|scan| scan.is_bounded() || scan.can_jump() || scan.leaves_out());
        let ends_early = !sort_needed && self.limit.is_some_and(|limit| limit <= TENTATIVE_LIMIT_MAX);
        Plan {
            access: without_empty(chosen),
            sort_needed,
            rejected: paths,
            series: None,
            skipped: None,
            is_tentative: has_rival && ends_early,
        }
    }
}

/// Whether a path provides the sort, and fetches only what the scans of a union would fetch.
fn supersedes(path: &Access, union: &[Arc<IndexAccess>]) -> bool {
    let Access::Index(ordered) = path else { return false };
    let is_comparable = |scan: &&Arc<IndexAccess>| {
        scan.index.spec.id == ordered.index.spec.id && scan.checks.is_empty() && scan.patterns.is_empty()
    };
    let theirs = || union.iter().filter(is_comparable).flat_map(|scan| &scan.ranges);
    ordered.provides_sort
        && ordered.ranges.len() <= MERGED_RANGES_MAX
        && ordered.ranges.iter().all(|range| theirs().any(|other| other == range))
}

/// The number of parts of a path, if each returns its documents in the order of the sort.
fn ordered_parts(path: &Access) -> Option<usize> {
    let parts = |scan: &Arc<IndexAccess>| match scan.provides_sort {
        true => Some(1),
        false => scan.orders_ranges.then_some(scan.ranges.len()),
    };
    path.scans().iter().map(parts).sum::<Option<usize>>().filter(|parts| *parts > 0)
}
