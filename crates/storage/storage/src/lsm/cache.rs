//! The block cache (`docs/decisions/118-filters-before-data.md`).
//!
//! Every lookup needs the filter and the index of a table, its *metadata*, and a miss of them reads ten times as much as one of data. So
//! metadata has a cache of its own, from which no data evicts it. Data gets the capacity that metadata does not need, and at least a quarter.
//!
//! The block of a large value seldom fits the cache. Its readers still share one copy, for as long as any of them has it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;
use quick_cache::sync::{Cache, DefaultLifecycle};
use quick_cache::{OptionsBuilder, Weighter};

use super::block::{self, BlockAddress};
use crate::allocator::{allocated_bytes, purge};
use crate::store::LARGE_VALUE_BYTES;

/// Memory of a cached block besides its bytes.
const CACHED_BLOCK_BYTES: u64 = 128;
/// Each part of the cache has a lock of its own, and must be much larger than the filter of a table.
const CACHE_PART_BYTES_MIN: u64 = 16 << 20;
const CACHE_PARTS_MAX: u64 = 64;
/// The size of the allocator's pages of blocks.
const REGION_BYTES: usize = 512 << 10;
/// Metadata takes capacity from data in so many steps.
const STEPS: u64 = 128;

type Blocks = Cache<BlockAddress, Bytes, BlockWeight, ahash::RandomState>;

/// What a block has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Content {
    Data,
    Metadata,
}

pub(super) struct BlockCache {
    data: Blocks,
    metadata: Blocks,
    division: Mutex<Division>,
    /// The large blocks that readers may still have.
    in_use: Mutex<BTreeMap<BlockAddress, Weak<Bytes>>>,
    /// Without large blocks, a miss takes no lock.
    has_large: AtomicBool,
}

/// One reader's reference to a large block.
struct SharedBlock(Arc<Bytes>);

impl AsRef<[u8]> for SharedBlock {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

struct Division {
    /// The lower of the next two.
    capacity: u64,
    /// What the store has not lent.
    owned: u64,
    /// What the memory of the process allows.
    limit: u64,
    /// The part of the capacity that data leaves to metadata.
    reserved: u64,
}

#[derive(Clone)]
struct BlockWeight;

impl Weighter<BlockAddress, Bytes> for BlockWeight {
    fn weight(&self, _: &BlockAddress, block: &Bytes) -> u64 {
        allocated_bytes(block.len() + block::END_BYTES) as u64 + CACHED_BLOCK_BYTES
    }
}

impl BlockCache {
    pub(super) fn new(capacity: u64) -> BlockCache {
        let blocks = |bytes: u64| {
            let options = OptionsBuilder::new()
                .weight_capacity(bytes)
                .estimated_items_capacity((bytes >> 14).max(64) as usize)
                .shards((bytes / CACHE_PART_BYTES_MIN).clamp(1, CACHE_PARTS_MAX) as usize)
                .build()
                .expect("capacity and number of items are set");
            Cache::with_options(options, BlockWeight, ahash::RandomState::new(), DefaultLifecycle::default())
        };
        BlockCache {
            data: blocks(capacity),
            metadata: blocks(metadata_bytes_max(capacity)),
            division: Mutex::new(Division { capacity, owned: capacity, limit: u64::MAX, reserved: 0 }),
            in_use: Mutex::default(),
            has_large: false.into(),
        }
    }

    /// `is_use` says whether this makes the block stay longer.
    #[inline]
    pub(super) fn get(&self, content: Content, place: BlockAddress, is_use: bool) -> Option<Bytes> {
        let blocks = if content == Content::Data { &self.data } else { &self.metadata };
        if is_use { blocks.get(&place) } else { blocks.peek(&place) }
    }

    /// A large block that another reader has.
    pub(super) fn get_in_use(&self, place: BlockAddress) -> Option<Bytes> {
        if !self.has_large.load(Ordering::Relaxed) {
            return None;
        }
        let block = self.in_use.lock().get(&place)?.upgrade()?;
        Some(Bytes::from_owner(SharedBlock(block)))
    }

    /// Offers a block that was just read to other readers, if it is large. Returns the copy to use.
    pub(super) fn share(&self, place: BlockAddress, block: Bytes) -> Bytes {
        if block.len() < LARGE_VALUE_BYTES {
            return block;
        }
        let mut in_use = self.in_use.lock();
        in_use.retain(|_, block| block.strong_count() > 0);
        let shared = in_use.get(&place).and_then(Weak::upgrade).unwrap_or_else(|| Arc::new(block.clone()));
        in_use.insert(place, Arc::downgrade(&shared));
        self.has_large.store(true, Ordering::Relaxed);
        Bytes::from_owner(SharedBlock(shared))
    }

    pub(super) fn insert(&self, content: Content, place: BlockAddress, block: Bytes) {
        if content == Content::Data {
            return self.data.insert(place, block);
        }
        self.metadata.insert(place, block);
        self.divide();
    }

    /// Removes the metadata of a file that is gone. Data would never evict it.
    pub(super) fn remove_metadata(&self, places: impl Iterator<Item = BlockAddress>) {
        if places.filter_map(|place| self.metadata.remove(&place)).count() > 0 {
            self.divide();
        }
    }

    /// Gives capacity back only in large steps: at each change, the library rounds down how many evicted blocks it remembers.
    fn divide(&self) {
        let mut division = self.division.lock();
        let (used, step) = (self.metadata.weight(), division.capacity / STEPS);
        if used > division.reserved || used + step < division.reserved / 2 {
            division.reserved = (used + step).min(metadata_bytes_max(division.capacity).max(used));
            self.data.set_capacity(division.capacity.saturating_sub(division.reserved));
        }
    }

    pub(super) fn resize(&self, owned: u64) {
        self.change(|division| division.owned = owned);
    }

    pub(super) fn limit(&self, bytes: u64) {
        self.change(|division| division.limit = bytes);
    }

    fn change(&self, change: impl FnOnce(&mut Division)) {
        let mut division = self.division.lock();
        change(&mut division);
        let capacity = division.owned.min(division.limit);
        (division.capacity, division.reserved) =
            (capacity, division.reserved.min(metadata_bytes_max(capacity)));
        resize(&self.metadata, metadata_bytes_max(capacity));
        resize(&self.data, capacity - division.reserved);
    }

    /// The size of the cached blocks, and the capacity.
    pub(super) fn bytes(&self) -> (u64, u64) {
        (self.data.weight() + self.metadata.weight(), self.division.lock().capacity)
    }
}

fn metadata_bytes_max(capacity: u64) -> u64 {
    capacity - capacity / 4
}

/// If blocks must go, these are neighbours in memory. The least used ones would leave gaps that fit nothing but other blocks.
fn resize(blocks: &Blocks, bytes: u64) {
    let mut excess = blocks.weight().saturating_sub(bytes);
    if excess > 0 {
        let (region, mut regions) =
            (|block: &Bytes| block.as_ptr().addr() / REGION_BYTES, BTreeMap::<usize, u64>::new());
        for (place, block) in blocks.iter() {
            *regions.entry(region(&block)).or_default() += BlockWeight.weight(&place, &block);
        }
        while excess > 0
            && let Some((_, freed)) = regions.pop_last()
        {
            excess = excess.saturating_sub(freed);
        }
        blocks.retain(|_, block| regions.contains_key(&region(block)));
        purge();
    }
    blocks.set_capacity(bytes);
}
