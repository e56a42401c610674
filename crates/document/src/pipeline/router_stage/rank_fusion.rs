//! `$rankFusion`: combines the results of several pipelines on one collection by their ranks.
//!
//! The score of a document is the sum of `weight / (60 + rank)` over the pipelines that return it (reciprocal rank fusion,
//! Cormack and others, 2009). The router runs the pipelines, each followed by a [`Rank`], and passes all their rows through
//! [`RankFusion::combining_stages`].

use base::{Code, Error, Result};
use bson::{Bson, doc};

use super::{RouterStage, SubPipeline};
use crate::context::Variables;
use crate::number::arithmetic::Numeric;
use crate::path::check_field_name;
use crate::pipeline::Pipeline;
use crate::pipeline::stage::options::Options;
use crate::pipeline::stage::rank::{Rank, ranked};
use crate::pipeline::stage::{self, Stage};
use crate::value::{ArrayRef, DocRef, Value};

const NAME: &str = "$rankFusion";

/// How much a rank matters: with a greater constant, the first ranks matter less.
const RANK_CONSTANT: f64 = 60.0;

/// A parsed `$rankFusion`.
#[derive(Clone, Debug, PartialEq)]
pub struct RankFusion {
    /// The pipelines whose results are combined.
    pub inputs: Vec<FusionInput>,
    /// Whether `{$meta: "scoreDetails"}` is available.
    pub(crate) has_details: bool,
}

/// An input of a `$rankFusion`.
#[derive(Clone, Debug, PartialEq)]
pub struct FusionInput {
    name: String,
    /// The pipeline.
    pub pipeline: SubPipeline,
    weight: f64,
}

pub(crate) fn parse(argument: &Value<'_>, variables: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let options = Options::of_stage(NAME, argument, &["input", "combination", "scoreDetails"])?;
    let input = options.require("input", options.document("input")?)?;
    let input = Options::new("$rankFusion.input", input, &["pipelines"])?;
    let pipelines = input.require("pipelines", input.document("pipelines")?)?;
    let has_details = match options.value("scoreDetails") {
        None => false,
        Some(Value::Boolean(flag)) => flag,
        Some(other) => return Err(options.wrong_type("scoreDetails", &other, "bool")),
    };
    let mut inputs = Vec::new();
    for (name, stages) in pipelines.iter() {
        inputs.push(FusionInput {
            name: name.to_owned(),
            pipeline: input_of(name, &stages, variables)?,
            weight: 1.0,
        });
    }
    if inputs.is_empty() {
        return Err(Error::bad_value("$rankFusion input must have at least one pipeline"));
    }
    if let Some(combination) = options.document("combination")? {
        let combination = Options::new("$rankFusion.combination", combination, &["weights"])?;
        let weights = combination.require("weights", combination.document("weights")?)?;
        set_weights(weights, &mut inputs)?;
    }
    out.push(Stage::Router(RouterStage::RankFusion(RankFusion { inputs, has_details })));
    Ok(())
}

fn input_of(name: &str, value: &Value<'_>, variables: &Variables) -> Result<SubPipeline> {
    check_field_name(name)?;
    if name.contains('.') {
        return Err(Error::new(Code(16_412), "FieldPath field names may not contain '.'."));
    }
    let Value::Array(stages) = value else {
        let message =
            format!("$rankFusion pipeline '{name}' must be an array, found {}", value.kind().name());
        return Err(Error::type_mismatch(message));
    };
    if stages.is_empty() {
        return Err(Error::new(Code(9_834_300), "$rankFusion input pipeline cannot be empty"));
    }
    check_selects(*stages)?;
    let pipeline = SubPipeline::parse(value, None, variables, |_| None)?;
    if !is_ranked(&pipeline) {
        let message = format!(
            "$rankFusion pipeline '{name}' has no order: it must begin with $search, $vectorSearch or $geoNear, or have a $sort"
        );
        return Err(Error::new(Code(9_191_100), message));
    }
    Ok(pipeline)
}

/// Fails for stages that change documents: the same document must look the same in all pipelines.
fn check_selects(stages: ArrayRef<'_>) -> Result<()> {
    for (position, stage) in stages.iter().enumerate() {
        let Some((name, argument)) = stage.as_document().and_then(|stage| stage.iter().next()) else {
            continue;
        };
        let selects = match name {
            "$rankFusion" | "$scoreFusion" if position == 0 => {
                let message = format!("$rankFusion cannot have {name} in an input pipeline");
                return Err(Error::new(Code(10_473_002), message));
            }
            "$rankFusion" | "$scoreFusion" => return Err(super::position::not_first(name)),
            "$limit" | "$match" | "$sample" | "$search" | "$skip" | "$sort" | "$vectorSearch" => true,
            "$geoNear" => argument.as_document().is_none_or(|options| {
                options.get("distanceField").is_none() && options.get("includeLocs").is_none()
            }),
            _ => !stage::is_known(name),
        };
        if !selects {
            let message =
                format!("$rankFusion input pipelines can only select documents, and {name} changes them");
            return Err(Error::new(Code(9_191_103), message));
        }
    }
    Ok(())
}

fn is_ranked(pipeline: &SubPipeline) -> bool {
    let mut names = pipeline.stages.iter().filter_map(|stage| stage.as_document()?.keys().next());
    let first = names.next().map_or("", String::as_str);
    matches!(first, "$search" | "$vectorSearch" | "$geoNear" | "$sort") || names.any(|name| name == "$sort")
}

fn set_weights(weights: DocRef<'_>, inputs: &mut [FusionInput]) -> Result<()> {
    if weights.iter().count() > inputs.len() {
        let message = "$rankFusion has more weights than input pipelines";
        return Err(Error::new(Code(9_460_301), message));
    }
    for (name, value) in weights.iter() {
        let input = inputs.iter_mut().find(|input| input.name == name).ok_or_else(|| {
            Error::new(
                Code(9_967_500),
                format!("$rankFusion has a weight for '{name}', but no such pipeline"),
            )
        })?;
        let weight = Numeric::of(&value).map(Numeric::to_f64).ok_or_else(|| {
            let kind = value.kind().name();
            Error::new(Code(13_118), format!("the weight of '{name}' must be a number, found {kind}"))
        })?;
        if weight.is_nan() || weight < 0.0 {
            let message = format!("the weight of '{name}' must not be negative");
            return Err(Error::new(Code(9_460_300), message));
        }
        input.weight = weight;
    }
    Ok(())
}

impl RankFusion {
    /// Adds the stage that numbers the rows of an input.
    pub fn rank(input: usize, pipeline: &mut Pipeline) {
        let input = i32::try_from(input).unwrap_or(i32::MAX);
        pipeline.stages.push(Stage::Rank(Rank::of(input, &pipeline.stages)));
    }

    /// The stages that combine the numbered rows of all inputs: a group of the ranks of each document, and the scores.
    pub fn combining_stages(&self) -> Result<Vec<Stage>> {
        let of = |name: &str| format!("${name}");
        let rank = doc! {
            ranked::INPUT: of(ranked::INPUT),
            ranked::RANK: of(ranked::RANK),
            ranked::SCORE: of(ranked::SCORE),
        };
        let group = doc! { "$group": {
            "_id": of(ranked::ID),
            ranked::ROW: { "$first": of(ranked::ROW) },
            ranked::RANKS: { "$push": rank },
        } };
        let mut stages = Pipeline::parse(&[group.into()], &Variables::default())?.stages;
        stages.push(Stage::FuseRanks(self.clone()));
        Ok(stages)
    }

    /// The score of a document with these ranks.
    pub(crate) fn score(&self, ranks: &[Bson]) -> f64 {
        let ranked = self.inputs.iter().zip(0..).filter_map(|(input, position)| {
            let (rank, _) = rank_in(ranks, position)?;
            Some(input.weight * (1.0 / (RANK_CONSTANT + rank as f64)))
        });
        ranked.fold(0.0, |sum, score| sum + score)
    }

    /// What the score was computed from, for each input.
    pub(crate) fn details(&self, ranks: &[Bson]) -> Vec<Bson> {
        let detail = |(input, position): (&FusionInput, i32)| {
            let mut detail = doc! { "inputPipelineName": &input.name };
            match rank_in(ranks, position) {
                None => drop(detail.insert("rank", "NA")),
                Some((rank, score)) => {
                    detail.insert("rank", Numeric::int_or_long(rank).to_bson());
                    detail.insert("weight", input.weight);
                    if let Some(score) = score {
                        detail.insert("value", score.clone());
                    }
                    detail.insert("details", Vec::<Bson>::new());
                }
            }
            Bson::Document(detail)
        };
        self.inputs.iter().zip(0..).map(detail).collect()
    }
}

/// The rank of a document in an input, and its score there.
fn rank_in(ranks: &[Bson], input: i32) -> Option<(i64, Option<&Bson>)> {
    let found = ranks
        .iter()
        .filter_map(Bson::as_document)
        .find(|rank| rank.get_i32(ranked::INPUT).ok() == Some(input))?;
    Some((found.get_i64(ranked::RANK).ok()?, found.get(ranked::SCORE)))
}
