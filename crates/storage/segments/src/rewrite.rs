//! Brings the files of all indexes under the current data key. They are copied, so nothing is indexed again and no reader waits.
//!
//! Invariant: a file is replaced only while its owner is held, so a removed one never comes back.

use std::sync::atomic::Ordering;

use storage::derived::DerivedFolder;
use storage::{FaultKind, Result};

use crate::manifest::file_name;
use crate::{Index, Segments};

/// A call begins no further file after so many bytes. Small files count as a share of it, because each takes fsyncs.
const STEP_BYTES: u64 = 32 << 20;
const FILE_BYTES_MIN: u64 = STEP_BYTES / 64;

impl Segments {
    /// The size of the files that are not under the current key, with those that only builds and readers have. Blocks on disk.
    pub fn outdated_bytes(&self) -> Result<u64> {
        let Some(folder) = &self.node.files.folder else { return Ok(0) };
        folder.names()?.iter().map(|name| folder.outdated_bytes(name)).sum()
    }

    /// Rewrites some of them. Returns whether none is left.
    pub fn rewrite_outdated(&self) -> Result<bool> {
        let Some(folder) = &self.node.files.folder else { return Ok(true) };
        let (indexes, mut left) = (Vec::from_iter(self.indexes.read().values().cloned()), STEP_BYTES);
        indexes.iter().try_for_each(|index| index.rewrite_outdated(folder, &mut left))?;
        Ok(left > 0 && self.outdated_bytes()? == 0)
    }
}

impl Index {
    fn rewrite_outdated(&self, folder: &DerivedFolder, left: &mut u64) -> Result<()> {
        let mut is_next = |name: &str| -> Result<bool> {
            let bytes = if *left == 0 || self.has_ended() { 0 } else { folder.outdated_bytes(name)? };
            *left = left.saturating_sub(if bytes == 0 { 0 } else { bytes.max(FILE_BYTES_MIN) });
            Ok(bytes > 0)
        };
        let (latest, saved) = (self.latest_segments(), self.saved.lock().clone());
        for stored in latest.iter().chain(saved.segments.iter()).map(|segment| &segment.stored) {
            let name = stored.number.file_name();
            if stored.resident.is_none() && !stored.is_damaged.load(Ordering::Relaxed) && is_next(&name)? {
                match folder.rewrite(&name, stored.bytes, &|| self.has_ended()) {
                    Err(fault) if fault.kind == FaultKind::Corruption => drop(stored.damage(&fault)),
                    rewritten => rewritten?,
                }
                self.node.files.readers.remove(&stored.number);
            }
        }
        let (name, _changing) = (file_name(self.keyspace, self.hash), self.saved.lock());
        match is_next(&name)?.then(|| folder.load(&name)) {
            None => Ok(()),
            Some(Err(fault)) if fault.kind == FaultKind::Corruption => folder.remove(&name),
            Some(contents) => folder.save(&name, &contents?),
        }
    }
}
