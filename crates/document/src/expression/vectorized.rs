//! Evaluates expressions for all rows of a batch at once.
//!
//! An expression whose operators all have kernels is lowered to a [`Program`], which names the paths that it reads. Kernels do not
//! fail and have no effects, so both branches of a condition are computed, and a row that is deferred in a branch that it does not
//! take is not deferred.
//!
//! Invariant: the size of a program and of its constants is bounded, and so are the memory and the time of a run.

use std::cmp::Ordering;
use std::ops::Range;

use base::Result;
use bson::Bson;

use super::kernel::{self, Arithmetic, Reduction, boolean, truth};
use super::timezone::{Civil, TimeZone};
use super::{Expression, ExpressionNode, Operand};
use crate::batch::{Arrays, Batch, COLUMN_ROWS_MIN, Cell, Column, Columns, Paths};
use crate::context::EvalContext;
use crate::memory::memory_bytes;
use crate::path::Part;
use crate::value::Value;

/// The nodes of all programs of one call. Further expressions are deferred.
const NODES_MAX: usize = 128;
/// An expression with a larger constant is deferred.
const CONSTANT_BYTES_MAX: usize = 8 * 1024;

/// The values of an expression for the rows of a batch.
pub(crate) enum Evaluated<'a> {
    Column(Column<'a>),
    /// Computed arrays: the elements of each row that is not deferred.
    Lists(Vec<Option<Range<usize>>>, Column<'a>),
    Deferred,
}

/// An expression that consists of kernels.
pub(crate) struct Program<'a>(Scalar<'a>);

enum Scalar<'a> {
    Constant(Cell<'a>),
    Now,
    Path(&'a [Part]),
    /// From left to right.
    Arithmetic(Arithmetic, Box<Scalar<'a>>, Vec<Scalar<'a>>),
    Compare(fn(Ordering) -> bool, Box<[Scalar<'a>; 2]>),
    In(Box<Scalar<'a>>, &'a [Bson]),
    /// `$and` and `$or`: the first operand with this truth decides.
    Connective(bool, Vec<Scalar<'a>>),
    Not(Box<Scalar<'a>>),
    /// The default, and conditions and results in turn.
    Switch(Box<Scalar<'a>>, Vec<Scalar<'a>>),
    IfNull(Vec<Scalar<'a>>),
    DatePart(fn(Civil) -> i64, TimeZone, Box<Scalar<'a>>),
    Size(Box<List<'a>>),
    Reduce(Reduction, Box<List<'a>>),
}

/// The arrays at a path, after a `$filter` and then a `$map`.
struct List<'a> {
    path: &'a [Part],
    filter: Option<Scalar<'a>>,
    map: Option<Scalar<'a>>,
}

/// Lowers expressions. Its functions return `None` for what has no kernel.
struct Lowering {
    nodes_left: usize,
    /// Whether the rows are the elements of a `$map` or a `$filter`. Only their variable has columns then.
    is_in_list: bool,
}

impl<'a> Evaluated<'a> {
    /// Evaluates expressions, with one pass over each document for all of them. Fails only for the context's steps.
    pub(crate) fn of(
        expressions: &[&'a Expression],
        batch: &'a Batch,
        cx: &EvalContext,
    ) -> Result<Vec<Evaluated<'a>>> {
        let mut results: Vec<_> = expressions.iter().map(|_| Evaluated::Deferred).collect();
        if batch.len() < COLUMN_ROWS_MIN {
            return Ok(results);
        }
        let (mut lowering, mut scalars, mut lists) = (Lowering::new(), Vec::new(), Vec::new());
        for (expression, result) in expressions.iter().zip(&mut results) {
            match lowering.scalar(expression) {
                Some(scalar) => scalars.push((scalar, result)),
                None => lists.extend(lowering.list(expression).map(|list| (list, result))),
            }
        }
        let mut paths = Paths::default();
        scalars.iter().for_each(|(scalar, _)| scalar.add_paths(&mut paths));
        lists.iter().for_each(|(list, _)| list.add_paths(&mut paths));
        let columns = batch.columns(paths);
        for (scalar, result) in scalars {
            *result = Evaluated::Column(scalar.run(&columns, cx)?);
        }
        for (list, result) in lists {
            let arrays = list.arrays(&columns, cx)?;
            let values = list.values(&arrays, cx)?;
            *result = Evaluated::Lists(arrays.rows, values);
        }
        Ok(results)
    }

    /// The value of a row, which may be missing. `None` if the row is deferred.
    #[inline]
    pub(crate) fn get(&self, row: usize) -> Option<Option<Operand<'a>>> {
        match self {
            Evaluated::Column(column) => Some(column.get(row).known()?.map(Operand::Borrowed)),
            Evaluated::Lists(rows, values) => Some(Some(Operand::Owned(array(values, rows[row].clone()?)?))),
            Evaluated::Deferred => None,
        }
    }
}

/// An array of small values. Others are left to the row evaluator, which counts their memory.
fn array(values: &Column<'_>, elements: Range<usize>) -> Option<Bson> {
    let element = |element| match values.get(element).known()?.unwrap_or(Value::Null) {
        Value::String(text) if text.len() <= size_of::<Bson>() => Some(Bson::from(text)),
        value @ (Value::Null | Value::Boolean(_) | Value::DateTime(_) | Value::ObjectId(_)) => {
            Some(value.to_bson())
        }
        value => value.is_number().then(|| value.to_bson()),
    };
    elements.map(element).collect::<Option<_>>().map(Bson::Array)
}

impl<'a> Program<'a> {
    /// `None` if a part of the expression has no kernel.
    pub(crate) fn of(expression: &'a Expression) -> Option<Program<'a>> {
        Lowering::new().scalar(expression).map(Program)
    }

    pub(crate) fn add_paths(&self, paths: &mut Paths<'a>) {
        self.0.add_paths(paths);
    }

    /// Fails only for the context's steps.
    pub(crate) fn run(&self, columns: &Columns<'a>, cx: &EvalContext) -> Result<Column<'a>> {
        self.0.run(columns, cx)
    }
}

impl Lowering {
    fn new() -> Lowering {
        Lowering { nodes_left: NODES_MAX, is_in_list: false }
    }

    fn scalar<'a>(&mut self, expression: &'a Expression) -> Option<Scalar<'a>> {
        self.nodes_left = self.nodes_left.checked_sub(1)?;
        match &expression.node {
            ExpressionNode::Constant(None) => Some(Scalar::Constant(Cell::Missing)),
            ExpressionNode::Constant(_) => {
                Some(Scalar::Constant(Cell::Value(small_constant(expression)?.into())))
            }
            ExpressionNode::Now => Some(Scalar::Now),
            ExpressionNode::Call { operator, arguments } => self.call(operator.name, arguments),
            _ => self.path(expression).map(Scalar::Path),
        }
    }

    fn call<'a>(&mut self, name: &str, arguments: &'a [Option<Expression>]) -> Option<Scalar<'a>> {
        let constant = |cell| Box::new(Scalar::Constant(cell));
        let int = |number| constant(Cell::Value(Value::Int32(number)));
        Some(match (name, arguments) {
            ("$add", _) => Scalar::Arithmetic(Arithmetic::Add, int(0), self.all(arguments)?),
            ("$multiply", _) => Scalar::Arithmetic(Arithmetic::Multiply, int(1), self.all(arguments)?),
            ("$subtract", [a, b @ ..]) => {
                Scalar::Arithmetic(Arithmetic::Subtract, self.one(a)?, self.all(b)?)
            }
            ("$divide", [a, b @ ..]) => Scalar::Arithmetic(Arithmetic::Divide, self.one(a)?, self.all(b)?),
            ("$mod", [a, b @ ..]) => Scalar::Arithmetic(Arithmetic::Modulo, self.one(a)?, self.all(b)?),
            ("$eq", _) => self.compare(Ordering::is_eq, arguments)?,
            ("$ne", _) => self.compare(Ordering::is_ne, arguments)?,
            ("$gt", _) => self.compare(Ordering::is_gt, arguments)?,
            ("$gte", _) => self.compare(Ordering::is_ge, arguments)?,
            ("$lt", _) => self.compare(Ordering::is_lt, arguments)?,
            ("$lte", _) => self.compare(Ordering::is_le, arguments)?,
            ("$in", [value, Some(list)]) => Scalar::In(self.one(value)?, small_constant(list)?.as_array()?),
            ("$and", _) => Scalar::Connective(false, self.all(arguments)?),
            ("$or", _) => Scalar::Connective(true, self.all(arguments)?),
            ("$not", [operand]) => Scalar::Not(self.one(operand)?),
            ("$switch", [None, branches @ ..]) => {
                Scalar::Switch(constant(Cell::Deferred), self.all(branches)?)
            }
            ("$switch", [default, branches @ ..]) | ("$cond", [branches @ .., default]) => {
                Scalar::Switch(self.one(default)?, self.all(branches)?)
            }
            ("$ifNull", _) => Scalar::IfNull(self.all(arguments)?),
            ("$size", [Some(list)]) => Scalar::Size(self.list(list).filter(|list| list.map.is_none())?),
            ("$sum", [Some(list)]) => Scalar::Reduce(Reduction::Sum, self.list(list)?),
            ("$avg", [Some(list)]) => Scalar::Reduce(Reduction::Mean, self.list(list)?),
            ("$min", [Some(list)]) => Scalar::Reduce(Reduction::Extreme(Ordering::Less), self.list(list)?),
            ("$max", [Some(list)]) => Scalar::Reduce(Reduction::Extreme(Ordering::Greater), self.list(list)?),
            (_, [date, zone]) => {
                Scalar::DatePart(date_part(name)?, constant_zone(zone.as_ref())?, self.one(date)?)
            }
            _ => return None,
        })
    }

    fn compare<'a>(
        &mut self,
        accepts: fn(Ordering) -> bool,
        arguments: &'a [Option<Expression>],
    ) -> Option<Scalar<'a>> {
        Some(Scalar::Compare(accepts, self.all(arguments)?.try_into().ok()?))
    }

    fn one<'a>(&mut self, argument: &'a Option<Expression>) -> Option<Box<Scalar<'a>>> {
        self.scalar(argument.as_ref()?).map(Box::new)
    }

    fn all<'a>(&mut self, arguments: &'a [Option<Expression>]) -> Option<Vec<Scalar<'a>>> {
        arguments.iter().map(|argument| self.scalar(argument.as_ref()?)).collect()
    }

    fn path<'a>(&self, expression: &'a Expression) -> Option<&'a [Part]> {
        match (&expression.node, self.is_in_list) {
            (ExpressionNode::Field(path), false) => Some(path.parts()),
            (ExpressionNode::Variable { depth: 0, slot: 0, path }, true) => {
                Some(path.as_ref().map_or(&[], |path| path.parts()))
            }
            _ => None,
        }
    }

    fn list<'a>(&mut self, expression: &'a Expression) -> Option<Box<List<'a>>> {
        self.nodes_left = self.nodes_left.checked_sub(1)?;
        let ExpressionNode::Call { operator, arguments } = &expression.node else {
            return Some(Box::new(List { path: self.path(expression)?, filter: None, map: None }));
        };
        match (operator.name, &arguments[..]) {
            ("$filter", [Some(input), Some(condition), None]) => Some(Box::new(List {
                path: self.path(input)?,
                filter: Some(self.body(condition)?),
                map: None,
            })),
            ("$map", [Some(input), Some(body)]) => {
                let mut list = self.list(input).filter(|list| list.map.is_none())?;
                list.map = Some(self.body(body)?);
                Some(list)
            }
            _ => None,
        }
    }

    fn body<'a>(&mut self, expression: &'a Expression) -> Option<Scalar<'a>> {
        let outer = std::mem::replace(&mut self.is_in_list, true);
        let body = self.scalar(expression);
        self.is_in_list = outer;
        body
    }
}

fn small_constant(expression: &Expression) -> Option<&Bson> {
    expression.as_constant().filter(|value| memory_bytes(value) <= CONSTANT_BYTES_MAX)
}

fn constant_zone(zone: Option<&Expression>) -> Option<TimeZone> {
    zone.map_or(Some(TimeZone::UTC), |zone| TimeZone::parse(zone.as_constant()?.as_str()?).ok())
}

fn date_part(name: &str) -> Option<fn(Civil) -> i64> {
    Some(match name {
        "$year" => |civil| civil.year,
        "$month" => |civil| civil.month,
        "$dayOfMonth" => |civil| civil.day,
        "$dayOfWeek" => |civil| civil.weekday() + 1,
        "$dayOfYear" => Civil::day_of_year,
        "$hour" => Civil::hour,
        "$minute" => Civil::minute,
        "$second" => Civil::second,
        "$millisecond" => Civil::millisecond,
        "$week" => Civil::week,
        "$isoWeek" => |civil| civil.iso_week().1,
        "$isoDayOfWeek" => Civil::iso_weekday,
        _ => return None,
    })
}

impl<'a> Scalar<'a> {
    fn add_paths(&self, paths: &mut Paths<'a>) {
        match self {
            Scalar::Constant(_) | Scalar::Now => {}
            Scalar::Path(path) => paths.add(path),
            Scalar::Arithmetic(_, first, others) | Scalar::Switch(first, others) => {
                others.iter().chain([&**first]).for_each(|operand| operand.add_paths(paths));
            }
            Scalar::Compare(_, operands) => operands.iter().for_each(|operand| operand.add_paths(paths)),
            Scalar::Connective(_, operands) | Scalar::IfNull(operands) => {
                operands.iter().for_each(|operand| operand.add_paths(paths));
            }
            Scalar::In(operand, _) | Scalar::Not(operand) | Scalar::DatePart(_, _, operand) => {
                operand.add_paths(paths)
            }
            Scalar::Size(list) | Scalar::Reduce(_, list) => list.add_paths(paths),
        }
    }

    fn run(&self, columns: &Columns<'a>, cx: &EvalContext) -> Result<Column<'a>> {
        let (rows, collation) = (columns.rows(), cx.collation());
        cx.step(rows)?;
        let run = |operand: &Scalar<'a>| operand.run(columns, cx);
        let run_all = |operands: &[Scalar<'a>]| operands.iter().map(run).collect::<Result<Vec<_>>>();
        Ok(match self {
            Scalar::Constant(cell) => Column::constant(*cell, rows),
            Scalar::Now => Column::constant(Cell::Value(Value::DateTime(cx.now.timestamp_millis())), rows),
            Scalar::Path(path) => columns.column(path),
            Scalar::Arithmetic(operator, first, others) => others
                .iter()
                .try_fold(run(first)?, |left, right| run(right).map(|right| operator.apply(&left, &right)))?,
            Scalar::Compare(accepts, operands) => {
                kernel::compare(&run(&operands[0])?, &run(&operands[1])?, *accepts, collation)
            }
            Scalar::In(operand, list) => {
                cx.step(rows * list.len())?;
                let values = run(operand)?;
                let is_listed = |value| list.iter().any(|listed| collation.equal(&listed.into(), &value));
                Column::from_fn(rows, &|row| {
                    boolean(values.get(row).known().map(|value| value.is_some_and(is_listed)))
                })
            }
            Scalar::Connective(decisive, operands) => kernel::connect(*decisive, &run_all(operands)?, rows),
            Scalar::Not(operand) => {
                let operand = run(operand)?;
                Column::from_fn(rows, &|row| boolean(truth(&operand, row).map(|flag| !flag)))
            }
            Scalar::Switch(default, branches) => kernel::switch(&run_all(branches)?, &run(default)?),
            Scalar::IfNull(operands) => kernel::if_null(&run_all(operands)?, rows),
            Scalar::DatePart(read, zone, dates) => kernel::date_part(&run(dates)?, zone, *read),
            Scalar::Size(list) => {
                let arrays = list.arrays(columns, cx)?;
                let size = |elements: &Range<usize>| Cell::Value(Value::Int32(elements.len() as i32));
                Column::from_fn(rows, &|row| arrays.rows[row].as_ref().map_or(Cell::Deferred, size))
            }
            Scalar::Reduce(reduction, list) => {
                let arrays = list.arrays(columns, cx)?;
                let values = list.values(&arrays, cx)?;
                let reduce = |elements| reduction.apply(&values, elements, collation);
                Column::from_fn(rows, &|row| {
                    arrays.rows[row].clone().and_then(reduce).unwrap_or(Cell::Deferred)
                })
            }
        })
    }

    /// The value for each element.
    fn run_on(&self, arrays: &Arrays<'a>, cx: &EvalContext) -> Result<Column<'a>> {
        let mut paths = Paths::default();
        self.add_paths(&mut paths);
        self.run(&Columns::extract(&arrays.elements, paths), cx)
    }
}

impl<'a> List<'a> {
    /// The last field of the path and what precedes it, which may be an array of documents: `$items.price`.
    fn field_of_elements(&self) -> Option<(&'a Part, &'a [Part])> {
        self.path.split_last().filter(|(_, parent)| !parent.is_empty())
    }

    fn add_paths(&self, paths: &mut Paths<'a>) {
        paths.add(self.path);
        if let Some((_, parent)) = self.field_of_elements() {
            paths.add(parent);
        }
    }

    /// The arrays before the `$map`.
    fn arrays(&self, columns: &Columns<'a>, cx: &EvalContext) -> Result<Arrays<'a>> {
        let arrays = match self.field_of_elements().filter(|(_, parent)| columns.has_arrays(parent)) {
            Some((field, parent)) => columns.arrays(parent, |_| true).field(&field.name),
            None => columns.arrays(self.path, |_| true),
        };
        cx.step(arrays.elements.len())?;
        let Some(condition) = &self.filter else { return Ok(arrays) };
        let kept = condition.run_on(&arrays, cx)?;
        Ok(arrays.retain(|element, _| truth(&kept, element)))
    }

    fn values(&self, arrays: &Arrays<'a>, cx: &EvalContext) -> Result<Column<'a>> {
        self.map.as_ref().map_or_else(|| Ok(Column::decode(&arrays.elements)), |body| body.run_on(arrays, cx))
    }
}
