//! How writes are evaluated while the cluster has nodes of earlier releases.

use base::limits::ENTRY_BYTES_MAX;
use storage::{Direction, KeyRange, KvBatch, Result};

use super::Reader;

/// The batch that deletes at most `limit` keys of a range one by one, and whether these are all.
pub(super) fn delete_keys(reader: &dyn Reader, range: KeyRange, limit: usize) -> Result<(KvBatch, bool)> {
    let (mut batch, mut bytes) = (KvBatch::default(), 0);
    for pair in reader.scan(range, Direction::Forward) {
        let (key, _) = pair?;
        if batch.ops.len() >= limit.max(1) || bytes >= ENTRY_BYTES_MAX / 2 {
            return Ok((batch, false));
        }
        bytes += key.len();
        batch.delete(key);
    }
    Ok((batch, true))
}
