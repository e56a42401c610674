//! The file system under the store and the Raft log. Tests replace it by one that loses power (`memory::MemoryFileSystem`).
//!
//! Its users rely on nothing but this: the bytes and the length of a file are durable after [`OpenFile::sync`], the names in a folder
//! after [`FileSystem::sync_folder`], a rename is atomic, and a torn write damages no bytes but its own.

use std::fmt::Debug;
use std::fs::{DirBuilder, File, OpenOptions};
use std::io::Result;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use crate::blocking::{blocking, has_file_server};

/// Files and folders.
pub trait FileSystem: Debug + Send + Sync + 'static {
    /// Creates a file for writing. Fails if it exists.
    fn create(&self, path: &Path, mode: u32) -> Result<Box<dyn OpenFile>>;

    /// Opens a file for reading.
    fn open(&self, path: &Path) -> Result<Box<dyn OpenFile>>;

    /// Opens a file for writing, and keeps its contents.
    fn open_writable(&self, path: &Path) -> Result<Box<dyn OpenFile>>;

    /// The length of a file.
    fn file_bytes(&self, path: &Path) -> Result<u64>;

    /// Gives a file another name in its folder, and replaces the file that had it.
    fn rename(&self, from: &Path, to: &Path) -> Result<()>;

    /// Removes the name of a file. Whoever has it open can still use it.
    fn remove(&self, path: &Path) -> Result<()>;

    /// Creates a folder in one that exists. Fails if the name is taken.
    fn create_folder(&self, path: &Path, mode: u32) -> Result<()>;

    /// The paths of a folder's items, in any order.
    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>>;

    /// Makes the names in a folder durable.
    #[track_caller]
    fn sync_folder(&self, folder: &Path) -> Result<()>;

    /// Whether the duration of its reads may decide anything. A simulation must not depend on real time, and a file server may hang.
    fn has_real_timing(&self) -> bool {
        false
    }
}

/// A file of a [`FileSystem`].
pub trait OpenFile: Send + Sync {
    /// Fills the buffer. Fails if the file ends before that.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<()>;

    /// Fills the buffer if that needs no disk, and returns whether it has.
    fn read_cached_at(&self, _buffer: &mut [u8], _offset: u64) -> bool {
        false
    }

    /// Writes all bytes. After a failure, some of them may be written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()>;

    /// Its length.
    fn bytes(&self) -> Result<u64>;

    /// Truncates it, or extends it with zeros.
    fn resize(&self, bytes: u64) -> Result<()>;

    /// Makes its bytes and its length durable. After a failure, no later call does that for the earlier writes.
    #[track_caller]
    fn sync(&self) -> Result<()>;
}

/// The file system of the operating system.
#[derive(Clone, Copy, Debug)]
pub struct OsFileSystem;

/// `None` only while it is closed, which waits for a file server too.
struct OsFile(Option<File>);

impl OsFile {
    fn open(options: &OpenOptions, path: &Path) -> Result<Box<dyn OpenFile>> {
        Ok(Box::new(OsFile(Some(blocking(|| options.open(path))?))))
    }

    fn file(&self) -> &File {
        self.0.as_ref().expect("it is open")
    }
}

impl Drop for OsFile {
    fn drop(&mut self) {
        blocking(|| self.0 = None);
    }
}

impl FileSystem for OsFileSystem {
    fn create(&self, path: &Path, mode: u32) -> Result<Box<dyn OpenFile>> {
        OsFile::open(File::options().write(true).create_new(true).mode(mode), path)
    }

    fn open(&self, path: &Path) -> Result<Box<dyn OpenFile>> {
        OsFile::open(File::options().read(true), path)
    }

    fn open_writable(&self, path: &Path) -> Result<Box<dyn OpenFile>> {
        OsFile::open(File::options().write(true), path)
    }

    fn file_bytes(&self, path: &Path) -> Result<u64> {
        Ok(blocking(|| path.metadata())?.len())
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<()> {
        blocking(|| std::fs::rename(from, to))
    }

    fn remove(&self, path: &Path) -> Result<()> {
        blocking(|| std::fs::remove_file(path))
    }

    fn create_folder(&self, path: &Path, mode: u32) -> Result<()> {
        blocking(|| DirBuilder::new().mode(mode).create(path))
    }

    fn list(&self, folder: &Path) -> Result<Vec<PathBuf>> {
        blocking(|| std::fs::read_dir(folder)?.map(|item| Ok(item?.path())).collect())
    }

    fn sync_folder(&self, folder: &Path) -> Result<()> {
        blocking(|| File::open(folder)?.sync_all())
    }

    fn has_real_timing(&self) -> bool {
        !has_file_server()
    }
}

impl OpenFile for OsFile {
    fn read_cached_at(&self, buffer: &mut [u8], offset: u64) -> bool {
        crate::page_cache::read(self.file(), buffer, offset)
    }

    /// Its caller decides how to wait (`misses`).
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> Result<()> {
        self.file().read_exact_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> Result<()> {
        blocking(|| self.file().write_all_at(bytes, offset))
    }

    fn bytes(&self) -> Result<u64> {
        Ok(blocking(|| self.file().metadata())?.len())
    }

    fn resize(&self, bytes: u64) -> Result<()> {
        blocking(|| self.file().set_len(bytes))
    }

    fn sync(&self) -> Result<()> {
        blocking(|| self.file().sync_data())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    /// Linux refuses to sync these, which shows that it was asked.
    #[test]
    fn syncs_reach_the_operating_system() {
        let file = OsFileSystem.open_writable(Path::new("/dev/null")).expect("it opens");
        for synced in [file.sync(), OsFileSystem.sync_folder(Path::new("/dev/null"))] {
            assert_eq!(synced.map_err(|error| error.kind()), Err(std::io::ErrorKind::InvalidInput));
        }
    }
}
