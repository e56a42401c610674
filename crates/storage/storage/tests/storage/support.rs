//! Shared test helpers: short names, batches, a seeded chooser, and a store or a Raft log of either implementation.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use base::{Generation, LogIndex, ReplicaId, ShardId, Term};
use bytes::Bytes;
use storage::{
    DiskStore, EngineRaftLog, KeyspaceName, KvBatch, LogBatch, LogEntry, LogOptions, MemoryDisk, RaftLog,
    ReplicaLogState, ReplicaWrites, Store, StoreOptions,
};

/// The keyspace of replica `number`.
pub(crate) fn keyspace(number: u64) -> KeyspaceName {
    KeyspaceName { shard: ShardId(1), replica: ReplicaId(number), generation: Generation(1) }
}

/// A batch of one put.
pub(crate) fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> KvBatch {
    let mut batch = KvBatch::default();
    batch.put(key, value);
    batch
}

/// An entry whose data contains its index and term.
pub(crate) fn entry(index: u64, term: u64) -> LogEntry {
    let data = format!("entry {index} of term {term} ").repeat(4);
    LogEntry { index: LogIndex(index), term: Term(term), kind: 0, data: data.into() }
}

/// A batch that appends entries to one replica's log.
pub(crate) fn append(replica: u64, entries: Vec<LogEntry>) -> LogBatch {
    writes(replica, ReplicaWrites { entries, ..ReplicaWrites::default() })
}

/// A batch of one replica's writes.
pub(crate) fn writes(replica: u64, writes: ReplicaWrites) -> LogBatch {
    LogBatch { replicas: vec![(ReplicaId(replica), writes)], node: Vec::new() }
}

/// A replica's state with the given commit and truncated index.
pub(crate) fn state(commit: u64, truncated: u64) -> ReplicaLogState {
    ReplicaLogState {
        shard: ShardId(1),
        term: Term(1),
        vote: None,
        commit: LogIndex(commit),
        generation: Generation(1),
        truncated_index: LogIndex(truncated),
        truncated_term: Term(1),
        membership: Bytes::from_static(b"members"),
    }
}

/// Numbers below a bound, the same ones for the same seed.
pub(crate) fn chooser(mut seed: u64) -> impl FnMut(u64) -> u64 {
    move |bound| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % bound
    }
}

/// Store settings with which a small test reaches the limits of a large store.
pub(crate) fn small_store() -> StoreOptions {
    StoreOptions {
        cache_bytes: 1 << 20,
        memtable_bytes_max: 1 << 20,
        block_bytes: 256,
        table_bytes: 32 << 10,
        ..StoreOptions::default()
    }
}

/// Log settings with which a small test reaches the limits of a large log.
pub(crate) fn small_log() -> LogOptions {
    LogOptions { purge_threshold_bytes: 256 << 10, file_bytes: 64 << 10, ..LogOptions::default() }
}

/// Removes old files. The first call may take the writes before it for a burst.
pub(crate) fn purge(log: &dyn RaftLog) {
    log.usage(0).and_then(|_| log.usage(0)).expect("old files are removed");
}

/// A store that can be closed and opened again.
pub(crate) enum AnyStore {
    Memory(MemoryDisk, Box<dyn Store>),
    Engine(tempfile::TempDir, Option<Box<DiskStore>>),
}

impl AnyStore {
    pub(crate) fn memory() -> AnyStore {
        let disk = MemoryDisk::new();
        let (store, _) = disk.open().expect("an empty disk");
        AnyStore::Memory(disk, Box::new(store))
    }

    pub(crate) fn engine() -> AnyStore {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let store = DiskStore::open(directory.path(), small_store()).expect("an intact store");
        AnyStore::Engine(directory, Some(Box::new(store)))
    }

    pub(crate) fn get(&self) -> &dyn Store {
        match self {
            AnyStore::Memory(_, store) => &**store,
            AnyStore::Engine(_, store) => store.as_deref().expect("open except while reopening"),
        }
    }

    /// Writes the memtable to a table, if the store has tables.
    pub(crate) fn write_tables(&self, name: KeyspaceName) -> storage::Result<()> {
        self.get().applied_index(name)?;
        self.get().flush()
    }

    pub(crate) fn reopen(&mut self) -> storage::Result<()> {
        match self {
            AnyStore::Memory(disk, store) => *store = Box::new(disk.open()?.0),
            AnyStore::Engine(directory, store) => {
                *store = None;
                *store = Some(Box::new(DiskStore::open(directory.path(), small_store())?));
            }
        }
        Ok(())
    }
}

/// A Raft log that can be closed and opened again.
pub(crate) enum AnyLog {
    Memory(MemoryDisk, Box<dyn RaftLog>),
    Engine(tempfile::TempDir, Option<Box<EngineRaftLog>>),
}

impl AnyLog {
    pub(crate) fn memory() -> AnyLog {
        let disk = MemoryDisk::new();
        let (_, log) = disk.open().expect("an empty disk");
        AnyLog::Memory(disk, Box::new(log))
    }

    pub(crate) fn engine() -> AnyLog {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log =
            EngineRaftLog::open(&directory.path().join("raft"), &small_log()).expect("an empty directory");
        AnyLog::Engine(directory, Some(Box::new(log)))
    }

    pub(crate) fn get(&self) -> &dyn RaftLog {
        match self {
            AnyLog::Memory(_, log) => &**log,
            AnyLog::Engine(_, log) => log.as_deref().expect("open except while reopening"),
        }
    }

    pub(crate) fn reopen(&mut self) -> storage::Result<()> {
        match self {
            AnyLog::Memory(disk, log) => *log = Box::new(disk.open()?.1),
            AnyLog::Engine(directory, log) => {
                *log = None;
                *log = Some(Box::new(EngineRaftLog::open(&directory.path().join("raft"), &small_log())?));
            }
        }
        Ok(())
    }
}

/// Copies a directory with everything in it, as it is at one moment. The store may replace files meanwhile, and then the copy is
/// repeated.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    loop {
        let before = files_in(from);
        let copied = copy_files(from, to);
        if copied.is_ok() && before.is_ok_and(|before| files_in(from).is_ok_and(|after| after == before)) {
            return;
        }
        std::fs::remove_dir_all(to).expect("a directory of the test");
    }
}

/// The files in a directory and below it.
pub(crate) fn files_in(directory: &Path) -> std::io::Result<BTreeSet<PathBuf>> {
    let mut files = BTreeSet::new();
    for item in std::fs::read_dir(directory)? {
        let path = item?.path();
        if path.is_dir() {
            files.extend(files_in(&path)?);
        }
        files.insert(path);
    }
    Ok(files)
}

fn copy_files(from: &Path, to: &Path) -> std::io::Result<()> {
    std::fs::create_dir_all(to)?;
    for item in std::fs::read_dir(from)? {
        let path = item?.path();
        let target: PathBuf = to.join(path.file_name().expect("an item has a name"));
        if path.is_dir() {
            copy_files(&path, &target)?;
        } else {
            let length = path.metadata()?.len();
            std::fs::write(&target, data_of(&path)?)?;
            std::fs::File::options().write(true).open(&target)?.set_len(length)?;
        }
    }
    Ok(())
}

/// The contents of a file up to the first hole: files of the Raft log may be much larger than their data.
fn data_of(path: &Path) -> std::io::Result<Vec<u8>> {
    let file = std::fs::File::open(path)?;
    let length = file.metadata()?.len();
    let hole = rustix::fs::seek(&file, rustix::fs::SeekFrom::Hole(0)).unwrap_or(length);
    let mut bytes = vec![0; hole.min(length) as usize];
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut bytes, 0)?;
    Ok(bytes)
}

/// The contents of all files below a directory.
pub(crate) fn contents_of(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let files = files_in(directory).expect("readable").into_iter().filter(|path| path.is_file());
    files.map(|path| (path.clone(), data_of(&path).expect("readable"))).collect()
}

pub(crate) fn flip_bit(path: &Path, offset: u64, bit: u64) {
    use std::os::unix::fs::FileExt;
    let (file, mut byte) = (std::fs::File::options().read(true).write(true).open(path).expect("a file"), [0]);
    file.read_exact_at(&mut byte, offset).expect("readable");
    file.write_all_at(&[byte[0] ^ (1 << bit)], offset).expect("writable");
}

/// Flips a bit of a file that is not empty, truncates it, zeroes a part of it, or removes it. Says which.
pub(crate) fn damage(path: &Path, choose: &mut impl FnMut(u64) -> u64) -> String {
    let mut bytes = std::fs::read(path).expect("readable");
    let used: Vec<usize> = (0..bytes.len()).filter(|&at| bytes[at] != 0).collect();
    let at = used[choose(used.len() as u64) as usize];
    let how = ["flipped", "truncated", "zeroed", "removed"][choose(4) as usize];
    match how {
        "flipped" => bytes[at] ^= 1 << choose(8),
        "truncated" => bytes.truncate(at),
        _ => bytes[at..].iter_mut().take(512).for_each(|byte| *byte = 0),
    }
    if how == "removed" { std::fs::remove_file(path) } else { std::fs::write(path, bytes) }
        .expect("writable");
    format!("{} {how} at {at}", path.display())
}
