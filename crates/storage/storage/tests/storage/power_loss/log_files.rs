//! Runs `raft-engine` on the file system in memory.
//!
//! The engine lists and syncs its folder without its own interface. So a real folder has an empty file for each of its files, and this
//! module syncs the folder in memory where the engine syncs the real one: after the header of a queue's next file.

use std::io::{Read, Result, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use raft_engine::env::{self, Handle, Permission, WriteExt};
use storage::file_system::{FileSystem, OpenFile};
use storage::memory::MemoryFileSystem;

pub(super) struct LogFiles(MemoryFileSystem);

pub(super) struct LogFile {
    system: MemoryFileSystem,
    file: Box<dyn OpenFile>,
    /// The folder that is synced after the file.
    folder: Mutex<Option<PathBuf>>,
}

pub(super) struct Position(Arc<LogFile>, u64);

impl LogFiles {
    pub(super) fn new(system: &MemoryFileSystem, folder: &Path) -> Result<Arc<LogFiles>> {
        drop(std::fs::remove_dir_all(folder));
        std::fs::create_dir(folder)?;
        system.list(folder)?.iter().try_for_each(|path| std::fs::write(path, ""))?;
        Ok(Arc::new(LogFiles(system.clone())))
    }

    fn handle(&self, file: Box<dyn OpenFile>, path: &Path, is_next: bool) -> LogFile {
        let folder = Mutex::new(path.parent().filter(|_| is_next).map(Path::to_owned));
        LogFile { system: self.0.clone(), file, folder }
    }
}

impl env::FileSystem for LogFiles {
    type Handle = LogFile;
    type Reader = Position;
    type Writer = Position;

    fn create<P: AsRef<Path>>(&self, path: P) -> Result<LogFile> {
        let path = path.as_ref();
        let is_next = path.file_stem().is_some_and(|number| number != "0000000000000001");
        Ok(self.handle(self.0.create(path, 0)?, path, is_next))
    }

    /// A file that the start has not listed is a recycled one.
    fn open<P: AsRef<Path>>(&self, path: P, _: Permission) -> Result<LogFile> {
        let path = path.as_ref();
        Ok(self.handle(self.0.open_writable(path)?, path, !path.exists()))
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> Result<()> {
        self.0.remove(path.as_ref())
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> Result<()> {
        self.0.rename(from.as_ref(), to.as_ref())
    }

    fn new_reader(&self, handle: Arc<LogFile>) -> Result<Position> {
        Ok(Position(handle, 0))
    }

    fn new_writer(&self, handle: Arc<LogFile>) -> Result<Position> {
        Ok(Position(handle, 0))
    }
}

impl Handle for LogFile {
    fn truncate(&self, offset: usize) -> Result<()> {
        self.file.resize(offset as u64)
    }

    fn file_size(&self) -> Result<usize> {
        Ok(self.file.bytes()? as usize)
    }

    fn sync(&self) -> Result<()> {
        self.file.sync()?;
        let folder = self.folder.lock().expect("not poisoned").take();
        folder.map_or(Ok(()), |folder| self.system.sync_folder(&folder))
    }
}

impl Read for Position {
    fn read(&mut self, buffer: &mut [u8]) -> Result<usize> {
        let count = buffer.len().min(self.0.file.bytes()?.saturating_sub(self.1) as usize);
        self.0.file.read_at(&mut buffer[..count], self.1)?;
        self.1 += count as u64;
        Ok(count)
    }
}

impl Write for Position {
    fn write(&mut self, bytes: &[u8]) -> Result<usize> {
        self.0.file.write_at(bytes, self.1)?;
        self.1 += bytes.len() as u64;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> Result<()> {
        Ok(())
    }
}

impl Seek for Position {
    fn seek(&mut self, position: SeekFrom) -> Result<u64> {
        self.1 = match position {
            SeekFrom::Start(offset) => offset,
            SeekFrom::Current(change) => self.1.saturating_add_signed(change),
            SeekFrom::End(change) => self.0.file.bytes()?.saturating_add_signed(change),
        };
        Ok(self.1)
    }
}

impl WriteExt for Position {
    fn truncate(&mut self, offset: usize) -> Result<()> {
        self.0.truncate(offset).map(|()| self.1 = offset as u64)
    }

    fn allocate(&mut self, offset: usize, size: usize) -> Result<()> {
        self.0.truncate(self.0.file_size()?.max(offset + size))
    }
}
