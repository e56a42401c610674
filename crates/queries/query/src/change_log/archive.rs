//! Copies the log of an ended shard to the archive, in batches.
//!
//! Always holds: batches may be repeated, delayed or lost. The archived log then has its events without a gap, or says that it has
//! lost the earlier ones.

use std::sync::Arc;

use base::limits::ENTRY_BYTES_MAX;
use base::{EventPosition, ShardId};
use bytes::Bytes;
use minicbor::{Decode, Encode};
use storage::{Direction, KvBatch, Result, View};

use super::{LogHead, LogId, Record, position_of};
use crate::encoding;
use crate::reader::Reader;

/// The size of a full batch.
pub const ARCHIVE_BATCH_BYTES: usize = ENTRY_BYTES_MAX / 8;

/// Consecutive records of a log.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct ArchiveBatch {
    /// The ended shard.
    #[n(0)]
    pub shard: ShardId,
    /// The event before them.
    #[n(1)]
    pub after: Option<EventPosition>,
    /// The records.
    #[n(2)]
    pub records: Vec<ArchivedRecord>,
    /// Whether the log ends with them.
    #[n(3)]
    pub is_last: bool,
}

/// A record as it is stored.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct ArchivedRecord {
    /// The position of its last event.
    #[n(0)]
    pub position: EventPosition,
    /// Its value.
    #[cbor(n(1), encode_with = "base::cbor::bytes::encode", decode_with = "decode_record")]
    pub value: Bytes,
}

/// A record that cannot be read would count as damage of the archive.
fn decode_record<C>(
    decoder: &mut minicbor::Decoder<'_>,
    _: &mut C,
) -> std::result::Result<Bytes, minicbor::decode::Error> {
    let value = decoder.bytes()?;
    let body = encoding::decode_record(&[], value).map_err(minicbor::decode::Error::message)?;
    minicbor::decode::<Record>(body)?;
    Ok(Bytes::copy_from_slice(value))
}

/// The batch of a shard's log that follows an event, or its first one. `log` is where the reader has it.
/// From `bytes_wanted` on, it takes no further record.
pub fn archive_batch(
    reader: &Arc<dyn View>,
    log: LogId,
    shard: ShardId,
    after: Option<EventPosition>,
    bytes_wanted: usize,
) -> Result<ArchiveBatch> {
    let head = LogHead::read(reader, log)?;
    let after = after.max(head.trimmed);
    let (mut records, mut bytes) = (Vec::new(), 0);
    for pair in reader.scan_once(log.range(after.map_or(head.start(), EventPosition::next))) {
        let (key, value) = pair?;
        if bytes >= bytes_wanted {
            return Ok(ArchiveBatch { shard, after, records, is_last: false });
        }
        bytes += key.len() + value.len();
        records.push(ArchivedRecord { position: position_of(&key)?, value });
    }
    Ok(ArchiveBatch { shard, after, records, is_last: true })
}

impl ArchiveBatch {
    /// The event after which the next batch begins.
    pub fn end(&self) -> Option<EventPosition> {
        self.records.last().map(|record| record.position).or(self.after)
    }

    /// The bytes of its records.
    pub fn size_bytes(&self) -> usize {
        self.records.iter().map(|record| record.value.len()).sum()
    }

    /// The changes of the archive.
    pub(crate) fn evaluate(&self, reader: &dyn Reader) -> Result<KvBatch> {
        let log = LogId::Archived(self.shard);
        let stored = LogHead::read(reader, log)?;
        let (mut head, mut batch) = (stored, KvBatch::default());
        if self.after > head.newest {
            // What the archive has is followed by a gap, so no reader can use it.
            for pair in reader.scan(log.range(head.start()), Direction::Forward) {
                batch.delete(pair?.0);
            }
            head = LogHead { newest: self.after, trimmed: self.after, ..LogHead::default() };
        }
        for ArchivedRecord { position, value } in &self.records {
            if Some(*position) > head.newest {
                head.add(*position, value.len());
                batch.put(log.key(*position), value.clone());
            }
        }
        head.is_copied |= self.is_last;
        if head != stored {
            batch.put(log.head_key(), head.to_record());
        }
        Ok(batch)
    }
}
