//! The interface of the Raft log: entries, votes and local state of all replicas of a node.

use base::{Generation, LogIndex, ReplicaId, ShardId, Term};
use bytes::Bytes;

use crate::{DiskBudget, Fault, Result};

/// One entry of one replica's Raft log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// Its position. The indexes of a log have no gaps.
    pub index: LogIndex,
    /// The term of the leader that proposed it.
    pub term: Term,
    /// What kind of entry it is, in the consensus library's numbering (0 normal, 1 and 2 membership).
    pub kind: u8,
    /// The payload, which this crate does not interpret.
    pub data: Bytes,
}

/// The state of one replica's Raft log, besides its entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaLogState {
    /// The shard that the replica belongs to.
    pub shard: ShardId,
    /// Current term.
    pub term: Term,
    /// The replica voted for in this term.
    pub vote: Option<ReplicaId>,
    /// Highest index known committed when this was written; 0 for none.
    pub commit: LogIndex,
    /// The keyspace that holds the replica's state.
    pub generation: Generation,
    /// Index of the last entry that was compacted away or is covered by a snapshot; 0 for none.
    pub truncated_index: LogIndex,
    /// Term of the entry at `truncated_index`.
    pub truncated_term: Term,
    /// Membership as of `truncated_index` or later, encoded by `replica`.
    pub membership: Bytes,
}

/// Changes of one replica's log, in the order of the fields.
#[derive(Clone, Debug, Default)]
pub struct ReplicaWrites {
    /// Remove everything about the replica first (the replica was removed, or a snapshot replaces its entries).
    pub clean: bool,
    /// Entries to append. If the first index is at or below the last index of the log, they replace the entries from
    /// there on.
    pub entries: Vec<LogEntry>,
    /// The new state.
    pub state: Option<ReplicaLogState>,
    /// What the store must have before the first entry. It is kept until entries are removed, and this crate does not interpret it.
    pub initial: Option<Bytes>,
    /// Entries up to and including this index may be removed. `state` must have the matching `truncated_index`.
    pub compact_to: Option<LogIndex>,
}

/// Changes of any number of replicas' logs, durable together.
#[derive(Clone, Debug, Default)]
pub struct LogBatch {
    /// Each replica's changes. A replica may appear more than once; later ones come after earlier ones.
    pub replicas: Vec<(ReplicaId, ReplicaWrites)>,
    /// Values of the node itself to set (identity, format version), by key.
    pub node: Vec<(String, Bytes)>,
}

/// The Raft log of a node.
pub trait RaftLog: Send + Sync + 'static {
    /// The replicas that have state in this log, sorted.
    fn replicas(&self) -> Result<Vec<ReplicaId>>;

    /// A replica's state; `None` when it has none.
    fn state(&self, replica: ReplicaId) -> Result<Option<ReplicaLogState>>;

    /// What the store must have before the first entry. After entries were removed, it is `None` or outdated.
    fn initial(&self, replica: ReplicaId) -> Result<Option<Bytes>>;

    /// Index of the first and the last entry kept; `None` when there is none.
    fn bounds(&self, replica: ReplicaId) -> Result<Option<(LogIndex, LogIndex)>>;

    /// Entries from `low` (inclusive) to `high` (exclusive), at least one, until their size exceeds about `bytes_max`.
    /// Fails when an entry is missing or fails its checksum.
    fn entries(
        &self,
        replica: ReplicaId,
        low: LogIndex,
        high: LogIndex,
        bytes_max: usize,
    ) -> Result<Vec<LogEntry>>;

    /// The node's own value of `key`.
    fn node_value(&self, key: &str) -> Result<Option<Bytes>>;

    /// Writes and fsyncs a batch. After a fault, any part of the batch may or may not be durable, and the node must
    /// stop.
    fn write(&self, batch: LogBatch) -> Result<()>;

    /// The budget of the disk that the log shares with the store.
    fn budget(&self) -> DiskBudget {
        DiskBudget::default()
    }

    /// Bytes on disk, and the replicas whose old entries keep the log from shrinking. `kept_bytes` of the entries will
    /// not be compacted soon, because absent replicas need them.
    fn usage(&self, kept_bytes: u64) -> Result<(u64, Vec<ReplicaId>)>;

    /// Frees the files that only wait for later writes, and all old files if next to no entry is left. Writers wait meanwhile.
    fn trim(&self) -> Result<()> {
        Ok(())
    }

    /// Reads about `bytes_max` more bytes of the log's files, and checks them. Returns whether that has completed a pass,
    /// which a log without files does at once. Blocks on disk.
    fn verify(&self, _bytes_max: u64) -> Result<bool> {
        Ok(true)
    }
}

/// Called once when a submitted batch is durable, or when it failed.
pub type WriteDone = Box<dyn FnOnce(std::result::Result<(), Fault>) + Send>;

/// Group commit: accepts batches from all owner loops and makes many of them durable with one fsync.
pub trait LogWriter: Send + Sync + 'static {
    /// Queues a batch. `done` runs after it is fsynced; batches become durable in the order of submission. After a
    /// fault every later batch fails with the same fault.
    fn submit(&self, batch: LogBatch, done: WriteDone);

    /// How long its fsyncs have taken. A writer without a disk has none.
    fn fsyncs(&self) -> base::DurationReading {
        base::DurationReading::default()
    }

    /// For how long the running write has waited for the disk. Zero if none runs.
    fn stall(&self) -> std::time::Duration {
        std::time::Duration::ZERO
    }

    /// How long ago the last completed write began. The disk has worked since then.
    fn last_write_age(&self) -> Option<std::time::Duration> {
        None
    }
}

/// The extent of a replica's log, which limits where entries can be appended.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogExtent {
    /// First and last entry kept.
    pub(crate) bounds: Option<(LogIndex, LogIndex)>,
    /// Where the log starts when no entry is kept; 0 for an empty log.
    pub(crate) truncated: LogIndex,
}

impl LogExtent {
    /// The extent of an empty log.
    pub(crate) const EMPTY: LogExtent = LogExtent { bounds: None, truncated: LogIndex(0) };
}

/// Fails when `writes` would leave a gap in a replica's log or restore compacted entries. Returns the new extent.
pub(crate) fn check_entries(
    replica: ReplicaId,
    before: LogExtent,
    writes: &ReplicaWrites,
) -> Result<LogExtent> {
    let mut extent = if writes.clean { LogExtent::EMPTY } else { before };
    if let Some(state) = &writes.state {
        extent.truncated = state.truncated_index;
    }
    if let (Some(first), Some(last)) = (writes.entries.first(), writes.entries.last()) {
        let lowest = extent.bounds.map_or(extent.truncated.next(), |(first, _)| first);
        let highest = extent.bounds.map_or(lowest, |(_, last)| last.next());
        let gapless =
            writes.entries.windows(2).all(|pair| matches!(pair, [one, two] if one.index.next() == two.index));
        if first.index < lowest || first.index > highest || !gapless {
            return Err(Fault::corruption(format!(
                "entries {} to {} of replica {replica} do not fit its Raft log: the first index must be from {lowest} \
                 to {highest}",
                first.index, last.index
            )));
        }
        extent.bounds = Some((lowest.min(first.index), last.index));
    }
    if let (Some(to), Some((first, last))) = (writes.compact_to, extent.bounds) {
        extent.bounds = (to < last).then_some((first.max(to.next()), last));
    }
    Ok(extent)
}

/// Fails unless the log has all entries from `low` (inclusive) to `high` (exclusive).
pub(crate) fn check_range(
    replica: ReplicaId,
    bounds: Option<(LogIndex, LogIndex)>,
    low: LogIndex,
    high: LogIndex,
) -> Result<()> {
    if bounds.is_some_and(|(first, last)| first <= low && high <= last.next()) {
        return Ok(());
    }
    let kept = bounds.map_or("none".to_owned(), |(first, last)| format!("{first} to {last}"));
    Err(Fault::corruption(format!(
        "the Raft log was asked for entries {low} to before {high} of replica {replica} and has {kept}"
    )))
}
