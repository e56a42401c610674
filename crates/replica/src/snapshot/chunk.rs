//! The chunks of a snapshot, and how its sender reads them.
//!
//! From cluster version 22 on, a chunk has compressed blocks of the store, and says which keys it covers. Before, it has pairs.
//!
//! Always holds: the sender checks the values of the first chunk of each stream. A receiver that cannot read a block asks for a stream
//! from that block on. So a sender finds its damaged values without decompressing all its blocks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use minicbor::{Decode, Encode};
use storage::{BlockScan, Direction, KeyRange, KvBatch, KvOp, Scan, View};

use super::{Attempt, Check, SnapshotOffer};
use crate::membership::MEMBERSHIP_KEY;
use crate::pace::Priority;

/// The usual size of a chunk.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// The size of the store's blocks before compression.
const BLOCK_BYTES: usize = 16 * 1024;

/// Keys and values, in key order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Chunk {
    /// The pairs, if it has no blocks.
    #[cbor(n(0), with = "base::cbor::bytes")]
    pub pairs: Vec<(Bytes, Bytes)>,
    /// CRC-32 of all keys, values and blocks, each after its length.
    #[n(1)]
    pub checksum: u32,
    /// Since version 22.
    #[n(2)]
    pub blocks: Option<Blocks>,
}

/// All pairs of a snapshot in a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Blocks {
    /// The range begins after this key, which is empty at the start of the snapshot.
    #[cbor(n(0), with = "base::cbor::bytes")]
    pub after: Bytes,
    /// The last key of the range.
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub through: Bytes,
    /// As `storage::export` returns them.
    #[cbor(n(2), with = "base::cbor::bytes")]
    pub exported: Vec<Bytes>,
    /// That of the sender's task now. The receiver's task follows it.
    #[n(3)]
    pub priority: Priority,
}

impl Chunk {
    /// A chunk of pairs with its checksum.
    pub fn new(pairs: Vec<(Bytes, Bytes)>) -> Chunk {
        Chunk { pairs, checksum: 0, blocks: None }.with_checksum()
    }

    /// A chunk of blocks with its checksum.
    pub fn of_blocks(blocks: Blocks) -> Chunk {
        Chunk { pairs: Vec::new(), checksum: 0, blocks: Some(blocks) }.with_checksum()
    }

    /// About its size in a message.
    pub fn size_bytes(&self) -> usize {
        self.parts().map(Bytes::len).sum()
    }

    pub(crate) fn is_intact(&self) -> bool {
        self.checksum == self.computed_checksum() && (self.blocks.is_none() || self.pairs.is_empty())
    }

    fn with_checksum(self) -> Chunk {
        Chunk { checksum: self.computed_checksum(), ..self }
    }

    fn computed_checksum(&self) -> u32 {
        let mut hasher = crc32fast::Hasher::new();
        for part in self.parts() {
            hasher.update(&(part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        hasher.finalize()
    }

    fn parts(&self) -> impl Iterator<Item = &Bytes> {
        let blocks = self
            .blocks
            .iter()
            .flat_map(|blocks| [&blocks.after, &blocks.through].into_iter().chain(&blocks.exported));
        self.pairs.iter().flat_map(|(key, value)| [key, value]).chain(blocks)
    }
}

/// Iterates over the chunks of one stream. Blocks on disk.
pub struct Chunks {
    source: Source,
    view: Arc<dyn View>,
    check: Check,
    attempt: Arc<Attempt>,
    chunk_bytes: usize,
    /// The last key that earlier chunks have covered.
    position: Bytes,
    /// The stored bytes up to there, and those of the whole view. `None` before the first chunk.
    progress: Option<(u64, u64)>,
}

enum Source {
    Pairs(Scan),
    Blocks(BlockScan),
}

impl SnapshotOffer {
    /// The chunks after a key, which is empty for all of them. Each has about `chunk_bytes`.
    pub fn chunks(&self, after: Bytes, chunk_bytes: usize) -> Chunks {
        let start = key_after(&after);
        let source = match self.attempt.has_blocks {
            true => Source::Blocks(storage::export(&*self.view, &start, chunk_bytes.min(BLOCK_BYTES))),
            false => Source::Pairs(self.view.scan(KeyRange { start, end: None }, Direction::Forward)),
        };
        let (view, attempt) = (self.view.clone(), self.attempt.clone());
        Chunks { source, view, check: self.check, attempt, chunk_bytes, position: after, progress: None }
    }
}

impl Iterator for Chunks {
    type Item = storage::Result<Chunk>;

    fn next(&mut self) -> Option<storage::Result<Chunk>> {
        self.attempt.task.clone().run(|| self.read()).transpose()
    }
}

impl Chunks {
    fn read(&mut self) -> storage::Result<Option<Chunk>> {
        let (chunk, through) = match &mut self.source {
            Source::Pairs(scan) => {
                let pairs = take(scan, self.chunk_bytes, |(key, value)| key.len() + value.len())?;
                let Some((through, _)) = pairs.last().cloned() else { return Ok(None) };
                // The receiver would refuse a damaged value again and again, and the sender would never learn why.
                check_values(self.check, &batch_of(pairs.clone()))?;
                (Chunk::new(pairs), through)
            }
            Source::Blocks(scan) => {
                let blocks = take(scan, self.chunk_bytes, |block| block.handled_bytes)?;
                // Even a stream without blocks has a chunk, by which the receiver checks its position.
                if self.progress.is_none() {
                    for block in &blocks {
                        check_values(self.check, storage::import(block.bytes.clone())?.pairs())?;
                    }
                } else if blocks.is_empty() {
                    return Ok(None);
                } else {
                    self.attempt.is_worth_resuming.store(true, Ordering::SeqCst);
                }
                let through = blocks.last().map_or(&self.position, |block| &block.bound).clone();
                let (after, exported) =
                    (self.position.clone(), blocks.into_iter().map(|block| block.bytes).collect());
                (
                    Chunk::of_blocks(Blocks {
                        after,
                        through: through.clone(),
                        exported,
                        priority: self.attempt.task.priority(),
                    }),
                    through,
                )
            }
        };
        self.advance(through)?;
        Ok(Some(chunk))
    }

    fn advance(&mut self, through: Bytes) -> storage::Result<()> {
        let stored = |after: &[u8], end| self.view.size_bytes(&KeyRange { start: key_after(after), end });
        let end = Some(key_after(&through));
        let (done, total) = match self.progress {
            Some((done, total)) => (done + stored(&self.position, end)?, total),
            None => (stored(&[], end)?, stored(&[], None)?),
        };
        self.attempt.task.set_progress(done.min(total), total);
        (self.position, self.progress) = (through, Some((done, total)));
        Ok(())
    }
}

/// The next items, until their sizes reach `bytes_max`.
fn take<T>(
    scan: &mut impl Iterator<Item = storage::Result<T>>,
    bytes_max: usize,
    size: impl Fn(&T) -> usize,
) -> storage::Result<Vec<T>> {
    let (mut items, mut bytes) = (Vec::new(), 0);
    while bytes < bytes_max
        && let Some(item) = scan.next().transpose()?
    {
        bytes += size(&item);
        items.push(item);
    }
    Ok(items)
}

/// The lowest key of a snapshot above this one. Keys that begin with a zero byte belong to the store.
fn key_after(key: &[u8]) -> Bytes {
    Bytes::from([key, &[0]].concat()).max(Bytes::from_static(&[1]))
}

pub(crate) fn batch_of(pairs: Vec<(Bytes, Bytes)>) -> KvBatch {
    Vec::from_iter(pairs.into_iter().map(|(key, value)| KvOp::Put { key, value })).into()
}

/// Faults if the state machine could not read its keys and values among these.
pub(crate) fn check_values(check: Check, batch: &KvBatch) -> storage::Result<()> {
    let is_of_machine = |op: &KvOp| op.key() != MEMBERSHIP_KEY;
    match batch.ops.iter().all(is_of_machine) {
        true => check(batch),
        false => check(&Vec::from_iter(batch.ops.iter().filter(|op| is_of_machine(op)).cloned()).into()),
    }
}
