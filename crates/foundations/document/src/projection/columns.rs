//! Applies a projection to a column of documents, without assembling any, and finds the paths that it reads.
//!
//! Invariant: the result is that of `apply`. A batch in which a row fails is left to that module.

use base::Result;

use super::{COLUMNS_MAX, FieldAction, Fields, Mode, Projection};
use crate::batch::{Batch, Cell, Column, ColumnBuilder, Edit, Types, simd, tag};
use crate::context::EvalContext;
use crate::expression::Expression;
use crate::path::{Need, NeededPaths, Part};

impl Projection {
    /// The projected rows of a columnar batch. `None` if they must be projected one by one. Fails only for the context's steps.
    pub(crate) fn apply_to_columns(
        &self,
        batch: &Batch,
        cx: &EvalContext,
    ) -> Result<Option<Column<'static>>> {
        let Some(documents) = batch.as_column() else { return Ok(None) };
        let Some(expressions) = self.expressions().filter(|expressions| expressions.len() <= COLUMNS_MAX)
        else {
            return Ok(None);
        };
        cx.step(batch.len())?;
        let mut computed = Vec::new();
        for (values, expression) in
            Expression::columns_of(&expressions, documents, cx)?.into_iter().zip(expressions)
        {
            let Some(values) = complete(values, expression, batch, cx) else { return Ok(None) };
            computed.push((expression, values));
        }
        Ok(self.root.project(self.mode, documents.clone(), &mut computed))
    }

    /// The paths of its input that are needed for `later` of its result. `None` stands for whole documents.
    pub(crate) fn needed_paths(&self, later: Option<&NeededPaths>) -> Option<NeededPaths> {
        let mut paths = NeededPaths::default();
        let kept = self.root.needs(self.mode, later, &mut paths).filter(|_| !self.is_positional())??;
        paths.merge(&kept);
        Some(paths)
    }
}

/// Asks the row evaluator for the deferred rows, if they are few. `None` if they are not, or if one fails.
fn complete(
    values: Column<'static>,
    expression: &Expression,
    batch: &Batch,
    cx: &EvalContext,
) -> Option<Column<'static>> {
    let rows = values.rows_of(Types::of(&[tag::DEFERRED]));
    if rows.is_empty() || 2 * rows.len() > batch.len() {
        return rows.is_empty().then_some(values);
    }
    let (mut found, held) = (ColumnBuilder::default(), cx.memory.used());
    for row in &rows {
        let value = expression.evaluate(batch.row(*row as usize).as_doc(), cx);
        cx.memory.set(held).ok()?;
        match value.ok().filter(|_| !found.is_full())? {
            Some(value) => found.push_owned(value),
            None => found.push(Cell::Missing),
        }
    }
    Some(values.patched(&rows, found.finish()))
}

impl Fields {
    fn project(
        &self,
        mode: Mode,
        values: Column<'static>,
        computed: &mut Vec<(&Expression, Column<'static>)>,
    ) -> Option<Column<'static>> {
        if self.entries.len() > COLUMNS_MAX
            || (self.computes && !values.has_only(Types::DOCUMENTS.with(tag::MISSING)))
        {
            return None;
        }
        if values.has_any(Types::ARRAYS) {
            return self.project_arrays(mode, values);
        }
        let (keeps_others, mut edits) = (mode == Mode::Exclusion, Vec::new());
        for (name, action) in &self.entries {
            let edit = match action {
                FieldAction::Keep => Edit::Keep,
                FieldAction::Drop => Edit::Drop,
                FieldAction::Fields(inner) => {
                    Edit::Replace(inner.project(mode, values.field(name), computed)?)
                }
                FieldAction::Computed(expression) => {
                    let (_, values) = computed.swap_remove(
                        computed.iter().position(|(known, _)| std::ptr::eq(*known, expression))?,
                    );
                    if keeps_others { Edit::Replace(values) } else { Edit::Append(values) }
                }
                FieldAction::Slice(_) | FieldAction::ElementMatch(_) => return None,
            };
            edits.push((name.clone(), edit));
        }
        let is_dropped = |tag| !Types::DOCUMENTS.with(tag::DEFERRED).has(tag);
        Some(match mode {
            _ if self.computes => values.edited(keeps_others, edits),
            Mode::Exclusion => values.with_documents_edited(edits),
            Mode::Inclusion => values
                .clone()
                .edited(false, edits)
                .overridden(&values, |tag| is_dropped(tag).then_some(tag::MISSING)),
        })
    }

    /// The same for arrays of documents, in which nothing is computed.
    fn project_arrays(&self, mode: Mode, values: Column<'static>) -> Option<Column<'static>> {
        let mut arrays = values.arrays(None);
        if !arrays.elements.has_only(Types::DOCUMENTS.with(tag::MISSING))
            || values.has_any(Types::DOCUMENTS.with(tag::DEFERRED))
        {
            return None;
        }
        arrays.elements = self.project(mode, arrays.elements, &mut Vec::new())?;
        let (projected, picks) = (
            arrays.into_column(Some(values.bytes_max())),
            simd::map(&values.tags(), |tag| u8::from(!Types::ARRAYS.has(tag))),
        );
        let others =
            if mode == Mode::Exclusion { values } else { Column::constant(Cell::Missing, picks.len()) };
        Some(Column::choose(vec![projected, others], &picks))
    }

    /// What is needed of the value that these fields apply to, if that can be told. What expressions read is added to `root`.
    fn needs(
        &self,
        mode: Mode,
        later: Option<&NeededPaths>,
        root: &mut NeededPaths,
    ) -> Option<Option<NeededPaths>> {
        let (mut paths, shape) = (NeededPaths::default(), NeededPaths::default());
        for (name, action) in &self.entries {
            let (part, used) = ([Part::new(name)], later.map_or(Some(None), |later| later.of_field(name)));
            let below = used.as_ref().map_or(Some(&shape), Option::as_ref);
            match action {
                FieldAction::Keep if used.is_some() => paths.add_below(&part, below),
                FieldAction::Fields(inner) if used.is_some() || inner.computes => {
                    paths.add_below(&part, inner.needs(mode, below, root)?.as_ref())
                }
                FieldAction::Keep | FieldAction::Drop | FieldAction::Fields(_) => {}
                FieldAction::Computed(expression) => {
                    expression.add_needs(below, root)?;
                    if mode == Mode::Exclusion && used.is_some() {
                        // The new value takes the place of the old one among the fields.
                        paths.add(&part, Need::Shape);
                    }
                }
                FieldAction::Slice(_) => paths.add(&part, Need::Whole),
                FieldAction::ElementMatch(_) => return None,
            }
        }
        if mode == Mode::Exclusion {
            let Some(later) = later else { return Some(None) };
            later
                .iter()
                .filter(|(path, _)| self.get(path.first()).is_none())
                .for_each(|(path, need)| paths.add(path.parts(), need));
        }
        Some(Some(paths))
    }
}
