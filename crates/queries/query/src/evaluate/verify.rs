//! Checks that a locked area can be committed, outside of the owner loop (`crate::staged`).
//!
//! These are the checks of any commit: no document was changed since the snapshot, and no unique key is taken. If an index is newer
//! than the snapshot, the area gets its entries too. Always holds: the view was opened after the lock, so nobody can change what
//! was checked.

use std::sync::Arc;

use base::{Epoch, Namespace, Timestamp};
use bytes::Bytes;
use catalog::{CollectionOptions, IndexState};
use storage::{Cursor, Direction, KeyRange, View};

use super::locks::{Locks, NO_LOCKS};
use super::maintain::{Maintainer, may_be_elsewhere, unique_key};
use super::scratch::Scratch;
use super::staging::Item;
use super::transaction::{as_conflict, conflict};
use super::{Stop, split};
use crate::Failure;
use crate::encoding::{self, StoredDocument, TAG_INDEX};
use crate::layered::ChangeScan;
use crate::staged::Layer;
use crate::state::{ShardIndex, ShardState};
use crate::transaction::{ShardAddress, TransactionId};

/// Most keys, and about the most bytes, that one call checks.
const SLICE_KEYS: usize = 1_000;
const SLICE_BYTES: usize = 1024 * 1024;

/// What a shard needs to prepare an area that has passed the checks.
#[derive(Clone, Debug)]
pub struct Verified {
    pub(super) area: u64,
    pub(super) namespace: Namespace,
    pub(super) epoch: Epoch,
    pub(super) anchor: ShardAddress,
    pub(super) shown: Option<TransactionId>,
    /// The options by which the documents were validated.
    pub(super) options: CollectionOptions,
    /// The state in which it was checked, with the novelties of its documents.
    pub(super) state: ShardState,
    pub(super) counted: (i64, i64),
}

/// The checks of one area: first [`Verifier::check_documents`], and then [`Verifier::check_keys`].
pub struct Verifier {
    namespace: Namespace,
    view: Arc<dyn View>,
    layer: Layer,
    current: Box<dyn Cursor>,
    snapshot: Box<dyn Cursor>,
    /// The shard without this area, and the locks of other transactions.
    state: ShardState,
    locks: Locks,
    options: CollectionOptions,
    /// The shard with only those indexes that were not ready for the statements.
    lacking: ShardState,
    /// The changes that are left to check.
    rest: ChangeScan,
    counted: (i64, i64),
}

impl Verifier {
    /// Begins with a current view, and with the transaction's snapshot and the state that its statements have seen.
    pub fn new(
        namespace: Namespace,
        layer: Layer,
        (view, state): (Arc<dyn View>, &ShardState),
        (snapshot, seen): (Arc<dyn View>, &ShardState),
    ) -> Result<Verifier, Failure> {
        let (mut state, locks) = beside(&layer, &view, state)?;
        state.add_novelties(seen);
        let mut lacking = Vec::new();
        for now in state.indexes.iter().filter(|index| index.is_maintained()) {
            match seen.index(now.spec.id) {
                Some(then) if then.sort_keys != now.sort_keys => return Err(conflict().into()),
                Some(then) if then.state == IndexState::Ready => {}
                // As for an index that is being built, the size of the keys is limited.
                _ => lacking.push(ShardIndex { state: IndexState::Building, ..now.clone() }),
            }
        }
        Ok(Verifier {
            namespace,
            current: Arc::clone(&view).cursor(),
            snapshot: snapshot.cursor(),
            rest: layer.scan(&view, &encoding::document_range(), Direction::Forward),
            lacking: ShardState { indexes: Arc::new(lacking), ..state.without_transactions() },
            options: seen.options.clone(),
            counted: (0, 0),
            view,
            layer,
            state,
            locks,
        })
    }

    /// Checks the next documents. Returns the index entries that the area lacks for them, and `None` after the last one.
    pub fn check_documents(&mut self) -> Result<Option<Vec<Item>>, Failure> {
        self.slice(Verifier::check_document)
    }

    /// Continues with a view in which the area has all its entries.
    pub fn begin_keys(
        &mut self,
        (view, state): (Arc<dyn View>, &ShardState),
        layer: Layer,
    ) -> Result<(), Failure> {
        // Others may have taken the keys of the entries that were added after the lock.
        self.locks = beside(&layer, &view, state)?.1;
        let unique = self
            .state
            .indexes
            .iter()
            .filter(|index| index.is_maintained() && index.spec.options.refuses_duplicates());
        let scan =
            |index: &ShardIndex| layer.scan(&view, &encoding::index_range(index.spec.id), Direction::Forward);
        self.rest = Box::new(Vec::from_iter(unique.map(scan)).into_iter().flatten());
        self.view = view;
        self.layer = layer;
        Ok(())
    }

    /// Checks the next entries of unique indexes. Returns the keys for which other shards must be asked, and `None` after the last.
    pub fn check_keys(&mut self) -> Result<Option<Vec<Bytes>>, Failure> {
        self.slice(Verifier::check_entry)
    }

    /// The result, after all checks. `shown` is the transaction as its events show it.
    pub fn finish(mut self, epoch: Epoch, anchor: ShardAddress, shown: Option<TransactionId>) -> Verified {
        self.state.add_novelties(&self.lacking);
        let Verifier { namespace, layer, state, options, counted, .. } = self;
        Verified { area: layer.area, namespace, epoch, anchor, shown, options, state, counted }
    }

    /// `check` returns the bytes that it has read and added.
    fn slice<T>(
        &mut self,
        check: impl Fn(&mut Verifier, &Bytes, Option<Bytes>, &mut Vec<T>) -> Result<usize, Stop>,
    ) -> Result<Option<Vec<T>>, Failure> {
        let (mut found, mut keys, mut bytes) = (Vec::new(), 0, 0);
        while keys < SLICE_KEYS
            && bytes < SLICE_BYTES
            && let Some((key, value)) = self.rest.next().transpose()?
        {
            bytes += split(check(self, &key, value, &mut found).map_err(as_conflict))??;
            keys += 1;
        }
        Ok((keys > 0).then_some(found))
    }

    fn check_document(
        &mut self,
        key: &Bytes,
        value: Option<Bytes>,
        missing: &mut Vec<Item>,
    ) -> Result<usize, Stop> {
        self.locks.check_document(&self.view, key)?;
        let decode =
            |value: Option<Bytes>| value.map(|value| encoding::decode_document(key, &value)).transpose();
        let (old, seen) = (decode(self.current.get(key)?)?, decode(self.snapshot.get(key)?)?);
        if old.as_ref().map(|old| old.commit) != seen.map(|seen| seen.commit) {
            return Err(conflict().into());
        }
        let [old, new] =
            [old, decode(value)?].map(|stored| stored.map(|StoredDocument { document, .. }| document));
        let [old_bytes, new_bytes] =
            [&old, &new].map(|document| document.as_ref().map_or(0, |document| document.bytes().len()));
        self.counted.0 += i64::from(new.is_some()) - i64::from(old.is_some());
        self.counted.1 += new_bytes as i64 - old_bytes as i64;
        if self.lacking.indexes.is_empty() {
            return Ok(old_bytes + new_bytes);
        }
        let maintainer = Maintainer {
            state: &self.lacking,
            namespace: &self.namespace,
            commit: Timestamp::default(),
            unique: None,
            locks: &NO_LOCKS,
        };
        let (mut scratch, indexes) =
            (Scratch::new(&self.view, false), Vec::from_iter(self.lacking.indexes.iter()));
        match (&old, &new) {
            (Some(old), Some(new)) => maintainer.replace(&mut scratch, key, old, new, &indexes)?,
            (Some(old), None) => maintainer.remove(&mut scratch, key, old)?,
            (None, Some(new)) => maintainer.insert(&mut scratch, key, new)?,
            (None, None) => {}
        }
        let entries = scratch.ops().iter().filter(|op| op.key().first() == Some(&TAG_INDEX));
        missing.extend(entries.map(|op| Item::Change(op.key().clone(), op.value().cloned())));
        self.lacking = scratch.state_with_novelties(&self.lacking);
        Ok(old_bytes + scratch.changed_bytes())
    }

    fn check_entry(
        &mut self,
        key: &Bytes,
        value: Option<Bytes>,
        global: &mut Vec<Bytes>,
    ) -> Result<usize, Stop> {
        let Some(value) = value else { return Ok(0) };
        // A document keeps what it has, even if others have the same key in an index that only refuses new duplicates.
        if self.view.get(key)?.is_some() {
            return Ok(0);
        }
        let index =
            self.state.indexes.iter().find(|index| key.starts_with(&encoding::index_prefix(index.spec.id)));
        let spec = &index.expect("the entries of this state's indexes are checked").spec;
        let entry = encoding::decode_index_entry(key, &value)?;
        let unique = Bytes::from(unique_key(spec, entry.fields));
        self.locks.check_unique(&self.view, &unique)?;
        let committed = self.layer.over(Arc::clone(&self.view), Arc::clone(&self.view), None);
        for pair in committed.scan(KeyRange::prefix(unique.clone()), Direction::Forward) {
            if pair?.0 != *key {
                return Err(conflict().into());
            }
        }
        if self.state.is_global(spec) {
            let document_key = entry.document_key();
            let missing = || encoding::damaged(key, "points to a document that is not there");
            let stored = encoding::decode_document(
                &document_key,
                &committed.get(&document_key)?.ok_or_else(missing)?,
            )?;
            global.extend(may_be_elsewhere(&self.state, spec, &stored.document).then_some(unique));
        }
        Ok(key.len())
    }
}

/// A shard without an area, and the locks of its other transactions.
fn beside(layer: &Layer, view: &Arc<dyn View>, state: &ShardState) -> Result<(ShardState, Locks), Failure> {
    let (mut state, mut locks) = (state.clone(), Locks::default());
    state.staged.retain(|area| area.layer.area != layer.area);
    locks.update(&state, &|key| view.get(key))?;
    Ok((state, locks))
}
