//! Parses schemas, with MongoDB's errors.
//!
//! Each keyword has an arm in one of the functions that [`schema`] calls. Their order is the order in which failures are
//! reported, whatever the order of the keywords in the schema is. The nesting of the document bounds the recursion.

use std::collections::BTreeSet;

use base::{Error, Result};
use bson::Bson;

use super::matching::canonical_key;
use super::{Additional, Dependency, Limit, Rule, Schema, Test};
use crate::Variables;
use crate::display::show_value;
use crate::filter::{Regex, TypeSet};
use crate::number::Number;
use crate::number::arithmetic::Numeric;
use crate::value::{ArrayRef, DocRef, Kind, Value};

/// Steps for parsing one keyword.
const KEYWORD_STEPS: u64 = 4;

/// The keywords of draft 4 that MongoDB refuses.
const UNSUPPORTED: [&str; 6] = ["$ref", "$schema", "default", "definitions", "format", "id"];

const KNOWN: [&str; 31] = [
    "additionalItems",
    "additionalProperties",
    "allOf",
    "anyOf",
    "bsonType",
    "dependencies",
    "description",
    "encrypt",
    "encryptMetadata",
    "enum",
    "exclusiveMaximum",
    "exclusiveMinimum",
    "items",
    "maxItems",
    "maxLength",
    "maxProperties",
    "maximum",
    "minItems",
    "minLength",
    "minProperties",
    "minimum",
    "multipleOf",
    "not",
    "oneOf",
    "pattern",
    "patternProperties",
    "properties",
    "required",
    "title",
    "type",
    "uniqueItems",
];

/// The fields of one schema, and the rules that were parsed from them.
struct Parser<'a> {
    fields: DocRef<'a>,
    variables: &'a Variables,
    rules: Vec<Rule>,
}

pub(super) fn schema(fields: DocRef<'_>, variables: &Variables) -> Result<Schema> {
    check_keywords(fields, variables)?;
    let mut parser = Parser { fields, variables, rules: Vec::new() };
    parser.strings()?;
    parser.numbers()?;
    parser.arrays()?;
    parser.encryption()?;
    parser.objects()?;
    parser.logic()?;
    parser.types()?;
    let annotations = annotations(fields)?;
    Ok(Schema { rules: parser.rules, annotations })
}

fn check_keywords(fields: DocRef<'_>, variables: &Variables) -> Result<()> {
    let mut seen = BTreeSet::new();
    for (name, _) in fields.iter() {
        variables.step(KEYWORD_STEPS)?;
        if UNSUPPORTED.contains(&name) {
            return Err(Error::failed_to_parse(format!(
                "$jsonSchema keyword '{name}' is not currently supported"
            )));
        }
        if !KNOWN.contains(&name) {
            return Err(Error::failed_to_parse(format!("Unknown $jsonSchema keyword: {name}")));
        }
        if !seen.insert(name) {
            return Err(Error::failed_to_parse(format!("Duplicate $jsonSchema keyword: {name}")));
        }
    }
    Ok(())
}

fn annotations(fields: DocRef<'_>) -> Result<Vec<(&'static str, String)>> {
    let mut found = Vec::new();
    for name in ["title", "description"] {
        match fields.get(name) {
            None => {}
            Some(Value::String(text)) => found.push((name, text.to_owned())),
            Some(other) => return Err(wrong_type(name, "a string", &other)),
        }
    }
    Ok(found)
}

impl<'a> Parser<'a> {
    fn add(&mut self, keyword: &'static str, operand: &Value<'_>, test: Test) -> Result<()> {
        self.variables.hold(size_of::<Rule>())?;
        let operand = self.variables.copy(operand)?;
        self.rules.push(Rule { keyword, operand, test });
        Ok(())
    }

    /// Adds a rule if the keyword is there.
    fn optional(
        &mut self,
        keyword: &'static str,
        test: impl FnOnce(&Value<'a>) -> Result<Test>,
    ) -> Result<()> {
        let Some(operand) = self.fields.get(keyword) else { return Ok(()) };
        let test = test(&operand)?;
        self.add(keyword, &operand, test)
    }

    fn strings(&mut self) -> Result<()> {
        let variables = self.variables;
        self.optional("pattern", |operand| match operand {
            Value::String(pattern) => Ok(Test::Pattern(Regex::parse(pattern, "", variables)?)),
            other => Err(wrong_type("pattern", "a string", other)),
        })?;
        self.optional("maxLength", |operand| Ok(Test::Length(Limit::AtMost(count("maxLength", operand)?))))?;
        self.optional("minLength", |operand| Ok(Test::Length(Limit::AtLeast(count("minLength", operand)?))))
    }

    fn numbers(&mut self) -> Result<()> {
        self.optional("multipleOf", |operand| {
            let number = Numeric::of(operand).ok_or_else(|| wrong_type("multipleOf", "a number", operand))?;
            match number.is_zero() || number.is_negative() || number.number().is_nan() {
                true => {
                    Err(Error::failed_to_parse("$jsonSchema keyword 'multipleOf' must have a positive value"))
                }
                false => Ok(Test::MultipleOf(number)),
            }
        })?;
        self.bound("maximum", "exclusiveMaximum", false)?;
        self.bound("minimum", "exclusiveMinimum", true)
    }

    fn bound(&mut self, keyword: &'static str, exclusion: &'static str, is_minimum: bool) -> Result<()> {
        let exclusive = boolean(self.fields, exclusion)?;
        if exclusive.is_some() && self.fields.get(keyword).is_none() {
            return Err(Error::failed_to_parse(format!(
                "$jsonSchema keyword '{keyword}' must be a present if {exclusion} is present"
            )));
        }
        self.optional(keyword, |operand| match operand.is_number() {
            true => Ok(Test::Bound { limit: operand.to_bson(), is_minimum, exclusive }),
            false => Err(wrong_type(keyword, "a number", operand)),
        })
    }

    fn arrays(&mut self) -> Result<()> {
        self.optional("minItems", |operand| {
            Ok(Test::ItemCount(Limit::AtLeast(count("minItems", operand)?)))
        })?;
        self.optional("maxItems", |operand| Ok(Test::ItemCount(Limit::AtMost(count("maxItems", operand)?))))?;
        if boolean(self.fields, "uniqueItems")? == Some(true) {
            self.add("uniqueItems", &Value::Boolean(true), Test::UniqueItems)?;
        }
        let variables = self.variables;
        // Without a schema for each of the first items, there are no additional ones.
        let mut first_items = None;
        self.optional("items", |operand| match operand {
            Value::Document(one) => Ok(Test::EachItem(Box::new(schema(*one, variables)?))),
            Value::Array(many) => {
                let schemas = schemas("items", *many, variables)?;
                first_items = Some(schemas.len());
                Ok(Test::FirstItems(schemas))
            }
            other => Err(wrong_type("items", "an array or an object", other)),
        })?;
        let additional = self.additional("additionalItems")?;
        match (first_items, additional, self.fields.get("additionalItems")) {
            (Some(first), Some(allowed), Some(operand)) => {
                self.add("additionalItems", &operand, Test::ItemsAfter(first, allowed))
            }
            _ => Ok(()),
        }
    }

    /// `None` if everything is allowed.
    fn additional(&self, keyword: &'static str) -> Result<Option<Additional>> {
        match self.fields.get(keyword) {
            None | Some(Value::Boolean(true)) => Ok(None),
            Some(Value::Boolean(false)) => Ok(Some(Additional::Forbidden)),
            Some(Value::Document(one)) => {
                Ok(Some(Additional::Schema(Box::new(schema(one, self.variables)?))))
            }
            Some(other) => Err(wrong_type(keyword, "an object or a boolean", &other)),
        }
    }

    /// `encryptMetadata` and most fields of `encrypt` are for clients.
    fn encryption(&mut self) -> Result<()> {
        if let Some(metadata) = self.fields.get("encryptMetadata")
            && metadata.as_document().is_none()
        {
            return Err(wrong_type("encryptMetadata", "an object", &metadata));
        }
        if self.fields.get("encrypt").is_some()
            && (self.fields.get("type").is_some() || self.fields.get("bsonType").is_some())
        {
            let message = "$jsonSchema keyword 'encrypt' cannot be combined with 'type' or 'bsonType'";
            return Err(Error::failed_to_parse(message));
        }
        self.optional("encrypt", |operand| match operand {
            Value::Document(options) => {
                let types = options.get("bsonType").map(|types| TypeSet::parse(&types)).transpose()?;
                Ok(Test::Encrypted(types))
            }
            other => Err(wrong_type("encrypt", "an object", other)),
        })
    }

    fn objects(&mut self) -> Result<()> {
        let variables = self.variables;
        let (mut names, mut patterns) = (BTreeSet::new(), Vec::new());
        self.optional("properties", |operand| {
            let properties = named_schemas("properties", operand, variables)?;
            names.extend(properties.iter().map(|(name, _)| name.clone()));
            Ok(Test::Properties(properties))
        })?;
        self.optional("patternProperties", |operand| {
            let mut rules = Vec::new();
            for (pattern, one) in named_schemas("patternProperties", operand, variables)? {
                let regex = Regex::parse(&pattern, "", variables).map_err(|error| {
                    Error::bad_value(format!(
                        "$jsonSchema keyword 'patternProperties' has an invalid pattern: {}",
                        error.message
                    ))
                })?;
                patterns.push(regex.clone());
                rules.push((regex, one));
            }
            Ok(Test::PatternProperties(rules))
        })?;
        if let (Some(allowed), Some(operand)) =
            (self.additional("additionalProperties")?, self.fields.get("additionalProperties"))
        {
            self.add("additionalProperties", &operand, Test::OtherProperties { names, patterns, allowed })?;
        }
        self.optional("required", |operand| Ok(Test::Required(field_names("required", operand)?)))?;
        self.optional("minProperties", |operand| {
            Ok(Test::PropertyCount(Limit::AtLeast(count("minProperties", operand)?)))
        })?;
        self.optional("maxProperties", |operand| {
            Ok(Test::PropertyCount(Limit::AtMost(count("maxProperties", operand)?)))
        })?;
        self.optional("dependencies", |operand| dependencies(operand, variables).map(Test::Dependencies))
    }

    fn logic(&mut self) -> Result<()> {
        let variables = self.variables;
        let many = |keyword: &'static str, operand: &Value<'_>| match operand {
            Value::Array(many) if many.is_empty() => {
                Err(Error::bad_value(format!("$jsonSchema keyword '{keyword}' must be a non-empty array")))
            }
            Value::Array(many) => schemas(keyword, *many, variables),
            other => Err(wrong_type(keyword, "an array", other)),
        };
        self.optional("allOf", |operand| many("allOf", operand).map(Test::AllOf))?;
        self.optional("anyOf", |operand| many("anyOf", operand).map(Test::AnyOf))?;
        self.optional("oneOf", |operand| many("oneOf", operand).map(Test::OneOf))?;
        self.optional("not", |operand| match operand {
            Value::Document(one) => Ok(Test::Not(Box::new(schema(*one, variables)?))),
            other => Err(wrong_type("not", "an object", other)),
        })?;
        self.optional("enum", |operand| {
            let Value::Array(values) = operand else { return Err(wrong_type("enum", "an array", operand)) };
            let keys: Vec<Vec<u8>> = values.iter().map(|value| canonical_key(&value)).collect();
            let distinct: BTreeSet<Vec<u8>> = keys.iter().cloned().collect();
            if distinct.is_empty() {
                return Err(Error::failed_to_parse("$jsonSchema keyword 'enum' cannot be an empty array"));
            }
            if distinct.len() < keys.len() {
                return Err(Error::failed_to_parse(
                    "$jsonSchema keyword 'enum' array cannot contain duplicate values.",
                ));
            }
            variables.hold(distinct.iter().map(Vec::len).sum())?;
            Ok(Test::OneOfValues(distinct))
        })
    }

    fn types(&mut self) -> Result<()> {
        if self.fields.get("type").is_some() && self.fields.get("bsonType").is_some() {
            return Err(Error::failed_to_parse(
                "Cannot specify both $jsonSchema keywords 'type' and 'bsonType'",
            ));
        }
        self.optional("type", |operand| json_types(operand).map(Test::Type))?;
        self.optional("bsonType", |operand| {
            check_type_names("bsonType", operand)?;
            TypeSet::parse(operand).map(Test::Type)
        })
    }
}

/// The types of JSON by their names in BSON.
fn json_types(operand: &Value<'_>) -> Result<TypeSet> {
    check_type_names("type", operand)?;
    let alias = |name: &str| match name {
        "array" | "null" | "number" | "object" | "string" => Ok(Bson::String(name.to_owned())),
        "boolean" => Ok(Bson::String("bool".to_owned())),
        other => Err(Error::bad_value(format!("Unknown type name alias: {other}"))),
    };
    let aliases = match operand {
        Value::String(name) => alias(name)?,
        Value::Array(names) => {
            Bson::Array(names.iter().filter_map(|name| name.as_str()).map(alias).collect::<Result<_>>()?)
        }
        other => return Err(wrong_type("type", "a string or an array of strings", other)),
    };
    TypeSet::parse(&Value::from(&aliases))
}

/// Checks that the operand is a name or an array of different names.
fn check_type_names(keyword: &str, operand: &Value<'_>) -> Result<()> {
    let check = |name: &Value<'_>| match name {
        Value::String("integer") => Err(Error::failed_to_parse(
            "$jsonSchema type 'integer' is not currently supported; use bsonType: \"int\" or \"long\"",
        )),
        Value::String(_) => Ok(()),
        other => Err(wrong_type(keyword, "a string or an array of strings", other)),
    };
    let Value::Array(names) = operand else { return check(operand) };
    let mut seen = BTreeSet::new();
    for name in names.iter() {
        check(&name)?;
        if !seen.insert(name.as_str().unwrap_or_default()) {
            return Err(Error::failed_to_parse(format!(
                "$jsonSchema keyword '{keyword}' has duplicate value: {}",
                show_value(&name)
            )));
        }
    }
    Ok(())
}

fn schemas(keyword: &str, many: ArrayRef<'_>, variables: &Variables) -> Result<Vec<Schema>> {
    let one = |value: Value<'_>| match value {
        Value::Document(document) => schema(document, variables),
        other => Err(wrong_type(keyword, "an array of objects", &other)),
    };
    many.iter().map(one).collect()
}

fn named_schemas(keyword: &str, operand: &Value<'_>, variables: &Variables) -> Result<Vec<(String, Schema)>> {
    let Value::Document(fields) = operand else { return Err(wrong_type(keyword, "an object", operand)) };
    let named = |(name, value): (&str, Value<'_>)| match value {
        Value::Document(document) => {
            variables.hold(size_of::<(String, Schema)>() + name.len())?;
            Ok((name.to_owned(), schema(document, variables)?))
        }
        other => Err(Error::type_mismatch(format!(
            "Nested schema for $jsonSchema property '{name}' must be an object, but got an element of type {}",
            other.kind().name()
        ))),
    };
    fields.iter().map(named).collect()
}

/// A list of different names: at least one.
fn field_names(keyword: &str, operand: &Value<'_>) -> Result<Vec<String>> {
    let Value::Array(names) = operand else { return Err(wrong_type(keyword, "an array", operand)) };
    let mut found: Vec<String> = Vec::new();
    let mut seen = BTreeSet::new();
    for name in names.iter() {
        let Value::String(name) = name else { return Err(wrong_type(keyword, "an array of strings", &name)) };
        if !seen.insert(name) {
            return Err(Error::failed_to_parse(format!(
                "$jsonSchema keyword '{keyword}' array cannot contain duplicate values: '{name}'"
            )));
        }
        found.push(name.to_owned());
    }
    match found.is_empty() {
        true => {
            Err(Error::failed_to_parse(format!("$jsonSchema keyword '{keyword}' cannot be an empty array")))
        }
        false => Ok(found),
    }
}

fn dependencies(operand: &Value<'_>, variables: &Variables) -> Result<Vec<(String, Dependency)>> {
    let Value::Document(fields) = operand else {
        return Err(wrong_type("dependencies", "an object", operand));
    };
    let mut found = Vec::new();
    for (name, value) in fields.iter() {
        variables.hold(size_of::<(String, Dependency)>() + name.len())?;
        let dependency = match value {
            // Annotations of the keyword itself.
            Value::String(_) if matches!(name, "title" | "description") => continue,
            Value::Document(document) => Dependency::Schema(schema(document, variables)?),
            Value::Array(_) => Dependency::Properties(field_names("dependencies", &value)?),
            other => return Err(wrong_type("dependencies", "an object of objects and arrays", &other)),
        };
        found.push((name.to_owned(), dependency));
    }
    Ok(found)
}

/// A number of characters, items or fields.
fn count(keyword: &str, operand: &Value<'_>) -> Result<u64> {
    let number = Number::of(operand).ok_or_else(|| {
        Error::failed_to_parse(format!(
            "Expected a number in: $jsonSchema keyword '{keyword}': {}",
            show_value(operand)
        ))
    })?;
    number.integer().and_then(|count| u64::try_from(count).ok()).ok_or_else(|| {
        Error::failed_to_parse(format!(
            "Expected a non-negative integer in: $jsonSchema keyword '{keyword}': {}",
            show_value(operand)
        ))
    })
}

fn boolean(fields: DocRef<'_>, keyword: &str) -> Result<Option<bool>> {
    match fields.get(keyword) {
        None => Ok(None),
        Some(Value::Boolean(flag)) => Ok(Some(flag)),
        Some(other) => Err(wrong_type(keyword, "a boolean", &other)),
    }
}

fn wrong_type(keyword: &str, wanted: &str, given: &Value<'_>) -> Error {
    let kind: Kind = given.kind();
    Error::type_mismatch(format!(
        "$jsonSchema keyword '{keyword}' must be {wanted}, but is of type {}",
        kind.name()
    ))
}
