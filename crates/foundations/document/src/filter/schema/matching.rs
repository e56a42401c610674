//! Decides whether a value satisfies a schema. It stops at the first rule that the value breaks.

use std::collections::BTreeSet;

use base::Result;
use bson::{Bson, Document};

use super::{Additional, Dependency, Schema, Test};
use crate::EvalContext;
use crate::collation::Collation;
use crate::filter::Comparison;
use crate::key;
use crate::number::arithmetic::Numeric;
use crate::value::{ArrayRef, DocRef, Kind, Value};

impl Schema {
    pub(super) fn accepts(&self, value: &Value<'_>, cx: &EvalContext) -> Result<bool> {
        for rule in &self.rules {
            cx.touch(value)?;
            if !rule.test.accepts(value, cx)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Test {
    /// Whether a value satisfies the rule, or is of a type that the rule says nothing about.
    pub(super) fn accepts(&self, value: &Value<'_>, cx: &EvalContext) -> Result<bool> {
        match (self, value) {
            (Test::Type(types), _) => Ok(types.contains(value)),
            (Test::Encrypted(types), _) => Ok(match (original_type(value), types) {
                (None, _) => false,
                (Some(original), Some(types)) => types.kinds().contains(&original),
                (Some(_), None) => true,
            }),
            (Test::OneOfValues(keys), _) => Ok(keys.contains(&canonical_key(value))),
            (Test::AllOf(schemas), _) => Ok(matching(schemas, value, cx)?.len() == schemas.len()),
            (Test::AnyOf(schemas), _) => Ok(!matching(schemas, value, cx)?.is_empty()),
            (Test::OneOf(schemas), _) => Ok(matching(schemas, value, cx)?.len() == 1),
            (Test::Not(schema), _) => Ok(!schema.accepts(value, cx)?),
            (Test::Pattern(regex), Value::String(text)) => regex.is_match(text, cx),
            (Test::Length(limit), Value::String(text)) => Ok(limit.allows(text.chars().count() as u64)),
            (Test::MultipleOf(_) | Test::Bound { .. }, _) => Ok(self.accepts_number(value)),
            (_, Value::Array(items)) => self.accepts_items(*items, cx),
            (_, Value::Document(fields)) => self.accepts_fields(*fields, cx),
            _ => Ok(true),
        }
    }

    fn accepts_number(&self, value: &Value<'_>) -> bool {
        let Some(number) = Numeric::of(value) else { return true };
        match self {
            Test::MultipleOf(divisor) => {
                let remainder = number.to_decimal().remainder(divisor.to_decimal());
                number.number().is_finite() && remainder.is_zero()
            }
            Test::Bound { limit, is_minimum, exclusive } => {
                let comparison = match (is_minimum, exclusive.unwrap_or(false)) {
                    (true, false) => Comparison::Gte,
                    (true, true) => Comparison::Gt,
                    (false, false) => Comparison::Lte,
                    (false, true) => Comparison::Lt,
                };
                comparison.holds(Some(value), &Value::from(limit), Collation::simple())
            }
            _ => true,
        }
    }

    fn accepts_items(&self, items: ArrayRef<'_>, cx: &EvalContext) -> Result<bool> {
        match self {
            Test::ItemCount(limit) => Ok(limit.allows(items.len() as u64)),
            Test::UniqueItems => Ok(duplicate(items, cx)?.is_none()),
            Test::EachItem(schema) => Ok(rejected(schema, items, 0, cx)?.is_none()),
            Test::FirstItems(schemas) => {
                for (schema, item) in schemas.iter().zip(items.iter()) {
                    if !schema.accepts(&item, cx)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Test::ItemsAfter(first, Additional::Forbidden) => Ok(items.len() <= *first),
            Test::ItemsAfter(first, Additional::Schema(schema)) => {
                Ok(rejected(schema, items, *first, cx)?.is_none())
            }
            _ => Ok(true),
        }
    }

    fn accepts_fields(&self, fields: DocRef<'_>, cx: &EvalContext) -> Result<bool> {
        match self {
            Test::Required(names) => Ok(missing(names, fields, cx)?.is_empty()),
            Test::PropertyCount(limit) => Ok(limit.allows(fields.iter().count() as u64)),
            Test::Properties(properties) => {
                for (name, schema) in properties {
                    if let Some(value) = cx.find_field(fields, name)?
                        && !schema.accepts(&value, cx)?
                    {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Test::PatternProperties(rules) => {
                for (regex, schema) in rules {
                    for (name, value) in fields.iter() {
                        if regex.is_match(name, cx)? && !schema.accepts(&value, cx)? {
                            return Ok(false);
                        }
                    }
                }
                Ok(true)
            }
            Test::OtherProperties { allowed, .. } => {
                for (name, value) in fields.iter() {
                    let accepted = match allowed {
                        _ if !self.is_other(name, cx)? => true,
                        Additional::Forbidden => false,
                        Additional::Schema(schema) => schema.accepts(&value, cx)?,
                    };
                    if !accepted {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            Test::Dependencies(dependencies) => {
                for (name, dependency) in dependencies {
                    if cx.find_field(fields, name)?.is_some() && !dependency.is_met(fields, cx)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            _ => Ok(true),
        }
    }

    /// Whether a field is an additional one.
    pub(super) fn is_other(&self, name: &str, cx: &EvalContext) -> Result<bool> {
        let Test::OtherProperties { names, patterns, .. } = self else { return Ok(false) };
        if names.contains(name) {
            return Ok(false);
        }
        for pattern in patterns {
            if pattern.is_match(name, cx)? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl Dependency {
    pub(super) fn is_met(&self, fields: DocRef<'_>, cx: &EvalContext) -> Result<bool> {
        match self {
            Dependency::Properties(names) => Ok(missing(names, fields, cx)?.is_empty()),
            Dependency::Schema(schema) => schema.matches(fields, cx),
        }
    }
}

/// The names that the document has no field for.
pub(super) fn missing<'n>(names: &'n [String], fields: DocRef<'_>, cx: &EvalContext) -> Result<Vec<&'n str>> {
    let mut missing = Vec::new();
    for name in names {
        if cx.find_field(fields, name)?.is_none() {
            missing.push(name.as_str());
        }
    }
    Ok(missing)
}

/// The type that an encrypted value had: binary data of subtype 6 consists of the algorithm, the id of the key (16 bytes), the
/// type, and the encrypted value. `None` if the value was not encrypted.
pub(super) fn original_type(value: &Value<'_>) -> Option<Kind> {
    let Value::Binary { subtype: 6, bytes } = value else { return None };
    Some(Kind(bytes.get(17).map_or(0, |kind| i32::from(*kind))))
}

/// The positions of the schemas that a value satisfies.
pub(super) fn matching(schemas: &[Schema], value: &Value<'_>, cx: &EvalContext) -> Result<Vec<usize>> {
    let mut found = Vec::new();
    for (position, schema) in schemas.iter().enumerate() {
        cx.step(1)?;
        if schema.accepts(value, cx)? {
            found.push(position);
        }
    }
    Ok(found)
}

/// The position of the first item from `first` on that the schema rejects.
pub(super) fn rejected(
    schema: &Schema,
    items: ArrayRef<'_>,
    first: usize,
    cx: &EvalContext,
) -> Result<Option<usize>> {
    for (position, item) in items.iter().enumerate().skip(first) {
        if !schema.accepts(&item, cx)? {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// The first item that equals an earlier one.
pub(super) fn duplicate(items: ArrayRef<'_>, cx: &EvalContext) -> Result<Option<Bson>> {
    let held = cx.memory.used();
    let mut seen = BTreeSet::new();
    let mut found = None;
    for item in items.iter() {
        cx.read(&item)?;
        let key = canonical_key(&item);
        cx.hold(size_of::<Vec<u8>>() + key.len())?;
        if !seen.insert(key) {
            found = Some(item.to_bson());
            break;
        }
    }
    cx.release_to(held, 0)?;
    Ok(found)
}

/// Equal values have equal keys, and no others. Numbers of different types are equal if their values are. Documents are equal
/// if they have the same fields, in any order.
pub(super) fn canonical_key(value: &Value<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    match value {
        Value::Document(_) | Value::Array(_) => key::encode(&Value::from(&sorted(value.to_bson())), &mut out),
        value => key::encode(value, &mut out),
    }
    out
}

/// The value with the fields of all documents in the order of their names.
fn sorted(value: Bson) -> Bson {
    match value {
        Bson::Document(document) => {
            let mut fields: Vec<(String, Bson)> =
                document.into_iter().map(|(name, value)| (name, sorted(value))).collect();
            fields.sort_by(|(left, _), (right, _)| left.cmp(right));
            Bson::Document(Document::from_iter(fields))
        }
        Bson::Array(items) => Bson::Array(items.into_iter().map(sorted).collect()),
        other => other,
    }
}
