//! The Bloom filter of a table: it tells for about 99% of absent keys that the table lacks them.
//!
//! All bits of a key are in one line of 64 bytes, so a question costs one miss of the CPU's cache.

const BITS_PER_KEY: usize = 10;
const PROBES: u32 = 6;
const LINE_BYTES: usize = 64;

/// The hash of a key. It is part of the format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct KeyHash(u64);

impl KeyHash {
    pub(super) fn of(key: &[u8]) -> KeyHash {
        KeyHash(xxhash_rust::xxh3::xxh3_64(key))
    }

    /// The bytes and masks of the key's bits in a filter of this length.
    fn bits(self, filter_bytes: usize) -> impl Iterator<Item = (usize, u8)> {
        let lines = (filter_bytes / LINE_BYTES) as u64;
        let line = (((self.0 >> 32) * lines) >> 32) as usize * LINE_BYTES;
        let mixed = self.0.wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (0..PROBES).map(move |probe| {
            let bit = (mixed >> (55 - 9 * probe)) as usize % (LINE_BYTES * 8);
            (line + bit / 8, 1 << (bit % 8))
        })
    }
}

pub(super) fn build(keys: &[KeyHash]) -> Vec<u8> {
    let mut filter = vec![0; (keys.len() * BITS_PER_KEY).div_ceil(LINE_BYTES * 8).max(1) * LINE_BYTES];
    for key in keys {
        key.bits(filter.len()).for_each(|(byte, mask)| filter[byte] |= mask);
    }
    filter
}

pub(super) fn may_contain(filter: &[u8], key: KeyHash) -> bool {
    key.bits(filter.len()).all(|(byte, mask)| filter.get(byte).is_none_or(|byte| byte & mask != 0))
}

/// A byte of the line that has the bits of a key.
#[inline]
pub(super) fn first_byte(filter: &[u8], key: KeyHash) -> Option<&u8> {
    filter.get(key.bits(filter.len()).next()?.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_filter_has_all_of_its_keys_and_few_others() {
        let hash = |number: u32| KeyHash::of(&number.to_be_bytes());
        let filter = build(&(0..10_000).map(hash).collect::<Vec<_>>());
        assert!((0..10_000).all(|number| may_contain(&filter, hash(number))));
        let wrong = (10_000..110_000).filter(|number| may_contain(&filter, hash(*number))).count();
        assert!(wrong < 1_500, "{wrong} of 100,000 absent keys pass");
    }
}
