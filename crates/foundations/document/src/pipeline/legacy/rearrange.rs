//! Moves `$match`, `$skip` and `$limit` towards the beginning of a pipeline, past stages that do not affect them. Removes a
//! `$sort` before another one.
//!
//! Then an index can provide what the pipeline filters and sorts by, and later stages process fewer rows. Views depend on
//! this, because the filter of a query comes after the stages of the view. MongoDB does the same, so an expression does not
//! fail for a row that is not in the result. Invariant: the result stays the same.

use std::collections::{BTreeMap, BTreeSet};

use crate::filter::Filter;
use crate::pipeline::Stage;

/// Most conditions of a filter that are compared with the stages before it one by one.
const COPIED_CONDITIONS_MAX: usize = 64;

/// Moves the stages. Neighbouring filters become one, and of neighbouring sorts, the last one stays.
pub(super) fn filter_and_limit_early(stages: &mut Vec<Stage>) {
    let mut arranged: Vec<Stage> = Vec::with_capacity(stages.len());
    for stage in stages.drain(..) {
        let fields = match &stage {
            Stage::Match(filter) => filter.top_level_fields(),
            _ => None,
        };
        let is_independent = |before: &&Stage| match &stage {
            Stage::Match(_) => fields.as_ref().is_some_and(|fields| leaves(before, fields)),
            Stage::Skip(_) | Stage::Limit(_) => before.maps_rows(),
            _ => false,
        };
        let passed = arranged.iter().rev().take_while(is_independent).count();
        if let Stage::Match(filter) = &stage {
            copy_conditions_early(filter, passed, &mut arranged);
        }
        let position = arranged.len() - passed;
        let before = position.checked_sub(1).and_then(|index| arranged.get_mut(index));
        match (before, stage) {
            (Some(Stage::Match(first)), Stage::Match(second)) if !second.is_search() => {
                let filter = std::mem::replace(first, Filter::everything());
                *first = filter.and(second);
            }
            (Some(first @ Stage::Sort { .. }), second @ Stage::Sort { .. }) => *first = second,
            (_, stage) => arranged.insert(position, stage),
        }
    }
    *stages = arranged;
}

/// Copies single conditions of a filter to an earlier place, if they can pass more stages than the whole filter. They also stay
/// in the filter, so that the result does not depend on whether the node of a shard makes such copies.
fn copy_conditions_early(filter: &Filter, passed_by_all: usize, arranged: &mut Vec<Stage>) {
    let mut early: BTreeMap<usize, Vec<_>> = BTreeMap::new();
    for (condition, fields) in filter.repeatable_conditions().take(COPIED_CONDITIONS_MAX) {
        let passed = arranged.iter().rev().take_while(|before| leaves(before, &fields)).count();
        if passed > passed_by_all {
            early.entry(arranged.len() - passed).or_default().push(condition.clone());
        }
    }
    for (position, conditions) in early.into_iter().rev() {
        let copy = filter.with_conditions(conditions);
        match position.checked_sub(1).and_then(|index| arranged.get_mut(index)) {
            Some(Stage::Match(first)) => *first = std::mem::replace(first, Filter::everything()).and(copy),
            _ => arranged.insert(position, Stage::Match(copy)),
        }
    }
}

/// Whether the stage keeps these fields of every row that it makes, whatever the other rows are. A filter stays after the
/// stages that only the router runs, because the shards get only what is before them.
fn leaves(stage: &Stage, fields: &BTreeSet<String>) -> bool {
    match stage {
        Stage::Sort { .. } => true,
        Stage::Project(projection) | Stage::AddFields(projection) => {
            fields.iter().all(|field| projection.keeps(field))
        }
        Stage::Unwind(unwind) => {
            let written = [Some(&unwind.path), unwind.index_field.as_ref()];
            written.iter().flatten().all(|path| !fields.contains(path.first()))
        }
        _ => false,
    }
}
