//! The hash of a value in MongoDB's hashed indexes: the first 64 bits of an MD5 digest.
//!
//! `$toHashedIndexKey` returns it. PSDB's own shards use another hash (`shard_key`).
//!
//! Invariant: numbers of all types with the same integer part have the same hash.

use base::Result;
use bson::{Bson, doc};
use md5::{Digest, Md5};

use crate::number::{Number, Numeric};
use crate::value::{DocBuf, RawDoc, RawElement, Value};

/// The hash of a value. Fails with `BadValue` (2) if the value cannot be encoded.
pub fn index_hash(value: &Bson) -> Result<i64> {
    const SEED: i32 = 0;
    let encoded = DocBuf::encode(&doc! { "": value.clone() })?;
    let mut hasher = Md5::new();
    hasher.update(SEED.to_le_bytes());
    if let Some(element) = encoded.as_raw().iter().next_element() {
        add_element(&mut hasher, &element, false);
    }
    let digest: [u8; 16] = hasher.finalize().into();
    let (first, _) = digest.split_at(8);
    Ok(first.try_into().map_or(0, i64::from_le_bytes))
}

fn add_element(hasher: &mut Md5, element: &RawElement<'_>, with_name: bool) {
    let value = element.decode().unwrap_or(Value::Null);
    hasher.update(canonical_type(&value).to_le_bytes());
    if with_name {
        hasher.update(element.name);
        hasher.update([0]);
    }
    match &value {
        Value::Document(_) | Value::Array(_) => add_document(hasher, RawDoc::new(element.value)),
        Value::JavaScriptWithScope { code, .. } => {
            hasher.update(code);
            hasher.update([0]);
            // The value is its length, the length of the code, the code with its NUL, and the scope.
            add_document(hasher, RawDoc::new(element.value.get(code.len() + 9..).unwrap_or_default()));
        }
        other => match Numeric::of(other) {
            Some(number) => hasher.update(integer_part(number.number()).to_le_bytes()),
            None => hasher.update(element.value),
        },
    }
}

fn add_document(hasher: &mut Md5, document: RawDoc<'_>) {
    const END: i32 = 0;
    let mut fields = document.iter();
    while let Some(element) = fields.next_element() {
        add_element(hasher, &element, true);
    }
    hasher.update(END.to_le_bytes());
}

/// The integer part, or the nearest long. Zero for NaN.
fn integer_part(number: Number) -> i64 {
    number.truncated().unwrap_or_else(|| {
        if number.is_nan() {
            0
        } else if number.compare(Number::Int(0)).is_lt() {
            i64::MIN
        } else {
            i64::MAX
        }
    })
}

/// MongoDB's number for a group of types that compare with each other.
fn canonical_type(value: &Value<'_>) -> i32 {
    match value {
        Value::MinKey => -1,
        Value::MaxKey => 127,
        Value::Undefined => 0,
        Value::Null => 5,
        Value::Int32(_) | Value::Int64(_) | Value::Double(_) | Value::Decimal128(_) => 10,
        Value::String(_) | Value::Symbol(_) => 15,
        Value::Document(_) => 20,
        Value::Array(_) => 25,
        Value::Binary { .. } => 30,
        Value::ObjectId(_) => 35,
        Value::Boolean(_) => 40,
        Value::DateTime(_) => 45,
        Value::Timestamp(_) => 47,
        Value::Regex { .. } => 50,
        Value::DbPointer(_) => 55,
        Value::JavaScript(_) => 60,
        Value::JavaScriptWithScope { .. } => 65,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_are_those_of_mongodb() {
        // From the manual: `$toHashedIndexKey`, and `convertShardKeyToHashed(1)`.
        assert_eq!(index_hash(&Bson::String("string to hash".into())), Ok(763_543_691_661_428_748));
        assert_eq!(index_hash(&Bson::Int32(1)), Ok(5_902_408_780_260_971_510));
        assert_eq!(index_hash(&Bson::Double(1.9)), index_hash(&Bson::Int64(1)));
    }
}
