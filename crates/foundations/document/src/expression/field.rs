//! Field paths of expressions: `$a.b`, and paths that follow the name of a variable.
//!
//! `path::parse_field_path` checks them, and the evaluator reads their values in place. In contrast to filters, a numeric part
//! is always a field name and never an array index. A path through an array returns an array with the values of its
//! documents.

use bson::Bson;

use super::operand::Operand;
use crate::path::Part;
use crate::value::{ArrayRef, DocRef, Value};

/// The value at `parts`.
pub(crate) fn read<'a>(document: DocRef<'a>, parts: &[Part]) -> Option<Operand<'a>> {
    let (first, rest) = parts.split_first()?;
    let value = document.get(&first.name)?;
    if rest.is_empty() {
        return Some(Operand::Borrowed(value));
    }
    match value {
        Value::Document(inner) => read(inner, rest),
        Value::Array(array) => Some(Operand::Owned(read_array(array, rest))),
        _ => None,
    }
}

/// The value at `parts` of a variable's value.
pub(crate) fn read_value<'a>(value: Value<'a>, parts: &[Part]) -> Option<Operand<'a>> {
    match value {
        _ if parts.is_empty() => Some(Operand::Borrowed(value)),
        Value::Document(document) => read(document, parts),
        Value::Array(array) => Some(Operand::Owned(read_array(array, parts))),
        _ => None,
    }
}

fn read_array(array: ArrayRef<'_>, parts: &[Part]) -> Bson {
    let documents = array.iter().filter_map(|element| element.as_document());
    Bson::Array(documents.filter_map(|inner| read(inner, parts)).map(Operand::into_bson).collect())
}
