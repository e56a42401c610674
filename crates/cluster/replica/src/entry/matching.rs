//! Finds the parts of a value that other values, its bases, have too.
//!
//! The search first follows the *diagonal*: the same shift between value and base as in the last match. That finds changes which
//! keep their length by one comparison of the two. Otherwise it looks up windows of the value in an index of sampled windows of the
//! bases, and extends a hit in both directions, as xdelta does. Long matches are chosen first, and shorter ones only between
//! them: among similar records, a greedy search would follow the wrong record, and need a match for each.
//!
//! Invariants: every match was compared byte for byte. The work is linear in the sizes of the value and the bases.

use std::ops::Range;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

/// The shortest match in each round.
const MATCH_BYTES_MIN: [usize; 4] = [4096, 256, WINDOW_BYTES, HEAD_BYTES];
/// So many bytes are compared before a match is extended.
const HEAD_BYTES: usize = 12;
const WINDOW_BYTES: usize = 32;
/// The distance between indexed windows. With a prime, they cover different parts of records of one size.
const STRIDE_BYTES: usize = 127;
const DIAGONAL_PROBES: usize = 96;
/// After so many lookups in vain, the search skips ahead. A later hit is extended back over what was skipped.
const BURST_PROBES: usize = 4 * STRIDE_BYTES;
/// The limit of the work for each byte of the value, and the work of a probe, in compared bytes.
const WORK_PER_BYTE: usize = 32;
const PROBE_WORK: usize = 16;

/// Bytes that a value has in common with a base.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Match {
    /// Where they are in the value.
    pub(super) at: usize,
    /// The number of the base.
    pub(super) base: usize,
    /// Where they are in the base.
    pub(super) from: usize,
    pub(super) length: usize,
}

impl Match {
    pub(super) fn end(&self) -> usize {
        self.at + self.length
    }
}

/// Sampled windows of a growing list of bases, by their hashes. It is filled when a search first needs it.
#[derive(Debug, Default)]
pub(super) struct WindowIndex {
    /// The number of a base and an offset. The first window keeps its slot, because it begins the longest match in a repetition.
    slots: Vec<Option<(u32, u32)>>,
    bases: usize,
    windows: usize,
}

impl WindowIndex {
    fn extend(&mut self, bases: &[Bytes]) {
        self.windows += bases[self.bases..].iter().map(|base| base.len() / STRIDE_BYTES + 1).sum::<usize>();
        if self.slots.len() < 2 * self.windows {
            (self.slots, self.bases) = (vec![None; (2 * self.windows).next_power_of_two()], 0);
        }
        for (number, base) in bases.iter().enumerate().skip(self.bases) {
            for from in (0..base.len().saturating_sub(WINDOW_BYTES)).step_by(STRIDE_BYTES) {
                self.slot(&base[from..]).get_or_insert((number as u32, from as u32));
            }
        }
        self.bases = bases.len();
    }

    fn slot(&mut self, bytes: &[u8]) -> &mut Option<(u32, u32)> {
        let mask = self.slots.len() - 1;
        &mut self.slots[xxh3_64(&bytes[..WINDOW_BYTES]) as usize & mask]
    }
}

/// Matches that do not overlap, in the order of the value. There is at least one base.
pub(super) fn find(value: &[u8], bases: &[Bytes], index: &mut WindowIndex) -> Vec<Match> {
    let mut search =
        Search { value, bases, index, found: Vec::new(), work_left: WORK_PER_BYTE * value.len() };
    search.cover(0..value.len(), &MATCH_BYTES_MIN);
    search.found
}

struct Search<'a> {
    value: &'a [u8],
    bases: &'a [Bytes],
    index: &'a mut WindowIndex,
    found: Vec<Match>,
    work_left: usize,
}

impl Search<'_> {
    /// Adds the matches in a part of the value, which follows all that were found.
    fn cover(&mut self, mut part: Range<usize>, rounds: &[usize]) {
        let Some((&bytes_min, later_rounds)) = rounds.split_first() else { return };
        while part.len() >= bytes_min
            && let Some(next) = self.on_diagonal(&part, bytes_min).or_else(|| self.in_index(&part, bytes_min))
        {
            self.cover(part.start..next.at, later_rounds);
            self.found.push(next);
            part.start = next.end();
        }
        self.cover(part, later_rounds);
    }

    fn on_diagonal(&mut self, part: &Range<usize>, bytes_min: usize) -> Option<Match> {
        let (last, mut at) = (self.found.last().copied().unwrap_or_default(), part.start);
        for _ in 0..DIAGONAL_PROBES {
            match self.probe(part, at, last.base, last.from + (at - last.at)) {
                Some(found) if found.length >= bytes_min => return Some(found),
                short => at = short.map_or(at, |short| short.end()) + 1,
            }
            if at + bytes_min > part.end {
                break;
            }
        }
        None
    }

    fn in_index(&mut self, part: &Range<usize>, bytes_min: usize) -> Option<Match> {
        if part.len() < 2 * STRIDE_BYTES {
            return None;
        }
        self.index.extend(self.bases);
        let (mut at, mut probes) = (part.start, 0_usize);
        while at + WINDOW_BYTES <= part.end && self.work_left > 0 {
            let (base, from) = self.index.slot(&self.value[at..]).unwrap_or_default();
            match self.probe(part, at, base as usize, from as usize) {
                Some(found) if found.length >= bytes_min => return Some(found),
                // The next windows have the bytes that tell this place from the similar one.
                Some(short) => at = at.max(short.end().saturating_sub(WINDOW_BYTES)) + 1,
                None => at += 1,
            }
            probes += 1;
            if probes.is_multiple_of(BURST_PROBES) {
                at += (at - part.start).min(part.end - at) / 2;
            }
        }
        None
    }

    /// The longest match within a part that pairs these two places.
    fn probe(&mut self, part: &Range<usize>, at: usize, base: usize, from: usize) -> Option<Match> {
        self.work_left = self.work_left.saturating_sub(PROBE_WORK);
        let (before, after) = self.value[part.clone()].split_at_checked(at - part.start)?;
        let (base_before, base_after) = self.bases[base].split_at_checked(from)?;
        if self.work_left == 0
            || after.first_chunk::<HEAD_BYTES>()? != base_after.first_chunk::<HEAD_BYTES>()?
        {
            return None;
        }
        let back = common_suffix(before, base_before);
        let length = back + common_prefix(after, base_after);
        self.work_left = self.work_left.saturating_sub(length);
        Some(Match { at: at - back, base, from: from - back, length })
    }
}

/// Whole blocks are compared much faster than their bytes.
const BLOCK_BYTES: [usize; 3] = [1024, 16, 1];

fn common_prefix(one: &[u8], other: &[u8]) -> usize {
    BLOCK_BYTES.into_iter().fold(0, |equal, size| {
        let blocks = one[equal..].chunks_exact(size).zip(other[equal..].chunks_exact(size));
        equal + size * blocks.take_while(|(one, other)| one == other).count()
    })
}

fn common_suffix(one: &[u8], other: &[u8]) -> usize {
    BLOCK_BYTES.into_iter().fold(0, |equal, size| {
        let (one, other) = (&one[..one.len() - equal], &other[..other.len() - equal]);
        let blocks = one.rchunks_exact(size).zip(other.rchunks_exact(size));
        equal + size * blocks.take_while(|(one, other)| one == other).count()
    })
}
