//! The loop of `$map`, `$filter` and `$reduce`, which evaluates the invariant parts of its body only once.
//!
//! A part is *invariant* if it reads no variable of the loop, like `"$prices"` or `{$max: "$prices"}`. After its first elements, a loop
//! finds these parts, and keeps their values with an index (`value_index`). So short arrays pay nothing for that. Inner loops and ranges
//! are never kept, because their results can be far larger than the document.
//!
//! Invariants: a part is evaluated when the body first reaches it, so a branch that is not taken cannot fail. A value for which the
//! node has no spare memory is evaluated again each time.

use std::cell::OnceCell;

use base::{Reservation, Result};
use bson::Bson;

use super::value_index::{ValueIndex, is_same};
use super::{Call, Expression, ExpressionNode, Frame, Operand, Outcome, Scope, limit};
use crate::batch::Flow;
use crate::value::{ArrayRef, Value};

/// The elements for which the whole body is evaluated.
pub(super) const SHORT_LOOP_MAX: usize = 32;
/// A loop over an encoded array of this size keeps its invariant parts from its third element on.
const LONG_ARRAY_BYTES_MIN: usize = 16 * 1024;
/// The invariant parts that one loop keeps, and the memory of their computed values.
const PARTS_MAX: usize = 64;
const KEPT_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Values that stay the same during many evaluations. As a trait object, it keeps the lifetime of a [`Scope`] covariant.
pub(super) trait Memo {
    /// The value of an expression. `None` if it must be evaluated.
    fn value(&self, _expression: &Expression) -> Option<Outcome<'_>> {
        None
    }

    /// The index of one of the values.
    fn index(&self, value: &Value<'_>) -> Option<&ValueIndex>;
}

/// A value that all rows of a batch share.
pub(super) struct SharedValue<'a>(pub(super) Value<'a>, pub(super) ValueIndex);

impl Memo for SharedValue<'_> {
    fn index(&self, value: &Value<'_>) -> Option<&ValueIndex> {
        is_same(&self.0, value).then_some(&self.1)
    }
}

struct Invariants<'a> {
    /// The scope around the loop.
    scope: Scope<'a>,
    parts: Vec<InvariantPart<'a>>,
    memory: Reservation,
}

struct InvariantPart<'a> {
    expression: &'a Expression,
    /// Stands for the frames between the part and the scope around the loop.
    frame: &'a Frame<'a>,
    value: OnceCell<Option<Operand<'a>>>,
    index: ValueIndex,
}

impl Call<'_> {
    /// Visits elements until `visit` is done. It must evaluate the argument `body` with the call that it gets.
    #[inline]
    pub(super) fn for_each<'e>(
        &self,
        body: usize,
        array: ArrayRef<'e>,
        mut visit: impl FnMut(&Call<'_>, Value<'e>) -> Result<Flow>,
    ) -> Result<()> {
        let (mut elements, mut visited) = (array.iter(), 0);
        let is_long = matches!(array, ArrayRef::Raw(raw) if raw.bytes().len() >= LONG_ARRAY_BYTES_MIN);
        let plain_visits = if is_long { 2 } else { SHORT_LOOP_MAX };
        while let Some(element) = elements.next() {
            if visited == plain_visits {
                return self.visit_with_memo(body, &mut std::iter::once(element).chain(elements), &mut visit);
            }
            if visit(self, element)? == Flow::Done {
                break;
            }
            visited += 1;
        }
        Ok(())
    }

    fn visit_with_memo<'e>(
        &self,
        body: usize,
        elements: &mut dyn Iterator<Item = Value<'e>>,
        visit: &mut dyn FnMut(&Call<'_>, Value<'e>) -> Result<Flow>,
    ) -> Result<()> {
        let (scope, mut found) = (self.scope, Vec::new());
        if let Some(Some(body)) = self.arguments.get(body) {
            find_invariants(body, 1, &scope, &mut found)?;
        }
        let parts = found.iter().map(|(expression, frame)| InvariantPart {
            expression,
            frame,
            value: OnceCell::new(),
            index: ValueIndex::default(),
        });
        let invariants = Invariants { scope, parts: parts.collect(), memory: scope.cx.memory.clone() };
        let frame = Frame { levels: 0, memo: Some(&invariants), ..scope.binding(&[]) };
        let call = Call { scope: if found.is_empty() { scope } else { scope.within(&frame) }, ..*self };
        for element in elements {
            if visit(&call, element)? == Flow::Done {
                break;
            }
        }
        Ok(())
    }
}

/// Adds the largest parts that read none of the innermost `levels` frames. Returns whether the whole expression is such a part.
fn find_invariants<'a>(
    expression: &'a Expression,
    levels: usize,
    scope: &Scope<'a>,
    found: &mut Vec<(&'a Expression, Frame<'a>)>,
) -> Result<bool> {
    scope.cx.step(1)?;
    // `body` is the child that gets another frame.
    let (mut is_invariant, body) = match &expression.node {
        ExpressionNode::Constant(_) | ExpressionNode::Regex(_) => return Ok(true),
        ExpressionNode::Variable { depth, .. } => (*depth >= levels, None),
        ExpressionNode::Call { operator, arguments } => match operator.name {
            "$map" | "$filter" => (false, Some(1)),
            "$let" | "$reduce" => (false, arguments.len().checked_sub(1)),
            name => (operator.is_pure && name != "$range", None),
        },
        _ => (true, None),
    };
    let before = found.len();
    for (position, child) in expression.children().enumerate() {
        is_invariant &= find_invariants(child, levels + usize::from(body == Some(position)), scope, found)?;
    }
    if is_invariant && before < PARTS_MAX {
        found.truncate(before);
        found.push((expression, Frame { levels, ..scope.binding(&[]) }));
    }
    Ok(is_invariant)
}

impl<'a> Invariants<'a> {
    fn value_of<'p>(&self, part: &'p InvariantPart<'a>) -> Outcome<'p> {
        let cx = self.scope.cx;
        cx.step(1)?;
        if part.value.get().is_none() {
            let held = cx.memory.used();
            let value = part.expression.eval(&self.scope.within(part.frame))?;
            let bytes = self.memory.used() + limit::result_bytes(&value);
            if bytes > KEPT_BYTES_MAX
                || matches!(&value, Some(Operand::Owned(value)) if has_db_pointer(value))
                || !self.memory.set_spillable(bytes).unwrap_or(false)
            {
                return Ok(value);
            }
            cx.release_to(held, 0)?;
            part.value.get_or_init(|| value);
        }
        Ok(part.known().map(Operand::Borrowed))
    }
}

impl InvariantPart<'_> {
    fn known(&self) -> Option<Value<'_>> {
        self.value.get()?.as_ref().map(Operand::value)
    }
}

impl Memo for Invariants<'_> {
    fn value(&self, expression: &Expression) -> Option<Outcome<'_>> {
        self.parts
            .iter()
            .find(|part| std::ptr::eq(part.expression, expression))
            .map(|part| self.value_of(part))
    }

    fn index(&self, value: &Value<'_>) -> Option<&ValueIndex> {
        // The index of an outer loop lasts longer.
        self.scope.memo().and_then(|outer| outer.index(value)).or_else(|| {
            let part =
                self.parts.iter().find(|part| part.known().is_some_and(|known| is_same(&known, value)));
            part.map(|part| &part.index)
        })
    }
}

/// A decoded DBPointer loses its content when it is borrowed.
fn has_db_pointer(value: &Bson) -> bool {
    match value {
        Bson::Array(elements) => elements.iter().any(has_db_pointer),
        Bson::Document(document) => document.values().any(has_db_pointer),
        other => matches!(other, Bson::DbPointer(_)),
    }
}
