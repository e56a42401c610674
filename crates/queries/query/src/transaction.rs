//! What shards know of multi-document transactions.
//!
//! A transaction that has written to one shard is committed there, in one entry. If it has written to several, one of them is
//! its *anchor*: the others prepare, then the anchor decides, and then the others write or forget what they have prepared
//! (`docs/decisions/027-transactions.md`).

use base::limits::ENTRY_BYTES_MAX;
use base::{Code, CollectionId, Error, SessionId, ShardId, Timestamp};
use bytes::Bytes;
use document::{DocBuf, HashRange};
use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};
use storage::{Result, View};

use crate::ballot::Fence;
use crate::change_log::TransactionEvents;
use crate::encoding;
use crate::reader::Reader;
pub use crate::transaction_id::TransactionId;

/// Most bytes that a transaction can write without staging them (`crate::staged`): keys and values of its documents and index entries.
const TRANSACTION_BYTES_MAX: usize = 2 * ENTRY_BYTES_MAX;
/// Most documents and index entries that it can write. The shard's other writes wait while it is committed.
const TRANSACTION_KEYS_MAX: usize = 50_000;

/// Fails with `TransactionTooLarge` (257) if a transaction cannot write this much in one entry.
pub fn check_size(keys: usize, bytes: usize) -> base::Result<()> {
    if keys > TRANSACTION_KEYS_MAX || bytes > TRANSACTION_BYTES_MAX {
        let message = format!(
            "A transaction can write at most {} MiB and {TRANSACTION_KEYS_MAX} documents and index entries. Divide it.",
            TRANSACTION_BYTES_MAX >> 20
        );
        return Err(Error::new(Code::TRANSACTION_TOO_LARGE, message));
    }
    Ok(())
}

/// Names a shard even after others have replaced it: then the owner of its first hash answers in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(map)]
pub struct ShardAddress {
    /// Its collection.
    #[n(0)]
    pub collection: CollectionId,
    /// The hashes that it owned.
    #[n(1)]
    pub hashes: HashRange,
    /// The shard.
    #[n(2)]
    pub shard: ShardId,
}

/// A transaction that a shard has prepared. Its documents are under [`encoding::prepared_key`], and nobody else can write them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(array)]
pub struct Prepared {
    /// The transaction.
    #[n(0)]
    pub id: TransactionId,
    /// The time of its snapshot.
    #[n(1)]
    pub since: Timestamp,
    /// The shard that decides whether it is committed.
    #[n(2)]
    pub anchor: ShardAddress,
    /// The time of the entry that prepared it.
    #[n(3)]
    pub time: Timestamp,
}

/// Returns the value of a key of the shard.
pub(crate) type Read<'a> = dyn Fn(&[u8]) -> Result<Option<Bytes>> + 'a;

/// What a prepared transaction will write.
pub(crate) struct Waiting {
    pub(crate) changes: Vec<DocumentChange>,
    pub(crate) retried: Option<Retried>,
    pub(crate) events: Option<TransactionEvents>,
}

impl Prepared {
    /// The documents that the transaction will write, in the order of their keys. Empty if it has staged them.
    pub fn changes(&self, view: &dyn View) -> Result<Vec<DocumentChange>> {
        Ok(self.waiting(&|key| view.get(key))?.changes)
    }

    /// What the transaction will write. Returns a fault if the shard does not have it.
    pub(crate) fn waiting(&self, read: &Read<'_>) -> Result<Waiting> {
        let key = encoding::prepared_key(self.since, self.id);
        match read(&key)?.map(|value| PreparedRecord::decode(&key, &value)).transpose()? {
            Some(PreparedRecord::Waiting(changes, retried, events)) => {
                Ok(Waiting { changes, retried, events })
            }
            _ => Err(encoding::damaged(&key, "is not a transaction that waits for its decision")),
        }
    }
}

/// A transaction that its anchor has committed, as long as another shard may not know that.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
#[cbor(array)]
pub struct Committed {
    /// The transaction.
    #[n(0)]
    pub id: TransactionId,
    /// The time of the entry that committed it, which is the time of all its documents.
    #[n(1)]
    pub time: Timestamp,
    /// The other shards that it has written to.
    #[n(2)]
    pub others: Vec<ShardAddress>,
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub enum Decision {
    /// It was committed at this time, and another shard may not know that yet. A shard with a change log also answers so
    /// to the step that commits a transaction in it alone.
    #[n(0)]
    Committed(#[n(0)] Timestamp),
    /// It was committed, and every shard has written its documents.
    #[n(1)]
    Settled,
    /// It was aborted.
    #[n(2)]
    Aborted,
}

/// A step at the end of a transaction. Each can be repeated.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub enum TransactionStep {
    /// To the anchor, or to the only shard: commits the transaction. The other shards have prepared it.
    #[n(0)]
    Commit(#[n(0)] Vec<ShardAddress>),
    /// To another shard: checks what the transaction has written there, and keeps it until the anchor has decided.
    #[n(1)]
    Prepare(#[n(0)] ShardAddress),
    /// To the anchor: whether it has committed the transaction. If not, it never will.
    #[n(2)]
    Decide,
    /// To a shard that has prepared the transaction: when it was committed. `None` if it was aborted.
    #[n(3)]
    Resolve(#[n(0)] Option<Timestamp>),
    /// To the anchor: all other shards know that it has committed the transaction.
    #[n(4)]
    Forget,
    /// To any shard, also between statements: stages what the router has kept for it.
    #[n(5)]
    Stage,
    /// To a shard that has staged a committed transaction: waits until others can write its documents.
    #[n(6)]
    Finish,
}

/// A document that a transaction has changed.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct DocumentChange {
    /// Its key.
    #[cbor(n(0), encode_with = "base::cbor::bytes::encode", decode_with = "base::cbor::bytes::decode")]
    pub key: Bytes,
    /// The time of its version in the transaction's snapshot. `None` if it did not exist.
    #[n(1)]
    pub version: Option<Timestamp>,
    /// The new version. `None` if it is deleted.
    #[n(2)]
    pub document: Option<DocBuf>,
    /// `Some` if the transaction only depends on this version: it is checked and locked against writers, but not written, and `document` is `None`.
    #[n(3)]
    pub kept: Option<()>,
}

impl DocumentChange {
    /// The change from the version in a snapshot to a stored value.
    pub fn new(snapshot: &dyn View, key: &Bytes, value: Option<&Bytes>) -> Result<DocumentChange> {
        let decode = |value: &Bytes| encoding::decode_document(key, value);
        let (old, new) = (snapshot.get(key)?, value.map(decode).transpose()?);
        // A new version has another time in its value.
        let kept = (old.is_some() && old.as_ref() == value).then_some(());
        Ok(DocumentChange {
            key: key.clone(),
            version: old.as_ref().map(decode).transpose()?.map(|stored| stored.commit),
            document: new.filter(|_| kept.is_none()).map(|stored| stored.document),
            kept,
        })
    }

    /// That a transaction depends on the version of a document in its snapshot, or on its absence.
    pub fn of_read(snapshot: &dyn View, key: &Bytes) -> Result<DocumentChange> {
        Ok(DocumentChange {
            key: key.clone(),
            version: version(snapshot, key)?,
            document: None,
            kept: Some(()),
        })
    }

    /// Whether the commit writes or deletes the document.
    pub fn is_written(&self) -> bool {
        self.kept.is_none()
    }
}

/// The command whose statements a transaction has executed. Every shard that the transaction has written to records their outcome,
/// so that a retry of the command is recognised.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Retried {
    /// The client's session, or the identity of the command.
    #[n(0)]
    pub session: SessionId,
    /// The transaction number of the command.
    #[n(1)]
    pub number: i64,
    /// The ids of the statements.
    #[n(2)]
    pub statements: Vec<i32>,
    /// What each of them did.
    #[n(3)]
    pub outcome: RetriedOutcome,
    /// Of a move whose document was searched in several shards: their permissions.
    #[n(4)]
    pub fences: Option<Vec<(ShardId, Fence)>>,
}

/// What a statement did for one document.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub enum RetriedOutcome {
    /// It inserted the document.
    #[n(0)]
    Inserted,
    /// It updated the document, and returned this one.
    #[n(1)]
    Updated(#[n(0)] Option<DocBuf>),
    /// It inserted a document because none matched: a document with only its `_id`, and the one that it returned.
    #[n(2)]
    Upserted(#[n(0)] DocBuf, #[n(1)] Option<DocBuf>),
    /// Each statement has an outcome of its own, which only its shard records.
    #[n(3)]
    Each(#[n(0)] Vec<RunPart>),
}

/// The statements of a run of updates or deletes that one shard has evaluated (`docs/decisions/073-ordered-runs-and-queues.md`).
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct RunPart {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// Its permission, if the documents were searched in several shards.
    #[n(1)]
    pub fence: Option<Fence>,
    /// The id of each statement, and what it did.
    #[n(2)]
    pub outcomes: Vec<(i32, RunOutcome)>,
}

/// What a statement of a run did.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(array)]
pub enum RunOutcome {
    /// Whether a document matched, and whether it was changed.
    #[n(0)]
    Updated(#[n(0)] bool, #[n(1)] bool),
    /// The `_id` of the new document.
    #[n(1)]
    Upserted(#[cbor(n(0), with = "document::cbor")] bson::Bson),
    /// Whether a document matched.
    #[n(2)]
    Deleted(#[n(0)] bool),
}

impl Retried {
    /// What one shard checks and records.
    pub fn for_shard(&self, shard: ShardId) -> Retried {
        let own_fence = |all: &Vec<_>| all.iter().copied().filter(|(other, _)| *other == shard).collect();
        let fences = self.fences.as_ref().map(own_fence);
        let RetriedOutcome::Each(parts) = &self.outcome else { return Retried { fences, ..self.clone() } };
        let own = Vec::from_iter(parts.iter().filter(|part| part.shard == shard).cloned());
        let statements = own.iter().flat_map(|part| &part.outcomes).map(|(id, _)| *id).collect();
        Retried { statements, outcome: RetriedOutcome::Each(own), fences, ..*self }
    }

    /// The permissions that must still hold when the transaction is prepared or committed.
    pub(crate) fn all_fences(&self) -> impl Iterator<Item = Fence> {
        let parts = if let RetriedOutcome::Each(parts) = &self.outcome { parts.as_slice() } else { &[] };
        let of_move = self.fences.iter().flatten().map(|(_, fence)| *fence);
        parts.iter().filter_map(|part| part.fence).chain(of_move)
    }
}

/// The time of the version of a document in a view.
pub fn version(view: &dyn View, key: &Bytes) -> Result<Option<Timestamp>> {
    let stored = view.get(key)?.map(|value| encoding::decode_document(key, &value)).transpose()?;
    Ok(stored.map(|stored| stored.commit))
}

/// What a shard has stored of a transaction that it has prepared.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
#[expect(clippy::large_enum_variant, reason = "a record is decoded, used and dropped")]
pub enum PreparedRecord {
    /// The anchor may not have decided yet. It has events from cluster version 6 on.
    #[n(0)]
    Waiting(#[n(0)] Vec<DocumentChange>, #[n(1)] Option<Retried>, #[n(2)] Option<TransactionEvents>),
    /// The shard knows the decision. It keeps it for reads of older snapshots.
    #[n(1)]
    Resolved {
        /// When the transaction was committed. `None` if it was aborted.
        #[n(0)]
        committed: Option<Timestamp>,
    },
}

impl PreparedRecord {
    /// The record of a transaction with a snapshot of this time. `None` if the shard has not prepared it, or has forgotten it.
    pub fn read(reader: &dyn Reader, since: Timestamp, id: TransactionId) -> Result<Option<PreparedRecord>> {
        let key = encoding::prepared_key(since, id);
        reader.get(&key)?.map(|value| PreparedRecord::decode(&key, &value)).transpose()
    }

    pub(crate) fn decode(key: &[u8], value: &[u8]) -> Result<PreparedRecord> {
        let record = base::cbor::decode(encoding::decode_record(key, value)?);
        record.map_err(|error| encoding::damaged(key, &format!("is not a prepared transaction: {error}")))
    }

    pub(crate) fn encode(&self) -> base::Result<Bytes> {
        Ok(encoding::encode_record(&base::cbor::encode(self)?))
    }
}
