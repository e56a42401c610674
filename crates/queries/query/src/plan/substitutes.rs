//! Replaces the cheapest scan by one that saves fetches in a way that counts of entries do not show.
//!
//! `cost` calls it last. Always holds: a substitute either has the bounds of the scan that it replaces, or is tentative and has that
//! scan as a rival to which the executor can return.

use indexing::conditions::{Choice, Conditions};

use super::access::{arrays_of, is_scalar};
use super::cost::{Goal, TENTATIVE_LIMIT_MAX};
use super::estimate::{self, Probe};
use super::{Access, IndexAccess, Plan};
use crate::demand::Demand;
use crate::failure::Failure;
use crate::state::ShardIndex;

/// How many times fewer fetches a scan of whole arrays must promise. Its matches may all be at its end.
const GAIN_MIN: u64 = 8;

impl Goal<'_> {
    /// The plan, or a better one with one of these indexes.
    pub(super) fn substituted(
        &self,
        plan: Plan,
        indexes: &[&ShardIndex],
        conditions: &Conditions<'_>,
    ) -> Result<Plan, Failure> {
        let is_page = plan.sort_needed && self.limit.is_some();
        if !(is_page || self.request.fields.is_some()) || conditions.choice.is_none() {
            return Ok(plan);
        }
        if let Some(scan) = self.covering(&plan, indexes, conditions) {
            return Ok(plan.with_scan(scan));
        }
        Ok(match self.over_whole_arrays(&plan, indexes, conditions)? {
            Some(scan) => Plan { sort_needed: false, is_tentative: true, ..plan.with_scan(scan) },
            None => plan,
        })
    }

    /// The same scan in an index whose entries also have the sort keys of a page, or else all fields that the read needs.
    fn covering(
        &self,
        plan: &Plan,
        indexes: &[&ShardIndex],
        conditions: &Conditions<'_>,
    ) -> Option<IndexAccess> {
        let Access::Index(chosen) = &plan.access else { return None };
        let is_counted = chosen.is_exact && self.request.demand == Demand::Number;
        if is_counted
            || chosen.is_of_one_key()
            || chosen.leaves_out()
            || chosen.is_on_id()
            || !chosen.is_plain()
        {
            return None;
        }
        let covers = |index: &ShardIndex| {
            let has = |path: &str| {
                path == "_id"
                    || index
                        .spec
                        .key
                        .iter()
                        .position(|(name, _)| name == path)
                        .is_some_and(|field| is_scalar(index, field))
            };
            match self.sort.filter(|_| plan.sort_needed && self.limit.is_some()) {
                Some(sort) => sort.keys.iter().all(|(path, _)| has(&path.to_string())),
                None => {
                    self.request.fields.as_ref().is_some_and(|fields| fields.iter().all(|field| has(field)))
                }
            }
        };
        if covers(&chosen.index) {
            return None;
        }
        let scans = indexes
            .iter()
            .filter(|index| covers(index))
            .map(|index| IndexAccess::new(index, conditions, self.sort));
        scans.filter(|scan| scan.gap.is_none() && scan.is_plain() && scan.checks.is_empty()).find(|scan| {
            (scan.provides_sort, scan.orders_ranges) == (chosen.provides_sort, chosen.orders_ranges)
                && scan.index.spec.options.collation() == chosen.index.spec.options.collation()
                && scan.bounded().eq(chosen.bounded())
                && (self.mixes_ties(chosen) || !self.mixes_ties(scan))
        })
    }

    /// For a page that is sorted by an array with conditions: the scan that ignores these, and so provides the order.
    fn over_whole_arrays(
        &self,
        plan: &Plan,
        indexes: &[&ShardIndex],
        conditions: &Conditions<'_>,
    ) -> Result<Option<IndexAccess>, Failure> {
        let limit = self.limit.filter(|limit| plan.sort_needed && *limit <= TENTATIVE_LIMIT_MAX);
        let (Some(limit), Some((sorted, _))) = (limit, self.sort.and_then(|sort| sort.keys.first())) else {
            return Ok(None);
        };
        let sorted = sorted.to_string();
        let scan = indexes.iter().filter(|index| index.spec.is_plain()).find_map(|index| {
            let field = index.spec.key.iter().position(|(path, _)| *path == sorted)?;
            let conditions = (!arrays_of(index, field).is_empty())
                .then(|| conditions.preferring(Some(Choice::WHOLE_ARRAYS)))?;
            Some(IndexAccess::new(index, &conditions, self.sort))
                .filter(|scan| scan.provides_sort && scan.gap.is_none())
        });
        let Some(scan) = scan else { return Ok(None) };
        // The executor returns only to a rival that it can count.
        let mut probe = Probe::new(self.view, plan.access.scans());
        probe.advance_to(estimate::ENTRIES_MAX / 3)?;
        let expected = limit.saturating_mul(estimate::documents_roughly(self.view)?) / probe.fetched.max(1);
        let is_counted = probe.is_complete && probe.entries <= estimate::ENTRIES_MAX / 3;
        Ok((is_counted && expected < probe.fetched / GAIN_MIN).then_some(scan))
    }
}

impl Plan {
    /// The plan with another scan. Its own access path becomes a rejected one.
    fn with_scan(mut self, scan: IndexAccess) -> Plan {
        let id = scan.index.spec.id;
        self.rejected.retain(|path| !matches!(path, Access::Index(other) if other.index.spec.id == id && other.bounds == scan.bounds));
        if let Some(skipped) = &mut self.skipped {
            skipped.ids.retain(|other| *other != id);
        }
        self.rejected.push(std::mem::replace(&mut self.access, Access::of_index(scan)));
        self
    }
}
