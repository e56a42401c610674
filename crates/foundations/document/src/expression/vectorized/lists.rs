//! Kernels of arrays and variables. The elements of all arrays of a column are the rows of an inner evaluation.

use std::cmp::Ordering;
use std::ops::Range;

use base::Result;

use super::logic::{booleans, truths};
use super::{ColumnCall, Rows, Source};
use crate::batch::{Arrays, Cell, Column, Columns, Distinct, Paths, Tags, Types, simd, tag};
use crate::collation::Collation;
use crate::expression::memo::SHORT_LOOP_MAX;
use crate::expression::{Expression, ExpressionNode};
use crate::number::Numeric;
use crate::number::summation::Summation;
use crate::path::Part;

/// `$reduce` takes one round for each position. Longer arrays are deferred.
const ROUNDS_MAX: usize = 64;
/// The nodes of a body times the elements that it is evaluated for. A larger one is deferred.
const CELLS_MAX: usize = 2 * 1024 * 1024;

/// The values at a path below those of a column, as `field::read_value` finds them.
pub(super) fn follow<'a>(column: Column<'a>, path: &[Part], wanted: Option<&[bool]>) -> Column<'a> {
    let Some((part, rest)) = path.split_first() else { return column };
    let of_documents = || follow(column.field(&part.name), rest, wanted);
    if !column.has_any(Types::ARRAYS) {
        return of_documents();
    }
    let mut arrays = column.arrays(wanted);
    let fields = arrays
        .elements
        .field(&part.name)
        .overridden(&arrays.elements, |tag| Types::ARRAYS.has(tag).then_some(tag::MISSING));
    arrays.elements = follow(fields, rest, None);
    if arrays.elements.has(tag::MISSING) {
        let is_present = simd::map(&arrays.elements.tags(), |tag| tag != tag::MISSING);
        arrays = arrays.retain(&is_present);
    }
    let of_arrays = arrays.into_column(Some(column.bytes_max()));
    match column.has_only(Types::ARRAYS) {
        true => of_arrays,
        false => Column::choose(
            vec![of_arrays, of_documents()],
            &simd::map(&column.tags(), |tag| u8::from(!Types::ARRAYS.has(tag))),
        ),
    }
}

/// For each element, the value of the row that owns it. In a long loop, arrays and documents are deferred: kernels would read them
/// once for each element, but the row evaluator indexes them.
pub(super) fn spread_to_elements<'a>(values: &Column<'a>, owners: &[i64]) -> Column<'a> {
    let (spread, nested) = (values.gather(owners), Types::ARRAYS.or(Types::DOCUMENTS));
    if !spread.has_any(nested) {
        return spread;
    }
    let (mut tags, mut start) = (spread.tags().into_owned(), 0);
    for run in owners.chunk_by(|a, b| a == b) {
        if run.len() > 2 * SHORT_LOOP_MAX && nested.has(tags[start]) {
            tags[start..start + run.len()].fill(tag::DEFERRED);
        }
        start += run.len();
    }
    spread.with_tags(Tags::Mixed(tags))
}

pub(super) fn kernel<'a>(call: &ColumnCall<'_, 'a>) -> Option<Column<'a>> {
    let (name, collation) = (call.operator.name, call.rows.cx.collation());
    let of_arrays = |input: &Column<'a>, compute: &dyn Fn(&Arrays<'a>) -> Option<Column<'a>>| {
        let arrays = input.has_any(Types::ARRAYS).then(|| input.arrays(call.rows.wanted))?;
        call.rows.cx.step(arrays.elements.rows()).ok()?;
        Some(only_listed(compute(&arrays)?, &arrays.is_listed))
    };
    match (name, &call.columns[..]) {
        // The row evaluator's function reads a shared array once for all rows.
        (_, columns) if columns.iter().any(|column| column.shared_value().is_some()) => None,
        ("$size", [input]) if input.only_tag() == Some(tag::ELEMENTS) => {
            Some(Column::uniform(tag::INT32, simd::map(input.words(), |word| (word as u32).into())))
        }
        ("$size", [input]) => Some(Column::from_fn(input.rows(), |row| {
            let size = call.rows.is_wanted(row).then(|| input.array_len(row)).flatten();
            size.map_or((tag::DEFERRED, 0), |size| (tag::INT32, size as i64))
        })),
        ("$sum" | "$avg" | "$min" | "$max", [input]) => {
            of_arrays(input, &|arrays| Some(summarize(name, arrays, collation)))
        }
        ("$sum" | "$avg" | "$min" | "$max", operands) => {
            Some(summarize(name, &Arrays::of_columns(operands, call.rows.count)?, collation))
        }
        ("$first", [input]) => of_arrays(input, &|arrays| Some(arrays.element_at(0))),
        ("$last", [input]) => of_arrays(input, &|arrays| Some(arrays.element_at(-1))),
        ("$arrayElemAt", [input, _]) => {
            let index = Numeric::of(&call.constant(1)?)?.number().integer()?.try_into().ok()?;
            of_arrays(input, &|arrays| Some(arrays.element_at(index)))
        }
        ("$anyElementTrue", [input]) => {
            of_arrays(input, &|arrays| find(true, arrays, &truths(&arrays.elements)))
        }
        ("$allElementsTrue", [input]) => {
            of_arrays(input, &|arrays| find(false, arrays, &truths(&arrays.elements)))
        }
        ("$in", [_, input]) => {
            let wanted = call.constant(0)?;
            of_arrays(input, &|arrays| {
                let distinct = Distinct::of(&[&arrays.elements], arrays.elements.rows());
                let equals =
                    |row: &u32| Some(collation.equal(&arrays.elements.get(*row as usize).known()??, &wanted));
                find(
                    true,
                    arrays,
                    &truths(
                        &distinct.spread(&booleans(&distinct.firsts.iter().map(equals).collect::<Vec<_>>())),
                    ),
                )
            })
        }
        _ => None,
    }
}

/// `decisive` for the arrays that have an element with this truth, and its opposite for the others.
fn find(decisive: bool, arrays: &Arrays<'_>, truths: &[Option<bool>]) -> Option<Column<'static>> {
    let found = arrays.any(&simd::map(truths, move |truth| truth == Some(decisive)));
    (!truths.contains(&None))
        .then(|| Column::uniform(tag::BOOLEAN, simd::map(&found, move |found| (found == decisive).into())))
}

/// Defers the rows that are not listed.
fn only_listed<'a>(result: Column<'a>, is_listed: &[bool]) -> Column<'a> {
    let tags =
        simd::zip(&result.tags(), is_listed, |tag, is_listed| if is_listed { tag } else { tag::DEFERRED });
    result.with_tags(Tags::Mixed(tags))
}

fn null_for_null<'a>(result: Column<'a>, input: &Column<'_>) -> Column<'a> {
    result.overridden(input, |tag| Types::NULLISH.has(tag).then_some(tag::NULL))
}

/// `$sum`, `$avg`, `$min` or `$max` of each array.
fn summarize<'a>(name: &str, arrays: &Arrays<'a>, collation: &Collation) -> Column<'a> {
    let (values, rows) = (&arrays.elements, arrays.is_listed.len());
    let wanted = match name {
        "$min" => Ordering::Less,
        "$max" => Ordering::Greater,
        "$sum" if values.only_tag() == Some(tag::INT32) => {
            let (mut before, mut total) = (vec![0; values.rows() + 1], 0_i64);
            for (sum, word) in before[1..].iter_mut().zip(values.words()) {
                total = total.wrapping_add(*word);
                *sum = total;
            }
            return Column::from_fn(rows, |row| {
                let sum = before[arrays.range(row).end] - before[arrays.range(row).start];
                (if i32::try_from(sum).is_ok() { tag::INT32 } else { tag::INT64 }, sum)
            });
        }
        _ => {
            return Column::from_fn(rows, |row| {
                sum(values, arrays.range(row), name == "$avg").unwrap_or((tag::DEFERRED, 0))
            });
        }
    };
    let places = Column::from_fn(rows, |row| extreme(values, arrays.range(row), wanted, collation));
    values.gather(places.words()).overridden(&places, |tag| (tag != tag::INT64).then_some(tag))
}

fn sum(values: &Column<'_>, elements: Range<usize>, is_mean: bool) -> Option<(u8, i64)> {
    let (mut sum, mut count) = (Summation::default(), 0);
    for element in elements {
        match values.tag(element) {
            tag::DECIMAL | tag::DEFERRED => return None,
            tag => {
                if let Some(number) = Cell::of_word(tag, values.words()[element]).number() {
                    sum.add(number);
                    count += 1;
                }
            }
        }
    }
    (if is_mean { sum.mean(count) } else { Some(sum.total()) })
        .map_or(Some((tag::NULL, 0)), |number| Cell::from(number).to_word())
}

/// The number of the first element that none beats, as a long. Otherwise null, or deferred.
fn extreme(
    values: &Column<'_>,
    elements: Range<usize>,
    wanted: Ordering,
    collation: &Collation,
) -> (u8, i64) {
    let mut best = None::<usize>;
    for element in elements.filter(|element| !Types::NULLISH.has(values.tag(*element))) {
        // The evaluator's copy of a document has only the first of several fields with one name.
        if Types::DOCUMENTS.or(Types::ARRAYS).with(tag::DEFERRED).has(values.tag(element)) {
            return (tag::DEFERRED, 0);
        }
        let order = |best: usize| match values.only_tag() {
            Some(tag::INT32 | tag::INT64 | tag::DATE) => {
                Some(values.words()[element].cmp(&values.words()[best]))
            }
            _ => Some(collation.compare(&values.get(element).known()??, &values.get(best).known()??)),
        };
        best = best.filter(|best| order(*best) != Some(wanted)).or(Some(element));
    }
    best.map_or((tag::NULL, 0), |best| (tag::INT64, best as i64))
}

impl<'a> Rows<'_, 'a> {
    /// `$let`
    pub(super) fn bind(&self, values: &[Option<Expression>], body: &Expression) -> Result<Column<'a>> {
        let values = values.iter().flatten().map(|value| self.evaluate(value)).collect::<Result<Vec<_>>>()?;
        let result = self.within(values.clone(), &|| (0..self.count as i64).collect(), body)?;
        Ok(values.iter().fold(result, Column::deferred_with))
    }

    pub(super) fn map(&self, input: &Expression, body: &Expression) -> Result<Column<'a>> {
        let input = self.evaluate(input)?;
        let mut arrays = input.arrays(self.wanted);
        arrays.elements = self.for_elements(&arrays, body)?.or_null();
        Ok(null_for_null(arrays.into_column(None), &input))
    }

    pub(super) fn filter(&self, input: &Expression, condition: &Expression) -> Result<Column<'a>> {
        let input = self.evaluate(input)?;
        let mut arrays = input.arrays(self.wanted);
        let conditions = self.for_elements(&arrays, condition)?;
        arrays.elements = arrays.elements.deferred_with(&conditions);
        let kept = arrays.retain(&simd::map(&truths(&conditions), |truth| truth.unwrap_or(true)));
        Ok(null_for_null(kept.into_column(Some(input.bytes_max())), &input))
    }

    pub(super) fn reduce(
        &self,
        input: &Expression,
        initial: &Expression,
        body: &Expression,
    ) -> Result<Column<'a>> {
        let input = self.evaluate(input)?;
        let arrays = input.arrays(self.wanted);
        let is_short: Vec<_> = (0..self.count)
            .map(|row| arrays.is_listed[row] && arrays.range(row).len() <= ROUNDS_MAX)
            .collect();
        let mut result = only_listed(self.evaluate_where(initial, &is_short)?, &is_short);
        let mut rows: Vec<u32> = (0..self.count as u32).collect();
        for round in 0.. {
            rows.retain(|row| {
                round < arrays.range(*row as usize).len() && result.tag(*row as usize) != tag::DEFERRED
            });
            if rows.is_empty() {
                break;
            }
            let places: Vec<_> =
                rows.iter().map(|row| (arrays.range(*row as usize).start + round) as i64).collect();
            let variables = vec![arrays.elements.gather(&places), result.select(&rows)];
            let next = Rows { count: rows.len(), wanted: None, ..*self }.within(
                variables,
                &|| simd::map(&rows, i64::from),
                body,
            )?;
            result = result.patched(&rows, next);
            // A copy frees the values of earlier rounds.
            if result.has_any(Types::ENTRIES.or(Types::SHREDDED)) {
                result = result.assembled(&|_| true);
            }
        }
        Ok(null_for_null(result, &input))
    }

    fn for_elements(&self, arrays: &Arrays<'a>, body: &Expression) -> Result<Column<'a>> {
        let mut nodes = 0;
        body.visit(&mut |_| nodes += 1);
        let elements = Rows { count: arrays.elements.rows(), wanted: None, ..*self };
        match nodes * elements.count <= CELLS_MAX {
            true => elements.within(vec![arrays.elements.clone()], &|| arrays.owners(), body),
            false => Ok(elements.constant(Cell::Deferred)),
        }
    }

    /// Evaluates a body with these variables.
    fn within(
        &self,
        variables: Vec<Column<'a>>,
        owners: &dyn Fn() -> Vec<i64>,
        body: &Expression,
    ) -> Result<Column<'a>> {
        let columns = |(position, values)| {
            let mut paths = Paths::default();
            body.visit(&mut |node| match node {
                ExpressionNode::Variable { depth: 0, slot, path: Some(path) } if *slot == position => {
                    paths.add(path.parts())
                }
                _ => {}
            });
            Columns::below(values, paths)
        };
        let variables: Vec<_> = variables.into_iter().enumerate().map(columns).collect();
        Rows { source: Source::Frame { variables: &variables, outer: &self.source, owners }, ..*self }
            .evaluate(body)
    }
}
