//! Selects the rows of a batch that a filter matches.
//!
//! Each condition narrows a vector of verdicts. This file follows paths through documents and arrays, and `kernel` tests the values
//! at their ends. The rows that remain deferred go to `matching`, in their order.
//!
//! Invariant: a row is deferred at the first condition that cannot be decided, so later conditions never hide its error.

use base::Result;
use bson::Bson;

use super::kernel::{Test, Verdict, has, narrow_by};
use super::matching::SCANNED_OPERANDS_MAX;
use super::matching::leaf_matches;
use super::{Filter, Node, Predicate};
use crate::batch::{Arrays, Batch, COLUMN_ROWS_MIN, Column, Columns, Paths, RowError, Types, simd, tag};
use crate::context::EvalContext;
use crate::path::Part;
use crate::value::{DocRef, RawDoc};

/// Tests the rows that have passed so far. Fails only for the context's steps.
type Narrow<'f> = &'f dyn Fn(&mut [Verdict]) -> Result<()>;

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
        extract: &dyn Fn(Paths) -> Columns<'a>,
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
            if !has(&verdicts, Verdict::Deferred) {
                out.extend(simd::positions(&verdicts, |verdict| verdict == Verdict::Yes));
                return Ok(());
            }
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

fn paths_of(node: &Node) -> Paths {
    fn add(node: &Node, paths: &mut Paths) {
        match node {
            Node::And(nodes) | Node::Or(nodes) | Node::Nor(nodes) => {
                nodes.iter().for_each(|node| add(node, paths))
            }
            Node::Field { path, .. } => paths.add(path.parts()),
            Node::Expr(expression) => expression.add_kernel_paths(paths),
            Node::True | Node::False | Node::Schema(_) | Node::Text(_) | Node::Sample(_) => {}
        }
    }
    let mut paths = Paths::default();
    add(node, &mut paths);
    paths
}

/// Gives all rows that have passed so far this verdict.
fn decide(verdicts: &mut [Verdict], decided: Verdict) {
    verdicts.iter_mut().for_each(|verdict| *verdict = verdict.and(decided));
}

fn passed(verdicts: &[Verdict]) -> Vec<bool> {
    simd::map(verdicts, |verdict| verdict == Verdict::Yes)
}

/// Narrows by the opposite of a condition.
fn negate(verdicts: &mut [Verdict], narrow: Narrow<'_>) -> Result<()> {
    let mut opposite = verdicts.to_vec();
    narrow(&mut opposite)?;
    narrow_by(verdicts, &opposite, Verdict::opposite);
    Ok(())
}

/// Narrows the marked rows by one condition, and the others by another.
fn branch(verdicts: &mut [Verdict], marks: &[bool], marked: Narrow<'_>, others: Narrow<'_>) -> Result<()> {
    for (wanted, narrow) in [(true, marked), (false, others)] {
        let mut part =
            simd::zip(verdicts, marks, move |verdict, mark| Verdict::from(mark == wanted).and(verdict));
        if has(&part, Verdict::Yes) {
            narrow(&mut part)?;
            simd::update_by_pairs(
                verdicts,
                &part,
                marks,
                move |old, new, mark| if mark == wanted { new } else { old },
            );
        }
    }
    Ok(())
}

fn narrow(node: &Node, columns: &Columns<'_>, cx: &EvalContext, verdicts: &mut [Verdict]) -> Result<()> {
    if !has(verdicts, Verdict::Yes) {
        return Ok(());
    }
    let none_of = |nodes: &[Node], verdicts: &mut [Verdict]| {
        nodes.iter().try_for_each(|node| negate(verdicts, &|verdicts| narrow(node, columns, cx, verdicts)))
    };
    match node {
        Node::True => {}
        Node::False => decide(verdicts, Verdict::No),
        Node::And(nodes) => nodes.iter().try_for_each(|node| narrow(node, columns, cx, verdicts))?,
        Node::Or(nodes) => negate(verdicts, &|verdicts| none_of(nodes, verdicts))?,
        Node::Nor(nodes) => none_of(nodes, verdicts)?,
        Node::Field { path, predicate } => {
            let (column, rest) = columns.reach(path.parts());
            compose(predicate, cx, verdicts, &|test, verdicts| test.at_path(&column, rest, verdicts))?;
        }
        Node::Expr(expression) => {
            let truths = expression.truths(columns, &passed(verdicts), cx)?;
            narrow_by(verdicts, &truths, |truth| truth.map_or(Verdict::Deferred, Verdict::from));
        }
        Node::Schema(_) | Node::Text(_) | Node::Sample(_) => decide(verdicts, Verdict::Deferred),
    }
    Ok(())
}

/// Narrows by one test.
type RunTest<'f> = &'f dyn Fn(Test<'_>, &mut [Verdict]) -> Result<()>;

/// Narrows by a predicate, which consists of tests that some value must pass, or that none may.
fn compose(
    predicate: &Predicate,
    cx: &EvalContext,
    verdicts: &mut [Verdict],
    run: RunTest<'_>,
) -> Result<()> {
    let all_of = |inner: &[Predicate], verdicts: &mut [Verdict]| {
        inner.iter().try_for_each(|predicate| compose(predicate, cx, verdicts, run))
    };
    let test = Test { predicate, cx };
    match predicate {
        Predicate::All(inner) if inner.len() >= 2 * SCANNED_OPERANDS_MAX => {
            all_of(&inner[..SCANNED_OPERANDS_MAX], verdicts).map(|()| decide(verdicts, Verdict::Deferred))
        }
        Predicate::All(inner) if !inner.is_empty() => all_of(inner, verdicts),
        Predicate::Not(inner) => negate(verdicts, &|verdicts| all_of(inner, verdicts)),
        Predicate::Near(_) => {
            decide(verdicts, Verdict::Deferred);
            Ok(())
        }
        _ if test.is_negated() => negate(verdicts, &|verdicts| run(test, verdicts)),
        _ => run(test, verdicts),
    }
}

/// Narrows to the rows with an element that passes.
fn any_element(arrays: &Arrays<'_>, verdicts: &mut [Verdict], narrow: Narrow<'_>) -> Result<()> {
    let mut elements = vec![Verdict::Yes; arrays.elements.rows()];
    narrow(&mut elements)?;
    if has(&elements, Verdict::Deferred) {
        let deferred = arrays.any(&simd::map(&elements, |verdict| verdict == Verdict::Deferred));
        narrow_by(
            verdicts,
            &deferred,
            |is_deferred| if is_deferred { Verdict::Deferred } else { Verdict::Yes },
        );
    }
    narrow_by(
        verdicts,
        &arrays.is_listed,
        |is_listed| if is_listed { Verdict::Yes } else { Verdict::Deferred },
    );
    narrow_by(verdicts, &arrays.any(&passed(&elements)), Verdict::from);
    Ok(())
}

/// Narrows to the documents of a column. Arrays get a verdict of their own.
fn only_documents(column: &Column<'_>, of_arrays: Verdict, verdicts: &mut [Verdict]) {
    if !column.has_only(Types::DOCUMENTS) {
        narrow_by(verdicts, &column.tags(), move |tag| match tag {
            tag::DEFERRED => Verdict::Deferred,
            _ if Types::ARRAYS.has(tag) => of_arrays,
            _ => Types::DOCUMENTS.has(tag).into(),
        });
    }
}

impl Test<'_> {
    /// Narrows to the rows in which one of the values at a path below `column` passes. It follows `path::walk`.
    fn at_path(self, column: &Column<'_>, path: &[Part], verdicts: &mut [Verdict]) -> Result<()> {
        let of_others = |verdicts: &mut [Verdict]| match path.split_first() {
            Some((part, rest)) => self.at_path(&column.field(&part.name), rest, verdicts),
            None => self.values(column, verdicts),
        };
        if !column.has_any(Types::ARRAYS) {
            return of_others(verdicts);
        }
        let of_arrays = |verdicts: &mut [Verdict]| match path.split_first() {
            Some((part, rest)) => self.through(&column.arrays(Some(&passed(verdicts))), part, rest, verdicts),
            None => self.arrays(column, verdicts),
        };
        branch(verdicts, &simd::map(&column.tags(), |tag| Types::ARRAYS.has(tag)), &of_arrays, &of_others)
    }

    /// The same for arrays on the path. A number in the path is a name and an index.
    fn through(
        self,
        arrays: &Arrays<'_>,
        part: &Part,
        rest: &[Part],
        verdicts: &mut [Verdict],
    ) -> Result<()> {
        self.cx.step(arrays.elements.rows())?;
        let by_name = |verdicts: &mut [Verdict]| {
            any_element(arrays, verdicts, &|elements| {
                only_documents(&arrays.elements, Verdict::No, elements);
                self.at_path(&arrays.elements.field(&part.name), rest, elements)
            })
        };
        let Some(index) = part.index else { return by_name(verdicts) };
        let element = arrays.element_at(index.cast_signed());
        let by_index = |verdicts: &mut [Verdict]| {
            if rest.is_empty() {
                narrow_by(verdicts, &element.tags(), |tag| (tag != tag::MISSING).into());
                return self.values(&element, verdicts);
            }
            only_documents(&element, Verdict::Deferred, verdicts);
            self.at_path(&element, rest, verdicts)
        };
        negate(verdicts, &|verdicts| negate(verdicts, &by_name).and_then(|()| negate(verdicts, &by_index)))
    }

    /// The same for arrays at the end of the path.
    fn arrays(self, column: &Column<'_>, verdicts: &mut [Verdict]) -> Result<()> {
        let is_scalar = |operand: &Bson| !matches!(operand, Bson::Array(_) | Bson::MinKey | Bson::MaxKey);
        let is_about_elements = match self.predicate {
            Predicate::Exists(_) | Predicate::Size(_) => return self.values(column, verdicts),
            Predicate::In(list) => list.values().iter().all(is_scalar),
            Predicate::ElemMatchDocument(_)
            | Predicate::ElemMatchValue(_)
            | Predicate::Regex(_)
            | Predicate::Mod(_)
            | Predicate::Bits { .. } => true,
            _ => self.comparison().is_some_and(|(_, operand)| is_scalar(operand)),
        };
        if !is_about_elements {
            return self.one_by_one(column, leaf_matches, verdicts);
        }
        let arrays = column.arrays(Some(&passed(verdicts)));
        let elements = &arrays.elements;
        self.cx.step(elements.rows())?;
        any_element(&arrays, verdicts, &|verdicts| match self.predicate {
            Predicate::ElemMatchDocument(node) => {
                only_documents(elements, Verdict::Deferred, verdicts);
                narrow(node, &Columns::below(elements.clone(), paths_of(node)), self.cx, verdicts)
            }
            Predicate::ElemMatchValue(inner) => inner.iter().try_for_each(|predicate| {
                compose(predicate, self.cx, verdicts, &|test, verdicts| test.values(elements, verdicts))
            }),
            _ => self.values(elements, verdicts),
        })
    }
}
