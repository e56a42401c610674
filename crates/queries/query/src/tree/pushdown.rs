//! The rules that move work from the router to the shards. Each looks at the first stages above the exchange.

use std::sync::Arc;

use base::Result;
use bson::{Bson, Document, doc};
use document::filter::{Filter, is_by_distance};
use document::metadata::MetadataField;
use document::pipeline::accumulator::Accumulator;
use document::pipeline::{Facet, Pipeline, RouterStage, Stage, depends_on_order, needed_fields};
use document::{DocBuf, Variables};

use super::logical::{Exchange, LogicalPlan, Merge, Summary};
use super::node::{Node, Text};
use super::part::{FACET_STAGES_MAX, Role, StageSpec};
use crate::demand::Demand;

/// The most rows that each shard returns of a sort that is not that of its read. The router holds those of all shards.
const TOP_ROWS_MAX: u64 = 2_000;
/// Up to this many rows, dropping fields on the shards is not worth another stage.
const UNPRUNED_ROWS_MAX: u64 = 200;

/// Predicate pushdown: a leading `$match` becomes the filter of the read.
pub(super) fn filter_into_read(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let (Some(exchange), Some(first)) = (&mut plan.exchange, plan.nodes.first()) else { return Ok(()) };
    exchange.read.filter = first.filter_text()?;
    let filter = match &first.stage {
        Stage::GeoNear(stage) => stage.filter(),
        Stage::VectorSearch(search) => Filter::clone(search.filter()),
        _ => match exchange.read.filter.is_some().then(|| plan.nodes.remove(0)) {
            Some(Node { stage: Stage::Match(filter), .. }) => filter,
            _ => return Ok(()),
        },
    };
    exchange.filter = Some(Arc::new(filter));
    Ok(())
}

/// A leading `$sort` or `$geoNear` becomes the order of the read, which an index may provide.
pub(super) fn sort_into_read(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let (Some(exchange), Some(first @ Node { stage, text: Text::Stage { given, .. }, .. })) =
        (&mut plan.exchange, plan.nodes.first())
    else {
        return Ok(());
    };
    match (stage, given.get_document("$sort")) {
        (Stage::GeoNear(_), _) => {
            exchange.push(first.spec(Role::Whole)?, first.origin);
            exchange.merge = Merge::Sorted;
        }
        (Stage::Sort { spec, .. }, _) if spec.metadata().next().is_none() => {
            exchange.read.sort = Some(DocBuf::encode(&spec.to_document())?);
        }

        (Stage::Sort { spec, .. }, _) if spec.metadata().any(|field| field == MetadataField::Score) => {
            return Ok(());
        }
        (Stage::Sort { .. }, Ok(text)) => exchange.read.sort = Some(DocBuf::encode(text)?),
        _ => return Ok(()),
    }
    plan.nodes.remove(0);
    Ok(())
}

/// Limit pushdown: leading `$skip`s and `$limit`s become those of the read.
pub(super) fn limit_into_read(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let Some(read) = plan.exchange.as_mut().map(|exchange| &mut exchange.read) else { return Ok(()) };
    while let Some(node) = plan.nodes.first() {
        match node.stage {
            Stage::Skip(count) if read.limit.is_none() => read.skip = read.skip.saturating_add(count),
            Stage::Limit(count) => read.limit = Some(read.limit.map_or(count, |limit| limit.min(count))),
            _ => break,
        }
        plan.nodes.remove(0);
    }
    Ok(())
}

/// Tells the read if the first stage does not need all of its documents.
pub(super) fn declare_demand(plan: &mut LogicalPlan<'_>, variables: &Variables) -> Result<()> {
    if let (Some(exchange), Some(first)) = (&mut plan.exchange, plan.nodes.first())
        && !exchange.is_cut()
        && exchange.stages.is_empty()
        && !exchange.is_search()
    {
        exchange.read.demand = demand(&first.stage, exchange.read.sort.is_some(), variables);
    }
    Ok(())
}

/// Partial aggregation: after an unordered read, the shards run everything up to a stage whose work can be shared, and their share of it.
/// That is a group, a sample, a search for vectors, a sort with a small limit, or a `$facet` of such stages.
pub(super) fn split_blocking_stage(plan: &mut LogicalPlan<'_>, variables: &Variables) -> Result<()> {
    let LogicalPlan { exchange: Some(exchange), nodes, .. } = plan else { return Ok(()) };
    let local = nodes.iter().take_while(|node| is_local(node)).count();
    let Some(shared) = nodes.get(local).filter(|_| !exchange.is_cut() && exchange.read.sort.is_none()) else {
        return Ok(());
    };
    if needs_search(exchange, &nodes[local..]) {
        return Ok(());
    }
    let origin = shared.origin;
    let in_role = |role| shared.spec(role).map(|spec| spec.map(|spec| vec![spec]));
    let (shared, merging) = match (&shared.stage, shared.stage.halves()) {
        (Stage::Group(_), Some((_, merging))) => (in_role(Role::Packed)?, merging),
        (_, Some((_, merging))) => (in_role(Role::Partial)?, merging),
        (sort @ Stage::Sort { limit: Some(limit @ ..=TOP_ROWS_MAX), .. }, _) => {
            (in_role(Role::Top(*limit))?, vec![sort.clone()])
        }
        (Stage::Router(RouterStage::Facet(facet)), _) if !exchange.is_search() => (
            split_facets(facet, variables)?,
            vec![Stage::Router(RouterStage::Facet(Facet { is_merging: true, ..facet.clone() }))],
        ),
        _ => return Ok(()),
    };
    let Some(shared) = shared else { return Ok(()) };
    for (position, node) in nodes[..local].iter().enumerate() {
        // Each of its rows may become a copy of the document.
        if matches!(node.stage, Stage::Unwind(_)) {
            exchange.push(prune(&nodes[position..], variables)?, None);
        }
        exchange.push(node.spec(Role::Whole)?, node.origin);
    }
    exchange.stages.extend(shared);
    exchange.merge = Merge::Complete;
    nodes.splice(..=local, merging.into_iter().map(|stage| Node { stage, text: Text::None, origin }));
    Ok(())
}

/// Whether the first of these stages, if it were shared, would lose the order or the metadata of a search that they need. A shard reads
/// in any order for its share, and sends no metadata with it.
fn needs_search(exchange: &Exchange, stages: &[Node<'_>]) -> bool {
    let is_ordered = exchange.merge != Merge::Any;
    let reads_metadata = || exchange.is_search() && stages.iter().any(Node::may_read_metadata);
    match stages.first().map(|first| &first.stage) {
        Some(stage @ Stage::Group(_)) => {
            (is_ordered && depends_on_order(std::slice::from_ref(stage)))
                || stage.sorts().any(|sort| sort.metadata().next().is_some())
        }
        Some(Stage::Sample(_)) => reads_metadata(),
        Some(Stage::Sort { .. }) => is_ordered || reads_metadata(),
        _ => false,
    }
}

/// The shards' part of a `$facet`. `None` unless they can share the work of each pipeline.
fn split_facets(facet: &Facet, variables: &Variables) -> Result<Option<Vec<StageSpec>>> {
    let mut specs = Vec::new();
    for (name, pipeline) in &facet.pipelines {
        // A copy, which counts the memory of the parsed stages only while they exist.
        let (stages, _) = LogicalPlan::of_facet(&pipeline.stages, true, &variables.clone())?;
        // A shard does not pause within a batch, whose rows each further `$unwind` multiplies.
        let unwinds = stages.iter().filter(|spec| spec.text.as_doc().get("$unwind").is_some()).count();
        if !(1..=FACET_STAGES_MAX).contains(&stages.len()) || unwinds > 1 {
            return Ok(None);
        }
        specs.push(StageSpec { text: DocBuf::encode(&doc! { "$facet": name })?, nth: 0, role: Role::Facet });
        specs.extend(stages);
    }
    Ok(Some(specs))
}

impl<'t> LogicalPlan<'t> {
    /// The shards' part of a pipeline of a `$facet`, and the router's. The first is empty unless the pipeline is to be shared, and can be.
    pub fn of_facet(
        given: &'t [Bson],
        is_shared: bool,
        variables: &Variables,
    ) -> Result<(Vec<StageSpec>, LogicalPlan<'t>)> {
        let plan = LogicalPlan::new(None, given, Pipeline::parse_continuation(given, variables)?, None);
        let plan = LogicalPlan { is_facet: true, ..plan }.optimized(variables)?;
        let mut plan = LogicalPlan { exchange: is_shared.then(|| Exchange::new(Box::default())), ..plan };
        split_blocking_stage(&mut plan, variables)?;
        Ok((plan.exchange.take().map(|exchange| exchange.stages).unwrap_or_default(), plan))
    }
}

/// Projection pushdown: otherwise, the shards run the stages that make at most one row of each document, and drop the fields that the
/// router does not need.
pub(super) fn map_on_shards(plan: &mut LogicalPlan<'_>, variables: &Variables) -> Result<()> {
    let Some(exchange) = plan.exchange.as_mut().filter(|exchange| exchange.merge != Merge::Complete) else {
        return Ok(());
    };
    // `$unwind` may make more rows of a document than fit into a message.
    let can_move =
        |node: &&Node<'_>| !exchange.is_cut() && is_local(node) && !matches!(node.stage, Stage::Unwind(_));
    let (moved, mut is_narrow) = (plan.nodes.iter().take_while(can_move).count(), false);
    for node in plan.nodes.drain(..moved) {
        is_narrow = is_inclusion(&node);
        exchange.push(node.spec(Role::Whole)?, node.origin);
    }
    if !is_narrow && exchange.read.limit.is_none_or(|limit| limit > UNPRUNED_ROWS_MAX) {
        exchange.push(prune(&plan.nodes, variables)?, None);
    }
    Ok(())
}

/// The shards send the metadata of a search only if a stage of the router may read it.
pub(super) fn send_metadata(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    if let Some(exchange) = plan.exchange.as_mut().filter(|exchange| exchange.merge != Merge::Complete) {
        exchange.is_annotated = exchange.is_search() && plan.nodes.iter().any(Node::may_read_metadata);
    }
    Ok(())
}

/// If nothing but a read is left, the shards count its documents, or collect their values.
pub(super) fn summarize_on_shards(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    if let Some(exchange) =
        plan.exchange.as_mut().filter(|exchange| exchange.stages.is_empty() && plan.nodes.is_empty())
    {
        // The order decides which of several equal values is returned.
        let is_whole = !exchange.is_cut() && exchange.read.sort.is_none();
        exchange.summary = plan.summary.take_if(|summary| is_whole || *summary == Summary::Count);
    }
    Ok(())
}

/// The router keeps the order of a read that sorts, or that returns the nearest documents first.
pub(super) fn merge_in_order(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    if let Some(exchange) = plan.exchange.as_mut().filter(|exchange| exchange.merge == Merge::Any)
        && (exchange.read.sort.is_some()
            || exchange.read.filter.as_ref().is_some_and(|filter| is_by_distance(filter.as_doc())))
    {
        exchange.merge = Merge::Sorted;
    }
    Ok(())
}

/// Whether a shard can run the whole stage.
fn is_local(node: &Node<'_>) -> bool {
    node.stage.is_local() && !matches!(node.text, Text::None)
}

/// What the first stage does with the documents of the read, if it does not need all of them.
fn demand(first: &Stage, is_sorted: bool, variables: &Variables) -> Option<Demand> {
    let needs_no_field =
        || needed_fields(std::iter::once(first), variables).is_some_and(|fields| fields.is_empty());
    match first {
        Stage::Sample(size) if !is_sorted => Some(Demand::Sample(*size)),
        Stage::Count(_) | Stage::Group(_) if !is_sorted && needs_no_field() => Some(Demand::Number),
        Stage::Group(group) if group.buckets.is_none() => {
            let path = group.id.as_field_path()?.to_string();
            let all_are = |wanted: Accumulator| group.fields.iter().all(|field| field.accumulator == wanted);
            match (all_are(Accumulator::First), is_sorted && all_are(Accumulator::Last)) {
                (true, _) => Some(Demand::FirstOfEach(path)),
                (_, true) => Some(Demand::LastOfEach(path)),
                _ => None,
            }
        }
        _ => None,
    }
}

fn is_inclusion(node: &Node<'_>) -> bool {
    matches!(&node.stage, Stage::Project(projection) if projection.included().is_some())
}

/// A stage that keeps only the fields that these need. `None` if all are needed, or if a projection cannot name one.
fn prune(later: &[Node<'_>], variables: &Variables) -> Result<Option<StageSpec>> {
    let fields = needed_fields(later.iter().map(|node| &node.stage), variables);
    let can_name = |name: &String| !name.is_empty() && !name.starts_with('$');
    let Some(fields) = fields.filter(|fields| fields.iter().all(can_name)) else { return Ok(None) };
    let mut kept: Document = fields.into_iter().map(|name| (name, Bson::Int32(1))).collect();
    // Alone, `_id: 0` would keep all others.
    let id = Bson::Int32(i32::from(kept.is_empty()));
    kept.entry("_id".to_owned()).or_insert(id);
    Ok(Some(StageSpec { text: DocBuf::encode(&doc! { "$project": kept })?, nth: 0, role: Role::Whole }))
}
