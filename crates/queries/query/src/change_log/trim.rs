//! Removes the oldest records of logs.
//!
//! They are found on a read view, so that the owner loop only deletes keys. Always holds: the entry that deletes records also
//! raises [`LogHead::trimmed`], and a repeated or outdated [`LogTrim`] has no effect.

use std::sync::Arc;

use base::{EventPosition, ShardId, Timestamp};
use minicbor::{Decode, Encode};
use storage::{Direction, KeyRange, KvBatch, Result, View};

use super::{HEAD_KEY, LogHead, LogId, position_of};
use crate::reader::Reader;

/// Most records that one entry removes.
const RECORDS_MAX: usize = 5_000;
/// Most bytes of records that are read for one entry.
const READ_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// What the logs of a keyspace may keep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct TrimLimits {
    /// Records up to this time are removed.
    #[n(0)]
    pub until: Timestamp,
    /// The oldest records are removed until all logs together have no more bytes.
    #[n(1)]
    pub bytes_max: u64,
    /// Records from this time on stay in spite of `bytes_max`, because an undo needs them.
    #[n(2)]
    pub held: Option<Timestamp>,
    /// The only archived log that is trimmed.
    #[n(3)]
    pub only: Option<ShardId>,
    /// Whether retry records lose their documents too, because the history is removed on request. Since the cluster's version 27.
    #[n(4)]
    pub forgets_replies: Option<bool>,
}

impl TrimLimits {
    /// The limits for all logs of a keyspace.
    pub fn new(until: Timestamp, bytes_max: u64) -> TrimLimits {
        TrimLimits { until, bytes_max, held: None, only: None, forgets_replies: None }
    }
}

/// The oldest records of a log.
#[derive(Clone, Debug)]
pub struct LogTrim {
    pub(crate) log: LogId,
    /// The head when they were found.
    seen: LogHead,
    records: Vec<EventPosition>,
    bytes: u64,
    /// The time of the record after them.
    next: Option<Timestamp>,
    /// Whether it is an archived log whose head is not needed any more, because all its events are past the retention.
    pub(crate) is_expired: bool,
}

/// The logs of a keyspace.
pub fn heads(reader: &dyn Reader) -> Result<Vec<(LogId, LogHead)>> {
    let head = |pair: Result<(bytes::Bytes, bytes::Bytes)>| {
        let (key, value) = pair?;
        let shard = key.get(HEAD_KEY.len()..).and_then(|id| id.try_into().ok()).map(u64::from_be_bytes);
        Ok((shard.map_or(LogId::Own, |id| LogId::Archived(ShardId(id))), LogHead::from_record(&key, &value)?))
    };
    reader.scan(KeyRange::prefix(HEAD_KEY), Direction::Forward).map(head).collect()
}

/// What to remove in one entry, and whether the logs are within the limits then.
pub fn plan_trim(reader: &Arc<dyn View>, limits: TrimLimits) -> Result<(Vec<LogTrim>, bool)> {
    let mut heads = heads(reader)?;
    heads.retain(|(log, _)| limits.only.is_none_or(|only| *log == LogId::Archived(only)));
    heads.sort_by_key(|(_, head)| head.oldest);
    let mut excess = heads.iter().map(|(_, head)| head.bytes).sum::<u64>().saturating_sub(limits.bytes_max);
    let (mut trims, mut records, mut bytes) = (Vec::new(), 0, 0);
    for (log, seen) in heads {
        let is_expired = log != LogId::Own && seen.newest.is_none_or(|newest| newest.time <= limits.until);
        if !is_expired && (seen.bytes == 0 || excess == 0 && seen.oldest > limits.until) {
            continue;
        }
        let mut trim = LogTrim { log, seen, records: Vec::new(), bytes: 0, next: None, is_expired };
        for pair in reader.scan_once(log.range(seen.start())) {
            let (key, value) = pair?;
            let (position, size) = (position_of(&key)?, value.len() as u64);
            if excess == 0 && position.time > limits.until
                || limits.held.is_some_and(|held| position.time >= held)
                || records >= RECORDS_MAX
                || bytes >= READ_BYTES_MAX
            {
                trim.next = Some(position.time);
                break;
            }
            trim.records.push(position);
            (trim.bytes, excess) = (trim.bytes + size, excess.saturating_sub(size));
            (records, bytes) = (records + 1, bytes + size);
        }
        if !trim.records.is_empty() || trim.next != Some(seen.oldest) {
            trims.push(trim);
        }
        if records >= RECORDS_MAX || bytes >= READ_BYTES_MAX {
            return Ok((trims, false));
        }
    }
    Ok((trims, true))
}

impl LogTrim {
    /// Whether a record at this position would stay behind, because it was added after the others were found.
    pub(crate) fn passes_over(&self, position: EventPosition) -> bool {
        self.records.binary_search(&position).is_err_and(|next| next < self.records.len())
    }

    /// Deletes the records, and changes the head. Returns false if the log has lost others since they were found.
    pub(crate) fn apply(&self, head: &mut LogHead, batch: &mut KvBatch) -> bool {
        // The commit of a transaction may have added an old record meanwhile, which would never be found again.
        if head.trimmed != self.seen.trimmed || head.bytes < self.seen.bytes || head.oldest < self.seen.oldest
        {
            return false;
        }
        self.records.iter().for_each(|position| batch.delete(self.log.key(*position)));
        head.trimmed = head.trimmed.max(self.records.last().copied());
        let remaining = if self.next.is_some() { self.seen.bytes.saturating_sub(self.bytes) } else { 0 };
        head.bytes = head.bytes - self.seen.bytes + remaining;
        head.oldest = self.next.or(self.seen.newest.map(|newest| newest.time)).unwrap_or(head.oldest);
        true
    }
}
