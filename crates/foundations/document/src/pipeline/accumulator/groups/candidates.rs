//! Finds the rows of a batch that can change the general state of their group, so that no other is copied or assembled.
//!
//! Invariant: a row that may fail is a candidate.

use crate::batch::{Batch, Column, Distinct, Types, simd, tag};
use crate::collation::Collation;
use crate::expression::{Expression, value_count};
use crate::pipeline::accumulator::Accumulator;
use crate::sort::{SortDirection, is_among_first, ranks};

/// An accumulator that keeps more values gets all rows.
const KEPT_MAX: usize = 32;

impl Accumulator {
    /// Whether each row is a candidate, given its value and its group. `None` if all are.
    pub(crate) fn candidates(
        &self,
        batch: &Batch,
        argument: &Expression,
        values: &Column<'_>,
        groups: &[u32],
        collation: &Collation,
    ) -> Option<Vec<bool>> {
        use Accumulator::{Bottom, Last, LastN, Top};
        let ignores_values =
            matches!(self, Bottom { .. } | Last | LastN(_) | Top { .. }) && argument.only_reads();
        if (values.has(tag::DEFERRED) && !ignores_values) || groups.len() != batch.len() {
            return None;
        }
        let (rows, groups) = (groups.len(), Column::uniform(tag::INT64, simd::map(groups, i64::from)));
        let best = |ranks: &[i64], count: Option<&Expression>| {
            let count = count
                .map_or(Some(1), |count| usize::try_from(value_count(count.as_constant()).ok()?).ok())?;
            (1..=KEPT_MAX)
                .contains(&count)
                .then(|| is_among_first(ranks, &Distinct::of(&[&groups], rows), count))
        };
        let extremes =
            |direction, count| {
                let mut ranks = ranks(values, direction, collation)
                    .or_else(|| values.variant_ranks(direction == SortDirection::Descending, collation))?;
                simd::update(&mut ranks, &values.tags(), |rank, tag| {
                    if Types::ABSENT.has(tag) { i64::MAX } else { rank }
                });
                best(&ranks, count)
            };
        let distinct = || {
            let mut is_first = vec![false; rows];
            Distinct::of(&[&groups, values], rows)
                .firsts
                .iter()
                .for_each(|row| is_first[*row as usize] = true);
            Some(is_first)
        };
        let has_few_values = values.has_only(Types::ENTRIES.or(Types::ABSENT))
            && values.shared_entries().is_some_and(|entries| entries < rows / 16);
        match self {
            Accumulator::First => best(&Vec::from_iter(0..rows as i64), None),
            Accumulator::Last => best(&Vec::from_iter((0..rows as i64).rev()), None),
            Accumulator::LastN(count) => best(&Vec::from_iter((0..rows as i64).rev()), Some(count)),
            Accumulator::AddToSet => distinct(),
            Accumulator::Min | Accumulator::Max if has_few_values => distinct(),
            Accumulator::Min => extremes(SortDirection::Ascending, None),
            Accumulator::Max => extremes(SortDirection::Descending, None),
            Accumulator::MinN(count) => extremes(SortDirection::Ascending, Some(count)),
            Accumulator::MaxN(count) => extremes(SortDirection::Descending, Some(count)),
            Accumulator::Top { sort, count } => best(&sort.ranks(batch, collation)?, count.as_ref()),
            Accumulator::Bottom { sort, count } => {
                best(&simd::map(&sort.ranks(batch, collation)?, |rank| !rank), count.as_ref())
            }
            _ => None,
        }
    }
}
