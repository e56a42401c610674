//! Access to `fjall`'s journal files: it syncs the newest one without blocking writers, and detects when `fjall`
//! dropped more than a torn tail at open. The store calls it when it opens and when it persists.
//!
//! This relies on how `fjall` works: its files are called `<number>.jnl`. Only the file with the highest number is
//! written, and it is synced before the next one is created. Records end with a nonzero byte, and unwritten space reads
//! as zeros. Replay truncates a file at the first unreadable record.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use rustix::fs::SeekFrom;

use super::durable_note::DurableNote;
use super::io;
use crate::{Fault, Result};

/// A position in the journal: everything in earlier files and the first `bytes` of `file`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct JournalPosition {
    /// Number of the file.
    pub(super) file: u64,
    /// Number of bytes from its start.
    pub(super) bytes: u64,
}

/// The journal files of a store.
pub(super) struct JournalFiles {
    directory: PathBuf,
    /// The files before the store opened, each with the end of its data; sorted.
    before: Vec<JournalPosition>,
    /// The newest file. It stays open so that its descriptor reports writeback errors.
    newest: Option<(u64, File)>,
}

impl JournalFiles {
    /// Measures the files before `fjall` opens them. The directory may be absent.
    pub(super) fn before_open(directory: &Path) -> Result<JournalFiles> {
        let mut before = Vec::new();
        for number in numbers(directory)? {
            let path = path_of(directory, number);
            let file = io("opening", &path, File::open(&path))?;
            before.push(JournalPosition { file: number, bytes: data_end(&path, &file)? });
        }
        Ok(JournalFiles { directory: directory.to_owned(), before, newest: None })
    }

    /// Truncates the journal after its synced part, when it cannot be replayed as it is. Returns whether it removed
    /// anything.
    pub(super) fn truncate_unsynced_tail(&self, note: &DurableNote) -> Result<bool> {
        let Some(newest) = self.before.last() else { return Ok(false) };
        let synced = note.journal();
        // A file newer than the one in the note was created after the last recorded fsync.
        let keep = if newest.file == synced.file { synced.bytes } else { 0 };
        if newest.file < synced.file || keep >= newest.bytes {
            return Ok(false);
        }
        let path = path_of(&self.directory, newest.file);
        let file = io("opening", &path, File::options().write(true).open(&path))?;
        io("truncating", &path, file.set_len(keep))?;
        io("fsync of", &path, file.sync_all())?;
        tracing::warn!(path = %path.display(), from = newest.bytes, to = keep, "truncated the unsynced tail of the journal");
        Ok(true)
    }

    /// Fails when `fjall` dropped data of a file that was synced completely. (The applied indexes show whether it
    /// dropped synced data of the newest file.)
    pub(super) fn check_after_open(&self, note: &DurableNote) -> Result<()> {
        let Some((newest, older)) = self.before.split_last() else { return Ok(()) };
        let whole = older.iter().chain((newest.file < note.journal().file).then_some(newest));
        for before in whole {
            let path = path_of(&self.directory, before.file);
            // `fjall` removes a file once no keyspace needs it.
            let Ok(after) = std::fs::metadata(&path) else { continue };
            if after.len() < before.bytes {
                return Err(Fault::corruption(format!(
                    "{} is damaged: it was synced with {} bytes, and replay ended after {}",
                    path.display(),
                    before.bytes,
                    after.len()
                )));
            }
        }
        Ok(())
    }

    /// The number of the file that is being written.
    pub(super) fn newest(&self) -> Result<u64> {
        self.numbers()?.last().copied().ok_or_else(|| self.gone())
    }

    /// The number of the oldest file that `fjall` has not removed.
    pub(super) fn oldest(&self) -> Result<u64> {
        self.numbers()?.first().copied().ok_or_else(|| self.gone())
    }

    fn numbers(&self) -> Result<Vec<u64>> {
        numbers(&self.directory)
    }

    fn gone(&self) -> Fault {
        Fault::corruption(format!("the journal of the store in {} is gone", self.directory.display()))
    }

    /// Makes everything durable that was written to the journal before the call. Returns a position that is certainly
    /// synced.
    pub(super) fn sync(&mut self) -> Result<JournalPosition> {
        let number = self.newest()?;
        let path = path_of(&self.directory, number);
        let file = match self.newest.take() {
            Some((known, file)) if known == number => file,
            _ => io("opening", &path, File::open(&path))?,
        };
        let bytes = data_end(&path, &file)?;
        io("fsync of", &path, file.sync_data())?;
        self.newest = Some((number, file));
        Ok(JournalPosition { file: number, bytes })
    }
}

pub(super) fn path_of(directory: &Path, number: u64) -> PathBuf {
    directory.join(format!("{number}.jnl"))
}

/// The numbers of the journal files, ascending.
pub(super) fn numbers(directory: &Path) -> Result<Vec<u64>> {
    if !directory.is_dir() {
        return Ok(Vec::new());
    }
    let mut numbers = Vec::new();
    for item in io("reading", directory, std::fs::read_dir(directory))? {
        let name = io("reading", directory, item)?.file_name();
        let number =
            name.to_str().and_then(|name| name.strip_suffix(".jnl")).and_then(|number| number.parse().ok());
        numbers.extend::<Option<u64>>(number);
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// The offset after the last nonzero byte of a file.
fn data_end(path: &Path, file: &File) -> Result<u64> {
    const STEP_MAX: u64 = 64 << 10;
    let length = io("reading", path, file.metadata())?.len();
    // Files are created larger than their data: skip the hole at the end instead of reading it.
    let mut end = rustix::fs::seek(file, SeekFrom::Hole(0)).unwrap_or(length).min(length);
    // The last byte is usually in the last block before the hole.
    let (mut step, mut block) = (4 << 10, Vec::new());
    while end > 0 {
        let start = end.saturating_sub(step);
        block.resize((end - start) as usize, 0);
        io("reading", path, file.read_exact_at(&mut block, start))?;
        if let Some(last) = block.iter().rposition(|&byte| byte != 0) {
            return Ok(start + last as u64 + 1);
        }
        (end, step) = (start, STEP_MAX);
    }
    Ok(0)
}
