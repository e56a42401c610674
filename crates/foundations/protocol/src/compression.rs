//! OP_COMPRESSED: compression and decompression of messages with snappy, zlib and zstd.
//!
//! The declared uncompressed size is checked against the message limit before decompression. Memory grows with the
//! actual output. A message whose actual size differs from the declared one is refused.

use std::io::Read;

use base::limits::MESSAGE_BYTES_MAX;

use crate::message::{HEADER_BYTES, Header, MessageError, OP_COMPRESSED, i32_at};

/// The largest window of a zstd frame, as a power of two. A larger one would take more memory than the largest message.
const ZSTD_WINDOW_LOG_MAX: u32 = 25;
/// The default levels of zlib and zstd. Higher ones are too slow, because clients wait for the reply.
const ZLIB_LEVEL: u32 = 6;
const ZSTD_LEVEL: i32 = 3;

/// A compressor of the wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compressor {
    /// No compression.
    Noop,
    /// Snappy, block format.
    Snappy,
    /// zlib.
    Zlib,
    /// Zstandard.
    Zstd,
}

impl Compressor {
    /// The compressors that a client can request in `hello`.
    pub const NEGOTIABLE: [Compressor; 3] = [Compressor::Snappy, Compressor::Zlib, Compressor::Zstd];

    /// Its name in the handshake.
    pub fn name(self) -> &'static str {
        match self {
            Compressor::Noop => "noop",
            Compressor::Snappy => "snappy",
            Compressor::Zlib => "zlib",
            Compressor::Zstd => "zstd",
        }
    }

    fn from_id(id: u8) -> Option<Compressor> {
        match id {
            0 => Some(Compressor::Noop),
            1 => Some(Compressor::Snappy),
            2 => Some(Compressor::Zlib),
            3 => Some(Compressor::Zstd),
            _ => None,
        }
    }

    fn id(self) -> u8 {
        match self {
            Compressor::Noop => 0,
            Compressor::Snappy => 1,
            Compressor::Zlib => 2,
            Compressor::Zstd => 3,
        }
    }
}

/// A decompressed message.
#[derive(Debug, PartialEq, Eq)]
pub struct DecompressedMessage {
    /// The compressor of the request, which is also used for the reply.
    pub compressor: Compressor,
    /// The whole message, including its header.
    pub message: Vec<u8>,
}

/// Decompresses an OP_COMPRESSED message, which starts with its header. Fails if the compressor is unknown, if the
/// compressed message is itself OP_COMPRESSED, or if the size is too large or differs from the declared one.
pub fn decompress_message(message: &[u8]) -> Result<DecompressedMessage, MessageError> {
    let header = Header::parse(message)?;
    let truncated = || MessageError::fatal("OP_COMPRESSED message is too short");
    let opcode = i32_at(message, HEADER_BYTES).ok_or_else(truncated)?;
    let declared = i32_at(message, HEADER_BYTES + 4).ok_or_else(truncated)?;
    let id = *message.get(HEADER_BYTES + 8).ok_or_else(truncated)?;
    let compressed = message.get(HEADER_BYTES + 9..).ok_or_else(truncated)?;
    if opcode == OP_COMPRESSED {
        return Err(MessageError::fatal("OP_COMPRESSED message contains another one"));
    }
    let declared =
        usize::try_from(declared).ok().filter(|size| *size <= MESSAGE_BYTES_MAX - HEADER_BYTES).ok_or_else(
            || MessageError::fatal(format!("declared uncompressed size {declared} is out of range")),
        )?;
    let compressor =
        Compressor::from_id(id).ok_or_else(|| MessageError::fatal(format!("unknown compressor id {id}")))?;
    let body = decompress(compressor, compressed, declared)?;
    if body.len() != declared {
        return Err(MessageError::fatal(format!(
            "declared uncompressed size {declared} differs from the actual one, {}",
            body.len()
        )));
    }
    let inner = Header { length: HEADER_BYTES + declared, opcode, ..header };
    let mut message = Vec::with_capacity(inner.length);
    message.extend_from_slice(&inner.encode());
    message.extend_from_slice(&body);
    Ok(DecompressedMessage { compressor, message })
}

/// The uncompressed size that an OP_COMPRESSED message declares.
pub fn declared_bytes(message: &[u8]) -> usize {
    i32_at(message, HEADER_BYTES + 4).and_then(|declared| usize::try_from(declared).ok()).unwrap_or_default()
}

/// Whether an OP_COMPRESSED message expects a reply. Decompresses only its flags. `None` if they cannot be read from `start`, the
/// first bytes of the message.
pub fn expects_reply(start: &[u8]) -> Option<bool> {
    if i32_at(start, HEADER_BYTES)? != crate::message::OP_MSG {
        return Some(true);
    }
    let compressed = start.get(HEADER_BYTES + 9..)?;
    let first = match Compressor::from_id(*start.get(HEADER_BYTES + 8)?)? {
        Compressor::Noop => *compressed.first()?,
        Compressor::Snappy => {
            // The size is a varint. The data begins with a literal, whose tag is followed by up to four bytes of its length.
            let tag_at = compressed.iter().position(|byte| byte & 0x80 == 0)? + 1;
            let length_bytes = usize::from(compressed.get(tag_at)? >> 2).saturating_sub(59);
            *compressed.get(tag_at + 1 + length_bytes)?
        }
        Compressor::Zlib => first_byte(flate2::read::ZlibDecoder::new(compressed))?,
        Compressor::Zstd => {
            let mut decoder = zstd::stream::read::Decoder::with_buffer(compressed).ok()?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).ok()?;
            first_byte(decoder)?
        }
    };
    Some(u32::from(first) & crate::message::FLAG_MORE_TO_COME == 0)
}

fn first_byte(mut decoder: impl Read) -> Option<u8> {
    let mut byte = [0];
    decoder.read_exact(&mut byte).ok()?;
    Some(u8::from_le_bytes(byte))
}

/// Compresses a finished message, which starts with its header.
pub fn compress_message(compressor: Compressor, message: &[u8]) -> Vec<u8> {
    let header = Header::parse(message).expect("the server's own messages have a valid header");
    let body = message.get(HEADER_BYTES..).unwrap_or_default();
    let compressed_body = compress(compressor, body);
    let outer = Header { length: HEADER_BYTES + 9 + compressed_body.len(), opcode: OP_COMPRESSED, ..header };
    let mut compressed = Vec::with_capacity(outer.length);
    compressed.extend_from_slice(&outer.encode());
    compressed.extend_from_slice(&header.opcode.to_le_bytes());
    compressed.extend_from_slice(&i32::try_from(body.len()).expect("a reply is below 2 GiB").to_le_bytes());
    compressed.push(compressor.id());
    compressed.extend_from_slice(&compressed_body);
    compressed
}

fn decompress(compressor: Compressor, compressed: &[u8], declared: usize) -> Result<Vec<u8>, MessageError> {
    let failed =
        |error: &dyn std::fmt::Display| MessageError::fatal(format!("{} data: {error}", compressor.name()));
    match compressor {
        Compressor::Noop => Ok(compressed.to_vec()),
        Compressor::Snappy => {
            // The compressed data starts with its own size, by which the decoder allocates memory.
            let stated = snap::raw::decompress_len(compressed).map_err(|error| failed(&error))?;
            if stated != declared {
                return Err(failed(&format!("its size is {stated}, but the message declares {declared}")));
            }
            snap::raw::Decoder::new().decompress_vec(compressed).map_err(|error| failed(&error))
        }
        Compressor::Zlib => {
            read_up_to(flate2::read::ZlibDecoder::new(compressed), declared).map_err(|error| failed(&error))
        }
        Compressor::Zstd => {
            let mut decoder =
                zstd::stream::read::Decoder::with_buffer(compressed).map_err(|error| failed(&error))?;
            decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(|error| failed(&error))?;
            read_up_to(decoder, declared).map_err(|error| failed(&error))
        }
    }
}

/// Reads at most one byte more than `declared`, which is enough to detect a longer stream.
fn read_up_to(source: impl Read, declared: usize) -> std::io::Result<Vec<u8>> {
    let mut out = Vec::new();
    source.take(declared as u64 + 1).read_to_end(&mut out)?;
    Ok(out)
}

fn compress(compressor: Compressor, body: &[u8]) -> Vec<u8> {
    let infallible = "compression in memory does not fail";
    match compressor {
        Compressor::Noop => body.to_vec(),
        Compressor::Snappy => snap::raw::Encoder::new().compress_vec(body).expect(infallible),
        Compressor::Zlib => {
            let level = flate2::Compression::new(ZLIB_LEVEL);
            let mut out = Vec::new();
            flate2::read::ZlibEncoder::new(body, level).read_to_end(&mut out).expect(infallible);
            out
        }
        Compressor::Zstd => zstd::bulk::compress(body, ZSTD_LEVEL).expect(infallible),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_a_compressed_message_are_read_without_the_rest() {
        for compressor in [Compressor::Noop, Compressor::Snappy, Compressor::Zlib, Compressor::Zstd] {
            for (flags, bytes) in [(0_u8, 10_u32), (2, 10), (0, 5_000), (2, 5_000)] {
                let mut body = vec![flags, 0, 0, 0];
                body.extend((0..bytes).flat_map(|number| number.wrapping_mul(2_654_435_761).to_le_bytes()));
                let (length, opcode) = (HEADER_BYTES + body.len(), crate::message::OP_MSG);
                let header = Header { length, request_id: 1, response_to: 0, opcode };
                let message = compress_message(compressor, &[&header.encode()[..], &body].concat());
                assert_eq!(expects_reply(&message), Some(flags == 0), "{compressor:?}");
            }
        }
    }
    use crate::message::OP_MSG;

    const ALL: [Compressor; 4] = [Compressor::Noop, Compressor::Snappy, Compressor::Zlib, Compressor::Zstd];

    fn message(body: &[u8]) -> Vec<u8> {
        let header =
            Header { length: HEADER_BYTES + body.len(), request_id: 7, response_to: 9, opcode: OP_MSG };
        [&header.encode(), body].concat()
    }

    #[test]
    fn decompression_restores_the_message() {
        let message = message(&b"the same words again and again ".repeat(100));
        for compressor in ALL {
            let compressed = compress_message(compressor, &message);
            assert_eq!(
                decompress_message(&compressed),
                Ok(DecompressedMessage { compressor, message: message.clone() }),
                "{compressor:?}"
            );
        }
    }

    #[test]
    fn a_declared_size_that_differs_from_the_actual_one_is_refused() {
        for compressor in ALL {
            for wrong_by in [-1, 1, 1_000] {
                let mut compressed = compress_message(compressor, &message(&[7; 500]));
                compressed[20..24].copy_from_slice(&(500_i32 + wrong_by).to_le_bytes());
                assert!(decompress_message(&compressed).is_err(), "{compressor:?} {wrong_by}");
            }
        }
    }

    #[test]
    fn sizes_beyond_the_message_limit_are_refused_before_decompression() {
        for declared in [-1, i32::MAX, 48_000_000] {
            let mut compressed = compress_message(Compressor::Zstd, &message(&[7; 500]));
            compressed[20..24].copy_from_slice(&i32::to_le_bytes(declared));
            let error = decompress_message(&compressed).expect_err("out of range");
            assert!(error.to_string().contains("out of range"), "{error}");
        }
    }
}
