//! Decides whether columns can serve a read, and how.

use columns::Kept;
use document::filter::{Filter, Node};
use document::path::{Need, NeededPaths, Path};
use document::pipeline::accumulator::Accumulator;
use document::pipeline::{Stage, depends_on_order, needed_paths};
use storage::Direction;

use crate::demand::Demand;
use crate::execute::context::Counters;
use crate::execute::project::Shown;
use crate::execute::scan::Yield;
use crate::plan::{Access, Plan};
use crate::read::ReadRequest;

/// A fetch costs about as much as a scan of this many documents.
const DOCUMENTS_PER_FETCH: u64 = 8;
/// A scan that may end early or match much reads so many documents first.
const PROBED_MAX: u64 = 1_000;
/// The most winners of a top-k. Their keys cannot go to temporary files.
const BEST_MAX: u64 = 20_000;

/// How a read would use columns.
#[derive(Debug)]
pub struct ColumnPlan {
    /// The columns that it needs.
    pub paths: NeededPaths,
    /// Whether the read is only explained, which does not count as a use.
    pub is_explained: bool,
    pub(super) kept: Kept,
    /// Those of the filter alone.
    pub(super) filtered: Kept,
    pub(super) reading: Reading,
    /// The path of a `distinct`.
    pub(super) distinct: Option<Path>,
    /// The documents of the view.
    pub(in crate::execute) documents: u64,
    /// How many of them the read examines before it wants columns.
    pub(in crate::execute) probed: u64,
}

/// What the scan returns.
#[derive(Debug)]
pub(super) enum Reading {
    /// Empty rows.
    Count,
    /// Rows in any order, unless values at these paths may be equal without being the same, such as 1 and 1.0. The first counts then.
    AnyOrder { compared: NeededPaths },
    /// Rows in the order of their keys.
    KeyOrder,
    /// In this order, the documents of the rows.
    Fetched,
    /// The documents of so many rows that sort first.
    Best(usize),
}

impl ColumnPlan {
    /// A quick test that most reads fail. A hint asks for the documents.
    #[inline]
    pub fn is_possible(plan: &Plan, request: &ReadRequest) -> bool {
        matches!(plan.access, Access::Collection { direction: Direction::Forward, by_insertion: false })
            && !plan.is_tentative
            && request.hint.is_none()
            && request.scopes.is_empty()
            && !request.filter.is_search()
            && request.sort.as_ref().is_none_or(|sort| sort.metadata().next().is_none())
            && (plan.sort_needed || request.limit.is_none() || !matches!(request.filter.root(), Node::True))
    }

    /// For a read that has passed that test, in a view with so many documents. `None` if columns would not help.
    pub(in crate::execute) fn new(
        plan: &Plan,
        request: &ReadRequest,
        (shown, stages, yields): (&Shown, &[Stage], Yield),
        documents: u64,
    ) -> Option<ColumnPlan> {
        let ReadRequest { filter, sort, skip, limit, context, .. } = request;
        let mut paths = NeededPaths::default();
        paths.add_filter(filter)?;
        let (filtered, mut distinct) = (Kept::from(&paths), None);
        let is_whole = (*skip, *limit) == (0, None) && sort.is_none();
        // With a collation, any strings may be equal without being the same.
        let any_order = |compared: Option<NeededPaths>| match compared {
            Some(compared) if is_whole && request.collation().is_simple() => Reading::AnyOrder { compared },
            _ => Reading::KeyOrder,
        };
        let best = limit.map(|limit| limit.saturating_add(*skip));
        let best =
            best.filter(|best| plan.sort_needed && *best <= BEST_MAX.min(documents / DOCUMENTS_PER_FETCH));
        let reading = if let Some((best, sort)) = best.zip(sort.as_ref()) {
            for (path, _) in &sort.keys {
                paths.add(path.parts(), Need::Whole);
            }
            Reading::Best(best as usize)
        } else if !shown.is_document() {
            Reading::Fetched
        } else if sort.is_none() && yields == Yield::Nothing {
            if is_whole { Reading::Count } else { Reading::KeyOrder }
        } else if let (Demand::Values(path), [], true) =
            (&request.demand, stages, is_whole && request.fields.is_some())
        {
            let mut compared = NeededPaths::default();
            compared.add(distinct.insert(Path::parse(path)).parts(), Need::Whole);
            paths.merge(&compared);
            any_order(Some(compared))
        } else if let Some(all) = needed_paths(filter, sort.as_deref(), None, stages, &context.variables) {
            paths = all;
            let is_free = yields == Yield::Fields && !depends_on_order(stages);
            any_order(is_free.then(|| compared_paths(stages, request)).flatten())
        } else {
            Reading::Fetched
        };
        if !matches!(reading, Reading::Fetched) {
            request.tie_paths().for_each(|path| paths.add(path.parts(), Need::Whole));
        }
        paths.iter().next()?;
        let is_probed = matches!(reading, Reading::Fetched) || limit.is_some() && !plan.sort_needed;
        let probed = if is_probed { (documents / 4).clamp(1, PROBED_MAX) } else { 0 };
        let kept = Kept::from(&paths);
        Some(ColumnPlan {
            paths,
            is_explained: request.is_explained,
            kept,
            filtered,
            reading,
            distinct,
            documents,
            probed,
        })
    }

    /// Whether columns would make the rest of a read cheaper that has got so far.
    pub(in crate::execute) fn pays(&self, counters: &Counters) -> bool {
        let fetches = if matches!(self.reading, Reading::Fetched) { counters.matched } else { 0 };
        counters.docs_examined >= self.probed.max(fetches * DOCUMENTS_PER_FETCH)
    }

    /// Whether a read that has got so far counts towards a build. A partition stands for all documents.
    pub(in crate::execute) fn would_have_paid(&self, counters: &Counters, is_partition: bool) -> bool {
        self.pays(counters) && (is_partition || counters.docs_examined >= self.documents / 4)
    }

    /// Whether anything but the filter reads columns.
    pub(super) fn reads_matches(&self) -> bool {
        !matches!(self.reading, Reading::Count | Reading::Fetched)
    }

    /// Whether rows may come in any order. The read must be able to start again then.
    pub(in crate::execute) fn allows_any_order(&self) -> bool {
        matches!(self.reading, Reading::Count | Reading::AnyOrder { .. })
    }
}

/// The paths from which a group takes one of several equal values: as its key, as an extreme, or into a set.
fn compared_paths(stages: &[Stage], request: &ReadRequest) -> Option<NeededPaths> {
    needed_paths(&Filter::everything(), None, None, &without_sums(stages), &request.context.variables)
}

/// The stages without their filters and sums, to which equal values are the same.
fn without_sums(stages: &[Stage]) -> Vec<Stage> {
    let reduced = stages.iter().filter(|stage| !matches!(stage, Stage::Match(_))).map(|stage| match stage {
        Stage::PartialGroup(group) => {
            let mut group = group.clone();
            group.fields.retain(|field| !matches!(field.accumulator, Accumulator::Sum | Accumulator::Avg));
            Stage::PartialGroup(group)
        }
        Stage::PartialFacets(pipelines) => {
            Stage::PartialFacets(pipelines.iter().map(|stages| without_sums(stages)).collect())
        }
        other => other.clone(),
    });
    reduced.collect()
}
