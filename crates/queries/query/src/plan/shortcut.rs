//! Plans that leave out documents, as far as the [`Demand`] of a read allows: jumps from one value of an index to the next, and
//! random keys for a sample.

use document::filter::Node;
use document::path::Path;
use document::sort::{SortDirection, SortSpec};
use indexing::conditions::Conditions;

use super::access::arrays_of;
use super::cost::Goal;
use super::{Access, Gap, IndexAccess, Plan, estimate, without_empty};
use crate::demand::Demand;
use crate::encoding;
use crate::failure::Failure;
use crate::state::ShardIndex;

/// The largest sample whose keys are drawn at once.
const SAMPLE_MAX: u64 = 10_000;
/// A larger part of the shard is sampled by a scan.
const DOCUMENTS_PER_SAMPLED_MIN: u64 = 20;

impl Goal<'_> {
    /// A plan for the demand of the read that is better than `plain`, which returns all documents.
    pub(super) fn shortcut(&self, plain: &Plan, indexes: &[&ShardIndex]) -> Result<Option<Plan>, Failure> {
        match (&self.request.demand, self.request.demand.path(), &plain.access) {
            (_, _, Access::Nothing | Access::Document { .. }) => Ok(None),
            (Demand::Sample(size), _, Access::Collection { .. }) => self.sample(*size),
            (_, Some(path), _) => match self.by_values(path, plain, indexes)? {
                // The sort keeps only one document for each value, which is cheaper than fetching all in their order.
                None if self.sort.is_some() && !plain.sort_needed && self.request.context.spill.is_some() => {
                    let unsorted = Goal { sort: None, ..*self }.cheapest(indexes)?;
                    Ok(Some(Plan { sort_needed: true, ..unsorted }))
                }
                plan => Ok(plan),
            },
            _ => Ok(None),
        }
    }

    fn sample(&self, size: u64) -> Result<Option<Plan>, Failure> {
        let (request, population) = (self.request, estimate::documents(self.view.as_ref())?);
        let is_whole =
            matches!(request.filter.root(), Node::True) && request.scopes.is_empty() && self.sort.is_none();
        if !is_whole || size > SAMPLE_MAX.min(population / DOCUMENTS_PER_SAMPLED_MIN) {
            return Ok(None);
        }
        let cx = &request.context;
        let mut random = || cx.steps.check().ok().map(|()| cx.random.next_u64());
        let keys = self.view.sample(&encoding::document_range(), size as usize, &mut random)?;
        Ok(keys.map(|keys| Plan::of(Access::Sample { keys, population }, false)))
    }

    /// A scan that returns one document for each value at a path.
    fn by_values(&self, path: &str, plain: &Plan, indexes: &[&ShardIndex]) -> Result<Option<Plan>, Failure> {
        let conditions = self.conditions();
        for index in indexes {
            let Some((mut access, field)) = self.grouped(index, path, &conditions) else { continue };
            let is_plain =
                matches!(&plain.access, Access::Index(scan) if scan.index.spec.id == index.spec.id);
            let fetches_no_more = access.is_exact && (access.is_bounded() || conditions.all.is_empty());
            let is_scan = plain.access.scans().iter().all(|scan| scan.is_on_id());
            if !(is_plain || fetches_no_more)
                || (is_scan && !estimate::has_repeated_values(self.view, &access, field)?)
            {
                continue;
            }
            (access.distinct_field, access.repeats, access.orders_ranges) = (Some(field), false, false);
            let sort_needed = self.sort.is_some() && !access.provides_sort;
            return Ok(Some(Plan::of(without_empty(Access::of_index(access)), sort_needed)));
        }
        Ok(None)
    }

    /// A scan in which the documents of each value follow each other, the demanded one first, and the field with the value.
    fn grouped(
        &self,
        index: &ShardIndex,
        path: &str,
        conditions: &Conditions<'_>,
    ) -> Option<(IndexAccess, usize)> {
        let field = index.spec.key.iter().position(|(name, kind)| name == path && kind.is_by_value())?;
        let of_values = matches!(self.request.demand, Demand::Values(_));
        let is_unfiltered = matches!(self.request.filter.root(), Node::True);
        // An entry of an element leads to a document with this element, but says nothing about the document's other elements.
        let allows_arrays = of_values && is_unfiltered && field == 0 && !path.contains('.');
        let has_arrays = (0..index.spec.key.len()).any(|field| !arrays_of(index, field).is_empty());
        if index.spec.options.collation() != self.request.collation() || (has_arrays && !allows_arrays) {
            return None;
        }
        let mut access = match self.sort {
            None => IndexAccess::new(index, conditions, None),
            Some(sort) => {
                [SortDirection::Ascending, SortDirection::Descending].into_iter().find_map(|direction| {
                    let order = self.order_within_values(sort, path, direction);
                    let access = Some(IndexAccess::new(index, conditions, Some(&order)))
                        .filter(|access| access.provides_sort)?;
                    let ties = self.request.ties.as_ref();
                    let ties =
                        ties.map(|ties| if self.wants_last() { ties.reversed() } else { ties.clone() });
                    if ties.is_some_and(|ties| !access.orders_ties(&order, &ties, self.request.collation())) {
                        return None;
                    }
                    Some(IndexAccess { provides_sort: order == *sort && !self.wants_last(), ..access })
                })?
            }
        };
        // A document that a sparse index lacks has no value.
        access.gap = access.gap.filter(|gap| !(of_values && *gap == Gap::Sparse));
        let is_usable =
            access.gap.is_none() && access.is_plain() && !access.is_on_id() && access.point_fields() >= field;
        is_usable.then_some((access, field))
    }

    /// The order by the values at a path, in which the demanded document of each comes first.
    fn order_within_values(&self, sort: &SortSpec, path: &str, direction: SortDirection) -> SortSpec {
        let path = Path::parse(path);
        let towards_demanded = |(field, direction): &(Path, SortDirection)| {
            (field.clone(), if self.wants_last() { direction.reversed() } else { *direction })
        };
        let others = sort.keys.iter().filter(|(field, _)| *field != path).map(towards_demanded);
        SortSpec { keys: std::iter::once((path.clone(), direction)).chain(others).collect() }
    }

    fn wants_last(&self) -> bool {
        matches!(self.request.demand, Demand::LastOfEach(_))
    }
}
