//! The two internal stages of a `$rankFusion`: one numbers the rows of each input, and the other combines the numbers.
//!
//! Rows whose sort keys are equal have the same rank, and the next rank counts all of them. Between the two stages, a
//! `$group` collects the ranks of each document (`router_stage::rank_fusion`).

use std::sync::Arc;

use base::Result;
use bson::{Bson, Document, doc};

use super::best_first::BestFirst;
use super::{RowStep, Stage};
use crate::batch::Row;
use crate::context::EvalContext;
use crate::metadata::{Metadata, MetadataField};
use crate::pipeline::accumulator::partial::invalid_partial;
use crate::pipeline::router_stage::rank_fusion::RankFusion;
use crate::pipeline::router_stage::{RouterStage, Source};
use crate::sort::SortSpec;
use crate::value::Value;

/// Numbers the rows of an input of a `$rankFusion`.
#[derive(Clone, Debug)]
pub struct Rank {
    /// The position of the input.
    input: i32,
    /// The order of the rows. `None` if no two rows have the same rank.
    order: Option<SortSpec>,
}

/// The fields of a row with a rank: the document's `_id`, the input, the rank, the score and the document.
pub(in crate::pipeline) mod ranked {
    pub(in crate::pipeline) const ID: &str = "_id";
    pub(in crate::pipeline) const INPUT: &str = "i";
    pub(in crate::pipeline) const RANK: &str = "r";
    pub(in crate::pipeline) const SCORE: &str = "s";
    pub(in crate::pipeline) const ROW: &str = "d";
    /// The array of the ranks, after the group.
    pub(in crate::pipeline) const RANKS: &str = "n";
}

impl Rank {
    /// The stage after the stages of an input.
    pub(in crate::pipeline) fn of(input: i32, stages: &[Stage]) -> Rank {
        let ordered = stages.iter().rev().find_map(|stage| match stage {
            Stage::Sort { spec, .. } => Some(Some(spec.clone())),
            Stage::GeoNear(_) => Some(Some(SortSpec::by_distance())),
            Stage::VectorSearch(_) => Some(Some(SortSpec::by_vector_score())),
            Stage::Router(RouterStage::Source(Source::Search(search))) => {
                Some((!search.argument.contains_key("sort")).then(SortSpec::by_search_score))
            }
            Stage::Sample(_) => Some(None),
            _ => None,
        });
        Rank { input, order: ordered.flatten() }
    }
}

pub(super) struct RankStep {
    stage: Rank,
    /// The number of rows so far.
    rows: i64,
    /// The sort key and the rank of the last row.
    last: Option<(Vec<u8>, i64)>,
}

impl RankStep {
    pub(super) fn new(stage: Rank) -> RankStep {
        RankStep { stage, rows: 0, last: None }
    }

    fn next_rank(&mut self, row: &Row, cx: &EvalContext) -> Result<i64> {
        self.rows += 1;
        let Some(order) = &self.stage.order else { return Ok(self.rows) };
        let key = order.key_with(row.as_doc(), row.metadata().map(AsRef::as_ref), cx.collation())?;
        Ok(match &self.last {
            Some((last, rank)) if *last == key => *rank,
            _ => {
                self.last = Some((key, self.rows));
                self.rows
            }
        })
    }
}

impl RowStep for RankStep {
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        let rank = self.next_rank(&row, cx)?;
        let score = row.metadata().and_then(|metadata| metadata.get(MetadataField::Score).cloned());
        let row = row.into_tree();
        let mut ranked = Document::new();
        ranked.insert(ranked::ID, row.get("_id").cloned().unwrap_or(Bson::Null));
        ranked.insert(ranked::INPUT, self.stage.input);
        ranked.insert(ranked::RANK, rank);
        if let Some(score) = score {
            ranked.insert(ranked::SCORE, score);
        }
        ranked.insert(ranked::ROW, row);
        Ok(Some(Row::Tree(ranked)))
    }
}

/// Computes the score of each document from its ranks, and returns the documents in the order of their scores.
pub(super) struct FuseStep {
    fusion: RankFusion,
    best: BestFirst,
}

impl FuseStep {
    pub(super) fn new(fusion: RankFusion) -> FuseStep {
        FuseStep { fusion, best: BestFirst::new(None) }
    }
}

impl RowStep for FuseStep {
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        let row = row.into_tree();
        let Some(Bson::Array(ranks)) = row.get(ranked::RANKS) else { return Err(invalid_partial()) };
        let (score, id) = (self.fusion.score(ranks), row.get(ranked::ID).cloned().unwrap_or(Bson::Null));
        self.best.add(score, &Value::from(&id), Row::Tree(row), cx)?;
        Ok(None)
    }

    fn end_input(&mut self, _: &EvalContext) -> Result<()> {
        self.best.finish()
    }

    fn next_held(&mut self, _: &EvalContext) -> Result<Option<Row>> {
        let Some((score, row)) = self.best.next_row()? else { return Ok(None) };
        let mut row = row.into_tree();
        let (Some(Bson::Document(document)), Some(Bson::Array(ranks))) =
            (row.remove(ranked::ROW), row.remove(ranked::RANKS))
        else {
            return Err(invalid_partial());
        };
        let mut metadata = Metadata::default().with(MetadataField::Score, score);
        if self.fusion.has_details {
            let details = doc! {
                "value": score,
                "description": "value output by reciprocal rank fusion algorithm, computed as sum of (weight * (1 / (60 + rank))) across input pipelines from which this document is output, from:",
                "details": self.fusion.details(&ranks),
            };
            metadata = metadata.with(MetadataField::ScoreDetails, details);
        }
        Ok(Some(Row::Tree(document).with_metadata(Some(&Arc::new(metadata)))))
    }
}
