//! Sequences of values that do not fit into a word, and become entries of a column's dictionary.
//!
//! Object ids have their own encoding. Timestamps and decimals are one and two sequences of integers. All other types are stored as their
//! distinct values, compressed together, and a code for each value.

use document::batch::{Dictionary, tag};

use super::numbering::number;
use super::{integers, object_ids, varint};
use crate::damage::{Damage, Result, ensure};
use crate::short_bytes::ShortBytes;

pub(crate) const OBJECT_ID: u8 = 0x07;
const TIMESTAMP: u8 = 0x11;

const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 1;
const ZSTD: u8 = 2;
/// Less text is not worth setting up the compressor.
const LZ4_BYTES_MIN: usize = 96;
const ZSTD_BYTES_MIN: usize = 1_024;

/// What the compression of text is chosen for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    Space,
    Speed,
}

/// Appends values of one type. Returns the distinct ones, if it has made a dictionary.
pub(crate) fn encode<'a>(
    tag: u8,
    values: &[&'a [u8]],
    goal: Goal,
    out: &mut Vec<u8>,
) -> Option<Vec<&'a [u8]>> {
    if tag == OBJECT_ID {
        object_ids::encode(values, out);
        return None;
    }
    if let Some(lanes) = lanes(tag) {
        for lane in 0..lanes {
            let word = |value: &&[u8]| i64::from_le_bytes(value.as_chunks().0[lane]);
            integers::encode(&values.iter().map(word).collect::<Vec<_>>(), out);
        }
        return None;
    }
    let (distinct, codes) = number(values.iter().copied().map(ShortBytes));
    let distinct = Vec::from_iter(distinct.into_iter().map(|value| value.0));
    varint::put_size(distinct.len(), out);
    integers::encode(&codes, out);
    integers::encode(&distinct.iter().map(|value| value.len() as i64).collect::<Vec<_>>(), out);
    let text = distinct.concat();
    let compressed = match text.len() {
        ZSTD_BYTES_MIN.. if goal == Goal::Space => {
            zstd::bulk::compress(&text, 1).ok().map(|bytes| (ZSTD, bytes))
        }
        LZ4_BYTES_MIN.. => Some((LZ4, lz4_flex::block::compress(&text))),
        _ => None,
    };
    let worthwhile = compressed.filter(|(_, bytes)| bytes.len() < text.len() - text.len() / 8);
    let (method, stored) = worthwhile.unwrap_or((UNCOMPRESSED, text));
    out.push(method);
    varint::put_bytes(&stored, out);
    Some(distinct)
}

/// The number of 64-bit integers that a value of this type is stored as.
fn lanes(tag: u8) -> Option<usize> {
    match tag {
        TIMESTAMP => Some(1),
        tag::DECIMAL => Some(2),
        _ => None,
    }
}

/// A dictionary that is being decoded. The types of a column add their entries one after another.
pub(crate) struct Entries {
    bytes: Vec<u8>,
    ends: Vec<u32>,
    bytes_max: usize,
}

impl Entries {
    pub(crate) fn new(bytes_max: usize) -> Entries {
        Entries { bytes: Vec::new(), ends: Vec::new(), bytes_max }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds an entry, and returns its number.
    pub(crate) fn push(&mut self, entry: &[u8]) -> i64 {
        self.bytes.extend_from_slice(entry);
        self.ends.push(self.bytes.len() as u32);
        self.ends.len() as i64 - 1
    }

    /// Reads `count` values of one type, and returns the numbers of their entries.
    pub(crate) fn decode(&mut self, tag: u8, input: &mut &[u8], count: usize) -> Result<Vec<i64>> {
        let (start, first) = (self.bytes.len(), self.ends.len() as i64);
        let size = match lanes(tag) {
            Some(lanes) => {
                self.bytes.resize(start + 8 * lanes * count, 0);
                for lane in 0..lanes {
                    let places = self.bytes[start..].as_chunks_mut().0.iter_mut().skip(lane).step_by(lanes);
                    places
                        .zip(integers::decode(input, count)?)
                        .for_each(|(place, word)| *place = word.to_le_bytes());
                }
                8 * lanes
            }
            None if tag == OBJECT_ID => {
                self.bytes.extend_from_slice(object_ids::decode(input, count)?.as_flattened());
                12
            }
            None => return self.decode_distinct(input, count),
        };
        self.ends.extend((1..count + 1).map(|nth| (start + nth * size) as u32));
        Ok((first..first + count as i64).collect())
    }

    fn decode_distinct(&mut self, input: &mut &[u8], count: usize) -> Result<Vec<i64>> {
        let (start, first, distinct) =
            (self.bytes.len(), self.ends.len() as i64, varint::get_size(input, count)?);
        let mut codes = integers::decode_below(input, count, distinct)?;
        if first > 0 {
            codes.iter_mut().for_each(|code| *code += first);
        }
        let mut end = start;
        self.ends.extend(integers::decode_below(input, distinct, self.bytes_max + 1)?.iter().map(|length| {
            end += *length as usize;
            end as u32
        }));
        ensure(end <= self.bytes_max, "a dictionary is too large")?;
        let (method, stored) = (varint::byte(input)?, varint::get_bytes(input)?);
        self.bytes.resize(end, 0);
        let text = &mut self.bytes[start..];
        let written = match method {
            UNCOMPRESSED => text.get_mut(..stored.len()).map(|text| {
                text.copy_from_slice(stored);
                text.len()
            }),
            LZ4 => lz4_flex::block::decompress_into(stored, text).ok(),
            ZSTD => zstd::bulk::decompress_to_buffer(stored, text).ok(),
            _ => return Err(Damage::new("a dictionary has an unknown compression")),
        };
        ensure(written == Some(end - start), "a dictionary has the wrong length").map(|()| codes)
    }

    pub(crate) fn finish(self) -> Dictionary {
        Dictionary::new(self.bytes.into(), self.ends)
    }
}
