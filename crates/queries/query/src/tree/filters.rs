//! The rule that moves filters towards the reads, where an index can serve them: that of the pipeline, and those of its `$unionWith`
//! and `$lookup` stages.
//!
//! Always holds: an expression that may fail moves only with the rest of its `$match`, because the other conditions may keep rows
//! from it for which it would fail. If the earlier form of a condition may let further rows pass, the `$match` stays too.

use std::borrow::Cow;

use base::Result;
use base::limits::PIPELINE_STAGES_MAX;
use bson::{Bson, Document, doc};
use document::expression::Expression;
use document::filter::{self, Filter};
use document::pipeline::{RouterStage, Stage};
use document::{DocRef, Value, Variables};

use super::logical::LogicalPlan;
use super::node::{Node, Text};
use super::reorder::leaves;
use super::translate;

/// Most conditions of a filter that are moved one by one.
const CONDITIONS_MAX: usize = 64;
/// A longer pipeline within a stage gets no filters, so that it stays within the limit of stages.
const INNER_STAGES_MAX: usize = PIPELINE_STAGES_MAX / 4;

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
        let mut position = arranged.len();
        if let Some(fields) = filter.top_level_fields().filter(|_| position > 0) {
            // Joined with a `$match` before a union, an expression may be evaluated before the condition that guards it.
            let passes_unions = cannot_fail(filter.root());
            for before in arranged.iter_mut().rev() {
                if let Some(stages) = other_input(&mut before.stage).filter(|_| passes_unions) {
                    texts.iter().try_for_each(|text| add_filter(stages, text, variables))?;
                } else if !leaves(&before.stage, &fields) {
                    break;
                }
                position -= 1;
            }
        }
        let mut after = arranged.split_off(position);
        let has_obstacle = arranged.iter().any(|before| !matches!(before.stage, Stage::Match(_)));
        let mut is_needed = !has_obstacle || filter.is_search();
        if !is_needed {
            let mut all = Vec::new();
            texts.iter().for_each(|text| conditions(text, &mut all));
            is_needed = all.len() > CONDITIONS_MAX;
            for (name, value) in all.into_iter().take(CONDITIONS_MAX) {
                is_needed |=
                    !move_condition(doc! { name: value.clone() }, node.origin, &mut arranged, variables)?;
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

/// Whether the expressions of a filter only compare fields and constants.
fn cannot_fail(node: &filter::Node) -> bool {
    use filter::Node::{And, Expr, False, Field, Nor, Or, True};
    match node {
        And(nodes) | Or(nodes) | Nor(nodes) => nodes.iter().all(cannot_fail),
        Expr(expression) => only_compares(expression),
        other => matches!(other, True | False | Field { .. }),
    }
}

fn only_compares(expression: &Expression) -> bool {
    let names = ["$and", "$or", "$not", "$eq", "$ne", "$gt", "$gte", "$lt", "$lte"];
    match names.into_iter().find_map(|name| expression.operands_of(name)) {
        Some(operands) => operands.iter().flatten().all(only_compares),
        None => expression.as_field_path().is_some() || expression.as_constant().is_some(),
    }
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

/// Adds a condition as early as possible. Returns whether it is no longer needed where it was.
fn move_condition(
    mut text: Document,
    origin: Option<usize>,
    arranged: &mut Vec<Node<'_>>,
    variables: &Variables,
) -> Result<bool> {
    let mut is_exact = translate::fields(&text).is_some();
    if !is_exact {
        let Some(implied) = translate::without_expressions(&text, variables) else { return Ok(false) };
        text = implied;
    }
    let Some(mut fields) = translate::fields(&text) else { return Ok(false) };
    let mut position = None;
    for at in (0..arranged.len()).rev() {
        variables.step(1)?;
        if matches!(arranged[at].stage, Stage::Match(_)) {
            continue;
        }
        if let Some(stages) = other_input(&mut arranged[at].stage) {
            add_filter(stages, &text, variables)?;
        } else if !leaves(&arranged[at].stage, &fields) {
            restrict_join(&mut arranged[..=at], &text);
            let Some(earlier) = translate::before(&arranged[at].stage, &text, &variables.collation) else {
                break;
            };
            let Some(renamed) = translate::fields(&earlier.filter) else { break };
            (text, fields, is_exact) = (earlier.filter, renamed, is_exact && earlier.is_exact);
        }
        position = Some(at);
    }
    let Some(position) = position else { return Ok(false) };
    let stage = Stage::Match(Filter::parse(DocRef::Tree(&text), variables)?);
    insert_filter(position, Node { stage, text: Text::Filters(vec![Cow::Owned(text)]), origin }, arranged);
    Ok(is_exact)
}

/// The pipeline of a `$unionWith`. A filter passes the stage if this pipeline gets it too.
fn other_input(stage: &mut Stage) -> Option<&mut Vec<Bson>> {
    let Stage::Router(RouterStage::UnionWith(union)) = stage else { return None };
    Some(&mut union.pipeline.stages).filter(|stages| stages.len() < INNER_STAGES_MAX)
}

/// Appends a `$match`, and counts its memory.
fn add_filter(stages: &mut Vec<Bson>, filter: &Document, variables: &Variables) -> Result<()> {
    let filter = variables.copy(&Value::Document(DocRef::Tree(filter)))?;
    stages.push(doc! { "$match": filter }.into());
    Ok(())
}

/// If the stages end with an unwound `$lookup`, and the condition is about its documents, lets the join read only those that match.
fn restrict_join(nodes: &mut [Node<'_>], condition: &Document) {
    let [.., join, Node { stage: Stage::Unwind(unwind), .. }] = nodes else { return };
    let Stage::Router(RouterStage::Lookup(lookup)) = &mut join.stage else { return };
    let stages = lookup.filters.len() + lookup.pipeline.as_ref().map_or(0, |pipeline| pipeline.stages.len());
    // With these options, a row depends on the documents that the condition would remove.
    let is_plain = !unwind.preserves_empty && unwind.index_field.is_none();
    if is_plain && unwind.path == lookup.as_field && stages < INNER_STAGES_MAX {
        lookup.filters.extend(translate::within(&unwind.path, condition));
    }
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
