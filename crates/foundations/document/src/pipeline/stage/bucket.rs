//! `$bucket`: a `$group` by ranges of values, and a `$sort` by the lower boundaries.

use std::cmp::Ordering;
use std::sync::Arc;

use base::{Code, Error, Result};
use bson::Bson;

use super::Stage;
use super::group::{self, Group, GroupField};
use crate::batch::{Cell, Column, ColumnBuilder, Types, double_of, simd, tag};
use crate::codes;
use crate::collation::Collation;
use crate::context::Variables;
use crate::display::{show_bson, show_value};
use crate::expression::Expression;
use crate::order;
use crate::path::Path;
use crate::pipeline::accumulator::Accumulator;
use crate::sort::{SortDirection, SortSpec};
use crate::value::{DocRef, Value};

const BOUNDARY_NOT_CONSTANT: Code = Code(40_191);
const TOO_FEW_BOUNDARIES: Code = Code(40_192);
const BOUNDARY_TYPES_DIFFER: Code = Code(40_193);
const BOUNDARIES_NOT_SORTED: Code = Code(40_194);
const DEFAULT_NOT_CONSTANT: Code = Code(40_195);
const BUCKET_OUTPUT_NOT_OBJECT: Code = Code(40_196);
const BUCKET_UNKNOWN_OPTION: Code = Code(40_197);
const BUCKET_MISSING_OPTION: Code = Code(40_198);
const DEFAULT_WITHIN_BOUNDARIES: Code = Code(40_199);
const BOUNDARIES_NOT_ARRAY: Code = Code(40_200);
const BUCKET_NOT_OBJECT: Code = Code(40_201);
const BUCKET_INVALID_GROUP_BY: Code = Code(40_202);

/// The ranges into which a `$bucket` divides the values of its `groupBy`.
#[derive(Clone, Debug)]
pub struct Buckets {
    /// Ascending. Each boundary is in the range that it begins; the last one only ends a range.
    boundaries: Vec<Bson>,
    /// The key of all other values.
    default: Option<Bson>,
}

impl Buckets {
    /// The number of boundaries that are not above a value.
    fn passed(&self, value: Value<'_>, collation: &Collation) -> usize {
        self.boundaries.partition_point(|boundary| collation.compare(&Value::from(boundary), &value).is_le())
    }

    /// The key of the values that have passed so many boundaries.
    fn key_after(&self, passed: usize) -> Option<&Bson> {
        match passed.checked_sub(1) {
            Some(start) if passed < self.boundaries.len() => self.boundaries.get(start),
            _ => self.default.as_ref(),
        }
    }

    /// The key of each row. A row without one is deferred, and so are all if they are fewer than the ranges.
    pub(super) fn keys_of(&self, values: &Column<'_>, collation: &Collation) -> Column<'static> {
        if self.boundaries.len() > values.rows() {
            return Column::constant(Cell::Deferred, values.rows());
        }
        let mut keys = ColumnBuilder::default();
        for passed in 0..=self.boundaries.len() {
            keys.push(self.key_after(passed).map_or(Cell::Deferred, |key| Cell::Value(key.into())));
        }
        keys.push(Cell::Deferred);
        // Numbers and dates compare with such boundaries as their nearest doubles do.
        let exact = |boundary: &Bson| match Cell::Value(boundary.into()).to_word()? {
            (tag::DOUBLE, word) => {
                Some(double_of(word)).filter(|bound| bound.abs() < 9e15 || *bound == f64::INFINITY)
            }
            (tag::INT32 | tag::INT64 | tag::DATE, word) => {
                Some(word as f64).filter(|bound| bound.abs() < 9e15)
            }
            _ => None,
        };
        let bounds: Vec<f64> = self.boundaries.iter().map(exact).collect::<Option<_>>().unwrap_or_default();
        let (types, numbers) = match self.boundaries.first() {
            _ if bounds.is_empty() => (Types::of(&[]), vec![0.0; values.rows()]),
            Some(Bson::DateTime(_)) => {
                (Types::of(&[tag::DATE]), simd::map(values.words(), |millis| millis as f64))
            }
            _ => (Types::NUMBERS, simd::map(&values.doubles(), double_of)),
        };
        let passed = |(row, number): (usize, f64)| match types.has(values.tag(row)) {
            true => bounds.partition_point(|bound| *bound <= number),
            false => values
                .get(row)
                .known()
                .flatten()
                .map_or(self.boundaries.len() + 1, |value| self.passed(value, collation)),
        };
        keys.finish()
            .gather(&numbers.into_iter().enumerate().map(|row| passed(row) as i64).collect::<Vec<_>>())
    }

    /// The key of the group that a value belongs to: the lower boundary of its range, or the default.
    ///
    /// Errors: 40066 when the value is in no range and there is no default.
    pub(super) fn key_of(&self, value: Value<'_>, collation: &Collation) -> Result<&Bson> {
        let key = self.key_after(self.passed(value, collation));
        key.ok_or_else(|| {
            let message =
                "$switch could not find a matching branch for an input, and no default was specified.";
            Error::new(codes::NO_MATCHING_BRANCH, message)
        })
    }
}

pub(super) fn parse(argument: &Value<'_>, vars: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let document = argument.as_document().ok_or_else(|| {
        let kind = argument.kind().name();
        Error::new(
            BUCKET_NOT_OBJECT,
            format!("Argument to $bucket stage must be an object, but found type: {kind}."),
        )
    })?;
    let (mut id, mut boundaries, mut default, mut output) = (None, None, None, None);
    for (name, value) in document.iter() {
        match name {
            "groupBy" => id = Some(parse_group_by("$bucket", BUCKET_INVALID_GROUP_BY, &value, vars)?),
            "boundaries" => boundaries = Some(parse_boundaries(&value, vars)?),
            "default" => default = Some(parse_default(&value, vars)?),
            "output" => output = Some(output_document("$bucket", BUCKET_OUTPUT_NOT_OBJECT, &value)?),
            _ => {
                return Err(Error::new(
                    BUCKET_UNKNOWN_OPTION,
                    format!("Unrecognized option to $bucket: {name}."),
                ));
            }
        }
    }
    let (Some(id), Some(boundaries)) = (id, boundaries) else {
        let message = "$bucket requires 'groupBy' and 'boundaries' to be specified.";
        return Err(Error::new(BUCKET_MISSING_OPTION, message));
    };
    if let Some(default) = &default {
        check_default(default, &boundaries, &vars.collation)?;
    }
    let fields = output.map_or_else(|| Ok(vec![count_field()]), |output| parse_output(output, vars))?;
    let buckets = Some(Arc::new(Buckets { boundaries, default }));
    out.push(Stage::Group(Group { id, buckets, fields, packs_states: false }));
    let keys = vec![(Path::parse("_id"), SortDirection::Ascending)];
    out.push(Stage::sort(SortSpec { keys }));
    Ok(())
}

/// Parses the `groupBy` of `$bucket` and `$bucketAuto`: a path or an operator.
pub(super) fn parse_group_by(
    stage: &str,
    code: Code,
    value: &Value<'_>,
    vars: &Variables,
) -> Result<Expression> {
    let is_expression = match value {
        Value::String(text) => text.starts_with('$'),
        Value::Document(document) => document.iter().next().is_some_and(|(name, _)| name.starts_with('$')),
        _ => false,
    };
    if !is_expression {
        let message = format!(
            "The {stage} 'groupBy' field must be defined as a $-prefixed path or an expression, but found: {}.",
            show_value(value)
        );
        return Err(Error::new(code, message));
    }
    Expression::parse(value, vars)
}

/// Checks that the `output` of `$bucket` or `$bucketAuto` is a document.
pub(super) fn output_document<'a>(stage: &str, code: Code, value: &Value<'a>) -> Result<DocRef<'a>> {
    value.as_document().ok_or_else(|| {
        let kind = value.kind().name();
        let message = format!("The {stage} 'output' field must be an object, but found type: {kind}.");
        Error::new(code, message)
    })
}

/// Parses the `output` of `$bucket` or `$bucketAuto`: the same fields as those of `$group`.
pub(super) fn parse_output(output: DocRef<'_>, vars: &Variables) -> Result<Vec<GroupField>> {
    output
        .iter()
        .map(|(name, value)| match name {
            "_id" => Err(Error::new(codes::GROUP_DUPLICATE_ID, "a group's _id may only be specified once")),
            _ => group::parse_field(name, &value, vars),
        })
        .collect()
}

/// The output if none is specified: the number of rows.
pub(super) fn count_field() -> GroupField {
    let argument = Expression::constant(Bson::Int32(1));
    GroupField { name: "count".to_owned(), accumulator: Accumulator::Sum, argument }
}

fn parse_boundaries(value: &Value<'_>, vars: &Variables) -> Result<Vec<Bson>> {
    let refuse = |code, message| Err(Error::new(code, message));
    let Some(array) = value.as_array() else {
        let kind = value.kind().name();
        let message =
            format!("The $bucket 'boundaries' field must be an array of values, but found type: {kind}.");
        return refuse(BOUNDARIES_NOT_ARRAY, message);
    };
    let mut boundaries = Vec::new();
    for value in array.iter() {
        let Some(boundary) = Expression::parse(&value, vars)?.required_constant(vars)?.cloned() else {
            let message = format!(
                "The $bucket 'boundaries' field must be an array of constant values, but found value: {}.",
                show_value(&value)
            );
            return refuse(BOUNDARY_NOT_CONSTANT, message);
        };
        boundaries.push(boundary);
    }
    if boundaries.len() < 2 {
        let message = format!(
            "The $bucket 'boundaries' field must have at least 2 values, but found {} value(s).",
            boundaries.len()
        );
        return refuse(TOO_FEW_BOUNDARIES, message);
    }
    for (index, pair) in boundaries.windows(2).enumerate() {
        let [lower, upper] = pair else { continue };
        let (low, high) = (Value::from(lower), Value::from(upper));
        if order::type_rank(&low) != order::type_rank(&high) {
            let message = format!(
                "All values in the the 'boundaries' option to $bucket must have the same type. Found conflicting \
                 types {} and {}.",
                low.kind().name(),
                high.kind().name()
            );
            return refuse(BOUNDARY_TYPES_DIFFER, message);
        }
        if vars.collation.compare(&low, &high) != Ordering::Less {
            let message = format!(
                "The 'boundaries' option to $bucket must be sorted, but elements {index} and {} are not in sorted \
                 order ({} is not less than {}).",
                index + 1,
                show_bson(lower),
                show_bson(upper)
            );
            return refuse(BOUNDARIES_NOT_SORTED, message);
        }
    }
    Ok(boundaries)
}

fn parse_default(value: &Value<'_>, vars: &Variables) -> Result<Bson> {
    let expression = Expression::parse(value, vars)?;
    expression.required_constant(vars)?.cloned().ok_or_else(|| {
        let shown = show_value(value);
        let message =
            format!("The $bucket 'default' field must be a constant expression, but found: {shown}.");
        Error::new(DEFAULT_NOT_CONSTANT, message)
    })
}

/// The default must not be inside the ranges.
fn check_default(default: &Bson, boundaries: &[Bson], collation: &Collation) -> Result<()> {
    let default = Value::from(default);
    let (Some(lowest), Some(highest)) = (boundaries.first(), boundaries.last()) else { return Ok(()) };
    let (lowest, highest) = (Value::from(lowest), Value::from(highest));
    let is_inside = order::type_rank(&default) == order::type_rank(&lowest)
        && collation.compare(&default, &lowest) != Ordering::Less
        && collation.compare(&default, &highest) == Ordering::Less;
    if is_inside {
        let message = "The $bucket 'default' field must be less than the lowest boundary or greater than or equal to \
                       the highest boundary.";
        return Err(Error::new(DEFAULT_WITHIN_BOUNDARIES, message));
    }
    Ok(())
}
