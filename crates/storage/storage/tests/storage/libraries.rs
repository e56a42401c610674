//! Faults of `fjall`, `lsm-tree` and `raft-engine` that this crate works around. Each test uses a library alone, and shows
//! the fault. If one fails after an update of the library, its workaround must be reviewed, and may have become needless.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};

use fjall::{Database, KeyspaceCreateOptions};
use parking_lot::Mutex;
use raft::eraftpb::Entry;
use raft_engine::env::{DefaultFileSystem, FileSystem, Permission};
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::damaged_log::{IDLE, aged_log};
use crate::support::{contents_of, data_of, flip_bit};

/// The name of a tree as the first version of the store has it.
fn tree(store: &Path, number: u64) -> (Database, fjall::Keyspace) {
    let database = Database::builder(store.join("fjall")).open().expect("it opens");
    let tree =
        database.keyspace(&format!("s1-r{number}-g1"), KeyspaceCreateOptions::default).expect("a tree");
    (database, tree)
}

/// A store whose journal has two values of a key. Returns the bit that makes the first one the newer.
pub(crate) fn journal_with_two_versions(store: &Path) -> (PathBuf, u64, u64) {
    let (database, tree) = tree(store, 1);
    ["old", "new"].iter().for_each(|value| tree.insert("key", *value).expect("written"));
    drop((tree, database));
    // After the tag and the number of items of the first batch, the second byte of its sequence number.
    (store.join("fjall/0.jnl"), 6, 0)
}

/// A store with one table. Returns the place in its list of tables that has the number of levels.
pub(crate) fn list_of_tables(store: &Path) -> (PathBuf, u64) {
    let (database, tree) = tree(store, 1);
    tree.insert("key", "value").and_then(|()| tree.rotate_memtable_and_wait()).expect("written");
    tree.major_compact().expect("compacted");
    drop((tree, database));
    let folder = store.join("fjall/keyspaces/1");
    let current = std::fs::read(folder.join("current")).expect("readable");
    let list = folder.join(format!("v{}", u64::from_le_bytes(*current.first_chunk().expect("a number"))));
    // Seven levels, and the last one has one run of one table.
    let pattern = [7, 0, 0, 0, 0, 0, 0, 1, 1, 0, 0, 0];
    let levels =
        data_of(&list).expect("readable").windows(12).position(|bytes| bytes == pattern).expect("levels");
    (list, levels as u64)
}

/// A store of trees that each have a table in level 0, and newer changes in the journal. Creating that many trees with `fjall`
/// takes a minute, so they are copies of one.
pub(crate) fn crowd(store: &Path, trees: u64) {
    use fjall::AbstractTree;
    let (database, first) = tree(store, 1);
    ["gone", "table"].iter().for_each(|key| first.insert(*key, "old").expect("written"));
    first.tree.rotate_memtable();
    first.tree.flush(&first.tree.get_flush_lock(), 0).expect("flushed");
    drop((first, database));
    let folder = |id: u64| store.join(format!("fjall/keyspaces/{id}"));
    let list =
        lsm_tree::Config::new(folder(0), Default::default(), Default::default()).open().expect("it opens");
    let items = list.iter(u64::MAX, None).map(|item| lsm_tree::Guard::into_inner(item).expect("readable"));
    let settings: Vec<_> = items.filter(|(key, _)| key[0] == b'c').collect();
    let mut journal = Vec::new();
    for id in 1..=trees {
        if id > 1 {
            crate::support::copy_directory(&folder(1), &folder(id));
            list.insert([&b"n"[..], &id.to_be_bytes()].concat(), format!("s1-r{id}-g1"), 100);
            for (key, value) in &settings {
                list.insert([&b"c"[..], &id.to_be_bytes(), &key[9..]].concat(), value.clone(), 100);
            }
        }
        let item = |kind: u8, key: &str, value: &str| {
            let length = (value.len() as u32).to_le_bytes();
            let lengths = [&(key.len() as u16).to_le_bytes()[..], &length, &length].concat();
            [&[2, kind, 0][..], &id.to_le_bytes(), &lengths, key.as_bytes(), value.as_bytes()].concat()
        };
        let items =
            [item(0, "journal", &id.to_string()), item(0, "table", "new"), item(1, "gone", "")].concat();
        let checksum = xxhash_rust::xxh3::xxh3_64(&items).to_le_bytes();
        journal.extend(
            [&[1, 3, 0, 0, 0][..], &(200 + id).to_le_bytes(), &items, &[3], &checksum, b"FJL\x03"].concat(),
        );
    }
    list.rotate_memtable();
    list.flush(&list.get_flush_lock(), 0).expect("flushed");
    std::fs::write(store.join("fjall/0.jnl"), journal).expect("written");
}

#[test]
fn fjall_never_opens_more_than_1000_trees_that_need_work() {
    let open = |path: &Path| Database::builder(path.join("fjall")).worker_threads_unchecked(0).open().is_ok();
    let [enough, too_many] = [1_000, 1_001].map(|trees| {
        let directory = tempfile::tempdir().expect("a temporary directory");
        crowd(directory.path(), trees);
        directory
    });
    let path = too_many.path().to_owned();
    let blocked = std::thread::spawn(move || open(&path));
    // Twice as much work ends meanwhile.
    assert!(open(enough.path()) && open(enough.path()));
    assert!(!blocked.is_finished());
}

#[test]
fn fjall_replays_a_batch_under_a_damaged_sequence_number() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (file, offset, bit) = journal_with_two_versions(directory.path());
    flip_bit(&file, offset, bit);
    let (_database, tree) = tree(directory.path(), 1);
    assert_eq!(tree.get("key").expect("no error").as_deref(), Some(&b"old"[..]));
}

#[test]
fn lsm_tree_removes_an_intact_table_if_its_list_is_damaged() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (file, offset) = list_of_tables(directory.path());
    flip_bit(&file, offset, 0);
    let _ = Database::builder(directory.path().join("fjall")).open();
    assert!(contents_of(&directory.path().join("fjall/keyspaces/1/tables")).is_empty());
}

#[test]
fn fjall_removes_a_tree_that_has_lost_one_small_file() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    list_of_tables(directory.path());
    std::fs::remove_file(directory.path().join("fjall/keyspaces/1/current")).expect("removed");
    Database::builder(directory.path().join("fjall")).open().expect("no error");
    assert!(!directory.path().join("fjall/keyspaces/1").exists());
}

fn config(path: &Path) -> Config {
    let (target_file_size, purge_threshold) = (ReadableSize(4 << 10), ReadableSize(16 << 10));
    let batch_compression_threshold = ReadableSize(0);
    Config {
        dir: path.display().to_string(),
        target_file_size,
        purge_threshold,
        batch_compression_threshold,
        ..Config::default()
    }
}

#[test]
fn raft_engine_truncates_a_file_with_a_damaged_bit() {
    // In the magic string, and in the header of the first batch.
    for offset in [3, 70] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        drop(aged_log(directory.path(), false));
        flip_bit(&directory.path().join("0000000000000001.rewrite"), offset, 0);
        let engine = Engine::open(config(directory.path())).expect("no error");
        assert_eq!(engine.get(IDLE, b"state"), None);
    }
}

#[test]
fn raft_engine_ignores_the_files_before_a_missing_one() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let engine = Engine::open(config(directory.path())).expect("a new log");
    for region in 1..=3 {
        let mut batch = LogBatch::default();
        batch.put(region, b"key".to_vec(), vec![7; 5_000]).expect("added");
        engine.write(&mut batch, true).expect("synced");
    }
    drop(engine);
    std::fs::remove_file(directory.path().join("0000000000000002.raftlog")).expect("removed");
    assert_eq!(Engine::open(config(directory.path())).expect("no error").raft_groups(), [3]);
}

struct Indexed;

impl MessageExt for Indexed {
    type Entry = Entry;

    fn index(entry: &Entry) -> u64 {
        entry.index
    }
}

/// Files whose next read tells that it has begun, and waits until it may go on.
#[derive(Default)]
struct PausingFiles(Mutex<Option<(SyncSender<()>, Receiver<()>)>>);

type Handle = <DefaultFileSystem as FileSystem>::Handle;

impl FileSystem for PausingFiles {
    type Handle = Handle;
    type Reader = <DefaultFileSystem as FileSystem>::Reader;
    type Writer = <DefaultFileSystem as FileSystem>::Writer;

    fn create<P: AsRef<Path>>(&self, path: P) -> std::io::Result<Handle> {
        DefaultFileSystem.create(path)
    }

    fn open<P: AsRef<Path>>(&self, path: P, permission: Permission) -> std::io::Result<Handle> {
        DefaultFileSystem.open(path, permission)
    }

    fn delete<P: AsRef<Path>>(&self, path: P) -> std::io::Result<()> {
        DefaultFileSystem.delete(path)
    }

    fn rename<P: AsRef<Path>>(&self, from: P, to: P) -> std::io::Result<()> {
        DefaultFileSystem.rename(from, to)
    }

    fn new_reader(&self, handle: Arc<Handle>) -> std::io::Result<Self::Reader> {
        let pause = self.0.lock().take();
        if let Some((begun, go_on)) = pause {
            begun.send(()).and(Ok(go_on.recv())).expect("the test waits").expect("the test goes on");
        }
        DefaultFileSystem.new_reader(handle)
    }

    fn new_writer(&self, handle: Arc<Handle>) -> std::io::Result<Self::Writer> {
        DefaultFileSystem.new_writer(handle)
    }
}

impl PausingFiles {
    /// Runs `meanwhile` while `read` is in its first access to a file.
    fn interleave<T: Send>(&self, read: impl FnOnce() -> T + Send, meanwhile: impl FnOnce()) -> T {
        let ((begun, has_begun), (go_on, may_go_on)) = (mpsc::sync_channel(1), mpsc::sync_channel(1));
        *self.0.lock() = Some((begun, may_go_on));
        std::thread::scope(|scope| {
            let reader = scope.spawn(read);
            has_begun.recv().expect("it reads a file");
            meanwhile();
            go_on.send(()).expect("it waits");
            reader.join().expect("no panic")
        })
    }
}

#[test]
fn raft_engine_fails_a_read_that_a_purge_overtakes() {
    let (directory, files) =
        (tempfile::tempdir().expect("a temporary directory"), Arc::new(PausingFiles::default()));
    let engine = Engine::open_with_file_system(config(directory.path()), files.clone()).expect("a new log");
    for (region, index) in [(1, 1), (1, 2)].into_iter().chain((1..20).map(|index| (2, index))) {
        let mut batch = LogBatch::default();
        let entry = Entry { index, data: vec![7; 2_500].into(), ..Entry::default() };
        batch.add_entries::<Indexed>(region, &[entry]).expect("added");
        engine.write(&mut batch, true).expect("synced");
    }
    let read = || engine.fetch_entries_to::<Indexed>(1, 1, 3, None, &mut Vec::new());
    let purge = || {
        engine.compact_to(2, 19);
        engine.purge_expired_files().expect("purged");
    };
    assert!(matches!(files.interleave(read, purge), Err(raft_engine::Error::Corruption(_))));
}

#[test]
fn the_log_repeats_such_a_read() {
    use base::{LogIndex, ReplicaId};
    use storage::{EngineRaftLog, RaftLog};

    use crate::crash_log::{batch, compact};
    use crate::support::{append, entry, small_log};

    let (directory, files) =
        (tempfile::tempdir().expect("a temporary directory"), Arc::new(PausingFiles::default()));
    let log = EngineRaftLog::open_with_file_system(directory.path(), &small_log(), files.clone())
        .expect("a new log");
    (1..=2).for_each(|index| log.write(append(IDLE, vec![entry(index, 1)])).expect("synced"));
    (0..20).for_each(|round| log.write(batch(round * 100 + 1, 100)).expect("synced"));
    let read = |from| log.entries(ReplicaId(IDLE), LogIndex(from), LogIndex(3), usize::MAX);
    let purge = || {
        compact(&log, 1_999);
        crate::support::purge(&log);
    };
    let pause = Mutex::new(None);
    let read_twice = || {
        // The first read of a thread reads another block before.
        *pause.lock() = files.0.lock().take();
        read(2).expect("intact");
        *files.0.lock() = pause.lock().take();
        read(1)
    };
    assert_eq!(files.interleave(read_twice, purge), Ok(vec![entry(1, 1), entry(2, 1)]));
}
