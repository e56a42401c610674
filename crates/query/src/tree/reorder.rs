//! The rules that reorder the stages of a plan.
//!
//! They move filters, sorts and limits towards the beginning, where an index can provide them. Views depend on this, because the
//! query comes after the stages of the view. Always holds: a condition with an expression moves only with the rest of its
//! `$match`, because the other conditions may keep rows from it for which it would fail.

use std::borrow::Cow;
use std::collections::BTreeSet;

use base::Result;
use bson::{Bson, Document};
use document::filter::Filter;
use document::metadata::MetadataField;
use document::pipeline::{RouterStage, Stage};
use document::sort::SortSpec;
use document::{DocRef, Variables};

use super::logical::LogicalPlan;
use super::node::{Node, Text};

/// Most conditions of a filter that are moved one by one.
const CONDITIONS_MAX: usize = 64;

/// Moves each `$match` before the stages that leave its fields alone, and joins it with a `$match` there. Single conditions may get
/// farther than the whole filter, and follow a field to its earlier name.
pub(super) fn filter_early(plan: &mut LogicalPlan<'_>, variables: &Variables) -> Result<()> {
    let nodes = &mut plan.nodes;
    let mut arranged: Vec<Node<'_>> = Vec::with_capacity(nodes.len());
    for node in nodes.drain(..) {
        let (Stage::Match(filter), Text::Filters(texts)) = (&node.stage, &node.text) else {
            arranged.push(node);
            continue;
        };
        // Rows get their metadata after the filter of the read.
        if node.may_read_metadata() {
            arranged.push(node);
            continue;
        }
        let passed = match filter.top_level_fields().filter(|_| !arranged.is_empty()) {
            Some(fields) => arranged.iter().rev().take_while(|before| leaves(&before.stage, &fields)).count(),
            None => 0,
        };
        let mut after = arranged.split_off(arranged.len() - passed);
        let has_obstacle = arranged.iter().any(|before| !matches!(before.stage, Stage::Match(_)));
        let mut is_needed = !has_obstacle || filter.is_search();
        if !is_needed {
            let mut all = Vec::new();
            texts.iter().for_each(|text| conditions(text, &mut all));
            is_needed = all.len() > CONDITIONS_MAX;
            for condition in all.into_iter().take(CONDITIONS_MAX) {
                is_needed |= !move_condition(condition, node.origin, &mut arranged, variables)?;
            }
        }
        // The conditions that have moved stay in it, so that it need not be parsed again.
        if is_needed {
            insert_filter(arranged.len(), node, &mut arranged);
        }
        arranged.append(&mut after);
    }
    *nodes = arranged;
    Ok(())
}

/// Adds the conditions of a filter that must all hold, each as its name and its value.
fn conditions<'d>(filter: &'d Document, out: &mut Vec<(&'d str, &'d Bson)>) {
    for (name, value) in filter {
        match value {
            Bson::Array(all) if name == "$and" => {
                all.iter().filter_map(Bson::as_document).for_each(|inner| conditions(inner, out))
            }
            _ => out.push((name, value)),
        }
    }
}

/// Adds a condition as early as possible. Returns false if it can pass no stage.
fn move_condition(
    (name, value): (&str, &Bson),
    origin: Option<usize>,
    arranged: &mut Vec<Node<'_>>,
    variables: &Variables,
) -> Result<bool> {
    let text = |name: &str| Document::from_iter([(name.to_owned(), value.clone())]);
    let fields = match name.starts_with('$') {
        // An expression may fail for the rows that the other conditions keep from it.
        true => Some(Filter::parse(DocRef::Tree(&text(name)), &variables.clone())?)
            .filter(|filter| !filter.has_expression())
            .and_then(|filter| filter.top_level_fields()),
        false => name.split('.').next().map(|first| BTreeSet::from([first.to_owned()])),
    };
    let Some(mut fields) = fields else { return Ok(false) };
    let (mut name, mut position) = (name.to_owned(), None);
    for (at, before) in arranged.iter().enumerate().rev() {
        match (&before.stage, fields.first().filter(|_| !name.starts_with('$'))) {
            (Stage::Match(_), _) => continue,
            (stage, _) if leaves(stage, &fields) => {}
            (Stage::Project(projection) | Stage::AddFields(projection), Some(field)) => {
                let Some(source) = projection.source_of(field).filter(|source| !source.starts_with('$'))
                else {
                    break;
                };
                name.replace_range(..field.len(), source);
                fields = BTreeSet::from([source.to_owned()]);
            }
            _ => break,
        }
        position = Some(at);
    }
    let Some(position) = position else { return Ok(false) };
    let text = text(&name);
    let stage = Stage::Match(Filter::parse(DocRef::Tree(&text), variables)?);
    insert_filter(position, Node { stage, text: Text::Filters(vec![Cow::Owned(text)]), origin }, arranged);
    Ok(true)
}

/// Inserts a `$match`, or joins it with the one before its place.
fn insert_filter<'t>(position: usize, filter: Node<'t>, arranged: &mut Vec<Node<'t>>) {
    match (position.checked_sub(1).and_then(|before| arranged.get_mut(before)), filter) {
        (
            Some(Node { stage: Stage::Match(first), text: Text::Filters(texts), .. }),
            Node { stage: Stage::Match(second), text: Text::Filters(more), .. },
        ) if !second.is_search() => {
            *first = std::mem::replace(first, Filter::everything()).and(second);
            texts.extend(more);
        }
        (_, filter) => arranged.insert(position, filter),
    }
}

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

/// Moves the first `$sort` with its `$limit` to the read, if the stages before it leave its fields alone. Without a limit, it would
/// sort larger rows than before.
pub(super) fn sort_early(plan: &mut LogicalPlan<'_>, _: &Variables) -> Result<()> {
    let nodes = &mut plan.nodes;
    let start = usize::from(matches!(nodes.first(), Some(Node { stage: Stage::Match(_), .. })));
    let passed = nodes[start..].iter().take_while(|node| node.stage.maps_rows()).count();
    let [Node { stage: Stage::Sort { spec, .. }, .. }, later @ ..] = &nodes[start + passed..] else {
        return Ok(());
    };
    let fields = spec.keys.iter().map(|(path, _)| path.first().to_owned()).collect();
    let is_independent = nodes[start..start + passed].iter().all(|before| leaves(&before.stage, &fields));
    if let (Some((_, stages)), true) =
        (rows_needed(later), is_independent && spec.metadata().next().is_none())
    {
        nodes[start..=start + passed + stages].rotate_left(passed);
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
fn leaves(stage: &Stage, fields: &BTreeSet<String>) -> bool {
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
