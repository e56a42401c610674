//! What a shard's part of a query needs of stored columns: which paths, and whether the order of their rows matters.
//!
//! Invariant: removing all other fields from the documents changes neither the result nor whether the query fails.

use super::accumulator::Accumulator;
use super::needs::needed_fields;
use super::{Stage, Ties};
use crate::context::Variables;
use crate::filter::Filter;
use crate::path::{Need, NeededPaths, Part};
use crate::projection::Projection;
use crate::sort::SortSpec;

/// The paths that a read and the stages after it need, if all of their results is needed. `None` for whole documents.
pub fn needed_paths(
    filter: &Filter,
    sort: Option<&SortSpec>,
    projection: Option<&Projection>,
    stages: &[Stage],
    variables: &Variables,
) -> Option<NeededPaths> {
    let mut later = None;
    for (position, stage) in stages.iter().enumerate().rev() {
        later = needs(stage, later, &stages[position..], variables);
    }
    let mut paths = match projection {
        Some(projection) => projection.needed_paths(later.as_ref())?,
        None => later?,
    };
    paths.add_filter(filter)?;
    sort.map_or(Some(()), |sort| add_sort(&mut paths, sort))?;
    Some(paths)
}

/// Whether the stages may have other results for another order of their rows. What no query promises does not count: the order of
/// groups and sets, which of several equal values is returned, and the last bits of computed doubles.
pub fn depends_on_order(stages: &[Stage]) -> bool {
    use Accumulator::{AddToSet, Avg, Count, Max, MaxN, Min, MinN, SetUnion, StdDevPop, StdDevSamp, Sum};
    match stages.iter().find(|stage| !stage.is_local()) {
        Some(Stage::Count(_)) => false,
        Some(Stage::PartialFacets(pipelines)) => pipelines.iter().any(|stages| depends_on_order(stages)),
        Some(Stage::Group(group) | Stage::PartialGroup(group)) => !group.fields.iter().all(|field| {
            matches!(
                field.accumulator,
                AddToSet
                    | Avg
                    | Count
                    | Max
                    | MaxN(_)
                    | Min
                    | MinN(_)
                    | SetUnion
                    | StdDevPop
                    | StdDevSamp
                    | Sum
            )
        }),
        _ => true,
    }
}

/// What a stage needs if those after it need `later`. `rest` begins with it.
fn needs(
    stage: &Stage,
    later: Option<NeededPaths>,
    rest: &[Stage],
    variables: &Variables,
) -> Option<NeededPaths> {
    let mut paths = NeededPaths::default();
    match stage {
        Stage::Limit(_) | Stage::Skip(_) => paths = later?,
        Stage::Project(projection) | Stage::AddFields(projection) => {
            paths = projection.needed_paths(later.as_ref())?
        }
        Stage::ReplaceRoot(root) => root.expression.add_needs(later.as_ref(), &mut paths)?,
        Stage::Match(filter) => {
            paths = later?;
            paths.add_filter(filter)?;
        }
        Stage::Sort { ties: Ties::ByRow, .. } => return None,
        Stage::Sort { spec, ties, .. } => {
            paths = later?;
            if *ties == Ties::ById {
                paths.add(&[Part::new("_id")], Need::Whole);
            }
            add_sort(&mut paths, spec)?;
        }
        Stage::PartialFacets(pipelines) => {
            for stages in pipelines {
                paths.merge(&needed_paths(&Filter::everything(), None, None, stages, variables)?);
            }
        }
        Stage::Unwind(unwind) => {
            paths = later?;
            paths.add(unwind.path.parts(), Need::Shape);
        }
        Stage::Group(group) | Stage::PartialGroup(group) => {
            group.id.add_needs(None, &mut paths)?;
            for field in &group.fields {
                field.argument.add_needs(None, &mut paths)?;
                if let Some(sort) = field.accumulator.sort() {
                    add_sort(&mut paths, sort)?;
                }
            }
        }
        _ => needed_fields(rest.iter(), variables)?
            .iter()
            .for_each(|name| paths.add(&[Part::new(name)], Need::Whole)),
    }
    Some(paths)
}

fn add_sort(paths: &mut NeededPaths, sort: &SortSpec) -> Option<()> {
    sort.metadata()
        .next()
        .is_none()
        .then(|| sort.keys.iter().for_each(|(path, _)| paths.add(path.parts(), Need::Whole)))
}
