//! Kernels of comparisons, connectives and conditions.
//!
//! Invariant: a row that is deferred in an operand that it does not reach is not deferred.

use std::cmp::Ordering;

use base::Result;

use super::{ColumnCall, Rows};
use crate::batch::{Column, Distinct, Tags, Types, double_of, simd, tag};
use crate::expression::comparison::compare_values;
use crate::expression::{Expression, Operand};

/// The pick of a row that no option decides.
const NO_PICK: u8 = u8::MAX;

pub(super) fn kernel<'a>(call: &ColumnCall<'_, 'a>) -> Option<Column<'a>> {
    let accepts = match (call.operator.name, &call.columns[..]) {
        ("$not", [operand]) => {
            return Some(booleans(&simd::map(&truths(operand), |truth| truth.map(|flag| !flag))));
        }
        ("$isNumber", [operand]) => return Some(is_of(operand, Types::NUMBERS.with(tag::DECIMAL))),
        ("$isArray", [operand]) => return Some(is_of(operand, Types::ARRAYS)),
        ("$type", [operand]) => {
            let types = Column::uniform(tag::INT32, simd::map(&operand.tags(), i64::from));
            let distinct = Distinct::of(&[&types], types.rows());
            return Some(distinct.spread(&call.apply(distinct.firsts.iter().map(|row| *row as usize)).ok()?));
        }
        ("$eq", _) => Ordering::is_eq,
        ("$ne", _) => Ordering::is_ne,
        ("$gt", _) => Ordering::is_gt,
        ("$gte", _) => Ordering::is_ge,
        ("$lt", _) => Ordering::is_lt,
        ("$lte", _) => Ordering::is_le,
        _ => return None,
    };
    compare(call, accepts)
}

fn is_of(operand: &Column<'_>, types: Types) -> Column<'static> {
    Column::uniform(tag::BOOLEAN, simd::map(&operand.tags(), move |tag| types.has(tag).into()))
        .deferred_with(operand)
}

fn compare(call: &ColumnCall<'_, '_>, accepts: fn(Ordering) -> bool) -> Option<Column<'static>> {
    fn each<T: PartialOrd>(
        left: &[i64],
        right: &[i64],
        read: impl Fn(i64) -> T,
        [below, at, above]: [bool; 3],
    ) -> Vec<i64> {
        simd::zip(left, right, move |a, b| {
            let (a, b) = (read(a), read(b));
            ((below & (a < b)) | (at & (a == b)) | (above & (a > b))).into()
        })
    }
    let ([left, right], collation) = (call.columns.first_chunk()?, call.rows.cx.collation());
    let accepted = [Ordering::Less, Ordering::Equal, Ordering::Greater].map(accepts);
    let kinds = [Types::NUMBERS, Types::of(&[tag::DATE]), Types::of(&[tag::BOOLEAN])];
    let types = kinds.into_iter().find(|types| left.has_any(*types) && right.has_any(*types));
    let (types, mut flags) = match types {
        Some(Types::NUMBERS) if left.has(tag::DOUBLE) || right.has(tag::DOUBLE) => {
            // NaN has a place in the order, and not every long is a double.
            let (a, b) = (left.doubles(), right.doubles());
            let is_plain =
                |words| simd::fold(words, 1, |all, word| all & i64::from(double_of(word).abs() < 9e15)) == 1;
            (
                if is_plain(&a) && is_plain(&b) { Types::NUMBERS } else { Types::of(&[]) },
                each(&a, &b, double_of, accepted),
            )
        }
        Some(types) => (types, each(left.words(), right.words(), |word| word, accepted)),
        None if call
            .varying()
            .all(|(_, column)| column.has_any(Types::ENTRIES) && column.shared_entries().is_some()) =>
        {
            return None;
        }
        None => (Types::of(&[]), vec![0; left.rows()]),
    };
    if left.has_only(types) && right.has_only(types) {
        return Some(Column::uniform(tag::BOOLEAN, flags));
    }
    let is_odd = simd::zip(&left.tags(), &right.tags(), move |a, b| !(types.has(a) & types.has(b)));
    let mut tags = vec![tag::BOOLEAN; flags.len()];
    for row in simd::positions(&is_odd, |is_odd| is_odd).into_iter().map(|row| row as usize) {
        let order = match (left.tag(row), right.tag(row)) {
            (tag::STRING, tag::STRING) if collation.is_simple() => {
                Some(left.entry(left.words()[row]).cmp(right.entry(right.words()[row])))
            }
            (tag::DOCUMENT | tag::ARRAY | tag::STRING, tag::DOCUMENT | tag::ARRAY | tag::STRING) => None,
            _ => left
                .get(row)
                .known()
                .zip(right.get(row).known())
                .map(|(a, b)| compare_values(a, b, collation)),
        };
        (tags[row], flags[row]) =
            order.map_or((tag::DEFERRED, 0), |order| (tag::BOOLEAN, accepts(order).into()));
    }
    Some(Column::new(Tags::Mixed(tags), flags))
}

/// Whether each row counts as true. `None` if it is deferred.
pub(super) fn truths(column: &Column<'_>) -> Vec<Option<bool>> {
    if column.has_only(Types::INTEGERS.with(tag::BOOLEAN).with(tag::DEFERRED)) {
        return simd::zip(&column.tags(), column.words(), |tag, word| {
            (tag != tag::DEFERRED).then_some(word != 0)
        });
    }
    let truth = |row| match column.tag(row) {
        tag::FIELDS | tag::ELEMENTS | tag::STRING => Some(true),
        _ => Some(column.get(row).known()?.is_some_and(|value| Operand::Borrowed(value).is_true())),
    };
    (0..column.rows()).map(truth).collect()
}

pub(super) fn booleans(truths: &[Option<bool>]) -> Column<'static> {
    let tags = simd::map(truths, |truth| if truth.is_some() { tag::BOOLEAN } else { tag::DEFERRED });
    Column::new(Tags::Mixed(tags), simd::map(truths, |truth| truth.unwrap_or(false).into()))
}

/// The marked rows whose truth is this one.
fn with_truth(marks: &[bool], truths: &[Option<bool>], wanted: bool) -> Vec<bool> {
    simd::zip(marks, truths, move |is_marked, truth| is_marked & (truth.unwrap_or(!wanted) == wanted))
}

impl<'a> Rows<'_, 'a> {
    /// `$and` and `$or`: the first operand whose truth is `decisive` decides.
    pub(super) fn connect(&self, decisive: bool, operands: &[Option<Expression>]) -> Result<Column<'a>> {
        let (mut results, mut is_open) = (vec![Some(!decisive); self.count], self.wanted_flags());
        for operand in operands.iter().flatten() {
            let truths = truths(&self.evaluate_where(operand, &is_open)?);
            simd::update_by_pairs(
                &mut results,
                &truths,
                &is_open,
                |old, new, is_open| if is_open { new } else { old },
            );
            is_open = with_truth(&is_open, &truths, !decisive);
        }
        Ok(booleans(&results))
    }

    /// `$cond` and `$switch`. The branches are conditions and results in turn.
    pub(super) fn switch(
        &self,
        branches: &[Option<Expression>],
        default: Option<&Expression>,
    ) -> Result<Column<'a>> {
        let (mut options, mut picks, mut is_open) =
            (Vec::new(), vec![NO_PICK; self.count], self.wanted_flags());
        let mut take = |result: &Expression, is_taken: &[bool]| {
            let pick = options.len() as u8;
            simd::update(&mut picks, is_taken, move |old, is_taken| if is_taken { pick } else { old });
            self.evaluate_where(result, is_taken).map(|values| options.push(values))
        };
        let mut branches = branches.iter().flatten();
        while let Some((condition, result)) = branches.next().zip(branches.next()) {
            let truths = truths(&self.evaluate_where(condition, &is_open)?);
            take(result, &with_truth(&is_open, &truths, true))?;
            is_open = with_truth(&is_open, &truths, false);
        }
        default.map_or(Ok(()), |default| take(default, &is_open))?;
        Ok(Column::choose(options, &picks))
    }

    pub(super) fn if_null(&self, first: &Expression, others: &[Option<Expression>]) -> Result<Column<'a>> {
        let mut result = self.evaluate(first)?;
        for other in others.iter().flatten() {
            if result.has_any(Types::NULLISH) {
                let picks = simd::map(&result.tags(), |tag| u8::from(Types::NULLISH.has(tag)));
                let wanted =
                    simd::zip(&self.wanted_flags(), &picks, |is_wanted, pick| is_wanted & (pick == 1));
                result = Column::choose(vec![result, self.evaluate_where(other, &wanted)?], &picks);
            }
        }
        Ok(result)
    }
}
