//! A shard's change log: its events, and how they are stored (`docs/internals/formats/CHANGE_LOGS.md`, `docs/decisions/043-change-streams.md`).
//!
//! A write adds its events to the entry that has its documents (`evaluate::events`). They are stored in records, each under the
//! position of its last event. The archive has the logs of ended shards in the same form.
//!
//! Always holds: a log has every event after [`LogHead::trimmed`]. The events of a record have one time and one shard.

mod archive;
mod history;
mod read;
mod trim;

use base::{EventPosition, ShardId, Stamp, Timestamp};
use bytes::Bytes;
use document::DocBuf;
use minicbor::{Decode, Encode};
use storage::{KeyRange, Result, View};

pub use self::archive::{ARCHIVE_BATCH_BYTES, ArchiveBatch, ArchivedRecord, archive_batch};
pub use self::history::{Authors, HistoryRead, Past, Selection};
pub use self::read::{LogPage, LogRead, history_lost, read};
pub use self::trim::{LogTrim, TrimLimits, heads, plan_trim};
use crate::encoding::{self, TAG_ARCHIVED, TAG_EVENT};
use crate::reader::Reader;
use crate::transaction_id::TransactionId;

/// The key of the head of a shard's own log. The head of an archived one has the id of its shard after it.
const HEAD_KEY: &[u8] = b"mlog";
/// The bytes of an event besides its documents, roughly.
const EVENT_OVERHEAD_BYTES: usize = 48;
/// The bytes of a stamp besides its author.
const STAMP_BYTES: usize = 24;

/// The change of one document.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct Event {
    /// What has happened.
    #[n(0)]
    pub change: Change,
    /// Its `_id` and its shard key before the change. `None` if that is only the `_id` of the document in `change`.
    #[n(1)]
    pub key: Option<DocBuf>,
    /// The document before the change, if its collection keeps images.
    #[n(2)]
    pub before: Option<DocBuf>,
    /// Its statement, if the cluster keeps a history.
    #[n(3)]
    pub stamp: Option<Stamp>,
    /// What it has overwritten, unless `before` has that.
    #[n(4)]
    pub past: Option<Past>,
    /// The paths that a statement for one document has written with the values that they had. Since the cluster's version 27.
    #[n(5)]
    pub rewritten: Option<Vec<String>>,
}

/// What has happened to a document.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub enum Change {
    /// It was inserted.
    #[n(0)]
    Insert(#[n(0)] DocBuf),
    /// It was replaced by this one.
    #[n(1)]
    Replace(#[n(0)] DocBuf),
    /// It was updated.
    #[n(2)]
    Update {
        /// See `document::diff`.
        #[n(0)]
        diff: DocBuf,
        /// The CRC-32 of the new version.
        #[n(1)]
        checksum: u32,
    },
    /// It was deleted.
    #[n(3)]
    Delete,
}

impl Event {
    /// An event without an image and without a history.
    pub fn new(change: Change, key: Option<DocBuf>) -> Event {
        Event { change, key, before: None, stamp: None, past: None, rewritten: None }
    }

    /// The event of an update that has changed nothing. Only the history has it.
    pub fn unchanged(key: Option<DocBuf>) -> Event {
        Event::new(Change::Update { diff: history::empty_document(), checksum: 0 }, key)
    }

    /// Whether it is [`Event::unchanged`].
    pub fn is_unchanged(&self) -> bool {
        self.rewritten.is_some()
            && matches!(&self.change, Change::Update { diff, .. } if diff.as_raw().iter().next_element().is_none())
    }

    /// Whether it is the event of a delete that has found no document with its `_id`: an unchanged one without a path.
    pub fn is_missed_delete(&self) -> bool {
        self.is_unchanged() && self.rewritten.as_ref().is_some_and(Vec::is_empty)
    }

    /// A document with the `_id` and the shard key that the changed one had.
    pub fn identity(&self) -> Option<&DocBuf> {
        match (&self.key, &self.change) {
            (Some(key), _) | (None, Change::Insert(key)) => Some(key),
            (None, _) => None,
        }
    }

    /// About as many bytes as it takes.
    pub fn size_bytes(&self) -> usize {
        let main = match &self.change {
            Change::Insert(document) | Change::Replace(document) | Change::Update { diff: document, .. } => {
                Some(document)
            }
            Change::Delete => None,
        };
        let documents = main.into_iter().chain(&self.key).chain(&self.before);
        let documents = documents.chain(self.past.as_ref().and_then(Past::document));
        let stamp_bytes = self.stamp.as_ref().map_or(0, |stamp| STAMP_BYTES + stamp.author.size_bytes());
        let path_bytes: usize =
            self.rewritten.iter().flatten().map(|path| size_of::<String>() + path.len()).sum();
        EVENT_OVERHEAD_BYTES
            + stamp_bytes
            + path_bytes
            + documents.map(|document| document.bytes().len()).sum::<usize>()
    }

    /// The document after the change. `None` after a delete, and after an update without an image.
    pub fn after(&self) -> Option<DocBuf> {
        match &self.change {
            Change::Insert(document) | Change::Replace(document) => Some(document.clone()),
            Change::Update { diff, checksum } => {
                document::diff::apply(self.before.as_ref()?.as_raw(), diff.as_raw())
                    .filter(|after| crc32fast::hash(after.bytes()) == *checksum)
            }
            Change::Delete => None,
        }
    }
}

/// An event as readers get it.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub struct LoggedEvent {
    /// Its position.
    #[n(0)]
    pub position: EventPosition,
    /// The wall clock of the leader that wrote it, in milliseconds since 1970.
    #[n(1)]
    pub wall_ms: i64,
    /// The event.
    #[n(2)]
    pub event: Event,
    /// The client's transaction, with the session as the client calls it.
    #[n(3)]
    pub transaction: Option<TransactionId>,
}

/// The value of a record.
#[derive(Debug, Default, Encode, Decode)]
#[cbor(array)]
pub(crate) struct Record {
    #[n(0)]
    pub(crate) wall_ms: i64,
    #[n(1)]
    pub(crate) events: Vec<StoredEvent>,
}

/// An event in a record. The key of the record has the rest of its position.
#[derive(Debug, Encode, Decode)]
#[cbor(array)]
pub(crate) struct StoredEvent {
    #[n(0)]
    pub(crate) command: u32,
    #[n(1)]
    pub(crate) number: u64,
    #[n(2)]
    pub(crate) event: Event,
    #[n(3)]
    pub(crate) transaction: Option<TransactionId>,
}

/// One of the logs in a keyspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(array)]
pub enum LogId {
    /// That of the shard itself.
    #[n(0)]
    Own,
    /// In the archive: that of an ended shard.
    #[n(1)]
    Archived(#[n(0)] ShardId),
}

impl LogId {
    pub(crate) fn key(self, position: EventPosition) -> Bytes {
        match self {
            LogId::Own => [&[TAG_EVENT][..], &position.to_bytes()].concat(),
            LogId::Archived(shard) => {
                [&[TAG_ARCHIVED][..], &shard.get().to_be_bytes(), &position.to_bytes()].concat()
            }
        }
        .into()
    }

    /// The records with the events from a position on.
    fn range(self, from: EventPosition) -> KeyRange {
        KeyRange::new(self.key(from), self.key(EventPosition::first_at(Timestamp::from_u64(u64::MAX))))
    }

    pub(crate) fn head_key(self) -> Bytes {
        match self {
            LogId::Own => HEAD_KEY.into(),
            LogId::Archived(shard) => [HEAD_KEY, &shard.get().to_be_bytes()].concat().into(),
        }
    }
}

/// About as many bytes as a shard's own log takes in the store.
pub fn stored_bytes(view: &dyn View) -> Result<u64> {
    view.size_bytes(&KeyRange::prefix(vec![TAG_EVENT]))
}

/// The position of the last event in the record with this key.
fn position_of(key: &[u8]) -> Result<EventPosition> {
    let position =
        key.last_chunk::<{ EventPosition::BYTES }>().and_then(|bytes| EventPosition::from_bytes(bytes));
    position.ok_or_else(|| encoding::damaged(key, "is not a record of a change log"))
}

/// The state of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct LogHead {
    /// The size of its records.
    #[cbor(n(0), decode_with = "base::cbor::counter")]
    pub bytes: u64,
    /// None of them is older.
    #[n(1)]
    pub oldest: Timestamp,
    /// The newest event that it has ever had.
    #[n(2)]
    pub newest: Option<EventPosition>,
    /// The newest event that it has lost.
    #[n(3)]
    pub trimmed: Option<EventPosition>,
    /// Of an archived log: whether it was copied to its end.
    #[cbor(n(4), default)]
    pub is_copied: bool,
}

impl LogHead {
    /// That of a log. Empty if the keyspace has none.
    pub fn read(reader: &dyn Reader, log: LogId) -> Result<LogHead> {
        let key = log.head_key();
        reader.get(&key)?.map_or(Ok(LogHead::default()), |value| LogHead::from_record(&key, &value))
    }

    fn from_record(key: &[u8], value: &[u8]) -> Result<LogHead> {
        minicbor::decode(encoding::decode_record(key, value)?)
            .map_err(|error| encoding::damaged(key, &format!("is not the head of a change log: {error}")))
    }

    pub(crate) fn to_record(self) -> Bytes {
        encoding::encode_as_record(&self, 96)
    }

    /// Counts a new record.
    pub(crate) fn add(&mut self, position: EventPosition, bytes: usize) {
        self.oldest = if self.bytes == 0 { position.time } else { self.oldest.min(position.time) };
        self.bytes += bytes as u64;
        self.newest = self.newest.max(Some(position));
    }

    /// Where its records begin.
    fn start(&self) -> EventPosition {
        self.trimmed.map_or(EventPosition::first_at(Timestamp::default()), EventPosition::next)
    }
}

/// An event of a transaction that is not committed yet.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub enum PendingEvent {
    /// As its statement has made it.
    #[n(0)]
    Made(#[n(0)] Event),
    /// The insert of the document with this key, which the transaction does not change again. So it is not sent twice.
    #[n(1)]
    Insert(#[cbor(n(0), with = "base::cbor::bytes")] Bytes),
}

impl PendingEvent {
    /// About as many bytes as it takes.
    pub fn size_bytes(&self) -> usize {
        match self {
            PendingEvent::Made(event) => event.size_bytes(),
            PendingEvent::Insert(key) => EVENT_OVERHEAD_BYTES + key.len(),
        }
    }
}

/// The events of a transaction in one shard.
#[derive(Clone, Debug, Default, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct TransactionEvents {
    /// See [`LoggedEvent::transaction`].
    #[n(0)]
    pub transaction: Option<TransactionId>,
    /// Each with its number in the whole transaction. Without any, the shard derives them from the changed documents.
    #[n(1)]
    pub events: Vec<(u64, PendingEvent)>,
    /// The stamp of the events that the shard makes itself.
    #[n(2)]
    pub stamp: Option<Stamp>,
}
