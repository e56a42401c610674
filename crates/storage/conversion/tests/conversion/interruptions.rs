//! A conversion that is killed, that fails, or that lacks space loses nothing.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use storage::file_system::{FileSystem, OpenFile, OsFileSystem};
use storage::{DataDirectory, DiskBudget, DiskStore, FaultKind, Result, Store, StoreOptions, Volume};

use crate::support::{files, format, keyspace, killed, killed_contents, options, refusal, start, write};

type Image = BTreeMap<PathBuf, Vec<u8>>;

/// Calls a function before each change of a name in the file system, and fails if that does.
struct Observed<F>(F);

impl<F> std::fmt::Debug for Observed<F> {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        out.write_str("an observed file system")
    }
}

impl<F: Fn(&Path) -> io::Result<()> + Send + Sync + 'static> FileSystem for Observed<F> {
    fn create(&self, path: &Path, mode: u32) -> io::Result<Box<dyn OpenFile>> {
        self.0(path)?;
        let file = OsFileSystem.create(path, mode)?;
        // Again, while the file is empty.
        self.0(path).map(|()| file)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        OsFileSystem.open(path)
    }

    fn open_writable(&self, path: &Path) -> io::Result<Box<dyn OpenFile>> {
        self.0(path).and_then(|()| OsFileSystem.open_writable(path))
    }

    fn file_bytes(&self, path: &Path) -> io::Result<u64> {
        OsFileSystem.file_bytes(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0(from).and_then(|()| OsFileSystem.rename(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.0(path).and_then(|()| OsFileSystem.remove(path))
    }

    fn create_folder(&self, path: &Path, mode: u32) -> io::Result<()> {
        self.0(path).and_then(|()| OsFileSystem.create_folder(path, mode))
    }

    fn list(&self, folder: &Path) -> io::Result<Vec<PathBuf>> {
        OsFileSystem.list(folder)
    }

    fn sync_folder(&self, folder: &Path) -> io::Result<()> {
        self.0(folder).and_then(|()| OsFileSystem.sync_folder(folder))
    }
}

/// A disk with so many free bytes.
#[derive(Debug)]
struct Disk(u64);

impl Volume for Disk {
    fn free_bytes(&self) -> Result<u64> {
        Ok(self.0)
    }

    fn ballast_bytes(&self) -> u64 {
        0
    }

    fn release_ballast(&self) -> bool {
        false
    }
}

fn with_free(bytes: u64) -> Result<StoreOptions> {
    Ok(StoreOptions { budget: DiskBudget::new(Arc::new(Disk(bytes)), 1 << 30)?, ..options() })
}

/// The killed store with the unfinished copy of a release that converted it while it served. The copy has a keyspace that is gone.
fn half_converted() -> Result<tempfile::TempDir> {
    let directory = killed();
    write(&directory.path().join("store/durable.new"), b"unfinished");
    DiskStore::open(&directory.path().join("store"), options())?.create_keyspace(keyspace(99))?;
    Ok(directory)
}

#[test]
fn a_kill_at_any_step_loses_nothing() -> Result<()> {
    let (directory, images) = (half_converted()?, Arc::new(Mutex::new(Vec::<Image>::new())));
    let (path, taken) = (directory.path().to_owned(), images.clone());
    let file_system = Arc::new(Observed(move |_: &Path| {
        let mut images = taken.lock();
        images.push(files(&path));
        images.dedup();
        Ok(())
    }));
    conversion::convert(&DataDirectory::open(directory.path())?, &StoreOptions { file_system, ..options() })?;
    let (expected, mut stages) = (killed_contents(), Vec::new());
    for (number, image) in images.lock().iter().enumerate() {
        let copy = tempfile::tempdir().expect("a temporary directory");
        image.iter().for_each(|(name, bytes)| write(&copy.path().join(name), bytes));
        let has = |name| copy.path().join("store").join(name).exists();
        stages.push((format(copy.path()), has("lsm"), has("migrated"), has("fjall")));
        assert!(conversion::is_needed(copy.path())?, "image {number}");
        assert!(start(copy.path())? == expected, "image {number}");
    }
    stages.dedup();
    let before_switch =
        [(1, true, false, true), (1, false, false, true), (1, true, false, true), (5, true, false, true)];
    assert_eq!(stages, [&before_switch[..], &[(5, true, true, true), (5, true, true, false)]].concat());
    Ok(())
}

#[test]
fn after_the_switch_of_an_earlier_release_only_the_copy_counts() -> Result<()> {
    let directory = half_converted()?;
    write(&directory.path().join("store/migrated"), b"");
    assert_eq!(Vec::from_iter(start(directory.path())?.into_keys()), [keyspace(99)]);
    Ok(())
}

#[test]
fn a_disk_without_room_for_the_copy_is_refused_and_the_reserve_counts_as_room() -> Result<()> {
    let directory = half_converted()?;
    let fault = refusal(directory.path(), &with_free(4 << 20)?);
    assert_eq!(fault.kind, FaultKind::Full);
    assert!(fault.message.contains("needs 5 MiB of free disk space, and 4 MiB are free"), "{fault}");
    conversion::convert(&DataDirectory::open(directory.path())?, &with_free(5 << 20)?)?;
    assert!(start(directory.path())? == killed_contents());
    Ok(())
}

#[test]
fn the_space_of_an_unfinished_copy_counts_as_free() -> Result<()> {
    let directory = killed();
    write(&directory.path().join("store/lsm/00000001.tables"), &vec![1; 2 << 20]);
    conversion::convert(&DataDirectory::open(directory.path())?, &with_free(3 << 20)?)
}

#[test]
fn a_disk_that_fills_during_the_copy_leaves_the_directory_as_it_was() -> Result<()> {
    let directory = killed();
    let file_system = Arc::new(Observed(|path: &Path| match path.extension() {
        Some(extension) if extension == "tables" => Err(io::ErrorKind::StorageFull.into()),
        _ => Ok(()),
    }));
    assert_eq!(refusal(directory.path(), &StoreOptions { file_system, ..options() }).kind, FaultKind::Full);
    assert!(start(directory.path())? == killed_contents());
    Ok(())
}
