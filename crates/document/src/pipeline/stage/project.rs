//! `$project`: includes, excludes or computes fields.

use base::{Code, Error, Result};

use super::{Stage, Step};
use crate::context::{EvalContext, Variables};
use crate::pipeline::row::Row;
use crate::pipeline::runner::{Emit, Flow};
use crate::projection::Projection;
use crate::value::Value;

pub(super) fn parse(argument: &Value<'_>, vars: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let document = argument
        .as_document()
        .ok_or_else(|| Error::new(Code(15969), "$project specification must be an object"))?;
    out.push(Stage::Project(Projection::parse_stage(document, vars)?));
    Ok(())
}

/// Also runs `$addFields` and `$unset`, which are other modes of a projection.
pub(super) struct ProjectStep {
    projection: Projection,
}

impl ProjectStep {
    pub(super) fn new(projection: Projection) -> ProjectStep {
        ProjectStep { projection }
    }
}

impl Step for ProjectStep {
    fn push(&mut self, row: Row, cx: &EvalContext, emit: Emit<'_>) -> Result<Flow> {
        let projected = match self.projection.write(row.as_doc(), cx)? {
            Some(written) => Row::Raw(written),
            None => Row::Tree(self.projection.transform(row.as_doc(), cx)?),
        };
        emit(projected.with_metadata(row.metadata()))
    }
}
