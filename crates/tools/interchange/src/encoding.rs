//! Converts text to UTF-8, and finds its encoding.
//!
//! A byte order mark decides, and so do the zeros of UTF-16. Other encodings agree on ASCII, so the choice waits for the first byte
//! that is not ASCII, however late it comes. Nothing is replaced silently: bytes that are invalid in the encoding become invalid
//! UTF-8, and so their record is refused.

use std::cell::Cell;
use std::io::{self, Read};

use chardetng::{EncodingDetector, Iso2022JpDetection, Utf8Detection};
use encoding_rs::{Decoder, DecoderResult, UTF_8, UTF_16BE, UTF_16LE};

use crate::buffer::Buffer;
use crate::options::Encoding;
use crate::problem::{Problem, Setting};
use crate::warning::Doubt;

/// Number of bytes from which an encoding is guessed.
const SAMPLE_BYTES: usize = 256 * 1024;
/// Number of bytes of the sample that the detector gets. It is slow, and learns nothing from lines in ASCII.
const DETECTOR_BYTES: usize = 32 * 1024;
/// Never occurs in UTF-8.
const INVALID: u8 = 0xff;

/// The encoding of one input, which all passes share.
pub(crate) struct TextEncoding {
    chosen: Cell<Option<&'static encoding_rs::Encoding>>,
    is_guess: Cell<bool>,
    mark_bytes: usize,
}

impl TextEncoding {
    /// For an input that starts with `head`.
    pub(crate) fn new(head: &[u8], given: Option<Encoding>) -> TextEncoding {
        let (chosen, mark_bytes) = match encoding_rs::Encoding::for_bom(head) {
            Some((encoding, length)) => (Some(encoding), length),
            None => (given.map(|given| given.0).or_else(|| unmarked_utf16(head)), 0),
        };
        TextEncoding { chosen: Cell::new(chosen), is_guess: Cell::new(false), mark_bytes }
    }

    /// The name of the encoding, as far as the input was read.
    pub(crate) fn name(&self) -> &'static str {
        self.chosen.get().unwrap_or(UTF_8).name()
    }

    /// A doubt if the encoding was guessed since the last call.
    pub(crate) fn take_doubt(&self) -> Option<Doubt> {
        self.is_guess.take().then(|| {
            let text = format!("the text is not UTF-8, and is read as {}, which is a guess", self.name());
            Doubt::new(text, Setting::Encoding)
        })
    }

    /// The text of `bytes`, which are at the start of the input.
    pub(crate) fn decode<'a>(&'a self, mut bytes: Buffer<'a>) -> io::Result<Buffer<'a>> {
        bytes.peek(self.mark_bytes)?;
        bytes.consume(self.mark_bytes);
        if self.chosen.get() == Some(UTF_8) {
            return Ok(bytes);
        }
        Ok(Buffer::new(Box::new(Decoded { bytes, encoding: self, decoder: None, is_finished: false })))
    }
}

/// Most characters of a header or of JSON are in ASCII, so every other byte is zero.
fn unmarked_utf16(head: &[u8]) -> Option<&'static encoding_rs::Encoding> {
    let pairs = || head.as_chunks::<2>().0.iter().take(256);
    let little = pairs().filter(|pair| matches!(pair, [b'\t'..=b'~', 0])).count();
    let big = pairs().filter(|pair| matches!(pair, [0, b'\t'..=b'~'])).count();
    (little.max(big) >= 2 && little.max(big) * 2 > pairs().count()).then_some(if little > big {
        UTF_16LE
    } else {
        UTF_16BE
    })
}

/// The numbers of valid and of invalid UTF-8 sequences beyond ASCII. The last sequence may be incomplete.
fn utf8_sequences(mut sample: &[u8], is_complete: bool) -> (usize, usize) {
    if !is_complete && let Some(last) = sample.iter().rposition(|byte| !(0x80..0xc0).contains(byte)) {
        sample = sample.get(..last).unwrap_or_default();
    }
    sample.utf8_chunks().fold((0, 0), |(valid, invalid), chunk| {
        let beyond_ascii = chunk.valid().bytes().filter(|byte| *byte >= 0xc0).count();
        (valid + beyond_ascii, invalid + usize::from(!chunk.invalid().is_empty()))
    })
}

struct Decoded<'a> {
    bytes: Buffer<'a>,
    encoding: &'a TextEncoding,
    decoder: Option<Decoder>,
    is_finished: bool,
}

impl Decoded<'_> {
    /// Chooses the encoding when the window has a byte that is not ASCII. UTF-8 with a few damaged bytes is still UTF-8.
    fn choose(&mut self) -> io::Result<&'static encoding_rs::Encoding> {
        if matches!(utf8_sequences(self.bytes.window(), self.bytes.has_ended()), (1.., 0)) {
            return Ok(UTF_8);
        }
        self.bytes.peek(self.bytes.window().len() + SAMPLE_BYTES)?;
        let (valid, invalid) = utf8_sequences(self.bytes.window(), self.bytes.has_ended());
        if valid >= invalid {
            return Ok(UTF_8);
        }
        let mut detector = EncodingDetector::new(Iso2022JpDetection::Deny);
        let mut left = DETECTOR_BYTES;
        for line in self.bytes.window().split_inclusive(|byte| *byte == b'\n') {
            // The letters before the first other byte are a part of the evidence.
            let Some(first) = line.iter().position(|byte| !byte.is_ascii()) else { continue };
            let line = line.get(first.saturating_sub(32)..).unwrap_or_default();
            let line = line.get(..left).unwrap_or(line);
            detector.feed(line, false);
            left -= line.len();
            if left == 0 {
                break;
            }
        }
        self.encoding.is_guess.set(true);
        Ok(detector.guess(None, Utf8Detection::Deny))
    }
}

impl Read for Decoded<'_> {
    /// `out` is the room of a [`Buffer`], which holds many characters.
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        while !self.is_finished {
            let is_ascii = self.bytes.peek(1)?.is_ascii();
            if self.encoding.chosen.get().is_none() && !is_ascii {
                let chosen = self.choose()?;
                self.encoding.chosen.set(Some(chosen));
            }
            let Some(encoding) = self.encoding.chosen.get().filter(|chosen| *chosen != UTF_8) else {
                let length = self.bytes.window().read(out)?;
                self.bytes.consume(length);
                return Ok(length);
            };
            let decoder = self.decoder.get_or_insert_with(|| encoding.new_decoder_without_bom_handling());
            let is_last = self.bytes.window().is_empty();
            let Some((_, room)) = out.split_last_mut() else { break };
            let (result, read, mut written) =
                decoder.decode_to_utf8_without_replacement(self.bytes.window(), room, is_last);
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
