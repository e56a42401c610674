//! The form in which a block of small entries is compressed: each key without the prefix that it shares with the key before, and
//! columns of lengths in place of offsets, which do not compress (`docs/internals/formats/STORE.md`).
//!
//! Invariant: only files have this form. A block in memory has whole keys, so a cached read costs nothing more.

use bytes::{BufMut, Bytes};

use super::{Block, TOMBSTONE};

/// In the place of a value's length.
const NO_VALUE: u8 = u8::MAX;
/// With larger entries on average, the gain is not worth another copy at each read.
const MEAN_ENTRY_BYTES_MAX: usize = 96;

/// `None` if the entries of the block are too large.
pub(super) fn share(plain: &[u8]) -> Option<Vec<u8>> {
    let count = u16::try_from(u32::from_le_bytes(*plain.last_chunk()?)).ok()?;
    let (mut out, count) = (count.to_le_bytes().to_vec(), usize::from(count));
    if plain.len() > count * MEAN_ENTRY_BYTES_MAX {
        return None;
    }
    let (block, mut previous) = (Block::new(Bytes::copy_from_slice(plain))?, &[][..]);
    out.reserve(plain.len());
    out.resize(2 + 3 * count, 0);
    for position in 0..count {
        let (key, value) = block.ranges(position)?;
        let end = value.as_ref().map_or(key.end, |value| value.end);
        let shared = common_bytes(previous, &plain[key.clone()]);
        out[2 + position] = u8::try_from(shared).ok()?;
        out[2 + count + position] = u8::try_from(key.len()).ok()?;
        out[2 + 2 * count + position] = match value {
            Some(value) => u8::try_from(value.len()).ok().filter(|length| *length != NO_VALUE)?,
            None => NO_VALUE,
        };
        out.extend_from_slice(&plain[key.start + shared..end]);
        previous = &plain[key];
    }
    Some(out)
}

/// The length of the common prefix.
fn common_bytes(one: &[u8], two: &[u8]) -> usize {
    let mut length = 0;
    for (one, two) in one.as_chunks().0.iter().zip(two.as_chunks().0) {
        match u64::from_le_bytes(*one) ^ u64::from_le_bytes(*two) {
            0 => length += 8,
            difference => return length + difference.trailing_zeros() as usize / 8,
        }
    }
    length + one[length..].iter().zip(&two[length..]).take_while(|(one, two)| one == two).count()
}

/// The block that [`share`] was given. `None` if it cannot have made these bytes.
pub(super) fn expand(bytes: &[u8]) -> Option<Vec<u8>> {
    let (count, rest) = bytes.split_first_chunk()?;
    let count = usize::from(u16::from_le_bytes(*count));
    let (shared, rest) = rest.split_at_checked(count)?;
    let (keys, rest) = rest.split_at_checked(count)?;
    let (values, mut rest) = rest.split_at_checked(count)?;
    // Exact, because the cache counts a block by its length.
    let length = shared.iter().map(|bytes| usize::from(*bytes)).sum::<usize>() + rest.len() + 6 * count + 4;
    let (mut out, mut offsets, mut previous) = (Vec::with_capacity(length), Vec::with_capacity(count), 0..0);
    for ((&shared, &key), &value) in shared.iter().zip(keys).zip(values) {
        let (mark, value) = if value == NO_VALUE { (TOMBSTONE, 0) } else { (0, usize::from(value)) };
        let (own, after) = rest.split_at_checked(usize::from(key.checked_sub(shared)?) + value)?;
        let prefix_end = Some(previous.start + usize::from(shared)).filter(|end| *end <= previous.end)?;
        offsets.push((out.len() as u32 | mark).to_le_bytes());
        out.extend_from_slice(&[key, 0]);
        let start = out.len();
        out.extend_from_within(previous.start..prefix_end);
        out.extend_from_slice(own);
        (previous, rest) = (start..start + usize::from(key), after);
    }
    out.extend_from_slice(offsets.as_flattened());
    out.put_u32_le(count as u32);
    rest.is_empty().then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::lsm::block::BlockBuilder;

    #[test]
    fn the_form_is_as_documented_and_no_changed_byte_panics() {
        let mut builder = BlockBuilder::default();
        builder.push(b"ab", Some(b"1"));
        builder.push(b"abc", None);
        builder.push(b"ax", Some(b""));
        let (plain, shared) =
            (builder.finish(<[u8]>::to_vec), *b"\x03\0\0\x02\x01\x02\x03\x02\x01\xff\0ab1cx");
        assert_eq!((share(&plain), expand(&shared)), (Some(shared.to_vec()), Some(plain.clone())));
        for (at, change) in (0..shared.len()).flat_map(|at| (1..=255).map(move |change| (at, change))) {
            let mut changed = shared;
            changed[at] ^= change;
            assert!(expand(&changed).as_ref() != Some(&plain) && expand(&shared[..at]).is_none());
        }
    }

    #[test]
    fn one_length_that_does_not_fit_a_byte_keeps_the_keys_whole() {
        for (key, value, fits) in [(255, 254, true), (256, 0, false), (1, 255, false)] {
            let mut builder = BlockBuilder::default();
            (0..20).for_each(|key| builder.push(&[key], None));
            builder.push(&vec![b'k'; key], Some(&vec![0; value]));
            let plain = builder.finish(<[u8]>::to_vec);
            assert_eq!(share(&plain).map(|shared| expand(&shared)), fits.then_some(Some(plain)));
        }
    }
}
