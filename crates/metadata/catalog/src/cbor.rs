//! The encoding of the catalog's commands and replies in messages between nodes. Like the catalog's records, they are
//! BSON documents that `serde` has written.
//!
//! Always holds: documents of users in them are binary values, because `serde` would convert a field named `$date` to a
//! date.

use base::limits::PEER_NESTING_MAX;

use document::validate::validate_nested;
use minicbor::encode::Write;
use minicbor::{Decode, Decoder, Encode, Encoder};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Command, Reply};

/// The top level of BSON must be a document.
#[derive(Serialize, Deserialize)]
struct Wrapped<T> {
    v: T,
}

/// A command or a reply.
#[derive(Encode, Decode)]
#[cbor(map)]
struct Message {
    #[cbor(n(0), with = "minicbor::bytes")]
    content: Vec<u8>,
}

// These are not generic, so that the crate which sends messages does not compile the decoders of all records again.
impl Message {
    fn of_command(v: &Command) -> Message {
        Message { content: document::record::to_vec(&Wrapped { v }) }
    }

    fn of_reply(v: &Reply) -> Message {
        Message { content: document::record::to_vec(&Wrapped { v }) }
    }

    fn into_command(self) -> Result<Command, minicbor::decode::Error> {
        from_message(self)
    }

    fn into_reply(self) -> Result<Reply, minicbor::decode::Error> {
        from_message(self)
    }
}

fn from_message<T: DeserializeOwned>(message: Message) -> Result<T, minicbor::decode::Error> {
    let damaged = minicbor::decode::Error::message::<String>;
    validate_nested(&message.content, PEER_NESTING_MAX).map_err(|error| damaged(error.message))?;
    let Wrapped { v } = document::record::from_slice::<Wrapped<T>>(&message.content).map_err(damaged)?;
    Ok(v)
}

impl<C> Encode<C> for Command {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        Message::of_command(self).encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for Command {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Command, minicbor::decode::Error> {
        Message::decode(decoder, context)?.into_command()
    }
}

impl<C> Encode<C> for Reply {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), minicbor::encode::Error<W::Error>> {
        Message::of_reply(self).encode(encoder, context)
    }
}

impl<'b, C> Decode<'b, C> for Reply {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<Reply, minicbor::decode::Error> {
        Message::decode(decoder, context)?.into_reply()
    }
}
