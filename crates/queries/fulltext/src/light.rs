//! Recognises searches that are quick to parse and to plan, and that count all their other work in steps.
//!
//! Such a search can begin on a thread that serves connections, under a limit of steps. Invariant: what is not listed here is not light.

use document::{DocRef, Value};

const BYTES_MAX: usize = 1024;
/// The size of a value besides its string.
const VALUE_BYTES: usize = 16;
const NAMES: [&str; 14] = [
    "compound",
    "equals",
    "filter",
    "index",
    "matchCriteria",
    "minimumShouldMatch",
    "must",
    "mustNot",
    "path",
    "phrase",
    "query",
    "should",
    "text",
    "value",
];

/// Whether the argument of a `$search` is light, if its index is.
pub fn is_light_search(argument: DocRef<'_>) -> bool {
    bytes_left(BYTES_MAX, &Value::Document(argument)).is_some()
}

/// Whether an index with this definition allows light searches. A custom analyzer can make much of a short text.
pub fn is_light_index(definition: DocRef<'_>) -> bool {
    definition.get("analyzers").is_none()
}

fn bytes_left(before: usize, value: &Value<'_>) -> Option<usize> {
    let left = before.checked_sub(VALUE_BYTES)?;
    match value {
        Value::Document(fields) => fields
            .iter()
            .try_fold(left, |left, (name, value)| bytes_left(left, NAMES.contains(&name).then_some(&value)?)),
        Value::Array(elements) => elements.iter().try_fold(left, |left, element| bytes_left(left, &element)),
        Value::String(text) => left.checked_sub(text.len()),
        _ => Some(left),
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;

    #[test]
    fn only_short_searches_for_exact_words_are_light() {
        let words = doc! { "text": { "path": ["a", "b"], "query": "two words" } };
        assert!(is_light_search(DocRef::Tree(&doc! { "compound": { "must": [&words] } })));
        for heavy in [
            doc! { "text": { "path": "a", "query": "word", "fuzzy": {} } },
            doc! { "text": { "path": { "wildcard": "*" }, "query": "word" } },
            doc! { "text": { "path": "a", "query": "word ".repeat(300) } },
            doc! { "compound": { "must": vec![words; 20] } },
            doc! { "compound": { "must": [{ "regex": { "path": "a", "query": ".*" } }] } },
        ] {
            assert!(!is_light_search(DocRef::Tree(&heavy)), "{heavy}");
        }
    }
}
