//! Evaluates expressions for all rows of a batch at once.
//!
//! The arguments of a call become columns. A *kernel* is a loop over them for the common types. For the rows that it leaves, and
//! for operators without a kernel, the row evaluator's own function gets the arguments, once for each distinct combination.
//! Kernels compute all rows, but that function and the elements of arrays only those that are *wanted*, as in a taken branch.
//!
//! Invariants: the cell of each wanted row is what the row evaluator returns, or is deferred. A row on which the evaluator fails is
//! deferred. The size of an expression is bounded, and so is the memory of a run.

mod dates;
mod lists;
mod logic;
mod numbers;

use base::Result;
use smallvec::SmallVec;

use super::memo::{Memo, SharedValue};
use super::operators::Operator;
use super::value_index::ValueIndex;
use super::{Call, Expression, ExpressionNode, Frame, Operand, Scope, function};
use crate::batch::{
    Arrays, Batch, COLUMN_ROWS_MIN, Cell, Column, ColumnBuilder, Columns, Distinct, Paths, simd, tag,
};
use crate::context::EvalContext;
use crate::memory::memory_bytes;
use crate::path::{Part, Path};
use crate::value::{DocRef, RawDoc, Value};

/// The nodes of all expressions of one call. Further expressions are deferred.
const NODES_MAX: usize = 256;
/// An expression with a larger constant is deferred.
const CONSTANT_BYTES_MAX: usize = 128 * 1024;

/// The operators that pay off in a batch of documents, where the row evaluator needs no assembled row. Sorted.
static FOR_DOCUMENTS: &[&str] = &[
    "$add",
    "$and",
    "$avg",
    "$cond",
    "$dateTrunc",
    "$dayOfMonth",
    "$dayOfWeek",
    "$dayOfYear",
    "$divide",
    "$eq",
    "$filter",
    "$gt",
    "$gte",
    "$hour",
    "$ifNull",
    "$in",
    "$isoDayOfWeek",
    "$isoWeek",
    "$lt",
    "$lte",
    "$map",
    "$max",
    "$millisecond",
    "$min",
    "$minute",
    "$mod",
    "$month",
    "$multiply",
    "$ne",
    "$not",
    "$or",
    "$second",
    "$size",
    "$subtract",
    "$sum",
    "$switch",
    "$week",
    "$year",
];

/// The rows that an expression is evaluated for: those of a batch, or the elements of their arrays.
#[derive(Clone, Copy)]
struct Rows<'r, 'a> {
    source: Source<'r, 'a>,
    count: usize,
    /// `None` if all rows are wanted.
    wanted: Option<&'r [bool]>,
    cx: &'r EvalContext,
}

#[derive(Clone, Copy)]
enum Source<'r, 'a> {
    Batch(&'r Columns<'a>),
    /// The body of an operator that binds variables. `owners` returns the outer row of each row.
    Frame {
        variables: &'r [Columns<'a>],
        outer: &'r Source<'r, 'a>,
        owners: &'r dyn Fn() -> Vec<i64>,
    },
}

/// A call whose arguments are evaluated.
struct ColumnCall<'c, 'a> {
    operator: &'static Operator,
    arguments: &'c [Option<Expression>],
    /// One for each argument.
    columns: Vec<Column<'a>>,
    rows: Rows<'c, 'a>,
}

impl Expression {
    /// Evaluates expressions, with one pass over each document for all of them. Fails only for the context's steps, or if a script's
    /// process is lost.
    pub(crate) fn columns<'a>(
        expressions: &[&'a Expression],
        batch: &'a Batch,
        cx: &EvalContext,
    ) -> Result<Vec<Column<'a>>> {
        if let Some(documents) = batch.as_column() {
            return Expression::columns_of(expressions, documents, cx);
        }
        if batch.len() < COLUMN_ROWS_MIN {
            return Ok(vec![Column::constant(Cell::Deferred, batch.len()); expressions.len()]);
        }
        let mut paths = Paths::default();
        expressions.iter().for_each(|expression| expression.add_kernel_paths(&mut paths));
        evaluate_all(expressions, &batch.columns(paths), None, cx)
    }

    /// The same for the rows of a columnar batch. The results borrow nothing.
    pub(crate) fn columns_of(
        expressions: &[&Expression],
        documents: &Column<'static>,
        cx: &EvalContext,
    ) -> Result<Vec<Column<'static>>> {
        evaluate_all(expressions, &Columns::below(documents.clone(), Paths::default()), None, cx)
    }

    /// Whether each of the wanted rows counts as true. `None` if it is deferred.
    pub(crate) fn truths(
        &self,
        columns: &Columns<'_>,
        wanted: &[bool],
        cx: &EvalContext,
    ) -> Result<Vec<Option<bool>>> {
        Ok(logic::truths(&evaluate_all(&[self], columns, Some(wanted), cx)?[0]))
    }

    /// Asks for the paths that it reads in a batch of documents.
    pub(crate) fn add_kernel_paths(&self, paths: &mut Paths) {
        if self.fits(self.has_script(), &mut { NODES_MAX }) {
            self.visit(&mut |node| match node {
                ExpressionNode::Field(path) => paths.add(path.parts()),
                ExpressionNode::Root => paths.add_root(),
                _ => {}
            });
        }
    }

    /// Whether columns can evaluate it, with so many nodes. `rows_are_costly` if each would be assembled, or wait for a script.
    fn fits(&self, rows_are_costly: bool, nodes_left: &mut usize) -> bool {
        let Some(left) = nodes_left.checked_sub(1) else { return false };
        *nodes_left = left;
        let fits = match &self.node {
            ExpressionNode::Constant(value) => {
                value.as_ref().is_none_or(|value| memory_bytes(value) <= CONSTANT_BYTES_MAX)
            }
            ExpressionNode::Call { operator, .. } if rows_are_costly => {
                operator.is_pure || operator.name == function::NAME
            }
            ExpressionNode::Call { operator, .. } => FOR_DOCUMENTS.binary_search(&operator.name).is_ok(),
            ExpressionNode::Root | ExpressionNode::Object(_) | ExpressionNode::Array(_) => rows_are_costly,
            _ => true,
        };
        fits && self.children().all(|child| child.fits(rows_are_costly, nodes_left))
    }

    fn visit(&self, visit: &mut dyn FnMut(&ExpressionNode)) {
        visit(&self.node);
        self.children().for_each(|child| child.visit(visit));
    }
}

fn evaluate_all<'a>(
    expressions: &[&Expression],
    columns: &Columns<'a>,
    wanted: Option<&[bool]>,
    cx: &EvalContext,
) -> Result<Vec<Column<'a>>> {
    let rows = Rows { source: Source::Batch(columns), count: columns.rows(), wanted, cx };
    let (mut results, mut nodes_left) = (Vec::with_capacity(expressions.len()), NODES_MAX);
    for expression in expressions {
        let fits = expression.fits(columns.is_columnar() || expression.has_script(), &mut nodes_left);
        results.push(if fits { rows.evaluate(expression)? } else { rows.constant(Cell::Deferred) });
    }
    Ok(results)
}

impl<'a> Source<'_, 'a> {
    /// The values at a path of the document, or of the variable with this depth and slot.
    fn read(&self, variable: Option<(usize, usize)>, path: &[Part], wanted: Option<&[bool]>) -> Column<'a> {
        let columns = match (self, variable) {
            (Source::Batch(columns), _) => *columns,
            (Source::Frame { variables, .. }, Some((0, slot))) => &variables[slot],
            (Source::Frame { outer, owners, .. }, _) => {
                let values = outer.read(variable.map(|(depth, slot)| (depth - 1, slot)), path, None);
                return lists::spread_to_elements(&values, &owners());
            }
        };
        let (column, rest) = columns.reach(path);
        lists::follow(column, rest, wanted)
    }
}

impl<'a> Rows<'_, 'a> {
    fn constant(&self, cell: Cell<'_>) -> Column<'a> {
        Column::constant(cell, self.count)
    }

    fn is_wanted(&self, row: usize) -> bool {
        self.wanted.is_none_or(|wanted| wanted[row])
    }

    fn wanted_flags(&self) -> Vec<bool> {
        self.wanted.map_or_else(|| vec![true; self.count], <[bool]>::to_vec)
    }

    fn evaluate_where(&self, expression: &Expression, wanted: &[bool]) -> Result<Column<'a>> {
        Rows { wanted: Some(wanted), ..*self }.evaluate(expression)
    }

    fn evaluate(&self, expression: &Expression) -> Result<Column<'a>> {
        self.cx.step(self.count)?;
        let children = || expression.children().map(|child| self.evaluate(child)).collect::<Result<Vec<_>>>();
        Ok(match &expression.node {
            ExpressionNode::Constant(value) => self.constant(value.as_ref().map(Value::from).into()),
            ExpressionNode::Regex(_) => self.constant(Cell::Deferred),
            ExpressionNode::Now => {
                self.constant(Cell::Value(Value::DateTime(self.cx.now.timestamp_millis())))
            }
            ExpressionNode::ClusterTime => self.constant(Cell::Value(Value::Timestamp(self.cx.cluster_time))),
            ExpressionNode::Root => self.source.read(None, &[], self.wanted),
            ExpressionNode::Field(path) => self.source.read(None, path.parts(), self.wanted),
            ExpressionNode::Variable { depth, slot, path } => {
                self.source.read(Some((*depth, *slot)), path.as_ref().map_or(&[], Path::parts), self.wanted)
            }
            ExpressionNode::Object(fields) => {
                Column::of_fields(self.count, fields.iter().map(|(name, _)| name.clone()).zip(children()?))
            }
            ExpressionNode::Array(_) => Arrays::of_columns(&children()?, self.count)
                .map_or_else(|| self.constant(Cell::Deferred), |arrays| arrays.into_column(None)),
            ExpressionNode::Call { operator, arguments } => self.call(operator, arguments)?,
        })
    }

    fn call(&self, operator: &'static Operator, arguments: &[Option<Expression>]) -> Result<Column<'a>> {
        match (operator.name, arguments) {
            ("$and", _) => self.connect(false, arguments),
            ("$or", _) => self.connect(true, arguments),
            ("$switch", [default, branches @ ..]) | ("$cond", [branches @ .., default]) => {
                self.switch(branches, default.as_ref())
            }
            ("$ifNull", [Some(first), others @ ..]) => self.if_null(first, others),
            ("$let", [values @ .., Some(body)]) => self.bind(values, body),
            ("$map", [Some(input), Some(body)]) => self.map(input, body),
            ("$filter", [Some(input), Some(condition), None]) => self.filter(input, condition),
            (function::NAME, _) => {
                function::column(arguments, &|input| self.evaluate(input), &self.wanted_flags(), self.cx)
            }
            ("$filter", _) => Ok(self.constant(Cell::Deferred)),
            ("$reduce", [Some(input), Some(initial), Some(body)]) => self.reduce(input, initial, body),
            _ => {
                let column = |argument: &Option<Expression>| match argument {
                    Some(argument) => self.evaluate(argument),
                    None => Ok(Column::constant(Cell::Missing, 0)),
                };
                let columns = arguments.iter().map(column).collect::<Result<_>>()?;
                ColumnCall { operator, arguments, columns, rows: *self }.evaluate()
            }
        }
    }
}

impl<'a> ColumnCall<'_, 'a> {
    fn evaluate(&self) -> Result<Column<'a>> {
        let computed = numbers::kernel(self)
            .or_else(|| logic::kernel(self))
            .or_else(|| lists::kernel(self))
            .or_else(|| dates::kernel(self))
            .unwrap_or_else(|| self.rows.constant(Cell::Deferred));
        if !computed.has(tag::DEFERRED) {
            return Ok(computed);
        }
        let mut is_left = self.rows.wanted_flags();
        simd::update(&mut is_left, &computed.tags(), |is_left, tag| is_left & (tag == tag::DEFERRED));
        let left = simd::positions(&is_left, |is_left| is_left);
        self.rows.cx.step(left.len())?;
        let keys: Vec<_> = match dates::periods(self) {
            Some(periods) => vec![periods.select(&left)],
            None => self.varying().map(|(_, column)| column.select(&left)).collect(),
        };
        let distinct = Distinct::of(&keys.iter().collect::<Vec<_>>(), left.len());
        let results = self.apply(distinct.firsts.iter().map(|first| left[*first as usize] as usize))?;
        Ok(computed.patched(&left, distinct.spread(&results)))
    }

    /// The arguments that differ from row to row, with their positions.
    fn varying(&self) -> impl Iterator<Item = (usize, &Column<'a>)> {
        let varies = |argument: &Expression| {
            !matches!(argument.node, ExpressionNode::Constant(_) | ExpressionNode::Regex(_))
        };
        self.columns
            .iter()
            .enumerate()
            .filter(move |(position, _)| self.arguments[*position].as_ref().is_some_and(varies))
    }

    /// The value of an argument that is given and constant.
    fn constant(&self, position: usize) -> Option<Value<'_>> {
        self.arguments.get(position)?.as_ref()?.as_constant().map(Value::from)
    }

    /// The results of the row evaluator's function for these rows. After a failure, which may have taken long, all are deferred.
    fn apply(&self, rows: impl Iterator<Item = usize>) -> Result<Column<'static>> {
        let (cx, varying) = (self.rows.cx, self.varying().collect::<Vec<_>>());
        let (mut results, mut buffers) = (ColumnBuilder::default(), vec![Vec::new(); varying.len()]);
        let (held, mut has_failed) = (cx.memory.used(), false);
        let shared = varying.iter().find_map(|(_, column)| column.shared_value());
        let shared = shared.map(|value| SharedValue(value, ValueIndex::default()));
        let frame = Frame {
            values: &[],
            parent: None,
            levels: 0,
            memo: shared.as_ref().map(|shared| shared as &dyn Memo),
        };
        for row in rows {
            let mut given: SmallVec<[Cell<'_>; 4]> = smallvec::smallvec![Cell::Deferred; self.columns.len()];
            let is_known = !(has_failed || results.is_full())
                && varying.iter().zip(&mut buffers).all(|((position, column), buffer)| {
                    given[*position] = column.read(row, buffer);
                    given[*position].known().is_some()
                });
            let scope = Scope { root: DocRef::Raw(RawDoc::new(&[])), cx, frame: Some(&frame) };
            let call = Call { operator: self.operator, arguments: self.arguments, given: &given, scope };
            match is_known.then(|| (self.operator.apply)(&call)) {
                Some(Ok(None)) => results.push(Cell::Missing),
                Some(Ok(Some(value))) if value.check_depth().is_ok() => value.push_to(&mut results),
                other => {
                    has_failed |= other.is_some();
                    results.push(Cell::Deferred);
                }
            }
            cx.memory.set(held)?;
        }
        Ok(results.finish())
    }
}

impl Operand<'_> {
    /// Adds the value to a column.
    pub(crate) fn push_to(self, column: &mut ColumnBuilder) {
        match self {
            Operand::Borrowed(value) => column.push(Cell::Value(value)),
            Operand::Owned(value) => column.push_owned(value),
        }
    }
}

/// The type of a result if an argument has a type that the kernel does not compute with.
#[inline(always)]
fn null_or_deferred(argument: u8) -> u8 {
    if matches!(argument, tag::MISSING | tag::NULL) { tag::NULL } else { tag::DEFERRED }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_table_is_sorted_and_names_operators() {
        assert!(super::FOR_DOCUMENTS.is_sorted());
        assert!(super::FOR_DOCUMENTS.iter().all(|name| crate::expression::is_operator(name)));
    }
}
