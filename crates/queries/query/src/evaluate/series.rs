//! The commands that rearrange a time series: packing, expiry, and the conversion of one that an earlier release has stored.
//!
//! Their senders have worked on a read view. Always holds: a command checks everything of that view that it relies on, so a stale or
//! repeated one changes no measurement.

use base::{Code, Error, Namespace};
use bytes::Bytes;
use catalog::IndexState;
use storage::{Direction, KeyRange, KvBatch, Result};

use super::configure::with_state;
use super::locks::{NO_LOCKS, busy};
use super::maintain::Maintainer;
use super::scratch::{Scratch, Staged};
use super::write::check_serves;
use super::{Evaluation, EvaluationBug, Reader, ShardReply, WriteContext};
use crate::encoding::{self, GENERATION_KEY, TAG_INDEX, TAG_LOOSE};
use crate::series::{ExpiredBucket, Loose, Repack, generation, place, source_index};
use crate::state::{Layout, ShardState};

/// A maintenance command for one shard of a time series.
#[derive(Clone, Debug)]
pub enum SeriesCommand {
    /// Fails with `WriteConflict` (112) if a bucket has changed since its view.
    Repack(Repack),
    /// Gives the measurements at these addresses loose copies, as far as one entry allows. An update then finds them quickly in any order.
    Unpack(Vec<Bytes>),
    /// Deletes those of the buckets that nothing has touched since their view.
    Expire(Vec<ExpiredBucket>),
    /// Removes those of the index entries whose sources are still gone.
    ForgetSources(Vec<Bytes>),
    /// Copies at most so many further documents to their places. After the last one, removes all documents and their index
    /// entries. Fails with `LockBusy` (46) while an index is being built, or the shard takes part in a reshard.
    Convert(usize),
}

pub(super) fn evaluate(
    state: &ShardState,
    cx: &WriteContext,
    reader: &dyn Reader,
    command: &SeriesCommand,
) -> Result<Evaluation> {
    match command {
        SeriesCommand::Repack(repack) => self::repack(cx, reader, repack),
        SeriesCommand::Unpack(addresses) => unpack(state, reader, addresses),
        SeriesCommand::Expire(buckets) => expire(state, reader, buckets),
        SeriesCommand::ForgetSources(entries) => {
            let mut batch = KvBatch::default();
            for entry in entries {
                if source_index::is_obsolete(reader, entry)? {
                    batch.delete(entry.clone());
                }
            }
            Ok(Evaluation::new(batch, Ok(ShardReply::Done)))
        }
        SeriesCommand::Convert(limit) => convert(state, reader, *limit),
    }
}

fn next_generation(current: u64) -> Bytes {
    encoding::encode_record(&(current + 1).to_le_bytes())
}

fn repack(cx: &WriteContext, reader: &dyn Reader, repack: &Repack) -> Result<Evaluation> {
    if generation(reader.get(GENERATION_KEY)?)? != repack.generation {
        let message = "The buckets of the shard have changed meanwhile";
        return Ok(Evaluation::refused(Error::new(Code::WRITE_CONFLICT, message)));
    }
    // The overlay takes ascending keys as a whole.
    let (heads, bodies) =
        repack.buckets.split_at(repack.buckets.partition_point(|op| op.key()[..] < [TAG_LOOSE][..]));
    let mut batch = KvBatch::from(heads.to_vec());
    for run in &repack.runs {
        match cx.bug {
            Some(EvaluationBug::PackedPairsNotCompared) => {
                run.iter().for_each(|pair| batch.delete(pair.place.clone()))
            }
            _ => delete_unchanged(reader, run, &mut batch)?,
        }
    }
    batch.put(GENERATION_KEY, next_generation(repack.generation));
    batch.ops.extend_from_slice(bodies);
    Ok(Evaluation::new(batch, Ok(ShardReply::Done)))
}

/// A pair that was written again stays, and hides its packed version. So do those that come after many new ones.
fn delete_unchanged(reader: &dyn Reader, run: &[Loose], batch: &mut KvBatch) -> Result<()> {
    let Some((first, last)) = run.first().zip(run.last()) else { return Ok(()) };
    let stored =
        reader.scan(KeyRange::new(first.place.clone(), place::after(&last.place)), Direction::Forward);
    let mut packed = run.iter().peekable();
    for pair in stored.take(4 * run.len()) {
        let (place, value) = pair?;
        if packed.next_if(|seen| seen.place == place).is_some_and(|seen| seen.value == value) {
            batch.delete(place);
        }
    }
    Ok(())
}

fn unpack(state: &ShardState, reader: &dyn Reader, addresses: &[Bytes]) -> Result<Evaluation> {
    if let Err(error) = check_serves(state) {
        return Ok(Evaluation::refused(error));
    }
    let (mut scratch, mut documents) = (Scratch::new(reader, true), 0);
    while let Some(address) = addresses.get(documents).filter(|_| !scratch.is_full()) {
        if let Some((place, value)) = place::of_address(address).zip(scratch.get(address)?) {
            let mut staged = Staged::default();
            staged.put(place, value);
            scratch.keep(staged);
        }
        documents += 1;
    }
    Ok(scratch.finish(state, ShardReply::Unpacked(documents)))
}

fn expire(state: &ShardState, reader: &dyn Reader, buckets: &[ExpiredBucket]) -> Result<Evaluation> {
    let (mut scratch, mut dropped) = (Scratch::new(reader, false), 0);
    scratch.events.begin(state);
    let may_drop = state.has_buckets() && state.serves() && state.noting.is_none();
    for ExpiredBucket { bucket, documents } in buckets.iter().filter(|_| may_drop) {
        let keys = bucket.keys();
        let loose = reader.scan(bucket.span().keys(TAG_LOOSE), Direction::Forward).next().transpose()?;
        let lacks_events = state.log_switch.is_on() && documents.is_empty();
        if lacks_events || loose.is_some() || reader.get(&keys[0])?.as_ref() != Some(&bucket.value) {
            continue;
        }
        keys.iter().for_each(|key| scratch.set(key, None));
        scratch.count((-bucket.count.documents.cast_signed(), -bucket.count.bytes.cast_signed()));
        documents.iter().for_each(|document| scratch.events.delete(state, document));
        dropped += bucket.count.documents;
    }
    if dropped > 0 {
        scratch.put(GENERATION_KEY.to_vec(), next_generation(generation(reader.get(GENERATION_KEY)?)?));
    }
    Ok(scratch.finish(state, ShardReply::Dropped(dropped)))
}

fn convert(state: &ShardState, reader: &dyn Reader, limit: usize) -> Result<Evaluation> {
    let mut rest = encoding::document_range();
    match &state.layout {
        Layout::Documents if state.options.time_series.is_some() => {}
        Layout::Converting(next) => rest.start = rest.start.max(next.clone()),
        _ => return Ok(Evaluation::new(KvBatch::default(), Ok(ShardReply::Done))),
    }
    let is_building = state.indexes.iter().any(|index| index.state == IndexState::Building);
    if is_building || state.noting.is_some() || !state.serves() {
        return Ok(Evaluation::refused(busy()));
    }
    let namespace = Namespace::new("a", "b").expect("the names are valid");
    let mut scratch = Scratch::new(reader, true);
    scratch.unread_tag = Some(TAG_LOOSE);
    for (copied, pair) in reader.scan(rest, Direction::Forward).enumerate() {
        let (key, value) = pair?;
        if copied >= limit || scratch.is_full() {
            let layout = Layout::Converting(Bytes::copy_from_slice(&key));
            let new = ShardState { layout, ..scratch.state_with_novelties(state) };
            return Ok(scratch.finish_with(state, new, ShardReply::Done));
        }
        let (stored, mut staged) = (encoding::decode_document(&key, &value)?, Staged::default());
        let maintainer = Maintainer {
            state,
            namespace: &namespace,
            commit: stored.commit,
            unique: None,
            locks: &NO_LOCKS,
        };
        maintainer.stage_places(&scratch, &mut staged, &key, None, Some(&stored.document))?;
        scratch.keep(staged);
    }
    let new = ShardState { layout: Layout::Buckets, ..scratch.state_with_novelties(state) };
    let mut batch = scratch.finish(state, ShardReply::Done).batch;
    batch.delete_range(encoding::document_range());
    batch.delete_range(KeyRange::prefix(vec![TAG_INDEX]));
    Ok(with_state(state, new, batch, ShardReply::Done))
}
