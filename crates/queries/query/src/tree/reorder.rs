//! The rules that reorder the stages of a plan.
//!
//! They move sorts and limits towards the beginning, where an index can provide them, as `filters` does with filters. Views depend on
//! this, because the query comes after the stages of the view.

use std::collections::BTreeSet;

use base::Result;
use document::Variables;
use document::filter::is_by_distance;
use document::metadata::MetadataField;
use document::path::Path;
use document::pipeline::{Facet, Pipeline, RouterStage, Stage, Ties};
use document::sort::{SortDirection, SortSpec};

use super::logical::{Exchange, LogicalPlan, Merge};
use super::node::{Node, Text};

pub(super) fn keep_last_sort(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let nodes = &mut plan.nodes;
    nodes.dedup_by(|later, earlier| {
        let are_sorts = matches!((&later.stage, &earlier.stage), (Stage::Sort { .. }, Stage::Sort { .. }));
        if are_sorts {
            std::mem::swap(later, earlier);
        }
        are_sorts
    });
    Ok(())
}

/// Moves `$skip` and `$limit` before the stages that make one row of each row.
pub(super) fn limit_early(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let nodes = &mut plan.nodes;
    for position in 0..nodes.len() {
        if matches!(nodes[position].stage, Stage::Skip(_) | Stage::Limit(_)) {
            let passed = nodes[..position].iter().rev().take_while(|before| before.stage.maps_rows()).count();
            nodes[position - passed..=position].rotate_right(1);
        }
    }
    Ok(())
}

/// Moves the first `$sort` with its `$skip` and `$limit` to the read, if the stages before it leave its fields alone. Its place decides the
/// order of ties, so it must not depend on what follows.
pub(super) fn sort_early(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let nodes = &mut plan.nodes;
    let start = usize::from(matches!(nodes.first(), Some(Node { stage: Stage::Match(_), .. })));
    let passed = nodes[start..].iter().take_while(|node| node.stage.maps_rows()).count();
    let [Node { stage: Stage::Sort { spec, .. }, .. }, later @ ..] = &nodes[start + passed..] else {
        return Ok(());
    };
    let fields = spec.keys.iter().map(|(path, _)| path.first().to_owned()).collect();
    let is_independent = nodes[start..start + passed].iter().all(|before| leaves(&before.stage, &fields));
    if is_independent && spec.metadata().next().is_none() {
        let cuts =
            later.iter().take_while(|node| matches!(node.stage, Stage::Skip(_) | Stage::Limit(_))).count();
        nodes[start..=start + passed + cuts].rotate_left(passed);
    }
    Ok(())
}

/// Lets each sort keep only the rows that the `$skip`s and the `$limit` after it need.
pub(super) fn bound_sorts(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let nodes = &mut plan.nodes;
    for position in 0..nodes.len() {
        if let [Node { stage: Stage::Sort { limit, .. }, .. }, later @ ..] = &mut nodes[position..] {
            *limit = rows_needed(later).map(|(rows, _)| rows).or(*limit);
        }
    }
    Ok(())
}

/// Lets a sort order its ties, unless its rows arrive in a defined order, which it then keeps. The order of a read without a sort
/// depends on its plan and its shards, and so does that of groups.
pub(super) fn order_ties(plan: &mut LogicalPlan<'_>, variables: &Variables) -> Result<()> {
    let is_sorted = |exchange: &Exchange| {
        exchange.read.sort.is_some()
            || exchange.merge == Merge::Sorted
            || exchange.read.filter.as_ref().is_some_and(|filter| is_by_distance(filter.as_doc()))
    };
    let mut is_ordered = plan.exchange.as_ref().map_or(!plan.is_facet, is_sorted);
    // The rows of one group share their `_id`, and `$unwind` returns them as the group has collected them.
    let (mut is_grouped, mut is_unwound, mut unordered_facet) = (false, false, None);
    for at in 0..plan.nodes.len() {
        let (earlier, rest) = plan.nodes.split_at_mut(at);
        let needed =
            || if is_unwound { Ties::ByRow } else { Ties::after(earlier.iter().map(|node| &node.stage)) };
        match &mut rest[0].stage {
            Stage::Sort { ties, .. } if !is_ordered => (*ties, is_ordered) = (needed(), true),
            // Its own plans take `_id` for unique.
            Stage::Router(RouterStage::Facet(facet))
                if !is_ordered && needed() == Ties::ByRow && sorts_input(facet, variables)? =>
            {
                (unordered_facet, is_ordered) = (unordered_facet.or(Some(at)), true);
            }
            stage @ (Stage::Group(_) | Stage::BucketAuto(_)) => {
                (is_grouped, is_unwound, is_ordered) = (true, false, matches!(stage, Stage::BucketAuto(_)));
            }
            Stage::Unwind(_) if is_grouped => (is_unwound, is_ordered) = (true, false),
            Stage::VectorSearch(_) => is_ordered = true,
            Stage::Router(RouterStage::UnionWith(_)) => is_ordered = false,
            _ => {}
        }
    }
    if let Some(at) = unordered_facet {
        let spec = SortSpec { keys: vec![(Path::parse("_id"), SortDirection::Ascending)] };
        let stage = Stage::Sort { spec, limit: None, ties: Ties::ByRow };
        plan.nodes.insert(at, Node { stage, text: Text::None, origin: plan.nodes[at].origin });
    }
    Ok(())
}

/// Whether a pipeline of a `$facet` sorts its rows before it groups them.
fn sorts_input(facet: &Facet, variables: &Variables) -> Result<bool> {
    for (_, pipeline) in &facet.pipelines {
        // A copy, which counts the memory of the parsed stages only while they exist.
        let parsed = Pipeline::parse_continuation(&pipeline.stages, &variables.clone())?;
        let mut blocking =
            parsed.stages.iter().filter(|stage| matches!(stage, Stage::Sort { .. } | Stage::Group(_)));
        if matches!(blocking.next(), Some(Stage::Sort { .. })) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Gives rows the values by which they were sorted, if a later stage reads `{$meta: "sortKey"}`.
pub(super) fn keep_sort_keys(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let nodes = &mut plan.nodes;
    let reads_key = |node: &Node<'_>| node.has_text(|text| MetadataField::SortKey.is_read_in(text));
    for position in (0..nodes.iter().rposition(reads_key).unwrap_or(0)).rev() {
        let spec = match &nodes[position].stage {
            Stage::Sort { spec, .. } => spec.clone(),
            Stage::GeoNear(_) => SortSpec::by_distance(),
            _ => continue,
        };
        let cuts = rows_needed(&nodes[position + 1..]).map_or(0, |(_, stages)| stages);
        nodes.insert(
            position + 1 + cuts,
            Node { stage: Stage::SortKey(spec), text: Text::None, origin: None },
        );
    }
    Ok(())
}

/// If the stages begin with `$skip`s and a `$limit`: the number of rows that these need, and the number of these stages.
fn rows_needed(nodes: &[Node<'_>]) -> Option<(u64, usize)> {
    let mut rows = 0_u64;
    for (position, node) in nodes.iter().enumerate() {
        match node.stage {
            Stage::Skip(count) => rows = rows.saturating_add(count),
            Stage::Limit(count) => return Some((rows.saturating_add(count), position + 1)),
            _ => break,
        }
    }
    None
}

/// Whether the stage keeps these fields of every row that it makes, whatever the other rows are.
pub(super) fn leaves(stage: &Stage, fields: &BTreeSet<String>) -> bool {
    match stage {
        Stage::Sort { .. } => true,
        Stage::Project(projection) | Stage::AddFields(projection) => {
            fields.iter().all(|field| projection.source_of(field) == Some(field))
        }
        Stage::Unwind(unwind) => [Some(&unwind.path), unwind.index_field.as_ref()]
            .iter()
            .flatten()
            .all(|path| !fields.contains(path.first())),
        Stage::Router(RouterStage::Lookup(lookup)) => !fields.contains(lookup.as_field.first()),
        Stage::Router(RouterStage::GraphLookup(lookup)) => !fields.contains(lookup.as_field.first()),
        _ => false,
    }
}
