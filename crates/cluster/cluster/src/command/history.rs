//! `psdbHistory` and `psdbUndo` in their typed form (`docs/operate/UNDO.md`).

use std::fmt;

use base::{Namespace, Reservation, StatementId, Timestamp};
use bson::{Bson, Document};
use document::DocBuf;

use super::Scope;

/// A time that a client has given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// Milliseconds since 1970, by the wall clock.
    Date(i64),
    /// A time of the cluster's clock.
    Time(Timestamp),
}

/// Identifies a *loop*: the statements of a period with one author, one shape and one collection. No node stores it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LoopId {
    /// The number of its statements when it was listed.
    pub count: u64,
    /// The time of the first statement.
    pub first: Timestamp,
    /// The time of the last statement.
    pub last: Timestamp,
    /// The hash of what the statements have in common.
    pub pattern: u32,
}

impl LoopId {
    /// Reads what `Display` writes. The pattern is last, so an id that was cut off has another pattern, and chooses nothing.
    pub fn parse(text: &str) -> Option<LoopId> {
        let (count, rest) = text.split_once('x')?;
        let (first, rest) = rest.split_at_checked(16)?;
        let (length, pattern) = rest.split_at_checked(rest.len().checked_sub(8)?)?;
        let first = u64::from_str_radix(first, 16).ok()?;
        Some(LoopId {
            count: count.parse().ok()?,
            first: Timestamp::from_u64(first),
            last: Timestamp::from_u64(first.checked_add(u64::from_str_radix(length, 16).ok()?)?),
            pattern: u32::from_str_radix(pattern, 16).ok()?,
        })
    }
}

impl fmt::Display for LoopId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.first.to_u64(), self.last.to_u64());
        write!(f, "{}x{first:016x}{:x}{:08x}", self.count, last.saturating_sub(first), self.pattern)
    }
}

/// The statements that a client has chosen. They meet all of these conditions.
#[derive(Clone, Debug, PartialEq)]
pub struct Choice {
    /// Where they have written. A transaction may have written elsewhere too.
    pub scope: Scope,
    /// Ranges of ids, each of which stands for one statement. Empty for any.
    pub ids: Vec<(StatementId, StatementId)>,
    /// Loops, whose statements count as further `ids`.
    pub loops: Vec<LoopId>,
    /// The name of their user.
    pub user: Option<String>,
    /// The name of their application.
    pub application: Option<String>,
    /// The first of their times.
    pub since: Option<Moment>,
    /// The last one.
    pub until: Option<Moment>,
}

/// `psdbHistory`.
#[derive(Clone, Debug, PartialEq)]
pub enum HistoryCommand {
    /// At most so many of the largest statements, and the dropped collections.
    Statements(Choice, usize),
    /// The newest versions of a document.
    Versions {
        /// Its collection.
        namespace: Namespace,
        /// Its `_id`.
        id: Bson,
        /// Which of its changes are shown.
        choice: Choice,
        /// The most versions.
        limit: usize,
    },
    /// The undos in batches that have not ended.
    Unfinished,
    /// Removes the history of the collections that have or had this name.
    Forget {
        /// The name.
        namespace: Namespace,
        /// Whether the collection that has the name now keeps its history.
        only_dropped: bool,
    },
    /// How far back the history of the cluster reaches.
    Reach,
}

/// The reply to `psdbHistory`. Users' documents stay encoded, because a decoded document can take 30 times as much memory.
#[derive(Default)]
pub struct HistoryReply {
    /// All fields but `versions` and `earlier`.
    pub fields: Document,
    /// The description of each version, and its document if the reply has room for it.
    pub versions: Option<Vec<(Document, Option<DocBuf>)>>,
    /// The document before these versions.
    pub earlier: Option<DocBuf>,
    /// The memory of the documents, and of their copy in a message.
    pub memory: Reservation,
}

/// `psdbUndo`.
#[derive(Clone, Debug, PartialEq)]
pub struct UndoCommand {
    /// The statements to take back.
    pub choice: Choice,
    /// The time of the preview. No later statement is chosen, and no later write is overwritten.
    pub as_of: Option<Timestamp>,
    /// Whether it only says what it would do.
    pub is_dry_run: bool,
    /// Whether it overwrites later writes.
    pub is_forced: bool,
    /// Whether it goes on although a part of the history is gone.
    pub is_partial: bool,
    /// Whether it removes documents and collections although something cannot come back, as far as its preview has shown that.
    pub removes_anyway: bool,
    /// Whether the documents of a dropped collection are copied into the collection that has taken its name.
    pub merges: bool,
    /// Whether it is one transaction. `None` if it is one wherever that is possible.
    pub is_atomic: Option<bool>,
    /// The name that a dropped collection gets, if not its own.
    pub new_name: Option<Namespace>,
    /// The conflicts that the reply lists.
    pub listed: std::ops::Range<u64>,
    /// The fields with which a client can send it again after an interruption.
    pub fields: DocBuf,
}
