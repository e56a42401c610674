//! A shard of a collection as a replicated state machine.
//!
//! `replica` knows only keys and values, and `query` evaluates commands on documents. This module connects them. The
//! leader keeps the evaluator, whose state includes proposed writes. Readers use the state that the replica
//! publishes.

use base::{CollectionId, Epoch, Timestamp};
use bytes::Bytes;
use query::encoding::{
    COMMIT_MARK, MOVE_MARK, SPANNING_COMMIT_MARK, STATE_KEY, TAG_CHANGE, TAG_DOCUMENT, TAG_EVENT, TAG_INDEX,
    TAG_LOOSE, TAG_PREPARED, TAG_RETRY, TAG_SOURCE, TAG_STAGED, VACATED_TAGS, check_value, document_range,
};
use query::evaluate::{EvaluationBug, Evaluator, ProbeReply, Reader, ShardCommand, ShardReply, WriteContext};
use query::staged::Area;
use query::state::ShardState;
use replica::bugs::Bug;
use replica::entry::DeltaRole;
use replica::overlay::OverlayReader;
use replica::{CatalogMachine, EvaluateContext, HostOf, Milestone, ReplicaHandle, StateMachine};
use storage::{Direction, KeyRange, KvBatch, View};

/// All replicas of a node.
pub type Host = HostOf<ShardMachine, CatalogMachine>;
/// Access to a shard's replica.
pub type ShardHandle = ReplicaHandle<ShardMachine>;

/// Evaluates a shard's commands.
pub struct ShardMachine {
    evaluator: Evaluator,
}

impl StateMachine for ShardMachine {
    type Command = ShardCommand;
    type Reply = ShardReply;
    type State = ShardState;

    fn load(reader: OverlayReader<'_>) -> storage::Result<ShardMachine> {
        Ok(ShardMachine { evaluator: Evaluator::load(&ShardReader(reader))? })
    }

    fn evaluate(
        &mut self,
        cx: &EvaluateContext,
        reader: OverlayReader<'_>,
        command: &ShardCommand,
        batch: &mut KvBatch,
    ) -> storage::Result<base::Result<ShardReply>> {
        let cx = WriteContext {
            shard: cx.shard,
            now: bson::DateTime::from_millis(cx.wall_ms),
            commit_timestamp: cx.commit_timestamp,
            command_timestamp: cx.command_timestamp,
            bug: evaluation_bug(|bug| cx.bug.is(bug)),
            interrupt: None,
            moves_documents: false,
            apart_on: None,

            cluster_version: cx.cluster_version,
        };
        let (changes, reply) = self.evaluator.evaluate(&cx, &ShardReader(reader), command)?;
        *batch = changes;
        Ok(reply)
    }

    /// The commands of clients, which the network may reorder anyway. Others are barriers, or are sent in a pipeline.
    fn may_overtake(command: &ShardCommand) -> bool {
        match command {
            ShardCommand::Reserved(reserved) => Self::may_overtake(&reserved.command),
            ShardCommand::Write(_)
            | ShardCommand::Transaction(_)
            | ShardCommand::Probe(_)
            | ShardCommand::CheckKeys(_)
            | ShardCommand::NoteStrays(_) => true,
            _ => false,
        }
    }

    fn begin_dry_run(&mut self) {
        self.evaluator.begin_dry_run();
    }

    fn complete(&mut self, batch: &mut KvBatch) {
        self.evaluator.complete(batch);
    }

    fn ends_entry(&self) -> bool {
        self.evaluator.ends_entry()
    }

    /// Only clients' statements: the decisions of transactions are in retry records too, and must be durable.
    fn needs_no_fsync(command: &ShardCommand, changes: &KvBatch) -> bool {
        match command {
            ShardCommand::Reserved(reserved) => Self::needs_no_fsync(&reserved.command, changes),
            ShardCommand::Write(_) | ShardCommand::Probe(_) | ShardCommand::CheckKeys(_) => {
                changes.deleted_ranges.is_empty()
                    && changes.ops.iter().all(|op| Self::is_retry_record(op.key()))
            }
            _ => false,
        }
    }

    /// The write that follows is evaluated again, and a new leader has neither reservations nor fences.
    fn reveals_nothing(reply: &ShardReply) -> bool {
        matches!(reply, ShardReply::Reserved(_) | ShardReply::Probed(ProbeReply::Fenced(_)))
    }

    /// The events of a prepared transaction get the time of its commit, which is later than that of its entry here. Those of
    /// a large one are written after its commit.
    fn held_open(state: &ShardState) -> Option<Timestamp> {
        let unlogged = state.staged.iter().filter_map(Area::unlogged);
        state.prepared.iter().map(|prepared| prepared.time).chain(unlogged).min()
    }

    fn upkeep(idle_until: Timestamp) -> Option<ShardCommand> {
        Some(ShardCommand::ExpireSessions { until: idle_until })
    }

    /// Documents and retry records that a shard copies from its sources keep their original times, which are older.
    fn is_complete(state: &ShardState) -> bool {
        state.receiving.is_empty()
    }

    const MARKS: &[&[u8]] = &query::encoding::MARKS;

    #[inline]
    fn milestone(changed: &[u8]) -> Option<Milestone> {
        match changed {
            [TAG_DOCUMENT | TAG_LOOSE, ..] => Some(Milestone::Write),
            MOVE_MARK => Some(Milestone::Move),
            COMMIT_MARK => Some(Milestone::Commit),
            SPANNING_COMMIT_MARK => Some(Milestone::SpanningCommit),
            _ => None,
        }
    }

    fn load_state(view: &dyn View) -> storage::Result<ShardState> {
        ShardState::load(|key| view.get(key))
    }

    fn next_state(previous: &ShardState, batch: &KvBatch) -> storage::Result<Option<ShardState>> {
        previous.after(|key| batch.last_write(key))
    }

    fn check(batch: &KvBatch) -> storage::Result<()> {
        let new_state =
            || ShardState::new(CollectionId(0), Epoch(0)).after(|key| batch.last_write(key)).ok().flatten();
        let is_disposable = |range: &KeyRange| {
            [TAG_INDEX, TAG_SOURCE, TAG_CHANGE]
                .into_iter()
                .any(|tag| KeyRange::prefix(vec![tag]).covers(range))
                || *range == document_range() && new_state().is_some_and(|state| state.has_buckets())
                || VACATED_TAGS.into_iter().any(|tag| *range == KeyRange::prefix(vec![tag]))
                    && new_state().is_some_and(|state| state.is_vacated && state.sealed)
        };
        if !batch.deleted_ranges.iter().all(is_disposable) {
            return Err(storage::Fault::corruption(
                "only index entries, change notes, converted measurements and vacated shards are deleted as ranges",
            ));
        }
        batch.ops.iter().try_for_each(|op| {
            ShardState::check_record(op.key(), op.value().map(|value| &value[..]))?;
            op.value().map_or(Ok(()), |value| check_value(op.key(), value))
        })
    }

    fn check_pairs(pairs: &mut dyn Iterator<Item = (&[u8], &[u8])>) -> storage::Result<()> {
        for (key, value) in pairs {
            ShardState::check_record(key, Some(value))?;
            check_value(key, value)?;
        }
        Ok(())
    }

    /// Each founder of a shard encodes the first state itself, and founders may run different releases.
    fn is_compared(key: &[u8]) -> bool {
        key != STATE_KEY
    }

    fn repeats_values(key: &[u8]) -> bool {
        key.first() == Some(&TAG_EVENT)
    }

    fn delta_role(key: &[u8]) -> DeltaRole {
        match key.first() {
            Some(&TAG_DOCUMENT) => DeltaRole::Original,
            Some(&(TAG_EVENT | TAG_RETRY | TAG_PREPARED | TAG_STAGED)) => DeltaRole::Derived,
            _ => DeltaRole::None,
        }
    }

    fn is_retry_record(key: &[u8]) -> bool {
        key.first() == Some(&TAG_RETRY)
    }
}

/// The injected bug, if evaluation has to make it.
pub fn evaluation_bug(is_injected: impl Fn(Bug) -> bool) -> Option<EvaluationBug> {
    let bugs = [
        (Bug::EpochNotChecked, EvaluationBug::EpochNotChecked),
        (Bug::RefusalNotRecorded, EvaluationBug::RefusalNotRecorded),
        (Bug::ReservationLogged, EvaluationBug::ReservationLogged),
        (Bug::LeavingUpsertLogged, EvaluationBug::LeavingUpsertLogged),
        (Bug::PreparedRunIgnored, EvaluationBug::PreparedRunIgnored),
        (Bug::RunNotFenced, EvaluationBug::RunNotFenced),
        (Bug::PackedPairsNotCompared, EvaluationBug::PackedPairsNotCompared),
        (Bug::EarlierTransactionSkipped, EvaluationBug::EarlierTransactionSkipped),
    ];
    bugs.into_iter().find(|(bug, _)| is_injected(*bug)).map(|(_, made)| made)
}

/// What the evaluator reads: the store with all proposed writes on top.
struct ShardReader<'a>(OverlayReader<'a>);

impl Reader for ShardReader<'_> {
    fn get(&self, key: &[u8]) -> storage::Result<Option<Bytes>> {
        self.0.get(key)
    }

    fn scan<'a>(
        &'a self,
        range: KeyRange,
        direction: Direction,
    ) -> Box<dyn Iterator<Item = storage::Result<(Bytes, Bytes)>> + 'a> {
        self.0.scan(range, direction)
    }
}
