//! The line of the writes that search several shards for the same documents (`shard_service::contention`).

use catalog::CollectionRecord;

use super::Seeker;
use crate::command::ReadSpec;
use crate::shard_service::contention::{LineName, fingerprint};

/// `None` if the filter is invalid.
pub(in crate::coordinator::writes) fn line_of_seek(
    record: &CollectionRecord,
    target: &ReadSpec,
) -> Option<LineName> {
    Some(LineName::Seek(record.id, fingerprint(&target.parse_filter(&target.parse_variables()).ok()?)))
}

impl Seeker {
    /// A statement has lost its document, so later ones like it take turns.
    pub(super) fn note_conflict(&self, record: &CollectionRecord, target: &ReadSpec) {
        if let Some(name) = line_of_seek(record, target) {
            self.client.service().contention.open(&self.cluster.clock, name);
        }
    }
}
