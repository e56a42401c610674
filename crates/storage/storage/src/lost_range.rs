//! What the readers of damaged stores and Raft logs share: how they name a loss, and how they read around bad sectors.

use std::ops::Range;
use std::path::Path;

use bytes::Bytes;

use crate::file_system::FileSystem;
use crate::files::io;
use crate::{Fault, KeyRange, Result};

const SECTOR_BYTES: u64 = 4096;

/// Keys of a keyspace whose newest entries may be lost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostRange {
    /// The keys.
    pub range: KeyRange,
    /// Whether older values may show in it, also of deleted keys. Otherwise keys are only missing.
    pub uncovers_older: bool,
    /// The damage.
    pub cause: String,
}

impl LostRange {
    /// Damage that may concern any key.
    pub fn anywhere(cause: impl ToString) -> LostRange {
        LostRange { range: KeyRange::prefix(Bytes::new()), uncovers_older: true, cause: cause.to_string() }
    }

    /// Its keys in a range, if it has any there.
    pub fn within(&self, range: &KeyRange) -> Option<KeyRange> {
        let start = self.range.start.clone().max(range.start.clone());
        let end = self.range.end.iter().chain(&range.end).min().cloned();
        Some(KeyRange { start, end }).filter(|common| !common.is_empty())
    }
}

/// A part of a file, as far as the file reaches. Sectors that cannot be read are zeros, and so fail their checksums.
pub(crate) fn read_readable(system: &dyn FileSystem, path: &Path, part: Range<u64>) -> Result<Vec<u8>> {
    let is_bad = |error: &std::io::Error| error.raw_os_error() == Some(rustix::io::Errno::IO.raw_os_error());
    let file = match system.open(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound || is_bad(&error) => return Ok(Vec::new()),
        opened => io("opening", path, opened)?,
    };
    let mut bytes =
        vec![0; io("reading", path, file.bytes())?.min(part.end).saturating_sub(part.start) as usize];
    if file.read_at(&mut bytes, part.start).is_ok() {
        return Ok(bytes);
    }
    let before_sector = ((part.start.wrapping_neg() % SECTOR_BYTES) as usize).min(bytes.len());
    let ((first, rest), mut offset) = (bytes.split_at_mut(before_sector), part.start);
    for sector in [first].into_iter().chain(rest.chunks_mut(SECTOR_BYTES as usize)) {
        match file.read_at(sector, offset) {
            Err(error) if is_bad(&error) => sector.fill(0),
            read => io("reading", path, read)?,
        }
        offset += sector.len() as u64;
    }
    Ok(bytes)
}

pub(crate) fn read_only() -> Fault {
    Fault::io("the data of a stopped node is only read")
}
