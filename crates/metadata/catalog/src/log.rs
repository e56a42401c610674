//! The catalog's change log: what has happened to collections and views, and which shards have ended.
//!
//! Its records are in the catalog's keyspace, by their positions. Only its [`LogHead`] is in memory. Events of documents have no
//! names: readers take them from these records (`docs/decisions/043-change-streams.md`).
//!
//! Always holds: a record is in the entry of its command. A shard that leaves [`CollectionRecord::logging_shards`] gets a record
//! that says so.

use std::collections::BTreeMap;

use base::{CollectionId, EventPosition, HistoryId, IndexId, Namespace, ShardId, Stamp, Timestamp};
use bson::{Binary, Document, doc};
use bytes::Bytes;
use document::DocBuf;
use serde::{Deserialize, Serialize};
use storage::{Fault, KeyRange};

use crate::access::AccessName;
use crate::options::serde_document;
use crate::record::{decode, serde_uuid};
use crate::{
    CollectionOptions, CollectionRecord, CollectionState, IndexSpec, IndexState, KeptDrop, ViewRecord,
};

/// The first byte of a record's key. Its position follows.
const RECORD_TAG: u8 = b'e';
/// The key of the [`LogHead`].
pub(crate) const HEAD_KEY: &[u8] = b"f";

/// The state of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogHead {
    /// Its history.
    pub history: HistoryId,
    /// No stream can read what has happened up to this time.
    pub trimmed: Timestamp,
    /// No record is older.
    pub oldest: Timestamp,
    /// The size of its records.
    pub bytes: u64,
}

/// What one command has changed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LogRecord {
    /// The leader's wall clock, in milliseconds since 1970.
    pub wall_ms: i64,
    /// The changes, in the order in which readers see them.
    pub changes: Vec<DefinitionChange>,
    /// The statement of the command.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stamp: Option<Stamp>,
    /// The views that it has created or dropped.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub views: Vec<ViewMark>,
    /// The drops of the collections that it has brought back. Their own records may lack a stamp, or be gone.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undone_drops: Vec<(CollectionId, Namespace, KeptDrop)>,
    /// The users and roles that it has created or changed. Since the cluster's version 27.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stored_access: Vec<AccessName>,
}

/// What an undo must know of a view that was created or dropped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ViewMark {
    /// Its name.
    pub namespace: Namespace,
    /// See [`ViewRecord::uuid`].
    pub uuid: Binary,
    /// Whether it was dropped.
    pub is_dropped: bool,
    /// The record of a dropped view, if there was room. It is encoded, so that a deep pipeline cannot make the log unreadable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stored: Option<Binary>,
}

impl ViewMark {
    /// The view, if it was dropped and can come back.
    pub fn kept(&self) -> Option<ViewRecord> {
        decode(&[], &self.stored.as_ref()?.bytes).ok()
    }
}

/// A change of the catalog that readers of events must know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DefinitionChange {
    /// A collection was created, changed or dropped.
    Collection {
        /// `None` if it did not exist.
        before: Option<Box<Definition>>,
        /// `None` if it was dropped.
        after: Option<Box<Definition>>,
        /// Whether its documents were changed without events, came back with it, or went to its capped successor.
        is_rewritten: bool,
    },
    /// A view was created, changed or dropped.
    View {
        /// Its name.
        namespace: Namespace,
        /// Whether it existed.
        existed: bool,
        /// See [`ViewRecord::options`]. `None` if it was dropped.
        #[serde(with = "serde_document")]
        options: Option<DocBuf>,
    },
    /// A database was dropped.
    DatabaseDropped(String),
    /// The replicas of a shard no longer have its log. It is in an archive, or lost. A later record for the shard names another archive.
    ShardEnded {
        /// Its collection.
        collection: CollectionId,
        /// The shard.
        shard: ShardId,
        /// It has no later event. `None` if it has had none.
        newest: Option<Timestamp>,
        /// The key of the archive.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        area: Option<String>,
    },
}

/// A collection, as far as clients define it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Definition {
    /// Its id.
    pub id: CollectionId,
    /// The UUID that clients see.
    #[serde(with = "serde_uuid")]
    pub uuid: [u8; 16],
    /// Its name.
    pub namespace: Namespace,
    /// Its options.
    pub options: CollectionOptions,
    /// The indexes that clients see and that are ready, the one on `_id` first.
    pub indexes: Vec<IndexSpec>,
    /// See [`CollectionRecord::key_pattern`].
    pub key_pattern: Document,
    /// See [`CollectionRecord::has_unique_ids`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unique_ids: bool,
    /// Whether all its writes have events.
    pub is_logged: bool,
}

impl Definition {
    /// Whether change streams show its events. Those of a time series are only for backups.
    pub fn is_watchable(&self) -> bool {
        self.is_logged && self.options.time_series.is_none()
    }

    /// That of a collection. `None` if it was dropped, or if clients do not see it.
    pub fn of(record: &CollectionRecord) -> Option<Definition> {
        let is_shown = |(spec, state): &&(IndexSpec, IndexState)| {
            *state == IndexState::Ready && (spec.id == IndexId(0) || spec.is_shown())
        };
        (record.state == CollectionState::Active && !record.is_archive()).then(|| Definition {
            id: record.id,
            uuid: record.uuid,
            namespace: record.namespace.clone(),
            options: CollectionOptions { index_filters: None, ..record.options.clone() },
            indexes: record.indexes.iter().filter(is_shown).map(|(spec, _)| spec.clone()).collect(),
            key_pattern: record.key_pattern.clone(),
            has_unique_ids: record.has_unique_ids(),
            is_logged: record.log.is_complete,
        })
    }
}

impl DefinitionChange {
    pub(crate) fn of_view(namespace: Namespace, existed: bool, now: Option<&ViewRecord>) -> DefinitionChange {
        let options = now.map(|view| {
            let options = view.options();
            let whole = DocBuf::encode(&options);
            // A pipeline near the limits of a document must not make the record unreadable.
            let whole = whole.and_then(|whole| document::validate::into_document(whole.into_bytes()));
            whole
                .or_else(|_| DocBuf::encode(&doc! { "viewOn": &view.view_on }))
                .expect("a name can be encoded")
        });
        DefinitionChange::View { namespace, existed, options }
    }
}

/// The log of an ended shard that has had events.
#[derive(Clone, Debug)]
pub struct EndedLog {
    /// Its collection.
    pub collection: CollectionId,
    /// The last name of that collection.
    pub namespace: Namespace,
    /// The shard.
    pub shard: ShardId,
    /// It has no later event.
    pub newest: Timestamp,
    /// The key of its archive.
    pub archive: Option<String>,
}

/// The logs that readers can still ask for, according to all `records` of the catalog's log. `name_of` knows the collections that exist.
pub fn ended_logs(
    records: impl Iterator<Item = storage::Result<(Bytes, Bytes)>>,
    name_of: impl Fn(CollectionId) -> Option<Namespace>,
) -> storage::Result<Vec<EndedLog>> {
    let (mut ended, mut dropped) = (BTreeMap::new(), BTreeMap::new());
    for pair in records {
        for change in pair.and_then(|(key, value)| LogRecord::decode(&key, &value))?.changes {
            match change {
                DefinitionChange::ShardEnded { collection, shard, area, newest: Some(newest) } => {
                    ended.insert(shard, (collection, newest, area));
                }
                DefinitionChange::Collection { before: Some(before), after: None, .. } => {
                    dropped.insert(before.id, before.namespace);
                }
                _ => {}
            }
        }
    }
    let log = |(shard, (collection, newest, archive))| {
        let namespace = name_of(collection).or_else(|| dropped.get(&collection).cloned())?;
        Some(EndedLog { collection, namespace, shard, newest, archive })
    };
    Ok(ended.into_iter().filter_map(log).collect())
}

impl LogRecord {
    /// The key of the record at a position.
    pub fn key(position: EventPosition) -> Bytes {
        [&[RECORD_TAG][..], &position.to_bytes()].concat().into()
    }

    /// The keys of the records from a position on.
    pub fn range(from: EventPosition) -> KeyRange {
        KeyRange::new(LogRecord::key(from), HEAD_KEY)
    }

    /// All other keys of the catalog's keyspace.
    pub fn other_ranges() -> [KeyRange; 2] {
        [KeyRange::new(Bytes::new(), vec![RECORD_TAG]), KeyRange { start: HEAD_KEY.into(), end: None }]
    }

    /// The position in a key. Returns a fault if it has none.
    pub fn position(key: &[u8]) -> storage::Result<EventPosition> {
        let position = key.get(1..).and_then(EventPosition::from_bytes);
        position.ok_or_else(|| Fault::corruption(format!("the catalog has no key {}", key.escape_ascii())))
    }

    /// Decodes a stored record. Returns a fault if it is damaged.
    pub fn decode(key: &[u8], value: &[u8]) -> storage::Result<LogRecord> {
        decode(key, value)
    }
}
