//! Requests from one node's router to another's.
//!
//! `rpc` implements [`Peers`] over gRPC, and tests implement it in memory. The router sends a request if this node's
//! replica of the shard, or of the catalog, does not lead. Always holds: a request that may write has an identity, so
//! that it is executed once even if it is sent several times and to several nodes.

mod changes;
mod clients;
mod compaction;
mod copies;
mod directory;
mod failures;
mod health;
mod reshards;
mod search;

use std::time::Duration;

use base::{Epoch, Error, LogIndex, NodeId, RequestId, SessionId, ShardId, Stamp, Timestamp};
use bson::{Bson, Document};
use document::filter::has_regex;
use futures::future::BoxFuture;
use minicbor::{Decode, Decoder, Encode};
use query::transaction::{Decision, TransactionStep};

pub use self::changes::{LogPages, ReportReply, ReportRequest, ShardRead, ShardReads};
pub use fulltext::{Omission, Omissions};

pub use self::clients::{ClientRequest, SessionSelection};
pub use self::compaction::{CompactCommand, CompactRequest};
pub use self::copies::{CopyReply, CopyRequest, DigestReport, GroupReport};
pub use self::directory::{
    Attempt, DirectoryCommand, DirectoryPage, DirectoryReply, Intent, KeyLookup, Layout, Listing, Location,
    Predecessor, TablePage, TableRequest,
};
pub use self::failures::FailedWork;
pub use self::health::{IndexOmissions, NodeReport, PrimaryReport, Quorum};
pub use self::reshards::{BirthProgressRequest, SourcePage, SourcePageRequest};
pub use self::search::{
    BuildProgress, HitPage, PageRequest, RankedHit, SearchCommand, SearchQuery, SearchReply, SearchWork,
};
use crate::PlanStatistics;
use crate::command::{
    CollectionStats, CountCommand, CursorId, DistinctCommand, ExplainCommand, FindAndModifyCommand,
    FindAndModifyReply, Found, ReadSpec, ScanCommand, ScanReply, ScanSize, SeekCommand, SeekReply, Verbosity,
    WriteCommand, WriteReply, WriteStatement,
};
use crate::context::read_time::ReadTime;
use crate::context::transaction::Written;

/// Maximum number of operations in one request. No collection has as many shards.
const OPERATIONS_MAX: u64 = 16_384;

/// Decodes a list with one item for each operation of a request.
fn decode_for_each_operation<'b, C, T: Decode<'b, C>>(
    decoder: &mut Decoder<'b>,
    context: &mut C,
) -> Result<Vec<T>, minicbor::decode::Error> {
    match decoder.probe().array()? {
        Some(0..=OPERATIONS_MAX) => Decode::decode(decoder, context),
        _ => {
            let message = format!("a request has at most {OPERATIONS_MAX} operations");
            Err(minicbor::decode::Error::message(message))
        }
    }
}

/// A request from one node to another.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum PeerRequest {
    /// A command on the documents of one shard, for the node of its primary.
    #[n(0)]
    Operation(#[n(0)] Box<RemoteOperation>),
    /// Several operations, which the node executes concurrently.
    #[n(1)]
    Operations(#[cbor(n(0), decode_with = "decode_for_each_operation")] Vec<RemoteOperation>),
    /// A change of the catalog, for the node of the catalog's leader.
    #[n(2)]
    CatalogWrite(#[n(0)] Box<catalog::Command>),
    /// Asks the catalog's leader for an index. A replica that has applied it has everything that was committed before
    /// the request.
    #[n(3)]
    CatalogIndex,
    /// Asks the node of a shard's primary for an index. A replica that has applied it has every write that was
    /// acknowledged before the request.
    #[n(4)]
    ShardIndex(#[n(0)] ShardId),
    /// The status of the node and its replicas.
    #[n(5)]
    Status,
    /// The load and size of the shards that the node leads, for the balancer.
    #[n(6)]
    Loads,
    /// Asks the catalog's leader what its balancer thinks. The reply is a `Status`.
    #[n(110)]
    Balancer {
        /// Whether its `proposals` are wanted, which take a survey, or the outlook of its last round.
        #[n(0)]
        explains: bool,
    },
    /// Asks the node of a shard's primary to transfer leadership to the replica on another node.
    #[n(7)]
    HandOver {
        /// The shard.
        #[n(0)]
        shard: ShardId,
        /// The other node.
        #[n(1)]
        to: NodeId,
    },
    /// Lists or cancels the operations of the node's clients.
    #[n(8)]
    ClientOperations(#[n(0)] ClientRequest),
    /// Opens a time for snapshot reads, or keeps it open for longer.
    #[n(9)]
    OpenReadTime(#[n(0)] Timestamp),
    /// Asks the node of the primary of a shard, or of the catalog, for the index of the last entry up to this time. No such
    /// entry follows.
    #[n(10)]
    CloseShard {
        /// The shard.
        #[n(0)]
        shard: ShardId,
        /// The time.
        #[n(1)]
        at: ReadTime,
    },
    /// Asks for read leases of shards that the node leads.
    #[n(40)]
    ReadLeases {
        /// The shards.
        #[cbor(n(0), decode_with = "decode_for_each_operation")]
        shards: Vec<ShardId>,
        /// The lease of a shard with more entries since the last request is not worth renewing.
        #[n(1)]
        entries_max: u64,
    },
    /// How often reads have used the indexes of the node's followers of a collection.
    #[n(41)]
    FollowerIndexUses(#[n(0)] base::CollectionId),
    /// The node's report for the health of the cluster.
    #[n(11)]
    Health,
    /// Coordinates one attempt at a write, one at a time with those that want the same documents. Its shard only names the
    /// collection.
    #[n(60)]
    Queued(#[n(0)] Box<RemoteOperation>),
    /// About the copies that the node has.
    #[n(12)]
    Copies(#[n(0)] CopyRequest),
    /// How far the node's replicas are closed.
    #[n(13)]
    Report(#[n(0)] ReportRequest),
    /// Reads change logs of the node's replicas.
    #[n(14)]
    ReadLogs(#[n(0)] ShardReads),
    /// Compacts the node's replicas of a collection.
    #[n(20)]
    Compact(#[n(0)] CompactRequest),
    /// Keeps the snapshot of a large transaction, and asks whether the node runs it.
    #[n(15)]
    HoldTransaction(#[n(0)] query::staged::Owner),
    /// Asks a router whether its transactions are still open.
    #[n(30)]
    Liveness {
        /// The transactions.
        #[cbor(n(0), decode_with = "decode_for_each_operation")]
        owners: Vec<query::staged::Owner>,
        /// For how many milliseconds the reply waits for the end of the first one.
        #[n(1)]
        wait_ms: u16,
    },
    /// Asks for the node's wall clock.
    #[n(23)]
    WallClock,
    /// Asks for a table of the key directory that the node no longer answers from.
    #[n(45)]
    DirectoryTable(#[n(0)] Box<TableRequest>),
    /// Whether the node's replica of a shard is still building a search index.
    #[n(70)]
    IsBuilding(#[n(0)] ShardId),
    /// Like `OpenReadTime`, for a single operation (`replica::Lifetime::Brief`).
    #[n(71)]
    OpenBriefTime(#[n(0)] Timestamp),
    /// Asks a voter of the catalog for its position after this time.
    #[n(72)]
    CatalogPosition(#[n(0)] Timestamp),
    /// The same for a time that is still ahead, which the voter promises.
    #[n(73)]
    CatalogPromise(#[n(0)] Timestamp),
    /// Asks for an error that the node has kept out of the catalog.
    #[n(90)]
    WithheldError(#[n(0)] FailedWork),
    /// Reads a source of a reshard for the builder of a target.
    #[n(100)]
    SourcePage(#[n(0)] SourcePageRequest),
    /// Asks how far the node is with the targets that it builds, after their scan.
    #[n(101)]
    BirthProgress(#[n(0)] BirthProgressRequest),
    /// Brings the node's copy of the catalog up to date, and asks for its index.
    #[n(91)]
    RefreshCatalog,
    /// Asks whether the node's disk works.
    #[n(125)]
    LogWriteAge,
    /// Waits until an entry is committed that the node has vouched for.
    #[n(130)]
    AwaitCommit(#[n(0)] ShardId, #[n(1)] replica::EntryId),
    /// Says that the sender still needs these cursors of shards.
    #[n(140)]
    RenewCursors(#[cbor(n(0), decode_with = "decode_for_each_operation")] Vec<CursorId>),
    /// Asks which transactions a shard had committed as their anchor at a time, and not forgotten yet.
    #[n(141)]
    CommittedAt(#[n(0)] ShardId, #[n(1)] ReadTime),
}

/// An operation with its context.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct RemoteOperation {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// Milliseconds from now until the operation's deadline. `None` if it has none.
    #[n(1)]
    pub timeout_ms: Option<u64>,
    /// The client's logical session.
    #[n(2)]
    pub session: Option<SessionId>,
    /// The number of the client's retryable write.
    #[n(3)]
    pub txn_number: Option<i64>,
    /// Identifies retries of a write for which the client gave no number.
    #[n(4)]
    pub identity: RequestId,
    /// The client's connection to the sender.
    #[n(5)]
    pub connection: u64,
    /// For a single-document write without the shard key: the result of the search in all shards.
    #[n(6)]
    pub found: Option<Found>,
    /// For a read that any replica may execute: what the replica must fulfil. `None` if only the primary may execute
    /// it.
    #[n(7)]
    pub behind: Option<Behind>,
    /// The operation.
    #[n(8)]
    pub operation: Operation,
    /// The version of the shard map by which it was routed, if the collection's name or options have changed since the shard
    /// came into use.
    #[n(9)]
    pub revision: Option<Epoch>,
    /// Whether documents are written without being validated.
    #[cbor(n(10), default)]
    pub bypasses_validator: bool,
    /// The time at which a read sees the shard. `None` for the current state.
    #[n(11)]
    pub at: Option<ReadTime>,
    /// In a transaction: what it has written to the shard.
    #[n(12)]
    pub written: Option<Written>,
    /// For how many microseconds the command has waited for open transactions.
    #[n(30)]
    pub lock_wait_us: Option<u64>,
    /// The time at which a primary closes its shard before it reads.
    #[n(13)]
    pub cutoff: Option<Timestamp>,
    /// The stamp of what it writes.
    #[n(14)]
    pub stamp: Option<Stamp>,
    /// `Some` if the sender takes a reply with a vouch for its own replica.
    #[n(15)]
    pub takes_vouch: Option<()>,
    /// `Some` if the reply must have [`Executed::ages`].
    #[n(16)]
    pub wants_ages: Option<()>,
}

/// What a router says of one of its transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Liveness {
    /// It is open, or is being committed.
    #[n(0)]
    Active,
    /// It is open, but has had no statement for some seconds.
    #[n(1)]
    Idle,
    /// It needs no locks any more.
    #[n(2)]
    Ended,
}

/// What a replica must fulfil to execute a read without being the primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Behind {
    /// The index that it must have applied.
    #[n(0)]
    pub at_least: LogIndex,
    /// Its maximum staleness in milliseconds. `None` for no limit.
    #[n(1)]
    pub staleness_ms_max: Option<u64>,
}

/// A command that the node of a shard's primary executes.
#[derive(Clone, Debug, Encode, Decode)]
#[expect(missing_docs, reason = "each is the command of its name")]
#[cbor(map)]
pub enum Operation {
    #[n(0)]
    Write(#[n(0)] WriteCommand),
    #[n(1)]
    FindAndModify(#[n(0)] FindAndModifyCommand),
    #[n(2)]
    Scan(#[n(0)] ScanCommand),
    /// The next batch of a scan.
    #[n(3)]
    Continue {
        #[n(0)]
        namespace: String,
        #[n(1)]
        cursor: CursorId,
        #[n(2)]
        size: ScanSize,
    },
    #[n(4)]
    Seek(#[n(0)] SeekCommand),
    #[n(5)]
    KillCursors {
        #[n(0)]
        namespace: String,
        #[n(1)]
        cursors: Vec<CursorId>,
    },
    #[n(6)]
    Count(#[n(0)] CountCommand),
    #[n(7)]
    Distinct(#[n(0)] DistinctCommand),
    #[n(8)]
    Explain(#[n(0)] ExplainCommand, #[n(1)] Verbosity),
    #[n(9)]
    CollectionStats(#[n(0)] base::Namespace),
    #[n(10)]
    Validate(#[n(0)] base::Namespace),
    /// Applies the current catalog to the shard. On return, no dropped index is in use.
    #[n(11)]
    Reconcile,
    /// A batch of documents for a target of a reshard, copied from a source.
    #[n(12)]
    Receive(#[n(0)] query::evaluate::Batch),
    /// Waits until this many replicas have everything that the shard has committed before.
    #[n(13)]
    AwaitCopies(#[n(0)] usize),
    /// The documents that share a key of an index.
    #[n(14)]
    FindDuplicates(#[n(0)] base::IndexId),
    /// A step at the end of a transaction.
    #[n(15)]
    Transaction(#[n(0)] TransactionStep),
    /// Which keys of global unique indexes the shard has.
    #[n(16)]
    CheckKeys(#[n(0)] query::evaluate::KeyCheck),
    /// Removes the oldest records of the shard's change logs.
    #[n(17)]
    TrimLogs(#[n(0)] query::change_log::TrimLimits),
    /// To the archive: records of the log of an ended shard.
    #[n(18)]
    Archive(#[n(0)] Box<query::change_log::ArchiveBatch>),
    /// A step of a command that a node executes in several of its shards at once.
    #[n(20)]
    Joint(#[n(0)] Box<crate::command::JointCommand>),
    /// To a shard of the key directory.
    #[n(30)]
    Directory(#[n(0)] DirectoryCommand),
    /// A step of a search in segments.
    #[n(70)]
    Search(#[n(0)] Box<SearchCommand>),
    /// The hashes of values of a placement key that another shard is about to have.
    #[n(71)]
    NoteStrays(#[n(0)] Vec<u64>),
    /// A page of the stored documents, also of a kept collection.
    #[n(72)]
    ReadStored {
        /// The key of the last document of the previous page.
        #[cbor(n(0), with = "minicbor::bytes")]
        after: Vec<u8>,
        /// Whether the shard must have completed its transactions.
        #[n(1)]
        settled: bool,
    },
    /// Locks documents that a transaction has written on its router's copy, and compares their versions with those of its snapshot.
    #[n(73)]
    Lock(
        #[cbor(
            n(0),
            encode_with = "base::cbor::bytes::encode",
            decode_with = "query::cbor::decode_document_keys"
        )]
        Vec<bytes::Bytes>,
    ),
    /// Locks the documents that the session has lost, from its transaction with this number on, for one that has no snapshot yet.
    #[n(74)]
    LockLost(#[n(0)] i64),
}

impl Operation {
    /// Whether it has a regular expression, so that parsing it may take long.
    pub fn has_regex(&self) -> bool {
        let is_slow = |read: &ReadSpec| read.filter.as_ref().is_some_and(|filter| has_regex(filter.as_raw()));
        match self {
            Operation::Write(command) => {
                command.statements.iter().filter_map(WriteStatement::target).any(is_slow)
            }
            Operation::FindAndModify(command) => command.statement.target().is_some_and(is_slow),
            Operation::Scan(command) => is_slow(&command.read),
            Operation::Seek(command) => is_slow(&command.target),
            Operation::Count(command) => is_slow(&command.read),
            Operation::Distinct(command) => is_slow(&command.read),
            // An `explain` always runs on the query threads.
            _ => false,
        }
    }

    /// The statements of a write.
    pub fn statements(&self) -> &[WriteStatement] {
        match self {
            Operation::Write(command) => &command.statements,
            Operation::FindAndModify(command) => std::slice::from_ref(&command.statement),
            _ => &[],
        }
    }

    /// The reads that find the documents of a write.
    pub fn targets_mut(&mut self) -> impl Iterator<Item = &mut ReadSpec> {
        let statements: &mut [WriteStatement] = match self {
            Operation::Write(command) => &mut command.statements,
            Operation::FindAndModify(command) => std::slice::from_mut(&mut command.statement),
            _ => &mut [],
        };
        statements.iter_mut().filter_map(WriteStatement::target_mut)
    }

    /// Whether the shards of a dropped collection still execute it, until their logs are archived.
    pub fn outlives_drop(&self) -> bool {
        use TransactionStep::{Decide, Resolve};
        matches!(
            self,
            Operation::Transaction(Decide | Resolve(_))
                | Operation::TrimLogs(_)
                | Operation::ReadStored { .. }
        )
    }

    /// Whether it only reads documents, in a transaction.
    pub fn is_query(&self) -> bool {
        use crate::command::JointWork::{Count, Distinct, Seek};
        match self {
            Operation::Scan(_)
            | Operation::Continue { .. }
            | Operation::Seek(_)
            | Operation::Count(_)
            | Operation::Distinct(_)
            | Operation::Search(_) => true,
            Operation::Joint(command) => matches!(command.work, Count(_) | Distinct(_) | Seek { .. }),
            _ => false,
        }
    }
}

/// The reply to a [`PeerRequest`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum PeerReply {
    /// The error that was asked for.
    #[n(90)]
    WithheldError(#[cbor(n(0), with = "document::cbor")] Error),
    /// To `Operation`.
    #[n(0)]
    Operation(#[n(0)] Box<Executed>),
    /// To `Operations`, in their order.
    #[n(1)]
    Operations(#[cbor(n(0), decode_with = "decode_for_each_operation")] Vec<Result<Executed, PeerFailure>>),
    /// To `CatalogWrite`.
    #[n(2)]
    CatalogWrite(#[n(0)] Box<catalog::Reply>),
    /// To `CatalogIndex`, `ShardIndex`, `AwaitCommit` and `CloseShard`: the index. To `HandOver`: the commit index of the previous primary.
    #[n(3)]
    Index(#[n(0)] LogIndex),
    /// To `Status`: the node's document in `psdb status --json`. To `Loads`: see `balancing`. To `ClientOperations`: see
    /// `client_operations`.
    #[n(4)]
    Status(#[cbor(n(0), with = "document::cbor")] Document),
    /// To `OpenReadTime`: false if the node's clock has reached the time.
    #[n(5)]
    Opened(#[n(0)] bool),
    /// To `ReadLeases`, in the order of its shards.
    #[n(40)]
    ReadLeases(#[cbor(n(0), decode_with = "decode_for_each_operation")] Vec<Option<replica::ReadLease>>),
    /// To `FollowerIndexUses`.
    #[n(41)]
    IndexUses(#[n(0)] Vec<(ShardId, crate::command::IndexUse)>),
    /// To `Health`.
    #[n(6)]
    Health(#[n(0)] Box<NodeReport>),
    /// To `Copies`.
    #[n(7)]
    Copies(#[n(0)] Box<CopyReply>),
    /// To `Report`.
    #[n(8)]
    Report(#[n(0)] Box<ReportReply>),
    /// To `ReadLogs`.
    #[n(9)]
    LogPages(#[n(0)] LogPages),
    /// To `Compact`: bytes.
    #[n(20)]
    Freed(#[n(0)] u64),
    /// To `SourcePage`. `None` if the page is not ready yet.
    #[n(100)]
    SourcePage(#[n(0)] Option<Box<SourcePage>>),
    /// To `BirthProgress`, in the order of its targets: the documents that the running sort or snapshots have passed together.
    #[n(101)]
    BirthProgress(#[n(0)] Vec<u64>),
    /// To `HoldTransaction` and `IsBuilding`.
    #[n(10)]
    Running(#[n(0)] bool),
    /// To `Liveness`, in the order of its transactions.
    #[n(30)]
    Liveness(#[n(0)] Vec<Liveness>),
    /// To `OpenReadTime`: the node has opened the time, and promised it.
    #[n(11)]
    Promised,
    /// Milliseconds since 1970.
    #[n(23)]
    WallClock(#[n(0)] i64),
    /// `None` if the node does not have the table.
    #[n(45)]
    DirectoryTable(#[n(0)] Option<Box<TablePage>>),
    /// To `CatalogPosition`.
    #[n(72)]
    Position(#[n(0)] replica::Position),
    /// Like `Promised`, with the last index of the node's log of the catalog.
    #[n(73)]
    PromisedAfter(#[n(0)] LogIndex),
    /// How many milliseconds ago the last completed write of the node's Raft log began.
    #[n(125)]
    LogWriteAge(#[n(0)] Option<u64>),
    /// To `CommittedAt`, each with the time of its commit.
    #[n(141)]
    Committed(#[n(0)] Vec<(query::transaction::TransactionId, Timestamp)>),
}

/// The reply to an [`Operation`], and the state of the replica that executed it.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct Executed {
    /// The reply.
    #[n(0)]
    pub reply: OperationReply,
    /// The index that the replica had applied when it replied.
    #[n(1)]
    pub applied: LogIndex,
    /// What the operation has written in its transaction.
    #[n(2)]
    pub written: Option<Written>,
    /// See [`RemoteOperation::lock_wait_us`]. It includes this operation.
    #[n(30)]
    pub lock_wait_us: Option<u64>,
    /// Its plans and what they have examined. `None` if it has none, or if the node does not report them.
    #[n(3)]
    pub plans: Option<PlanStatistics>,
    /// The time of its newest event.
    #[n(4)]
    pub event_time: Option<Timestamp>,
    /// `Some` if the reply counts only when the sender's replica has confirmed this.
    #[n(5)]
    pub vouch: Option<replica::Vouch>,
    /// In a transaction: the last entry that the replica had applied, for the sender's copy.
    #[n(6)]
    pub committed: Option<replica::EntryId>,
    /// How long ago the replicas of its views have applied transactions.
    #[n(7)]
    pub ages: Option<crate::context::overlap::Ages>,
}

/// The reply to an [`Operation`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum OperationReply {
    /// To `Write`.
    #[n(0)]
    Write(#[n(0)] WriteReply),
    /// To `FindAndModify`.
    #[n(1)]
    FindAndModify(#[n(0)] FindAndModifyReply),
    /// To `Scan` and `Continue`.
    #[n(2)]
    Scan(#[cbor(n(0), decode_with = "crate::command::decode_scan_reply")] ScanReply),
    /// To `Seek`.
    #[n(3)]
    Seek(#[n(0)] SeekReply),
    /// To `Receive`: the progress of the copy.
    #[n(4)]
    Received(#[n(0)] query::state::Source),
    /// To `KillCursors`: the cursors that were open.
    #[n(5)]
    Killed(#[n(0)] Vec<CursorId>),
    /// To `Count`.
    #[n(6)]
    Count(#[n(0)] u64),
    /// To `Distinct` and `FindDuplicates`.
    #[n(7)]
    Values(#[cbor(n(0), with = "document::cbor")] Vec<Bson>),
    /// To `Explain` and `Validate`.
    #[n(8)]
    Document(#[cbor(n(0), with = "document::cbor")] Document),
    /// To `CollectionStats`.
    #[n(9)]
    CollectionStats(#[n(0)] CollectionStats),
    /// To `Reconcile`, `Lock`, `LockLost`, `AwaitCopies`, `TrimLogs` and `Archive`, and to the steps of a transaction that decide nothing.
    #[n(10)]
    Reconciled,
    /// To the steps `Commit` and `Decide` of a transaction.
    #[n(11)]
    Decided(#[n(0)] Decision),
    /// To `CheckKeys`.
    #[n(12)]
    Taken(#[cbor(n(0), with = "base::cbor::bytes")] Vec<bytes::Bytes>),
    /// To `Joint`.
    #[n(20)]
    Joint(#[n(0)] Box<crate::command::JointReply>),
    /// To `Directory`.
    #[n(30)]
    Directory(#[n(0)] DirectoryReply),
    /// To `Search`.
    #[n(70)]
    Search(#[n(0)] Box<SearchReply>),
    /// To `ReadStored`.
    #[n(72)]
    Stored(#[n(0)] Vec<document::DocBuf>),
}

/// Why a request has no reply.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub enum PeerFailure {
    /// The other node did not start to execute the request.
    #[n(0)]
    Unreachable(#[n(0)] String),
    /// The connection was lost, or the other node failed, during the request. The request may have been executed, and
    /// may have caused the failure.
    #[n(1)]
    Lost(#[n(0)] String),
    /// The other node replied with an error.
    #[n(2)]
    Refused {
        /// The error.
        #[cbor(n(0), with = "document::cbor")]
        error: Error,
        /// The node of the primary, or of the catalog's leader, if it is another one and the refusing node knows it.
        #[n(1)]
        primary: Option<NodeId>,
    },
}

/// Sends requests to other nodes.
pub trait Peers: Send + Sync + 'static {
    /// Sends a request and waits for its reply, at most for `timeout`. Fails earlier if the peer stops answering
    /// pings. A peer that answers them is alive, however long the request takes. Dropping the future cancels the
    /// request on the other node.
    fn call(
        &self,
        to: NodeId,
        request: PeerRequest,
        timeout: Duration,
    ) -> BoxFuture<'_, Result<PeerReply, PeerFailure>>;

    /// The usual round trip to a node. [`Peers::call`] allows for distance itself.
    fn round_trip(&self, _to: NodeId) -> Duration {
        Duration::ZERO
    }

    /// The same for the farthest node.
    fn longest_round_trip(&self) -> Duration {
        Duration::ZERO
    }

    /// The round trip to a node if it is steady. Zero if it varies, as it does for a node that is only busy.
    fn steady_round_trip(&self, to: NodeId) -> Duration {
        self.round_trip(to)
    }

    /// The outage of the connection to a node, if it is known to be down.
    fn outage(&self, _node: NodeId) -> Option<Outage> {
        None
    }

    /// For how long the connection to a node has been up. `None` unless it is known to be up.
    fn connection_age(&self, _node: NodeId) -> Option<Duration> {
        None
    }

    /// The node that relays the connection to another one, because their own link is broken.
    fn relay(&self, _to: NodeId) -> Option<NodeId> {
        None
    }

    /// Whether the other nodes refuse this one, because it was removed from the cluster.
    fn is_removed(&self) -> bool {
        false
    }
}

/// A time without a connection to another node.
#[derive(Debug)]
pub struct Outage {
    /// Why there is none.
    pub reason: String,
    /// Whether its machine has refused the last connection: the network works, and nothing listens there.
    pub is_refused: bool,
    /// How long ago the node was last heard, or this node began to connect to it.
    pub duration: Duration,
}

/// For a node that has no connections to other nodes.
#[derive(Debug, Default)]
pub struct NoPeers;

impl Peers for NoPeers {
    fn call(&self, to: NodeId, _: PeerRequest, _: Duration) -> BoxFuture<'_, Result<PeerReply, PeerFailure>> {
        Box::pin(async move {
            Err(PeerFailure::Unreachable(format!("this node has no connection to node #{}", to.get())))
        })
    }
}
