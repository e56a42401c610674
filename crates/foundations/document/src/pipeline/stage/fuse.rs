//! The last internal stage of a fusion: computes the score of each document, and returns the best first.
//!
//! Each of its rows has a document, and a hit for each input that has returned it (`rank`).

use std::sync::Arc;

use base::Result;
use bson::{Bson, Document, doc};

use super::RowStep;
use super::best_first::BestFirst;
use super::queue::RowQueue;
use super::rank::ranked;
use super::score::{Normalization, ScoreRange, to_score};
use crate::batch::{Batch, Flow, Row};
use crate::context::EvalContext;
use crate::expression::Operand;
use crate::metadata::{Metadata, MetadataField};
use crate::number::Numeric;
use crate::pipeline::accumulator::partial::invalid_partial;
use crate::pipeline::router_stage::fusion::{Fusion, FusionInput, Method};
use crate::value::{DocRef, Value};

/// How much a rank matters: with a greater constant, the first ranks matter less.
const RANK_CONSTANT: f64 = 60.0;

/// What one input says about a document.
#[derive(Clone, Copy)]
struct InputHit<'a> {
    rank: i64,
    score: Option<f64>,
    details: Option<&'a Document>,
}

pub(super) struct FuseStep {
    fusion: Fusion,
    /// For each input.
    ranges: Vec<ScoreRange>,
    /// The rows that wait for these ranges.
    waiting: RowQueue,
    best: BestFirst,
}

impl FuseStep {
    pub(super) fn new(fusion: Fusion) -> FuseStep {
        let ranges = vec![ScoreRange::EMPTY; fusion.inputs.len()];
        FuseStep { fusion, ranges, waiting: RowQueue::default(), best: BestFirst::new(None) }
    }

    /// The hit of each input.
    fn hits<'a>(&self, row: &'a Document, cx: &EvalContext) -> Result<Vec<Option<InputHit<'a>>>> {
        cx.step(self.fusion.inputs.len())?;
        let mut hits = vec![None; self.fusion.inputs.len()];
        let listed = row.get_array(ranked::HITS).map_err(|_| invalid_partial())?;
        for hit in listed.iter().filter_map(Bson::as_document) {
            let input = hit.get_i32(ranked::INPUT).ok().and_then(|input| usize::try_from(input).ok());
            let slot = input.and_then(|input| hits.get_mut(input)).ok_or_else(invalid_partial)?;
            slot.get_or_insert(InputHit {
                rank: hit.get_i64(ranked::RANK).map_err(|_| invalid_partial())?,
                score: hit.get(ranked::SCORE).and_then(Bson::as_f64),
                details: hit.get(ranked::DETAILS).and_then(Bson::as_document),
            });
        }
        Ok(hits)
    }

    /// What each input contributes to the score.
    fn contributions(&self, hits: &[Option<InputHit<'_>>]) -> Vec<f64> {
        let inputs = self.fusion.inputs.iter().zip(&self.ranges).zip(hits);
        let values = inputs.map(|((input, range), hit)| match (hit, &self.fusion.method) {
            (Some(hit), Method::Ranks) => input.weight * (1.0 / (RANK_CONSTANT + hit.rank as f64)),
            // As in MongoDB, a hit never counts less than none.
            (Some(InputHit { score: Some(score), .. }), _) => {
                (input.weight * self.fusion.normalization.apply(*score, *range)).max(0.0)
            }
            _ => 0.0,
        });
        values.collect()
    }

    fn add(&mut self, row: Document, cx: &EvalContext) -> Result<()> {
        let values = self.contributions(&self.hits(&row, cx)?);
        let sum: f64 = values.iter().sum();
        let score = match &self.fusion.method {
            Method::Ranks => sum,
            Method::Average => sum / values.len() as f64,
            Method::Expression { expression, .. } => {
                let document = row.get_document(ranked::ROW).map_err(|_| invalid_partial())?;
                let values = Vec::from_iter(
                    values.into_iter().map(|value| Some(Operand::Borrowed(Value::Double(value)))),
                );
                to_score(expression.evaluate_with(DocRef::Tree(document), &values, cx)?.as_ref())?
            }
        };
        let id = row.get(ranked::ID).cloned().unwrap_or(Bson::Null);
        self.best.add(score, &Value::from(&id), Row::Tree(row), cx)
    }

    /// What a score was computed from, in MongoDB's form.
    fn details(&self, score: f64, hits: &[Option<InputHit<'_>>]) -> Document {
        let inputs = self.fusion.inputs.iter().zip(hits);
        let combination = match &self.fusion.method {
            Method::Ranks => {
                return doc! {
                    "value": score,
                    "description": "value output by reciprocal rank fusion algorithm, computed as sum of (weight * (1 / (60 + rank))) across input pipelines from which this document is output, from:",
                    "details": Vec::from_iter(inputs.map(|(input, hit)| rank_detail(input, *hit))),
                };
            }
            Method::Average => doc! { "method": "average" },
            Method::Expression { text, .. } => doc! { "method": "custom expression", "expression": text },
        };
        let details = inputs
            .zip(self.contributions(hits))
            .map(|((input, hit), value)| score_detail(input, *hit, value));
        doc! {
            "value": score,
            "description": "the value calculated by combining the scores (either normalized or raw) across input pipelines from which this document is output from:",
            "normalization": self.fusion.normalization.name(),
            "combination": combination,
            "details": Vec::from_iter(details),
        }
    }
}

fn rank_detail(input: &FusionInput, hit: Option<InputHit<'_>>) -> Document {
    let Some(hit) = hit else { return doc! { "inputPipelineName": &input.name, "rank": "NA" } };
    let rank = Numeric::int_or_long(hit.rank).to_bson();
    let mut detail = doc! { "inputPipelineName": &input.name, "rank": rank, "weight": input.weight };
    if let Some(score) = hit.score {
        detail.insert("value", score);
    }
    detail.insert("details", Vec::<Bson>::new());
    detail
}

fn score_detail(input: &FusionInput, hit: Option<InputHit<'_>>, value: f64) -> Document {
    let shown = |score: f64| if score > 0.0 { Bson::Double(score) } else { Bson::Int32(0) };
    let mut detail = doc! {
        "inputPipelineName": &input.name,
        "inputPipelineRawScore": shown(hit.and_then(|hit| hit.score).unwrap_or(0.0)),
        "weight": input.weight,
        "value": shown(value),
    };
    if let Some(hit) = hit {
        detail.insert("details", hit.details.map_or(Bson::Array(Vec::new()), Bson::from));
    }
    detail
}

impl RowStep for FuseStep {
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        let row = row.decode(cx)?;
        if self.fusion.normalization != Normalization::MinMax {
            return self.add(row, cx).map(|()| None);
        }
        for (hit, range) in self.hits(&row, cx)?.into_iter().zip(&mut self.ranges) {
            if let Some(InputHit { score: Some(score), .. }) = hit {
                range.add(score);
            }
        }
        self.waiting.push(self.fusion.name(), Row::Tree(row), cx)?;
        Ok(None)
    }

    fn end_input(&mut self, cx: &EvalContext) -> Result<Flow> {
        let held = cx.memory.used();
        cx.set_metadata(None);
        for _ in 0..Batch::ROWS_MAX {
            let Some(row) = self.waiting.pop(cx)? else { return self.best.finish(cx) };
            self.add(row.decode(cx)?, cx)?;
            cx.memory.set(held)?;
        }
        Ok(Flow::More)
    }

    fn next_held(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        let Some((score, row)) = self.best.next_row()? else { return Ok(None) };
        let mut row = row.decode(cx)?;
        let Some(Bson::Document(document)) = row.remove(ranked::ROW) else { return Err(invalid_partial()) };
        let mut metadata = Metadata::default().with(MetadataField::Score, score);
        if self.fusion.has_details {
            metadata = metadata.with(MetadataField::ScoreDetails, self.details(score, &self.hits(&row, cx)?));
        }
        Ok(Some(Row::Tree(document).with_metadata(Some(&Arc::new(metadata)))))
    }
}
