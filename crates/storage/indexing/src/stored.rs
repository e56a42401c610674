//! Stores documents of users in records as their bytes, because `serde` would convert a field named `$date` to a date.

use document::DocBuf;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub(crate) fn serialize<S: Serializer>(document: &DocBuf, serializer: S) -> Result<S::Ok, S::Error> {
    let subtype = bson::spec::BinarySubtype::Generic;
    bson::Binary { subtype, bytes: document.bytes().to_vec() }.serialize(serializer)
}

/// Decodes a document, and what `parse` makes of it.
pub(crate) fn deserialize<'de, D: Deserializer<'de>, T>(
    deserializer: D,
    parse: impl Fn(DocBuf) -> base::Result<T>,
) -> Result<T, D::Error> {
    let bytes = bson::Binary::deserialize(deserializer)?.bytes;
    let parsed = document::validate::into_document(bytes.into()).and_then(parse);
    parsed.map_err(|error| serde::de::Error::custom(error.message))
}
