//! The output of `explain`: a plan and its execution statistics, as documents in MongoDB's format.
//!
//! Always holds: the output shows the plan that the executor runs, with the bounds that its scan uses.

mod size;

use base::Namespace;
use bson::{Bson, Document, doc};
use document::display::show_bson;
use document::sort::SortDirection;
use document::{Collation, DocBuf};
use storage::Direction;

use crate::execute::{ColumnCounters, ColumnPlan, Counters, is_covered};
use crate::plan::{self, Access, Bounds, IndexAccess, Interval, Plan};
use crate::read::{ReadRequest, ReadSpec};
use crate::state::ShardState;

pub use size::{EXPLANATION_BYTES_MAX, shorten};

/// The parts of the read that `explain` shows, as the client wrote them.
struct Explained<'r> {
    request: &'r ReadRequest,
    filter: Document,
    projection: Document,
    sort: Document,
    skip: u64,
    limit: Option<u64>,
    /// The completed collation. `None` if it is the simple one.
    collation: Option<Document>,
}

impl<'r> Explained<'r> {
    fn new(read: &ReadSpec, request: &'r ReadRequest) -> Explained<'r> {
        let [filter, projection, sort] = [&read.filter, &read.projection, &read.sort]
            .map(|part| part.as_ref().map(DocBuf::to_document).unwrap_or_default());
        let collation = read.collation.as_ref().filter(|collation| !collation.is_simple());
        let collation = collation.map(Collation::to_document);
        Explained { request, filter, projection, sort, skip: read.skip, limit: read.limit, collation }
    }
}

/// The `queryPlanner` section.
pub fn query_planner(plan: &Plan, namespace: &Namespace, read: &ReadSpec, request: &ReadRequest) -> Document {
    let explained = &Explained::new(read, request);
    let alternatives = plan.alternatives(request);
    let rejected = alternatives.iter().map(|access| {
        let plan = Plan::of(access.clone(), !explained.sort.is_empty() && !access.provides_sort());
        Bson::Document(stages(&plan, explained, None))
    });
    let mut planner = doc! {
        "namespace": namespace.to_string(),
        "parsedQuery": explained.filter.clone(),
        "indexFilterSet": false,
        "maxIndexedOrSolutionsReached": false,
        "maxIndexedAndSolutionsReached": false,
        "maxScansToExplodeReached": false,
        "winningPlan": stages(plan, explained, None),
        "rejectedPlans": rejected.collect::<Vec<_>>(),
    };
    if let Some(collation) = &explained.collation {
        planner.insert("collation", collation.clone());
    }
    planner
}

/// The indexes that the planner could not use for a read with this plan, and why. MongoDB does not show them.
pub fn unusable_indexes(state: &ShardState, request: &ReadRequest, plan: &Plan) -> Vec<Bson> {
    let describe =
        |(name, reason): (&str, &str)| Bson::Document(doc! { "indexName": name, "reason": reason });
    plan::unusable(state, request, plan).into_iter().map(describe).collect()
}

/// The `executionStats` section, for a read that has ended.
pub fn execution_stats(
    plan: &Plan,
    read: &ReadSpec,
    request: &ReadRequest,
    counters: &Counters,
    execution_time_ms: u64,
) -> Document {
    let mut stats = doc! {
        "executionSuccess": true,
        "nReturned": number(counters.returned),
        "executionTimeMillis": number(execution_time_ms),
        "totalKeysExamined": number(counters.keys_examined),
        "totalDocsExamined": number(counters.docs_examined),
        "executionStages": stages(plan, &Explained::new(read, request), Some(counters)),
    };
    if plan.series.is_some() {
        let buckets = counters.buckets;
        stats.insert(
            "psdbBuckets",
            doc! { "examined": number(buckets.examined), "read": number(buckets.read) },
        );
    }
    stats
}

/// How many stages of a pipeline are shown as a part of its read: a `$match`, a `$sort`, or both in this order.
pub fn stages_in_read(pipeline: &[Bson]) -> usize {
    let count = |position: usize, name: &str| {
        usize::from(
            pipeline.get(position).and_then(Bson::as_document).is_some_and(|stage| stage.contains_key(name)),
        )
    };
    let filters = count(0, "$match");
    filters + count(filters, "$sort")
}

/// The `stages` of a pipeline: the explanation of its read, and the later ones as the client wrote them.
pub fn pipeline_stages(read: Document, later: &[Bson]) -> Vec<Bson> {
    std::iter::once(doc! { "$cursor": read }.into()).chain(later.iter().cloned()).collect()
}

/// Adds the derived columns of a read to the scan in one of these sections.
pub fn show_columns(section: &mut Document, columns: &ColumnPlan, counters: Option<&ColumnCounters>) {
    for name in ["winningPlan", "executionStages", "inputStage"] {
        if let Ok(input) = section.get_document_mut(name) {
            return show_columns(input, columns, counters);
        }
    }
    let mut shown = doc! { "paths": Vec::from_iter(columns::derived::path_names(&columns.paths)) };
    if let Some(counters) = counters {
        shown.extend(doc! {
            "rows": number(counters.rows),
            "blocksRead": number(counters.blocks_read),
            "blocksSkipped": number(counters.blocks_skipped),
            "docsFetched": number(counters.fetched),
        });
    }
    section.insert("psdbColumns", shown);
}

/// The bounds as text, such as `[1, 5)`, in the direction of the scan.
pub fn bounds_text(bounds: &Bounds, order: SortDirection, direction: Direction) -> Vec<String> {
    interval_texts(bounds, order, direction, show_bson)
}

fn interval_texts(
    bounds: &Bounds,
    order: SortDirection,
    direction: Direction,
    show: fn(&Bson) -> String,
) -> Vec<String> {
    let descending = (order == SortDirection::Descending) != (direction == Direction::Reverse);
    if descending {
        bounds.0.iter().rev().map(|interval| interval_text(interval, true, show)).collect()
    } else {
        bounds.0.iter().map(|interval| interval_text(interval, false, show)).collect()
    }
}

/// A bound of an index with a collation, which has sort keys in place of strings.
fn show_sort_value(value: &Bson) -> String {
    match value {
        Bson::String(text) if !text.is_empty() => document::collation::show_sort_text(text),
        other => show_bson(other),
    }
}

fn interval_text(interval: &Interval, descending: bool, show: fn(&Bson) -> String) -> String {
    let low = (show(&interval.low), interval.low_inclusive);
    let high = (show(&interval.high), interval.high_inclusive);
    let (first, last) = if descending { (high, low) } else { (low, high) };
    let open = if first.1 { '[' } else { '(' };
    let close = if last.1 { ']' } else { ')' };
    format!("{open}{}, {}{close}", first.0, last.0)
}

/// The stages from the outermost to the scan. Each contains its input.
fn stages(plan: &Plan, explained: &Explained<'_>, counters: Option<&Counters>) -> Document {
    let is_covered =
        is_covered(plan, explained.request) && counters.is_none_or(|counters| counters.docs_examined == 0);
    let mut stage = access_stage(&plan.access, explained, counters, is_covered);
    // As in MongoDB, the read of one document by `_id` sorts, limits and selects fields in its only stage.
    if matches!(plan.access, Access::Document { .. })
        && explained.skip == 0
        && is_simple(&explained.projection)
    {
        return stage;
    }
    let returned = counters.map(|counters| counters.returned);
    if plan.sort_needed {
        let mut sort = doc! {
            "sortPattern": explained.sort.clone(),
            "memLimit": number(base::limits::SORT_MEMORY_BYTES_MAX as u64),
            "type": "simple",
        };
        if let Some(limit) = explained.limit {
            sort.insert("limitAmount", number(limit.saturating_add(explained.skip)));
        }
        let sorted = counters.map(|counters| match explained.limit {
            Some(limit) => counters.matched.min(limit.saturating_add(explained.skip)),
            None => counters.matched,
        });
        stage = wrap("SORT", sorted, sort, stage);
    }
    if explained.skip > 0 {
        stage = wrap("SKIP", returned, doc! { "skipAmount": number(explained.skip) }, stage);
    }
    if let Some(limit) = explained.limit
        && !plan.sort_needed
    {
        stage = wrap("LIMIT", returned, doc! { "limitAmount": number(limit) }, stage);
    }
    let projection = &explained.projection;
    if !projection.is_empty() {
        let name = match is_simple(projection) {
            true if is_covered => "PROJECTION_COVERED",
            true => "PROJECTION_SIMPLE",
            false => "PROJECTION_DEFAULT",
        };
        stage = wrap(name, returned, doc! { "transformBy": projection.clone() }, stage);
    }
    stage
}

fn wrap(name: &str, returned: Option<u64>, details: Document, input: Document) -> Document {
    let mut stage = doc! { "stage": name };
    if let Some(returned) = returned {
        stage.insert("nReturned", number(returned));
    }
    stage.extend(details);
    stage.insert("inputStage", input);
    stage
}

/// The scan. A scan of an index is inside the stage that fetches its documents, unless it covers the read.
fn access_stage(
    access: &Access,
    explained: &Explained<'_>,
    counters: Option<&Counters>,
    is_covered: bool,
) -> Document {
    let complete = |mut scan: Document| {
        if !is_covered {
            return fetch(scan, explained, counters);
        }
        if let Some(counters) = counters {
            scan.insert("nReturned", number(counters.matched));
        }
        if !explained.filter.is_empty() && !matches!(access, Access::Index(access) if access.is_exact) {
            scan.insert("filter", explained.filter.clone());
        }
        scan
    };
    match access {
        Access::Nothing => with_counts(doc! { "stage": "EOF" }, counters.map(|_| 0), &[]),
        Access::Document { .. } => {
            let stage = doc! { "stage": "EXPRESS_IXSCAN", "keyPattern": "{ _id: 1 }", "indexName": "_id_" };
            with_scan_counts(stage, counters, true, true)
        }
        Access::Collection { direction, .. } => {
            let mut stage = doc! { "stage": "COLLSCAN" };
            if !explained.filter.is_empty() {
                stage.insert("filter", explained.filter.clone());
            }
            stage.insert("direction", direction_name(*direction));
            with_scan_counts(stage, counters, false, true)
        }
        Access::Sample { .. } => with_scan_counts(doc! { "stage": "MULTI_ITERATOR" }, counters, false, true),
        Access::Index(access) => complete(index_stage(access, counters)),
        Access::Union { accesses, .. } => {
            let inputs = accesses.iter().map(|access| Bson::Document(index_stage(access, None)));
            let union = doc! { "stage": "OR", "inputStages": inputs.collect::<Vec<_>>() };
            let union = with_scan_counts(union, counters, true, false);
            complete(union)
        }
    }
}

fn fetch(input: Document, explained: &Explained<'_>, counters: Option<&Counters>) -> Document {
    let mut stage = doc! { "stage": "FETCH" };
    if !explained.filter.is_empty() {
        stage.insert("filter", explained.filter.clone());
    }
    let mut stage = with_scan_counts(stage, counters, false, true);
    stage.insert("inputStage", input);
    stage
}

fn index_stage(access: &IndexAccess, counters: Option<&Counters>) -> Document {
    let scanned = access.scanned();
    let spec = &scanned.spec;
    let collation = spec.options.collation();
    let mut bounds = Document::new();
    let mut paths = Document::new();
    for (field, (path, order)) in spec.key.iter().enumerate() {
        // The paths of a wildcard index are names, so they have no sort keys.
        let is_plain = collation.is_simple() || path.starts_with('$');
        let show = if is_plain { show_bson } else { show_sort_value };
        let text = |bounds: &Bounds| interval_texts(bounds, order.direction(), access.direction, show);
        let texts = access.bounds.get(field).map(text);
        bounds.insert(path, texts.unwrap_or_default());
        let components = scanned.multikey.get(field).map_or(&[][..], Vec::as_slice);
        paths.insert(path, components.iter().map(|component| prefix(path, *component)).collect::<Vec<_>>());
    }
    let mut stage = doc! {
        "stage": if access.distinct_field.is_some() { "DISTINCT_SCAN" } else { "IXSCAN" },
        "keyPattern": spec.key_document(),
        "indexName": spec.name.clone(),
        "isMultiKey": access.index.is_multikey(),
        "multiKeyPaths": paths,
        "isUnique": spec.options.unique,
        "isSparse": spec.options.sparse,
        "isPartial": spec.options.partial_filter.is_some(),
        "indexVersion": 2,
        "direction": direction_name(access.direction),
        "indexBounds": bounds,
    };
    if !collation.is_simple() {
        stage.insert("collation", collation.to_document());
    }
    with_scan_counts(stage, counters, true, false)
}

/// The path up to and including a component.
fn prefix(path: &str, component: u16) -> String {
    path.split('.').take(usize::from(component) + 1).collect::<Vec<_>>().join(".")
}

fn with_scan_counts(stage: Document, counters: Option<&Counters>, keys: bool, documents: bool) -> Document {
    let Some(counters) = counters else { return stage };
    let mut counts = Vec::with_capacity(2);
    if keys {
        counts.push(("keysExamined", counters.keys_examined));
    }
    if documents {
        counts.push(("docsExamined", counters.docs_examined));
    }
    let returned = if documents { counters.matched } else { counters.docs_examined };
    with_counts(stage, Some(returned), &counts)
}

/// Inserts the counts directly after the stage's name.
fn with_counts(stage: Document, returned: Option<u64>, counts: &[(&str, u64)]) -> Document {
    let Some(returned) = returned else { return stage };
    let mut counted = Document::new();
    for (position, (name, value)) in stage.into_iter().enumerate() {
        counted.insert(name, value);
        if position == 0 {
            counted.insert("nReturned", number(returned));
            counted.extend(counts.iter().map(|(name, count)| ((*name).to_owned(), number(*count))));
        }
    }
    counted
}

/// Whether a projection only includes or excludes top-level fields.
fn is_simple(projection: &Document) -> bool {
    projection.iter().all(|(name, value)| {
        !name.contains('.')
            && matches!(value, Bson::Int32(_) | Bson::Int64(_) | Bson::Double(_) | Bson::Boolean(_))
    })
}

fn direction_name(direction: Direction) -> &'static str {
    match direction {
        Direction::Forward => "forward",
        Direction::Reverse => "backward",
    }
}

/// A count as MongoDB encodes it: in 32 bits if it fits.
fn number(count: u64) -> Bson {
    match i32::try_from(count) {
        Ok(small) => Bson::Int32(small),
        Err(_) => Bson::Int64(i64::try_from(count).unwrap_or(i64::MAX)),
    }
}
