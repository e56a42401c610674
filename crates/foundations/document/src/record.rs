//! Encodes structures with `serde`'s derived format as BSON documents, for storage and for other nodes.
//!
//! The cluster uses it for its own data (catalog, shard states), never for users' documents on the hot path. It exists
//! to save compile time: `serde` compiles the decoder of a structure for every type of reader, and BSON has more than
//! ten. Here there is one, and it offers a decoder only the kind of value that it asks for.

use bson::{Bson, Document};
use erased_serde::Serialize;
use serde::de::value::{Error, MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, IntoDeserializer, Visitor};

/// Encodes a record, which is a structure or an enum with data, as a BSON document.
///
/// # Panics
///
/// When BSON cannot represent a value of the record, such as an integer above `i64::MAX`. The record's type is then
/// wrong.
pub fn to_vec(record: &dyn Serialize) -> Vec<u8> {
    bson::serialize_to_vec(&record).expect("BSON can represent every record")
}

/// Decodes a record of [`to_vec`]. Fails with a description of the first mismatch.
pub fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    Reader::parse(bytes).and_then(T::deserialize).map_err(|error| error.to_string())
}

/// A part of a record.
struct Reader(Bson);

type Fields<'de> = MapDeserializer<'de, std::vec::IntoIter<(Reader, Reader)>, Error>;

impl Reader {
    fn parse(bytes: &[u8]) -> Result<Reader, Error> {
        Document::from_reader(bytes).map(|document| Reader(document.into())).map_err(Error::custom)
    }

    fn fields<'de>(self) -> Result<Fields<'de>, Error> {
        let Bson::Document(document) = self.0 else { return Err(self.is_not("a document")) };
        let fields: Vec<_> =
            document.into_iter().map(|(name, value)| (Reader(name.into()), Reader(value))).collect();
        Ok(MapDeserializer::new(fields.into_iter()))
    }

    fn elements(self) -> Result<SeqDeserializer<std::vec::IntoIter<Reader>, Error>, Error> {
        let Bson::Array(elements) = self.0 else { return Err(self.is_not("an array")) };
        Ok(SeqDeserializer::new(elements.into_iter().map(Reader).collect::<Vec<_>>().into_iter()))
    }

    /// A variant is a document with one field, or only its name if it has no data.
    fn variant<'de>(self) -> Result<Fields<'de>, Error> {
        match &self.0 {
            Bson::String(_) => Ok(MapDeserializer::new(vec![(self, Reader(Bson::Null))].into_iter())),
            Bson::Document(document) if document.len() == 1 => self.fields(),
            _ => Err(self.is_not("a variant")),
        }
    }

    fn is_not(&self, expected: &str) -> Error {
        Error::custom(format!("expected {expected}, found a value of type {:?}", self.0.element_type()))
    }
}

impl IntoDeserializer<'_, Error> for Reader {
    type Deserializer = Reader;

    fn into_deserializer(self) -> Reader {
        self
    }
}

impl<'de> Deserializer<'de> for Reader {
    type Error = Error;

    /// For plain values and the types of BSON, which are few.
    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        bson::Deserializer::new(self.0).deserialize_any(visitor).map_err(Error::custom)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf unit unit_struct tuple_struct
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if matches!(self.0, Bson::Null) { visitor.visit_none() } else { visitor.visit_some(self) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &str, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.elements()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.fields()?)
    }

    fn deserialize_struct<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        self.deserialize_map(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(self, _: &str, _: &[&str], visitor: V) -> Result<V::Value, Error> {
        visitor.visit_enum(MapAccessDeserializer::new(self.variant()?))
    }

    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(self.0.as_str().ok_or_else(|| self.is_not("a name"))?)
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bson::oid::ObjectId;
    use bson::{Binary, DateTime, Decimal128, Regex, Timestamp, Uuid, doc};
    use serde::{Deserialize, Serialize};

    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    enum Part {
        Unit,
        New(u32),
        Fields { a: Option<i64>, b: Vec<String> },
    }

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Record {
        parts: Vec<Part>,
        labels: BTreeMap<String, String>,
        #[serde(default)]
        absent: Option<u64>,
        user: Document,
        id: ObjectId,
        at: DateTime,
        uuid: Binary,
    }

    fn record() -> Record {
        let uuid = Uuid::from_bytes([7; 16]);
        let user = doc! {
            "date": DateTime::from_millis(-5), "oid": ObjectId::from_bytes([1; 12]), "uuid": uuid,
            "binary": Binary { subtype: bson::spec::BinarySubtype::Generic, bytes: vec![0, 255] },
            "decimal": "1.50".parse::<Decimal128>().expect("a number"), "timestamp": Timestamp { time: 1, increment: 2 },
            "regex": Regex { pattern: "a".try_into().expect("no NUL"), options: "i".try_into().expect("no NUL") },
            "numbers": [1_i32, 2_i64, 0.5], "null": null, "inner": { "": true },
        };
        Record {
            parts: vec![
                Part::Unit,
                Part::New(3),
                Part::Fields { a: Some(i64::MIN), b: vec!["x".to_owned()] },
            ],
            labels: BTreeMap::from([("zone".to_owned(), "a".to_owned())]),
            absent: None,
            user,
            id: ObjectId::from_bytes([2; 12]),
            at: DateTime::from_millis(1_700_000_000_123),
            uuid: uuid.into(),
        }
    }

    #[test]
    fn a_record_has_the_same_encoding_as_with_the_bson_crate() {
        let record = record();
        let bytes = to_vec(&record);
        assert_eq!(bytes, bson::serialize_to_vec(&record).expect("serializes"));
        assert_eq!(from_slice::<Record>(&bytes), Ok(record));
    }

    #[test]
    fn a_damaged_record_is_an_error() {
        let bytes = to_vec(&record());
        for length in 0..bytes.len() {
            assert!(from_slice::<Record>(&bytes[..length]).is_err(), "the first {length} bytes");
        }
        let other = to_vec(&doc! { "parts": [{ "Unknown": 1 }] });
        assert!(from_slice::<Record>(&other).expect_err("another record").contains("Unknown"));
        for parts in [
            bson::bson!(1),
            bson::bson!([{}]),
            bson::bson!([{ "New": 1, "Unit": null }]),
            bson::bson!(["New"]),
        ] {
            let mut other = Document::from_reader(bytes.as_slice()).expect("a document");
            other.insert("parts", parts);
            assert!(from_slice::<Record>(&to_vec(&other)).is_err(), "{other}");
        }
    }
}
