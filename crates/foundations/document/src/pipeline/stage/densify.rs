//! `$densify`: adds rows where a sequence of numbers or dates has gaps.
//!
//! The parser puts a `$sort` before it. Each partition has a grid of values, one step apart. When a row arrives, the
//! stage first returns new rows for the values of the grid that are below the row's. At the end it fills the partitions
//! up to the upper bound.
//!
//! Invariant: a row without the field, or with null, passes unchanged and begins no partition.

use std::cmp::Ordering;
use std::collections::HashMap;

use base::{Code, Error, Result};
use bson::{Bson, DateTime, Document};

use super::options::Options;
use super::{RowStep, Stage};
use crate::batch::{Row, set_path};
use crate::collation::Collation;
use crate::context::{EvalContext, Variables};
use crate::expression::{Operand, TimeUnit, field};
use crate::number::Numeric;
use crate::path::{Path, parse_field_path};
use crate::sort::{SortDirection, SortSpec};
use crate::value::{DocRef, Value};

const FIELD_WRONG_TYPE: Code = Code(5_733_201);
const FIELD_INSIDE_ARRAY: Code = Code(5_733_307);
const FIELD_INSIDE_SCALAR: Code = Code(5_733_308);
const STEP_NOT_POSITIVE: Code = Code(5_733_401);
const BOUNDS_NOT_ASCENDING: Code = Code(5_733_402);
const BOUNDS_WRONG_LENGTH: Code = Code(5_733_403);
const BOUNDS_WRONG_TYPE: Code = Code(5_733_404);
const UPPER_BOUND_NOT_DATE: Code = Code(5_733_405);
const UPPER_BOUND_NOT_NUMBER: Code = Code(5_733_406);
const MISSING_PARTITION_FIELDS: Code = Code(5_733_408);
const NUMERIC_BOUNDS_WITH_UNIT: Code = Code(5_733_409);
const DATE_BOUNDS_WITHOUT_UNIT: Code = Code(5_733_410);
const NUMBER_TYPES_DIFFER: Code = Code(5_876_900);
const TOO_MANY_GENERATED: Code = Code(5_897_900);
const LOWER_BOUND_WRONG_TYPE: Code = Code(5_946_800);
const UNKNOWN_BOUNDS: Code = Code(5_946_802);
const VALUE_UNIT_MISMATCH: Code = Code(6_053_600);
const DATE_STEP_NOT_INTEGER: Code = Code(6_586_400);

/// Most rows that one stage adds.
const ADDED_ROWS_MAX: u64 = 500_000;

/// A parsed `$densify`.
#[derive(Clone, Debug)]
pub struct Densify {
    /// The field with the numbers or dates.
    field: Path,
    /// Rows with equal values of these fields form a partition.
    partition_by: Vec<Path>,
    step: Span,
    bounds: Bounds,
}

/// The distance between two values of the grid.
#[derive(Clone, Copy, Debug)]
enum Span {
    Number(Numeric),
    Time { unit: TimeUnit, amount: i64 },
}

/// The values that are filled.
#[derive(Clone, Copy, Debug)]
enum Bounds {
    /// From the lowest to the highest value of all partitions.
    Full,
    /// From the lowest to the highest value of each partition.
    Partition,
    /// From the first value up to the second, which is excluded.
    Explicit(Point, Point),
}

/// A value of the field.
#[derive(Clone, Copy, Debug)]
enum Point {
    Number(Numeric),
    Date(i64),
}

pub(super) fn parse(argument: &Value<'_>, _: &Variables, out: &mut Vec<Stage>) -> Result<()> {
    let options = Options::of_stage("$densify", argument, &["field", "partitionByFields", "range"])?;
    let range = options.require("range", options.document("range")?)?;
    let range = Options::new("$densify.range", range, &["bounds", "step", "unit"])?;
    let field = parse_field_path(options.require("field", options.string("field")?)?)?;
    let mut partition_by = Vec::new();
    for name in options.array("partitionByFields")?.iter().flat_map(|names| names.iter()) {
        let name = name.as_str().ok_or_else(|| options.wrong_type("partitionByFields", &name, "string"))?;
        partition_by.push(parse_field_path(name)?);
    }
    let (step, bounds) = parse_range(&range)?;
    if matches!(bounds, Bounds::Partition) && partition_by.is_empty() {
        let message = "One cannot specify the bounds as 'partition' without specifying a non-empty array of \
                       partitionByFields. You may have meant to specify 'full' bounds.";
        return Err(Error::new(MISSING_PARTITION_FIELDS, message));
    }
    let mut keys = Vec::new();
    if !matches!(bounds, Bounds::Full) {
        keys.extend(partition_by.iter().map(|path| (path.clone(), SortDirection::Ascending)));
    }
    keys.push((field.clone(), SortDirection::Ascending));
    out.push(Stage::sort(SortSpec { keys }));
    out.push(Stage::Densify(Densify { field, partition_by, step, bounds }));
    Ok(())
}

fn parse_range(range: &Options<'_>) -> Result<(Span, Bounds)> {
    let refuse = |code, message: &str| Err(Error::new(code, message));
    let step = range.require("step", range.value("step"))?;
    let Some(step) = Numeric::of(&step).filter(|step| !step.is_zero() && !step.is_negative()) else {
        return refuse(
            STEP_NOT_POSITIVE,
            "The step parameter in a range statement must be a strictly positive numeric value",
        );
    };
    let unit = range.string("unit")?.map(parse_unit).transpose()?;
    let step = match unit {
        None => Span::Number(step),
        Some(unit) => {
            let Some(amount) = step.number().integer() else {
                return refuse(
                    DATE_STEP_NOT_INTEGER,
                    "The step parameter in a range statement must be a whole number when densifying a date range",
                );
            };
            Span::Time { unit, amount }
        }
    };
    let bounds = match range.require("bounds", range.value("bounds"))? {
        Value::String("full") => Bounds::Full,
        Value::String("partition") => Bounds::Partition,
        Value::String(_) => {
            return refuse(UNKNOWN_BOUNDS, "Bounds string must either be 'full' or 'partition'");
        }
        Value::Array(bounds) => {
            let mut elements = bounds.iter();
            let (Some(lower), Some(upper), None) = (elements.next(), elements.next(), elements.next()) else {
                return refuse(
                    BOUNDS_WRONG_LENGTH,
                    "A bounding array in a range statement must have exactly two elements",
                );
            };
            parse_bounds(&lower, &upper, step)?
        }
        _ => {
            return refuse(
                BOUNDS_WRONG_TYPE,
                "The bounds in a range statement must be the string 'full', 'partition', or an ascending array of two \
                 numbers or two dates",
            );
        }
    };
    Ok((step, bounds))
}

/// Parses a unit of time.
pub(super) fn parse_unit(name: &str) -> Result<TimeUnit> {
    TimeUnit::find(name).ok_or_else(|| Error::failed_to_parse(format!("unknown time unit value: {name}")))
}

fn parse_bounds(lower: &Value<'_>, upper: &Value<'_>, step: Span) -> Result<Bounds> {
    let refuse = |code, message: &str| Err(Error::new(code, message));
    let both = "A bounding array must contain either both dates or both numeric types";
    if crate::order::compare(lower, upper) == Ordering::Greater {
        return refuse(
            BOUNDS_NOT_ASCENDING,
            "A bounding array must be an ascending array of either two dates or two numbers",
        );
    }
    match (Numeric::of(lower), step) {
        (Some(_), Span::Time { .. }) => {
            refuse(NUMERIC_BOUNDS_WITH_UNIT, "Numeric bounds may not have unit parameter")
        }
        (Some(from), Span::Number(step)) => match Numeric::of(upper) {
            None => refuse(UPPER_BOUND_NOT_NUMBER, both),
            Some(_) if lower.kind() != upper.kind() || !has_type_of(from, step) => {
                refuse(NUMBER_TYPES_DIFFER, "Upper bound, lower bound, and step must all have the same type")
            }
            Some(to) => Ok(Bounds::Explicit(Point::Number(from), Point::Number(to))),
        },
        (None, step) => match (lower, upper, step) {
            (Value::DateTime(_), Value::DateTime(_), Span::Number(_)) => {
                refuse(DATE_BOUNDS_WITHOUT_UNIT, "A bounding array of dates must specify a unit")
            }
            (Value::DateTime(from), Value::DateTime(to), Span::Time { .. }) => {
                Ok(Bounds::Explicit(Point::Date(*from), Point::Date(*to)))
            }
            (Value::DateTime(_), _, _) => refuse(UPPER_BOUND_NOT_DATE, both),
            _ => refuse(LOWER_BOUND_WRONG_TYPE, "Explicit bounds must be numeric or dates"),
        },
    }
}

fn has_type_of(a: Numeric, b: Numeric) -> bool {
    std::mem::discriminant(&a) == std::mem::discriminant(&b)
}

impl Point {
    /// The value of a row's field. `None` if it is missing or null.
    fn of(value: Option<Value<'_>>, step: Span) -> Result<Option<Point>> {
        let refuse = |code, message: &str| Err(Error::new(code, message));
        let point = match value {
            None | Some(Value::Null | Value::Undefined) => return Ok(None),
            Some(Value::DateTime(millis)) => Point::Date(millis),
            Some(value) => match Numeric::of(&value) {
                Some(number) => Point::Number(number),
                None => return refuse(FIELD_WRONG_TYPE, "Densify field type must be numeric or a date"),
            },
        };
        match (point, step) {
            (Point::Number(_), Span::Time { .. }) => refuse(
                VALUE_UNIT_MISMATCH,
                "Encountered numeric densify value in collection when step has a date unit.",
            ),
            (Point::Date(_), Span::Number(_)) => refuse(
                VALUE_UNIT_MISMATCH,
                "Encountered date densify value in collection when step does not have a date unit.",
            ),
            _ => Ok(Some(point)),
        }
    }

    /// The point one step later. A number gets the wider type of the two.
    fn after(self, step: Span) -> Result<Point> {
        match (self, step) {
            (Point::Number(number), Span::Number(step)) => Ok(Point::Number(number.widening_add(step))),
            (Point::Date(date), Span::Time { unit, amount }) => unit
                .after(date, amount)
                .map(Point::Date)
                .ok_or_else(|| Error::new(Code::OVERFLOW, "date overflow in $densify")),
            (point, _) => Ok(point),
        }
    }

    /// The same number with the type that adding a step gives it.
    fn widened(self, step: Span) -> Point {
        match (self, step) {
            (Point::Number(number), Span::Number(step)) => {
                Point::Number(number.widening_add(Numeric::Int32(0).widening_multiply(step)))
            }
            (point, _) => point,
        }
    }

    fn compare(self, other: Point) -> Ordering {
        match (self, other) {
            (Point::Number(a), Point::Number(b)) => a.number().compare(b.number()),
            (Point::Date(a), Point::Date(b)) => a.cmp(&b),
            (Point::Number(_), Point::Date(_)) => Ordering::Less,
            (Point::Date(_), Point::Number(_)) => Ordering::Greater,
        }
    }

    fn to_bson(self) -> Bson {
        match self {
            Point::Number(number) => number.to_bson(),
            Point::Date(millis) => Bson::DateTime(DateTime::from_millis(millis)),
        }
    }
}

/// A partition that has had a row.
struct Partition {
    /// The fields that new rows get.
    fields: Document,
    /// The next value of the grid.
    next: Point,
}

/// A row that waits until its partition is filled up to `end`.
struct Gap {
    row: Row,
    point: Point,
    /// The position of its partition.
    position: usize,
    end: Point,
}

pub(super) struct DensifyStep {
    gap: Option<Gap>,
    stage: Densify,
    /// Maps the encoding of a partition's fields to its position. Never iterated, because its order is random.
    index: HashMap<Vec<u8>, usize>,
    partitions: Vec<Partition>,
    /// The lowest and the highest value of all rows.
    extremes: Option<(Point, Point)>,
    added: u64,
    /// The partition that is filled at the end.
    finishing: usize,
}

impl DensifyStep {
    pub(super) fn new(stage: Densify) -> DensifyStep {
        let mut partitions = Vec::new();
        if let (Bounds::Explicit(lower, _), true) = (stage.bounds, stage.partition_by.is_empty()) {
            // The range is filled even if there are no rows.
            partitions.push(Partition { fields: Document::new(), next: lower });
        }
        let (index, extremes) = (HashMap::new(), None);
        DensifyStep { stage, index, partitions, extremes, added: 0, finishing: 0, gap: None }
    }

    fn point_of(&self, row: DocRef<'_>) -> Result<Option<Point>> {
        let value = field::read(row, self.stage.field.parts());
        Point::of(value.as_ref().map(Operand::value), self.stage.step)
    }

    /// The position of the partition of a row with this value.
    fn partition_of(&mut self, row: DocRef<'_>, point: Point, collation: &Collation) -> Result<usize> {
        if self.stage.partition_by.is_empty() && !self.partitions.is_empty() {
            return Ok(0);
        }
        let mut fields = Document::new();
        for path in &self.stage.partition_by {
            if let Some(value) = field::read(row, path.parts()) {
                set_path(&mut fields, path.parts(), value.into_bson());
            }
        }
        let mut encoded = Vec::new();
        collation.encode(&Value::Document(DocRef::Tree(&fields)), &mut encoded);
        if let Some(position) = self.index.get(&encoded) {
            return Ok(*position);
        }
        check_writable(&fields, &self.stage.field)?;
        let first = match (self.stage.bounds, self.extremes) {
            (Bounds::Explicit(lower, _), _) => lower,
            (Bounds::Full, Some((lowest, _))) if lowest.compare(point).is_lt() => {
                lowest.widened(self.stage.step)
            }
            _ => point,
        };
        self.partitions.push(Partition { fields, next: first });
        self.index.insert(encoded, self.partitions.len() - 1);
        Ok(self.partitions.len() - 1)
    }

    /// The next new row of a partition, if its value is below `end`, or equals it and `inclusive` is set.
    fn fill(&mut self, position: usize, end: Point, inclusive: bool) -> Result<Option<Row>> {
        let Some(partition) = self.partitions.get_mut(position) else { return Ok(None) };
        let is_inside = match partition.next.compare(end) {
            Ordering::Less => true,
            Ordering::Equal => inclusive,
            Ordering::Greater => false,
        };
        if !is_inside {
            return Ok(None);
        }
        self.added += 1;
        if self.added > ADDED_ROWS_MAX {
            let message = format!(
                "Generated {} documents in $densify, which is over the limit of {ADDED_ROWS_MAX}. Use a larger step or \
                 narrower bounds",
                self.added
            );
            return Err(Error::new(TOO_MANY_GENERATED, message));
        }
        let mut row = partition.fields.clone();
        set_path(&mut row, self.stage.field.parts(), partition.next.to_bson());
        partition.next = partition.next.after(self.stage.step)?;
        Ok(Some(Row::Tree(row)))
    }
}

impl RowStep for DensifyStep {
    fn push(&mut self, row: Row, cx: &EvalContext) -> Result<Option<Row>> {
        let Some(point) = self.point_of(row.as_doc())? else { return Ok(Some(row)) };
        let lowest = self.extremes.map_or(point, |(lowest, _)| lowest);
        self.extremes = Some((lowest, point));
        let position = self.partition_of(row.as_doc(), point, cx.collation())?;
        let end = match self.stage.bounds {
            Bounds::Explicit(_, upper) if upper.compare(point).is_lt() => upper,
            _ => point,
        };
        self.gap = Some(Gap { row, point, position, end });
        self.next_pending(cx)
    }

    fn next_pending(&mut self, cx: &EvalContext) -> Result<Option<Row>> {
        let Some(Gap { point, position, end, .. }) = self.gap else { return Ok(None) };
        if let Some(added) = self.fill(position, end, false)? {
            cx.read_document(added.as_doc())?;
            return Ok(Some(added));
        }
        if let Some(partition) = self.partitions.get_mut(position)
            && partition.next.compare(point).is_eq()
        {
            partition.next = point.after(self.stage.step)?;
        }
        Ok(self.gap.take().map(|gap| gap.row))
    }

    fn next_held(&mut self, _: &EvalContext) -> Result<Option<Row>> {
        let (end, inclusive) = match (self.stage.bounds, self.extremes) {
            (Bounds::Explicit(_, upper), _) => (upper, false),
            (Bounds::Full, Some((_, highest))) => (highest, true),
            _ => return Ok(None),
        };
        while self.finishing < self.partitions.len() {
            if let Some(added) = self.fill(self.finishing, end, inclusive)? {
                return Ok(Some(added));
            }
            self.finishing += 1;
        }
        Ok(None)
    }
}

/// Checks that the field can be added to the fields of a partition.
fn check_writable(fields: &Document, path: &Path) -> Result<()> {
    let mut document = fields;
    for part in path.parts() {
        match document.get(&part.name) {
            None => return Ok(()),
            Some(Bson::Document(inner)) => document = inner,
            Some(Bson::Array(_)) => {
                let message = "$densify cannot generate fields nested inside arrays";
                return Err(Error::new(FIELD_INSIDE_ARRAY, message));
            }
            Some(_) => {
                let message = "$densify cannot overwrite non-object values with objects";
                return Err(Error::new(FIELD_INSIDE_SCALAR, message));
            }
        }
    }
    Ok(())
}
