//! Encodings of the records that this crate writes: Raft log state, log batches and key-value batches. The engines of this
//! crate use them, and `conversion` reads the sealed records of an earlier store.
//!
//! Invariant: every decoded record was sealed by `seal`, so damaged bytes cause a [`Fault`] and are never decoded as
//! another value. Integers are little-endian. `docs/internals/formats/` describes the records byte by byte.

use base::{Generation, LogIndex, ReplicaId, ShardId, Term};
use bytes::{Buf, BufMut, Bytes};

use crate::{
    Fault, KeyRange, KeyspaceName, KvBatch, KvOp, LogBatch, LogEntry, ReplicaLogState, ReplicaWrites, Result,
};

/// Size of the header that [`seal`] puts before a record: version and CRC-32.
pub(crate) const SEAL_BYTES: usize = 5;

/// Version of the records that this program writes.
const VERSION: u8 = 1;

/// A record of the current version: version byte, CRC-32 of version and body, body.
pub(crate) fn seal(body: &[u8]) -> Vec<u8> {
    seal_as(VERSION, body)
}

/// The same with another version byte.
pub(crate) fn seal_as(version: u8, body: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(SEAL_BYTES + body.len());
    out.put_u8(version);
    out.put_u32_le(checksum(version, body));
    out.put_slice(body);
    out
}

/// The body of a sealed record. `what` names the record in the fault.
pub fn unseal(record: Bytes, what: &str) -> Result<Bytes> {
    unseal_as(VERSION, record, what)
}

/// The body of what [`seal_as`] has made.
pub(crate) fn unseal_as(expected: u8, mut record: Bytes, what: &str) -> Result<Bytes> {
    if record.len() < SEAL_BYTES {
        return Err(Fault::corruption(format!("{what} is truncated: {} bytes", record.len())));
    }
    let version = record.get_u8();
    let stored = record.get_u32_le();
    let computed = checksum(version, &record);
    if stored != computed {
        return Err(Fault::corruption(format!(
            "{what} fails its checksum: stored {stored:08x}, computed {computed:08x}"
        )));
    }
    if version != expected {
        return Err(Fault::directory(format!(
            "{what} has format version {version}, and this program reads version {expected}"
        )));
    }
    Ok(record)
}

fn checksum(version: u8, body: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    hasher.update(&[version]);
    hasher.update(body);
    hasher.finalize()
}

/// Reads fields from the front of a record, and fails at its end.
pub struct Reader<'a> {
    bytes: Bytes,
    what: &'a str,
}

impl<'a> Reader<'a> {
    /// `what` names the record in faults.
    pub fn new(bytes: Bytes, what: &'a str) -> Reader<'a> {
        Reader { bytes, what }
    }

    /// One byte.
    pub fn u8(&mut self) -> Result<u8> {
        self.take(1).map(|mut field| field.get_u8())
    }

    /// A number of 4 bytes.
    pub fn u32(&mut self) -> Result<u32> {
        self.take(4).map(|mut field| field.get_u32_le())
    }

    /// A number of 8 bytes.
    pub fn u64(&mut self) -> Result<u64> {
        self.take(8).map(|mut field| field.get_u64_le())
    }

    /// A length (u32) and that many bytes.
    pub(crate) fn blob(&mut self) -> Result<Bytes> {
        let length = self.u32()?;
        self.take(length as usize)
    }

    /// So many bytes.
    pub fn take(&mut self, length: usize) -> Result<Bytes> {
        if self.bytes.len() < length {
            return Err(Fault::corruption(format!("{} ends in the middle of a field", self.what)));
        }
        Ok(self.bytes.split_to(length))
    }

    /// Whether all bytes were read.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The number of bytes that were not read.
    pub fn remaining(&self) -> usize {
        self.bytes.len()
    }

    /// The remaining bytes.
    pub(crate) fn rest(self) -> Bytes {
        self.bytes
    }
}

/// Appends a length (u32) and the bytes.
pub(crate) fn put_blob(out: &mut Vec<u8>, bytes: &[u8]) {
    let length = u32::try_from(bytes.len()).expect("no key, value or entry comes near 4 GiB");
    out.put_u32_le(length);
    out.put_slice(bytes);
}

/// Appends the number of ranges (u32), and each one: its start, whether it has an end, and that.
pub(crate) fn put_ranges(out: &mut Vec<u8>, ranges: &[KeyRange]) {
    out.put_u32_le(u32::try_from(ranges.len()).expect("ranges are few"));
    for range in ranges {
        put_blob(out, &range.start);
        out.put_u8(u8::from(range.end.is_some()));
        range.end.iter().for_each(|end| put_blob(out, end));
    }
}

/// Reads what [`put_ranges`] wrote.
pub(crate) fn ranges(reader: &mut Reader<'_>) -> Result<Vec<KeyRange>> {
    let count = reader.u32()?;
    let range = |_| {
        Ok(KeyRange { start: reader.blob()?, end: (reader.u8()? != 0).then(|| reader.blob()).transpose()? })
    };
    (0..count).map(range).collect()
}

/// Appends a keyspace's name: shard, replica, generation.
pub(crate) fn put_keyspace(out: &mut Vec<u8>, name: KeyspaceName) {
    out.put_u64_le(name.shard.get());
    out.put_u64_le(name.replica.get());
    out.put_u32_le(name.generation.get());
}

/// Reads a keyspace's name: shard, replica, generation.
pub fn keyspace(reader: &mut Reader<'_>) -> Result<KeyspaceName> {
    Ok(KeyspaceName {
        shard: ShardId(reader.u64()?),
        replica: ReplicaId(reader.u64()?),
        generation: Generation(reader.u32()?),
    })
}

/// Encodes a replica's log state, without a seal.
pub(crate) fn encode_state(state: &ReplicaLogState, out: &mut Vec<u8>) {
    out.reserve(size_of::<ReplicaLogState>() + state.membership.len());
    out.put_u64_le(state.shard.get());
    out.put_u64_le(state.term.get());
    out.put_u64_le(state.vote.map_or(0, ReplicaId::get));
    out.put_u64_le(state.commit.get());
    out.put_u32_le(state.generation.get());
    out.put_u64_le(state.truncated_index.get());
    out.put_u64_le(state.truncated_term.get());
    out.put_slice(&state.membership);
}

/// Decodes a replica's log state.
pub(crate) fn decode_state(body: Bytes) -> Result<ReplicaLogState> {
    let mut reader = Reader::new(body, "the state of a replica in the Raft log");
    Ok(ReplicaLogState {
        shard: ShardId(reader.u64()?),
        term: Term(reader.u64()?),
        vote: Some(reader.u64()?).filter(|&vote| vote != 0).map(ReplicaId),
        commit: LogIndex(reader.u64()?),
        generation: Generation(reader.u32()?),
        truncated_index: LogIndex(reader.u64()?),
        truncated_term: Term(reader.u64()?),
        membership: reader.rest(),
    })
}

/// Encodes a batch of the Raft log, without a seal.
pub(crate) fn encode_log_batch(batch: &LogBatch) -> Vec<u8> {
    let mut out = Vec::new();
    out.put_u32_le(batch.replicas.len() as u32);
    for (replica, writes) in &batch.replicas {
        out.put_u64_le(replica.get());
        encode_replica_writes(writes, &mut out);
    }
    for (key, value) in &batch.node {
        put_blob(&mut out, key.as_bytes());
        put_blob(&mut out, value);
    }
    out
}

fn encode_replica_writes(writes: &ReplicaWrites, out: &mut Vec<u8>) {
    out.put_u8(u8::from(writes.clean));
    out.put_u32_le(writes.entries.len() as u32);
    for entry in &writes.entries {
        out.put_u64_le(entry.index.get());
        out.put_u64_le(entry.term.get());
        out.put_u8(entry.kind);
        put_blob(out, &entry.data);
    }
    let mut state = Vec::new();
    if let Some(new) = &writes.state {
        encode_state(new, &mut state);
    }
    put_blob(out, &state);
    put_blob(out, writes.initial.as_deref().unwrap_or_default());
    out.put_u64_le(writes.compact_to.map_or(0, LogIndex::get));
}

/// Decodes a batch of the Raft log.
pub(crate) fn decode_log_batch(body: Bytes) -> Result<LogBatch> {
    let mut reader = Reader::new(body, "a batch of the Raft log");
    let mut batch = LogBatch::default();
    for _ in 0..reader.u32()? {
        let replica = ReplicaId(reader.u64()?);
        batch.replicas.push((replica, decode_replica_writes(&mut reader)?));
    }
    while !reader.is_empty() {
        let key = String::from_utf8(reader.blob()?.to_vec())
            .map_err(|_| Fault::corruption("a key of the node in the Raft log is not UTF-8"))?;
        batch.node.push((key, reader.blob()?));
    }
    Ok(batch)
}

fn decode_replica_writes(reader: &mut Reader<'_>) -> Result<ReplicaWrites> {
    let mut writes = ReplicaWrites { clean: reader.u8()? != 0, ..ReplicaWrites::default() };
    for _ in 0..reader.u32()? {
        writes.entries.push(LogEntry {
            index: LogIndex(reader.u64()?),
            term: Term(reader.u64()?),
            kind: reader.u8()?,
            data: reader.blob()?,
        });
    }
    let state = reader.blob()?;
    if !state.is_empty() {
        writes.state = Some(decode_state(state)?);
    }
    writes.initial = Some(reader.blob()?).filter(|initial| !initial.is_empty());
    writes.compact_to = Some(reader.u64()?).filter(|&index| index != 0).map(LogIndex);
    Ok(writes)
}

/// Encodes a key-value batch, without a seal.
pub(crate) fn encode_kv_batch(batch: &KvBatch, out: &mut Vec<u8>) {
    put_ranges(out, &batch.deleted_ranges);
    for op in &batch.ops {
        out.put_u8(u8::from(op.value().is_some()));
        put_blob(out, op.key());
        if let Some(value) = op.value() {
            put_blob(out, value);
        }
    }
}

/// Decodes a key-value batch that fills the rest of a record.
pub(crate) fn decode_kv_batch(mut reader: Reader<'_>) -> Result<KvBatch> {
    let mut batch = KvBatch { deleted_ranges: ranges(&mut reader)?, ops: Vec::new() };
    while !reader.is_empty() {
        let put = reader.u8()? != 0;
        let key = reader.blob()?;
        batch.ops.push(if put { KvOp::Put { key, value: reader.blob()? } } else { KvOp::Delete { key } });
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flipped_bit_anywhere_in_a_sealed_record_is_found() {
        let record = seal(b"a record");
        for bit in 0..record.len() * 8 {
            let mut damaged = record.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            unseal(damaged.into(), "a record").expect_err("one bit differs");
        }
        assert_eq!(unseal(record.into(), "a record").expect("intact"), &b"a record"[..]);
    }

    #[test]
    fn a_log_batch_survives_encoding() {
        let mut batch = LogBatch::default();
        let entry = |index| LogEntry {
            index: LogIndex(index),
            term: Term(3),
            kind: 1,
            data: Bytes::from_static(b"payload"),
        };
        let state = ReplicaLogState {
            shard: ShardId(9),
            term: Term(3),
            vote: Some(ReplicaId(4)),
            commit: LogIndex(6),
            generation: Generation(2),
            truncated_index: LogIndex(5),
            truncated_term: Term(2),
            membership: Bytes::from_static(b"members"),
        };
        let writes = ReplicaWrites {
            clean: true,
            entries: vec![entry(6), entry(7)],
            state: Some(state),
            initial: Some(Bytes::from_static(b"begin")),
            compact_to: Some(LogIndex(5)),
        };
        batch.replicas.push((ReplicaId(4), writes));
        batch.node.push(("identity".to_owned(), Bytes::from_static(b"n1")));
        let decoded = decode_log_batch(encode_log_batch(&batch).into()).expect("just encoded");
        assert_eq!(format!("{decoded:?}"), format!("{batch:?}"));
    }

    #[test]
    fn a_truncated_record_is_a_fault() {
        let mut out = Vec::new();
        put_blob(&mut out, b"key");
        out.pop();
        Reader::new(out.into(), "a record").blob().expect_err("one byte is missing");
    }
}
