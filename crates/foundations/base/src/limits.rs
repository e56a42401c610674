//! The limits of the whole product. A limit is checked before memory is allocated for the data that it limits.

use std::time::Duration;

/// Largest document a client may store, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Largest document that the server itself creates (replies, pipeline results), in bytes.
pub const DOCUMENT_INTERNAL_BYTES_MAX: usize = DOCUMENT_BYTES_MAX + 16 * 1024;
/// Largest wire message including its header, in bytes.
pub const MESSAGE_BYTES_MAX: usize = 48_000_000;
/// Deepest nesting of documents and arrays in a stored document, which is the first level itself.
pub const NESTING_MAX: usize = 180;
/// Deepest nesting of a command.
pub const COMMAND_NESTING_MAX: usize = 201;
/// Deepest nesting of a value that an expression computes, and the most parts of a path.
pub const COMPUTED_NESTING_MAX: usize = 200;
/// The stack of a thread that parses or evaluates commands. It holds every recursion at these limits, also in an unoptimised build.
/// Only the pages that are used take memory.
pub const STACK_BYTES: usize = 16 * 1024 * 1024;
/// Most write statements in one command.
pub const WRITE_BATCH_MAX: usize = 100_000;
/// Longest regular expression pattern, in bytes.
pub const REGEX_BYTES_MAX: usize = 16_384;
/// Steps a backtracking regular expression may take for one value.
pub const REGEX_BACKTRACK_MAX: usize = 1_000_000;
/// Longest namespace (`database.collection`), in bytes.
pub const NAMESPACE_BYTES_MAX: usize = 255;
/// Longest database name, in bytes.
pub const DATABASE_NAME_BYTES_MAX: usize = 63;
/// Most indexes of one collection, including the one on `_id`.
pub const INDEXES_MAX: usize = 64;
/// Largest specification of an index, in bytes. Every node decodes it with each change of the collection's record.
pub const INDEX_SPEC_BYTES_MAX: usize = 64 * 1024;
/// Most fields of a compound index.
pub const INDEX_FIELDS_MAX: usize = 32;
/// Most index entries that one document may have in one index.
pub const INDEX_KEYS_PER_DOCUMENT_MAX: usize = 100_000;
/// Longest key of a document or an index entry, in bytes. The store encodes the length of a key in 16 bits.
pub const KEY_BYTES_MAX: usize = 65_000;
/// The errors of a write keep their long messages and details until they have so many bytes together.
pub const ERRORS_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Largest key by which a document is sorted, in bytes. Several fields can have the same large value, and a collation can expand it.
pub const SORT_KEY_BYTES_MAX: usize = 3 * DOCUMENT_BYTES_MAX;
/// Most stages of an aggregation pipeline.
pub const PIPELINE_STAGES_MAX: usize = 1_000;
/// Most pipelines of one `$facet` stage. They all run at the same time.
pub const FACETS_MAX: usize = 10_000;
/// Deepest nesting of pipelines within stages.
pub const SUB_PIPELINES_MAX: usize = 20;
/// Most views between a view and its collection.
pub const VIEW_DEPTH_MAX: usize = 20;
/// Most memory of one blocking sort or group, in bytes. Beyond it, the stage spills, or fails with code 292 if it must not.
pub const SORT_MEMORY_BYTES_MAX: usize = 100 * 1024 * 1024;
/// Most bytes in the temporary files of all sorts and groups of a node that exceed their memory.
pub const TEMPORARY_FILES_BYTES_MAX: u64 = 32 * 1024 * 1024 * 1024;
/// Most memory of all values that an evaluation holds at a time, and of what a parsed command consists of, in bytes. A
/// command that needs more fails with code 146.
pub const VALUE_MEMORY_BYTES_MAX: usize = 256 * 1024 * 1024;
/// Documents in the first batch of a cursor if the client does not set `batchSize`.
pub const FIRST_BATCH_DOCUMENTS: usize = 101;
/// Most bytes of documents in one batch of a cursor.
pub const BATCH_BYTES_MAX: usize = DOCUMENT_BYTES_MAX;
/// Most open cursors of all clients of a node.
pub const CURSORS_MAX: usize = 50_000;
/// Most open cursors of one connection.
pub const CURSORS_PER_CONNECTION_MAX: usize = 1_000;
/// Idle time after which a cursor is closed, in milliseconds.
pub const CURSOR_IDLE_MS_MAX: u64 = 10 * 60 * 1000;
/// The age at which a cursor's read view gives way to an erasure or a full disk, and a join opens a new one, in milliseconds.
pub const READ_VIEW_AGE_MS_MAX: u64 = 60 * 1000;
/// How long a node keeps the states of a snapshot that nobody reads, in milliseconds. Later reads of it fail.
pub const READ_TIME_IDLE_MS_MAX: u64 = 60 * 1000;
/// On a disk that is nearly full, a node gives up the snapshots since which it has applied so many bytes. The store cannot free the
/// versions that these changes replace.
pub const READ_TIME_BYTES_MAX: u64 = 512 * 1024 * 1024;
/// Most snapshots whose states a node keeps at the same time. Further ones replace the oldest.
pub const READ_TIMES_MAX: usize = 16_384;
/// Idle time after which a session and its retry record expire, in milliseconds.
pub const SESSION_IDLE_MS_MAX: u64 = 30 * 60 * 1000;
/// How long a transaction may take, and how long a large transaction may pause.
pub const TRANSACTION_LIFETIME: Duration = Duration::from_secs(60);
/// How long a transaction may take whose writes the shards have staged.
pub const LARGE_TRANSACTION_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// Most documents that a transaction can write.
pub const TRANSACTION_DOCUMENTS_MAX: u64 = 1_000_000;
/// Most bytes of BSON that a transaction can write.
pub const TRANSACTION_DOCUMENT_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Most bytes that a transaction can stage: also index entries, events, and versions that it has replaced.
pub const TRANSACTION_STAGED_BYTES_MAX: u64 = 4 * 1024 * 1024 * 1024;
/// How far the clock of another node may be ahead of this node's, in milliseconds. Messages of a node beyond that are
/// rejected.
pub const CLOCK_AHEAD_MS_MAX: i64 = 10 * 60 * 1000;
/// How far a cluster time that a client sends may be ahead of this node's wall clock, in milliseconds. A later one is
/// ignored.
pub const CLUSTER_TIME_AHEAD_MS_MAX: i64 = 5 * 60 * 1000;
/// Most client connections of one node.
pub const CONNECTIONS_MAX: usize = 65_536;
/// Most bytes of keys and values in one Raft entry. An entry with a single write may be larger.
pub const ENTRY_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Most bytes of writes of one shard that are proposed but not applied. Further writes wait.
pub const SHARD_IN_FLIGHT_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Entries of a shard's Raft log that are kept for slow followers after the store has made them durable.
pub const RAFT_LOG_ENTRIES_MAX: u64 = 20_000;
/// Bytes of a shard's Raft log after which it is compacted.
pub const RAFT_LOG_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Bytes of applied but not flushed writes after which the store is flushed without waiting for the timer.
pub const STORE_UNFLUSHED_BYTES_MAX: u64 = 64 * 1024 * 1024;
/// Most requests that wait in the mailbox of one owner loop. Further senders wait.
pub const MAILBOX_REQUESTS_MAX: usize = 16_384;
/// Most documents that a multi-document update or delete sends to the owner loop at a time.
pub const MULTI_WRITE_BATCH: usize = 1_000;
/// Largest message between nodes, in bytes. It has room for a client's largest command, and for a Raft message with the
/// largest entry.
pub const PEER_MESSAGE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most values (numbers, strings, arrays, ...) in one message between nodes. Limits the memory that a message of many small values
/// takes when it is decoded.
pub const PEER_MESSAGE_VALUES_MAX: usize = 8 * 1024 * 1024;
/// Most bytes of Raft messages, and most bytes of requests, in one frame between nodes. A single larger one has its own
/// frame.
pub const PEER_FRAME_BYTES: usize = 512 * 1024;
/// Most bytes of Raft messages that wait to be sent to one node. Further ones are dropped.
pub const PEER_RAFT_QUEUE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Most bytes of unanswered requests to one node. Further ones wait.
pub const PEER_REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The least that a request counts towards [`PEER_REQUEST_BYTES_MAX`], in bytes. It limits the number of small
/// requests.
pub const PEER_REQUEST_BYTES_MIN: usize = 64 * 1024;
/// Most bytes of responses that wait to be sent to one node. The tasks of further ones wait.
pub const PEER_ANSWER_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Deepest nesting of documents between nodes. A client's document may be nested in a filter or an array there.
pub const PEER_NESTING_MAX: usize = 2 * NESTING_MAX;
/// Most snapshots that a node sends at the same time, and most that it receives at the same time.
pub const SNAPSHOTS_AT_A_TIME: usize = 2;
/// Free disk space below which client writes are refused, in bytes. The reserve is for compaction, which still runs
/// then: after a fast load it has used 500 MiB before it freed any space.
pub const DISK_RESERVE_BYTES_DEFAULT: u64 = 1024 * 1024 * 1024;

/// Most simultaneous connections to a node's admin address. A further one replaces the oldest without a command.
pub const ADMIN_CONNECTIONS_MAX: usize = 64;
/// Largest head of a request to a node's admin address, in bytes.
pub const ADMIN_REQUEST_BYTES_MAX: usize = 16 * 1024;
/// Longest duration of one connection to a node's admin address, in milliseconds, unless it runs a command.
pub const ADMIN_CONNECTION_MS_MAX: u64 = 10_000;

const _: () =
    assert!(DOCUMENT_BYTES_MAX * 2 < MESSAGE_BYTES_MAX, "a message has room for a document and its command");
const _: () = assert!(
    MESSAGE_BYTES_MAX + 2 * PEER_FRAME_BYTES < PEER_MESSAGE_BYTES_MAX,
    "a client's largest command fits into a message between nodes",
);
const _: () = assert!(ENTRY_BYTES_MAX < SHARD_IN_FLIGHT_BYTES_MAX, "at least one entry can be in flight");
