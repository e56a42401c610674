//! Receives the documents and retry records of the shards that this one replaces.
//!
//! Always holds: the batches of a source are accepted in the order of their numbers, each once, and only from its
//! latest copy run. A batch has the newest values of the source, so a key that is sent again gets a newer value.

use base::{Code, Error, Namespace, ShardId, Timestamp};
use bytes::Bytes;
use document::DocBuf;
use minicbor::{Decode, Encode};
use storage::Fault;

use super::configure::with_state;
use super::locks::NO_LOCKS;
use super::maintain::Maintainer;
use super::scratch::Scratch;
use super::{Evaluation, Reader, ShardReply, Stop, split};
use crate::encoding::{self, Count};
use crate::state::{Driver, Origin, Reached, ShardState, Source};

/// A piece of a source shard, sent to a target.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Batch {
    /// The shard that is copied.
    #[n(0)]
    pub source: ShardId,
    /// The copy run that sends the batch.
    #[n(1)]
    pub driver: Driver,
    /// The number of the batch in its run. Batch 0 starts the run: it has no keys, and its reply is the progress of
    /// earlier runs.
    #[cbor(n(2), decode_with = "base::cbor::counter")]
    pub number: u64,
    /// Keys with their current values. `None` for keys that do not exist any more.
    #[cbor(
        n(3),
        encode_with = "base::cbor::bytes::encode",
        decode_with = "crate::cbor::decode_copied_pairs"
    )]
    pub pairs: Vec<(Bytes, Option<Bytes>)>,
    /// The progress of the copy after this batch.
    #[n(4)]
    pub reached: Reached,
    /// In batch 0: the shards whose retry records the source has, including itself.
    #[n(5)]
    pub origins: Vec<Origin>,
}

impl Batch {
    /// The size of the keys and values in bytes.
    pub fn size_bytes(&self) -> usize {
        self.pairs.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Bytes::len)).sum()
    }
}

pub(super) fn evaluate(
    state: &ShardState,
    count: Count,
    reader: &dyn Reader,
    batch: &Batch,
) -> Result<Evaluation, Fault> {
    let Some(source) = state.receiving.iter().find(|source| source.shard == batch.source) else {
        return Ok(without_source(state, batch));
    };
    if batch.driver < source.driver {
        return Ok(refuse(format!("{} is already being copied by a later run", batch.source)));
    }
    if batch.number == 0 {
        return Ok(begin(state, batch));
    }
    if batch.driver > source.driver || batch.number > source.number + 1 {
        return Ok(refuse(format!("batch {} of {} is out of order", batch.number, batch.source)));
    }
    if batch.number <= source.number {
        return Ok(received(state, state.clone(), source.clone()));
    }
    take(state, count, reader, batch)
}

/// The reply to a batch of a shard that is not a source, or that was copied completely.
fn without_source(state: &ShardState, batch: &Batch) -> Evaluation {
    if state.origins.iter().all(|origin| origin.shard != batch.source) {
        return refuse(format!("the shard is not a target of {}", batch.source));
    }
    let reached = Reached { complete: true, all_scanned: true, ..Reached::default() };
    let done = Source { shard: batch.source, driver: batch.driver, number: batch.number, reached };
    received(state, state.clone(), done)
}

fn begin(state: &ShardState, batch: &Batch) -> Evaluation {
    let mut new = state.clone();
    for origin in &batch.origins {
        match new.origins.iter_mut().find(|known| known.shard == origin.shard) {
            // Several sources may have the records of this shard, after it was split. One of them has the counts.
            Some(known) => known.counts |= origin.counts,
            None => new.origins.push(origin.clone()),
        }
    }
    let source = new.source_mut(batch.source).expect("the caller has checked the source");
    // A delayed duplicate of batch 0 has no effect.
    if source.driver < batch.driver {
        (source.driver, source.number) = (batch.driver, 0);
    }
    let source = source.clone();
    received(state, new, source)
}

fn take(state: &ShardState, count: Count, reader: &dyn Reader, batch: &Batch) -> Result<Evaluation, Fault> {
    let mut scratch = Scratch::new(reader, true);
    for (key, value) in &batch.pairs {
        match split(put(state, &mut scratch, key, value.as_ref()))? {
            Ok(()) => {}
            Err(error) => return Ok(Evaluation::refused(error)),
        }
    }
    if let Some(limits) = state.options.capped {
        let namespace = copied_namespace();
        let maintainer = copying(state, &namespace, Timestamp::default());
        if let Err(error) = split(maintainer.remove_oldest(&mut scratch, limits, count))? {
            return Ok(Evaluation::refused(error));
        }
    }
    let mut new = scratch.state_with_arrays(state);
    let source = new.source_mut(batch.source).expect("the caller has checked the source");
    source.number = batch.number;
    source.reached = batch.reached.clone();
    let source = source.clone();
    new.receiving.retain(|source| !source.reached.complete);
    Ok(scratch.finish_with(state, new, ShardReply::Received(source)))
}

/// Sets a key to its value on the source.
fn put(
    state: &ShardState,
    scratch: &mut Scratch<'_>,
    key: &Bytes,
    value: Option<&Bytes>,
) -> Result<(), Stop> {
    // The value comes from another node. If it is damaged, the store of this node has no fault.
    let damaged =
        |fault: Fault| Error::new(Code::INTERNAL_ERROR, format!("a copied value is damaged: {fault}"));
    if key.first() != Some(&encoding::TAG_DOCUMENT) {
        value.map(|new| encoding::decode_record(key, new).map_err(damaged)).transpose()?;
        scratch.set(key, value.cloned());
        return Ok(());
    }
    let old = scratch.get(key)?;
    let old = old.map(|old| encoding::decode_document(key, &old)).transpose()?;
    let new = value.map(|new| encoding::decode_document(key, new).map_err(damaged)).transpose()?;
    let commit = new.as_ref().map_or_else(Default::default, |new| new.commit);
    let namespace = copied_namespace();
    let maintainer = copying(state, &namespace, commit);
    let document = |stored: encoding::StoredDocument| -> DocBuf { stored.document };
    match (old.map(document), new.map(document)) {
        (None, Some(new)) => maintainer.insert(scratch, key, &new),
        (Some(old), Some(new)) => {
            let touched: Vec<_> = state.indexes.iter().filter(|index| index.is_maintained()).collect();
            maintainer.replace(scratch, key, &old, &new, &touched)
        }
        (Some(old), None) => maintainer.remove(scratch, key, &old),
        (None, None) => Ok(()),
    }
}

/// Writes copied documents. Their unique keys are those of the source.
fn copying<'a>(state: &'a ShardState, namespace: &'a Namespace, commit: Timestamp) -> Maintainer<'a> {
    Maintainer { state, namespace, commit, unique: None, locks: &NO_LOCKS }
}

/// A name for messages about duplicate keys, of which copied documents have none.
fn copied_namespace() -> Namespace {
    Namespace::new("a", "b").expect("the names are valid")
}

fn received(old: &ShardState, new: ShardState, source: Source) -> Evaluation {
    with_state(old, new, storage::KvBatch::default(), ShardReply::Received(source))
}

fn refuse(message: String) -> Evaluation {
    Evaluation::refused(Error::new(Code::ILLEGAL_OPERATION, message))
}
