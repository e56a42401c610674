//! `$project`: includes, excludes or computes fields.

use base::{Code, Error, Reservation, Result};

use super::step::Output;
use super::{Stage, Step};
use crate::batch::Batch;
use crate::context::{EvalContext, Variables};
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
    /// The rows that are not projected yet, and their memory in the node's budget.
    input: Batch,
    reserved: Option<Reservation>,
    output: Output,
}

impl ProjectStep {
    pub(super) fn new(projection: Projection) -> ProjectStep {
        ProjectStep { projection, input: Batch::default(), reserved: None, output: Output::default() }
    }
}

impl Step for ProjectStep {
    fn push(&mut self, batch: Batch, _: &EvalContext) -> Result<()> {
        self.input = batch;
        Ok(())
    }

    fn next(&mut self, _: usize, cx: &EvalContext) -> Result<Option<Batch>> {
        if self.input.is_empty() {
            return self.output.deliver(Batch::default());
        }
        let (evaluated, mut rows) = (self.projection.evaluate(&self.input, cx)?, 0..self.input.len());
        let projected = self.output.collect(rows.len(), cx, &mut || {
            rows.next().map(|row| self.projection.apply_to_row(&self.input, row, &evaluated, cx)).transpose()
        })?;
        let projected = projected.map(|batch| batch.with_origins(self.input.origins()));
        self.input = self.input.split_off(rows.start);
        cx.reserve(&mut self.reserved, self.input.memory_bytes())?;
        Ok(projected)
    }
}
