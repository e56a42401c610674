//! The kinds of background work, and their priorities.

/// Which work goes first. While tasks of two neighbouring priorities wait, the higher one gets three times as much.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, minicbor::Encode, minicbor::Decode)]
#[cbor(index_only)]
pub enum Priority {
    /// Nobody waits for it, so it takes only a part of what it could have.
    #[n(0)]
    Idle,
    /// Everything else.
    #[n(1)]
    Routine,
    /// Moves and reshards.
    #[n(2)]
    Growth,
    /// Compactions.
    #[n(3)]
    Compaction,
    /// It replaces a lost or outdated copy.
    #[n(4)]
    Repair,
    /// It never waits, because it would fail or make clients wait.
    #[n(5)]
    Urgent,
}

impl Priority {
    /// Its name in the status.
    pub fn name(self) -> &'static str {
        match self {
            Priority::Idle => "idle",
            Priority::Routine => "routine",
            Priority::Growth => "growth",
            Priority::Compaction => "compaction",
            Priority::Repair => "repair",
            Priority::Urgent => "urgent",
        }
    }
}

/// What a task does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Sends a snapshot.
    SnapshotSent,
    /// Receives a snapshot.
    SnapshotReceived,
    /// Copies a source of a reshard to its targets.
    Reshard,
    /// Copies the change log of an ended shard to the archive.
    Archive,
    /// Builds indexes of a shard.
    IndexBuild,
    /// Builds tables of the key directory.
    KeyDirectory,
    /// Merges tables of the store.
    Compaction,
    /// Deletes expired documents.
    Expiry,
    /// Converts a time series to buckets.
    Conversion,
    /// Rewrites files with a new key.
    Reencryption,
    /// Looks for damage.
    Scrub,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 11] = [
        Kind::SnapshotSent,
        Kind::SnapshotReceived,
        Kind::Reshard,
        Kind::Archive,
        Kind::IndexBuild,
        Kind::KeyDirectory,
        Kind::Compaction,
        Kind::Expiry,
        Kind::Conversion,
        Kind::Reencryption,
        Kind::Scrub,
    ];

    /// Its name in the status and in metrics.
    pub fn name(self) -> &'static str {
        match self {
            Kind::SnapshotSent => "snapshot-sent",
            Kind::SnapshotReceived => "snapshot-received",
            Kind::Reshard => "reshard",
            Kind::Archive => "archive",
            Kind::IndexBuild => "index-build",
            Kind::KeyDirectory => "key-directory",
            Kind::Compaction => "compaction",
            Kind::Expiry => "expiry",
            Kind::Conversion => "conversion",
            Kind::Reencryption => "reencryption",
            Kind::Scrub => "scrub",
        }
    }

    /// The priority with which a task begins.
    pub(super) fn priority(self) -> Priority {
        match self {
            Kind::Compaction => Priority::Compaction,
            Kind::SnapshotSent
            | Kind::SnapshotReceived
            | Kind::Reshard
            | Kind::Archive
            | Kind::KeyDirectory => Priority::Growth,
            Kind::IndexBuild | Kind::Expiry | Kind::Conversion | Kind::Reencryption => Priority::Routine,
            Kind::Scrub => Priority::Idle,
        }
    }

    /// Whether its bytes count towards the ceiling. A snapshot counts at its sender, and a ceiling for compactions would be one for clients' writes.
    pub(super) fn has_ceiling(self) -> bool {
        !matches!(self, Kind::SnapshotReceived | Kind::Compaction)
    }
}
