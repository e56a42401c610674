//! The memory that decoded values take, as evaluations and stages count it against their limits.

use bson::Bson;

/// Approximate memory that a field of a document takes, in addition to its value and twice its name.
pub(crate) const FIELD_BYTES: usize = 40;

/// Approximate memory that a value takes, in bytes.
pub fn memory_bytes(value: &Bson) -> usize {
    bytes_with::<{ size_of::<Bson>() }>(value)
}

/// The same if each value took `VALUE` bytes in addition to its content.
pub(crate) fn bytes_with<const VALUE: usize>(value: &Bson) -> usize {
    let content = match value {
        Bson::String(text) | Bson::Symbol(text) | Bson::JavaScriptCode(text) => text.len(),
        Bson::Binary(binary) => binary.bytes.len(),
        Bson::Array(array) => array.iter().map(bytes_with::<VALUE>).sum(),
        Bson::Document(document) => document
            .iter()
            .map(|(name, value)| 2 * name.len() + FIELD_BYTES + bytes_with::<VALUE>(value))
            .sum(),
        _ => 0,
    };
    VALUE + content
}
