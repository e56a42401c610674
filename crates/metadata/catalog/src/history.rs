//! What the cluster knows of the undos that are running.
//!
//! An undo in batches says regularly how far it is, in a setting. The change logs then keep what it needs to begin again. Always holds: a
//! record that nobody renews stops counting.

use base::{CollectionId, Result, StatementId, Timestamp};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson};
use serde::{Deserialize, Serialize};

use crate::{Catalog, SettingChange, Settings};

/// The start of the name of an undo's setting. Its id follows.
const SETTING: &str = "undo:";
/// For how long an interrupted undo keeps its events.
const LIFETIME_MS: i64 = 24 * 60 * 60 * 1000;
/// Most undos that a cluster knows.
const UNDOS_MAX: usize = 16;

/// An undo in batches that has not ended.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RunningUndo {
    /// Its id as a statement.
    pub id: StatementId,
    /// A random number of the command that runs it.
    pub runner: i64,
    /// The fields of that command, as a BSON document.
    pub command: Binary,
    /// The collections that it writes. Empty if they are too many to list.
    pub collections: Vec<CollectionId>,
    /// It needs their events from this time on.
    pub since: Timestamp,
    /// When it has last said how far it is.
    pub renewed: Timestamp,
    /// The changes that it has handled.
    pub done: i64,
    /// The changes that it takes back.
    pub total: i64,
}

impl RunningUndo {
    /// Whether it needs the events of a collection.
    pub fn concerns(&self, collection: CollectionId) -> bool {
        self.collections.is_empty() || self.collections.contains(&collection)
    }

    /// The change that removes the record of an undo.
    pub fn removal(id: StatementId) -> SettingChange {
        SettingChange::reset(format!("{SETTING}{id}"))
    }
}

/// The records of the undos that have not ended.
#[derive(Clone, Copy)]
pub struct Undos<'c> {
    settings: &'c Settings,
}

impl Catalog {
    /// The records of the undos that have not ended.
    pub fn undos(&self) -> Undos<'_> {
        Undos { settings: self.settings() }
    }
}

impl Undos<'_> {
    /// The undos that run, or were interrupted not long ago.
    pub fn running(self, now_ms: i64) -> impl Iterator<Item = RunningUndo> {
        self.stored().filter(move |undo| now_ms - undo.renewed.millis() <= LIFETIME_MS)
    }

    fn stored(self) -> impl Iterator<Item = RunningUndo> {
        self.settings.with_prefix(SETTING).filter_map(|(_, value)| match value {
            Bson::Binary(record) => document::record::from_slice(&record.bytes).ok(),
            _ => None,
        })
    }

    /// The changes that store the record of an undo. If there are too many, the one that was renewed least recently goes.
    pub fn renew(self, undo: &RunningUndo) -> Result<Vec<SettingChange>> {
        let mut others = Vec::from_iter(self.stored().filter(|other| other.id != undo.id));
        others.sort_by_key(|other| std::cmp::Reverse(other.renewed));
        let record = Binary { subtype: BinarySubtype::Generic, bytes: document::record::to_vec(undo) };
        let stored = SettingChange::set(format!("{SETTING}{}", undo.id), record)?;
        Ok(others
            .iter()
            .skip(UNDOS_MAX - 1)
            .map(|old| RunningUndo::removal(old.id))
            .chain([stored])
            .collect())
    }
}
