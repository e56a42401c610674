//! The combinations of values that a document has at several paths: the keys of an index, and of a sort by several fields.
//!
//! An array on a path stands for each of its elements, and fields in the same array are combined element by element. Always
//! holds: only one array is expanded at a time, so the elements of different arrays are never combined.

use base::{Code, Error, Result};
use smallvec::SmallVec;

use crate::value::{ArrayRef, DocRef, Value};

/// Where a document has arrays: the position of the path, and of the component that has the array. Sorted.
pub type Arrays = SmallVec<[(u16, u16); 2]>;
/// Gets a combination of values, with `None` for absent ones, and the arrays that it comes from.
type Visit<'v, 'a> = dyn FnMut(&[Option<Value<'a>>], &Arrays) -> Result<()> + 'v;
type Fields<'a, 's> = SmallVec<[Field<'a, 's>; 4]>;

/// Which elements of an array count if a path takes one from a position, as `a.0` does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// The one at the position, and documents, in which the number can be the name of a field too.
    Documents,
    /// All. Those that are no documents have an absent value. Indexes that earlier versions have written have these too.
    All,
}

/// The position of a field's path in the document.
#[derive(Clone, Copy)]
struct Field<'a, 's> {
    /// Its dotted path.
    path: &'s str,
    /// The number of bytes of the path that were followed.
    consumed: usize,
    /// The number of components that were followed.
    component: u16,
    /// The value at this position; `None` if the field is absent.
    at: Option<Value<'a>>,
    /// Whether `at` is the final value: no component and no array is left to follow.
    done: bool,
}

/// Calls `visit` for every combination of values at these paths. Fails with `CannotIndexParallelArrays` (171) if two paths
/// have different arrays.
pub fn walk<'a, 's>(
    paths: impl Iterator<Item = &'s str>,
    document: DocRef<'a>,
    others: Others,
    visit: &mut Visit<'_, 'a>,
) -> Result<()> {
    let start =
        |path| Field { path, consumed: 0, component: 0, at: Some(Value::Document(document)), done: false };
    expand(paths.map(start).collect(), &Arrays::new(), others, visit)
}

/// Follows the path of every field to its end or to the next array, and then expands that array.
fn expand<'a>(
    mut fields: Fields<'a, '_>,
    arrays: &Arrays,
    others: Others,
    visit: &mut Visit<'_, 'a>,
) -> Result<()> {
    let mut array = None;
    for field in &mut fields {
        let Some(met) = field.advance() else { continue };
        match array {
            None => array = Some((met, field.prefix())),
            Some((_, prefix)) if prefix == field.prefix() => {}
            Some((_, prefix)) => return Err(parallel_arrays(field.prefix(), prefix)),
        }
    }
    let Some((array, prefix)) = array else {
        let values: SmallVec<[Option<Value<'a>>; 4]> = fields.iter().map(|field| field.at).collect();
        return visit(&values, arrays);
    };
    let mut arrays = arrays.clone();
    let at_array = |field: &Field<'_, '_>| !field.done && field.prefix() == prefix;
    for (position, field) in (0_u16..).zip(&fields) {
        if at_array(field) {
            add_arrays(&mut arrays, &SmallVec::from_slice(&[(position, field.component.saturating_sub(1))]));
        }
    }
    if array.is_empty() {
        let empty = fields.iter().map(|field| if at_array(field) { field.of_empty_array() } else { *field });
        return expand(empty.collect(), &arrays, others, visit);
    }
    let met = || fields.iter().filter(|field| at_array(field));
    let positioned = met().filter(|field| field.element_at_position(array).is_some()).count();
    let has_positions = others == Others::Documents && positioned > 0;
    if has_positions && positioned < met().count() {
        return expand_with_positions(&fields, &at_array, array, (&arrays, others), visit);
    }
    for element in array.iter().filter(|element| !has_positions || matches!(element, Value::Document(_))) {
        let next =
            fields.iter().map(|field| if at_array(field) { field.of_element(element) } else { *field });
        expand(next.collect(), &arrays, others, visit)?;
    }
    expand_positions(&fields, &at_array, array, (&arrays, others), visit)
}

/// Combines each element with those at the positions that other paths name, as in `a` and `a.0.b`.
fn expand_with_positions<'a>(
    fields: &Fields<'a, '_>,
    at_array: &dyn Fn(&Field<'_, '_>) -> bool,
    array: ArrayRef<'a>,
    (arrays, others): (&Arrays, Others),
    visit: &mut Visit<'_, 'a>,
) -> Result<()> {
    for element in array.iter() {
        let next = fields.iter().map(|field| match field.element_at_position(array) {
            _ if !at_array(field) => *field,
            Some(positioned) => field.past_position(positioned),
            None => field.of_element(element),
        });
        expand(next.collect(), arrays, others, visit)?;
        // The number can be the name of a field too.
        let Value::Document(document) = element else { continue };
        let is_name = |field: &Field<'_, '_>| {
            field.position().is_some() && document.get(field.next_component()).is_some()
        };
        if fields.iter().any(|field| at_array(field) && is_name(field)) {
            let next =
                fields.iter().map(|field| if at_array(field) { field.of_element(element) } else { *field });
            expand(next.collect(), arrays, others, visit)?;
        }
    }
    Ok(())
}

/// A numeric component can also be a position in an array: `a.0` is the first element of `a`.
fn expand_positions<'a>(
    fields: &Fields<'a, '_>,
    at_array: &dyn Fn(&Field<'_, '_>) -> bool,
    array: ArrayRef<'a>,
    (arrays, others): (&Arrays, Others),
    visit: &mut Visit<'_, 'a>,
) -> Result<()> {
    let mut any = false;
    let mut next = Fields::new();
    for field in fields {
        let element = at_array(field).then(|| field.element_at_position(array)).flatten();
        any |= element.is_some();
        next.push(match element {
            Some(element) => field.past_position(element),
            None if at_array(field) => field.absent(),
            None => *field,
        });
    }
    if any { expand(next, arrays, others, visit) } else { Ok(()) }
}

impl<'a, 's> Field<'a, 's> {
    /// Follows the path through documents. Returns the next array on it, or `None` at its end.
    fn advance(&mut self) -> Option<ArrayRef<'a>> {
        while !self.done {
            match self.at {
                Some(Value::Array(array)) => return Some(array),
                Some(Value::Document(document)) if !self.rest().is_empty() => self.step(document),
                _ => {
                    if !self.rest().is_empty() {
                        self.at = None;
                    }
                    self.done = true;
                }
            }
        }
        None
    }

    /// Follows one component.
    fn step(&mut self, document: DocRef<'a>) {
        let name = self.next_component();
        self.at = document.get(name);
        self.consume(name);
    }

    fn consume(&mut self, name: &str) {
        self.consumed = (self.consumed + name.len() + 1).min(self.path.len());
        self.component = self.component.saturating_add(1);
    }

    fn rest(&self) -> &'s str {
        self.path.get(self.consumed..).unwrap_or_default()
    }

    fn next_component(&self) -> &'s str {
        let rest = self.rest();
        rest.split_once('.').map_or(rest, |(name, _)| name)
    }

    /// The part of the path that was followed.
    fn prefix(&self) -> &'s str {
        self.path.get(..self.consumed).unwrap_or_default().trim_end_matches('.')
    }

    /// The array position that the next component denotes, if it is numeric.
    fn position(&self) -> Option<usize> {
        let name = self.next_component();
        let canonical = name == "0" || !name.starts_with('0');
        if canonical && name.bytes().all(|byte| byte.is_ascii_digit()) { name.parse().ok() } else { None }
    }

    fn element_at_position(&self, array: ArrayRef<'a>) -> Option<Value<'a>> {
        self.position().and_then(|position| array.get(position))
    }

    fn past_position(&self, element: Value<'a>) -> Field<'a, 's> {
        let mut next = *self;
        next.consume(self.next_component());
        next.at = Some(element);
        next
    }

    /// The field within an element. At the end of the path, it is the element itself. Otherwise, only a document can
    /// have it.
    fn of_element(&self, element: Value<'a>) -> Field<'a, 's> {
        if self.rest().is_empty() {
            return Field { at: Some(element), done: true, ..*self };
        }
        match element {
            Value::Document(_) => Field { at: Some(element), ..*self },
            _ => self.absent(),
        }
    }

    fn of_empty_array(&self) -> Field<'a, 's> {
        if self.rest().is_empty() {
            return Field { at: Some(Value::Undefined), done: true, ..*self };
        }
        self.absent()
    }

    fn absent(&self) -> Field<'a, 's> {
        Field { at: None, done: true, ..*self }
    }
}

/// Adds arrays to others. The result stays sorted.
pub fn add_arrays(into: &mut Arrays, met: &Arrays) {
    for array in met {
        if let Err(position) = into.binary_search(array) {
            into.insert(position, *array);
        }
    }
}

fn parallel_arrays(one: &str, other: &str) -> Error {
    let last = |path: &str| path.rsplit('.').next().unwrap_or_default().to_owned();
    let message = format!("cannot index parallel arrays [{}] [{}]", last(one), last(other));
    Error::new(Code::CANNOT_INDEX_PARALLEL_ARRAYS, message)
}
