//! Values that repeat earlier values of their entry.
//!
//! The event of an insert has the same document as the insert itself. A value with events quotes these bytes instead of having
//! them again, which halves what an insert costs the Raft log and the network.
//!
//! Invariants: an earlier value is quoted at most once, so an entry at most doubles when it is decoded. The search takes a bounded
//! time for each value that it finds, and for each value that it is made for.

use std::ops::Range;

use bytes::Bytes;

use super::{Reader, push_length, structure};

/// A shorter value is not worth a quote.
const QUOTED_BYTES_MIN: usize = 160;
/// The first bytes of a value are its header, which no other value repeats.
const SKIPPED_BYTES: usize = 16;
/// How far a repetition may be from the one before, for each earlier value that was looked for since.
const GAP_BYTES_MAX: usize = 256;
/// The search ends after so many earlier values in a row that are not repeated.
const MISSES_MAX: usize = 8;

/// The values of an entry that later ones may still quote. They are repeated in their order, if at all.
#[derive(Debug, Default)]
pub(super) struct Sources {
    ranges: Vec<Range<usize>>,
    next: usize,
}

impl Sources {
    /// Notes the place of a value in the entry.
    pub(super) fn add(&mut self, range: Range<usize>) {
        if range.len() >= QUOTED_BYTES_MIN {
            self.ranges.push(range.start + SKIPPED_BYTES..range.end);
        }
    }

    /// The next repetition in `rest`: where it begins, and what it repeats.
    pub(super) fn find(&mut self, entry: &[u8], rest: &[u8]) -> Option<(usize, Range<usize>)> {
        let candidates = self.ranges.get(self.next..)?.iter().take(MISSES_MAX);
        let (misses, at, range) = candidates.enumerate().find_map(|(misses, range)| {
            let source = entry.get(range.clone())?;
            let head = source.first_chunk::<16>()?;
            let places = (rest.len().checked_sub(source.len())? + 1).min(GAP_BYTES_MAX * (misses + 1));
            let at = rest.array_windows().take(places).position(|window| window == head)?;
            rest.get(at..)?.starts_with(source).then(|| (misses, at, range.clone()))
        })?;
        self.next += misses + 1;
        Some((at, range))
    }

    /// Appends a value whose first repetition was found: its length, then its own bytes and quotes in turns.
    pub(super) fn write(&mut self, entry: &mut Vec<u8>, value: &[u8], first: (usize, Range<usize>)) {
        push_length(entry, value.len());
        let (mut rest, mut found) = (value, Some(first));
        while !rest.is_empty() {
            let (own, after) = rest.split_at(found.as_ref().map_or(rest.len(), |(at, _)| *at));
            push_length(entry, own.len());
            entry.extend_from_slice(own);
            let Some((_, quoted)) = found else { return };
            push_length(entry, quoted.start);
            push_length(entry, quoted.len());
            rest = after.split_at(quoted.len()).1;
            found = self.find(entry, rest);
        }
    }
}

/// Reads what [`Sources::write`] wrote. `bytes_left` is what the entry's values may still take.
pub(super) fn read(reader: &mut Reader<'_>, bytes_left: &mut usize) -> storage::Result<Bytes> {
    let length = reader.length()?;
    *bytes_left = bytes_left.checked_sub(length).ok_or_else(structure)?;
    let (data, mut value, mut is_quote) = (reader.data, Vec::with_capacity(length), false);
    while value.len() < length {
        let range = if is_quote {
            let start = reader.length()?;
            start..start.saturating_add(reader.length()?)
        } else {
            reader.range()?
        };
        let piece = data.get(range).filter(|piece| piece.len() <= length - value.len());
        value.extend_from_slice(piece.ok_or_else(structure)?);
        is_quote = !is_quote;
    }
    Ok(value.into())
}
