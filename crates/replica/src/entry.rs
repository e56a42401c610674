//! The data of a Raft entry: its time and the changes of keys, with a checksum.
//!
//! The owner loop builds entries with [`EntryBuilder`]; the apply side reads them with [`decode`]. `docs/FORMATS.md`
//! describes the format. The first entry of each term has no data.
//!
//! An entry that is too large for a message between nodes is compressed. Only index entries make one so large, and they repeat the
//! values of their document.

use std::io::Read;

use base::Timestamp;
use base::limits::{PEER_FRAME_BYTES, PEER_MESSAGE_BYTES_MAX};
use bytes::Bytes;
use storage::{Fault, KvBatch, KvOp};

/// The version that [`EntryBuilder`] writes.
pub const VERSION: u8 = 1;
/// The version of an entry whose changes are compressed. Nodes read it from the cluster version `SELF_REPAIR` on.
const COMPRESSED: u8 = 2;
/// Largest entry that can be sent. The rest of its message is left to the others in its frame.
pub const SENDABLE_BYTES_MAX: usize = PEER_MESSAGE_BYTES_MAX - 4 * PEER_FRAME_BYTES;
/// Most bytes of changes in a compressed entry.
const EXPANDED_BYTES_MAX: usize = 1 << 30;
/// Bytes before the first change: version, checksum, timestamp.
const HEADER_BYTES: usize = 1 + 4 + 8;
const CHECKSUM_END: usize = 1 + 4;
const PUT: u8 = 1;
const DELETE: u8 = 2;

/// A decoded entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its time, later than that of every entry before it.
    pub timestamp: Timestamp,
    /// The changes to apply. Keys and values share the entry's memory.
    pub batch: KvBatch,
}

/// Collects the changes of many commands into one entry.
#[derive(Debug)]
pub struct EntryBuilder {
    bytes: Vec<u8>,
}

/// Room for one small document with its retry record, so that such an entry is allocated once.
const SMALL_ENTRY_BYTES: usize = 384;

impl Default for EntryBuilder {
    fn default() -> EntryBuilder {
        let mut bytes = Vec::with_capacity(SMALL_ENTRY_BYTES);
        bytes.resize(HEADER_BYTES, 0);
        EntryBuilder { bytes }
    }
}

impl EntryBuilder {
    /// Adds the changes of one command.
    pub fn push(&mut self, batch: &KvBatch) {
        self.bytes.reserve(batch.size_bytes() + batch.ops.len() * 8);
        for op in &batch.ops {
            match op {
                KvOp::Put { key, value } => {
                    self.bytes.push(PUT);
                    self.push_slice(key);
                    self.push_slice(value);
                }
                KvOp::Delete { key } => {
                    self.bytes.push(DELETE);
                    self.push_slice(key);
                }
            }
        }
    }

    /// Whether no change was added.
    pub fn is_empty(&self) -> bool {
        self.bytes.len() == HEADER_BYTES
    }

    /// Bytes of the entry so far.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The finished entry.
    pub fn finish(self, timestamp: Timestamp) -> Vec<u8> {
        seal(self.bytes, VERSION, timestamp)
    }

    fn push_slice(&mut self, slice: &[u8]) {
        let mut rest = slice.len();
        while rest >= 0x80 {
            self.bytes.push((rest & 0x7F) as u8 | 0x80);
            rest >>= 7;
        }
        self.bytes.push(rest as u8);
        self.bytes.extend_from_slice(slice);
    }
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

/// The same entry with compressed changes. `None` if that cannot be sent either, or if the entry is damaged.
pub(crate) fn compress(data: &[u8]) -> Option<Vec<u8>> {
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
    compressed_changes(data).map_or(data.len(), |(declared, _)| HEADER_BYTES + declared)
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
    let expanded =
        (data.first() == Some(&COMPRESSED)).then(|| expand(data).ok_or_else(structure)).transpose()?;
    let (data, at) = expanded.as_ref().map_or((data, HEADER_BYTES), |changes| (changes, 0));
    let mut reader = Reader { data, at };
    let mut batch = KvBatch::default();
    while reader.at < data.len() {
        let op = match reader.byte()? {
            PUT => KvOp::Put { key: reader.slice()?, value: reader.slice()? },
            DELETE => KvOp::Delete { key: reader.slice()? },
            tag => return Err(Fault::corruption(format!("a Raft entry has a change of unknown kind {tag}"))),
        };
        batch.ops.push(op);
    }
    Ok(Entry { timestamp, batch })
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
    if !matches!(*version, VERSION | COMPRESSED) {
        return Err(Fault::corruption(format!(
            "a Raft entry has version {version}; this build reads {VERSION} and {COMPRESSED}"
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
}

impl Reader<'_> {
    fn byte(&mut self) -> storage::Result<u8> {
        let byte = self.data.get(self.at).copied().ok_or_else(structure)?;
        self.at += 1;
        Ok(byte)
    }

    fn slice(&mut self) -> storage::Result<Bytes> {
        let mut len = 0usize;
        for shift in (0..=28).step_by(7) {
            let byte = self.byte()?;
            len |= usize::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                let end =
                    self.at.checked_add(len).filter(|&end| end <= self.data.len()).ok_or_else(structure)?;
                let slice = self.data.slice(self.at..end);
                self.at = end;
                return Ok(slice);
            }
        }
        Err(structure())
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

    proptest! {
        #[test]
        fn an_entry_reads_back_as_written(ops in prop::collection::vec(op(), 0..20), stamp: u64) {
            let batch = KvBatch { ops };
            let mut builder = EntryBuilder::default();
            builder.push(&batch);
            let timestamp = Timestamp::from_u64(stamp);
            let data = builder.finish(timestamp);
            let compressed = compress(&data).expect("is small");
            prop_assert_eq!(expanded_bytes(&compressed), data.len());
            let entry = decode(&data.into()).expect("just written");
            prop_assert_eq!(&decode(&compressed.into()).expect("just written"), &entry);
            prop_assert_eq!(entry, Entry { timestamp, batch });
        }

        #[test]
        fn an_entry_with_any_byte_changed_or_its_tail_cut_is_refused(
            ops in prop::collection::vec(op(), 1..5), at: prop::sample::Index, flip in 1u8..,
        ) {
            let mut builder = EntryBuilder::default();
            builder.push(&KvBatch { ops });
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
