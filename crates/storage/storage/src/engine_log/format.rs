//! Reads the files of `raft-engine` without it, to check them.
//!
//! The engine has two queues of numbered files: new batches are appended to one, and old live ones are rewritten to the other.
//! A file has a header (a magic string, a version and an alignment, the last two with 8 bytes each, big-endian) and batches. A
//! batch has a header (total length and compression type in 8 bytes, offset of the footer in 8 bytes), a block of entries,
//! and a footer. Block and footer end with their CRC-32. From version 2 on, that of the footer is xored with the number of
//! the file, because a recycled file still has its old contents after the last batch.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use raft_engine::internals::LogQueue;

use crate::file_system::{FileSystem, OpenFile};
use crate::files::{if_present, io};
use crate::{Fault, Result};

const MAGIC: &[u8] = b"RAFT-LOG-FILE-HEADER-9986AB3E47F320B394C8E84916EB0ED5";
pub(super) const FILE_HEADER_BYTES: u64 = MAGIC.len() as u64 + 16;
pub(super) const BATCH_HEADER_BYTES: usize = 16;
const BUFFER_BYTES: u64 = 256 << 10;

pub(super) const QUEUES: [LogQueue; 2] = [LogQueue::Append, LogQueue::Rewrite];

/// A place in a queue: everything in earlier files, and the first `offset` bytes of `file`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Point {
    pub(super) file: u64,
    pub(super) offset: u64,
}

/// Where the files of a Raft log are.
#[derive(Clone)]
pub(super) struct LogFolder {
    pub(super) system: Arc<dyn FileSystem>,
    pub(super) path: PathBuf,
}

/// One file, open for reading.
pub(super) struct LogFile {
    pub(super) path: PathBuf,
    pub(super) bytes: u64,
    number: u64,
    file: Box<dyn OpenFile>,
    /// What the checksums of footers are xored with. `None` if the file's header is damaged.
    signature: Option<u32>,
}

pub(super) fn path_of(folder: &LogFolder, queue: LogQueue, number: u64) -> PathBuf {
    folder.path.join(format!("{number:016}.{}", extension(queue)))
}

/// The number of the file at this path, if it belongs to the queue.
pub(super) fn number_of(path: &Path, queue: LogQueue) -> Option<u64> {
    path.extension().filter(|found| *found == extension(queue))?;
    path.file_stem()?.to_str()?.parse().ok()
}

fn extension(queue: LogQueue) -> &'static str {
    match queue {
        LogQueue::Append => "raftlog",
        LogQueue::Rewrite => "rewrite",
    }
}

pub(super) fn missing(path: &Path) -> Fault {
    Fault::corruption(format!("{} is missing", path.display()))
}

/// The header of a file of this version.
pub(super) fn file_header(version: u64) -> Vec<u8> {
    [MAGIC, &version.to_be_bytes(), &[0; 8]].concat()
}

impl LogFile {
    pub(super) fn open(folder: &LogFolder, queue: LogQueue, number: u64) -> Result<LogFile> {
        let path = path_of(folder, queue, number);
        let file =
            io("opening", &path, if_present(folder.system.open(&path)))?.ok_or_else(|| missing(&path))?;
        let bytes = io("reading", &path, file.bytes())?;
        let mut file = LogFile { path, bytes, number, file, signature: None };
        let header = file.read(0, FILE_HEADER_BYTES)?;
        // The engine writes version 1 after it has found a torn header.
        let versions = [(1, 0), (2, number as u32)];
        file.signature =
            versions.into_iter().find(|(version, _)| header == file_header(*version)).map(|found| found.1);
        Ok(file)
    }

    pub(super) fn has_header(&self) -> bool {
        self.signature.is_some()
    }

    /// The bytes from `start` to `end`, as far as the file has them.
    pub(super) fn read(&mut self, start: u64, end: u64) -> Result<Vec<u8>> {
        let mut bytes = vec![0; end.min(self.bytes).saturating_sub(start) as usize];
        io("reading", &self.path, self.file.read_at(&mut bytes, start))?;
        Ok(bytes)
    }

    /// The end of the intact batches that begin at `start`. It reads no batch that begins at `limit` or later.
    pub(super) fn intact_end(&mut self, start: u64, limit: u64) -> Result<u64> {
        let Some(signature) = self.signature else { return Ok(0) };
        let (mut end, mut ahead) = (start.max(FILE_HEADER_BYTES), Bytes::new());
        while end < limit && end + BATCH_HEADER_BYTES as u64 <= self.bytes {
            // Beyond the limit, the engine may truncate the file at any moment.
            let until = |bytes: usize| (end + BUFFER_BYTES).min(limit).max(end + bytes as u64);
            if ahead.len() < BATCH_HEADER_BYTES {
                ahead = self.read(end, until(BATCH_HEADER_BYTES))?.into();
            }
            let Some((_, length)) = layout(&ahead).filter(|(_, length)| end + *length as u64 <= self.bytes)
            else {
                break;
            };
            if ahead.len() < length {
                ahead = self.read(end, until(length))?.into();
            }
            if !is_batch(&ahead.split_to(length), signature) {
                break;
            }
            end += length as u64;
        }
        Ok(end)
    }

    /// Where the first intact batch begins in some bytes of this file.
    pub(super) fn find_batch(&self, bytes: &[u8]) -> Option<usize> {
        let signature = self.signature.unwrap_or(self.number as u32);
        (0..bytes.len()).find(|&start| bytes.get(start..).is_some_and(|rest| is_batch(rest, signature)))
    }
}

/// The offset of the footer and the length of the batch at the start of `bytes`. Batches are never compressed.
pub(super) fn layout(bytes: &[u8]) -> Option<(usize, usize)> {
    let (header, rest) = bytes.split_first_chunk()?;
    let header = u64::from_be_bytes(*header);
    let footer = usize::try_from(u64::from_be_bytes(*rest.first_chunk()?)).ok()?;
    let length = usize::try_from(header >> 8).ok()?;
    (header as u8 == 0 && BATCH_HEADER_BYTES <= footer && footer < length).then_some((footer, length))
}

/// Whether `bytes` begin with an intact batch.
pub(super) fn is_batch(bytes: &[u8], signature: u32) -> bool {
    let is_intact = |part: Option<&[u8]>, signature: u32| {
        let parts = part.and_then(<[u8]>::split_last_chunk);
        parts.is_some_and(|(body, sum)| {
            !body.is_empty() && u32::from_le_bytes(*sum) ^ signature == crc32fast::hash(body)
        })
    };
    layout(bytes).is_some_and(|(footer, length)| {
        is_intact(bytes.get(footer..length), signature)
            && (footer == BATCH_HEADER_BYTES || is_intact(bytes.get(BATCH_HEADER_BYTES..footer), 0))
    })
}
