//! The data of a Raft entry: its time and the changes of keys, with a checksum.
//!
//! The owner loop builds entries with [`EntryBuilder`]; the apply side reads them with [`decode`]. `docs/internals/formats/RAFT.md`
//! describes the format. The first entry of each term has no data.
//!
//! An entry that is too large for a message between nodes is compressed. Only index entries make one so large, and they repeat the
//! values of their document.

pub(crate) mod delta;
mod matching;
mod quotes;

use std::collections::BTreeMap;
use std::io::Read;
use std::ops::Range;

use base::Timestamp;
use base::limits::{PEER_FRAME_BYTES, PEER_MESSAGE_BYTES_MAX};
use bytes::Bytes;
use storage::{Fault, KeyRange, KvBatch, KvOp};

use self::delta::{Bases, REBUILT_BYTES_MAX, VALUE_BYTES_MIN};
pub use self::delta::{Delta, DeltaRole, StoredValues};
use self::quotes::Sources;

/// The version that [`EntryBuilder`] writes.
pub const VERSION: u8 = 1;
/// The version of an entry whose changes are compressed.
const COMPRESSED: u8 = 2;
/// The version of an entry with `quotes`, which ends with the size that it would have without them.
const QUOTING: u8 = 3;
/// The same with a [`Delta`]. The size of the values that its deltas stand for precedes the other one.
const WITH_DELTAS: u8 = 4;
/// Largest entry that can be sent. The rest of its message is left to the others in its frame.
pub const SENDABLE_BYTES_MAX: usize = PEER_MESSAGE_BYTES_MAX - 4 * PEER_FRAME_BYTES;
/// Most bytes of changes in a compressed entry.
const EXPANDED_BYTES_MAX: usize = 1 << 30;
/// Bytes before the first change: version, checksum, timestamp.
const HEADER_BYTES: usize = 1 + 4 + 8;
const CHECKSUM_END: usize = 1 + 4;
const PUT: u8 = 1;
const DELETE: u8 = 2;
const PUT_WITH_QUOTES: u8 = 3;
/// An empty end stands for none.
const DELETE_RANGE: u8 = 4;
const PUT_DELTA: u8 = 5;
/// So many bytes that are rebuilt in memory count as one that is read from the Raft log.
const REBUILT_PER_LOGGED_BYTE: usize = 8;

/// A decoded entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its time, later than that of every entry before it.
    pub timestamp: Timestamp,
    /// The changes that need no stored value. Keys and values share the entry's memory.
    pub batch: KvBatch,
    /// The keys whose last change is a delta.
    pub deltas: BTreeMap<Bytes, Delta>,
}

impl Entry {
    /// All its changes. Faults if a delta does not fit the stored values.
    pub fn into_batch(mut self, stored: StoredValues<'_>) -> storage::Result<KvBatch> {
        for (key, delta) in self.deltas {
            self.batch.put(key, delta.rebuild(stored)?);
        }
        Ok(self.batch)
    }
}

/// Collects the changes of many commands into one entry.
#[derive(Debug)]
pub struct EntryBuilder {
    /// Empty until the first change, whose size decides the capacity.
    bytes: Vec<u8>,
    /// Tells the keys whose values may repeat earlier ones.
    repeats: Option<fn(&[u8]) -> bool>,
    sources: Sources,
    /// What quotes have saved.
    saved_bytes: usize,
    bases: Bases,
    /// The size of the values that are written as deltas.
    rebuilt_bytes: usize,
}

/// Room for the counters, the event and the head of the change log, which follow one small document.
const SMALL_MARGIN_BYTES: usize = 448;

impl Default for EntryBuilder {
    fn default() -> EntryBuilder {
        EntryBuilder {
            bytes: Vec::new(),
            repeats: None,
            sources: Sources::default(),
            saved_bytes: 0,
            bases: Bases::new(|_| DeltaRole::None),
            rebuilt_bytes: 0,
        }
    }
}

impl EntryBuilder {
    /// A builder in which the values of some keys quote what they repeat of earlier values.
    pub(crate) fn quoting(repeats: fn(&[u8]) -> bool) -> EntryBuilder {
        EntryBuilder { repeats: Some(repeats), ..EntryBuilder::default() }
    }

    /// Lets it write large values as deltas against its [`EntryBuilder::bases`].
    pub(crate) fn allow_deltas(&mut self, role: fn(&[u8]) -> DeltaRole) {
        self.bases = Bases::new(role);
    }

    /// Where evaluation leaves the large values that it reads.
    pub(crate) fn bases(&self) -> &Bases {
        &self.bases
    }

    /// Adds the changes of one command.
    pub fn push(&mut self, batch: &KvBatch) {
        if self.bases.is_empty() {
            // A spare capacity would stay in memory for as long as the entry's keys.
            let plain = batch.ops.iter().filter(|op| !self.repeats.is_some_and(|repeats| repeats(op.key())));
            let bytes: usize = plain.map(|op| 8 + op.key().len() + op.value().map_or(0, Bytes::len)).sum();
            // The margin is for events and for the entry's end, which would otherwise double a large entry.
            let first = if self.bytes.is_empty() { HEADER_BYTES + SMALL_MARGIN_BYTES } else { 0 };
            self.bytes.reserve(first + bytes + bytes / 8);
        }
        self.begin();
        for range in batch.deleted_ranges.iter().filter(|range| !range.is_empty()) {
            self.bytes.push(DELETE_RANGE);
            self.push_slice(&range.start);
            self.push_slice(range.end.as_deref().unwrap_or_default());
        }
        for op in &batch.ops {
            match op {
                KvOp::Put { key, value } => self.put(key, value),
                KvOp::Delete { key } => {
                    self.bytes.push(DELETE);
                    self.push_slice(key);
                }
            }
        }
    }

    fn begin(&mut self) {
        if self.bytes.is_empty() {
            self.bytes.reserve(HEADER_BYTES + SMALL_MARGIN_BYTES);
            self.bytes.resize(HEADER_BYTES, 0);
        }
    }

    fn put(&mut self, key: &[u8], value: &[u8]) {
        if value.len() >= VALUE_BYTES_MIN
            && self.rebuilt_bytes + value.len() <= REBUILT_BYTES_MAX
            && let Some(delta) = self.bases.encode(key, value)
        {
            self.rebuilt_bytes += value.len();
            self.bytes.push(PUT_DELTA);
            self.push_slice(key);
            return self.push_slice(&delta);
        }
        let repeats = self.repeats.map(|repeats| repeats(key));
        let first = repeats.filter(|repeats| *repeats).and_then(|_| self.sources.find(&self.bytes, value));
        self.bytes.push(if first.is_some() { PUT_WITH_QUOTES } else { PUT });
        self.push_slice(key);
        let start = self.bytes.len();
        if let Some(first) = first {
            self.sources.write(&mut self.bytes, value, first);
            self.saved_bytes += value.len() - (self.bytes.len() - start);
            return;
        }
        self.push_slice(value);
        if repeats == Some(false) {
            self.sources.add(self.bytes.len() - value.len()..self.bytes.len());
        }
    }

    /// Whether no change was added.
    pub fn is_empty(&self) -> bool {
        self.bytes.len() <= HEADER_BYTES
    }

    /// Bytes of the entry so far, when it is decoded.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len().max(HEADER_BYTES) + self.saved_bytes + self.rebuilt_bytes
    }

    /// The finished entry.
    pub fn finish(mut self, timestamp: Timestamp) -> Vec<u8> {
        self.begin();
        if self.saved_bytes == 0 && self.bases.is_empty() {
            return seal(self.bytes, VERSION, timestamp);
        }
        let unquoted = self.bytes.len() + self.saved_bytes;
        let (version, sizes): (_, &[usize]) = match (self.rebuilt_bytes, self.saved_bytes) {
            (0, 0) => (VERSION, &[]),
            (0, _) => (QUOTING, &[unquoted]),
            (rebuilt, _) => (WITH_DELTAS, &[rebuilt, unquoted]),
        };
        for size in sizes {
            self.bytes.extend_from_slice(&u32::try_from(*size).unwrap_or(u32::MAX).to_le_bytes());
        }
        self.bytes.shrink_to_fit();
        let data = seal(self.bytes, version, timestamp);
        if version == WITH_DELTAS && data.len() > SENDABLE_BYTES_MAX {
            // Only whole values can be compressed, and only this builder has the bases.
            return with_whole_values(&data, &|key| Ok(self.bases.get(key))).unwrap_or(data);
        }
        data
    }

    fn push_slice(&mut self, slice: &[u8]) {
        push_slice(&mut self.bytes, slice);
    }
}

#[inline]
fn push_slice(bytes: &mut Vec<u8>, slice: &[u8]) {
    push_length(bytes, slice.len());
    bytes.extend_from_slice(slice);
}

fn push_length(bytes: &mut Vec<u8>, mut length: usize) {
    while length >= 0x80 {
        bytes.push((length & 0x7F) as u8 | 0x80);
        length >>= 7;
    }
    bytes.push(length as u8);
}

/// Fills in the header of an entry.
fn seal(mut bytes: Vec<u8>, version: u8, timestamp: Timestamp) -> Vec<u8> {
    let (start, checked) = bytes.split_at_mut(CHECKSUM_END);
    checked.split_at_mut(HEADER_BYTES - CHECKSUM_END).0.copy_from_slice(&timestamp.to_u64().to_be_bytes());
    let (first, checksum) = start.split_at_mut(1);
    first.copy_from_slice(&[version]);
    checksum.copy_from_slice(&crc32fast::hash(checked).to_le_bytes());
    bytes
}

/// The same entry without quotes and deltas. `None` if it is damaged.
fn with_whole_values(data: &[u8], stored: StoredValues<'_>) -> Option<Vec<u8>> {
    let (entry, mut plain) = (decode(&Bytes::copy_from_slice(data)).ok()?, EntryBuilder::default());
    let timestamp = entry.timestamp;
    plain.push(&entry.into_batch(stored).ok()?);
    Some(plain.finish(timestamp))
}

/// The same entry with compressed changes. `None` if that cannot be sent either, or if the entry is damaged.
pub(crate) fn compress(data: &[u8]) -> Option<Vec<u8>> {
    if data.first() == Some(&QUOTING) {
        return compress(&with_whole_values(data, &|_| Ok(None))?);
    }
    let timestamp = check_header(data).ok().filter(|_| data.first() == Some(&VERSION))?;
    let changes = data.get(HEADER_BYTES..).filter(|changes| changes.len() <= EXPANDED_BYTES_MAX)?;
    let mut bytes = vec![0; HEADER_BYTES];
    bytes.extend_from_slice(&u32::try_from(changes.len()).ok()?.to_le_bytes());
    zstd::stream::copy_encode(changes, &mut bytes, 1).ok()?;
    (bytes.len() <= SENDABLE_BYTES_MAX).then(|| seal(bytes, COMPRESSED, timestamp))
}

/// The size that a compressed entry declares for its changes, and their compressed form. `None` for other entries.
fn compressed_changes(data: &[u8]) -> Option<(usize, &[u8])> {
    let (declared, compressed) = data.get(HEADER_BYTES..)?.split_first_chunk::<4>()?;
    (data.first() == Some(&COMPRESSED)).then_some((u32::from_le_bytes(*declared) as usize, compressed))
}

/// The bytes of an entry when it is decoded, unchecked.
pub(crate) fn expanded_bytes(data: &[u8]) -> usize {
    let compressed = compressed_changes(data).map(|(declared, _)| HEADER_BYTES + declared);
    compressed.or_else(|| quoting_size(data)).unwrap_or(data.len()) + rebuilt_bytes(data)
}

/// Whether an entry can be applied only with the values that the store has before it.
#[inline]
pub(crate) fn has_deltas(data: &[u8]) -> bool {
    data.first() == Some(&WITH_DELTAS)
}

/// The size that an entry declares for the values of its deltas, as far as it is possible.
#[inline]
pub(crate) fn rebuilt_bytes(data: &[u8]) -> usize {
    let declared = data.last_chunk::<8>().filter(|_| has_deltas(data)).and_then(|sizes| sizes.first_chunk());
    declared.map_or(0, |declared| (u32::from_le_bytes(*declared) as usize).min(REBUILT_BYTES_MAX))
}

/// What the deltas of an entry add to the cost of replaying it, in bytes of the Raft log.
#[inline]
pub(crate) fn rebuild_cost(data: &[u8]) -> usize {
    rebuilt_bytes(data) / REBUILT_PER_LOGGED_BYTE
}

/// The size that an entry with quotes declares, as far as it is possible. `None` for other entries.
fn quoting_size(data: &[u8]) -> Option<usize> {
    let declared =
        data.last_chunk::<4>().filter(|_| matches!(data.first(), Some(&(QUOTING | WITH_DELTAS))))?;
    Some((u32::from_le_bytes(*declared) as usize).min(2 * data.len()))
}

fn expand(data: &[u8]) -> Option<Bytes> {
    let (declared, compressed) =
        compressed_changes(data).filter(|(declared, _)| *declared <= EXPANDED_BYTES_MAX)?;
    let mut changes = Vec::new();
    let decoder = zstd::stream::read::Decoder::with_buffer(compressed).ok()?;
    decoder.take(declared as u64 + 1).read_to_end(&mut changes).ok()?;
    (changes.len() == declared).then(|| changes.into())
}

/// Reads an entry. Faults when its version, checksum or structure is wrong.
pub fn decode(data: &Bytes) -> storage::Result<Entry> {
    let timestamp = check_header(data)?;
    // The checksum does not cover the version. A wrong one would take the last changes for sizes, so a change must confirm it.
    let mut missing_tag = match data.first() {
        Some(&QUOTING) => Some(PUT_WITH_QUOTES),
        Some(&WITH_DELTAS) => Some(PUT_DELTA),
        _ => None,
    };
    let (mut rebuilt_left, sizes_bytes) = (rebuilt_bytes(data), if has_deltas(data) { 8 } else { 4 });
    let expanded =
        (data.first() == Some(&COMPRESSED)).then(|| expand(data).ok_or_else(structure)).transpose()?;
    let (data, at) = expanded.as_ref().map_or((data, HEADER_BYTES), |changes| (changes, 0));
    let mut quoting = quoting_size(data).filter(|_| expanded.is_none());
    let mut reader = Reader { data, at, end: data.len() - quoting.map_or(0, |_| sizes_bytes) };
    let (mut batch, mut deltas) = (KvBatch::default(), BTreeMap::<Bytes, Delta>::new());
    // A single write has five changes, and those of its indexes.
    batch.ops.reserve(8);
    while reader.at < reader.end {
        let tag = reader.byte()?;
        missing_tag = missing_tag.filter(|missing| *missing != tag);
        let op = match tag {
            PUT => KvOp::Put { key: reader.slice()?, value: reader.slice()? },
            DELETE => KvOp::Delete { key: reader.slice()? },
            DELETE_RANGE => {
                let (start, end) = (reader.slice()?, reader.slice()?);
                let range = KeyRange { start, end: Some(end).filter(|end| !end.is_empty()) };
                deltas.retain(|key, _| !range.contains(key));
                batch.delete_range(range);
                continue;
            }
            PUT_DELTA => {
                deltas.insert(reader.slice()?, Delta::read(&reader.slice()?, &mut rebuilt_left)?);
                continue;
            }
            PUT_WITH_QUOTES if let Some(bytes_left) = &mut quoting => {
                KvOp::Put { key: reader.slice()?, value: quotes::read(&mut reader, bytes_left)? }
            }
            tag => return Err(Fault::corruption(format!("a Raft entry has a change of unknown kind {tag}"))),
        };
        if !deltas.is_empty() {
            deltas.remove(op.key());
        }
        batch.ops.push(op);
    }
    if missing_tag.is_some() {
        return Err(structure());
    }
    Ok(Entry { timestamp, batch, deltas })
}

/// An entry's time, unchecked; `None` for one without data.
pub(crate) fn time_of(data: &[u8]) -> Option<Timestamp> {
    let stamp = data.get(CHECKSUM_END..)?.first_chunk::<8>()?;
    Some(Timestamp::from_u64(u64::from_be_bytes(*stamp)))
}

/// Checks an entry's version and checksum, and returns its time.
pub fn check_header(data: &[u8]) -> storage::Result<Timestamp> {
    let cut = || Fault::corruption(format!("a Raft entry is cut short at {} bytes", data.len()));
    let (version, rest) = data.split_first().ok_or_else(cut)?;
    if !matches!(*version, VERSION | COMPRESSED | QUOTING | WITH_DELTAS) {
        return Err(Fault::corruption(format!(
            "a Raft entry has version {version}; this build reads {VERSION} to {WITH_DELTAS}"
        )));
    }
    let (checksum, checked) = rest.split_first_chunk::<4>().ok_or_else(cut)?;
    let (stamp, _) = checked.split_first_chunk::<8>().ok_or_else(cut)?;
    if crc32fast::hash(checked) != u32::from_le_bytes(*checksum) {
        return Err(Fault::corruption("a Raft entry fails its checksum"));
    }
    Ok(Timestamp::from_u64(u64::from_be_bytes(*stamp)))
}

struct Reader<'a> {
    data: &'a Bytes,
    at: usize,
    /// Where the changes end.
    end: usize,
}

impl Reader<'_> {
    fn byte(&mut self) -> storage::Result<u8> {
        let byte = self.data.get(self.at).copied().filter(|_| self.at < self.end).ok_or_else(structure)?;
        self.at += 1;
        Ok(byte)
    }

    fn length(&mut self) -> storage::Result<usize> {
        let mut length = 0;
        for shift in (0..=28).step_by(7) {
            let byte = self.byte()?;
            length |= usize::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Ok(length);
            }
        }
        Err(structure())
    }

    /// The place of the bytes that follow their length.
    fn range(&mut self) -> storage::Result<Range<usize>> {
        let length = self.length()?;
        let end = self.at.checked_add(length).filter(|&end| end <= self.end).ok_or_else(structure)?;
        Ok(std::mem::replace(&mut self.at, end)..end)
    }

    fn slice(&mut self) -> storage::Result<Bytes> {
        Ok(self.data.slice(self.range()?))
    }
}

fn structure() -> Fault {
    Fault::corruption("a Raft entry passes its checksum but its structure is wrong")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn op() -> impl Strategy<Value = KvOp> {
        let bytes = |max: usize| prop::collection::vec(any::<u8>(), 0..max).prop_map(Bytes::from);
        prop_oneof![
            (bytes(20), bytes(400)).prop_map(|(key, value)| KvOp::Put { key, value }),
            bytes(20).prop_map(|key| KvOp::Delete { key }),
        ]
    }

    /// An entry in which the value of `e` has some of the documents before it, each after a gap.
    fn with_events(documents: &[(Vec<u8>, Option<usize>)]) -> (KvBatch, EntryBuilder) {
        let (mut batch, mut events) = (KvBatch::default(), Vec::new());
        for (document, gap) in documents {
            batch.put("d", [b"its header...", &document[..]].concat());
            events.extend(gap.iter().flat_map(|gap| [&vec![7; *gap][..], document].concat()));
        }
        batch.put("e", events.clone());
        batch.put("e", events);
        let mut builder = EntryBuilder::quoting(|key| key == b"e");
        builder.push(&batch);
        (batch, builder)
    }

    fn documents() -> impl Strategy<Value = Vec<(Vec<u8>, Option<usize>)>> {
        let document = prop_oneof![prop::collection::vec(any::<u8>(), 0..400), Just(vec![7; 300])];
        prop::collection::vec((document, prop::option::weighted(0.8, 0..300_usize)), 1..12)
    }

    #[test]
    fn a_deleted_range_takes_the_keys_of_earlier_commands_and_not_those_of_later_ones() {
        let (mut builder, mut second) = (EntryBuilder::default(), KvBatch::default());
        let put = |key: &'static str| KvOp::Put { key: key.into(), value: "1".into() };
        builder.push(&vec![put("d1"), put("i1")].into());
        second.delete_range(KeyRange::prefix("i"));
        second.ops.push(put("i2"));
        builder.push(&second);
        let Entry { batch, .. } = decode(&builder.finish(Timestamp::default()).into()).expect("intact");
        assert_eq!(batch, KvBatch { ops: vec![put("d1"), put("i2")], ..second });
    }

    #[test]
    fn the_events_of_inserts_do_not_repeat_their_documents() {
        let documents: Vec<_> =
            (0..100).map(|n| (vec![100 + n; 1_000], (n % 10 != 0).then_some(40))).collect();
        let (batch, builder) = with_events(&documents);
        assert!(builder.len_bytes() >= batch.size_bytes());
        // The second value of `e` has nothing left to quote.
        assert!(builder.finish(Timestamp::default()).len() < batch.size_bytes() - 88_000);
    }

    #[test]
    fn a_plain_entry_with_another_version_is_refused() {
        for (key_bytes, version) in (0..8).flat_map(|bytes| [(bytes, QUOTING), (bytes, WITH_DELTAS)]) {
            let mut builder = EntryBuilder::default();
            builder.push(&KvBatch::from(vec![KvOp::Delete { key: vec![7; key_bytes].into() }; 2]));
            let data = seal(builder.finish(Timestamp::default()), version, Timestamp::default());
            assert!(decode(&data.into()).is_err(), "version {version}, keys of {key_bytes} bytes");
        }
    }

    proptest! {
        #[test]
        fn an_entry_with_quotes_reads_back_as_written(documents in documents()) {
            let (batch, builder) = with_events(&documents);
            let (bytes, data) = (builder.len_bytes(), builder.finish(Timestamp::default()));
            prop_assert_eq!(expanded_bytes(&data), bytes);
            prop_assert_eq!(&decode(&compress(&data).expect("is small").into()).expect("just written").batch, &batch);
            prop_assert_eq!(decode(&data.into()).expect("just written").batch, batch);
        }

        #[test]
        fn no_entry_with_a_valid_checksum_grows_beyond_three_times_its_size(
            documents in documents(), changes: Vec<(prop::sample::Index, u8)>,
        ) {
            let mut data = with_events(&documents).1.finish(Timestamp::default());
            for (at, byte) in changes.into_iter().take(3) {
                *at.get_mut(&mut data) = byte;
            }
            let data = seal(data, QUOTING, Timestamp::default());
            let bytes_max = 3 * data.len();
            prop_assert!(decode(&data.into()).map_or(0, |entry| entry.batch.size_bytes()) <= bytes_max);
        }

        #[test]
        fn an_entry_reads_back_as_written(ops in prop::collection::vec(op(), 0..20), stamp: u64) {
            let batch = KvBatch::from(ops);
            let mut builder = EntryBuilder::default();
            builder.push(&batch);
            let timestamp = Timestamp::from_u64(stamp);
            let data = builder.finish(timestamp);
            let compressed = compress(&data).expect("is small");
            prop_assert_eq!(expanded_bytes(&compressed), data.len());
            let entry = decode(&data.into()).expect("just written");
            prop_assert_eq!(&decode(&compressed.into()).expect("just written"), &entry);
            prop_assert_eq!(entry, Entry { timestamp, batch, deltas: BTreeMap::new() });
        }

        #[test]
        fn an_entry_with_any_byte_changed_or_its_tail_cut_is_refused(
            ops in prop::collection::vec(op(), 1..5), at: prop::sample::Index, flip in 1u8..,
        ) {
            let mut builder = EntryBuilder::default();
            builder.push(&KvBatch::from(ops));
            let good = builder.finish(Timestamp::default());
            let at = at.index(good.len());
            let mut bad = good.clone();
            if let Some(byte) = bad.get_mut(at) {
                *byte ^= flip;
            }
            prop_assert!(decode(&bad.into()).is_err());
            prop_assert!(decode(&Bytes::from(good).slice(..at)).is_err());
        }
    }
}
