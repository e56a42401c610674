//! Changes of a shard's state, and the backfill and the purge of its indexes.
//!
//! Always holds: a change that was already made has no effect, so the caller may retry it.

use std::sync::Arc;

use base::{Code, Error, IndexId, Namespace, ReshardId, Timestamp};
use bytes::Bytes;
use catalog::IndexState;
use document::DocBuf;
use document::display::show_value;
use storage::{Direction, Fault, KeyRange, KvBatch};

use super::locks::busy;
use super::maintain::Maintainer;
use super::scratch::Scratch;
use super::{ConfigChange, Derived, Evaluation, Reader, ShardReply, Stop, split};
use crate::encoding;
use crate::index::Checkpoint;
use crate::series::source_index;
use crate::state::{Layout, ShardIndex, ShardState};

pub(super) fn change(
    state: &ShardState,
    derived: &Derived<'_>,
    reader: &dyn Reader,
    change: &ConfigChange,
) -> Result<Evaluation, Fault> {
    let (mut new, mut batch) = (state.clone(), KvBatch::default());
    if let Err(error) = apply(&mut new, derived, change) {
        return Ok(Evaluation::refused(error));
    }
    if let ConfigChange::AddIndex(spec) | ConfigChange::BeginIndex(spec) = change
        && state.index(spec.id).is_none()
        && let Some(index) = new.index_mut(spec.id)
    {
        index.begin_marks();
    }
    if let ConfigChange::MarkReady(index) = change {
        remove_checkpoint(reader, *index, &mut batch)?;
    }
    Ok(with_state(state, new, batch, ShardReply::Configured))
}

fn remove_checkpoint(reader: &dyn Reader, index: IndexId, batch: &mut KvBatch) -> Result<(), Fault> {
    let key = Checkpoint::key(index);
    if reader.get(&key)?.is_some() {
        batch.delete(key);
    }
    Ok(())
}

fn apply(state: &mut ShardState, derived: &Derived<'_>, change: &ConfigChange) -> base::Result<()> {
    match change {
        ConfigChange::AddIndex(spec) => {
            if state.index(spec.id).is_none() {
                // The prepared documents were not checked against this index.
                if derived.locks.has_writes() {
                    return Err(busy());
                }
                let indexes = Arc::make_mut(&mut state.indexes);
                indexes.push(ShardIndex::new(spec.clone(), IndexState::Building));
                indexes.sort_by_key(|index| index.spec.id);
                state.adopt_sort_keys();
                // A conversion begins again, because it makes the entries of sources.
                if let Layout::Converting(next) = &mut state.layout {
                    next.clear();
                }
            }
        }
        ConfigChange::BeginIndex(spec) => {
            let is_complete =
                derived.count.documents == 0 && state.staged.is_empty() && state.index(spec.id).is_none();
            apply(state, derived, &ConfigChange::AddIndex(spec.clone()))?;
            if is_complete {
                apply(state, derived, &ConfigChange::MarkReady(spec.id))?;
            }
        }
        ConfigChange::MarkReady(id) => {
            let index = state.index_mut(*id).ok_or_else(|| no_index(*id))?;
            if index.state == IndexState::Dropping {
                return Err(no_index(*id));
            }
            index.state = IndexState::Ready;
        }
        ConfigChange::ChangeIndex(id, options) => {
            let index = state.index_mut(*id).ok_or_else(|| no_index(*id))?;
            if index.spec.options.changes < options.changes {
                index.spec.options.clone_from(options);
            }
        }
        ConfigChange::DropIndex(id) => {
            if let Some(index) = state.index_mut(*id) {
                index.state = IndexState::Dropping;
            }
        }
        ConfigChange::Revise { since, options } => {
            if state.epoch < *since {
                (state.epoch, state.options) = (*since, options.as_ref().clone());
            }
        }
        ConfigChange::SwitchLog(switch) => state.log_switch = state.log_switch.max(*switch),
        ConfigChange::Close(epoch) => {
            if state.epoch <= *epoch {
                (state.epoch, state.sealed, state.noting) = (*epoch, true, None);
            }
        }
        ConfigChange::Restore { since, options } => {
            if state.epoch < *since {
                state.sealed &= !state.is_closed();
                (state.epoch, state.options) = (*since, options.as_ref().clone());
            }
        }
        ConfigChange::Note(reshard) if state.is_closed() => return Err(other_reshard(*reshard)),
        ConfigChange::Note(reshard) => match state.noting {
            Some(other) if other != *reshard => return Err(other_reshard(*reshard)),
            _ => state.noting = Some(*reshard),
        },
        ConfigChange::Seal(reshard) => match state.noting {
            Some(noting) if noting == *reshard => state.sealed = true,
            _ => return Err(other_reshard(*reshard)),
        },
        ConfigChange::Reopen(reshard) => {
            if state.noting == Some(*reshard) {
                state.noting = None;
                state.sealed = false;
            }
        }
    }
    Ok(())
}

pub(super) fn backfill(
    state: &ShardState,
    derived: &Derived<'_>,
    reader: &dyn Reader,
    namespace: &Namespace,
    index: IndexId,
    document_keys: &[Bytes],
) -> Result<Evaluation, Fault> {
    let Some(index) = state.index(index).filter(|index| index.is_maintained()) else {
        return Ok(Evaluation::refused(no_index(index)));
    };
    // A large transaction has staged the entries that the index needs as it is now.
    if derived.locks.has_staged() {
        return Ok(Evaluation::refused(busy()));
    }
    // The commit timestamp is only used for documents, and a backfill writes none.
    let maintainer = Maintainer {
        state,
        namespace,
        commit: Timestamp::default(),
        // `prepareUnique` only refuses new duplicates.
        unique: index.spec.options.unique.then_some(derived.new_keys),
        locks: derived.locks,
    };
    let mut scratch = Scratch::new(reader, true);
    match split(fill_all(&maintainer, &mut scratch, index, document_keys))? {
        Err(error) => Ok(Evaluation::refused(error)),
        Ok(reply) => Ok(scratch.finish(state, reply)),
    }
}

fn fill_all(
    maintainer: &Maintainer<'_>,
    scratch: &mut Scratch<'_>,
    index: &ShardIndex,
    document_keys: &[Bytes],
) -> Result<ShardReply, Stop> {
    let (mut documents, mut entries) = (0, 0);
    let is_global = maintainer.state.is_global(&index.spec);
    for key in document_keys {
        if scratch.is_full() {
            break;
        }
        documents += 1;
        if is_global {
            // A transaction may have given the document's keys to one in another shard.
            maintainer.locks.check_unwritten(scratch.reader(), key)?;
        }
        let Some(value) = scratch.get(key)? else { continue };
        let document = encoding::decode_document(key, &value)?.document;
        entries += maintainer.fill(scratch, index, key, &document).map_err(|stop| naming(stop, &document))?;
    }
    Ok(ShardReply::Backfilled { documents, entries })
}

/// Says which document exceeds a limit of keys. Unlike a write, an index build has no statement that would tell.
fn naming(mut stop: Stop, document: &DocBuf) -> Stop {
    if let Stop::Error(error) = &mut stop
        && matches!(error.code, Code::KEY_TOO_LONG | Code::CANNOT_BUILD_INDEX_KEYS)
        && let Some(id) = document.as_raw().get("_id")
    {
        error.message += &format!(" (_id: {})", show_value(&id));
    }
    stop
}

pub(super) fn purge(state: &ShardState, reader: &dyn Reader, index: IndexId) -> Result<Evaluation, Fault> {
    match state.index(index).map(|index| index.state) {
        None => return Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Purged))),
        Some(IndexState::Dropping) => {}
        Some(_) => {
            let message = format!("Index {} is in use and cannot be purged", index.get());
            return Ok(Evaluation::refused(Error::new(Code::ILLEGAL_OPERATION, message)));
        }
    }
    let mut batch = delete_range(reader, encoding::index_range(index))?;
    remove_checkpoint(reader, index, &mut batch)?;
    if state.layout != Layout::Documents {
        batch.delete_range(source_index::range(index));
    }
    let mut new = state.clone();
    Arc::make_mut(&mut new.indexes).retain(|kept| kept.spec.id != index);
    Ok(with_state(state, new, batch, ShardReply::Purged))
}

/// The batch that deletes a range.
pub(super) fn delete_range(reader: &dyn Reader, range: KeyRange) -> Result<KvBatch, Fault> {
    let mut batch = KvBatch::default();
    if reader.scan(range.clone(), Direction::Forward).next().transpose()?.is_some() {
        batch.delete_range(range);
    }
    Ok(batch)
}

/// An evaluation that changes the state, if `new` differs from `old`.
pub(super) fn with_state(old: &ShardState, new: ShardState, batch: KvBatch, reply: ShardReply) -> Evaluation {
    Evaluation { new_state: (new != *old).then(|| Box::new(new)), ..Evaluation::new(batch, Ok(reply)) }
}

fn other_reshard(reshard: ReshardId) -> Error {
    Error::new(Code::ILLEGAL_OPERATION, format!("The shard does not write change notes for {reshard}"))
}

pub(super) fn no_index(id: IndexId) -> Error {
    Error::new(Code::INDEX_NOT_FOUND, format!("The shard has no index with id {}", id.get()))
}
