//! Finds validation that calls a field encrypted, and still accepts clear text in it.
//!
//! `create` and `collMod` refuse it, and `psdbDoctor` reports it. Always holds: stored options are never refused, so their collections
//! open, serve, and can be restored.

use base::{Code, Error, Result};
use catalog::{Validation, ValidationAction, ValidationLevel};
use document::{DocRef, Value};

/// Fails with `QueryFeatureNotAllowed` (224) if new validation [`admits_clear_text`].
pub(crate) fn check(new: &Validation, stored: Option<&Validation>) -> Result<()> {
    if Some(new) == stored || !admits_clear_text(new) {
        return Ok(());
    }
    let message = "a schema with 'encrypt' needs the validationLevel 'strict' and the validationAction 'error', because others let clear text through";
    Err(Error::new(Code::QUERY_FEATURE_NOT_ALLOWED, message))
}

/// Whether the validator has the keyword `encrypt`, and is not enforced for every write.
pub(crate) fn admits_clear_text(validation: &Validation) -> bool {
    let is_lax = validation.level.is_some_and(|level| level != ValidationLevel::Strict)
        || validation.action == Some(ValidationAction::Warn);
    is_lax && validation.validator.as_ref().is_some_and(|validator| in_filter(validator.as_doc()))
}

fn in_filter(filter: DocRef<'_>) -> bool {
    filter.iter().any(|(name, operand)| match name {
        "$jsonSchema" => in_any(operand, in_schema),
        "$and" | "$nor" | "$or" => in_any(operand, in_filter),
        _ => false,
    })
}

fn in_schema(schema: DocRef<'_>) -> bool {
    schema.iter().any(|(keyword, operand)| match keyword {
        "encrypt" => true,
        "additionalItems" | "additionalProperties" | "allOf" | "anyOf" | "items" | "not" | "oneOf" => {
            in_any(operand, in_schema)
        }
        "dependencies" | "patternProperties" | "properties" => {
            in_any(operand, |fields| fields.iter().any(|(_, schema)| in_any(schema, in_schema)))
        }
        _ => false,
    })
}

/// Searches a document, or those of an array.
fn in_any(operand: Value<'_>, search: fn(DocRef<'_>) -> bool) -> bool {
    match operand {
        Value::Array(all) => all.iter().filter_map(|one| one.as_document()).any(search),
        one => one.as_document().is_some_and(search),
    }
}
