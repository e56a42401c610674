//! `$sort`: sorts all rows. With a limit after it, it holds only the first rows.
//!
//! Invariant: the sort is stable. If it orders ties, that matters only for rows with the same `_id` (`docs/decisions/161-ties.md`).

use base::{Code, Error, Result};

use super::sorter::Sorter;
use super::step::Output;
use super::{Stage, Step};
use crate::batch::{Batch, Flow};
use crate::context::{EvalContext, Variables};
use crate::sort::SortSpec;
use crate::value::Value;

const SORT_STAGE_NOT_OBJECT: Code = Code(15_973);
const SORT_STAGE_EMPTY: Code = Code(15_976);

pub(super) fn parse(argument: &Value<'_>, _: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let document = argument
        .as_document()
        .ok_or_else(|| Error::new(SORT_STAGE_NOT_OBJECT, "the $sort key specification must be an object"))?;
    if document.is_empty() {
        return Err(Error::new(SORT_STAGE_EMPTY, "$sort stage must have at least one sort key"));
    }
    let spec = SortSpec::parse(document)?;
    if !spec.is_empty() {
        out.push(Stage::sort(spec));
    }
    Ok(())
}

pub(super) struct SortStep {
    spec: SortSpec,
    limit: Option<u64>,
    orders_ties: bool,
    sorter: Sorter,
    /// `None` until the input has ended.
    output: Option<Output>,
}

impl SortStep {
    pub(super) fn new(spec: SortSpec, limit: Option<u64>, orders_ties: bool) -> SortStep {
        SortStep { spec, limit, orders_ties, sorter: Sorter::new(limit), output: None }
    }
}

impl Step for SortStep {
    fn push(&mut self, mut batch: Batch, cx: &EvalContext) -> Result<()> {
        while !batch.is_empty() {
            cx.step(batch.len())?;
            if let Some(limit) = self.limit.and_then(|limit| usize::try_from(limit).ok()) {
                self.spec.keep_best(&mut batch, limit, self.sorter.last_key(), cx.collation());
            }
            for row in batch.take_written().into_rows() {
                let mut key =
                    self.spec.key_with(row.as_doc(), row.metadata().map(AsRef::as_ref), cx.collation())?;
                if self.orders_ties {
                    crate::key::encode(
                        &row.as_doc().get("_id").unwrap_or(Value::Document(row.as_doc())),
                        &mut key,
                    );
                }
                self.sorter.add(key, row, cx)?;
            }
        }
        Ok(())
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<Flow> {
        let flow = self.sorter.finish(cx)?;
        self.output = (flow == Flow::Done).then(Output::default);
        Ok(flow)
    }

    fn next(&mut self, wanted: usize, cx: &EvalContext) -> Result<Option<Batch>> {
        let Some(output) = &mut self.output else { return Ok(None) };
        output.collect(wanted, cx, &mut || Ok(self.sorter.next_row()?.map(|(_, row)| row)))
    }
}
