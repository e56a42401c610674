//! The interface between a replica and the state machine that it replicates.
//!
//! `cluster::shard_machine` implements it for shards, and [`crate::CatalogMachine`] for the catalog. The leader evaluates commands
//! with it. Every replica uses it to read the published state. Evaluation depends only on the reader, the context and
//! the machine's own state.

use std::sync::Arc;

use base::versions::ClusterVersion;
use base::{MonoTime, ShardId, Timestamp};
use storage::{KvBatch, View};

use crate::entry::DeltaRole;
use crate::overlay::OverlayReader;

/// A view of the shard's keyspace, and the published state at the same applied index.
pub type ReadView<S> = (Arc<dyn View>, Arc<S>);

/// The input of an evaluation besides the command.
#[derive(Clone, Copy, Debug)]
pub struct EvaluateContext {
    /// The shard.
    pub shard: ShardId,
    /// Wall-clock time in milliseconds since the Unix epoch.
    pub wall_ms: i64,
    /// The time of the entry that gets the command's changes. It is later than that of every earlier entry of the
    /// shard. All commands in the entry share it.
    pub commit_timestamp: Timestamp,
    /// The command's own time, later than that of every earlier command.
    pub command_timestamp: Timestamp,
    /// The bug that a simulation has injected.
    pub bug: crate::bugs::InjectedBug,
    /// A version that all nodes of the cluster support.
    pub cluster_version: ClusterVersion,
}

/// What a replica remembers the latest time of, so that a read can tell whether it has overlapped a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Milestone {
    /// It has applied a transaction that takes one document to another shard.
    Move,
    /// It has applied a transaction of this shard alone.
    Commit,
    /// It has applied its part of a transaction of several shards.
    SpanningCommit,
    /// It has changed any document.
    Write,
}

impl Milestone {
    pub(crate) const ALL: [Milestone; 4] =
        [Milestone::Move, Milestone::Commit, Milestone::SpanningCommit, Milestone::Write];
}

/// The latest time of each [`Milestone`], in their order. What a replica has got from elsewhere counts as applied when it arrives.
pub type Milestones = [Option<MonoTime>; 4];

/// The state machine of a Raft group.
pub trait StateMachine: Sized + Send + 'static {
    /// The commands of clients.
    type Command: Send + 'static;
    /// Their answers, sent once the command is committed.
    type Reply: Send + 'static;
    /// The published state, which readers get together with a view of the store at the same applied index.
    type State: Send + Sync + 'static;

    /// Whether its replicas are witnesses, which discard the changes of their entries.
    const IS_WITNESS: bool = false;

    /// The machine at the state of the store. Called when evaluation begins in a new term, and after proposals were
    /// dropped.
    fn load(reader: OverlayReader<'_>) -> storage::Result<Self>;

    /// Turns a command into changes of keys, which go into `batch`. `reader` shows the store with all changes proposed
    /// before.
    ///
    /// An inner `Err` is the answer of the client. It drops the changes in the batch. A fault stops the replica or the node.
    ///
    /// A read may fail with `WouldBlock`, and the command is then evaluated again later. So the machine changes its state only after
    /// its last read, or after [`storage::misses::stop_collecting`].
    fn evaluate(
        &mut self,
        cx: &EvaluateContext,
        reader: OverlayReader<'_>,
        command: &Self::Command,
        batch: &mut KvBatch,
    ) -> storage::Result<base::Result<Self::Reply>>;

    /// Whether a command may be evaluated before earlier ones that wait for the disk. Its sender must await its answer before it sends
    /// a command that has to follow it.
    fn may_overtake(_command: &Self::Command) -> bool {
        false
    }

    /// Tells a newly loaded machine that its evaluation is discarded. It should read what the leader's machine would read.
    fn begin_dry_run(&mut self) {}

    /// Adds changes that the commands since the last call have in common. Called before their entry is proposed, so
    /// that a key that all of them change is in it once.
    fn complete(&mut self, _batch: &mut KvBatch) {}

    /// Whether the last command must be the last one of its entry.
    fn ends_entry(&self) -> bool {
        false
    }

    /// Whether a command with these changes may be answered when a majority has them in memory (`owner::leader::receipts`). No answer that
    /// must be durable may depend on them, because it waits for their commit.
    fn needs_no_fsync(_command: &Self::Command, _changes: &KvBatch) -> bool {
        false
    }

    /// Whether the reply to a command without changes stays true if the proposed entries are lost. It does not wait for their commit.
    fn reveals_nothing(_reply: &Self::Reply) -> bool {
        false
    }

    /// The oldest time that later entries may still give to changes. The group is not closed at it (`activity`).
    fn held_open(_state: &Self::State) -> Option<Timestamp> {
        None
    }

    /// A command that removes old records, which the leader evaluates from time to time; `None` if there are none.
    /// Sessions whose last entry has a time up to `idle_until` have been idle for too long.
    fn upkeep(idle_until: Timestamp) -> Option<Self::Command>;

    /// Whether the shard has all records that it copies from other shards. Until then, its entries may contain records
    /// with earlier times.
    fn is_complete(_state: &Self::State) -> bool {
        true
    }

    /// The milestone that a change of a key marks.
    fn milestone(_changed: &[u8]) -> Option<Milestone> {
        None
    }

    /// The keys that mark a milestone, and stay in the store.
    const MARKS: &[&[u8]] = &[];

    /// The published state in a keyspace that is being opened.
    fn load_state(view: &dyn View) -> storage::Result<Self::State>;

    /// The published state after `batch`, or `None` if the batch does not change it. Called in log order.
    fn next_state(previous: &Self::State, batch: &KvBatch) -> storage::Result<Option<Self::State>>;

    /// Faults if the changes of an entry cannot be applied, or could not be read afterwards, whatever the state is. A
    /// follower calls it before it accepts the entry.
    fn check(batch: &KvBatch) -> storage::Result<()>;

    /// The same for keys and values of a snapshot.
    fn check_pairs(pairs: &mut dyn Iterator<Item = (&[u8], &[u8])>) -> storage::Result<()> {
        let mut batch = KvBatch::default();
        pairs.for_each(|(key, value)| batch.put(key.to_vec(), value.to_vec()));
        Self::check(&batch)
    }

    /// Whether all replicas have the same bytes under this key at the same applied index.
    fn is_compared(_key: &[u8]) -> bool {
        true
    }

    /// Whether the value of this key may contain those of other keys of its entry, in their order. The entry has them only once.
    fn repeats_values(_key: &[u8]) -> bool {
        false
    }

    /// How the value of this key takes part in deltas. [`StateMachine::check`] does not see a value that is written as one.
    fn delta_role(_key: &[u8]) -> DeltaRole {
        DeltaRole::None
    }

    /// Whether this is the key of a retry record. Used only by injected bugs that lose these records.
    fn is_retry_record(_key: &[u8]) -> bool {
        false
    }
}
