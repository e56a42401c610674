//! Evaluation of a shard's commands: which keys and values they write.
//!
//! The owner loop of the leader evaluates commands. Followers only apply the resulting keys and values. The [`Reader`]
//! shows the store with all changes that were proposed before. Always holds: the document, the index entries, the
//! events, the counters and the retry record of a write are in one entry. A command that is answered with an error writes nothing,
//! but a statement that fails within a successful command may have changed documents before. Equal states, contexts,
//! readers and commands give equal evaluations.

mod allowance;
mod ascending;
mod build;
mod capped;
mod configure;
mod counters;
mod evaluator;
mod events;

mod locks;
mod log_writer;
mod maintain;
mod measurement;
mod notes;
mod prepare;
mod probe;
mod receive;
mod refusal;
mod retry;
mod retry_record;
mod scratch;
mod series;
mod sessions;
mod staging;
mod transaction;
mod unique;
mod vacate;
mod validation;
mod verify;
mod write;

use std::sync::Arc;

use base::versions::ClusterVersion;
use base::{Epoch, IndexId, Interrupt, Namespace, NodeId, ReshardId, SessionId, ShardId, Stamp, Timestamp};
use bson::Bson;
use bytes::Bytes;
use catalog::{CollectionOptions, IndexOptions, IndexSpec, LogSwitch};
use document::filter::Filter;
use document::update::Update;
use document::{Collation, DocBuf, Variables};
use storage::{Fault, KvBatch};

use self::evaluator::Records;
use self::events::Events;
use self::locks::Locks;
use self::retry_record::RetryRecord;
use self::unique::NewKeys;
use crate::change_log::{ArchiveBatch, LogTrim, PendingEvent};
use crate::encoding::{Count, CountChange};
use crate::index::{ChangedDocuments, Checkpoint, RunPiece};
use crate::series::place;
use crate::staged::Staging;
use crate::state::{ShardState, Source};
use crate::transaction::Decision;

pub use crate::ballot::Tentative;
pub use crate::reader::Reader;
pub use counters::{ParsedCounter, may_be_counter};
pub use evaluator::Evaluator;
pub use locks::Undecided;
pub use prepare::{PreparedChange, PreparedChanges};
pub use probe::{Ballot, Fence, Probe, ProbeReply};
pub(crate) use receive::displaced_note;
pub use receive::{BATCH_TOO_LARGE, Batch};
pub use refusal::earlier_refusal;
pub use retry::sum as sum_outcomes;
pub(crate) use retry::{retried_number, retried_time};
pub use series::SeriesCommand;
pub use sessions::SessionScan;
pub use staging::{AreaCommand, Item, Piece, PieceTarget};
pub use transaction::{
    TransactionChanges, TransactionCommand, conflict, evaluate_apart, read_conflict, resolve_apart,
};
pub use unique::{KeyCheck, KeyReservation, ReservationAge, ReservedCommand};
pub use validation::{DocumentCheck, ScopedCheck};
pub use verify::{Verified, Verifier};

/// A command to a shard.
#[derive(Clone, Debug)]
pub enum ShardCommand {
    /// A client's writes.
    Write(WriteRequest),
    /// Does nothing. Its reply tells that all earlier commands are committed.
    Noop,
    /// A step at the end of a transaction.
    Transaction(Box<TransactionCommand>),
    /// Changes the area of a large transaction.
    Area(Box<AreaCommand>),
    /// A command that was answered with [`ShardReply::Reserved`], after the other shards were asked.
    Reserved(Box<ReservedCommand>),
    /// Another shard's question for keys of global unique indexes.
    CheckKeys(Arc<KeyCheck>),
    /// Notes that other shards are about to have documents with the values of these hashes (`placement_key`).
    NoteStrays(Vec<u64>),
    /// Cancels all reservations of keys, so that their commands register them again.
    CancelReservations,
    /// Invalidates all fences, so that their attempts probe again.
    RenewFences,
    /// Changes the shard's state, as the catalog has decided.
    Configure(ConfigChange),
    /// Notes in a filter which documents change from now on, as long as the caller keeps it.
    Watch(Arc<ChangedDocuments>),
    /// Adds entries of a sorted run to an index that is being built.
    AddEntries(Arc<RunPiece>),
    /// Records that these indexes have the entries of all documents before a checkpoint.
    Checkpoint(Vec<IndexId>, Checkpoint),
    /// Adds the missing entries of some documents to an index that is being built.
    Backfill {
        /// The collection's name, for messages.
        namespace: Namespace,
        /// The index.
        index: IndexId,
        /// Keys of the documents to index. Documents that were deleted since are skipped.
        document_keys: Vec<Bytes>,
    },
    /// Removes an index that is being dropped, with its entries.
    PurgeIndex(IndexId),
    /// Packs, expires or converts a time series.
    Series(Box<SeriesCommand>),
    /// Receives documents and retry records of a shard that this one replaces.
    Receive(Batch),
    /// Asks whether a statement was executed here, and prevents earlier attempts from being executed later.
    Probe(Probe),
    /// Removes change notes that are not needed any more.
    PurgeNotes,
    /// Deletes all documents and index entries. The catalog must have replaced the shard.
    Vacate,
    /// Removes the oldest records of change logs.
    TrimLogs(Vec<LogTrim>),
    /// To the archive: adds records to the log of an ended shard.
    Archive(Box<ArchiveBatch>),
    /// Removes retry records of sessions that have been idle.
    ExpireSessions {
        /// Removes records whose last write was in an entry of this time or an earlier one.
        until: Timestamp,
    },
    /// Removes the documents from retry records. A retry of their statements then fails, and is still not executed again.
    ForgetReplies {
        /// Only from records whose last write was in an entry of this time or an earlier one.
        until: Timestamp,
        /// The `rest` of the previous reply. `None` begins with the first record.
        from: Option<Bytes>,
    },
}

/// One client command's writes for one shard.
#[derive(Clone, Debug)]
pub struct WriteRequest {
    /// The collection's name, for messages.
    pub namespace: Namespace,
    /// The version of the shard map by which the request was routed.
    pub epoch: Epoch,
    /// The session and its transaction number, if the write can be retried.
    pub session: Option<(SessionId, i64)>,
    /// The writes, in order.
    pub statements: Arc<[Statement]>,
    /// Whether the request ends at the first statement that fails.
    pub ordered: bool,
    /// The shard's reply to the probe, if the request is a statement for one document whose shard was unknown.
    pub fence: Option<Fence>,
    /// The statements that go to no other shard unless there are strays, by their ids, with the hash of their value of the placement key.
    pub placed: std::collections::BTreeMap<i32, u64>,
    /// The statements for many documents that others follow in their command, by their ids, and whether each is an upsert. A retry must not
    /// execute them again, even if they have changed nothing, because they could match what the later statements have written.
    pub followed: Option<Arc<std::collections::BTreeMap<i32, bool>>>,
    /// A refusal after which the router searches again.
    pub tentative: Option<Tentative>,
    /// The error with which the only statement ends if it moves its document (`UpdateStatement::failed_move`).
    pub failed_move: Option<base::Code>,
    /// The command's `let` variables.
    pub variables: Variables,
    /// The changes of a request with a single expensive statement, evaluated before the request.
    pub prepared: Option<PreparedChanges>,
    /// Whether documents are written without being validated (`bypassDocumentValidation`).
    pub bypasses_validator: bool,
    /// The stamp of its events, if the cluster keeps a history.
    pub stamp: Option<Stamp>,
    /// Whether its events leave out what they overwrite, so that a delete on a full disk frees space.
    pub lacks_space: bool,
    /// Whether it no longer waits for the locks of open transactions. An update that changes nothing must then make their commits fail too.
    pub breaks_locks: bool,
}

/// One write of a request.
#[derive(Clone, Debug)]
pub struct Statement {
    /// Its number within the client's command, by which a retry is recognised.
    pub stmt_id: i32,
    /// The write.
    pub op: WriteOp,
}

/// The documents that a statement may change. They were found before the request came to the owner loop.
#[derive(Clone, Debug, Default)]
pub struct Candidates {
    /// Keys of documents, in the order in which they are tried.
    pub keys: Vec<Bytes>,
    /// Whether no other document can match, as with a filter on `_id`. If such a candidate was deleted, nothing
    /// matches, and no new candidates are needed.
    pub exact: bool,
    /// Whether a later request has more candidates of the same statement. All are in the order of [`WriteOp::sort`].
    pub more: bool,
}

/// A write.
#[derive(Clone, Debug)]
pub enum WriteOp {
    /// Inserts a document, which already has an `_id`.
    Insert {
        /// The document.
        document: DocBuf,
    },
    /// Updates or replaces documents.
    Update {
        /// The documents to try.
        candidates: Candidates,
        /// The condition that a candidate must meet.
        filter: Arc<Filter>,
        /// The change.
        update: Arc<Update>,
        /// For an upsert: the `_id` of the document to insert if nothing matches, unless the filter or the update
        /// specifies one.
        upsert: Option<Bson>,
        /// Whether to update all candidates that match, or only the first.
        multi: bool,
        /// The document to return.
        return_document: ReturnDocument,
    },
    /// Deletes documents.
    Delete {
        /// The documents to try.
        candidates: Candidates,
        /// The condition that a candidate must meet.
        filter: Arc<Filter>,
        /// Whether to delete all candidates that match, or only the first.
        multi: bool,
        /// The document to return. `After` means `None`.
        return_document: ReturnDocument,
    },
}

impl WriteOp {
    /// Brings the candidates of a statement for many documents into the order in which its progress is recorded.
    pub fn sort(&self, keys: &mut [Bytes]) {
        match self {
            // Then each bucket of a time series is read once.
            WriteOp::Delete { .. } => keys.sort_unstable_by(|a, b| place::order(a).cmp(&place::order(b))),
            _ => keys.sort_unstable(),
        }
    }

    /// How strings compare in the filter and in the update. Each statement of a command has its own collation.
    pub fn collation(&self) -> Collation {
        match self {
            WriteOp::Insert { .. } => Collation::default(),
            WriteOp::Update { filter, .. } | WriteOp::Delete { filter, .. } => filter.collation().clone(),
        }
    }
}

/// Which version of a written document is returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReturnDocument {
    /// None.
    #[default]
    None,
    /// The version before the write.
    Before,
    /// The version after the write.
    After,
}

/// A change of a shard's state.
#[derive(Clone, Debug)]
pub enum ConfigChange {
    /// Adds an index, which writes maintain from now on. Has no effect if the index exists.
    AddIndex(IndexSpec),
    /// The same, but in a shard without documents the new index is ready at once, which saves an entry.
    BeginIndex(IndexSpec),
    /// Marks an index as complete. From now on, reads may use it.
    MarkReady(IndexId),
    /// Replaces the options of an index. Has no effect if the shard has these options or newer ones.
    ChangeIndex(IndexId, IndexOptions),
    /// Ends the use and the maintenance of an index. `PurgeIndex` removes its entries.
    DropIndex(IndexId),
    /// Adopts a revision of the collection: its options, and the version of the shard map by which requests are routed since.
    /// Has no effect if the shard has this version or a newer one.
    Revise {
        /// The version.
        since: Epoch,
        /// The options.
        options: Box<CollectionOptions>,
    },
    /// Switches the change log on or off. Has no effect if the shard has adopted this switch or a later one.
    SwitchLog(LogSwitch),
    /// Starts to write change notes for this reshard. Has no effect if the shard already does.
    Note(ReshardId),
    /// Seals the shard: it stops serving clients. Fails if the shard does not write change notes for this reshard.
    Seal(ReshardId),
    /// Ends the seal and the change notes, because this reshard was aborted. Has no effect if the shard writes notes
    /// for another one.
    Reopen(ReshardId),
    /// Seals the shard, because its collection was dropped with this version of the shard map. Has no effect if the shard has a newer one.
    Close(Epoch),
    /// Like `Revise`, for a collection that was brought back after a drop. It also takes `Close` back.
    Restore {
        /// The version.
        since: Epoch,
        /// The options.
        options: Box<CollectionOptions>,
    },
}

/// A mistake that an evaluation makes on purpose. `replica::bugs` describes each.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EvaluationBug {
    /// A request is evaluated whatever shard map routed it.
    EpochNotChecked,
    /// A statement that changes nothing leaves no retry record.
    RefusalNotRecorded,
    /// A write that only reserves its keys has events.
    ReservationLogged,
    /// An upsert has an event in the shard that its document leaves.
    LeavingUpsertLogged,
    /// A transaction that began before the log has no events.
    EarlierTransactionSkipped,
    /// A statement is executed although another attempt has prepared it.
    PreparedRunIgnored,
    /// A run is committed although another attempt has a higher ballot.
    RunNotFenced,
    /// Packing removes loose pairs that were written after its view.
    PackedPairsNotCompared,
}

/// Inputs of an evaluation that its caller determines, because evaluation reads no clock.
#[derive(Clone, Debug)]
pub struct WriteContext {
    /// The shard, for the positions of events.
    pub shard: ShardId,
    /// The leader's wall clock, for `$currentDate`. It is not compared with anything.
    pub now: bson::DateTime,
    /// The time of the entry that the changes go into. It is higher than that of every earlier entry of the shard.
    /// Commands in the same entry share it.
    pub commit_timestamp: Timestamp,
    /// The timestamp that `$currentDate` writes. It is higher than that of every
    /// earlier command.
    pub command_timestamp: Timestamp,
    /// Only the simulator sets it.
    pub bug: Option<EvaluationBug>,
    /// Ends the evaluation when its operation is cancelled. `None` in the owner loop, which limits the steps instead.
    pub interrupt: Option<Interrupt>,
    /// Whether it is a statement of a transaction. An update may then move a document to another shard, where the caller inserts
    /// it, and the caller keeps the events until the commit.
    pub moves_documents: bool,
    /// The node, if it evaluates outside of the shard's owner loop.
    pub apart_on: Option<NodeId>,
    /// The version of the cluster, which decides what the history records.
    pub cluster_version: ClusterVersion,
}

/// The result of an evaluation.
struct Evaluation {
    /// The changes, without those of the state and the counters.
    batch: KvBatch,
    /// The reply to send after the batch is committed.
    reply: base::Result<ShardReply>,
    /// The new state of the shard, if it changed. It is large, and every write moves this value several times.
    new_state: Option<Box<ShardState>>,
    /// The change of the counters by this batch.
    counted: CountChange,
    /// The retry record that the batch writes, and the session's records that were copied from other shards.
    record: Option<(SessionId, RetryRecord, TakenRecords)>,
    /// The events, which are not in the batch.
    events: Events,
}

/// Retry records of a session that were copied from other shards.
type TakenRecords = Arc<[(ShardId, RetryRecord)]>;

/// The reply to a [`ShardCommand`].
#[derive(Clone, Debug, PartialEq)]
pub enum ShardReply {
    /// To `Write`: the results of all statements that were tried, in order.
    Write(Vec<StatementResult>),
    /// To `Transaction`, for the steps `Commit` and `Decide`.
    Decided(Decision),
    /// To `Area` with a piece: the area with that piece, and the number of items that it has taken.
    Staged(Box<Staging>, usize),
    /// To `Transaction` and `Area`, for the other steps, and to the commands without a result.
    Done,
    /// To any command that adds keys to a global unique index. Nothing was written yet.
    Reserved(Box<ReservedCommand>),
    /// To `CheckKeys`: the keys that the shard has.
    Taken(Vec<Bytes>),
    /// To `Configure`.
    Configured,
    /// To `AddEntries`: the keys of the documents whose entries were not added. They need a backfill.
    LeftOut(Vec<Bytes>),
    /// To `Backfill`.
    Backfilled {
        /// The number of documents that were processed, from the first on. The others did not fit into the entry.
        documents: usize,
        /// The number of entries that were added.
        entries: u64,
    },
    /// To `PurgeIndex` and `PurgeNotes`.
    Purged,
    /// To `Unpack`: the number of addresses that were processed, from the first on.
    Unpacked(usize),
    /// To the expiry of buckets: the number of measurements in those that were deleted.
    Dropped(u64),
    /// To `Receive`: the progress of copying the source.
    Received(Source),
    /// To `Probe`.
    Probed(ProbeReply),

    /// To `ForgetReplies`.
    RepliesForgotten {
        /// The key of the first page that was not read. `None` at the end.
        rest: Option<Bytes>,
    },
    /// To `ExpireSessions`.
    Expired {
        /// The number of records that were removed.
        sessions: u64,
        /// Whether all expired records are removed.
        done: bool,
    },
}

/// The result of a statement.
#[derive(Clone, Debug, PartialEq)]
pub struct StatementResult {
    /// The statement's position in the request.
    pub statement: usize,
    /// What the statement did, or its error. A `multi` statement that fails does not undo its earlier changes.
    ///
    /// [`base::Code::STEP_LIMIT_EXCEEDED`]: the request exceeded the step limit of the owner loop, and ends with this
    /// statement. The caller sends this and the remaining statements again. If it was the first one, it needs
    /// [`PreparedChanges`].
    pub outcome: base::Result<Outcome>,
    /// Whether this is the recorded outcome of an earlier execution. The outcome of a `multi` statement that is sent in
    /// several requests includes the counts of the earlier ones.
    pub repeated: bool,
    /// The position of the first candidate that a `multi` statement has left to the next request, because this one has
    /// changed enough. The caller sends the statement again, and the shard continues there. In a transaction, it sends the rest.
    pub paused_at: Option<usize>,
    /// Documents that the statement has removed because they belong to other shards now.
    pub moved: Vec<DocBuf>,
    /// In a transaction: its events.
    pub events: Vec<PendingEvent>,
    /// The time of its newest event, or of an earlier execution. `None` if it has none, and in a transaction.
    pub time: Option<Timestamp>,
}

impl StatementResult {
    /// That of a statement which has changed nothing.
    pub fn unchanged(statement: usize, outcome: base::Result<Outcome>) -> StatementResult {
        let (moved, events) = (Vec::new(), Vec::new());
        StatementResult { statement, outcome, repeated: false, paused_at: None, moved, events, time: None }
    }
}

/// What a statement did.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The document was inserted.
    Inserted,
    /// Documents were updated, or one was upserted.
    Updated {
        /// The number of documents that matched.
        matched: u64,
        /// The number of documents that changed.
        modified: u64,
        /// The `_id` of the document that was inserted because none matched.
        upserted: Option<Bson>,
        /// The document to return, if the statement returns one.
        document: Option<DocBuf>,
    },
    /// Documents were deleted.
    Deleted {
        /// The number of documents.
        deleted: u64,
        /// The document to return, if the statement returns one.
        document: Option<DocBuf>,
    },
    /// No candidate matches any more, but other documents may. The caller must look for new candidates. The statement
    /// did nothing, and an ordered request ends here.
    LostCandidate,
    /// The statement has failed with this error before, and does nothing.
    Refused(base::Code),
}

/// What follows from the shard's state and the store, and what the evaluator keeps for writes.
struct Derived<'a> {
    /// The shard's counters.
    count: Count,
    /// The check for the collection's options.
    check: &'a DocumentCheck,
    /// What prepared transactions keep others from writing.
    locks: &'a Locks,
    /// Collects the keys that other shards must not have.
    new_keys: &'a NewKeys<'a>,
}

fn evaluate(
    state: &ShardState,
    records: &mut Records,
    derived: &Derived<'_>,
    cx: &WriteContext,
    reader: &dyn Reader,
    command: &ShardCommand,
) -> Result<Evaluation, Fault> {
    match command {
        ShardCommand::Write(request) => write::evaluate(state, records, derived, cx, reader, request),
        ShardCommand::Noop => Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Done))),
        ShardCommand::Transaction(command) => {
            transaction::evaluate(state, records, derived, cx, reader, command)
        }
        ShardCommand::Area(command) => staging::evaluate(state, cx, reader, command),
        ShardCommand::Reserved(_) => unreachable!("the evaluator unwraps it"),
        ShardCommand::TrimLogs(_) => unreachable!("the evaluator has the log"),
        ShardCommand::Archive(batch) => Ok(Evaluation::new(batch.evaluate(reader)?, Ok(ShardReply::Done))),
        ShardCommand::CheckKeys(check) => {
            unique::check(state, &mut records.reservations, derived.locks, reader, check)
        }
        ShardCommand::NoteStrays(hashes) => unique::note_strays(state, reader, hashes),
        ShardCommand::CancelReservations => {
            records.reservations = Default::default();
            Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Done)))
        }
        ShardCommand::RenewFences => {
            records.fences.renew();
            Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Done)))
        }
        ShardCommand::Configure(change) => configure::change(state, derived, reader, change),
        ShardCommand::Checkpoint(indexes, checkpoint) => {
            build::checkpoint(state, reader, indexes, checkpoint)
        }
        ShardCommand::Watch(changed) => {
            records.watches.add(changed);
            Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Done)))
        }
        ShardCommand::AddEntries(piece) => {
            build::add_entries(state, &records.watches, derived, reader, piece)
        }
        ShardCommand::Backfill { namespace, index, document_keys } => {
            configure::backfill(state, derived, reader, namespace, *index, document_keys)
        }
        ShardCommand::PurgeIndex(index) => configure::purge(state, reader, *index),
        ShardCommand::ExpireSessions { until } => retry::expire(state, reader, *until),
        ShardCommand::ForgetReplies { until, from } => retry::forget_replies(reader, *until, from.clone()),
        ShardCommand::Series(command) => series::evaluate(state, cx, reader, command),
        ShardCommand::Receive(batch) => receive::evaluate(state, derived.count, reader, batch),
        ShardCommand::Probe(probe)
            if derived.locks.holds_statement(
                cx,
                (probe.session, probe.txn),
                probe.stmt_ids.iter().copied(),
            ) =>
        {
            Ok(Evaluation::refused(locks::busy()))
        }
        ShardCommand::Probe(probe) => probe::evaluate(state, records, cx, reader, probe),
        ShardCommand::Vacate => Ok(vacate::evaluate(state, derived.count)),
        ShardCommand::PurgeNotes => notes::purge(state, reader),
    }
}

impl Evaluation {
    /// An evaluation that touches neither the shard's state nor its counters.
    fn new(batch: KvBatch, reply: base::Result<ShardReply>) -> Evaluation {
        let (counted, events) = (CountChange::default(), Events::default());
        Evaluation { batch, reply, new_state: None, counted, record: None, events }
    }

    /// An evaluation that changes nothing.
    fn refused(error: base::Error) -> Evaluation {
        Evaluation::new(KvBatch::default(), Err(error))
    }
}

/// Why a step of an evaluation failed.
pub(crate) enum Stop {
    /// An error for the client.
    Error(base::Error),
    /// A duplicate key: the document `document_key` has it already.
    Duplicate {
        /// The error for the client.
        error: base::Error,
        /// The key of the document that has it.
        document_key: Vec<u8>,
    },
    /// A fault of the store.
    Fault(Fault),
}

impl From<base::Error> for Stop {
    fn from(error: base::Error) -> Stop {
        Stop::Error(error)
    }
}

impl From<crate::Failure> for Stop {
    fn from(failure: crate::Failure) -> Stop {
        match failure {
            crate::Failure::Error(error) => Stop::Error(error),
            crate::Failure::Fault(fault) => Stop::Fault(fault),
        }
    }
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Stop {
        Stop::Fault(fault)
    }
}

/// Separates errors, which become replies, from faults, which stop the node.
pub(crate) fn split<T>(result: Result<T, Stop>) -> Result<base::Result<T>, Fault> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Error(error) | Stop::Duplicate { error, .. }) => Ok(Err(error)),
        Err(Stop::Fault(fault)) => Err(fault),
    }
}
