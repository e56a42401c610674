//! `$addToSet`: appends the values that an array does not contain yet.

use std::collections::{HashMap, HashSet};

use base::{Code, Error, Result, StepCounter};
use bson::Bson;

use super::assign::shown_document;
use super::operator::{Change, Site, kind_name};
use crate::collation::Collation;
use crate::context::{EvalContext, Variables};
use crate::value::{ArrayRef, Value};

/// Number of comparisons above which a set of encoded keys is faster than comparing all pairs.
const COMPARISONS_MAX: usize = 1_000;
/// So few values are compared with the elements of any array.
const COMPARED_VALUES_MAX: usize = 4;
/// Steps for encoding a value and looking it up in that set.
const KEY_STEPS: u64 = 4;

/// The values to add, without duplicates.
#[derive(Debug)]
pub(super) struct AddToSet(Vec<Bson>);

impl AddToSet {
    /// Reads a value, or `{$each: [..]}`.
    pub(super) fn parse(argument: &Bson, variables: &Variables) -> Result<AddToSet> {
        let mut distinct = Vec::new();
        match each(argument)? {
            Some(values) => {
                add_missing(&mut distinct, values, &variables.collation, &variables.steps)?;
            }
            None => distinct.push(argument.clone()),
        }
        Ok(AddToSet(distinct))
    }

    /// An absent field counts as an empty array.
    pub(super) fn create(&self) -> Bson {
        Bson::Array(self.0.clone())
    }

    /// The values that an array has, and those that it lacks.
    pub(super) fn partition(
        &self,
        elements: ArrayRef<'_>,
        cx: &EvalContext,
    ) -> Result<(Vec<Bson>, Vec<Bson>)> {
        let (collation, mut is_present) = (cx.collation(), vec![false; self.0.len()]);
        if self.0.len() > COMPARED_VALUES_MAX {
            let positions: HashMap<_, _> =
                self.0.iter().map(|value| key_of(&value.into(), collation)).zip(0..).collect();
            for element in elements.iter() {
                cx.steps.take(KEY_STEPS)?;
                positions
                    .get(&key_of(&element, collation))
                    .into_iter()
                    .for_each(|at: &usize| is_present[*at] = true);
            }
        } else {
            for (value, is_present) in self.0.iter().zip(&mut is_present) {
                cx.step(elements.len())?;
                *is_present = elements.iter().any(|element| collation.equal(&element, &value.into()));
            }
        }
        let mut is_present = is_present.into_iter();
        Ok(self.0.iter().cloned().partition(|_| is_present.next() == Some(true)))
    }

    /// Appends the missing values.
    pub(super) fn modify(&self, value: &mut Bson, site: &Site<'_>) -> Result<Change> {
        let Bson::Array(elements) = value else {
            return Err(Error::bad_value(format!(
                "Cannot apply $addToSet to non-array field. Field named '{}' has non-array type {}",
                site.name(),
                kind_name(value)
            )));
        };
        let collation = site.cx.collation();
        Ok(if add_missing(elements, &self.0, collation, &site.cx.steps)? {
            Change::Written
        } else {
            Change::Same
        })
    }
}

fn each(argument: &Bson) -> Result<Option<&Vec<Bson>>> {
    let Bson::Document(clauses) = argument else { return Ok(None) };
    match clauses.iter().next() {
        Some((name, Bson::Array(values))) if name == "$each" => {
            if clauses.len() > 1 {
                return Err(Error::bad_value(format!(
                    "Found unexpected fields after $each in $addToSet: {}",
                    shown_document(clauses)
                )));
            }
            Ok(Some(values))
        }
        Some((name, other)) if name == "$each" => Err(Error::new(
            Code::TYPE_MISMATCH,
            format!(
                "The argument to $each in $addToSet must be an array but it was of type {}",
                kind_name(other)
            ),
        )),
        _ => Ok(None),
    }
}

/// Appends the missing values. Returns whether there were any.
fn add_missing(
    elements: &mut Vec<Bson>,
    values: &[Bson],
    collation: &Collation,
    steps: &StepCounter,
) -> Result<bool> {
    let before = elements.len();
    if values.len() > COMPARED_VALUES_MAX
        && values.len().saturating_mul(before + values.len()) > COMPARISONS_MAX
    {
        let mut keys = HashSet::with_capacity(before + values.len());
        for element in elements.iter() {
            steps.take(KEY_STEPS)?;
            keys.insert(key_of(&element.into(), collation));
        }
        for value in values {
            steps.take(KEY_STEPS)?;
            if keys.insert(key_of(&value.into(), collation)) {
                elements.push(value.clone());
            }
        }
        return Ok(elements.len() > before);
    }
    for value in values {
        steps.take(elements.len() as u64)?;
        let wanted = Value::from(value);
        if !elements.iter().any(|element| collation.equal(&Value::from(element), &wanted)) {
            elements.push(value.clone());
        }
    }
    Ok(elements.len() > before)
}

/// A key that is equal for values that compare equal.
fn key_of(value: &Value<'_>, collation: &Collation) -> Vec<u8> {
    let mut key = Vec::new();
    collation.encode(value, &mut key);
    key
}
