//! `$jsonSchema`: JSON Schema draft 4 with MongoDB's extension `bsonType`.
//!
//! Filters contain a [`Schema`] (`filter::Node::Schema`), and so do validators of collections. A schema is a list of rules,
//! one for each keyword. A rule about values of one type is satisfied by values of other types: `minimum` says nothing about
//! strings. Always holds: the rules are in the order in which `explain` reports them, and each knows its keyword as the client
//! wrote it.

mod explain;
mod matching;
mod parse;

use std::collections::BTreeSet;

use bson::Bson;

use crate::filter::{Regex, TypeSet};
use crate::number::arithmetic::Numeric;
use crate::value::{DocRef, Value};
use crate::{EvalContext, Variables};

/// A parsed schema.
#[derive(Clone, Debug, Default)]
pub struct Schema {
    rules: Vec<Rule>,
    /// `title` and `description`, which error details repeat.
    annotations: Vec<(&'static str, String)>,
}

/// A keyword of a schema.
#[derive(Clone, Debug)]
struct Rule {
    keyword: &'static str,
    /// The keyword's value, for error details.
    operand: Bson,
    test: Test,
}

/// What a rule requires of a value.
#[derive(Clone, Debug)]
enum Test {
    /// `type` and `bsonType`.
    Type(TypeSet),
    /// `enum`: the value equals one of these, by their canonical keys (`matching::canonical_key`).
    OneOfValues(BTreeSet<Vec<u8>>),
    /// `pattern`.
    Pattern(Regex),
    /// `minLength` and `maxLength`, in characters.
    Length(Limit),
    /// `multipleOf`.
    MultipleOf(Numeric),
    /// `minimum` and `maximum`. `exclusive` is the value of `exclusiveMinimum` or `exclusiveMaximum`, if it is there.
    Bound { limit: Bson, is_minimum: bool, exclusive: Option<bool> },
    /// `minItems` and `maxItems`.
    ItemCount(Limit),
    /// `uniqueItems: true`.
    UniqueItems,
    /// `items` with one schema for all items.
    EachItem(Box<Schema>),
    /// `items` with a schema for each of the first items.
    FirstItems(Vec<Schema>),
    /// `additionalItems`: what follows that many items.
    ItemsAfter(usize, Additional),
    /// `encrypt`: the value was encrypted by the client, and had one of these types before.
    Encrypted(Option<TypeSet>),
    /// `properties`.
    Properties(Vec<(String, Schema)>),
    /// `patternProperties`.
    PatternProperties(Vec<(Regex, Schema)>),
    /// `additionalProperties`: the fields without one of these names, whose names match none of these patterns.
    OtherProperties { names: BTreeSet<String>, patterns: Vec<Regex>, allowed: Additional },
    /// `required`.
    Required(Vec<String>),
    /// `minProperties` and `maxProperties`.
    PropertyCount(Limit),
    /// `dependencies`, by the field that requires something else.
    Dependencies(Vec<(String, Dependency)>),
    /// `allOf`.
    AllOf(Vec<Schema>),
    /// `anyOf`.
    AnyOf(Vec<Schema>),
    /// `oneOf`.
    OneOf(Vec<Schema>),
    /// `not`.
    Not(Box<Schema>),
}

/// A limit of a length or a number of items.
#[derive(Clone, Copy, Debug)]
enum Limit {
    AtLeast(u64),
    AtMost(u64),
}

impl Limit {
    fn allows(self, count: u64) -> bool {
        match self {
            Limit::AtLeast(least) => count >= least,
            Limit::AtMost(most) => count <= most,
        }
    }
}

/// The items or fields that have no schema of their own.
#[derive(Clone, Debug)]
enum Additional {
    /// There may be none.
    Forbidden,
    /// Each must satisfy the schema.
    Schema(Box<Schema>),
}

/// What a field requires if it is there.
#[derive(Clone, Debug)]
enum Dependency {
    /// Other fields.
    Properties(Vec<String>),
    /// That the whole document satisfies a schema.
    Schema(Schema),
}

impl Schema {
    /// Parses the operand of `$jsonSchema`. Fails with `TypeMismatch` (14) for keywords with values of the wrong type, and
    /// with `FailedToParse` (9) for unknown keywords and other mistakes.
    pub fn parse(document: DocRef<'_>, variables: &Variables) -> base::Result<Schema> {
        parse::schema(document, variables)
    }

    /// Whether a document satisfies the schema.
    pub fn matches(&self, document: DocRef<'_>, cx: &EvalContext) -> base::Result<bool> {
        self.accepts(&Value::Document(document), cx)
    }
}
