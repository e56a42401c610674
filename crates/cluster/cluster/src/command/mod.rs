//! The typed form of client commands. `wire` parses messages into it, and the router executes it.
//!
//! What a command reads or writes is a [`ReadSpec`] or a [`WriteStatement`]. Their documents are valid BSON. Filters
//! and updates are parsed later, by the code that executes them. This module does not depend on the wire protocol.

pub mod buckets;
pub mod config_database;
mod descriptions;
pub mod history;
mod joint;
pub mod search_index;
mod seek;
pub mod watch;

use base::{Error, Namespace, Reservation, Result, Timestamp};
use bson::Bson;
use bytes::Bytes;
use catalog::{CollectionOptions, IndexOptions, IndexSpec, KeyKind};
use document::{Collation, DocBuf};
use minicbor::{Decode, Decoder, Encode};
use query::execute::HashScope;
pub use query::read::{Hint, IndexRange, ReadSpec};
pub use query::write::{UpdateSpec, UpdateStatement, WriteStatement};

pub use self::descriptions::{CollectionInfo, CollectionStats, IndexUse, number};
pub use self::joint::{JointCommand, JointOutcome, JointReply, JointWork, Match, RunCommand, RunReply};
pub use self::seek::{Choice, Choices, SeekCommand, SeekReply};
pub use self::watch::{BackupStatus, ChangeMetrics, Scope, StreamStatus, Watch};
pub use crate::context::{Found, OperationContext, ReadMode, ReadPreference, ReadSource};

/// `insert`, `update` or `delete`.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct WriteCommand {
    /// The collection.
    #[n(0)]
    pub namespace: Namespace,
    /// The statements, in order: at least one, and at most `WRITE_BATCH_MAX`.
    #[n(1)]
    pub statements: Vec<WriteStatement>,
    /// Whether to stop at the first error.
    #[n(2)]
    pub ordered: bool,
    /// The ids of the statements, which identify them in a retry. Empty means 0, 1, 2, ...
    #[n(3)]
    pub statement_ids: Vec<i32>,
    /// Whether the reply counts the documents of each statement.
    #[cbor(n(10), default)]
    pub counts: bool,
    /// Whether its transaction goes on after a statement has failed, as that of an undo does.
    #[n(11)]
    pub tolerance: Option<Tolerance>,
    /// If the client may retry the command: the positions of the inserts whose `_id` this node has generated, in ascending order.
    /// That `_id` is an ObjectId, and the first field. A retry gets another one.
    #[cbor(skip)]
    pub generated_ids: Vec<usize>,
}

/// The errors of statements that do not abort a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub enum Tolerance {
    /// Those of statements for one document, which have changed nothing.
    #[n(0)]
    Refusals,
}

impl WriteCommand {
    /// An ordered command without statement ids.
    pub fn new(namespace: Namespace, statements: Vec<WriteStatement>) -> WriteCommand {
        WriteCommand {
            namespace,
            statements,
            ordered: true,
            statement_ids: Vec::new(),
            counts: false,
            tolerance: None,
            generated_ids: Vec::new(),
        }
    }

    /// The id of the statement at this position.
    pub fn statement_id(&self, at: usize) -> i32 {
        let own = self.statement_ids.get(at).copied();
        own.unwrap_or_else(|| i32::try_from(at).expect("the number of statements is limited"))
    }

    /// The statements for many documents, except a last one, with their positions.
    pub fn followed_multi_writes(&self) -> impl Iterator<Item = (usize, &WriteStatement)> {
        self.statements.iter().enumerate().rev().skip(1).filter(|(_, statement)| statement.is_multi())
    }

    /// The command with only the statements at these positions. They keep their ids.
    pub fn part(&self, positions: &[usize]) -> WriteCommand {
        let is_generated = |new: &usize| self.generated_ids.binary_search(&positions[*new]).is_ok();
        WriteCommand {
            namespace: self.namespace.clone(),
            statements: positions.iter().filter_map(|at| self.statements.get(*at)).cloned().collect(),
            ordered: self.ordered,
            statement_ids: positions.iter().map(|at| self.statement_id(*at)).collect(),
            counts: self.counts,
            tolerance: self.tolerance,
            generated_ids: (0..positions.len()).filter(is_generated).collect(),
        }
    }
}

/// The reply to `insert`, `update` and `delete`.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct WriteReply {
    /// Documents inserted, matched (upserts included) or deleted.
    #[n(0)]
    pub n: u64,
    /// Documents that an update changed.
    #[n(1)]
    pub n_modified: u64,
    /// Statement index and `_id` of each upserted document.
    #[cbor(n(2), with = "document::cbor")]
    pub upserted: Vec<(usize, Bson)>,
    /// Statement index and error of each statement that failed.
    #[cbor(n(3), with = "document::cbor")]
    pub write_errors: Vec<(usize, Error)>,
    /// The ids of statements that were executed before. The reply has their recorded results (`retriedStmtIds`).
    #[n(4)]
    pub retried_statement_ids: Vec<i32>,
    /// If the command requests them, the counts of each statement that was executed. Those of one statement add up: each
    /// shard has its own.
    #[cbor(n(10), default)]
    pub counts: Vec<StatementCount>,
}

impl WriteReply {
    /// Adds the error of a statement. After the first errors, a long one is shortened, so that those of the largest batch fit into
    /// a message. Drivers show that of the first statement, which may arrive late.
    pub fn add_error(&mut self, index: usize, mut error: Error) {
        const WHOLE_ERRORS_MAX: usize = 1_000;
        let earlier = &self.write_errors;
        let is_full = || {
            earlier.len() >= WHOLE_ERRORS_MAX
                || earlier.iter().map(|(_, error)| error.size_bytes()).sum::<usize>()
                    > base::limits::ERRORS_BYTES_MAX
        };
        if earlier.iter().rev().any(|(other, _)| *other < index) {
            if is_long(&error) && is_full() {
                shorten(&mut error);
            }
        } else if is_full()
            && let Some((_, displaced)) = self.write_errors.iter_mut().min_by_key(|(other, _)| *other)
        {
            shorten(displaced);
        }
        self.write_errors.push((index, error));
    }

    /// Shortens the long errors for which there are no `bytes_left`, as one of several replies to a command.
    pub fn fit_errors(&mut self, bytes_left: &mut usize) {
        for (_, error) in self.write_errors.iter_mut().filter(|(_, error)| is_long(error)) {
            if *bytes_left == 0 {
                shorten(error);
            }
            *bytes_left = bytes_left.saturating_sub(error.size_bytes());
        }
    }
}

/// What a shortened error keeps.
const MESSAGE_BYTES_MAX: usize = 160;
const DETAILS_BYTES_MAX: usize = 128;

fn is_long(error: &Error) -> bool {
    error.size_bytes() > MESSAGE_BYTES_MAX + DETAILS_BYTES_MAX
}

/// A duplicate keeps the key of its index if that is short, by which the router orders the further inserts.
fn shorten(error: &mut Error) {
    error.message.truncate(error.message.floor_char_boundary(MESSAGE_BYTES_MAX));
    error.message.shrink_to_fit();
    if let Some(details) = error.details.take_if(|details| details.len() > DETAILS_BYTES_MAX) {
        let pattern = document::RawDoc::new(&details).get("keyPattern").map(|pattern| pattern.to_bson());
        let kept = pattern.and_then(|pattern| bson::doc! { "keyPattern": pattern }.to_vec().ok());
        error.details = kept.filter(|kept| kept.len() <= DETAILS_BYTES_MAX).map(Vec::into_boxed_slice);
    }
}

/// The documents of one statement of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct StatementCount {
    /// The position of the statement in the command.
    #[n(0)]
    pub at: usize,
    /// Like [`WriteReply::n`].
    #[n(1)]
    pub n: u64,
    /// Like [`WriteReply::n_modified`].
    #[n(2)]
    pub n_modified: u64,
}

/// `findAndModify`.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct FindAndModifyCommand {
    /// The collection.
    #[n(0)]
    pub namespace: Namespace,
    /// The update or delete of one document. The projection of its target applies to the returned document.
    #[n(1)]
    pub statement: WriteStatement,
    /// `new`: return the document after the update.
    #[n(2)]
    pub return_new: bool,
}

/// The reply to `findAndModify`.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct FindAndModifyReply {
    /// The document before or after the change, projected. `None` for null.
    #[n(0)]
    pub value: Option<DocBuf>,
    /// Documents matched, or inserted by the upsert, or removed: 0 or 1.
    #[n(1)]
    pub n: u64,
    /// Whether an existing document was updated. `None` for a remove.
    #[n(2)]
    pub updated_existing: Option<bool>,
    /// `_id` of the upserted document.
    #[cbor(n(3), with = "document::cbor")]
    pub upserted: Option<Bson>,
    /// Whether this is the recorded result of an earlier attempt.
    #[n(4)]
    pub retried: bool,
}

/// `find`.
#[derive(Clone, Debug)]
pub struct FindCommand {
    /// The collection.
    pub namespace: Namespace,
    /// Which documents to read, and what to return of them.
    pub read: Box<ReadSpec>,
    /// `batchSize`. `None` for the default size of a first batch.
    pub batch_size: Option<u64>,
    /// `singleBatch`: close the cursor after the first batch.
    pub single_batch: bool,
    /// `tailable`: keep the cursor open after the last document of a capped collection.
    pub tailable: Option<Tailable>,
}

/// The options of a tailable cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tailable {
    /// `awaitData`: requests for more wait for new documents.
    pub waits: bool,
}

impl FindCommand {
    /// A find with the default batch size.
    pub fn new(namespace: Namespace, read: ReadSpec) -> FindCommand {
        FindCommand { namespace, read: Box::new(read), batch_size: None, single_batch: false, tailable: None }
    }
}

/// The id of a cursor. In the wire protocol, 0 means that there is no cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(transparent)]
pub struct CursorId(#[n(0)] pub i64);

/// One batch of a cursor.
#[derive(Clone, Debug)]
pub struct CursorReply {
    /// The cursor for the next batch. `None` if this is the last one.
    pub cursor: Option<CursorId>,
    /// The namespace that `getMore` must name.
    pub namespace: String,
    /// The documents.
    pub batch: Vec<DocBuf>,
    /// The memory of the documents in the node's budget.
    pub memory: Reservation,
    /// The time of the snapshot that was read. `None` without read concern `snapshot`.
    pub read_time: Option<Timestamp>,
    /// Of a change stream: `postBatchResumeToken`.
    pub resume_token: Option<DocBuf>,
}

/// The result of `distinct`.
#[derive(Clone, Debug, Default)]
pub struct DistinctReply {
    /// The values.
    pub values: Vec<Bson>,
    /// See [`CursorReply::read_time`].
    pub read_time: Option<Timestamp>,
}

/// `getMore`.
#[derive(Clone, Debug)]
pub struct GetMoreCommand {
    /// The cursor.
    pub cursor: CursorId,
    /// The namespace that the client gave. It must be that of the cursor.
    pub namespace: String,
    /// `batchSize`. `None` for as much as fits into a batch.
    pub batch_size: Option<u64>,
}

/// One shard's part of a read. The shard finds, sorts, limits and projects its documents.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct ScanCommand {
    /// The collection's name, for messages and cursors.
    #[n(0)]
    pub namespace: Namespace,
    /// Which documents to read, and what to return of them.
    #[n(1)]
    pub read: Box<ReadSpec>,
    /// Sent empty, because the last release requires the field. That release fills it until it knows the cluster's version, and is refused.
    #[cbor(n(2), with = "document::cbor")]
    pub pipeline: Vec<Bson>,
    /// Whether to return the sort key of each document. The router merges the results of several shards by them.
    #[n(3)]
    pub ranked: bool,
    /// The position after which to continue (`query::position`). It may come from another shard.
    #[cbor(n(4), with = "base::cbor::bytes")]
    pub after: Option<Bytes>,
    /// Restricts the read to documents that are in all of these scopes.
    #[n(5)]
    pub scopes: Vec<HashScope>,
    /// The size of the first batch.
    #[n(6)]
    pub size: ScanSize,
    /// Whether to open a cursor if there is more than one batch.
    #[n(7)]
    pub keep: bool,
    /// For a tailable cursor: for how many milliseconds to wait if there are no documents after the position. `None` for other
    /// reads.
    #[n(8)]
    pub tail_wait_ms: Option<u64>,
    /// Whether to return the metadata of each document, because the router's stages need it.
    #[cbor(n(9), default)]
    pub annotated: bool,

    /// The stages that the shard applies to the documents of `read`.
    #[n(11)]
    pub stages: Option<Vec<query::tree::StageSpec>>,
    /// Further shards that are read as one with this one, in the order of their hashes, each with the version of the shard map by
    /// which it was routed.
    #[n(12)]
    pub others: Option<Vec<(base::ShardId, base::Epoch)>>,
}

impl ScanCommand {
    /// The scan of one whole shard for a read without stages. The sender sets its size.
    pub fn new(namespace: Namespace, read: Box<ReadSpec>) -> ScanCommand {
        ScanCommand {
            namespace,
            read,
            pipeline: Vec::new(),
            ranked: false,
            after: None,
            scopes: Vec::new(),
            size: ScanSize { documents_max: 0, bytes_max: base::limits::BATCH_BYTES_MAX as u64 },
            keep: false,
            tail_wait_ms: None,
            annotated: false,

            stages: None,
            others: None,
        }
    }
}

/// The limits of one batch of a scan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ScanSize {
    /// Maximum number of documents.
    #[n(0)]
    pub documents_max: u64,
    /// Maximum bytes of documents. The first document may exceed it.
    #[n(1)]
    pub bytes_max: u64,
}

/// The bytes that the array of a reply takes for this many documents in addition to their own, as far as they exceed what a
/// message has left beside a full batch. Each has a type, its position as text, and a terminator.
pub fn array_overhead(documents: usize) -> usize {
    const ELEMENT_BYTES_MAX: usize = 9;
    const FREE_BYTES: usize = 4 * 1024;
    (documents * ELEMENT_BYTES_MAX).saturating_sub(FREE_BYTES)
}

/// One batch of a scan.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct ScanReply {
    /// The documents.
    #[n(0)]
    pub documents: Vec<DocBuf>,
    /// Their sort keys, if requested.
    #[cbor(n(1), with = "base::cbor::bytes")]
    pub sort_keys: Vec<Bytes>,
    /// The position after these documents, where the scan continues.
    #[cbor(n(2), with = "base::cbor::bytes")]
    pub position: Bytes,
    /// The cursor for the next batch, on the node that sent this reply.
    #[n(3)]
    pub cursor: Option<CursorId>,
    /// Whether this is the last batch.
    #[n(4)]
    pub is_done: bool,
    /// What the replicas of the scan's other shards had applied.
    #[n(5)]
    pub others_applied: Option<Vec<(base::ShardId, base::LogIndex)>>,
}

/// Decodes a batch. Either all documents have sort keys, or none has.
pub(crate) fn decode_scan_reply<C>(
    decoder: &mut Decoder<'_>,
    context: &mut C,
) -> Result<ScanReply, minicbor::decode::Error> {
    let reply = ScanReply::decode(decoder, context)?;
    match (reply.documents.len(), reply.sort_keys.len()) {
        (_, 0) => Ok(reply),
        (documents, sort_keys) if documents == sort_keys => Ok(reply),
        (documents, sort_keys) => {
            let message = format!("the batch has {documents} documents and {sort_keys} sort keys");
            Err(minicbor::decode::Error::message(message))
        }
    }
}

/// `count`.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct CountCommand {
    /// The collection.
    #[n(0)]
    pub namespace: Namespace,
    /// Which documents to count.
    #[n(1)]
    pub read: ReadSpec,
}

/// `distinct`.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct DistinctCommand {
    /// The collection.
    #[n(0)]
    pub namespace: Namespace,
    /// `key`: the path of the values.
    #[n(1)]
    pub key: String,
    /// Which documents to read.
    #[n(2)]
    pub read: ReadSpec,
}

/// `aggregate` on a collection.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct AggregateCommand {
    /// The collection.
    #[n(0)]
    pub namespace: Namespace,
    /// The stages.
    #[cbor(n(1), with = "document::cbor")]
    pub pipeline: Vec<Bson>,
    /// The hint and the variables. The stages replace the other fields.
    #[n(2)]
    pub read: ReadSpec,
    /// `cursor.batchSize`; `None` for the default of the first batch.
    #[n(3)]
    pub batch_size: Option<u64>,
}

impl AggregateCommand {
    /// Whether it ends with `$out` or `$merge`.
    pub fn writes(&self) -> bool {
        let last = self.pipeline.last().and_then(Bson::as_document);
        last.is_some_and(|stage| stage.contains_key("$out") || stage.contains_key("$merge"))
    }
}

/// The verbosity of `explain`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(map)]
pub enum Verbosity {
    /// The plan only.
    #[n(0)]
    QueryPlanner,
    /// Also executes the plan, and counts its work.
    #[n(1)]
    ExecutionStats,
    /// Also reports the rejected plans.
    #[n(2)]
    AllPlansExecution,
}

/// The command that `explain` describes.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum ExplainCommand {
    /// How a command other than `aggregate` finds its documents.
    #[n(0)]
    Read {
        /// The collection.
        #[n(0)]
        namespace: Namespace,
        /// The read that the command contains.
        #[n(1)]
        read: ReadSpec,
    },
    /// An aggregation.
    #[n(1)]
    Aggregate(#[n(0)] AggregateCommand),
    /// A count.
    #[n(2)]
    Count(#[n(0)] CountCommand),
    /// A statement that updates or deletes documents.
    #[n(3)]
    Write {
        /// The collection.
        #[n(0)]
        namespace: Namespace,
        /// The statement.
        #[n(1)]
        statement: WriteStatement,
    },
}

impl ExplainCommand {
    /// The read of a query, or the options of a pipeline.
    pub fn options(&self) -> Option<&ReadSpec> {
        match self {
            ExplainCommand::Aggregate(command) => Some(&command.read),
            other => other.read(),
        }
    }

    /// The collection of the command.
    pub fn namespace(&self) -> &Namespace {
        match self {
            ExplainCommand::Read { namespace, .. } | ExplainCommand::Write { namespace, .. } => namespace,
            ExplainCommand::Aggregate(command) => &command.namespace,
            ExplainCommand::Count(command) => &command.namespace,
        }
    }

    /// How a command other than `aggregate` finds its documents.
    pub fn read(&self) -> Option<&ReadSpec> {
        match self {
            ExplainCommand::Read { read, .. } => Some(read),
            ExplainCommand::Aggregate(_) => None,
            ExplainCommand::Count(command) => Some(&command.read),
            ExplainCommand::Write { statement, .. } => statement.target(),
        }
    }
}

/// `create`.
#[derive(Clone, Debug)]
pub struct CreateCommand {
    /// The new collection.
    pub namespace: Namespace,
    /// Its options.
    pub options: CollectionOptions,
}

/// A function that returns the new options of a collection for its current ones.
pub type OptionsChange<'c> =
    dyn for<'a> Fn(&'a CollectionOptions) -> Result<CollectionOptions> + Send + Sync + 'c;

/// `renameCollection`.
#[derive(Clone, Debug)]
pub struct RenameCommand {
    /// The collection.
    pub from: Namespace,
    /// Its new name, which may be in another database.
    pub to: Namespace,
    /// What to do with a collection that has the new name.
    pub target: RenameTarget,
}

/// What a rename does with a collection that already has the new name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenameTarget {
    /// The rename fails.
    Keep,
    /// It is dropped.
    Drop,
    /// It is dropped if it has this UUID, and the rename fails if there is no such collection.
    DropWithUuid([u8; 16]),
    /// It is dropped. Both may be time series, which clients cannot rename.
    Replace,
}

/// `create` with `viewOn`.
#[derive(Clone, Debug)]
pub struct CreateViewCommand {
    /// The new view.
    pub namespace: Namespace,
    /// The collection or view that it reads, in the same database.
    pub view_on: String,
    /// The stages that it applies.
    pub pipeline: Vec<Bson>,
    /// How strings compare in all operations on it.
    pub collation: Collation,
}

/// The properties of a view that `collMod` changes. The others stay.
#[derive(Clone, Debug, Default)]
pub struct ViewChange {
    /// The collection or view that it reads.
    pub view_on: Option<String>,
    /// The stages that it applies.
    pub pipeline: Option<Vec<Bson>>,
}

/// `createIndexes`.
#[derive(Clone, Debug)]
pub struct CreateIndexesCommand {
    /// The collection. It is created if it does not exist.
    pub namespace: Namespace,
    /// The indexes.
    pub indexes: Vec<IndexSpec<()>>,
}

/// The reply to `createIndexes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CreateIndexesReply {
    /// The number of indexes before the command.
    pub num_indexes_before: usize,
    /// The number of indexes after the command.
    pub num_indexes_after: usize,
    /// Whether the command created the collection.
    pub created_collection: bool,
}

/// `collMod` of an index.
#[derive(Clone, Debug)]
pub struct ChangeIndexCommand {
    /// The collection.
    pub namespace: Namespace,
    /// The index: one name or a key pattern.
    pub index: IndexSelector,
    /// What to change. `None` keeps an option.
    pub change: IndexChange,
    /// Whether to only check that the index can become unique.
    pub dry_run: bool,
}

/// The options of an index that can be changed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IndexChange {
    /// The seconds after which documents expire.
    pub expire_after_s: Option<i32>,
    /// Whether the planner ignores it.
    pub hidden: Option<bool>,
    /// Whether it refuses new duplicates.
    pub prepare_unique: Option<bool>,
    /// Whether it becomes unique. It never ceases to be.
    pub unique: bool,
}

/// The options of an index before and after `collMod`.
#[derive(Clone, Debug, PartialEq)]
pub struct ChangedIndex {
    /// Before.
    pub before: IndexOptions,
    /// After.
    pub after: IndexOptions,
}

/// Selects the indexes that `dropIndexes` drops.
#[derive(Clone, Debug, PartialEq)]
pub enum IndexSelector {
    /// `"*"`: all except the one on `_id`.
    All,
    /// One or several names.
    Names(Vec<String>),
    /// A key pattern.
    Key(Vec<(String, KeyKind)>),
}

/// What a view reads.
#[derive(Clone, Debug, PartialEq)]
pub struct ViewDefinition {
    /// The collection or view of the same database.
    pub view_on: String,
    /// The stages.
    pub pipeline: Vec<Bson>,
}

/// An entry of `listDatabases`.
#[derive(Clone, Debug, PartialEq)]
pub struct DatabaseInfo {
    /// Its name.
    pub name: String,
    /// Bytes on disk.
    pub size_on_disk_bytes: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn late_errors_of_early_statements_leave_few_whole() {
        let mut reply = WriteReply::default();
        for index in (0..3_000).rev() {
            reply.add_error(index, Error::bad_value("x".repeat(if index % 2 == 0 { 1_000 } else { 1 })));
        }
        let whole = Vec::from_iter(reply.write_errors.iter().filter(|(_, error)| is_long(error)));
        assert_eq!((whole.len(), whole.last().map(|(index, _)| *index)), (500, Some(0)));
    }
}
