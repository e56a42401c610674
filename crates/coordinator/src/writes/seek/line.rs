//! The line of the writes that search several shards for the same documents (`shard_service::contention`).

use catalog::CollectionRecord;
use cluster::command::ReadSpec;
use shard::writes::contention::{LineName, fingerprint};

use super::Seeker;

/// `None` if the filter is invalid.
pub(in crate::writes) fn line_of_seek(record: &CollectionRecord, target: &ReadSpec) -> Option<LineName> {
    Some(LineName::Seek(record.id, fingerprint(&target.parse_filter(&target.parse_variables()).ok()?)))
}

impl Seeker {
    /// A statement has lost its document, so later ones like it take turns.
    pub(super) fn note_conflict(&self, record: &CollectionRecord, target: &ReadSpec) {
        if let Some(name) = line_of_seek(record, target) {
            self.client.service().writer.contention.open(&self.cluster.clock, name);
        }
    }
}
