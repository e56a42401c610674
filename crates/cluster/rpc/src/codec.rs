//! The codec for gRPC messages between nodes: types with a derived encoding (`base::cbor`).

use std::convert::Infallible;

use bytes::{Buf, BufMut, Bytes};
use minicbor::{Decode, Encode};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

/// A type that is sent between nodes.
pub(crate) trait Message: Encode<()> + for<'b> Decode<'b, ()> + Send + Sync + 'static {}

impl<T: Encode<()> + for<'b> Decode<'b, ()> + Send + Sync + 'static> Message for T {}

/// Sends messages of type `S` and receives messages of type `R`.
pub(crate) struct Cbor<S, R> {
    /// The room to reserve for a message, so that it is not copied as its buffer grows.
    pub(crate) reserved_bytes: fn(&S) -> usize,
    pub(crate) decode: fn(&Bytes) -> base::Result<R>,
}

/// Encodes messages of type `S`.
pub(crate) struct CborEncoder<S>(fn(&S) -> usize);

/// Decodes messages of type `R`.
pub(crate) struct CborDecoder<R>(fn(&Bytes) -> base::Result<R>);

impl<S, R: Message> Default for Cbor<S, R> {
    fn default() -> Cbor<S, R> {
        Cbor { reserved_bytes: |_| 0, decode: |bytes| base::cbor::decode(bytes) }
    }
}

impl<S: Message, R: Message> Codec for Cbor<S, R> {
    type Encode = S;
    type Decode = R;
    type Encoder = CborEncoder<S>;
    type Decoder = CborDecoder<R>;

    fn encoder(&mut self) -> CborEncoder<S> {
        CborEncoder(self.reserved_bytes)
    }

    fn decoder(&mut self) -> CborDecoder<R> {
        CborDecoder(self.decode)
    }
}

/// The buffer for an encoded message. It grows as needed.
struct Output<'a, 'b>(&'a mut EncodeBuf<'b>);

impl minicbor::encode::Write for Output<'_, '_> {
    type Error = Infallible;

    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Infallible> {
        self.0.put_slice(bytes);
        Ok(())
    }
}

impl<S: Message> Encoder for CborEncoder<S> {
    type Item = S;
    type Error = Status;

    fn encode(&mut self, message: S, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(self.0(&message));
        minicbor::encode(message, Output(buffer)).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<R: Message> Decoder for CborDecoder<R> {
    type Item = R;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<R>, Status> {
        let bytes = buffer.copy_to_bytes(buffer.remaining());
        let message = self.0(&bytes);
        message.map(Some).map_err(|error| Status::invalid_argument(error.message))
    }
}
