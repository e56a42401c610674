//! The internal stage after each input of a fusion: numbers its rows, and makes fields of their scores.
//!
//! Rows whose sort keys are equal have the same rank, and the next rank counts all of them.

use base::Result;
use bson::{Bson, doc};

use super::{RowStep, Stage};
use crate::batch::Row;
use crate::context::EvalContext;
use crate::metadata::MetadataField;
use crate::pipeline::router_stage::{RouterStage, Source};
use crate::sort::SortSpec;

/// Numbers the rows of an input of a fusion.
#[derive(Clone, Debug)]
pub struct Rank {
    /// The position of the input.
    input: i32,
    /// The order of the rows. `None` if no two rows have the same rank.
    order: Option<SortSpec>,
}

/// The fields of a row with a rank.
pub(in crate::pipeline) mod ranked {
    pub(in crate::pipeline) const ID: &str = "_id";
    pub(in crate::pipeline) const ROW: &str = "d";
    /// The hit in this input, with the fields below. After the group, an array of those in all inputs.
    pub(in crate::pipeline) const HITS: &str = "n";
    pub(in crate::pipeline) const INPUT: &str = "i";
    pub(in crate::pipeline) const RANK: &str = "r";
    pub(in crate::pipeline) const SCORE: &str = "s";
    pub(in crate::pipeline) const DETAILS: &str = "t";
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
        let mut hit = doc! { ranked::INPUT: self.stage.input, ranked::RANK: rank };
        for (name, field) in
            [(ranked::SCORE, MetadataField::Score), (ranked::DETAILS, MetadataField::ScoreDetails)]
        {
            if let Some(value) = row.metadata().and_then(|metadata| metadata.get(field)) {
                hit.insert(name, value);
            }
        }
        let row = row.decode(cx)?;
        let id = row.get("_id").cloned().unwrap_or(Bson::Null);
        Ok(Some(Row::Tree(doc! { ranked::ID: id, ranked::HITS: hit, ranked::ROW: row })))
    }
}
