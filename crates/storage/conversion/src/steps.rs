//! The steps of a conversion.
//!
//! 1. Open the store of format 1, and check that it is intact and that its copy fits on the disk.
//! 2. Copy each keyspace to a new store, and flush that.
//! 3. Raise the format of the directory. Programs of format 1 would not notice the next step, and refuse the directory from now on.
//! 4. Write the file that makes the copy the store.
//! 5. Remove the files of format 1.
//!
//! Invariant: that file alone decides which store has the data, whatever the format says. Before it exists, a new store beside one of
//! format 1 is an unfinished copy. The releases that converted a store while they served followed the same rule.

use std::path::Path;

use base::LogIndex;
use storage::file_system::FileSystem;
use storage::files::{PRIVATE_FILE, io, list_folder};
use storage::{
    DataDirectory, Direction, DiskBudget, DiskStore, Fault, KeyRange, KeyspaceName, KvBatch, Progress,
    Purpose, Result, Store, StoreOptions,
};

use crate::fjall::{self, FjallStore, MIGRATED_FILE};

/// A keyspace is copied in batches of this size.
const BATCH_BYTES: usize = 256 << 10;
/// Each block of the earlier store is read once, so only its indexes need a cache.
const CACHE_BYTES: u64 = 8 << 20;
/// The free space that is needed besides that for tables: for the manifest and other small files.
const SPARE_BYTES: u64 = 4 << 20;

/// Whether [`convert`] would change the data directory at `path`. Reads only its identity, changes nothing, and needs no lock.
pub fn is_needed(path: &Path) -> Result<bool> {
    Ok(DataDirectory::has_earlier_format(path)? || fjall::exists(&DataDirectory::store_path_in(path)))
}

/// Converts a directory whose engines are closed, unless it has the current format. `options` are those of its store: their budget
/// tells the free space. Fails with a fault of the kind `Full` if that is too small, and `Corruption` if the store is damaged.
pub fn convert(directory: &DataDirectory, options: &StoreOptions) -> Result<()> {
    if !is_needed(directory.path())? {
        return Ok(());
    }
    tracing::info!("converting the data directory, which has an earlier format");
    take_steps(directory, options).map_err(|fault| {
        fault.context(format!("converting the data directory {}", directory.path().display()))
    })?;
    tracing::info!("the data directory is converted");
    Ok(())
}

fn take_steps(directory: &DataDirectory, options: &StoreOptions) -> Result<()> {
    let (folder, system, progress) = (directory.store_path(), &*options.file_system, &options.progress);
    if let Some(earlier) =
        FjallStore::open(&folder, &StoreOptions { cache_bytes: CACHE_BYTES, ..options.clone() })?
    {
        check(&earlier, &folder, &options.budget)?;
        let remove_copy = || remove(system, &DiskStore::files_path(&folder), progress);
        remove_copy()?;
        if let Err(fault) = copy(&earlier, &folder, options) {
            // The first fault is the one to report. The next conversion removes what is left.
            let _ = remove_copy();
            return Err(fault);
        }
        directory.raise_format()?;
        system.replace_file(
            &folder.join(MIGRATED_FILE),
            b"The store is in the folder lsm.\n",
            PRIVATE_FILE,
        )?;
    } else {
        directory.raise_format()?;
    }
    progress.begin("removing the files of the store's earlier format", 1);
    // A killed process may not have made the name of the deciding file durable.
    io("fsync of", &folder, system.sync_folder(&folder))?;
    fjall::paths(&folder).try_for_each(|path| remove(system, &path, progress))
}

/// Fails if a keyspace is known to be damaged, or if the copy may not fit. Its tables get a quarter more, because they may compress less.
fn check(earlier: &FjallStore, folder: &Path, budget: &DiskBudget) -> Result<()> {
    if let Some((_, fault)) = earlier.damaged().into_iter().next() {
        return Err(fault);
    }
    let bytes: u64 =
        earlier.keyspaces()?.into_iter().map(|name| earlier.size_bytes(name)).sum::<Result<_>>()?;
    let needed = bytes + bytes / 4 + SPARE_BYTES;
    let mut free = budget.measure()?;
    // An unfinished copy is removed first.
    for path in list_folder(&DiskStore::files_path(folder))? {
        free = free.saturating_add(io("reading", &path, path.metadata())?.len());
    }
    if free >= needed {
        return Ok(());
    }
    Err(Fault::full(format!(
        "the copy of its store needs {} MiB of free disk space, and {} MiB are free. Nothing was converted. Make room, or move the \
         directory to a larger disk, and start the node again",
        needed.div_ceil(1 << 20),
        free >> 20
    )))
}

fn copy(earlier: &FjallStore, folder: &Path, options: &StoreOptions) -> Result<()> {
    // The copy may use the disk's reserve: no client writes yet, and the earlier store is removed afterwards.
    let own = StoreOptions { budget: DiskBudget::default(), has_threads: false, ..options.clone() };
    let (copy, names) = (DiskStore::open(folder, own)?, earlier.keyspaces()?);
    options.progress.begin("converting the keyspaces of the store", names.len());
    for name in names {
        copy_keyspace(earlier, &copy, name, &options.progress)?;
        options.progress.step();
    }
    copy.flush()
}

/// The last batch is applied, which sets the applied index. So small keyspaces share one flush.
fn copy_keyspace(
    earlier: &FjallStore,
    copy: &DiskStore,
    name: KeyspaceName,
    progress: &Progress,
) -> Result<()> {
    copy.create_keyspace(name)?;
    let (view, mut batch, mut bytes) = (earlier.view(name)?, KvBatch::default(), 0);
    for pair in view.scan(KeyRange::prefix(""), Direction::Forward) {
        let (key, value) = pair?;
        if bytes >= BATCH_BYTES {
            copy.ingest(name, &std::mem::take(&mut batch), Purpose::Compaction)?;
            progress.advance();
            bytes = 0;
        }
        bytes += key.len() + value.len();
        // A slice would keep its whole block in memory until the flush.
        batch.put(key.to_vec(), value.to_vec());
    }
    copy.finish_ingestion(name)?;
    match view.applied_index()? {
        LogIndex(0) => copy.fill(name, &batch),
        applied => copy.apply(name, &batch, applied),
    }
}

/// Removes a file, or a folder with everything in it. A large store takes long, so each file counts as progress.
fn remove(system: &dyn FileSystem, path: &Path, progress: &Progress) -> Result<()> {
    progress.advance();
    if path.is_symlink() || !path.is_dir() {
        return system.remove_if_present(path);
    }
    list_folder(path)?.iter().try_for_each(|item| remove(system, item, progress))?;
    io("removing", path, std::fs::remove_dir(path))
}
