//! Selects the rows of a batch that a filter matches.
//!
//! Each condition narrows a vector of verdicts. Comparisons have loops over typed vectors, and over the elements of arrays. Other
//! predicates test the extracted values one by one. The rows that remain deferred go to `matching`, in their order.
//!
//! Invariant: a row is deferred at the first condition that cannot be decided, so later conditions never hide its error.

use std::cmp::Ordering;

use base::Result;
use bson::Bson;

use super::matching::{leaf_matches, value_matches};
use super::{Comparison, Filter, Node, Predicate};
use crate::batch::{Arrays, Batch, COLUMN_ROWS_MIN, Column, Columns, Paths, RowError, Vector};
use crate::context::EvalContext;
use crate::expression::{Program, truth};
use crate::path::Part;
use crate::value::{DocRef, RawDoc, Value};

/// Whether a row has passed the conditions so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    No,
    Yes,
    Deferred,
}

/// How the row evaluator tests one value.
type Test = fn(&Predicate, Option<&Value<'_>>, &EvalContext) -> Result<bool>;

impl Filter {
    /// Appends the numbers of the matching rows to `out`. If a row fails like [`Filter::matches`], those before it are there.
    pub fn select(
        &self,
        batch: &Batch,
        cx: &EvalContext,
        out: &mut Vec<u32>,
    ) -> std::result::Result<(), RowError> {
        let matches = |row| {
            let row = batch.row(row);
            cx.set_metadata(row.metadata());
            self.matches(row.as_doc(), cx)
        };
        self.select_of(batch.len(), &|paths| batch.columns(paths), &matches, cx, out)
    }

    /// The same for borrowed documents, so that a scan need not own those that it rejects.
    pub fn select_raw(
        &self,
        documents: &[RawDoc<'_>],
        cx: &EvalContext,
        out: &mut Vec<u32>,
    ) -> std::result::Result<(), RowError> {
        let matches = |row: usize| self.matches(DocRef::Raw(documents[row]), cx);
        self.select_of(documents.len(), &|paths| Columns::of_documents(documents, paths), &matches, cx, out)
    }

    fn select_of<'a>(
        &'a self,
        rows: usize,
        extract: &dyn Fn(Paths<'a>) -> Columns<'a>,
        matches: &dyn Fn(usize) -> Result<bool>,
        cx: &EvalContext,
        out: &mut Vec<u32>,
    ) -> std::result::Result<(), RowError> {
        if matches!(self.root, Node::True) {
            out.extend(0..rows as u32);
            return Ok(());
        }
        let mut verdicts = Vec::new();
        if rows >= COLUMN_ROWS_MIN {
            verdicts.resize(rows, Verdict::Yes);
            narrow(&self.root, &extract(paths_of(&self.root)), cx, &mut verdicts)
                .map_err(|error| RowError { row: 0, error })?;
        }
        for row in 0..rows {
            let is_match = match verdicts.get(row) {
                Some(Verdict::Deferred) | None => matches(row).map_err(|error| RowError { row, error })?,
                Some(verdict) => *verdict == Verdict::Yes,
            };
            if is_match {
                out.push(row as u32);
            }
        }
        Ok(())
    }
}

impl From<bool> for Verdict {
    #[inline]
    fn from(holds: bool) -> Verdict {
        if holds { Verdict::Yes } else { Verdict::No }
    }
}

fn paths_of(node: &Node) -> Paths<'_> {
    fn add<'a>(node: &'a Node, paths: &mut Paths<'a>) {
        match node {
            Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
                nodes.iter().for_each(|node| add(node, paths))
            }
            Node::Field { path, .. } => paths.add(path.parts()),
            Node::Expr(expression) => {
                Program::of(expression).iter().for_each(|program| program.add_paths(paths))
            }
            Node::True | Node::False | Node::Schema(_) | Node::Text(_) | Node::Sample(_) => {}
        }
    }
    let mut paths = Paths::default();
    add(node, &mut paths);
    paths
}

/// Gives each row that has passed so far a new verdict.
#[inline]
fn decide(verdicts: &mut [Verdict], mut verdict_of: impl FnMut(usize) -> Verdict) {
    for (row, verdict) in verdicts.iter_mut().enumerate().filter(|(_, verdict)| **verdict == Verdict::Yes) {
        *verdict = verdict_of(row);
    }
}

/// Narrows by the opposite of a condition.
fn negate(verdicts: &mut [Verdict], narrow: &dyn Fn(&mut [Verdict]) -> Result<()>) -> Result<()> {
    let mut opposite = verdicts.to_vec();
    narrow(&mut opposite)?;
    for (verdict, opposite) in verdicts.iter_mut().zip(opposite) {
        *verdict = match opposite {
            Verdict::No => *verdict,
            Verdict::Yes => Verdict::No,
            Verdict::Deferred => Verdict::Deferred,
        };
    }
    Ok(())
}

/// Tests the rows that have passed so far. Fails only for the context's steps.
fn narrow<'a>(
    node: &'a Node,
    columns: &Columns<'a>,
    cx: &EvalContext,
    verdicts: &mut [Verdict],
) -> Result<()> {
    if !verdicts.contains(&Verdict::Yes) {
        return Ok(());
    }
    let none_of = |nodes: &'a [Node], verdicts: &mut [Verdict]| {
        nodes.iter().try_for_each(|node| negate(verdicts, &|verdicts| narrow(node, columns, cx, verdicts)))
    };
    match node {
        Node::True => {}
        Node::False => decide(verdicts, |_| Verdict::No),
        Node::And(nodes) => nodes.iter().try_for_each(|node| narrow(node, columns, cx, verdicts))?,
        Node::Or(nodes) => negate(verdicts, &|verdicts| none_of(nodes, verdicts))?,
        Node::Nor(nodes) => none_of(nodes, verdicts)?,
        Node::Field { path, predicate } => {
            let field = Field { columns, path: path.parts(), column: columns.column(path.parts()), cx };
            field.narrow(predicate, verdicts)?;
        }
        Node::Expr(expression) => {
            let values = Program::of(expression).map(|program| program.run(columns, cx)).transpose()?;
            decide(verdicts, |row| {
                values.as_ref().and_then(|values| truth(values, row)).map_or(Verdict::Deferred, Verdict::from)
            });
        }
        Node::Schema(_) | Node::Text(_) | Node::Sample(_) => decide(verdicts, |_| Verdict::Deferred),
    }
    Ok(())
}

/// The values that the predicates of one path test.
struct Field<'c, 'a> {
    columns: &'c Columns<'a>,
    path: &'a [Part],
    column: Column<'a>,
    cx: &'c EvalContext,
}

impl<'a> Field<'_, 'a> {
    fn narrow(&self, predicate: &'a Predicate, verdicts: &mut [Verdict]) -> Result<()> {
        self.cx.step(verdicts.len())?;
        let all_of = |inner: &'a [Predicate], verdicts: &mut [Verdict]| {
            inner.iter().try_for_each(|predicate| self.narrow(predicate, verdicts))
        };
        match predicate {
            Predicate::All(inner) if !inner.is_empty() => all_of(inner, verdicts),
            Predicate::Not(inner) => negate(verdicts, &|verdicts| all_of(inner, verdicts)),
            Predicate::ElemMatchDocument(node) => {
                self.any_element(predicate, verdicts, &|arrays, elements| {
                    decide(elements, |element| match arrays.elements[element] {
                        element if element.is_array() => Verdict::Deferred,
                        element => element.is_document().into(),
                    });
                    narrow(node, &Columns::extract(&arrays.elements, paths_of(node)), self.cx, elements)
                })
            }
            _ if matches!(self.column.vector(), Vector::Encoded(_)) && is_about_elements(predicate) => self
                .any_element(predicate, verdicts, &|arrays, elements| {
                    test_column(
                        &Column::decode(&arrays.elements),
                        predicate,
                        value_matches,
                        self.cx,
                        elements,
                    );
                    Ok(())
                }),
            _ => {
                test_column(&self.column, predicate, leaf_matches, self.cx, verdicts);
                Ok(())
            }
        }
    }

    /// Narrows by a predicate that holds for an array if one of its elements passes `narrow`.
    fn any_element(
        &self,
        predicate: &Predicate,
        verdicts: &mut [Verdict],
        narrow: &NarrowElements<'_, 'a>,
    ) -> Result<()> {
        let arrays = self.columns.arrays(self.path, |row| verdicts[row] == Verdict::Yes);
        self.cx.step(arrays.elements.len())?;
        let mut elements = vec![Verdict::Yes; arrays.elements.len()];
        narrow(&arrays, &mut elements)?;
        let mut single = one_by_one(&self.column, predicate, leaf_matches, self.cx);
        decide(verdicts, |row| match arrays.rows[row].clone() {
            Some(range) => {
                elements[range].iter().copied().find(|verdict| *verdict != Verdict::No).unwrap_or(Verdict::No)
            }
            None => single(row),
        });
        Ok(())
    }
}

type NarrowElements<'f, 'a> = dyn Fn(&Arrays<'a>, &mut [Verdict]) -> Result<()> + 'f;

/// Whether it is a comparison that no array satisfies as a whole.
fn is_about_elements(predicate: &Predicate) -> bool {
    comparison_of(predicate)
        .is_some_and(|(_, operand)| !matches!(operand, Bson::Array(_) | Bson::MinKey | Bson::MaxKey))
}

fn comparison_of(predicate: &Predicate) -> Option<(Comparison, &Bson)> {
    Some(match predicate {
        Predicate::Eq(operand) => (Comparison::Eq, operand),
        Predicate::Gt(operand) => (Comparison::Gt, operand),
        Predicate::Gte(operand) => (Comparison::Gte, operand),
        Predicate::Lt(operand) => (Comparison::Lt, operand),
        Predicate::Lte(operand) => (Comparison::Lte, operand),
        _ => return None,
    })
}

/// Tests the vector in a loop if there is one for its type, and all other rows with `test`.
fn test_column(
    column: &Column<'_>,
    predicate: &Predicate,
    test: Test,
    cx: &EvalContext,
    verdicts: &mut [Verdict],
) {
    let mut single = one_by_one(column, predicate, test, cx);
    let Some(holds) = test_vector(column, predicate, cx) else { return decide(verdicts, single) };
    decide(verdicts, |row| if column.is_odd(row) { single(row) } else { holds[row].into() });
}

/// The verdict of the row evaluator on the value of a row. After a failure, which may have taken long, all rows are deferred.
fn one_by_one(
    column: &Column<'_>,
    predicate: &Predicate,
    test: Test,
    cx: &EvalContext,
) -> impl FnMut(usize) -> Verdict {
    let (mut has_failed, missing) =
        (false, test(predicate, None, cx).map_or(Verdict::Deferred, Verdict::from));
    move |row| {
        if column.is_missing(row) {
            return missing;
        }
        let Some(value) = column.get(row).known().filter(|_| !has_failed) else { return Verdict::Deferred };
        test(predicate, value.as_ref(), cx)
            .inspect_err(|_| has_failed = true)
            .map_or(Verdict::Deferred, Verdict::from)
    }
}

/// Whether the predicate holds for each entry of the vector. `None` if there is no loop for these types.
fn test_vector(column: &Column<'_>, predicate: &Predicate, cx: &EvalContext) -> Option<Vec<bool>> {
    /// A longer list is searched for each row.
    const LISTED_MAX: usize = 8;
    let equal = |operand| compare(column.vector(), Comparison::Eq, operand, cx);
    match predicate {
        Predicate::Exists(wanted) => Some(vec![*wanted; column.rows()]),
        Predicate::Ne(operand) => Some(equal(operand)?.into_iter().map(|is_equal| !is_equal).collect()),
        Predicate::In(list) if list.regexes().is_empty() && list.values().len() <= LISTED_MAX => {
            list.values().iter().try_fold(vec![false; column.rows()], |found, operand| {
                Some(found.into_iter().zip(equal(operand)?).map(|(before, now)| before | now).collect())
            })
        }
        _ => comparison_of(predicate)
            .and_then(|(comparison, operand)| compare(column.vector(), comparison, operand, cx)),
    }
}

fn compare(
    vector: &Vector<'_>,
    comparison: Comparison,
    operand: &Bson,
    cx: &EvalContext,
) -> Option<Vec<bool>> {
    /// NaN is neither below, at nor above a bound.
    fn each<T: PartialOrd>(values: impl Iterator<Item = T>, comparison: Comparison, bound: T) -> Vec<bool> {
        let [below, at, above] =
            [Ordering::Less, Ordering::Equal, Ordering::Greater].map(|order| comparison.accepts(order));
        values
            .map(|value| (below && value < bound) | (at && value == bound) | (above && value > bound))
            .collect()
    }
    let long = || operand.as_i64().or(operand.as_i32().map(i64::from));
    // Not every long is a double.
    let double = || {
        operand
            .as_f64()
            .filter(|bound| !bound.is_nan())
            .or_else(|| i32::try_from(long()?).ok().map(f64::from))
    };
    Some(match (vector, operand) {
        (Vector::Int32(values), _) => each(values.iter().copied().map(f64::from), comparison, double()?),
        (Vector::Int64(values), _) => each(values.iter().copied(), comparison, long()?),
        (Vector::Double(values), _) => each(values.iter().copied(), comparison, double()?),
        (Vector::Date(values), Bson::DateTime(bound)) => {
            each(values.iter().copied(), comparison, bound.timestamp_millis())
        }
        (Vector::Boolean(values), Bson::Boolean(bound)) => each(values.iter(), comparison, bound),
        (Vector::String(values), Bson::String(bound))
            if cx.collation().is_simple() && comparison == Comparison::Eq =>
        {
            values.iter().map(|value| *value == bound.as_bytes()).collect()
        }
        (Vector::String(values), Bson::String(bound)) if cx.collation().is_simple() => {
            each(values.iter().copied(), comparison, bound.as_bytes())
        }
        _ => return None,
    })
}
