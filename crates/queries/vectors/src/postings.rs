//! The rows of each value of a filter field.
//!
//! A run covers at most 65,536 rows. It has the sorted keys of the values, and their rows in the same order, so a range of values is a
//! range of postings. Each bin of 4,096 postings also has a bitmap, so a wide range costs little more than a narrow one.
//!
//! Invariant: a row has a posting for each value that a filter would test. They can be in several runs.

use std::ops::{ControlFlow, Range};

use document::path::{Leaf, Path, walk};
use document::{DocRef, Value, key};
use minicbor::{Decode, Encode};
use segments::{Output, Result};

use crate::extent::Extent;

/// Longer keys are cut. No key is a prefix of another, so they still compare correctly with all shorter ones.
pub(crate) const KEY_BYTES_MAX: usize = 512;
/// The key of documents and arrays, which only `$exists` finds.
const CONTAINER: u8 = 0xFF;
const RUN_ROWS: u32 = 1 << 16;
const BIN_POSTINGS: usize = 4_096;

/// Appends the key of a value.
pub(crate) fn encode_key(value: &Value<'_>, out: &mut Vec<u8>) {
    let start = out.len();
    match value {
        Value::Document(_) | Value::Array(_) => out.push(CONTAINER),
        Value::String(text) => {
            key::encode(&Value::String(&text[..text.ceil_char_boundary(KEY_BYTES_MAX)]), out)
        }
        _ => key::encode(value, out),
    }
    out.truncate(start + KEY_BYTES_MAX);
}

/// Its bytes are an entry for each key, the postings, the bitmaps and the keys.
#[derive(Encode, Decode)]
pub(crate) struct PostingsRun {
    #[n(0)]
    pub(crate) extent: Extent,
    /// The words of a bitmap of the segment's rows that it covers. Its postings count from the first.
    #[n(1)]
    pub(crate) words: Range<usize>,
    #[n(2)]
    keys: u32,
    #[n(3)]
    postings: u32,
}

pub(crate) struct PostingsWriter<'a> {
    path: &'a Path,
    bytes_max: usize,
    keys: Vec<u8>,
    postings: Vec<Posting>,
    runs: Vec<PostingsRun>,
}

struct Posting {
    key: Range<u32>,
    row: u32,
}

impl<'a> PostingsWriter<'a> {
    pub(crate) fn new(path: &'a Path, bytes_max: usize) -> PostingsWriter<'a> {
        PostingsWriter { path, bytes_max, keys: Vec::new(), postings: Vec::new(), runs: Vec::new() }
    }

    /// Gets every row, in order.
    pub(crate) fn add(&mut self, row: u32, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        if row.is_multiple_of(RUN_ROWS) {
            self.write_run(out)?;
        }
        let mut outcome = Ok(());
        let _ = walk(document, self.path.parts(), Leaf::Traverse, None, &mut |value, _| {
            outcome = value.map_or(Ok(()), |value| self.add_value(row, &value, out));
            if outcome.is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        outcome
    }

    pub(crate) fn finish(mut self, out: &mut Output) -> Result<Vec<PostingsRun>> {
        self.write_run(out).map(|()| self.runs)
    }

    fn add_value(&mut self, row: u32, value: &Value<'_>, out: &mut Output) -> Result<()> {
        let start = self.keys.len() as u32;
        encode_key(value, &mut self.keys);
        self.postings.push(Posting { key: start..self.keys.len() as u32, row });
        if self.keys.capacity() + size_of_val(&self.postings[..]) < self.bytes_max {
            Ok(())
        } else {
            self.write_run(out)
        }
    }

    fn write_run(&mut self, out: &mut Output) -> Result<()> {
        let (all_keys, mut postings) = (std::mem::take(&mut self.keys), std::mem::take(&mut self.postings));
        let Some((first, last)) = postings.first().zip(postings.last()) else { return Ok(()) };
        out.check()?;
        let words = first.row as usize / 64..last.row as usize / 64 + 1;
        let key = |posting: &Posting| &all_keys[posting.key.start as usize..posting.key.end as usize];
        let relative = |posting: &Posting| posting.row as usize - 64 * words.start;
        postings.sort_by_key(key);
        let (mut bytes, mut keys, mut key_count, mut count) = (Vec::new(), Vec::new(), 0, 0);
        for equal in postings.chunk_by(|a, b| key(a) == key(b)) {
            keys.extend_from_slice(key(&equal[0]));
            (key_count, count) = (key_count + 1, count + equal.len() as u32);
            bytes.extend([keys.len() as u32, count].map(u32::to_le_bytes).as_flattened());
        }
        bytes.extend(postings.iter().flat_map(|posting| (relative(posting) as u16).to_le_bytes()));
        for bin in postings.chunks_exact(BIN_POSTINGS) {
            let mut bitmap = vec![0; 8 * words.len()];
            bin.iter().map(relative).for_each(|row| bitmap[row / 8] |= 1 << (row % 8));
            bytes.extend(bitmap);
        }
        bytes.extend(keys);
        self.runs.push(PostingsRun {
            extent: Extent::append(&bytes, out)?,
            words,
            keys: key_count,
            postings: count,
        });
        Ok(())
    }
}

/// Reads a run. Keys are known by their position. `None` always means damage.
pub(crate) struct RunReader<'a> {
    /// Where each key ends, and where its postings end.
    entries: &'a [[[u8; 4]; 2]],
    postings: &'a [[u8; 2]],
    bitmaps: &'a [[u8; 8]],
    keys: &'a [u8],
}

impl<'a> RunReader<'a> {
    pub(crate) fn new(run: &PostingsRun, bytes: &'a [u8]) -> Option<RunReader<'a>> {
        let (entries, rest) = bytes.split_at_checked(8 * run.keys as usize)?;
        let (postings, rest) = rest.split_at_checked(2 * run.postings as usize)?;
        let (bitmaps, keys) =
            rest.split_at_checked(run.words.len().checked_mul(run.postings as usize / BIN_POSTINGS * 8)?)?;
        Some(RunReader {
            entries: entries.as_chunks().0.as_chunks().0,
            postings: postings.as_chunks().0,
            bitmaps: bitmaps.as_chunks().0,
            keys,
        })
    }

    pub(crate) fn key(&self, position: usize) -> Option<&'a [u8]> {
        self.keys.get(self.starts(position)?[0]..self.starts(position + 1)?[0])
    }

    /// The number of lower keys.
    pub(crate) fn seek(&self, key: &[u8]) -> Option<usize> {
        let (mut low, mut high) = (0, self.entries.len());
        while low < high {
            let middle = low.midpoint(high);
            match self.key(middle)? < key {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        Some(low)
    }

    /// Adds the rows of some keys to the run's words.
    pub(crate) fn mark(&self, positions: Range<usize>, words: &mut [u64]) -> Option<()> {
        let (mut next, end) = (self.starts(positions.start)?[1], self.starts(positions.end)?[1]);
        while next < end {
            let bin = next / BIN_POSTINGS;
            let postings = self.postings.get(next..end.min((bin + 1) * BIN_POSTINGS))?;
            next += postings.len();
            if postings.len() == BIN_POSTINGS {
                let bitmap = self.bitmaps.get(bin * words.len()..)?;
                words.iter_mut().zip(bitmap).for_each(|(word, more)| *word |= u64::from_le_bytes(*more));
                continue;
            }
            for row in postings.iter().map(|row| usize::from(u16::from_le_bytes(*row))) {
                *words.get_mut(row / 64)? |= 1 << (row % 64);
            }
        }
        Some(())
    }

    /// Where a key starts, and where its postings start.
    fn starts(&self, position: usize) -> Option<[usize; 2]> {
        let Some(previous) = position.checked_sub(1) else { return Some([0, 0]) };
        Some(self.entries.get(previous)?.map(|end| u32::from_le_bytes(end) as usize))
    }
}
