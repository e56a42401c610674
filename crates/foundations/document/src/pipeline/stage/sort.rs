//! `$sort`: sorts all rows. With a limit after it, it holds only the first rows.
//!
//! Invariant: the sort is stable, as far as [`Ties`] leaves the order open (`docs/decisions/161-ties.md`).

use base::{Code, Error, Result};

use super::sorter::Sorter;
use super::step::Output;
use super::{Stage, Step};
use crate::batch::{Batch, Flow};
use crate::context::{EvalContext, Variables};
use crate::path::Path;
use crate::pipeline::RouterStage;
use crate::sort::SortSpec;
use crate::value::{DocRef, Value};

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

/// How a sort orders rows with equal keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ties {
    /// As they arrive.
    Stable,
    /// By `_id`, or by all their fields if they have none.
    ById,
    /// By all their fields.
    ByRow,
}

impl Ties {
    /// For documents that arrive in no defined order, and have passed these stages.
    pub fn after<'s>(earlier: impl IntoIterator<Item = &'s Stage>) -> Ties {
        earlier.into_iter().fold(Ties::ById, |ties, stage| match stage {
            Stage::Group(_) | Stage::MergeGroups(_) | Stage::BucketAuto(_) => Ties::ById,
            Stage::Project(projection) | Stage::AddFields(projection)
                if !projection.keeps_path(&Path::parse("_id")) =>
            {
                Ties::ByRow
            }
            Stage::ReplaceRoot(_) | Stage::Router(RouterStage::UnionWith(_)) => Ties::ByRow,
            _ => ties,
        })
    }
}

/// Appends a key of all values. Arrays count first as sets, because those that a `$group` has collected have no defined order.
fn encode_row(row: DocRef<'_>, key: &mut Vec<u8>) {
    let (row, mut has_array) = (Value::Document(row), false);
    encode_unordered(&row, key, &mut has_array);
    if has_array {
        crate::key::encode(&row, key);
    }
}

fn encode_unordered(value: &Value<'_>, key: &mut Vec<u8>, has_array: &mut bool) {
    match value {
        Value::Document(fields) => fields.iter().for_each(|(name, value)| {
            key.extend(name.bytes().chain([0]));
            encode_unordered(&value, key, has_array);
        }),
        Value::Array(values) => {
            let mut keys = Vec::from_iter(values.iter().map(|value| {
                let mut key = Vec::new();
                encode_unordered(&value, &mut key, has_array);
                key
            }));
            keys.sort_unstable();
            key.extend(keys.concat());
            *has_array = true;
        }
        scalar => return crate::key::encode(scalar, key),
    }
    key.push(0);
}

pub(super) struct SortStep {
    spec: SortSpec,
    limit: Option<u64>,
    ties: Ties,
    sorter: Sorter,
    /// `None` until the input has ended.
    output: Option<Output>,
}

impl SortStep {
    pub(super) fn new(spec: SortSpec, limit: Option<u64>, ties: Ties) -> SortStep {
        SortStep { spec, limit, ties, sorter: Sorter::new(limit), output: None }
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
                if self.ties != Ties::Stable {
                    match row.as_doc().get("_id").filter(|_| self.ties == Ties::ById) {
                        Some(id) => crate::key::encode(&id, &mut key),
                        None => encode_row(row.as_doc(), &mut key),
                    }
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
