//! Converts text to UTF-8. Text is UTF-8, has a byte order mark, or comes with its encoding: nothing is detected.
//!
//! Always holds: nothing is replaced silently. Bytes that are invalid in the encoding become invalid UTF-8, so their record is refused.

use std::io::{self, Read};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

use crate::buffer::{Buffer, count_lines};
use crate::doubt::Doubt;
use crate::options::{Encoding, ReadOptions};
use crate::problem::{Error, Problem, Setting, excerpt};

/// Never occurs in UTF-8.
const INVALID: u8 = 0xff;
/// The encodings that a refusal offers: for text with zeros, and for other text.
const WIDE: [&str; 2] = ["utf-16le", "utf-16be"];
const LEGACY: [&str; 4] = ["windows-1252", "windows-1250", "windows-1251", "windows-1254"];
/// Number of bytes on each side of an invalid one that a refusal shows.
const CONTEXT_BYTES: usize = 20;

/// The text of a whole file, which is UTF-8 or has a byte order mark.
pub fn decode_text(bytes: &[u8]) -> io::Result<String> {
    match UTF_8.decode(bytes) {
        (text, _, false) => Ok(text.into_owned()),
        (_, encoding, true) => Err(io::Error::other(format!(
            "the text is not valid {}; save the file as UTF-8",
            encoding.name()
        ))),
    }
}

/// The encoding that the byte order mark of `head` declares.
pub(crate) fn marked(head: &[u8]) -> Option<Encoding> {
    encoding_rs::Encoding::for_bom(head).map(|(encoding, _)| Encoding(encoding))
}

/// The text of `bytes`, which are at the start of the input.
pub(crate) fn decode(mut bytes: Buffer<'_>, encoding: Encoding) -> io::Result<Buffer<'_>> {
    let mark_bytes = encoding_rs::Encoding::for_bom(bytes.peek(3)?).map_or(0, |(_, length)| length);
    bytes.consume(mark_bytes);
    if encoding == Encoding::UTF_8 {
        return Ok(bytes);
    }
    let decoder = encoding.0.new_decoder_without_bom_handling();
    Ok(Buffer::new(Box::new(Decoded { bytes, decoder, is_finished: false })))
}

/// Fails unless `bytes` are UTF-8, up to about `limit`.
pub(crate) fn require_utf8(mut bytes: Buffer<'_>, limit: usize, options: &ReadOptions) -> Result<(), Error> {
    // UTF-16 without a mark can be valid UTF-8.
    let head = bytes.peek(2 * CONTEXT_BYTES)?;
    let head = head.get(..2 * CONTEXT_BYTES).unwrap_or(head);
    if head.iter().take_while(|byte| **byte != b'\n').any(|byte| *byte == 0) {
        return Err(doubt(1, head, &WIDE, options).into());
    }
    let (mut line, mut position) = (1, 0);
    while position < limit && !bytes.peek(4 * CONTEXT_BYTES)?.is_empty() {
        let window = bytes.window();
        let valid = encoding_rs::Encoding::utf8_valid_up_to(window);
        // The end of the window stays for the next round: it may be a part of a character, or the context of an invalid byte.
        let end =
            if bytes.has_ended() { window.len() } else { window.len().saturating_sub(2 * CONTEXT_BYTES) };
        if valid < end || valid + CONTEXT_BYTES < window.len() {
            let (before, after) = window.split_at(valid);
            let is_in_word = |byte: &&u8| !byte.is_ascii() || byte.is_ascii_alphanumeric();
            let start = valid - before.iter().rev().take(CONTEXT_BYTES).take_while(is_in_word).count();
            let end = valid + after.iter().take(CONTEXT_BYTES).take_while(is_in_word).count();
            let word = window.get(start..end).unwrap_or_default();
            return Err(doubt(line + count_lines(before), word, &LEGACY, options).into());
        }
        let is_boundary =
            |at: &usize| window.get(*at).is_some_and(|byte| !matches!(byte, b'\n' | 0x80..0xc0));
        let checked = (0..=end).rfind(is_boundary).filter(|at| *at > 0).unwrap_or(end);
        line += count_lines(window.get(..checked).unwrap_or_default());
        position += checked;
        bytes.consume(checked);
    }
    Ok(())
}

/// Shows `sample` in each of the `offered` encodings, because only a person knows which one is right.
fn doubt(line: u64, sample: &[u8], offered: &[&str], options: &ReadOptions) -> Doubt {
    let text = format!(
        "line {line} is not UTF-8, and the input does not name its encoding, which may also be one such as shift_jis or gbk"
    );
    let offer = |doubt: Doubt, encoding: Encoding| {
        let shown = excerpt(&encoding.0.decode_without_bom_handling(sample).0);
        doubt.or(format!("line {line} has {shown}"), |it| it.encoding = Some(encoding))
    };
    let encodings = offered.iter().filter_map(|label| Encoding::named(label));
    encodings
        .fold(Doubt::new(text, options), offer)
        .or("it is UTF-8, and damaged records are refused", |it| it.encoding = Some(Encoding::UTF_8))
}

struct Decoded<'a> {
    bytes: Buffer<'a>,
    decoder: Decoder,
    is_finished: bool,
}

impl Read for Decoded<'_> {
    /// `out` is the room of a [`Buffer`], which holds many characters.
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !self.is_finished {
            let is_last = self.bytes.peek(1)?.is_empty();
            let Some((_, room)) = out.split_last_mut() else { break };
            let (result, read, mut written) =
                self.decoder.decode_to_utf8_without_replacement(self.bytes.window(), room, is_last);
            self.bytes.consume(read);
            self.is_finished = is_last;
            if let (DecoderResult::Malformed(..), Some(next)) = (result, out.get_mut(written)) {
                *next = INVALID;
                written += 1;
            }
            if written > 0 {
                return Ok(written);
            }
        }
        Ok(0)
    }
}

/// The reason for refusing a record with bytes that are invalid in the encoding.
pub(crate) fn invalid_text(line: u64) -> Problem {
    Problem::new(format!("line {line} has bytes that are not valid in the file's encoding"))
        .see(Setting::Encoding)
}
