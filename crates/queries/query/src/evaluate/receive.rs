//! Receives the documents and retry records of the shards that this one replaces.
//!
//! Always holds: the batches of a source are accepted in the order of their numbers, and only from its latest copy run. An ordered
//! one is accepted once. A batch has the newest values of the source, so a key that is sent again gets a newer value.
//!
//! Unless the shard key is `_id`, several sources may send the same `_id`, in any order: the document has moved between them, or
//! there are two. The newer version stays, and the other one is noted as *displaced* until its source deletes it. If it never does,
//! the reshard fails, because it would lose a document.

use std::sync::Arc;

use base::limits::ENTRY_BYTES_MAX;
use base::{Code, Error, Namespace, ShardId, Timestamp};
use bytes::Bytes;
use document::display::show_value;
use document::{DocBuf, DocRef};
use minicbor::{Decode, Encode};
use storage::Fault;

use super::configure::with_state;
use super::locks::NO_LOCKS;
use super::maintain::Maintainer;
use super::scratch::{Scratch, Staged};
use super::{Evaluation, Reader, ShardReply, Stop, split};
use crate::encoding::{self, Count, StoredDocument};
use crate::placement_key::{Former, former_hash};
use crate::series::place;
use crate::state::{Driver, Origin, Reached, ShardState, Source};

/// The refusal of a batch whose index entries do not fit into one Raft entry. Its sender divides it.
pub const BATCH_TOO_LARGE: Code = Code::TRANSACTION_TOO_LARGE;
/// A batch is refused if it has further documents after this many bytes of changes.
const CHANGES_BYTES_MAX: usize = 2 * ENTRY_BYTES_MAX;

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
    /// Whether it leaves its number to further batches. Pieces of one scan have different keys, so their order does not matter, and
    /// neither does a duplicate. The next ordered batch must be sent after all of them were committed.
    #[cbor(n(6), default)]
    pub is_unordered: bool,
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
    let origins = Arc::make_mut(&mut new.origins);
    for origin in &batch.origins {
        match origins.iter_mut().find(|known| known.shard == origin.shard) {
            // Several sources may have the records of this shard, after it was split. One of them has the counts.
            Some(known) => known.counts |= origin.counts,
            None => origins.push(origin.clone()),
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
    let source = state.origins.iter().find(|origin| origin.shard == batch.source);
    // Under one placement key, a target has one source.
    let is_split =
        |source: &Origin| source.shard_key.generation().is_some() && source.shard_key == state.shard_key;
    let shares_ids = source.filter(|source| !source.shard_key.is_id() && !is_split(source));
    let mut put_all = || {
        for (key, value) in &batch.pairs {
            if scratch.changed_bytes() > CHANGES_BYTES_MAX || scratch.has_decoded_enough() {
                let message = "The index entries of the copied documents are too large for one batch";
                return Err(Error::new(BATCH_TOO_LARGE, message).into());
            }
            put(state, &mut scratch, shares_ids, key, value.as_ref())?;
        }
        if batch.reached.complete && state.receiving.len() == 1 {
            check_none_displaced(&scratch)
        } else {
            Ok(())
        }
    };
    if let Err(error) = split(put_all())? {
        return Ok(Evaluation::refused(error));
    }
    if let Some(limits) = state.options.capped {
        let namespace = copied_namespace();
        let maintainer = copying(state, &namespace, Timestamp::default());
        if let Err(error) = split(maintainer.remove_oldest(&mut scratch, limits, count))? {
            return Ok(Evaluation::refused(error));
        }
    }
    let mut new = scratch.state_with_novelties(state);
    let source = new.source_mut(batch.source).expect("the caller has checked the source");
    source.number = batch.number - u64::from(batch.is_unordered);
    source.reached = batch.reached.clone();
    let source = source.clone();
    new.receiving.retain(|source| !source.reached.complete);
    Ok(scratch.finish_with(state, new, ShardReply::Received(source)))
}

/// Sets a key to its value on the source. `shares_ids` is the source if other sources may have the same `_id`s.
fn put(
    state: &ShardState,
    scratch: &mut Scratch<'_>,
    shares_ids: Option<&Origin>,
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
    if place::is_address(key) != state.has_buckets() {
        let message = "The source and the target of the reshard store their time series differently";
        return Err(Error::new(Code::INTERNAL_ERROR, message).into());
    }
    let old = scratch.get(key)?;
    let is_unchanged = old.as_ref() == value;
    let old = old.map(|old| encoding::decode_document(key, &old)).transpose()?;
    let new = value.map(|new| encoding::decode_document(key, new).map_err(damaged)).transpose()?;
    if let Some(source) = shares_ids
        && !arbitrate(state, scratch, source, key, old.as_ref(), new.as_ref())?
    {
        return Ok(());
    }
    if is_unchanged {
        return Ok(());
    }
    let commit = new.as_ref().map_or_else(Default::default, |new| new.commit);
    let namespace = copied_namespace();
    let maintainer = copying(state, &namespace, commit);
    let document = |stored: StoredDocument| -> DocBuf { stored.document };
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

/// Whether what a source sends replaces the document that the shard has. Notes which versions are displaced, and under a placement key the source.
fn arbitrate(
    state: &ShardState,
    scratch: &mut Scratch<'_>,
    source: &Origin,
    key: &Bytes,
    old: Option<&StoredDocument>,
    new: Option<&StoredDocument>,
) -> Result<bool, Stop> {
    let note_key = encoding::displaced_key(key);
    let noted = scratch.get(&note_key)?.map(|value| Displaced::decode(&note_key, &value)).transpose()?;
    let mut note = noted.clone().unwrap_or_default();
    note.hashes.retain(|hash| !source.range.contains(*hash));
    let (reader, mut staged) = (scratch.reader(), Staged::default());
    let own_former =
        source.shard_key.generation().map(|generation| Former { generation, hash: source.range.first });
    let other = match old {
        Some(old) if !source.had(reader, &state.shard_key, old.document.as_doc())? => Some(old),
        _ => None,
    };
    let replaces = match (other, new) {
        (None, _) => true,
        (Some(_), None) => false,
        (Some(other), Some(new)) => {
            let displaced = if other.commit < new.commit { other } else { new }.document.as_doc();
            note.hashes.push(match &own_former {
                Some(own) if other.commit >= new.commit => own.hash,
                _ => former_hash(reader, &source.shard_key, displaced)?,
            });
            note.id = shown_id(displaced);
            other.commit < new.commit
        }
    };
    match (own_former.filter(|_| replaces), new) {
        (Some(former), Some(_)) => staged.put(Former::key(key), former.encode()),
        (Some(_), None) if old.is_some() => staged.delete(Former::key(key)),
        _ => {}
    }
    if !note.hashes.is_empty() {
        staged.put(note_key, encoding::encode_record(&base::cbor::encode(&note)?));
    } else if noted.is_some() {
        staged.delete(note_key);
    }
    scratch.keep(staged);
    Ok(replaces)
}

/// The versions of an `_id` that their sources still have, although this shard has another one.
#[derive(Clone, Default, Encode, Decode)]
#[cbor(map)]
struct Displaced {
    /// The `_id`, for the error.
    #[n(0)]
    id: String,
    /// The hashes of their old shard keys, which tell their sources.
    #[n(1)]
    hashes: Vec<u64>,
}

impl Displaced {
    fn decode(key: &[u8], value: &[u8]) -> Result<Displaced, Fault> {
        let note = base::cbor::decode(encoding::decode_record(key, value)?);
        note.map_err(|error| {
            encoding::damaged(key, &format!("is not a note of displaced documents: {error}"))
        })
    }
}

fn shown_id(document: DocRef<'_>) -> String {
    document.get("_id").map(|id| show_value(&id).to_string()).unwrap_or_default()
}

/// The stored note that the sources which own these hashes have other versions of a document.
pub(crate) fn displaced_note(document: DocRef<'_>, hashes: Vec<u64>) -> base::Result<Bytes> {
    Ok(encoding::encode_record(&base::cbor::encode(&Displaced { id: shown_id(document), hashes })?))
}

/// Fails with `DuplicateKey` (11000) if a source has a document that this shard does not have.
fn check_none_displaced(scratch: &Scratch<'_>) -> Result<(), Stop> {
    let mut id = None;
    scratch.find_entry(encoding::DISPLACED_PREFIX.to_vec(), &mut |key, value| {
        id = Some(Displaced::decode(key, value)?.id);
        Ok(true)
    })?;
    let Some(id) = id else { return Ok(()) };
    let message = format!(
        "Several shards have a document with the _id {id}, and the reshard would put them into one. Give them different values \
         of _id, and reshard again."
    );
    Err(Error::new(Code::DUPLICATE_KEY, message).into())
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
