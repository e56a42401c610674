//! The encoding of BSON in messages between nodes: CBOR byte strings with documents.
//!
//! [`DocBuf`] and [`ShardKey`](crate::ShardKey) have encodings of their own. Fields with types of other crates (`Bson`, `Document`,
//! `base::Error`), alone or in lists, need the attribute `#[cbor(with = "document::cbor")]`. Always holds: received
//! bytes are validated before they are used.

use base::cbor::bytes::length;
use base::cbor::owned;
use base::limits::PEER_NESTING_MAX;
use base::{Code, Error, Result};
use bson::{Bson, Document};
use bytes::Bytes;
use minicbor::data::Type;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};

use crate::validate::{validate, validate_nested};
use crate::value::DocBuf;

/// A type that is encoded as BSON.
pub trait BsonField: Sized {
    /// Encodes the field. Fails if BSON cannot represent it, as with a NUL in a field name.
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>>;

    /// Decodes the field.
    fn read(decoder: &mut Decoder<'_>) -> Result<Self, minicbor::decode::Error>;
}

/// Encodes a field.
pub fn encode<C, T: BsonField, W: Write>(
    field: &T,
    encoder: &mut Encoder<W>,
    _: &mut C,
) -> Result<(), minicbor::encode::Error<W::Error>> {
    field.write(encoder)
}

/// Decodes a field.
pub fn decode<C, T: BsonField>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<T, minicbor::decode::Error> {
    T::read(decoder)
}

/// Decodes a document that will be stored unchanged. For stored documents, the limit on nesting is stricter.
pub fn decode_stored<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<DocBuf, minicbor::decode::Error> {
    let bytes = decoder.bytes()?;
    validate(bytes).map_err(invalid)?;
    Ok(DocBuf::from_validated(owned(bytes)))
}

pub(crate) fn invalid(error: Error) -> minicbor::decode::Error {
    minicbor::decode::Error::message(error.message)
}

impl<C> Encode<C> for DocBuf {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        base::cbor::bytes::encode(self.bytes(), encoder, &mut ())
    }
}

impl<'b, C> Decode<'b, C> for DocBuf {
    fn decode(decoder: &mut Decoder<'b>, _: &mut C) -> Result<DocBuf, minicbor::decode::Error> {
        let bytes = decoder.bytes()?;
        validate_nested(bytes, PEER_NESTING_MAX).map_err(invalid)?;
        Ok(DocBuf::from_validated(owned(bytes)))
    }
}

impl BsonField for Document {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.bytes(&self.to_vec().map_err(minicbor::encode::Error::message)?).map(drop)
    }

    /// Does not use `serde`, which would convert a field named `$date` to a date.
    fn read(decoder: &mut Decoder<'_>) -> Result<Document, minicbor::decode::Error> {
        let bytes = decoder.bytes()?;
        validate_nested(bytes, PEER_NESTING_MAX).map_err(invalid)?;
        let document = bson::RawDocument::from_bytes(bytes).and_then(Document::try_from);
        document.map_err(minicbor::decode::Error::message)
    }
}

impl BsonField for Bson {
    /// As `{v: value}`.
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        bson::doc! { "v": self.clone() }.write(encoder)
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Bson, minicbor::decode::Error> {
        let value = Document::read(decoder)?.remove("v");
        value.ok_or_else(|| minicbor::decode::Error::message("a document without a value"))
    }
}

/// `{v: []}`, which each find has in place of a pipeline.
const EMPTY_ARRAY: &[u8] = b"\x0d\0\0\0\x04v\0\x05\0\0\0\0\0";

impl BsonField for Vec<Bson> {
    /// As `{v: [...]}`.
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        match self.is_empty() {
            true => encoder.bytes(EMPTY_ARRAY).map(drop),
            false => bson::doc! { "v": self.clone() }.write(encoder),
        }
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Vec<Bson>, minicbor::decode::Error> {
        if decoder.probe().bytes()? == EMPTY_ARRAY {
            return decoder.skip().map(|()| Vec::new());
        }
        match Bson::read(decoder)? {
            Bson::Array(values) => Ok(values),
            other => {
                let kind = other.element_type();
                Err(minicbor::decode::Error::message(format!("an array was expected, not {kind:?}")))
            }
        }
    }
}

/// The encoded form of an error. Its details are validated.
#[derive(Encode, Decode)]
#[cbor(map)]
struct ErrorFields {
    #[n(0)]
    code: i32,
    #[n(1)]
    message: String,
    #[n(2)]
    details: Option<DocBuf>,
}

impl BsonField for Error {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        let details = self.details.as_deref().map(Bytes::copy_from_slice).map(DocBuf::from_validated);
        let fields = ErrorFields { code: self.code.0, message: self.message.clone(), details };
        encoder.encode(fields).map(drop)
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Error, minicbor::decode::Error> {
        let ErrorFields { code, message, details } = decoder.decode()?;
        let error = Error::new(Code(code), message);
        Ok(match details {
            Some(details) => error.with_details(details.bytes().to_vec()),
            None => error,
        })
    }
}

impl<T: BsonField> BsonField for Option<T> {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        match self {
            Some(field) => field.write(encoder),
            None => encoder.null().map(drop),
        }
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Option<T>, minicbor::decode::Error> {
        match decoder.datatype()? {
            Type::Null => decoder.null().map(|()| None),
            _ => T::read(decoder).map(Some),
        }
    }
}

/// The results of some statements of a command, each with the position of its statement.
impl<T: BsonField> BsonField for Vec<(usize, T)> {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.array(self.len() as u64)?;
        self.iter().try_for_each(|(position, field)| {
            encoder.array(2)?.encode(position)?;
            field.write(encoder)
        })
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Vec<(usize, T)>, minicbor::decode::Error> {
        let pairs = 0..length(decoder)?;
        let pair = |_| match length(decoder)? {
            2 => Ok((decoder.decode()?, T::read(decoder)?)),
            other => Err(minicbor::decode::Error::message(format!("a pair cannot have {other} values"))),
        };
        pairs.map(pair).collect()
    }
}

#[cfg(test)]
mod tests {
    use bson::doc;

    use super::*;
    use crate::ShardKey;

    /// A message with one field.
    #[derive(Debug, PartialEq, Encode, Decode)]
    #[cbor(map)]
    struct Message<T: BsonField> {
        #[cbor(n(0), with = "crate::cbor")]
        field: T,
    }

    fn check_round_trip<T: BsonField + PartialEq + std::fmt::Debug + Clone>(field: T) {
        let bytes = base::cbor::encode(&Message { field: field.clone() }).expect("encodes");
        assert_eq!(base::cbor::decode(&bytes), Ok(Message { field }));
    }

    #[test]
    fn every_kind_of_bson_is_encoded_and_decoded() {
        let document = doc! { "$date": "no date", "a": [1, { "$numberLong": "2" }] };
        check_round_trip(document.clone());
        check_round_trip(Bson::Document(document.clone()));
        check_round_trip(vec![Bson::Document(document.clone()), Bson::Null]);
        check_round_trip(Some(Bson::Null));
        check_round_trip(None::<Bson>);
        check_round_trip(vec![(usize::MAX, Bson::Int32(1)), (0, Bson::Null)]);
        let details = DocBuf::encode(&document).expect("encodes").bytes().to_vec();
        check_round_trip(vec![
            (1, Error::bad_value("plain")),
            (2, Error::bad_value("with details").with_details(details)),
        ]);
    }

    #[test]
    fn damaged_and_deeply_nested_documents_are_refused() {
        let sent = |bytes: &[u8]| base::cbor::encode(&minicbor::bytes::ByteVec::from(bytes.to_vec()));
        let refuses = |document: &[u8]| {
            let bytes = sent(document).expect("encodes");
            assert!(base::cbor::decode::<DocBuf>(&bytes).is_err());
            let in_map = [&[0xa1, 0x00], bytes.as_slice()].concat();
            assert!(base::cbor::decode::<Message<Document>>(&in_map).is_err());
            assert!(base::cbor::decode::<Message<Bson>>(&in_map).is_err());
            let details = [&[0xa1, 0x00, 0xa3, 0x00, 0x01, 0x01, 0x60, 0x02], bytes.as_slice()].concat();
            assert!(base::cbor::decode::<Message<Error>>(&details).is_err());
        };
        refuses(&[12, 0, 0, 0, 2, b'a', 0, 9, 0, 0, 0, 0]);
        let nested = |levels: usize| {
            let deep = (1..levels).fold(doc! {}, |inner, _| doc! { "a": inner });
            DocBuf::encode(&deep).expect("encodes")
        };
        refuses(nested(PEER_NESTING_MAX + 1).bytes());
        let deepest = nested(PEER_NESTING_MAX);
        assert_eq!(base::cbor::decode(&sent(deepest.bytes()).expect("encodes")), Ok(deepest));
    }

    #[test]
    fn shard_keys_are_checked() {
        let key = ShardKey::new(["customer", "place.zip"]);
        assert_eq!(base::cbor::decode(&base::cbor::encode(&key).expect("encodes")), Ok(key));
        let too_many = vec!["a".to_owned(); crate::shard_key::SHARD_KEY_FIELDS_MAX + 1];
        for fields in [vec![], too_many, vec![".".repeat(1_000)]] {
            let bytes = base::cbor::encode(&fields).expect("encodes");
            assert!(base::cbor::decode::<ShardKey>(&bytes).is_err(), "{fields:?}");
        }
    }
}
