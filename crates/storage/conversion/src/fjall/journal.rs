//! Reads the journal of `fjall`, the files `<number>.jnl`. Only the newest one was still written, and unwritten space reads as zeros.
//!
//! A file is a sequence of batches. A batch is a start mark (tag 1, number of changes, sequence number), its changes, and an end mark
//! (tag 3, xxh3 of the changes, `FJL\x03`). A change is the tag 2, kind, compression, tree, lengths, key and value. Numbers are
//! little-endian. No checksum covers the sequence number.
//!
//! Invariant: the replay ends at the first batch that is not intact. That is damage, unless the batch was never synced.

use std::path::Path;

use bytes::Bytes;
use storage::codec::Reader;
use storage::files::{list_folder, read_if_present};
use storage::{Fault, KvOp, Progress, Result};

use super::records::Durable;

const END_MAGIC: &[u8] = b"FJL\x03";

struct Batch {
    sequence: u64,
    /// Each with the id of its tree.
    changes: Vec<(u64, KvOp)>,
    bytes: usize,
}

/// Gives each change to `apply` in order, after the sequence number of its batch and the id of its tree.
pub(super) fn replay(
    database: &Path,
    durable: &Durable,
    progress: &Progress,
    mut apply: impl FnMut(u64, u64, KvOp),
) -> Result<()> {
    let number_of = |path: &Path| path.file_name()?.to_str()?.strip_suffix(".jnl")?.parse::<u64>().ok();
    let numbers = Vec::from_iter(list_folder(database)?.iter().filter_map(|path| number_of(path)));
    let synced = (durable.bytes > 0).then_some(durable.file);
    let Some(last) = numbers.iter().copied().chain(synced).max() else { return Ok(()) };
    progress.begin("replaying the journals of the store", numbers.len());
    let mut sequence = 0;
    // Older files were removed once the tables had their changes.
    for number in numbers.into_iter().min().unwrap_or(last)..=last {
        let path = database.join(format!("{number}.jnl"));
        let missing = || Fault::corruption(format!("{} is missing", path.display()));
        let damaged =
            |at, why| Fault::corruption(format!("{} is damaged at byte {at}: {why}", path.display()));
        let (contents, mut end) = (Bytes::from(read_if_present(&path)?.ok_or_else(missing)?), 0);
        // A wrong sequence number would hide later changes, so a batch waits until the next one has confirmed its number.
        let mut unconfirmed: Option<Batch> = None;
        let mut apply_batch = |batch: Option<Batch>| {
            if let Some(Batch { sequence, changes, .. }) = batch {
                changes.into_iter().for_each(|(tree, change)| apply(sequence, tree, change));
            }
        };
        while let Ok(batch) = read_batch(contents.slice(end..)) {
            if batch.sequence < std::mem::replace(&mut sequence, batch.sequence) {
                return Err(damaged(end, "the sequence numbers up to there do not ascend"));
            }
            end += batch.bytes;
            apply_batch(unconfirmed.replace(batch));
        }
        apply_batch(unconfirmed);
        let rest = contents.slice(end..);
        // The fsync may have happened while a batch was being written, so only a batch that has ended before counts as synced.
        let synced_bytes =
            if number == durable.file { (durable.bytes as usize).saturating_sub(end) } else { 0 };
        let has_synced_batch = rest
            .get(..synced_bytes)
            .unwrap_or(&rest)
            .windows(END_MAGIC.len())
            .any(|bytes| bytes == END_MAGIC);
        if has_synced_batch || number < last && rest.iter().any(|byte| *byte != 0) {
            return Err(damaged(end, "it was synced beyond that"));
        }
        progress.step();
    }
    Ok(())
}

/// The batch at the start of some bytes.
fn read_batch(bytes: Bytes) -> Result<Batch> {
    let mut reader = Reader::new(bytes.clone(), "a journal");
    expect(reader.u8()? == 1)?;
    let (count, sequence) = (reader.u32()?, reader.u64()?);
    let start = bytes.len() - reader.remaining();
    let changes = (0..count).map(|_| read_change(&mut reader)).collect::<Result<_>>()?;
    let checksum = xxhash_rust::xxh3::xxh3_64(&bytes.slice(start..bytes.len() - reader.remaining()));
    expect(reader.u8()? == 3 && reader.u64()? == checksum && reader.take(END_MAGIC.len())? == END_MAGIC)?;
    Ok(Batch { sequence, changes, bytes: bytes.len() - reader.remaining() })
}

/// No release has compressed its journal, or cleared a tree through it.
fn read_change(reader: &mut Reader<'_>) -> Result<(u64, KvOp)> {
    let (tag, kind, compression, tree) = (reader.u8()?, reader.u8()?, reader.u8()?, reader.u64()?);
    let key_bytes = u16::from_le_bytes([reader.u8()?, reader.u8()?]);
    let (value_bytes, stored_bytes) = (reader.u32()?, reader.u32()?);
    expect(tag == 2 && compression == 0 && key_bytes > 0 && value_bytes == stored_bytes)?;
    let (key, value) = (reader.take(key_bytes.into())?, reader.take(value_bytes as usize)?);
    Ok((tree, if kind == 0 { KvOp::Put { key, value } } else { KvOp::Delete { key } }))
}

fn expect(holds: bool) -> Result<()> {
    if holds { Ok(()) } else { Err(Fault::corruption("no batch begins here")) }
}
