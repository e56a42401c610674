//! Ranges of shard-key hashes. Each shard of a collection owns one.
//!
//! Always holds: a decoded range is not empty, that is, `first <= last`.

use minicbor::{Decode, Decoder, Encode};
use serde::{Deserialize, Serialize};

/// The hashes from `first` to `last`, both inclusive. Stored as 32-bit halves, because BSON has no unsigned 64-bit
/// integer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode)]
#[serde(from = "[(u32, u32); 2]", into = "[(u32, u32); 2]")]
#[cbor(array)]
pub struct HashRange {
    /// First hash.
    #[n(0)]
    pub first: u64,
    /// Last hash.
    #[n(1)]
    pub last: u64,
}

impl HashRange {
    /// Every hash.
    pub const WHOLE: HashRange = HashRange { first: 0, last: u64::MAX };

    /// Whether `hash` is in the range.
    pub fn contains(self, hash: u64) -> bool {
        (self.first..=self.last).contains(&hash)
    }

    /// Whether all hashes of `other` are in the range.
    pub fn includes(self, other: HashRange) -> bool {
        self.first <= other.first && other.last <= self.last
    }

    /// The hashes that are in both ranges.
    pub fn intersection(self, other: HashRange) -> Option<HashRange> {
        let (first, last) = (self.first.max(other.first), self.last.min(other.last));
        (first <= last).then_some(HashRange { first, last })
    }

    /// Splits the range into `count` parts whose sizes differ by at most one. There are fewer parts if the range has
    /// fewer hashes.
    pub fn split(self, count: usize) -> Vec<HashRange> {
        let hashes = u128::from(self.last) - u128::from(self.first) + 1;
        let count = (count as u128).clamp(1, hashes);
        let start = |part: u128| u128::from(self.first) + hashes * part / count;
        let hash = |hash: u128| u64::try_from(hash).expect("a part lies within the range");
        let part = |part| HashRange { first: hash(start(part)), last: hash(start(part + 1) - 1) };
        (0..count).map(part).collect()
    }

    /// The union of ranges, each of which starts directly after the previous one. `None` if one does not, or if there
    /// are no ranges.
    pub fn join(ranges: impl IntoIterator<Item = HashRange>) -> Option<HashRange> {
        let mut ranges = ranges.into_iter();
        let first = ranges.next().filter(|range| range.first <= range.last)?;
        ranges.try_fold(first, |joined, next| {
            let follows = joined.last.checked_add(1) == Some(next.first) && next.first <= next.last;
            follows.then_some(HashRange { first: joined.first, last: next.last })
        })
    }
}

impl From<HashRange> for [(u32, u32); 2] {
    fn from(range: HashRange) -> [(u32, u32); 2] {
        [range.first, range.last].map(|hash| ((hash >> 32) as u32, hash as u32))
    }
}

impl From<[(u32, u32); 2]> for HashRange {
    fn from(halves: [(u32, u32); 2]) -> HashRange {
        let [first, last] = halves.map(|(high, low)| (u64::from(high) << 32) | u64::from(low));
        HashRange { first, last }
    }
}

impl<'b, C> Decode<'b, C> for HashRange {
    fn decode(decoder: &mut Decoder<'b>, context: &mut C) -> Result<HashRange, minicbor::decode::Error> {
        match Decode::decode(decoder, context)? {
            (first, last) if first <= last => Ok(HashRange { first, last }),
            (first, last) => {
                let message = format!("the hash range from {first} to {last} is empty");
                Err(minicbor::decode::Error::message(message))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_split_into_parts_of_nearly_equal_size() {
        let parts = HashRange::WHOLE.split(12);
        assert_eq!(parts.len(), 12);
        assert_eq!(HashRange::join(parts.iter().copied()), Some(HashRange::WHOLE));
        let sizes = parts.iter().map(|part| part.last - part.first);
        assert!(sizes.clone().max().expect("twelve") - sizes.min().expect("twelve") <= 1);
        let two = HashRange { first: 5, last: 6 };
        assert_eq!(two.split(4), [HashRange { first: 5, last: 5 }, HashRange { first: 6, last: 6 }]);
    }

    #[test]
    fn ranges_with_a_gap_or_an_overlap_are_not_joined() {
        let [low, middle, high] = HashRange::WHOLE.split(3).try_into().expect("three parts");
        assert_eq!(HashRange::join([low, high]), None);
        assert_eq!(HashRange::join([middle, low]), None);
        assert_eq!(HashRange::join([low, HashRange { first: low.last, ..middle }]), None);
        assert_eq!(HashRange::join([]), None);
        assert_eq!(low.intersection(high), None);
        assert_eq!(HashRange::WHOLE.intersection(middle), Some(middle));
    }
}
