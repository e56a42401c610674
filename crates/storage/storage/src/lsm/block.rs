//! Blocks: the unit in which tables are read, checked and cached.
//!
//! A block has entries in the order of their keys, then the offset of each entry, then their number. Keys are whole, so
//! keys and values are slices of the block, and a search or a step backwards needs no decoding.
//!
//! Invariant: the checksum of a stored block covers its place too. A block that was written to a wrong place, or that
//! remains from another file, is damage like any other. An encrypted block has the tag of its envelope for that.

mod prefixes;
mod zstandard;

use std::borrow::Cow;
use std::ops::Range;

use bytes::{BufMut, Bytes};

use super::file::FileNumber;
use super::read_buffers::ReadBuffers;
use crate::encryption::{ENVELOPE_BYTES, Key, Location};
use crate::{Compressor, KeyRange, Keyring, codec};

/// The bit of an offset that marks a tombstone.
const TOMBSTONE: u32 = 1 << 31;
pub(super) const PLAIN: u8 = 1;
pub(super) const LZ4: u8 = 2;
/// An envelope with the bytes and one of the other kinds. Its length follows in place of a checksum.
pub(super) const ENCRYPTED: u8 = 3;
/// LZ4 of a block whose keys share `prefixes`, after its length.
pub(super) const PREFIXED: u8 = 4;
/// A Zstandard frame, after its length.
pub(super) const ZSTD: u8 = 5;
/// The same of a block whose keys share `prefixes`.
pub(super) const PREFIXED_ZSTD: u8 = 6;
/// What encryption adds to a stored block.
pub(super) const ENCRYPTION_BYTES: usize = 1 + ENVELOPE_BYTES;
/// What follows the bytes of a stored block: one of these kinds, and the checksum.
pub(super) const END_BYTES: usize = 5;
const LZ4_RATIO_MAX: usize = 255;
const SAMPLE_BYTES: usize = 64 << 10;
/// Many ranges end within this many entries, which are in the processor's cache after the search for their start.
const NEAR_ENTRIES: usize = 4;
/// The first word of an index entry is mostly the prefix of its index.
const COMPARED_WORDS: usize = 3;

/// A key with its value. A tombstone has none: it hides older entries of the key.
pub(super) type Entry = (Bytes, Option<Bytes>);
/// The same without owners, whose reference counts would cost a merge more than its copies.
pub(super) type EntryRef<'e> = (&'e [u8], Option<&'e [u8]>);

/// Where a stored block is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BlockAddress {
    pub(super) file: FileNumber,
    pub(super) offset: u64,
}

/// A block whose checksum has passed.
#[derive(Clone, Default)]
pub(super) struct Block {
    bytes: Bytes,
    /// Where the offsets begin.
    offsets: usize,
    count: usize,
}

/// Collects the entries of a block.
#[derive(Default)]
pub(super) struct BlockBuilder {
    entries: Vec<u8>,
    offsets: Vec<u32>,
}

impl BlockAddress {
    fn location(self) -> Location<'static> {
        Location::Block { file: self.file.0, offset: self.offset }
    }
}

impl Block {
    /// `None` if the bytes are no block.
    pub(super) fn new(bytes: Bytes) -> Option<Block> {
        let (rest, count) = bytes.split_last_chunk::<4>()?;
        let count = u32::from_le_bytes(*count) as usize;
        let offsets = rest.len().checked_sub(count.checked_mul(4)?)?;
        Some(Block { bytes, offsets, count })
    }

    /// A block that only owns some bytes.
    pub(super) fn without_entries(bytes: Bytes) -> Block {
        Block { bytes, offsets: 0, count: 0 }
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    #[inline]
    pub(super) fn bytes(&self) -> &Bytes {
        &self.bytes
    }

    /// A copy with the entries that `keeps` selects by their positions and keys.
    pub(super) fn filtered(&self, keeps: impl Fn(usize, &[u8]) -> bool) -> Block {
        let mut builder = BlockBuilder::default();
        for position in 0..self.count {
            if let Some((key, value)) = self.entry(position).filter(|(key, _)| keeps(position, key)) {
                builder.push(&key, value.as_deref());
            }
        }
        Block::new(builder.finish(Bytes::copy_from_slice)).expect("a builder makes blocks")
    }

    /// The positions of the keys in a range.
    pub(super) fn within(&self, range: &KeyRange) -> Range<usize> {
        let start = if self.is_below(0, &range.start) { self.below(&range.start) } else { 0 };
        let end = match &range.end {
            // A lookup of one key mostly finds nothing in a run.
            Some(end) if !self.is_below(start, end) => start,
            Some(end) if !self.is_below(start + NEAR_ENTRIES, end) => {
                self.search(start + 1..start + NEAR_ENTRIES, end)
            }
            Some(end) if !self.is_below(self.count.saturating_sub(1), end) => {
                self.search(start..self.count, end)
            }
            _ => self.count,
        };
        start..end
    }

    /// The number of entries whose keys are below `key`.
    pub(super) fn below(&self, key: &[u8]) -> usize {
        self.search(0..self.count, key)
    }

    /// The first of these positions that has no key below `key`, or their end.
    fn search(&self, positions: Range<usize>, key: &[u8]) -> usize {
        let Range { start: mut low, end: mut high } = positions;
        // The bounds of the offsets are checked once, and not at each step.
        let bytes = &self.bytes[..];
        let offsets = &bytes[self.offsets..].as_chunks::<4>().0[..self.count];
        let key_at = |position: usize| {
            let start = u32::from_le_bytes(*offsets.get(position)?) & !TOMBSTONE;
            let (length, rest) = bytes.get(start as usize..)?.split_first_chunk()?;
            rest.get(..usize::from(u16::from_le_bytes(*length)))
        };
        while low < high {
            let middle = usize::midpoint(low, high);
            match key_at(middle).is_some_and(|found| Block::precedes(found, key)) {
                true => low = middle + 1,
                false => high = middle,
            }
        }
        low
    }

    /// Whether [`Block::below`] would return this position.
    #[inline]
    pub(super) fn is_place_of(&self, position: usize, key: &[u8]) -> bool {
        !self.is_below(position, key)
            && position.checked_sub(1).is_none_or(|previous| self.is_below(previous, key))
    }

    /// Whether the key at a position is below `key`.
    #[inline]
    pub(super) fn is_below(&self, position: usize, key: &[u8]) -> bool {
        self.key(position).is_some_and(|found| Block::precedes(found, key))
    }

    /// Whole words mostly decide, without a call.
    #[inline(always)]
    fn precedes(mut found: &[u8], mut key: &[u8]) -> bool {
        for _ in 0..COMPARED_WORDS {
            let (Some(ours), Some(theirs)) = (found.split_first_chunk(), key.split_first_chunk()) else {
                break;
            };
            if ours.0 != theirs.0 {
                return u64::from_be_bytes(*ours.0) < u64::from_be_bytes(*theirs.0);
            }
            (found, key) = (ours.1, theirs.1);
        }
        found < key
    }

    /// The entry at a position; `None` after the last one.
    pub(super) fn entry(&self, position: usize) -> Option<Entry> {
        let (key, value) = self.ranges(position)?;
        Some((self.bytes.slice(key), value.map(|value| self.bytes.slice(value))))
    }

    /// The value at a position, without a copy of its owner.
    pub(super) fn value(&self, position: usize) -> Option<&[u8]> {
        self.bytes.get(self.ranges(position)?.1?)
    }

    /// The value of a key, which is `None` for a tombstone. `None` if the block has no entry of the key.
    pub(super) fn get(&self, key: &[u8]) -> Option<Option<Bytes>> {
        self.get_at(self.below(key), key)
    }

    /// The same if the key can only be at this position.
    pub(super) fn get_at(&self, position: usize, key: &[u8]) -> Option<Option<Bytes>> {
        let (found, value) = self.ranges(position)?;
        (self.bytes.get(found)? == key).then(|| value.map(|value| self.bytes.slice(value)))
    }

    #[inline]
    pub(super) fn key(&self, position: usize) -> Option<&[u8]> {
        self.bytes.get(self.key_range(position)?)
    }

    /// The first byte of the entry at a position.
    #[inline]
    pub(super) fn first_byte(&self, position: usize) -> Option<&u8> {
        self.bytes.get((self.offset(position)? & !TOMBSTONE) as usize)
    }

    #[inline]
    fn offset(&self, position: usize) -> Option<u32> {
        let at = (position < self.count).then(|| self.offsets + 4 * position)?;
        Some(u32::from_le_bytes(*self.bytes.get(at..)?.first_chunk()?))
    }

    #[inline]
    fn key_range(&self, position: usize) -> Option<Range<usize>> {
        let start = (self.offset(position)? & !TOMBSTONE) as usize;
        let length = u16::from_le_bytes(*self.bytes.get(start..)?.first_chunk()?);
        Some(start + 2..start + 2 + usize::from(length))
    }

    /// Where the key and the value at a position are in [`Block::bytes`].
    #[inline(always)]
    pub(super) fn ranges(&self, position: usize) -> Option<(Range<usize>, Option<Range<usize>>)> {
        let key = self.key_range(position)?;
        let end = self.offset(position + 1).map_or(self.offsets, |next| (next & !TOMBSTONE) as usize);
        let value = (self.offset(position)? & TOMBSTONE == 0).then_some(key.end..end);
        (key.end <= end && end <= self.offsets).then_some((key, value))
    }
}

impl BlockBuilder {
    /// Adds an entry whose key is above all earlier ones.
    pub(super) fn push(&mut self, key: &[u8], value: Option<&[u8]>) {
        let offset = u32::try_from(self.entries.len()).ok().filter(|offset| *offset < TOMBSTONE);
        let offset = offset.expect("a block ends long before 2 GiB");
        self.offsets.push(if value.is_some() { offset } else { offset | TOMBSTONE });
        // With the end of the block, so that a large value is not copied again.
        self.entries.reserve(2 + key.len() + value.map_or(0, <[u8]>::len) + 4 * (self.offsets.len() + 1));
        self.entries.put_u16_le(u16::try_from(key.len()).expect("the store has checked the key's length"));
        self.entries.put_slice(key);
        self.entries.put_slice(value.unwrap_or_default());
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.entries.len() + 4 * self.offsets.len()
    }

    /// The length of the stored block if it ended after this entry, and was not compressed.
    pub(super) fn bytes_with(&self, key: &[u8], value: Option<&[u8]>) -> usize {
        self.size_bytes() + 2 + key.len() + value.map_or(0, <[u8]>::len) + 4 + 4 + END_BYTES
    }

    /// Gives the block's bytes to `write`, and begins the next block.
    pub(super) fn finish<T>(&mut self, write: impl FnOnce(&[u8]) -> T) -> T {
        let count = u32::try_from(self.offsets.len()).expect("fewer entries than bytes");
        self.offsets.drain(..).for_each(|offset| self.entries.put_u32_le(offset));
        self.entries.put_u32_le(count);
        let written = write(&self.entries);
        self.entries.clear();
        written
    }
}

/// The bytes of a block after compression, and before they are bound to a place and a key.
pub(super) struct Packed<'p> {
    body: Cow<'p, [u8]>,
    kind: u8,
}

impl<'p> Packed<'p> {
    pub(super) fn plain(plain: &'p [u8]) -> Packed<'p> {
        Packed { body: plain.into(), kind: PLAIN }
    }

    /// Plain if compression gains too little.
    pub(super) fn compressed(plain: &'p [u8], compressor: Compressor) -> Packed<'p> {
        #[cfg(test)]
        COMPRESSED_BYTES.set(COMPRESSED_BYTES.get() + plain.len());
        if compressor == Compressor::None {
            return Packed::plain(plain);
        }
        let with_length = |compressed: Vec<u8>| {
            let mut body = Vec::with_capacity(4 + compressed.len());
            codec::put_blob(&mut body, &compressed);
            Some(body).filter(|body| is_worth(body, plain))
        };
        let (body, kind) = match (prefixes::share(plain), compressor) {
            (Some(shared), Compressor::Zstd) => {
                (zstandard::compress(&shared).and_then(with_length), PREFIXED_ZSTD)
            }
            (None, Compressor::Zstd) => (zstandard::compress(plain).and_then(with_length), ZSTD),
            (Some(shared), _) => (with_length(lz4_flex::block::compress_prepend_size(&shared)), PREFIXED),
            (None, _) => (compressed(plain), LZ4),
        };
        body.map_or(Packed::plain(plain), |body| Packed { body: body.into(), kind })
    }

    pub(super) fn size_bytes(&self) -> usize {
        self.body.len()
    }

    /// The form for another node: the bytes, and then the kind.
    pub(super) fn into_exported(self) -> Bytes {
        let mut bytes = self.body.into_owned();
        bytes.reserve_exact(1);
        bytes.push(self.kind);
        bytes.into()
    }

    /// `None` if it claims to be larger than a message between nodes. `zstandard` has its own limit.
    pub(super) fn from_exported(bytes: &'p [u8]) -> Option<Packed<'p>> {
        let (&kind, body) = bytes.split_last()?;
        let claimed = match kind {
            LZ4 => u32::from_le_bytes(*body.first_chunk()?),
            PREFIXED => u32::from_le_bytes(*body.get(4..)?.first_chunk()?),
            _ => 0,
        };
        (claimed as usize <= base::limits::PEER_MESSAGE_BYTES_MAX).then(|| Packed { body: body.into(), kind })
    }

    /// The plain bytes; `None` if no compressor can have made this.
    pub(super) fn unpack(self) -> Option<Bytes> {
        let Packed { body, kind } = self;
        Some(Bytes::from(match kind {
            PLAIN => body.into_owned(),
            LZ4 => decompressed(&body)?,
            PREFIXED => prefixes::expand(&decompressed(body.get(4..)?)?)?,
            ZSTD => zstandard::decompress(body.get(4..)?)?,
            PREFIXED_ZSTD => prefixes::expand(&zstandard::decompress(body.get(4..)?)?)?,
            _ => return None,
        }))
    }

    /// The same for a block of [`Packed::from_exported`], which limits its length. `buffer` spares allocating and zeroing another.
    pub(super) fn unpack_into(self, mut buffer: Vec<u8>) -> Option<Bytes> {
        if self.kind != LZ4 {
            return self.unpack();
        }
        buffer.resize(u32::from_le_bytes(*self.body.first_chunk()?) as usize, 0);
        let length = lz4::block::decompress_to_buffer(&self.body, None, &mut buffer).ok()?;
        (length == buffer.len()).then(|| buffer.into())
    }

    /// The same in one of several buffers.
    pub(super) fn unpack_in(self, buffers: &mut ReadBuffers) -> Option<Bytes> {
        if self.kind != LZ4 {
            return self.unpack();
        }
        let decompress = |buffer: &mut [u8]| match lz4::block::decompress_to_buffer(&self.body, None, buffer)
        {
            Ok(length) if length == buffer.len() => Ok(()),
            _ => Err(()),
        };
        buffers.fill(u32::from_le_bytes(*self.body.first_chunk()?) as usize, decompress).ok()
    }

    pub(super) fn compressor(&self) -> Compressor {
        match self.kind {
            PLAIN => Compressor::None,
            ZSTD | PREFIXED_ZSTD => Compressor::Zstd,
            _ => Compressor::Lz4,
        }
    }
}

#[cfg(test)]
thread_local! {
    /// What this thread has tried to compress.
    pub(super) static COMPRESSED_BYTES: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// The stored form of a block: the bytes, and an end that tells how they are compressed and has the checksum.
pub(super) fn store<'p>(
    Packed { body, kind }: Packed<'p>,
    place: BlockAddress,
    key: Option<&Key>,
) -> (Cow<'p, [u8]>, [u8; END_BYTES]) {
    if let Some(key) = key {
        let mut envelope = Vec::new();
        key.encrypt_into(&mut envelope, &[&body, &[kind]], place.location());
        let [a, b, c, d] = (envelope.len() as u32).to_le_bytes();
        return (envelope.into(), [ENCRYPTED, a, b, c, d]);
    }
    let [a, b, c, d] = checksum(place, &[&body, &[kind]]).to_le_bytes();
    (body, [kind, a, b, c, d])
}

/// `None` if the gain is not worth the time of each later read. A large block is judged by its middle first.
fn compressed(plain: &[u8]) -> Option<Vec<u8>> {
    if plain.len() > 16 * SAMPLE_BYTES {
        compressed(&plain[plain.len() / 2..][..SAMPLE_BYTES])?;
    }
    Some(lz4_flex::block::compress_prepend_size(plain)).filter(|compressed| is_worth(compressed, plain))
}

fn is_worth(compressed: &[u8], plain: &[u8]) -> bool {
    compressed.len() < plain.len() - plain.len() / 8
}

/// Whether stored bytes are what was written to this place.
pub(super) fn is_intact(stored: &[u8], place: BlockAddress) -> bool {
    stored.split_last_chunk().is_some_and(|(rest, sum)| u32::from_le_bytes(*sum) == checksum(place, &[rest]))
}

/// What [`store`] was given; `None` if it is damaged.
pub(super) fn check(mut stored: Vec<u8>, place: BlockAddress, keyring: &Keyring) -> Option<Packed<'static>> {
    match last_envelope(&stored).map(<[u8]>::len) {
        Some(bytes) if bytes + END_BYTES == stored.len() => {
            stored.truncate(bytes);
            stored = keyring.decrypt(stored, place.location())?;
        }
        _ if keyring.accepts_plaintext() && is_intact(&stored, place) => stored.truncate(stored.len() - 4),
        _ => return None,
    }
    Some(Packed { kind: stored.pop()?, body: stored.into() })
}

/// The same as [`Packed::into_exported`] would return it. A block that is not encrypted is not copied.
pub(super) fn check_exported(mut stored: Bytes, place: BlockAddress, keyring: &Keyring) -> Option<Bytes> {
    if last_envelope(&stored).is_some() {
        return check(stored.to_vec(), place, keyring).map(Packed::into_exported);
    }
    (keyring.accepts_plaintext() && is_intact(&stored, place)).then(|| {
        stored.truncate(stored.len() - 4);
        stored
    })
}

/// The plain bytes of a stored block; `None` if they are damaged.
pub(super) fn restore(stored: Vec<u8>, place: BlockAddress, keyring: &Keyring) -> Option<Bytes> {
    check(stored, place, keyring)?.unpack()
}

/// The same from a buffer that the caller keeps.
pub(super) fn restore_borrowed(stored: &[u8], place: BlockAddress, keyring: &Keyring) -> Option<Bytes> {
    let (body, &[kind, ..]) = stored.split_last_chunk::<END_BYTES>()?;
    if kind == ENCRYPTED {
        return restore(stored.to_vec(), place, keyring);
    }
    (keyring.accepts_plaintext() && is_intact(stored, place))
        .then(|| Packed { body: body.into(), kind }.unpack())?
}

fn decompressed(body: &[u8]) -> Option<Vec<u8>> {
    // The library allocates the declared length before it reads anything.
    let is_possible = u32::from_le_bytes(*body.first_chunk()?) as usize / LZ4_RATIO_MAX <= body.len();
    is_possible.then(|| lz4_flex::block::decompress_size_prepended(body).ok())?
}

/// The envelope of the encrypted block with which these bytes seem to end.
pub(super) fn last_envelope(bytes: &[u8]) -> Option<&[u8]> {
    let (rest, [ENCRYPTED, length @ ..]) = bytes.split_last_chunk::<END_BYTES>()? else { return None };
    rest.get(rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?..)
}

pub(super) fn checksum(place: BlockAddress, parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&place.file.0.to_le_bytes());
    hasher.update(&place.offset.to_le_bytes());
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACE: BlockAddress = BlockAddress { file: FileNumber(7), offset: 100 };

    fn restore(stored: Vec<u8>, place: BlockAddress) -> Option<Bytes> {
        restore_with(stored, place, &Keyring::default())
    }

    fn restore_with(stored: Vec<u8>, place: BlockAddress, keyring: &Keyring) -> Option<Bytes> {
        let plain = restore_borrowed(&stored, place, keyring);
        assert_eq!(super::restore(stored, place, keyring), plain);
        plain
    }

    #[test]
    fn an_encrypted_block_is_compressed_first_and_no_checksum_passes_a_changed_one() {
        let keyring = Keyring::generate(false);
        let (body, end) =
            store(Packed::compressed(&[7; 1_000], Compressor::Lz4), PLACE, keyring.current().as_ref());
        let (intact, open) = ([&body[..], &end].concat(), |stored| restore_with(stored, PLACE, &keyring));
        assert!(intact.len() < 100 && open(intact.clone()) == Some(vec![7; 1_000].into()));
        for bit in 0..intact.len() * 8 {
            let mut changed = intact.clone();
            changed[bit / 8] ^= 1 << (bit % 8);
            let rest = &changed[..changed.len() - 4];
            assert_eq!(open([rest, &checksum(PLACE, &[rest]).to_le_bytes()].concat()), None, "bit {bit}");
            assert_eq!(open(changed), None, "bit {bit}");
        }
        assert_eq!(open(stored(false)), None, "plaintext in its place");
    }

    fn stored(compress: bool) -> Vec<u8> {
        let mut builder = BlockBuilder::default();
        builder.push(b"a", Some(&[0; 200]));
        builder.push(b"b", None);
        builder.push(b"c", Some(b""));
        builder.finish(|plain| {
            let packed =
                if compress { Packed::compressed(plain, Compressor::Lz4) } else { Packed::plain(plain) };
            let (body, end) = store(packed, PLACE, None);
            [&body[..], &end].concat()
        })
    }

    #[test]
    fn a_large_block_is_compressed_only_if_its_middle_shrinks() {
        let noise = |count: u32| {
            (0..count).flat_map(|number| crc32fast::hash(&number.pow(2).to_le_bytes()).to_le_bytes())
        };
        let mut plain = vec![0; 32 * SAMPLE_BYTES];
        assert_eq!(store(Packed::compressed(&plain, Compressor::Lz4), PLACE, None).1[0], LZ4);
        plain.splice(16 * SAMPLE_BYTES..17 * SAMPLE_BYTES, noise(SAMPLE_BYTES as u32 / 4));
        let (body, end) = store(Packed::compressed(&plain, Compressor::Lz4), PLACE, None);
        assert_eq!(end[0], PLAIN);
        assert!(restore([&body[..], &end].concat(), PLACE).is_some_and(|restored| restored == plain));
    }

    #[test]
    fn an_empty_value_is_no_tombstone() {
        for compress in [false, true] {
            let block = restore(stored(compress), PLACE).and_then(Block::new).expect("intact");
            assert_eq!(block.get(b"a"), Some(Some(vec![0; 200].into())));
            assert_eq!(block.get(b"b"), Some(None));
            assert_eq!(block.get(b"c"), Some(Some(Bytes::new())));
            assert_eq!((block.get(b"bb"), block.get(b"d")), (None, None));
        }
    }

    #[test]
    fn every_flipped_bit_and_every_other_place_is_noticed() {
        let intact = stored(true);
        for bit in 0..intact.len() * 8 {
            let mut damaged = intact.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(restore(damaged, PLACE), None, "bit {bit}");
        }
        assert_eq!(restore(intact.clone(), BlockAddress { offset: 101, ..PLACE }), None);
        assert_eq!(restore(intact.clone(), BlockAddress { file: FileNumber(8), ..PLACE }), None);
        assert_eq!(restore(vec![0; intact.len()], PLACE), None);
    }
}
