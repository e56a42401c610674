//! Finds the blocks of a table whose index is lost.
//!
//! Most blocks do not begin with their length. But each ends with a checksum of its place and its bytes, so its end is the first
//! position at which that checksum follows. After damage, each position that looks like the start of a block is tried. An encrypted
//! block ends with the id of its key and its length.
//!
//! Invariant: the work is linear in the size of the table.

use super::block::{self, Block, BlockAddress, END_BYTES, LZ4, PLAIN, PREFIXED, PREFIXED_ZSTD, ZSTD};
use super::file::Extent;
use super::table::TableFacts;
use crate::Keyring;

/// How many times the bytes of a table may be searched in vain, and how many bytes besides.
const PASSES_MAX: usize = 64;
const SPARE_BYTES: usize = 256 << 20;

/// The intact blocks in the bytes of a table before its index.
pub(super) fn blocks<'a>(
    facts: &'a TableFacts,
    bytes: &'a [u8],
    keyring: &'a Keyring,
) -> Box<dyn Iterator<Item = (Extent, Block)> + 'a> {
    let mut encrypted = encrypted_blocks(facts, bytes, keyring).peekable();
    match !keyring.accepts_plaintext() || keyring.is_on() && encrypted.peek().is_some() {
        true => Box::new(encrypted),
        false => Box::new(plain_blocks(facts, bytes)),
    }
}

fn encrypted_blocks(
    facts: &TableFacts,
    bytes: &[u8],
    keyring: &Keyring,
) -> impl Iterator<Item = (Extent, Block)> {
    let mut budget = PASSES_MAX * bytes.len();
    (0..=bytes.len()).filter_map(move |end| {
        let envelope =
            block::last_envelope(bytes.get(..end)?).filter(|envelope| keyring.key_of(envelope).is_some())?;
        budget = budget.checked_sub(envelope.len())?;
        let start = end - END_BYTES - envelope.len();
        let place = BlockAddress { file: facts.file, offset: facts.start + start as u64 };
        let found = Block::new(block::restore(bytes.get(start..end)?.to_vec(), place, keyring)?)?;
        Some((Extent { offset: place.offset, bytes: (end - start).try_into().ok()? }, found))
    })
}

fn plain_blocks<'a>(facts: &'a TableFacts, bytes: &'a [u8]) -> impl Iterator<Item = (Extent, Block)> + 'a {
    let (mut start, mut is_certain, mut budget) = (0, true, PASSES_MAX * bytes.len() + SPARE_BYTES);
    std::iter::from_fn(move || {
        loop {
            let (before, rest) = bytes.split_at_checked(start)?;
            let follows_end = before.last_chunk::<END_BYTES>().is_some_and(|[kind, ..]| is_block_kind(*kind));
            let length_max = if is_certain {
                Some(rest.len())
            } else {
                follows_end.then(|| guess_length_max(facts, rest).max(declared_length(rest))).flatten()
            };
            if let Some(searched) = length_max.and_then(|length| rest.get(..length.min(rest.len()))) {
                let place = BlockAddress { file: facts.file, offset: facts.start + start as u64 };
                if let Some((length, found)) = first_block(searched, place) {
                    (start, is_certain) = (start + length, true);
                    return Some((Extent { offset: place.offset, bytes: length.try_into().ok()? }, found));
                }
                budget = budget.checked_sub(searched.len())?;
            }
            (start, is_certain) = (start + 1, false);
        }
    })
}

/// The most bytes of a block that begins here. `None` if no key of the table begins it, plain or compressed.
fn guess_length_max(facts: &TableFacts, bytes: &[u8]) -> Option<usize> {
    let (key_bytes, rest) = bytes.split_first_chunk()?;
    let key = rest.get(..usize::from(u16::from_le_bytes(*key_bytes)));
    if key.is_some_and(|key| *facts.first <= *key && *key <= *facts.last) {
        return Some(bytes.len());
    }
    // LZ4 begins with the number of its first literals. From 15 on, it continues up to a byte below 255.
    let (plain_bytes, rest) = bytes.split_first_chunk()?;
    let (token, rest) = rest.split_first()?;
    let literals = if token >> 4 == 15 { rest.iter().position(|byte| *byte < 255)? + 1 } else { 0 };
    let plain_bytes = u32::from_le_bytes(*plain_bytes) as usize;
    let is_kind = (facts.first.first()..=facts.last.first()).contains(&rest.get(literals + 2));
    (is_kind && token >> 4 > 2 && plain_bytes <= base::limits::PEER_MESSAGE_BYTES_MAX)
        .then_some(plain_bytes + END_BYTES)
}

fn is_block_kind(byte: u8) -> bool {
    matches!(byte, PLAIN | LZ4) || has_length(byte)
}

/// Whether the blocks of a kind begin with their length.
fn has_length(kind: u8) -> bool {
    matches!(kind, PREFIXED | ZSTD | PREFIXED_ZSTD)
}

/// The length of such a block, if one seems to begin here.
fn declared_length(bytes: &[u8]) -> Option<usize> {
    let body_bytes = 4 + u32::from_le_bytes(*bytes.first_chunk()?) as usize;
    has_length(*bytes.get(body_bytes)?).then_some(body_bytes + END_BYTES)
}

/// The block at the start of some bytes, and its stored length.
fn first_block(bytes: &[u8], place: BlockAddress) -> Option<(usize, Block)> {
    let (mut hasher, mut hashed) = (crc32fast::Hasher::new_with_initial(block::checksum(place, &[])), 0);
    loop {
        let end = hashed + bytes.get(hashed..)?.iter().position(|byte| is_block_kind(*byte))? + 1;
        hasher.update(bytes.get(hashed..end)?);
        hashed = end;
        let stored = bytes.get(..end - 1 + END_BYTES)?;
        if stored.ends_with(&hasher.clone().finalize().to_le_bytes())
            && let Some(found) =
                block::restore(stored.to_vec(), place, &Keyring::default()).and_then(Block::new)
        {
            return Some((stored.len(), found));
        }
    }
}
