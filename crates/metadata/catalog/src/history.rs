//! What the cluster knows of its history: whether it keeps one, and which undos are running.
//!
//! An undo in batches says regularly how far it is, in a setting. The change logs then keep what it needs to begin again. Always holds: a
//! record that nobody renews stops counting.

use base::versions::Feature;
use base::{Code, CollectionId, Error, Result, StatementId, Timestamp};
use bson::spec::BinarySubtype;
use bson::{Binary, Bson};
use serde::{Deserialize, Serialize};

use crate::settings::{CHANGE_LOG_ENABLED, HISTORY_ENABLED};
use crate::{Catalog, SettingChange};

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

impl Catalog {
    /// Fails when a node of the cluster runs an older release, which keeps no history.
    pub fn check_history(&self) -> Result<()> {
        let message = "the history needs all nodes to run this release: upgrade the others first";
        self.has(Feature::History).then_some(()).ok_or_else(|| Error::new(Code::ILLEGAL_OPERATION, message))
    }

    /// Whether statements get stamps.
    pub fn keeps_history(&self) -> bool {
        let settings = self.settings();
        self.has(Feature::History) && settings.flag(HISTORY_ENABLED) && settings.flag(CHANGE_LOG_ENABLED)
    }

    /// The undos that run, or were interrupted not long ago.
    pub fn undos(&self, now_ms: i64) -> impl Iterator<Item = RunningUndo> {
        self.stored_undos().filter(move |undo| now_ms - undo.renewed.millis() <= LIFETIME_MS)
    }

    fn stored_undos(&self) -> impl Iterator<Item = RunningUndo> {
        self.settings().with_prefix(SETTING).filter_map(|(_, value)| match value {
            Bson::Binary(record) => document::record::from_slice(&record.bytes).ok(),
            _ => None,
        })
    }

    /// The changes that store the record of an undo. If there are too many, the one that was renewed least recently goes.
    pub fn renew_undo(&self, undo: &RunningUndo) -> Result<Vec<SettingChange>> {
        let mut others = Vec::from_iter(self.stored_undos().filter(|other| other.id != undo.id));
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
