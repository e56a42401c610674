//! The top-level fields of its input that a pipeline needs. They are found from its last stage to its first.
//!
//! Invariant: removing all other fields from the rows changes neither the result nor whether the pipeline fails.

use std::collections::BTreeSet;

use super::{Pipeline, RouterStage, Stage, Ties};
use crate::context::Variables;
use crate::expression::Expression;
use crate::filter::Filter;
use crate::path::Path;
use crate::projection::Projection;
use crate::sort::SortSpec;

/// Names of top-level fields. `None` for all fields.
pub type NeededFields = Option<BTreeSet<String>>;

/// The fields that these stages need, if everything of their results is needed. `variables` are those of the pipeline.
pub fn needed_fields<'s>(
    stages: impl DoubleEndedIterator<Item = &'s Stage>,
    variables: &Variables,
) -> NeededFields {
    stages.rev().fold(None, |later, stage| needs(stage, later, variables))
}

/// The fields that a read needs: those of its filter and its sort, and what its projection needs, or else `later`.
pub fn fields_of_read(
    (filter, sort): (&Filter, Option<&SortSpec>),
    projection: Option<&Projection>,
    later: NeededFields,
) -> NeededFields {
    let mut fields = match projection {
        Some(projection) if projection.is_positional() => return None,
        Some(projection) => of_projection(projection, later)?,
        None => later?,
    };
    fields.extend(filter.top_level_fields()?);
    sort.into_iter().fold(Some(fields), with_sort)
}

/// The fields that a stage needs, if the stages after it need `later`.
fn needs(stage: &Stage, later: NeededFields, variables: &Variables) -> NeededFields {
    let none = || Some(BTreeSet::new());
    match stage {
        Stage::Limit(_) | Stage::Skip(_) | Stage::Sample(_) | Stage::Router(RouterStage::UnionWith(_)) => {
            later
        }
        Stage::Count(_) => none(),
        Stage::Match(filter) => Some(later?.into_iter().chain(filter.top_level_fields()?).collect()),
        Stage::Sort { ties: Ties::ByRow, .. } => None,
        Stage::Sort { spec, ties: Ties::ById, .. } => with_path(with_sort(later, spec), &Path::parse("_id")),
        Stage::Sort { spec, .. } | Stage::SortKey(spec) => with_sort(later, spec),
        Stage::Unwind(unwind) => with_path(later, &unwind.path),
        Stage::Project(projection) | Stage::AddFields(projection) => of_projection(projection, later),
        Stage::Group(group) | Stage::PartialGroup(group) => {
            let arguments = group.fields.iter().map(|field| &field.argument);
            stage.sorts().fold(arguments.fold(with_expression(none(), &group.id), with_expression), with_sort)
        }
        Stage::PartialFacets(pipelines) => pipelines
            .iter()
            .try_fold(BTreeSet::new(), |all, stages| Some(&all | &needed_fields(stages.iter(), variables)?)),
        Stage::SetWindowFields(windows) => {
            let (expressions, paths) = windows.inputs();
            let fields = stage.sorts().fold(paths.into_iter().fold(later, with_path), with_sort);
            expressions.into_iter().fold(fields, with_expression)
        }
        Stage::Score(score) => with_expression(later, &score.expression),
        Stage::ReplaceRoot(root) => with_expression(none(), &root.expression),
        Stage::Router(RouterStage::Lookup(lookup)) => {
            let fields =
                lookup.fields.iter().fold(later, |fields, matched| with_path(fields, &matched.local));
            lookup.variables.expressions().fold(fields, with_expression)
        }
        Stage::Router(RouterStage::GraphLookup(lookup)) => with_expression(later, &lookup.start_with),
        Stage::Router(RouterStage::Facet(facet)) => {
            facet.pipelines.iter().try_fold(BTreeSet::new(), |mut all, (_, inner)| {
                // A copy, which counts the memory of the parsed stages only while they exist.
                let variables = &variables.clone();
                let mut stages = Pipeline::parse_continuation(&inner.stages, variables).ok()?.stages;
                // Its plan lets the first sort order its ties.
                if let Some(first) = stages.iter().position(|stage| matches!(stage, Stage::Sort { .. }))
                    && let (earlier, [Stage::Sort { ties, .. }, ..]) = stages.split_at_mut(first)
                {
                    *ties = Ties::after(&*earlier);
                }
                all.extend(needed_fields(stages.iter(), variables)?);
                Some(all)
            })
        }
        _ => None,
    }
}

fn of_projection(projection: &Projection, later: NeededFields) -> NeededFields {
    let passed = match projection.included() {
        Some(names) => Some(
            names
                .filter(|name| later.as_ref().is_none_or(|later| later.contains(*name)))
                .map(str::to_owned)
                .collect(),
        ),
        None => later,
    };
    // A field that is computed for each element of an array is computed as often as the array says, and each time it may fail.
    let fields = passed?.into_iter().chain(projection.computed_below().map(str::to_owned)).collect();
    projection.expressions()?.into_iter().fold(Some(fields), with_expression)
}

fn with_path(mut fields: NeededFields, path: &Path) -> NeededFields {
    fields.as_mut()?.insert(path.first().to_owned());
    fields
}

fn with_sort(fields: NeededFields, sort: &SortSpec) -> NeededFields {
    let is_metadata = |path: &Path| path.first().starts_with('$') && sort.metadata().next().is_some();
    sort.keys.iter().map(|(path, _)| path).filter(|path| !is_metadata(path)).fold(fields, with_path)
}

fn with_expression(fields: NeededFields, expression: &Expression) -> NeededFields {
    expression.field_paths()?.iter().fold(fields, with_path)
}
