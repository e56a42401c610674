//! Chooses the operators for a shard's plan. This is the only place that puts them together.

use std::sync::Arc;

use document::pipeline::Stage;
use document::pipeline::operator::Tree;
use document::projection::Projection;
use document::sort::SortSpec;
use storage::KeyRange;

use super::context::ShardContext;
use super::count::StoredCount;
use super::derived::{ColumnPlan, ColumnScan};
use super::limit::Limit;
use super::meter::{Meter, Quota};
use super::observe::{Observer, Steps};
use super::project::{Annotate, Project, Shown};
use super::scan::{EntryOrders, Scan, Yield, is_exact};
use super::search;
use super::series::{Needs, measurements};
use super::sort::{Fetch, Sort, SortOptions};
use super::ties::SortTies;
use super::trial::Trial;
use crate::demand::Demand;
use crate::index::Cover;
use crate::plan::{Access, IndexAccess, Plan};
use crate::position::Bookmark;
use crate::read::ReadRequest;
use crate::tree::ShardStages;

/// What becomes of the documents of a read. By default, they are returned as they are.
#[derive(Clone, Debug, Default)]
pub struct Output {
    /// The options of a find.
    pub shown: Shown,
    /// The shard's part of a pipeline.
    pub part: ShardStages,
    /// Whether rows are encoded with their metadata, for the router's stages.
    pub is_annotated: bool,
    /// Whether rows have their sort keys, by which the router merges them.
    pub is_ranked: bool,
    /// Whether the rows are only counted.
    pub is_counted: bool,
    /// For light stages that begin on a serving thread.
    pub quota: Option<Quota>,
    /// How the read would use derived columns.
    pub columns: Option<Arc<ColumnPlan>>,
    /// For the stages of an explained pipeline.
    pub observer: Option<Arc<dyn Observer>>,
}

impl Output {
    /// How columns would serve a read for which [`ColumnPlan::is_possible`] holds, in a view with so many documents.
    pub fn column_plan(&self, plan: &Plan, request: &ReadRequest, documents: u64) -> Option<ColumnPlan> {
        ColumnPlan::new(plan, request, (&self.shown, &self.part.stages, self.yields(request)), documents)
    }

    /// Whether rows get the metadata of a search.
    fn needs_metadata(&self, request: &ReadRequest) -> bool {
        (self.is_annotated || self.shown.projection.is_some() || !self.part.stages.is_empty())
            && request.filter.is_search()
    }

    /// Whether a single row may take long. Unlike a filter, such work cannot pause at a step limit.
    pub(super) fn computes(&self, request: &ReadRequest) -> bool {
        !self.part.stages.is_empty() || self.computes_before_stages(request)
    }

    /// Whether its stages have a quota, and nothing else computes.
    pub(super) fn is_metered(&self, request: &ReadRequest) -> bool {
        self.quota.is_some() && !self.part.stages.is_empty() && !self.computes_before_stages(request)
    }

    fn computes_before_stages(&self, request: &ReadRequest) -> bool {
        self.needs_metadata(request) || self.shown.projection.as_ref().is_some_and(Projection::computes)
    }

    /// The name of the way in which a read of a time series leaves out measurements that match, if it does.
    pub fn series_shortcut(&self, plan: &Plan, request: &ReadRequest) -> Option<&'static str> {
        Needs::of(plan, request, self.yields(request), &self.part.stages).shortcut_name()
    }

    pub(super) fn yields(&self, request: &ReadRequest) -> Yield {
        match self.part.is_blocking() {
            true if request.demand == Demand::Number => Yield::Nothing,
            true => Yield::Fields,
            false if self.is_counted => Yield::Nothing,
            false => Yield::Documents,
        }
    }
}

/// The tree of a read. With a `partition`, it is a collection scan of this range.
pub(super) fn compile(
    plan: &Plan,
    request: &ReadRequest,
    mut output: Output,
    partition: Option<KeyRange>,
) -> Tree<ShardContext> {
    let (yields, quota) = (output.yields(request), output.quota.filter(|_| output.is_metered(request)));
    let mut tree = match request.limit {
        _ if yields == Yield::Nothing && output.part.is_blocking() && reads_all(plan, request) => {
            Limit::tree(Box::new(StoredCount::default()), request.skip, request.limit)
        }
        _ if let Some(series) = &plan.series => {
            measurements(plan, series, request, yields, &output.part.stages)
        }
        Some(limit) if plan.is_tentative && !plan.sort_needed => {
            let compile = move |plan: &Plan, request: &ReadRequest| documents(plan, request, yields, None);
            Trial::tree(plan, request, limit.saturating_add(request.skip), Box::new(compile))
        }
        _ => match &output.columns {
            Some(columns) => with_columns((plan, columns), request, yields, partition),
            None => documents(plan, request, yields, partition),
        },
    };
    let (adds_metadata, ranks) =
        (output.needs_metadata(request), output.is_ranked && request.sort.is_some() && !plan.sort_needed);
    if adds_metadata || ranks {
        tree = Annotate::tree(tree, request, adds_metadata, ranks);
    }
    if !output.shown.is_document() {
        tree = Project::tree(tree, request, output.shown);
    }
    if let (Access::Sample { population: all, .. }, [Stage::PartialSample { population, .. }]) =
        (&plan.access, &mut output.part.stages[..])
    {
        *population = Some(*all);
    }
    if let Some(quota) = quota {
        tree = Meter::tree(tree, quota);
    }
    let mut steps = Steps::new(output.observer);
    tree = steps.add(tree);
    steps.apply(tree, &output.part.stages)
}

/// The documents of a read after its filter, sort, skip and limit.
fn documents(
    plan: &Plan,
    request: &ReadRequest,
    yields: Yield,
    partition: Option<KeyRange>,
) -> Tree<ShardContext> {
    if let Some(sort) = request.sort.as_ref().filter(|_| plan.sort_needed) {
        return sorted(plan, request, sort);
    }
    if let Some(sort) = request.sort.as_ref().filter(|_| yields != Yield::Nothing && plan.sorts_ties(request))
    {
        let scan = Box::new(Scan::new(plan, request, Yield::Documents, 0, Vec::new()));
        return Limit::tree(SortTies::tree(scan, sort, request), request.skip, request.limit);
    }
    let mut scan = Scan::new(plan, request, yields, request.skip, Vec::new());
    if let Some(range) = partition {
        scan.source.restrict(range);
    }
    Limit::tree(Box::new(scan), 0, request.limit)
}

/// The same for a collection scan that may get derived columns.
fn with_columns(
    (plan, columns): (&Plan, &Arc<ColumnPlan>),
    request: &ReadRequest,
    yields: Yield,
    partition: Option<KeyRange>,
) -> Tree<ShardContext> {
    let yields = if plan.sort_needed { Yield::Documents } else { yields };
    let mut scan = Scan::new(plan, request, yields, 0, Vec::new());
    if let Some(range) = partition {
        scan.source.restrict(range);
    }
    let mut tree = ColumnScan::tree(scan, columns, yields);
    if let Some(sort) = request.sort.as_ref().filter(|_| plan.sort_needed) {
        let keep = request.limit.map(|limit| limit.saturating_add(request.skip));
        tree = Sort::tree(tree, sort, request, SortOptions { keep, ..SortOptions::default() });
    }
    Limit::tree(tree, request.skip, request.limit)
}

fn sorted(plan: &Plan, request: &ReadRequest, sort: &Arc<SortSpec>) -> Tree<ShardContext> {
    let orders = entry_orders(plan, request);
    let is_of_ranks = are_ranks(&orders) && is_exact(&plan.access, request);
    let ends_early = plan
        .access
        .scans()
        .iter()
        .any(|scan| scan.provides_sort || scan.orders_ranges || scan.search.is_some());
    let saves_fetches = !is_of_ranks && orders.iter().any(Option::is_some);
    let keep = request.limit.map(|limit| limit.saturating_add(request.skip));
    let options =
        SortOptions { keep, is_of_ranks, prunes_input: ends_early || saves_fetches, keeps_view: is_of_ranks };

    let scan = Scan::new(plan, request, if is_of_ranks { Yield::Ranks } else { Yield::Documents }, 0, orders);
    let best = Limit::tree(
        Sort::tree(search::leaf(scan, plan, request), sort, request, options),
        request.skip,
        request.limit,
    );
    match is_of_ranks {
        // The second sort only holds the winners, so that all come from one view and a cursor needs none.
        true => Sort::tree(Fetch::tree(best), sort, request, SortOptions::default()),
        false => best,
    }
}

/// Empty unless the read is a top-k: without a limit, every document must be fetched anyway.
fn entry_orders(plan: &Plan, request: &ReadRequest) -> EntryOrders {
    let Some(sort) = request.sort.as_ref().filter(|_| plan.sort_needed && request.limit.is_some()) else {
        return Vec::new();
    };
    let order = |scan: &Arc<IndexAccess>| {
        Some((Arc::clone(scan), scan.entry_order(sort, request.ties.as_ref(), request.collation())?))
    };
    plan.access.scans().iter().map(order).collect()
}

/// Whether the entries of one scan tell the whole order of their documents.
fn are_ranks(orders: &EntryOrders) -> bool {
    matches!(&orders[..], [Some((_, order))] if order.is_complete())
}

fn reads_all(plan: &Plan, request: &ReadRequest) -> bool {
    matches!(plan.access, Access::Collection { .. })
        && is_exact(&plan.access, request)
        && request.after.0 == Bookmark::Start
}

/// Whether index entries have all that a read with this plan needs. It still fetches a document whose entry does not give a value back.
pub(crate) fn is_covered(plan: &Plan, request: &ReadRequest) -> bool {
    if plan.series.is_some() {
        return false;
    }
    if plan.access.is_exact() && !plan.access.scans().iter().any(|scan| scan.is_on_id()) {
        if are_ranks(&entry_orders(plan, request)) {
            return false;
        }
        if !plan.sort_needed && request.demand == Demand::Number {
            return true;
        }
    }
    let (scans, Some(fields)) = (plan.access.scans(), &request.fields) else { return false };
    !scans.is_empty()
        && scans.iter().all(|scan| {
            let mut key = scan.index.spec.key.iter().zip(&scan.index.multikey);
            let needs_arrays = key.any(|((path, _), arrays)| !arrays.is_empty() && fields.contains(path));
            scan.is_plain()
                && !scan.is_on_id()
                && !needs_arrays
                && Cover::new(&scan.index.spec, fields).is_some()
        })
}
