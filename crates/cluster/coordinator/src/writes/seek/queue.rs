//! The write queue of the writes that search several shards for the same documents (`shard::writes::contention`).

use base::{Code, Error, Result};
use catalog::CollectionRecord;
use cluster::command::ReadSpec;
use shard::writes::contention::{QueueKey, fingerprint};

use super::Seeker;

/// Most matches that a member asks of each node, and those that it asks for beyond its share.
const CHOICES_MAX: usize = 128;
const SPARE_CHOICES: usize = 4;
/// The message of the error that ends an attempt whose documents other writes have taken.
const OUTRUN: &str = "other writes want the same documents";

/// How an attempt at a statement takes part in its write queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::writes) enum Queueing {
    /// Not at all.
    Never,
    /// It ends when it has lost its document, and the next attempt is a member.
    AfterConflict,
    /// It is one of so many members. It ends when it gets no document, and the next attempt has the lock.
    Member(usize),
    /// The same with the lock. It goes on until it has a document.
    Holder(usize),
}

impl Queueing {
    /// How many matches it asks of each of some nodes. Those of the members before it may be gone, but still be seen.
    pub(super) fn choices(self, nodes: usize) -> Option<u16> {
        let (Queueing::Member(members) | Queueing::Holder(members)) = self else { return None };
        u16::try_from((2 * members / nodes.max(1) + SPARE_CHOICES).min(CHOICES_MAX)).ok()
    }

    /// Fails as stale if the attempt ends because others have its documents.
    pub(super) fn check_may_retry(self) -> Result<()> {
        match self {
            Queueing::AfterConflict | Queueing::Member(_) => Err(Error::new(Code::STALE_CONFIG, OUTRUN)),
            Queueing::Never | Queueing::Holder(_) => Ok(()),
        }
    }
}

/// Whether an attempt has ended that way.
pub(in crate::writes) fn is_outrun<T>(outcome: &Result<T>) -> bool {
    outcome.as_ref().is_err_and(|error| error.code == Code::STALE_CONFIG && error.message == OUTRUN)
}

/// `None` if the filter is invalid.
pub(in crate::writes) fn queue_of_seek(record: &CollectionRecord, target: &ReadSpec) -> Option<QueueKey> {
    Some(QueueKey::Seek(record.id, fingerprint(&target.parse_filter(&target.parse_variables()).ok()?)))
}

impl Seeker {
    /// A statement has lost its document, so later ones like it join its write queue.
    pub(super) fn note_conflict(&self, record: &CollectionRecord, target: &ReadSpec) {
        if let Some(name) = queue_of_seek(record, target) {
            self.dispatcher.local().writer.contention.open(&self.cluster.clock, name);
        }
    }
}
