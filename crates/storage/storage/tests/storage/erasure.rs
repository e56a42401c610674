//! No file keeps a value of a removed replica, and the other replicas lose nothing.

use std::ops::RangeInclusive;

use base::{LogIndex, ReplicaId};
use bytes::Bytes;
use storage::{DiskStore, EngineRaftLog, LogEntry, RaftLog, ReplicaWrites, Result, Store, StoreOptions};

use crate::encryption::{MARK, marked, marked_files};
use crate::support::{
    contents_of, copy_directory, entry, keyspace, purge, put, small_log, small_store, state, writes,
};

const NO_FILES: [&str; 0] = [];

fn append(log: &EngineRaftLog, replica: u64, indexes: RangeInclusive<u64>, data: &Bytes) -> Result<()> {
    indexes.into_iter().try_for_each(|index| {
        let entries = vec![LogEntry { data: data.clone(), ..entry(index, 1) }];
        let state = (index == 1).then(|| state(0, 0));
        log.write(writes(replica, ReplicaWrites { entries, state, ..Default::default() }))
    })
}

fn compact(log: &EngineRaftLog, replica: u64, to: u64) -> Result<()> {
    let (state, compact_to) = (Some(state(to, to)), Some(LogIndex(to)));
    log.write(writes(replica, ReplicaWrites { state, compact_to, ..Default::default() }))
}

#[test]
fn the_log_erases_appended_rewritten_and_recycled_entries() -> Result<()> {
    let (folder, other) = (tempfile::tempdir().expect("a folder"), Bytes::from(vec![7; 500]));
    let log = EngineRaftLog::open(folder.path(), &small_log())?;
    log.begin_recording()?;
    append(&log, 1, 1..=1, &marked(0, 100))?;
    append(&log, 3, 1..=2, &other)?;
    append(&log, 2, 1..=100, &marked(0, 6_000))?;
    compact(&log, 2, 99)?;
    purge(&log);
    for replica in [1, 2] {
        log.write(writes(replica, ReplicaWrites { clean: true, ..Default::default() }))?;
    }
    let mut erasure = log.begin_erasure()?;
    append(&log, 3, 3..=4, &other)?;
    let before = marked_files(folder.path());
    assert!(before.len() > 2 && before.iter().any(|name| name.ends_with(".rewrite")), "{before:?}");
    assert!(log.finish_erasure(&mut erasure)?);
    assert_eq!(marked_files(folder.path()), NO_FILES);
    drop(log);
    let log = EngineRaftLog::open(folder.path(), &small_log())?;
    assert_eq!(log.replicas()?, [ReplicaId(3)]);
    let entries = log.entries(ReplicaId(3), LogIndex(1), LogIndex(5), usize::MAX)?;
    assert!(entries.iter().map(|entry| &entry.data).eq([&other; 4]));
    Ok(())
}

#[test]
fn the_log_waits_for_compactions_and_copies_no_later_entries() -> Result<()> {
    let (folder, large) = (tempfile::tempdir().expect("a folder"), Bytes::from(vec![7; 1 << 20]));
    let log = EngineRaftLog::open(folder.path(), &small_log())?;
    append(&log, 1, 1..=6, &large)?;
    let mut erasure = log.begin_erasure()?;
    assert!(!log.finish_erasure(&mut erasure)?);
    append(&log, 1, 7..=14, &large)?;
    compact(&log, 1, 6)?;
    assert!(log.finish_erasure(&mut erasure)?);
    let mut copies = contents_of(folder.path());
    copies.retain(|path, _| path.extension().is_some_and(|extension| extension == "rewrite"));
    assert!(!copies.is_empty() && copies.values().all(|bytes| bytes.len() < large.len()));
    Ok(())
}

#[test]
fn the_store_erases_shared_files_and_its_manifest_also_after_a_crash() -> Result<()> {
    let [folder, crashed] = [(); 2].map(|()| tempfile::tempdir().expect("a folder"));
    let options = StoreOptions { has_threads: false, ..small_store() };
    let store = DiskStore::open(folder.path(), options.clone())?;
    for (number, text) in [(1, &b"one"[..]), (2, MARK), (3, b"three")] {
        store.create_keyspace(keyspace(number))?;
        store.apply(keyspace(number), &put(text, text), LogIndex(1))?;
    }
    store.flush()?;
    assert!(store.erase_dropped()?);
    store.drop_keyspace(keyspace(2))?;
    store.flush()?;
    assert_eq!(marked_files(folder.path()).len(), 3, "one shared file and both copies of the manifest");
    copy_directory(folder.path(), crashed.path());
    let view = store.view(keyspace(1))?;
    assert!(!store.erase_dropped()?, "the view reads the shared file");
    drop(view);
    for (store, path) in [(store, folder.path()), (DiskStore::open(crashed.path(), options)?, crashed.path())]
    {
        assert!(store.erase_dropped()?);
        assert_eq!(marked_files(path), NO_FILES);
        assert_eq!(store.view(keyspace(1))?.get(b"one")?, Some("one".into()));
        assert_eq!(store.view(keyspace(3))?.get(b"three")?, Some("three".into()));
    }
    Ok(())
}
