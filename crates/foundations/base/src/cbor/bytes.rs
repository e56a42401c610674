//! The encoding of fields with [`Bytes`], alone or in options, lists and pairs: `#[cbor(with = "base::cbor::bytes")]`.

use bytes::Bytes;
use minicbor::encode::Write;
use minicbor::{Decoder, Encoder};

use super::sharing::{Rope, owned, with_owner};

/// A type that consists of [`Bytes`].
pub trait BytesField: Sized {
    /// Encodes the field.
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>>;

    /// Decodes the field. A short one is copied, so that it does not keep a large message in memory.
    fn read(decoder: &mut Decoder<'_>) -> Result<Self, minicbor::decode::Error>;
}

/// Encodes a field.
pub fn encode<C, T: BytesField, W: Write>(
    field: &T,
    encoder: &mut Encoder<W>,
    _: &mut C,
) -> Result<(), minicbor::encode::Error<W::Error>> {
    field.write(encoder)
}

/// Decodes a field.
pub fn decode<C, T: BytesField>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<T, minicbor::decode::Error> {
    T::read(decoder)
}

impl BytesField for Bytes {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        with_owner(self, || encoder.bytes(self).map(drop))
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Bytes, minicbor::decode::Error> {
        decoder.bytes().map(owned)
    }
}

impl BytesField for Rope {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        let writer = encoder.bytes_len(self.len_bytes() as u64)?.writer_mut();
        let written = self.parts().try_for_each(|part| with_owner(part, || writer.write_all(part)));
        written.map_err(minicbor::encode::Error::write)
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Rope, minicbor::decode::Error> {
        Bytes::read(decoder).map(Rope::from)
    }
}

impl<T: BytesField> BytesField for Option<T> {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        match self {
            Some(field) => field.write(encoder),
            None => encoder.null().map(drop),
        }
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Option<T>, minicbor::decode::Error> {
        match decoder.datatype()? {
            minicbor::data::Type::Null => decoder.null().map(|()| None),
            _ => T::read(decoder).map(Some),
        }
    }
}

impl<T: BytesField> BytesField for Vec<T> {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.array(self.len() as u64)?;
        self.iter().try_for_each(|field| field.write(encoder))
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<Vec<T>, minicbor::decode::Error> {
        (0..length(decoder)?).map(|_| T::read(decoder)).collect()
    }
}

impl<A: BytesField, B: BytesField> BytesField for (A, B) {
    fn write<W: Write>(&self, encoder: &mut Encoder<W>) -> Result<(), minicbor::encode::Error<W::Error>> {
        encoder.array(2)?;
        self.0.write(encoder)?;
        self.1.write(encoder)
    }

    fn read(decoder: &mut Decoder<'_>) -> Result<(A, B), minicbor::decode::Error> {
        match length(decoder)? {
            2 => Ok((A::read(decoder)?, B::read(decoder)?)),
            other => Err(minicbor::decode::Error::message(format!("a pair cannot have {other} values"))),
        }
    }
}

/// Decodes the length of an array. Nodes never send arrays of indefinite length.
pub fn length(decoder: &mut Decoder<'_>) -> Result<u64, minicbor::decode::Error> {
    decoder.array()?.ok_or_else(|| minicbor::decode::Error::message("an array without a length"))
}
