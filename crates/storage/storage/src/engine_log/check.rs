//! Checks all files of the Raft log before `raft-engine` opens them, and later for the scrub.
//!
//! The engine takes every unreadable end of its newest files for a torn write and truncates them, and it ignores all files
//! before a missing one. Both would silently undo votes and acknowledged entries. So it only gets files that are whole.
//!
//! An unreadable end is a torn write only if it lies beyond the recorded durable point (`record`), and if no intact batch
//! follows it: each appended batch is synced before the next one is written. Invariant: nothing is changed unless all
//! files have passed, and a torn end is copied to a file of its own before it is cut off, if the disk has room.

use std::path::PathBuf;

use raft_engine::internals::LogQueue;

use super::format::{self, FILE_HEADER_BYTES, LogFile, LogFolder, Point, QUEUES, missing};
use super::record::{Record, Span};
use crate::files::{PRIVATE_FILE, io, synced};
use crate::{Fault, FaultKind, Progress, Result};

/// The name of files with torn ends, before their number.
pub(super) const TORN_PREFIX: &str = "torn.";
/// An end may be as large as a file, so only the newest ones stay.
const TORN_FILES_MAX: usize = 4;

/// The newest file of a queue.
pub(super) struct Newest {
    file: LogFile,
    end: Point,
    /// Up to where the record says that it is synced.
    synced_bytes: u64,
    /// What follows its last intact batch, without the zeros of unused space.
    torn: Vec<u8>,
}

/// Fails if the log is damaged, and otherwise cuts off torn ends. Returns the end of each queue.
pub(super) fn prepare(
    folder: &LogFolder,
    record: Option<&Record>,
    progress: &Progress,
) -> Result<[Point; 2]> {
    let paths = folder.system.list_folder(&folder.path)?;
    let numbers = QUEUES
        .map(|queue| paths.iter().filter_map(|path| format::number_of(path, queue)).collect::<Vec<_>>());
    progress.begin("checking the files of the Raft log", numbers.iter().map(Vec::len).sum());
    let mut newest = Vec::new();
    for (position, (queue, numbers)) in QUEUES.into_iter().zip(&numbers).enumerate() {
        newest.push(check_queue(
            folder,
            queue,
            numbers,
            record.map(|record| &record.queues[position]),
            progress,
        )?);
    }
    let mut ends = [Point { file: 1, offset: FILE_HEADER_BYTES }; 2];
    for (end, newest) in ends.iter_mut().zip(newest) {
        if let Some(newest) = newest {
            *end = cut_off(folder, newest)?;
        }
    }
    Ok(ends)
}

/// Makes the newest files and their names durable, once the engine has opened them. A killed process may not have done that, and the
/// engine does not do it for the first files of a new log.
pub(super) fn sync_ends(folder: &LogFolder, ends: [Point; 2]) -> Result<()> {
    for (queue, end) in QUEUES.into_iter().zip(ends) {
        let path = format::path_of(folder, queue, end.file);
        synced(&path, io("opening", &path, folder.system.open_writable(&path))?.sync())?;
    }
    synced(&folder.path, folder.system.sync_folder(&folder.path))
}

/// Checks the batches of a file from `start` on, which must be intact up to `end`, or to the file's end. Stops after about
/// `bytes_max`. Returns where to continue, or `None` at the end.
pub(super) fn check_file(
    file: &mut LogFile,
    start: u64,
    end: Option<u64>,
    bytes_max: u64,
) -> Result<Option<u64>> {
    let end = end.unwrap_or(file.bytes);
    let limit = end.min(start.saturating_add(bytes_max.max(1)));
    let reached = file.intact_end(start, limit)?;
    if !file.has_header() || reached < limit {
        return Err(damage(file, reached, "it was synced beyond that"));
    }
    Ok((reached < end).then_some(reached))
}

pub(super) fn check_queue(
    folder: &LogFolder,
    queue: LogQueue,
    numbers: &[u64],
    span: Option<&Span>,
    progress: &Progress,
) -> Result<Option<Newest>> {
    if let Some(number) =
        span.and_then(|span| (span.first..=span.durable.file).find(|number| !numbers.contains(number)))
    {
        return Err(missing(&format::path_of(folder, queue, number)));
    }
    // Files before a gap were purged, and have waited to be recycled.
    let start = numbers.windows(2).rposition(|pair| pair[0] + 1 != pair[1]).map_or(0, |gap| gap + 1);
    let Some((&last, older)) = numbers[start..].split_last() else { return Ok(None) };
    let first = older.first().copied().unwrap_or(last);
    if span.is_some_and(|span| first > span.first) {
        return Err(missing(&format::path_of(folder, queue, first - 1)));
    }
    let durable = span.map(|span| span.durable).unwrap_or_default();
    let synced = |number| span.map_or(0, |span| span.synced_bytes(number));
    for &number in older {
        let mut file = LogFile::open(folder, queue, number)?;
        check_file(&mut file, 0, None, u64::MAX)?;
        if file.bytes < synced(number) {
            return Err(damage(&file, file.bytes, "it was synced beyond that"));
        }
        progress.step();
    }
    let mut file = LogFile::open(folder, queue, last)?;
    let end = Point { file: last, offset: file.intact_end(0, u64::MAX)? };
    if end < durable {
        return Err(damage(&file, end.offset, &format!("it was synced up to byte {}", durable.offset)));
    }
    let mut torn = file.read(end.offset, u64::MAX)?;
    // Rewritten batches are synced together, so a torn one may be followed by others. Only the record can tell there.
    if let Some(next) = file.find_batch(&torn).filter(|_| queue == LogQueue::Append || span.is_none()) {
        let why = format!(
            "an intact batch follows at byte {}, so that what lies between was synced",
            end.offset + next as u64
        );
        return Err(damage(&file, end.offset, &why));
    }
    torn.truncate(torn.iter().rposition(|&byte| byte != 0).map_or(0, |last| last + 1));
    progress.step();
    Ok(Some(Newest { file, end, synced_bytes: synced(last), torn }))
}

fn damage(file: &LogFile, offset: u64, why: &str) -> Fault {
    Fault::corruption(format!("{} is damaged at byte {offset}: {why}", file.path.display()))
}

/// Ends a file after its last intact batch. Batches beyond the record are written again: after a failed fsync, Linux still shows
/// them, but no later fsync writes them.
fn cut_off(folder: &LogFolder, Newest { mut file, end, synced_bytes, torn }: Newest) -> Result<Point> {
    let unrecorded = file.read(synced_bytes, end.offset)?;
    let path = &file.path;
    if !torn.is_empty() {
        let kept = keep_torn(folder, &torn)?;
        tracing::warn!(
            file = %path.display(), from_byte = end.offset, bytes = torn.len(), kept_in = kept.as_ref().map(|path| tracing::field::display(path.display())),
            "the Raft log has unreadable bytes after its last durable point, from a torn write or a recycled file; they are set aside"
        );
    }
    let writable = io("opening", path, folder.system.open_writable(path))?;
    io("truncating", path, writable.resize(end.offset))?;
    if !file.has_header() {
        io("writing", path, writable.write_at(&format::file_header(2), 0))?;
    }
    io("writing", path, writable.write_at(&unrecorded, synced_bytes))?;
    Ok(Point { offset: end.offset.max(FILE_HEADER_BYTES), ..end })
}

/// `None` if the disk has no room for the copy, which must not keep the node from starting.
fn keep_torn(folder: &LogFolder, bytes: &[u8]) -> Result<Option<PathBuf>> {
    let number_of =
        |path: &PathBuf| path.file_name()?.to_str()?.strip_prefix(TORN_PREFIX)?.parse::<u64>().ok();
    let path_of = |number: u64| folder.path.join(format!("{TORN_PREFIX}{number}"));
    let mut numbers: Vec<u64> =
        folder.system.list_folder(&folder.path)?.iter().filter_map(number_of).collect();
    numbers.sort_unstable();
    let path = path_of(numbers.last().map_or(1, |last| last.saturating_add(1)));
    match folder.system.replace_file(&path, bytes, PRIVATE_FILE) {
        Err(fault) if fault.kind == FaultKind::Full => {
            return folder.system.remove_if_present(&path.with_added_extension("new")).map(|()| None);
        }
        written => written?,
    }
    numbers
        .iter()
        .rev()
        .skip(TORN_FILES_MAX - 1)
        .try_for_each(|&number| folder.system.remove_if_present(&path_of(number)))?;
    Ok(Some(path))
}
