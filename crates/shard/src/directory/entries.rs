//! A compact set of pairs: 32 bits of a key's hash, and the position of a shard.
//!
//! Keys with the same bits share their shards, which only costs a question. The pairs are in short sorted leaves, so that growth
//! never copies more than a few kilobytes. Always holds: no pair is removed.

use std::collections::BTreeMap;

use super::quota::Share;

/// A leaf with this many entries is split.
const LEAF_MAX: usize = 512;
/// A leaf grows by this many entries at a time.
const GROWTH: usize = 32;
/// About what a leaf takes besides its entries.
const LEAF_BYTES: usize = 64;

/// The low bits of the hash, and the shard. The high bits have chosen the directory shard.
type Entry = (u16, u16, u16);

fn entry(hash: u64, shard: u16) -> Entry {
    ((hash >> 16) as u16, hash as u16, shard)
}

/// See the module's comment.
pub(super) struct Entries {
    /// By the highest entry that each can have.
    leaves: BTreeMap<Entry, Vec<Entry>>,
    count: usize,
    memory: Share,
}

impl Entries {
    pub(super) fn new(memory: Share) -> Entries {
        Entries { leaves: [(entry(u64::MAX, u16::MAX), Vec::new())].into(), count: 0, memory }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The shards that were added with this hash, in ascending order.
    pub(super) fn shards(&self, hash: u64) -> impl Iterator<Item = u16> {
        let (first, last) = (entry(hash, 0), entry(hash, u16::MAX));
        let later = self
            .leaves
            .range(first..)
            .flat_map(move |(_, leaf)| &leaf[leaf.partition_point(|known| *known < first)..]);
        later.take_while(move |known| **known <= last).map(|known| known.2)
    }

    /// Returns false if there is no memory left.
    pub(super) fn add(&mut self, hash: u64, shard: u16) -> bool {
        let new = entry(hash, shard);
        let (_, leaf) = self.leaves.range_mut(new..).next().expect("the last leaf takes any entry");
        let Err(position) = leaf.binary_search(&new) else { return true };
        if leaf.len() == leaf.capacity() {
            if !self.memory.grow(GROWTH * size_of::<Entry>()) {
                return false;
            }
            leaf.reserve_exact(GROWTH);
        }
        leaf.insert(position, new);
        self.count += 1;
        if leaf.len() < LEAF_MAX {
            return true;
        }
        let (lower, upper) = (leaf[..LEAF_MAX / 2].to_vec(), leaf[LEAF_MAX / 2..].to_vec());
        *leaf = upper;
        self.leaves.insert(lower[LEAF_MAX / 2 - 1], lower);
        self.memory.grow(LEAF_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::super::quota::Quota;
    use super::*;

    fn hash(key: u16) -> u64 {
        document::key::hash(&key.to_be_bytes())
    }

    #[test]
    fn every_pair_is_found_once_and_takes_under_seven_bytes() {
        let quota = Quota::new(usize::MAX);
        let mut entries = Entries::new(quota.share());
        // The shards of the first key fill several leaves.
        let pairs = (0..20_000).map(|key| (key, key % 7)).chain((0..2_000).map(|shard| (0, shard)));
        assert!(pairs.clone().chain(pairs).all(|(key, shard)| entries.add(hash(key), shard)));
        assert!(entries.shards(hash(0)).eq(0..2_000));
        assert!((1..20_000).all(|key| entries.shards(hash(key)).eq([key % 7])));
        assert!((20_000..21_000).all(|key| entries.shards(hash(key)).next().is_none()));
        assert!((6 * entries.count()..7 * entries.count()).contains(&quota.used()));
    }

    #[test]
    fn the_quota_is_kept_and_returned() {
        let quota = Quota::new(10_000);
        let mut entries = Entries::new(quota.share());
        assert!(!(0..2_000).all(|key| entries.add(hash(key), 0)));
        assert!(quota.used() <= 10_000);
        drop(entries);
        assert_eq!(quota.used(), 0);
    }
}
