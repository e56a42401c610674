//! What nobody else may write while a prepared transaction waits for its decision.
//!
//! Always holds: the locks are those of the transactions in `ShardState::prepared` and `ShardState::staged`. So a new leader has them too.

use std::collections::BTreeSet;
use std::sync::Arc;

use base::{Code, Error, SessionId};
use bytes::Bytes;
use storage::{Direction, KeyRange, Result};

use super::maintain::unique_key;
use super::{EvaluationBug, Reader, Stop, WriteContext};
use crate::index;
use crate::staged::Layer;
use crate::state::ShardState;
use crate::transaction::{DocumentChange, Prepared, Read, Retried, TransactionId};

/// The locks of a shard without prepared transactions.
pub(super) static NO_LOCKS: Locks = Locks { held: Vec::new(), staged: Vec::new() };

/// The prepared transactions that a view lacks.
#[derive(Clone, Copy)]
pub struct Undecided<'a> {
    /// A state of the view that lists only these.
    pub state: &'a ShardState,
    /// Returns [`Prepared::changes`].
    pub changes_of: &'a dyn Fn(&Prepared) -> Result<Arc<[DocumentChange]>>,
}

/// The write locks of one shard's prepared and staged transactions.
#[derive(Default)]
pub(super) struct Locks {
    held: Vec<(TransactionId, Held)>,
    /// The locks of large transactions are the keys of their areas, so they take no memory.
    staged: Vec<Layer>,
}

/// The locks of one transaction.
#[derive(Default)]
struct Held {
    /// The keys of the documents that it writes.
    documents: BTreeSet<Bytes>,
    /// Those of the documents that it has only read. Other readers share them.
    read: BTreeSet<Bytes>,
    /// The keys that the new documents will have in unique indexes: the prefix of the index, and the encoded fields.
    unique: BTreeSet<Vec<u8>>,
    /// If it executes statements of a command: that command, and the sorted ids of the statements. Another attempt might choose
    /// other documents for them, or generate other `_id`s.
    statements: Option<((SessionId, i64), Vec<i32>)>,
}

impl Held {
    fn of(state: &ShardState, changes: &[DocumentChange]) -> Held {
        let mut held = Held::default();
        changes.iter().for_each(|change| held.add(state, change));
        held
    }

    fn add(&mut self, state: &ShardState, change: &DocumentChange) {
        if change.is_written() { &mut self.documents } else { &mut self.read }.insert(change.key.clone());
        let Some(document) = &change.document else { return };
        let unique = state.indexes.iter().filter(|index| index.is_maintained());
        for index in unique.filter(|index| index.spec.options.refuses_duplicates()) {
            // The keys are valid, because the shard has tried to write them when it prepared the transaction.
            let keys = index::keys(&index.spec, document.as_doc()).unwrap_or_default();
            self.unique.extend(keys.keys.iter().map(|fields| unique_key(&index.spec, fields)));
        }
    }
}

impl Locks {
    /// Releases the locks of the transactions that have ended, and takes those of the new ones. `read` includes all proposed
    /// changes.
    pub(super) fn update(&mut self, state: &ShardState, read: &Read<'_>) -> Result<()> {
        self.replace(state, &|prepared| {
            let waiting = prepared.waiting(read)?;
            let statements = waiting.retried.map(|Retried { session, number, mut statements, .. }| {
                statements.sort_unstable();
                ((session, number), statements)
            });
            Ok(Held { statements, ..Held::of(state, &waiting.changes) })
        })
    }

    /// The same for a view of the past, with a function that returns the documents of a prepared transaction. What that has only read is
    /// the same whatever its outcome is.
    pub(super) fn update_with<C: AsRef<[DocumentChange]>>(
        &mut self,
        state: &ShardState,
        changes_of: impl Fn(&Prepared) -> Result<C>,
    ) -> Result<()> {
        self.replace(state, &|prepared| {
            Ok(Held { read: BTreeSet::new(), ..Held::of(state, changes_of(prepared)?.as_ref()) })
        })
    }

    fn replace(&mut self, state: &ShardState, locks_of: &dyn Fn(&Prepared) -> Result<Held>) -> Result<()> {
        // Transactions keep their order in the state, and new ones are added at the end.
        let mut known = std::mem::take(&mut self.held).into_iter();
        for prepared in &state.prepared {
            self.held.push(match known.find(|(id, _)| *id == prepared.id) {
                Some(known) => known,
                None => (prepared.id, locks_of(prepared)?),
            });
        }
        self.staged =
            state.staged.iter().filter(|area| area.is_locking()).map(|area| area.layer.clone()).collect();
        Ok(())
    }

    /// Whether a prepared transaction has one of these statements of a command.
    #[inline]
    pub(super) fn holds_statement(
        &self,
        cx: &WriteContext,
        command: (SessionId, i64),
        ids: impl Iterator<Item = i32> + Clone,
    ) -> bool {
        let mut runs = self.held.iter().filter_map(|(_, held)| held.statements.as_ref());
        runs.any(|(of, held)| *of == command && ids.clone().any(|id| held.binary_search(&id).is_ok()))
            && cx.bug != Some(EvaluationBug::PreparedRunIgnored)
    }

    /// Whether a large transaction has locks.
    pub(super) fn has_staged(&self) -> bool {
        !self.staged.is_empty()
    }

    /// Whether a prepared transaction writes any document.
    pub(super) fn has_writes(&self) -> bool {
        self.has_staged() || self.held.iter().any(|(_, held)| !held.documents.is_empty())
    }

    /// Whether a transaction without an area writes the document.
    #[inline]
    pub(super) fn holds_document(&self, key: &[u8]) -> bool {
        self.held.iter().any(|(_, held)| held.documents.contains(key))
    }

    /// Whether a document of a transaction without an area will have this key in a unique index.
    #[inline]
    pub(super) fn holds_unique(&self, entry: &[u8]) -> bool {
        self.held.iter().any(|(_, held)| held.unique.contains(entry))
    }

    /// Fails with `LockBusy` (46) if a transaction that is being committed writes the document, or depends on it.
    #[inline]
    pub(super) fn check_document(&self, reader: &dyn Reader, key: &[u8]) -> std::result::Result<(), Stop> {
        match self.held.iter().any(|(_, held)| held.read.contains(key)) {
            true => Err(busy().into()),
            false => self.check_unwritten(reader, key),
        }
    }

    /// The same only if it writes the document.
    #[inline]
    pub(super) fn check_unwritten(&self, reader: &dyn Reader, key: &[u8]) -> std::result::Result<(), Stop> {
        for layer in &self.staged {
            if layer.get(reader, key)?.is_some() {
                return Err(busy().into());
            }
        }
        if self.holds_document(key) { Err(busy().into()) } else { Ok(()) }
    }

    /// Fails with `LockBusy` (46) if a document of such a transaction will have this key in a unique index.
    #[inline]
    pub(super) fn check_unique(&self, reader: &dyn Reader, entry: &[u8]) -> std::result::Result<(), Stop> {
        for layer in &self.staged {
            for pair in reader.scan(layer.range_of(&KeyRange::prefix(entry.to_vec())), Direction::Forward) {
                if let Some((_, Some(_))) = layer.change(reader, pair?)? {
                    return Err(busy().into());
                }
            }
        }
        if self.holds_unique(entry) { Err(busy().into()) } else { Ok(()) }
    }
}

/// The error of a write that must wait until a transaction is decided.
#[cold]
pub(super) fn busy() -> Error {
    Error::new(Code::LOCK_BUSY, "a transaction is being committed")
}
