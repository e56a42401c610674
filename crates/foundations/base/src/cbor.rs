//! The encoding of messages between nodes: CBOR (RFC 8949) with numbers instead of field names.
//!
//! The encoding of a type is derived with `minicbor`, where the type is defined. All messages are encoded by [`encode`]
//! and decoded by [`decode`]. Fields that need another encoding than the derived one name a module or a function of
//! this module in their attribute. [`encode_shared`] and [`decode_shared`] do the same without copying large fields.
//!
//! Always holds: a decoded value is valid, because the `Decode` implementation of its type checks it. Untrusted bytes
//! never cause a panic, deep recursion, or an allocation by a length that they claim.
//!
//! Programs of different versions understand each other because of three rules:
//! - **A number keeps its meaning for ever.** Numbers of removed fields and variants are never reused.
//! - **A new field has a default**: it is an `Option`, or has `#[cbor(default)]`. Older programs skip fields that they
//!   do not know.
//! - **What an older program must not ignore waits** until the cluster's version says that every node knows it. An
//!   unknown variant of an enum is an error.
//!
//! Structures are maps (`#[cbor(map)]`), in which fields can be absent. Only small types that will never get more
//! fields are arrays, and Raft messages, because there are many of them.

use std::convert::Infallible;

use minicbor::data::Type;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode};

use self::sharing::{RopeWriter, with_owner};
use crate::limits::PEER_MESSAGE_VALUES_MAX;
use crate::{Error, Result};

mod sharing;
pub mod bytes;

pub use self::sharing::{Rope, owned};

/// The maximum of all counters. No counter reaches it in practice. It leaves room for additions without an overflow,
/// and BSON can store it.
pub const COUNTER_MAX: u64 = i64::MAX as u64;

/// Most messages fit into so many bytes.
pub const USUAL_BYTES: usize = 256;

/// Encodes a value. Fails with `BadValue` on a document that BSON cannot encode.
pub fn encode<T: Encode<()>>(value: &T) -> Result<Vec<u8>> {
    write(value, Vec::with_capacity(USUAL_BYTES))
}

/// Like [`encode`], but the result shares the memory of large fields. `copied_bytes` estimates the size of all others.
pub fn encode_shared<T: Encode<()>>(value: &T, copied_bytes: usize) -> Result<Rope> {
    write(value, RopeWriter::with_capacity(copied_bytes)).map(RopeWriter::finish)
}

fn write<T: Encode<()>, W: Write<Error = Infallible>>(value: &T, mut writer: W) -> Result<W> {
    minicbor::encode(value, &mut writer).map_err(|error| Error::bad_value(error.to_string()))?;
    Ok(writer)
}

/// Like [`decode`], but large fields share the memory of the message.
pub fn decode_shared<'b, T: Decode<'b, ()>>(message: &'b ::bytes::Bytes) -> Result<T> {
    with_owner(message, || decode(message))
}

/// Decodes exactly one value. Fails with `FailedToParse`.
pub fn decode<'b, T: Decode<'b, ()>>(bytes: &'b [u8]) -> Result<T> {
    let damaged = |reason: String| Error::failed_to_parse(format!("a message of another node: {reason}"));
    // Every value has at least one byte, so the values of most messages need not be counted.
    if bytes.len() > PEER_MESSAGE_VALUES_MAX {
        let values = count_values(bytes).map_err(|error| damaged(error.to_string()))?;
        if values > PEER_MESSAGE_VALUES_MAX {
            return Err(damaged(format!("{values} values are more than {PEER_MESSAGE_VALUES_MAX}")));
        }
    }
    let mut decoder = Decoder::new(bytes);
    let value = T::decode(&mut decoder, &mut ()).map_err(|error| damaged(error.to_string()))?;
    match bytes.len() - decoder.position() {
        0 => Ok(value),
        more => Err(damaged(format!("{more} bytes follow its end"))),
    }
}

/// The number of values in `bytes`, including nested ones.
fn count_values(bytes: &[u8]) -> Result<usize, minicbor::decode::Error> {
    let mut decoder = Decoder::new(bytes);
    let mut values = 0;
    while decoder.position() < bytes.len() {
        // The values of an array or a map follow its header.
        match decoder.datatype()? {
            Type::Array | Type::ArrayIndef => drop(decoder.array()?),
            Type::Map | Type::MapIndef => drop(decoder.map()?),
            Type::Break => decoder.set_position(decoder.position() + 1),
            _ => decoder.skip()?,
        }
        values += 1;
    }
    Ok(values)
}

/// Decodes a counter. Fails above [`COUNTER_MAX`], because the number may be added to or stored.
pub fn counter<'b, C, T: Decode<'b, C> + Copy + Into<u64>>(
    decoder: &mut Decoder<'b>,
    context: &mut C,
) -> Result<T, minicbor::decode::Error> {
    let position = decoder.position();
    let number = T::decode(decoder, context)?;
    match number.into() {
        0..=COUNTER_MAX => Ok(number),
        other => {
            Err(minicbor::decode::Error::message(format!("the counter {other} is too high")).at(position))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Encode, Decode)]
    #[cbor(map)]
    struct Older {
        #[n(0)]
        name: String,
        #[n(3)]
        size: Option<u64>,
        #[n(4)]
        shape: Shape,
    }

    #[derive(Debug, PartialEq, Encode, Decode)]
    #[cbor(map)]
    enum Shape {
        #[n(0)]
        Round,
        #[n(1)]
        Square {
            #[n(0)]
            side: u32,
        },
    }

    /// The same type a few releases later.
    #[derive(Debug, PartialEq, Encode, Decode)]
    #[cbor(map)]
    struct Newer {
        #[n(0)]
        name: String,
        #[cbor(n(1), default)]
        weights: Vec<(u64, Vec<Option<String>>)>,
        #[n(4)]
        shape: NewerShape,
        #[n(5)]
        parent: Option<Box<Newer>>,
    }

    #[derive(Debug, PartialEq, Encode, Decode)]
    #[cbor(map)]
    enum NewerShape {
        #[n(0)]
        Round {
            #[n(0)]
            radius: Option<u32>,
        },
        #[n(1)]
        Square {
            #[n(0)]
            side: u32,
            #[n(7)]
            depth: Option<Vec<u32>>,
        },
        #[n(2)]
        Star,
    }

    fn newer(shape: NewerShape) -> Newer {
        let parent =
            Newer { name: "p".to_owned(), weights: Vec::new(), shape: NewerShape::Star, parent: None };
        let weights = vec![(1, vec![None, Some("a".to_owned())])];
        Newer { name: "n".to_owned(), weights, shape, parent: Some(Box::new(parent)) }
    }

    #[test]
    fn an_older_program_skips_unknown_fields() {
        let shapes = [
            (NewerShape::Round { radius: Some(1) }, Shape::Round),
            (NewerShape::Square { side: 2, depth: Some(vec![3, 4]) }, Shape::Square { side: 2 }),
        ];
        for (newer_shape, shape) in shapes {
            let bytes = encode(&newer(newer_shape)).expect("encodes");
            assert_eq!(decode(&bytes), Ok(Older { name: "n".to_owned(), size: None, shape }));
        }
    }

    #[test]
    fn a_newer_program_uses_defaults_for_missing_fields() {
        let older = Older { name: "n".to_owned(), size: Some(1), shape: Shape::Round };
        let bytes = encode(&older).expect("encodes");
        let shape = NewerShape::Round { radius: None };
        assert_eq!(
            decode(&bytes),
            Ok(Newer { name: "n".to_owned(), weights: Vec::new(), shape, parent: None })
        );
    }

    #[test]
    fn an_unknown_variant_and_a_missing_field_are_errors() {
        let bytes = encode(&newer(NewerShape::Star)).expect("encodes");
        assert!(decode::<Older>(&bytes).expect_err("unknown").message.contains("unknown"));
        let bytes = encode(&std::collections::BTreeMap::from([(0, "n")])).expect("encodes");
        assert!(decode::<Older>(&bytes).is_err());
    }

    #[test]
    fn false_lengths_and_deep_nesting_are_harmless() {
        let long = [0x9b, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 1];
        assert!(decode::<Vec<u64>>(&long).is_err());
        // An unknown field with a million nested arrays.
        let mut deep = vec![0xa4, 0x00, 0x61, b'n', 0x04, 0x82, 0x00, 0xa0, 0x09];
        deep.extend(std::iter::repeat_n(0x81, 1_000_000));
        deep.extend([0x00, 0x03, 0x01]);
        assert_eq!(decode::<Older>(&deep).map(|older| older.size), Ok(Some(1)));
    }

    #[test]
    fn a_message_with_too_many_values_is_refused() {
        let values = |count: usize| {
            let mut bytes = vec![0x9b];
            bytes.extend((count as u64).to_be_bytes());
            bytes.resize(bytes.len() + count, 0x00);
            bytes
        };
        assert!(decode::<Vec<u8>>(&values(PEER_MESSAGE_VALUES_MAX - 1)).is_ok());
        assert!(decode::<Vec<u8>>(&values(PEER_MESSAGE_VALUES_MAX)).is_err());
    }

    #[derive(Debug, PartialEq, Encode, Decode)]
    struct Fields(#[cbor(n(0), with = "bytes")] Vec<::bytes::Bytes>);

    #[derive(Debug, PartialEq, Encode, Decode)]
    struct Outer(#[cbor(n(0), with = "bytes")] Rope);

    #[test]
    fn large_fields_are_shared_through_nested_messages() {
        let sizes = [0, 9, 8 << 20, 1 << 20].into_iter().chain([100_000; 20]);
        let fields = Fields(sizes.zip(0..).map(|(bytes, byte)| vec![byte; bytes].into()).collect());
        let inner = Outer(encode_shared(&fields, 0).expect("encodes"));
        assert_eq!(inner.0.clone().into_bytes(), encode(&fields).expect("encodes"));
        let outer = encode_shared(&inner, 0).expect("encodes");
        assert!(outer.clone().into_parts().any(|part| part.as_ptr() == fields.0[2].as_ptr()));

        let message = outer.into_bytes();
        let inner = decode_shared::<Outer>(&message).expect("decodes").0.into_bytes();
        let arrived: Fields = decode_shared(&inner).expect("decodes");
        assert!(arrived == fields);
        let is_shared = |at: &usize| message.as_ptr_range().contains(&arrived.0[*at].as_ptr());
        assert_eq!(
            Vec::from_iter((0..24).filter(is_shared)),
            [2],
            "the others would keep too much in memory"
        );
    }

    #[test]
    fn trailing_bytes_and_high_counters_are_refused() {
        assert_eq!(decode::<u64>(&[1]), Ok(1));
        assert!(decode::<u64>(&[1, 1]).is_err());
        for (count, is_valid) in [(COUNTER_MAX, true), (COUNTER_MAX + 1, false)] {
            let bytes = encode(&count).expect("encodes");
            assert_eq!(decode::<crate::Term>(&bytes).is_ok(), is_valid);
        }
    }
}
