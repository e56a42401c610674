//! Remembers in which shard a unique key was last found, so that the next read of it needs no lookup
//! (`docs/decisions/069-key-directory.md`).
//!
//! Always holds: a guess affects only speed. A document that is found there is the only one with its key, and a miss proves nothing.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use catalog::CollectionRecord;
use query::directory::Keys;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Each takes four bytes. A key replaces the one in its slot.
const SLOTS: usize = 1 << 20;

/// Each slot has 16 bits of a key's hash, and the position of its shard plus one. The memory is allocated for the first key.
#[derive(Default)]
pub(super) struct Guesses(OnceLock<Box<[AtomicU32]>>);

/// The slot of the first of some keys in this version of a shard map, and the bits that tell it from others.
fn place(record: &CollectionRecord, keys: &Keys) -> Option<(usize, u32)> {
    let hash =
        xxh3_64_with_seed(keys.keys.first()?, record.id.get().rotate_left(32) ^ record.shard_map.epoch.get());
    Some((hash as usize % SLOTS, (hash >> 32) as u32 & !u32::from(u16::MAX)))
}

impl Guesses {
    /// A position in the shard map.
    pub(super) fn get(&self, record: &CollectionRecord, keys: &Keys) -> Option<usize> {
        let (slot, bits) = place(record, keys)?;
        let position = (self.0.get()?.get(slot)?.load(Ordering::Relaxed) ^ bits).checked_sub(1)? as usize;
        (position < record.shard_map.shards.len()).then_some(position)
    }

    /// `None` forgets the key.
    pub(super) fn set(&self, record: &CollectionRecord, keys: &Keys, position: Option<u16>) {
        let slots = self.0.get_or_init(|| std::iter::repeat_with(AtomicU32::default).take(SLOTS).collect());
        if let Some((slot, bits)) =
            place(record, keys).and_then(|(slot, bits)| Some((slots.get(slot)?, bits)))
        {
            slot.store(
                position.map_or(0, |position| bits | u32::from(position.wrapping_add(1))),
                Ordering::Relaxed,
            );
        }
    }
}
