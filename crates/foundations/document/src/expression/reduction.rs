//! The value of a `$reduce`, which grows in place.
//!
//! A body like `{$concatArrays: ["$$value", ["$$this"]]}` would copy the whole value for each element. So once the value is large, the
//! body is evaluated to a [`Change`], which is applied when nothing reads the old value any more. That works for `$concatArrays`,
//! `$concat`, `$setUnion` and `$mergeObjects`, also within conditions, `$let` and the fields of a document.
//!
//! Invariant: the result and the counted memory are those of evaluating the body in the ordinary way. A change that would exceed a limit
//! is dropped, and the ordinary evaluation reports the error.

use base::{Result, limits};
use bson::{Bson, Document};

use super::limit::{self, Budget};
use super::value_index::is_same;
use super::{Call, Expression, ExpressionNode, Operand, Scope, conditional};
use crate::batch::Cell;
use crate::context::{BYTES_PER_STEP, EvalContext};
use crate::memory::{FIELD_BYTES, memory_bytes};
use crate::value::{Value, is_canonical};

/// The position of the body among the arguments.
pub(super) const BODY: usize = 2;
/// A smaller value is copied.
const IN_PLACE_BYTES_MIN: usize = 1024;
/// The elements that are moved in one step, to make room for others.
const MOVED_ELEMENTS_PER_STEP: usize = 8;

pub(super) struct Reduction {
    value: Option<Bson>,
    /// Zero until the body was evaluated once.
    size: Size,
    /// The memory that the evaluation holds besides.
    held: usize,
    /// Whether the value is known to be a sorted array without equal elements.
    is_set: bool,
    /// False once a change was dropped, so that the body is not evaluated twice for each element.
    tries_changes: bool,
}

/// The bytes of a value: in memory, and as the limit of a result counts them.
#[derive(Clone, Copy, Default)]
struct Size {
    memory: usize,
    limited: usize,
}

enum Change {
    Keep,
    Replace(Bson),
    /// What comes before and after a string or an array.
    Surround(Bson, Bson),
    /// New elements, each before the old one at its position. The positions ascend.
    Insert(Vec<(usize, Bson)>),
    /// Other fields stay, and new ones come last.
    Fields(Vec<(String, Change)>),
}

/// Evaluates a body to a change.
struct ChangeFinder {
    /// Of the value after the change.
    size: Size,
    is_set: bool,
    /// False if the change must be dropped.
    is_valid: bool,
}

impl Size {
    fn of(value: &Bson) -> Size {
        Size { memory: memory_bytes(value), limited: limit::limited_bytes(value) }
    }

    fn grow(&mut self, bytes: usize) {
        self.memory += bytes;
        self.limited += bytes;
    }
}

impl Reduction {
    pub(super) fn new(value: Option<Bson>, cx: &EvalContext) -> Reduction {
        Reduction { value, size: Size::default(), held: cx.memory.used(), is_set: false, tries_changes: true }
    }

    /// Evaluates the body for the next element.
    pub(super) fn add(&mut self, call: &Call<'_>, element: Value<'_>) -> Result<()> {
        if !(self.size.memory >= IN_PLACE_BYTES_MIN && self.tries_changes && self.change(call, element)?) {
            let variables = [Some(Operand::Borrowed(element)), self.value.take().map(Operand::Owned)];
            self.value = call.get_with(BODY, &variables)?;
            self.value.iter().try_for_each(limit::check_depth)?;
            (self.size, self.is_set) = (self.value.as_ref().map(Size::of).unwrap_or_default(), false);
            Budget::new(call).limit(self.size.limited)?;
        }
        // The previous value is gone.
        call.context().release_to(self.held, self.size.memory)
    }

    pub(super) fn finish(self) -> Option<Bson> {
        self.value
    }

    /// Returns false, and leaves the value as it is, if the body needs the ordinary evaluation.
    fn change(&mut self, call: &Call<'_>, element: Value<'_>) -> Result<bool> {
        let (Some(value), Some(Some(body))) = (&mut self.value, call.arguments.get(BODY)) else {
            return Ok(false);
        };
        let mut finder = ChangeFinder { size: self.size, is_set: self.is_set, is_valid: true };
        let change = {
            let variables = [element, Value::from(&*value)].map(|variable| Some(Operand::Borrowed(variable)));
            finder.find(body, &call.scope.within(&call.scope.binding(&variables)), value, 0)?
        };
        if !finder.is_valid || finder.size.limited > limits::SORT_MEMORY_BYTES_MAX {
            self.tries_changes = false;
            return call.context().release_to(self.held, self.size.memory).map(|()| false);
        }
        self.is_set = matches!((&change, self.is_set), (Change::Insert(_), _) | (Change::Keep, true));
        self.size = finder.size;
        change.apply(value, call.context()).map(|()| true)
    }
}

impl ChangeFinder {
    /// The change from `old` to the value of the expression. `old` is within so many documents of the whole value.
    fn find(
        &mut self,
        expression: &Expression,
        scope: &Scope<'_>,
        old: &Bson,
        level: usize,
    ) -> Result<Change> {
        scope.cx.step(1)?;
        let change = match (&expression.node, old) {
            _ if refers_to(expression, scope, old) => Some(Change::Keep),
            (ExpressionNode::Object(fields), Bson::Document(old))
                if fields.iter().map(|(name, _)| name).eq(old.keys()) =>
            {
                Some(self.of_fields(fields, scope, old, level)?)
            }
            (ExpressionNode::Call { operator, arguments }, _) => {
                self.of_call(&Call { operator, arguments, given: &[], scope: *scope }, old, level)?
            }
            _ => None,
        };
        if let Some(change) = change {
            return Ok(change);
        }
        let new = expression.eval(scope)?.map(|new| new.keep(scope.cx)).transpose()?;
        self.is_valid &= new.is_some();
        Ok(self.replace(old, new.unwrap_or_default(), level))
    }

    /// `None` if the call does not extend `old`. Nothing was evaluated then.
    fn of_call(&mut self, call: &Call<'_>, old: &Bson, level: usize) -> Result<Option<Change>> {
        let (scope, arguments) = (&call.scope, call.arguments);
        let mut of_argument = |position: usize, scope: &Scope<'_>| {
            arguments[position].as_ref().map(|argument| self.find(argument, scope, old, level)).transpose()
        };
        let position = || arguments.iter().flatten().position(|argument| refers_to(argument, scope, old));
        match (call.name(), old) {
            ("$cond", _) => of_argument(conditional::cond_branch(call)?, scope),
            ("$switch", _) => of_argument(conditional::switch_branch(call)?, scope),
            ("$let", _) => {
                let values: Vec<_> =
                    (0..call.len() - 1).map(|value| call.peek(value)).collect::<Result<_>>()?;
                of_argument(values.len(), &scope.within(&scope.binding(&values)))
            }
            ("$concat", Bson::String(_)) | ("$concatArrays", Bson::Array(_)) => {
                position().map(|position| self.surround(call, position, old, level)).transpose()
            }
            ("$setUnion", _) if position() == Some(0) => self.unite(call, old, level),
            ("$mergeObjects", Bson::Document(old)) if position() == Some(0) => {
                self.merge(call, old, level).map(Some)
            }
            _ => Ok(None),
        }
    }

    /// `old` must have all these fields.
    fn of_fields(
        &mut self,
        fields: &[(String, Expression)],
        scope: &Scope<'_>,
        old: &Document,
        level: usize,
    ) -> Result<Change> {
        let mut changes = Vec::with_capacity(fields.len());
        for (name, expression) in fields {
            let old = old.get(name).expect("the caller has compared the names");
            changes.push((name.clone(), self.find(expression, scope, old, level + 1)?));
        }
        Ok(Change::Fields(changes))
    }

    /// For a concatenation that has `old` at this position.
    fn surround(&mut self, call: &Call<'_>, position: usize, old: &Bson, level: usize) -> Result<Change> {
        let mut sides = [Bson::Null, Bson::Null];
        for (side, arguments) in
            sides.iter_mut().zip([&call.arguments[..position], &call.arguments[position + 1..]])
        {
            *side = result_of(&Call { arguments, ..*call })?;
            if matches!(side, Bson::Null) {
                return Ok(self.replace(old, Bson::Null, level));
            }
        }
        sides.iter().filter_map(Bson::as_array).flatten().for_each(|element| self.count(element, level + 1));
        let text_bytes: usize = sides.iter().filter_map(Bson::as_str).map(str::len).sum();
        self.size.grow(text_bytes);
        self.is_valid &=
            limit::check_string_len(call.name(), old.as_str().map_or(0, str::len) + text_bytes).is_ok();
        let [before, after] = sides;
        Ok(Change::Surround(before, after))
    }

    /// `None` unless `old` is sorted like the result of a union.
    fn unite(&mut self, call: &Call<'_>, old: &Bson, level: usize) -> Result<Option<Change>> {
        let Bson::Array(members) = old else { return Ok(None) };
        let compare =
            |a: &Bson, b: &Bson| call.context().collation().compare(&Value::from(a), &Value::from(b));
        if !self.is_set {
            call.context().read(&Value::from(old))?;
            if !members.is_sorted_by(|a, b| compare(a, b).is_lt()) {
                return Ok(None);
            }
        }
        // The union orders encoded documents by all their fields, but its copies lack those with repeated names.
        let mut values = Vec::new();
        for position in 1..call.len() {
            let operand = call.peek(position)?;
            let is_array = operand.as_ref().is_some_and(|operand| operand.array().is_some());
            self.is_valid &= !matches!(&operand, Some(Operand::Borrowed(value)) if !is_canonical(value, limits::NESTING_MAX));
            values.push(operand);
            if !is_array {
                break;
            }
        }
        let given: Vec<_> =
            values.iter().map(|value| Cell::from(value.as_ref().map(Operand::value))).collect();
        let Bson::Array(others) =
            result_of(&Call { arguments: &call.arguments[1..], given: &given, ..*call })?
        else {
            return Ok(Some(self.replace(old, Bson::Null, level)));
        };
        let mut added = Vec::new();
        for other in others {
            call.context().read(&Value::from(&other))?;
            if let Err(position) = members.binary_search_by(|member| compare(member, &other)) {
                self.count(&other, level + 1);
                added.push((position, other));
            }
        }
        Ok(Some(Change::Insert(added)))
    }

    fn merge(&mut self, call: &Call<'_>, old: &Document, level: usize) -> Result<Change> {
        if let [_, Some(other)] = call.arguments
            && let Some(fields) = other.as_object()
            && fields.iter().all(|(name, _)| old.contains_key(name))
        {
            return self.of_fields(fields, &call.scope, old, level);
        }
        let mut changes = Vec::new();
        if let Bson::Document(others) = result_of(&Call { given: &[Cell::Missing], ..*call })? {
            for (name, new) in others {
                let change = match old.get(&name) {
                    Some(old) => self.replace(old, new, level + 1),
                    None => {
                        self.size.grow(2 * name.len() + FIELD_BYTES);
                        self.count(&new, level + 1);
                        Change::Replace(new)
                    }
                };
                changes.push((name, change));
            }
        }
        Ok(Change::Fields(changes))
    }

    fn replace(&mut self, old: &Bson, new: Bson, level: usize) -> Change {
        let removed = if level == 0 { self.size } else { Size::of(old) };
        self.size.memory -= removed.memory;
        self.size.limited -= removed.limited;
        self.count(&new, level);
        Change::Replace(new)
    }

    /// Counts a value that is added within so many documents and arrays.
    fn count(&mut self, new: &Bson, level: usize) {
        let added = Size::of(new);
        self.size.memory += added.memory;
        self.size.limited += added.limited;
        self.is_valid &= limit::fits_below(new, level);
    }
}

/// Whether the expression is a variable, or a path in one, that has this very value.
fn refers_to(expression: &Expression, scope: &Scope<'_>, value: &Bson) -> bool {
    let ExpressionNode::Variable { depth, slot, path } = &expression.node else { return false };
    let Some(Operand::Borrowed(variable)) = scope.variable(*depth, *slot, None) else { return false };
    let mut parts = path.iter().flat_map(|path| path.parts());
    let found = parts.try_fold(variable, |parent, part| parent.as_document()?.get(&part.name));
    found.is_some_and(|found| is_same(&found, &Value::from(value)))
}

/// The result of an operator that is never missing, with its memory counted.
fn result_of(call: &Call<'_>) -> Result<Bson> {
    let held = call.context().memory.used();
    let result = (call.operator.apply)(call)?;
    call.context().release_to(held, limit::result_bytes(&result))?;
    Ok(result.map(Operand::into_bson).unwrap_or_default())
}

impl Change {
    fn apply(self, value: &mut Bson, cx: &EvalContext) -> Result<()> {
        match (self, value) {
            (Change::Keep, _) => {}
            (Change::Replace(new), value) => *value = new,
            (Change::Surround(Bson::String(before), Bson::String(after)), Bson::String(text)) => {
                if !before.is_empty() {
                    cx.step(text.len() / BYTES_PER_STEP)?;
                    text.insert_str(0, &before);
                }
                text.push_str(&after);
            }
            (Change::Surround(Bson::Array(before), Bson::Array(after)), Bson::Array(elements)) => {
                if !before.is_empty() {
                    cx.step(elements.len() / MOVED_ELEMENTS_PER_STEP)?;
                    elements.splice(..0, before);
                }
                elements.extend(after);
            }
            (Change::Insert(added), Bson::Array(elements)) => {
                let mut placed = added.first().map_or(elements.len(), |(position, _)| *position);
                cx.step((elements.len() - placed) / MOVED_ELEMENTS_PER_STEP)?;
                let mut rest = elements.split_off(placed).into_iter();
                for (position, element) in added {
                    elements.extend(rest.by_ref().take(position - placed));
                    elements.push(element);
                    placed = position;
                }
                elements.extend(rest);
            }
            (Change::Fields(changes), Bson::Document(document)) => {
                for (name, change) in changes {
                    change.apply(document.entry(name).or_insert(Bson::Null), cx)?;
                }
            }
            _ => unreachable!("a change was found for the type of its value"),
        }
        Ok(())
    }
}
