//! The write queue of the writes that search several shards for the same documents (`shard::writes::contention`).

use catalog::CollectionRecord;
use cluster::command::ReadSpec;
use shard::writes::contention::{QueueKey, fingerprint};

use super::Seeker;

/// `None` if the filter is invalid.
pub(in crate::writes) fn queue_of_seek(record: &CollectionRecord, target: &ReadSpec) -> Option<QueueKey> {
    Some(QueueKey::Seek(record.id, fingerprint(&target.parse_filter(&target.parse_variables()).ok()?)))
}

impl Seeker {
    /// A statement has lost its document, so later ones like it are serialized.
    pub(super) fn note_conflict(&self, record: &CollectionRecord, target: &ReadSpec) {
        if let Some(name) = queue_of_seek(record, target) {
            self.dispatcher.local().writer.contention.open(&self.cluster.clock, name);
        }
    }
}
