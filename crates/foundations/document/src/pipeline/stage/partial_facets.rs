//! The shards' part of a `$facet` whose pipelines all group or keep a few rows: one read feeds the beginning of each.
//!
//! Invariant: each result is a row `{"2": row}`, whose only name is the position of its pipeline.

use base::Result;

use super::{Stage, Step};
use crate::batch::{Batch, Flow, Row};
use crate::context::EvalContext;
use crate::pipeline::accumulator::partial::invalid_partial;
use crate::pipeline::router_stage::Facet;
use crate::value::{DocBuf, DocRef, DocWriter, Value};

pub(super) struct PartialFacetsStep {
    /// The last step of each needs all rows, and the others hold none.
    pipelines: Vec<Vec<Box<dyn Step>>>,
    /// The number of steps, over all pipelines, whose input has ended.
    ended_steps: usize,
    /// The pipeline whose results come next. `None` until the input has ended.
    current: Option<usize>,
}

impl Facet {
    /// The rows for the pipeline at this position, among those of the shards' part.
    pub fn partial_rows(batch: &Batch, position: usize) -> Batch {
        let name = position.to_string();
        let unwrapped = |row| match batch.row(row).as_doc().get(&name)?.as_document()? {
            DocRef::Raw(raw) => Some(Row::Raw(DocBuf::from_validated(raw.bytes().to_vec().into()))),
            DocRef::Tree(tree) => Some(Row::Tree(tree.clone())),
        };
        (0..batch.len()).filter_map(unwrapped).collect()
    }
}

impl PartialFacetsStep {
    pub(super) fn new(pipelines: &[Vec<Stage>]) -> PartialFacetsStep {
        PartialFacetsStep {
            pipelines: pipelines.iter().map(|stages| stages.iter().map(Stage::step).collect()).collect(),
            ended_steps: 0,
            current: None,
        }
    }
}

fn feed(steps: &mut [Box<dyn Step>], batch: Batch, cx: &EvalContext) -> Result<()> {
    let Some((first, later)) = steps.split_first_mut() else { return Ok(()) };
    first.push(batch, cx)?;
    while let Some(batch) = first.next(Batch::ROWS_MAX, cx)? {
        feed(later, batch, cx)?;
    }
    Ok(())
}

impl Step for PartialFacetsStep {
    fn push(&mut self, batch: Batch, cx: &EvalContext) -> Result<()> {
        self.pipelines.iter_mut().try_for_each(|steps| feed(steps, batch.clone(), cx))
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<Flow> {
        for step in self.pipelines.iter_mut().flatten().skip(self.ended_steps) {
            if step.end_input(cx)? == Flow::More {
                return Ok(Flow::More);
            }
            self.ended_steps += 1;
        }
        self.current = Some(0);
        Ok(Flow::Done)
    }

    fn next(&mut self, wanted: usize, cx: &EvalContext) -> Result<Option<Batch>> {
        while let Some(position) = self.current
            && let Some(last) = self.pipelines.get_mut(position).and_then(|steps| steps.last_mut())
        {
            if let Some(batch) = last.next(wanted, cx)? {
                let name = position.to_string();
                let wrap = |row: Row| {
                    DocWriter::of([(&name[..], Value::Document(row.into_docbuf()?.as_doc()))])
                        .map(Row::Raw)
                        .ok_or_else(invalid_partial)
                };
                return batch.into_rows().into_iter().map(wrap).collect::<Result<_>>().map(Some);
            }
            self.current = Some(position + 1);
        }
        Ok(None)
    }
}
