//! The ballast: disk space that a node allocates in advance, and frees when another program has filled the disk.
//!
//! It consists of several files, which are removed one by one: a program that goes on writing would take all that is freed. Where
//! the file system allows it, their blocks lie beyond their end, so a copy of the directory does not contain them.
//!
//! Invariant: no data depends on these files. They are never synced, and their errors are no faults.

use std::fs::File;
use std::io::Read;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

use super::metrics::BLOCK_BYTES;
use super::{DataDirectory, disk_facts, free_bytes};
use crate::files::{PRIVATE_FILE, create_folder};
use crate::{Result, Volume, blocking};

const FOLDER: &str = "ballast";
const PIECES: u64 = 16;
/// Enough for the small files that a start writes.
const SMALL_FILES_BYTES: u64 = 512 << 10;

/// The disk of a data directory, with its ballast.
#[derive(Debug)]
pub struct DirectoryVolume {
    directory: PathBuf,
    piece_bytes: u64,
    /// The size of the ballast when it was last counted.
    ballast_bytes: AtomicU64,
    /// See [`Volume::usage`].
    usage: Mutex<(u64, u64)>,
}

impl DataDirectory {
    /// The disk of this directory, with a ballast of this size if there is room for it.
    pub fn volume(&self, ballast_bytes: u64) -> DirectoryVolume {
        let (directory, piece_bytes) = (self.path.clone(), ballast_bytes / PIECES);
        let volume =
            DirectoryVolume { directory, piece_bytes, ballast_bytes: 0.into(), usage: Mutex::default() };
        // A conversion may need the space, and leaves nothing behind if it is refused. The next refill follows it.
        if !DataDirectory::has_earlier_format(&self.path).unwrap_or(false) {
            volume.refill();
        }
        volume
    }
}

impl DirectoryVolume {
    /// Allocates the missing pieces of the ballast, as long as its whole size stays free. Blocks on disk.
    pub fn refill(&self) {
        let has_room =
            || free_bytes(&self.directory).is_ok_and(|free| free > (PIECES + 1) * self.piece_bytes);
        for path in pieces(&self.directory).filter(|path| size_bytes(path) < self.piece_bytes) {
            if !has_room() || create_folder(&self.directory.join(FOLDER)).is_err() {
                break;
            }
            if let Err(error) = allocate(&path, self.piece_bytes) {
                tracing::debug!(%error, "the ballast stays incomplete");
                break;
            }
        }
        self.count();
    }

    fn count(&self) {
        self.ballast_bytes
            .store(pieces(&self.directory).map(|path| size_bytes(&path)).sum(), Ordering::Relaxed);
    }
}

impl Volume for DirectoryVolume {
    fn free_bytes(&self) -> Result<u64> {
        let facts = disk_facts(&self.directory)?;
        let bytes = |blocks: u64| blocks.saturating_mul(facts.f_frsize);
        *self.usage.lock() = (bytes(facts.f_blocks.saturating_sub(facts.f_bfree)), bytes(facts.f_blocks));
        Ok(bytes(facts.f_bavail))
    }

    fn usage(&self) -> (u64, u64) {
        *self.usage.lock()
    }

    fn ballast_bytes(&self) -> u64 {
        self.ballast_bytes.load(Ordering::Relaxed)
    }

    fn release_ballast(&self) -> bool {
        blocking(|| {
            let is_released = release(&self.directory);
            self.count();
            is_released
        })
    }
}

/// Frees a piece if the disk has no room for a few small files.
pub(super) fn make_room(directory: &Path) {
    if free_bytes(directory).is_ok_and(|free| free < SMALL_FILES_BYTES) {
        release(directory);
    }
}

fn release(directory: &Path) -> bool {
    let released = pieces(directory).find(|path| std::fs::remove_file(path).is_ok());
    released.inspect(|path| tracing::warn!(file = %path.display(), "the disk is full: a piece of the ballast is freed")).is_some()
}

fn pieces(directory: &Path) -> impl Iterator<Item = PathBuf> {
    (0..PIECES).map(|number| directory.join(FOLDER).join(number.to_string()))
}

fn size_bytes(path: &Path) -> u64 {
    path.metadata().map_or(0, |facts| facts.len().max(facts.blocks().saturating_mul(BLOCK_BYTES)))
}

fn allocate(path: &Path, bytes: u64) -> std::io::Result<()> {
    let mut file = File::options().write(true).create(true).truncate(true).mode(PRIVATE_FILE).open(path)?;
    #[cfg(target_os = "linux")]
    if rustix::fs::fallocate(&file, rustix::fs::FallocateFlags::KEEP_SIZE, 0, bytes).is_ok()
        && size_bytes(path) >= bytes
    {
        return Ok(());
    }
    // A file system that compresses would not store zeros.
    std::io::copy(&mut File::open("/dev/urandom")?.take(bytes), &mut file).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ballast_is_freed_in_pieces_and_allocated_again() {
        let folder = tempfile::tempdir().expect("a folder");
        let volume = DataDirectory::open(folder.path()).expect("opens").volume(1 << 20);
        for _ in 0..2 {
            assert!(volume.ballast_bytes() >= 1 << 20);
            assert!((0..PIECES).all(|_| volume.release_ballast()));
            assert_eq!((volume.release_ballast(), volume.ballast_bytes()), (false, 0));
            volume.refill();
        }
    }
}
