//! Updates that are pipelines: stages compute the new document.

use std::collections::BTreeSet;

use base::{Code, Error, Result};
use bson::Bson;

use crate::batch::Row;
use crate::context::{EvalContext, Variables};
use crate::pipeline::operator::RowFunction;
use crate::pipeline::{Pipeline, Stage};
use crate::value::{ArrayRef, Value};

/// The stages that an update may have, sorted by name. Each returns exactly one document for each document. `$fill` can only
/// have fixed values, because its methods need other documents.
pub const STAGES: &[&str] =
    &["$addFields", "$fill", "$project", "$replaceRoot", "$replaceWith", "$set", "$unset"];

/// Parses the stages of an update.
pub(super) fn parse(stages: ArrayRef<'_>, variables: &Variables) -> Result<Pipeline> {
    let stages: Vec<Bson> = stages.iter().map(|stage| stage.to_bson()).collect();
    for stage in &stages {
        let name =
            Value::from(stage).as_document().and_then(|stage| stage.iter().next()).map(|(name, _)| name);
        if let Some(name) = name
            && crate::pipeline::stage_names().any(|known| known == name)
            && !STAGES.contains(&name)
        {
            return Err(not_allowed(name));
        }
    }
    let pipeline = Pipeline::parse(&stages, variables)?;
    match pipeline.stages.iter().find(|stage| !stage.is_local()) {
        Some(stage) => Err(not_allowed(stage.name())),
        None => Ok(pipeline),
    }
}

fn not_allowed(stage: &str) -> Error {
    Error::new(Code::INVALID_OPTIONS, format!("{stage} is not allowed to be used within an update"))
}

/// Whether all stages leave a top-level field as it is.
pub(super) fn keep(pipeline: &Pipeline, name: &str) -> bool {
    pipeline.stages.iter().all(|stage| match stage {
        Stage::Project(projection) | Stage::AddFields(projection) => projection.keeps(name),
        _ => false,
    })
}

/// The paths that the stages name. `None` if a stage builds a new document, as a replacement does.
pub(super) fn changed(pipeline: &Pipeline) -> Option<BTreeSet<Vec<&str>>> {
    let mut names = BTreeSet::new();
    for stage in &pipeline.stages {
        let (Stage::Project(projection) | Stage::AddFields(projection)) = stage else { return None };
        names.extend(projection.changed()?);
    }
    Some(names)
}

/// Computes the new document.
pub(super) fn run(pipeline: &Pipeline, old: Row, cx: &EvalContext) -> Result<Row> {
    let row = RowFunction::new(&pipeline.stages).apply(old, cx)?;
    Ok(row.expect("every stage of an update returns one row for each row"))
}
