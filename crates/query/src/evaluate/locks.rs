//! What nobody else may write while a prepared transaction waits for its decision.
//!
//! Always holds: the locks are those of the transactions in `ShardState::prepared`. So a new leader has them too.

use std::collections::BTreeSet;

use base::{Code, Error};
use bytes::Bytes;
use storage::Result;

use super::maintain::unique_key;
use crate::encoding;
use crate::index;
use crate::state::ShardState;
use crate::transaction::{DocumentChange, PreparedRecord};

/// The locks of a shard without prepared transactions.
pub(super) static NO_LOCKS: Locks = Locks { documents: BTreeSet::new(), unique: BTreeSet::new() };

/// See the module's comment.
#[derive(Default)]
pub(super) struct Locks {
    /// The keys of the documents that the transactions write.
    documents: BTreeSet<Bytes>,
    /// The keys that the new documents will have in unique indexes: the prefix of the index, and the encoded fields.
    unique: BTreeSet<Vec<u8>>,
}

impl Locks {
    /// The locks of the shard's prepared transactions. `read` returns the value of a key, with all proposed changes.
    pub(super) fn load(state: &ShardState, read: &dyn Fn(&[u8]) -> Result<Option<Bytes>>) -> Result<Locks> {
        let mut locks = Locks::default();
        for prepared in &state.prepared {
            let key = encoding::prepared_key(prepared.since, prepared.id);
            let record = read(&key)?.map(|value| PreparedRecord::decode(&key, &value)).transpose()?;
            match record {
                Some(PreparedRecord::Waiting(changes, _)) => {
                    changes.iter().for_each(|change| locks.add(state, change));
                }
                _ => return Err(encoding::damaged(&key, "is not a transaction that waits for its decision")),
            }
        }
        Ok(locks)
    }

    fn add(&mut self, state: &ShardState, change: &DocumentChange) {
        self.documents.insert(change.key.clone());
        let Some(document) = &change.document else { return };
        let unique = state.indexes.iter().filter(|index| index.is_maintained());
        for index in unique.filter(|index| index.spec.options.refuses_duplicates()) {
            // The keys are valid, because the shard has tried to write them when it prepared the transaction.
            let keys = index::keys(&index.spec, document.as_doc()).unwrap_or_default();
            self.unique.extend(keys.keys.iter().map(|fields| unique_key(&index.spec, fields)));
        }
    }

    /// Fails with `LockBusy` (46) if a prepared transaction writes the document.
    #[inline]
    pub(super) fn check_document(&self, key: &[u8]) -> base::Result<()> {
        match !self.documents.is_empty() && self.documents.contains(key) {
            true => Err(busy()),
            false => Ok(()),
        }
    }

    /// Fails with `LockBusy` (46) if a document that a prepared transaction writes will have this key in a unique index.
    #[inline]
    pub(super) fn check_unique(&self, entry: &[u8]) -> base::Result<()> {
        match !self.unique.is_empty() && self.unique.contains(entry) {
            true => Err(busy()),
            false => Ok(()),
        }
    }
}

/// The error of a write that must wait until a transaction is decided.
#[cold]
pub(super) fn busy() -> Error {
    Error::new(Code::LOCK_BUSY, "a transaction on several shards is being committed")
}
