//! The chunks of a snapshot, and how its sender reads them.
//!
//! A chunk has compressed blocks of the store, and says which keys it covers.
//!
//! Always holds: the sender checks the values of the first chunk of each stream. A receiver that cannot read a block asks for a stream
//! from that block on. So a sender finds its damaged values without decompressing all its blocks.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use minicbor::{Decode, Decoder, Encode};
use storage::{BlockScan, KeyRange, View};

use super::{Attempt, Check, SnapshotOffer};
use crate::membership::MEMBERSHIP_KEY;
use crate::pace::Priority;

/// The usual size of a chunk.
pub const CHUNK_BYTES: usize = 256 * 1024;
/// The size of the store's blocks before compression.
const BLOCK_BYTES: usize = 16 * 1024;
/// The store decompresses blocks to tell the size of a range. So it is asked only after so many chunks of blocks.
const CHUNKS_PER_MEASUREMENT: u64 = 32;

/// Keys and values, in key order.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map, context_bound = "MessageBytes")]
pub struct Chunk {
    /// The pairs, if it has no blocks. Only the last release sends them, while it starts.
    #[cbor(n(0), with = "base::cbor::bytes")]
    pub pairs: Vec<(Bytes, Bytes)>,
    /// CRC-32 of all keys, values and blocks, each after its length.
    #[n(1)]
    pub checksum: u32,
    /// `None` beside pairs.
    #[n(2)]
    pub blocks: Option<Blocks>,
}

/// All pairs of a snapshot in a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map, context_bound = "MessageBytes")]
pub struct Blocks {
    /// The range begins after this key, which is empty at the start of the snapshot.
    #[cbor(n(0), with = "base::cbor::bytes")]
    pub after: Bytes,
    /// The last key of the range.
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub through: Bytes,
    /// As `storage::export` returns them.
    #[cbor(n(2), encode_with = "base::cbor::bytes::encode", decode_with = "decode_blocks")]
    pub exported: Vec<Bytes>,
    /// That of the sender's task now. The receiver's task follows it.
    #[n(3)]
    pub priority: Priority,
}

/// The context in which a chunk is decoded. With the [`Bytes`] of its message, its blocks are slices of these. With `()`, they are copies.
pub trait MessageBytes {
    /// A part of the message.
    fn part(&self, part: &[u8]) -> Bytes;
}

impl MessageBytes for Bytes {
    fn part(&self, part: &[u8]) -> Bytes {
        self.slice_ref(part)
    }
}

impl MessageBytes for () {
    fn part(&self, part: &[u8]) -> Bytes {
        Bytes::copy_from_slice(part)
    }
}

fn decode_blocks(
    decoder: &mut Decoder<'_>,
    message: &mut impl MessageBytes,
) -> Result<Vec<Bytes>, minicbor::decode::Error> {
    (0..base::cbor::bytes::length(decoder)?).map(|_| Ok(message.part(decoder.bytes()?))).collect()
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
    source: BlockScan,
    view: Arc<dyn View>,
    check: Check,
    attempt: Arc<Attempt>,
    chunk_bytes: usize,
    /// The last key that earlier chunks have covered.
    position: Bytes,
    /// The number of those chunks.
    count: u64,
    progress: Progress,
}

/// In stored bytes of the view.
#[derive(Default)]
struct Progress {
    /// The last position that the store was asked about, and the bytes up to there.
    measured: (Bytes, u64),
    /// With the sizes of the chunks since then.
    estimated: u64,
    /// The highest estimate so far.
    done: u64,
    total: u64,
}

impl SnapshotOffer {
    /// The chunks after a key, which is empty for all of them. Each has about `chunk_bytes`.
    pub fn chunks(&self, after: Bytes, chunk_bytes: usize) -> Chunks {
        let start = key_after(&after);
        let source = storage::export(&*self.view, &start, chunk_bytes.min(BLOCK_BYTES));
        let (view, attempt) = (self.view.clone(), self.attempt.clone());
        Chunks {
            source,
            view,
            check: self.check,
            attempt,
            chunk_bytes,
            position: after,
            count: 0,
            progress: Progress::default(),
        }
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
        let (mut blocks, mut bytes) = (Vec::new(), 0);
        while bytes < self.chunk_bytes
            && let Some(block) = self.source.next().transpose()?
        {
            bytes += block.handled_bytes;
            blocks.push(block);
        }
        // Even a stream without blocks has a chunk, by which the receiver checks its position.
        if self.count == 0 {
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
        let chunk = Chunk::of_blocks(Blocks {
            after,
            through: through.clone(),
            exported,
            priority: self.attempt.task.priority(),
        });
        self.advance(&chunk, through)?;
        Ok(Some(chunk))
    }

    fn advance(&mut self, chunk: &Chunk, through: Bytes) -> storage::Result<()> {
        let stored = |after: &[u8], end| self.view.size_bytes(&KeyRange { start: key_after(after), end });
        let Progress { measured, estimated, done, total } = &mut self.progress;
        if self.count == 0 {
            *total = stored(&[], None)?;
        }
        if self.count.is_multiple_of(CHUNKS_PER_MEASUREMENT) {
            *estimated = measured.1 + stored(&measured.0, Some(key_after(&through)))?;
            *measured = (through.clone(), *estimated);
        } else {
            *estimated += chunk.size_bytes() as u64;
        }
        *done = (*estimated).clamp(*done, *total);
        self.attempt.task.set_progress(*done, *total);
        (self.position, self.count) = (through, self.count + 1);
        Ok(())
    }
}

/// The lowest key of a snapshot above this one. Keys that begin with a zero byte belong to the store.
fn key_after(key: &[u8]) -> Bytes {
    Bytes::from([key, &[0]].concat()).max(Bytes::from_static(&[1]))
}

/// Faults if the state machine could not read its keys and values among these.
pub(crate) fn check_values<'p>(
    check: Check,
    pairs: impl Iterator<Item = (&'p [u8], &'p [u8])>,
) -> storage::Result<()> {
    check(&mut pairs.filter(|(key, _)| *key != MEMBERSHIP_KEY))
}
