//! `$push`: inserts values into an array, then sorts and truncates it.

use std::ops::Range;

use base::{Error, Result};
use bson::{Bson, Document};

use super::operator::{Change, Site, kind_name};
use crate::context::EvalContext;
use crate::number::Number;
use crate::path::Part;
use crate::sort::{SortDirection, SortSpec};
use crate::value::{DocRef, Value};

/// The operator's clauses.
#[derive(Debug)]
pub(super) struct Push {
    values: Vec<Bson>,
    /// Where to insert; negative counts from the end. `None`: at the end.
    position: Option<i64>,
    sort: Option<ElementOrder>,
    /// How many elements to keep; negative keeps the last ones.
    slice: Option<i64>,
}

#[derive(Debug)]
enum ElementOrder {
    Whole { descending: bool },
    ByFields(SortSpec),
}

impl Push {
    /// Reads a value, or clauses that begin with `$each`.
    pub(super) fn parse(argument: &Bson) -> Result<Push> {
        match argument {
            Bson::Document(clauses) if clauses.contains_key("$each") => parse_clauses(clauses),
            value => Ok(Push { values: vec![value.clone()], position: None, sort: None, slice: None }),
        }
    }

    /// Whether it puts the values at the end of any array.
    pub(super) fn appends(&self) -> bool {
        self.position.is_none() && self.sort.is_none()
    }

    /// Where the values go in an array of this length, the values, and the positions that stay afterwards. `None` if it sorts or adds nothing.
    pub(super) fn insertion(&self, length: usize) -> Option<(usize, &[Bson], Range<usize>)> {
        let window = self.window(length + self.values.len());
        (self.sort.is_none() && !self.values.is_empty())
            .then(|| (insert_position(self.position, length), &self.values[..], window))
    }

    fn window(&self, length: usize) -> Range<usize> {
        let kept = self
            .slice
            .map_or(usize::MAX, |slice| usize::try_from(slice.unsigned_abs()).unwrap_or(usize::MAX));
        if self.slice.is_some_and(i64::is_negative) {
            length.saturating_sub(kept)..length
        } else {
            0..kept.min(length)
        }
    }

    /// An absent field counts as an empty array.
    pub(super) fn create(&self, site: &Site<'_>) -> Result<Bson> {
        let mut elements = Vec::new();
        self.apply(&mut elements, site.cx)?;
        Ok(Bson::Array(elements))
    }

    /// Inserts the values, and sorts and truncates the array.
    pub(super) fn modify(&self, value: &mut Bson, site: &Site<'_>) -> Result<Change> {
        let Bson::Array(elements) = value else {
            return Err(Error::bad_value(format!(
                "The field '{}' must be an array but is of type {} in document {}",
                site.dotted(),
                kind_name(value),
                site.shown_id()
            )));
        };
        let before = elements.len();
        self.apply(elements, site.cx)?;
        // As in MongoDB, an insertion or a sort counts as a change, also if the array ends up the same.
        let is_same =
            self.values.is_empty() && elements.len() == before && (self.sort.is_none() || before == 0);
        Ok(if is_same { Change::Same } else { Change::Written })
    }

    fn apply(&self, elements: &mut Vec<Bson>, cx: &EvalContext) -> Result<()> {
        cx.step(self.values.len())?;
        let at = insert_position(self.position, elements.len());
        elements.splice(at..at, self.values.iter().cloned());
        if let Some(order) = &self.sort {
            order.sort(elements, cx)?;
        }
        let window = self.window(elements.len());
        elements.truncate(window.end);
        elements.drain(..window.start);
        Ok(())
    }
}

fn insert_position(position: Option<i64>, len: usize) -> usize {
    let Some(position) = position else { return len };
    let distance = usize::try_from(position.unsigned_abs()).unwrap_or(usize::MAX);
    if position >= 0 { distance.min(len) } else { len.saturating_sub(distance) }
}

impl ElementOrder {
    fn sort(&self, elements: &mut [Bson], cx: &EvalContext) -> Result<()> {
        let mut sort_by = |parts: &[Part], descending: bool| {
            cx.step(elements.len())?;
            elements.sort_by(|a, b| {
                let (a, b) = if descending { (b, a) } else { (a, b) };
                cx.collation().compare(&at_path(Value::from(a), parts), &at_path(Value::from(b), parts))
            });
            Ok(())
        };
        match self {
            ElementOrder::Whole { descending } => sort_by(&[], *descending),
            // One stable sort for each field, the least significant first, so that it can be cancelled between them.
            ElementOrder::ByFields(spec) => spec.keys.iter().rev().try_for_each(|(path, direction)| {
                sort_by(path.parts(), *direction == SortDirection::Descending)
            }),
        }
    }
}

/// The value at the path, null when it is absent. The path enters arrays only by index.
fn at_path<'a>(value: Value<'a>, parts: &[Part]) -> Value<'a> {
    let Some((part, rest)) = parts.split_first() else { return value };
    let inner = match value {
        Value::Document(document) => document.get(&part.name),
        Value::Array(array) => part.index.and_then(|index| array.get(index as usize)),
        _ => None,
    };
    inner.map_or(Value::Null, |inner| at_path(inner, rest))
}

fn parse_clauses(clauses: &Document) -> Result<Push> {
    let mut push = Push { values: Vec::new(), position: None, sort: None, slice: None };
    for (name, argument) in clauses {
        match name.as_str() {
            "$each" => push.values = each(argument)?,
            "$position" => push.position = Some(integer("$position", argument)?),
            "$slice" => push.slice = Some(integer("$slice", argument)?),
            "$sort" => push.sort = Some(element_order(argument)?),
            other => return Err(Error::bad_value(format!("Unrecognized clause in $push: {other}"))),
        }
    }
    Ok(push)
}

fn each(argument: &Bson) -> Result<Vec<Bson>> {
    match argument {
        Bson::Array(values) => Ok(values.clone()),
        other => Err(Error::bad_value(format!(
            "The argument to $each in $push must be an array but it was of type: {}",
            kind_name(other)
        ))),
    }
}

fn integer(clause: &str, argument: &Bson) -> Result<i64> {
    Number::of(&Value::from(argument)).and_then(Number::integer).ok_or_else(|| {
        Error::bad_value(format!(
            "The value for {clause} must be an integer value but was given type: {}",
            kind_name(argument)
        ))
    })
}

fn element_order(argument: &Bson) -> Result<ElementOrder> {
    let Bson::Document(pattern) = argument else {
        return match Number::of(&Value::from(argument)).map(Number::integer) {
            Some(Some(1)) => Ok(ElementOrder::Whole { descending: false }),
            Some(Some(-1)) => Ok(ElementOrder::Whole { descending: true }),
            Some(_) => Err(Error::bad_value("The $sort element value must be either 1 or -1")),
            None => Err(Error::bad_value(
                "The $sort is invalid: use 1/-1 to sort the whole element, or {field:1/-1} to sort embedded \
                 fields",
            )),
        };
    };
    SortSpec::of_elements(DocRef::Tree(pattern)).map(ElementOrder::ByFields)
}
