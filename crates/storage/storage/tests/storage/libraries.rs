//! Faults of `raft-engine` that this crate works around. Each test uses the library alone, and shows
//! the fault. If one fails after an update of the library, its workaround must be reviewed, and may have become needless.

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, SyncSender};

use parking_lot::Mutex;
use raft::eraftpb::Entry;
use raft_engine::env::{DefaultFileSystem, FileSystem, Permission};
use raft_engine::{Config, Engine, LogBatch, MessageExt, ReadableSize};

use crate::damaged_log::{IDLE, aged_log};
use crate::support::flip_bit;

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
