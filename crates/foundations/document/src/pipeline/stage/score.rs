//! `$score`: computes the `score` of each row, which a `$scoreFusion` or `{$meta: "score"}` reads.
//!
//! The router runs it, because the shards send no such metadata.

use std::sync::Arc;

use base::{Error, Result};
use bson::{Bson, doc};

use super::options::Options;
use super::queue::RowQueue;
use super::{RowStep, Stage};
use crate::batch::Row;
use crate::context::{EvalContext, Variables};
use crate::display::show_value;
use crate::expression::Expression;
use crate::metadata::{Metadata, MetadataField};
use crate::number::Numeric;
use crate::value::Value;

const NAME: &str = "$score";

/// A parsed `$score`.
#[derive(Clone, Debug)]
pub struct Score {
    pub(in crate::pipeline) expression: Expression,
    normalization: Normalization,
    weight: f64,
    /// The text of the expression, if `scoreDetails` are wanted.
    described: Option<String>,
}

/// How scores are brought between 0 and 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::pipeline) enum Normalization {
    None,
    Sigmoid,
    /// Linearly, from the lowest score of all rows to the highest.
    MinMax,
}

impl Normalization {
    /// Reads the option `normalization`.
    pub(in crate::pipeline) fn parse(options: &Options<'_>) -> Result<Option<Normalization>> {
        let all = [Normalization::None, Normalization::Sigmoid, Normalization::MinMax];
        options.choice("normalization", &all.map(|choice| (choice.name(), choice)))
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Normalization::None => "none",
            Normalization::Sigmoid => "sigmoid",
            Normalization::MinMax => "minMaxScaler",
        }
    }

    pub(super) fn apply(self, score: f64, ScoreRange { min, max }: ScoreRange) -> f64 {
        match self {
            Normalization::None => score,
            Normalization::Sigmoid => 1.0 / (1.0 + (-score).exp()),
            Normalization::MinMax if min < max => (score - min) / (max - min),
            Normalization::MinMax => 0.0,
        }
    }
}

/// The lowest and the highest score so far.
#[derive(Clone, Copy)]
pub(super) struct ScoreRange {
    min: f64,
    max: f64,
}

impl ScoreRange {
    pub(super) const EMPTY: ScoreRange = ScoreRange { min: f64::INFINITY, max: f64::NEG_INFINITY };

    pub(super) fn add(&mut self, score: f64) {
        (self.min, self.max) = (self.min.min(score), self.max.max(score));
    }
}

pub(super) fn parse(argument: &Value<'_>, vars: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let options = Options::of_stage(NAME, argument, &["score", "normalization", "weight", "scoreDetails"])?;
    let given = options.require("score", options.any("score"))?;
    let weight = options.number("weight")?.unwrap_or(1.0);
    if !(0.0..=1.0).contains(&weight) {
        return Err(Error::bad_value(format!("'$score.weight' must be between 0 and 1, but is {weight}")));
    }
    out.push(Stage::Score(Score {
        expression: Expression::parse(&given, vars)?,
        normalization: Normalization::parse(&options)?.unwrap_or(Normalization::None),
        weight,
        described: options.flag("scoreDetails")?.then(|| describe(&given)),
    }));
    Ok(())
}

/// An expression as MongoDB shows it in `scoreDetails`.
pub(in crate::pipeline) fn describe(expression: &Value<'_>) -> String {
    format!("{{ string: {} }}", show_value(expression).replace('"', "'"))
}

/// The result of an expression as a score. Fails with `TypeMismatch` (14) unless it is a number.
pub(super) fn to_score(value: Option<&Bson>) -> Result<f64> {
    let value = value.map(Value::from);
    value.as_ref().and_then(Numeric::of).map(Numeric::to_f64).ok_or_else(|| {
        let found = value.map_or("missing", |value| value.kind().name());
        Error::type_mismatch(format!("Meta field 'score' requires numeric type, found {found}"))
    })
}

pub(super) struct ScoreStep {
    stage: Score,
    range: ScoreRange,
    /// The rows that wait for the range of all scores, each with its raw score.
    waiting: RowQueue,
}

impl ScoreStep {
    pub(super) fn new(stage: Score) -> ScoreStep {
        ScoreStep { stage, range: ScoreRange::EMPTY, waiting: RowQueue::default() }
    }

    fn scored(&self, row: Row, raw: f64) -> Row {
        let Score { normalization, weight, described, .. } = &self.stage;
        let score = weight * normalization.apply(raw, self.range);
        let row = annotated(row, MetadataField::Score, score.into());
        let Some(expression) = described else { return row };
        let details = doc! {
            "value": score,
            "description": "the score calculated from multiplying a weight in the range [0,1] with either a normalized or nonnormalized value:",
            "rawScore": raw,
            "normalization": normalization.name(),
            "weight": weight,
            "expression": expression,
            "details": [],
        };
        annotated(row, MetadataField::ScoreDetails, details.into())
    }
}

fn annotated(row: Row, field: MetadataField, value: Bson) -> Row {
    let metadata = row.metadata().map(|known| Metadata::clone(known)).unwrap_or_default();
    row.with_metadata(Some(&Arc::new(metadata.with(field, value))))
}

impl RowStep for ScoreStep {
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        let raw = to_score(self.stage.expression.evaluate(row.as_doc(), cx)?.as_ref())?;
        if self.stage.normalization != Normalization::MinMax {
            return Ok(Some(self.scored(row, raw)));
        }
        self.range.add(raw);
        self.waiting.push(NAME, annotated(row, MetadataField::Score, raw.into()), cx)?;
        Ok(None)
    }

    fn next_held(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        let Some(row) = self.waiting.pop(cx)? else { return Ok(None) };
        let raw = to_score(row.metadata().and_then(|metadata| metadata.get(MetadataField::Score)))?;
        Ok(Some(self.scored(row, raw)))
    }
}
