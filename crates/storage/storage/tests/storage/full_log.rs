//! The Raft log on a full disk: it frees its old files, and its writes use the ballast.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::LogIndex;
use storage::{DiskBudget, EngineRaftLog, LogOptions, RaftLog, ReplicaWrites, Volume};

use crate::crash_log::{batch, check};
use crate::faulty_files::FaultyFiles;
use crate::support::{copy_directory, files_in, purge, small_log, state, writes};

const RESERVE_BYTES: u64 = 1 << 30;

#[derive(Debug, Default)]
struct Disk {
    free_bytes: AtomicU64,
    ballast_bytes: AtomicU64,
}

impl Volume for Disk {
    fn free_bytes(&self) -> storage::Result<u64> {
        Ok(self.free_bytes.load(Ordering::SeqCst))
    }

    fn ballast_bytes(&self) -> u64 {
        self.ballast_bytes.load(Ordering::SeqCst)
    }

    fn release_ballast(&self) -> bool {
        self.ballast_bytes.swap(0, Ordering::SeqCst) > 0
    }
}

fn on_disk() -> (Arc<Disk>, LogOptions) {
    let disk = Arc::new(Disk::default());
    (
        disk.clone(),
        LogOptions { budget: DiskBudget::new(disk, RESERVE_BYTES).expect("measures"), ..small_log() },
    )
}

/// The files of the append queue, with those that wait to be recycled.
fn appended_files(folder: &Path) -> usize {
    files_in(folder)
        .expect("a folder")
        .iter()
        .filter(|path| path.to_string_lossy().contains(".raftlog"))
        .count()
}

#[test]
fn below_the_reserve_the_log_keeps_only_its_live_entries() {
    let ((disk, options), folder) = (on_disk(), tempfile::tempdir().expect("a folder"));
    let leave = |bytes| {
        disk.free_bytes.store(bytes, Ordering::SeqCst);
        options.budget.measure().expect("measures");
    };
    let (mut log, mut last) = (EngineRaftLog::open(folder.path(), &options).expect("opens"), 0);
    log.begin_recording().expect("records");
    for round in 0..3 {
        leave(4 * RESERVE_BYTES);
        for _ in 0..20 {
            log.write(batch(last + 1, 200)).expect("writes");
            last += 200;
            for replica in [5, 6, 9] {
                let (state, compact_to) = (Some(state(last, last - 5)), Some(LogIndex(last - 5)));
                log.write(writes(replica, ReplicaWrites { state, compact_to, ..Default::default() }))
                    .expect("compacts");
            }
            purge(&log);
        }
        assert!(appended_files(folder.path()) > 3);
        if round == 1 {
            drop(log);
            log = EngineRaftLog::open(folder.path(), &options).expect("is intact");
        }
        assert!(appended_files(folder.path()) > 1, "a start removes only the spare files");
        leave(RESERVE_BYTES / 2);
        assert_eq!(log.usage(0).expect("shrinks").1.len(), 3, "all replicas are asked to compact");
        assert_eq!((appended_files(folder.path()), check(&log)), (1, last));
        assert_eq!(log.verify(u64::MAX), Ok(true));
        if round == 2 {
            log.record().expect("records");
        }
        let killed = tempfile::tempdir().expect("a folder");
        copy_directory(folder.path(), &killed.path().join("raft"));
        assert_eq!(
            check(&EngineRaftLog::open(&killed.path().join("raft"), &options).expect("is intact")),
            last
        );
    }
}

#[test]
fn kept_entries_are_not_copied_and_their_files_go_when_they_are_compacted() {
    let folder = tempfile::tempdir().expect("a folder");
    let log = EngineRaftLog::open(folder.path(), &small_log()).expect("opens");
    (0..20).for_each(|round| log.write(batch(round * 200 + 1, 200)).expect("writes"));
    let (files, (used, _)) = (appended_files(folder.path()), log.usage(u64::MAX).expect("a size"));
    // The engine would copy them in the tenth purge.
    (0..12).for_each(|_| assert_eq!(log.usage(used * 3 / 4), Ok((used, Vec::new()))));
    assert_eq!(appended_files(folder.path()), files);
    for replica in [5, 6, 9] {
        let (state, compact_to) = (Some(state(4_000, 3_995)), Some(LogIndex(3_995)));
        log.write(writes(replica, ReplicaWrites { state, compact_to, ..Default::default() }))
            .expect("compacts");
    }
    purge(&log);
    assert!(log.usage(0).expect("a size").0 < used / 2);
}

#[test]
fn a_trim_frees_the_files_only_when_their_entries_are_compacted() {
    let folder = tempfile::tempdir().expect("a folder");
    let log = EngineRaftLog::open(folder.path(), &small_log()).expect("opens");
    (0..80).for_each(|round| log.write(batch(round * 200 + 1, 200)).expect("writes"));
    // The log lists only replicas that have a state.
    for replica in [5, 6, 9] {
        let state = Some(state(16_000, 0));
        log.write(writes(replica, ReplicaWrites { state, ..Default::default() })).expect("writes");
    }
    log.trim().expect("trims");
    assert!(appended_files(folder.path()) > 3);
    for replica in [5, 6, 9] {
        let (state, compact_to) = (Some(state(16_000, 16_000)), Some(LogIndex(16_000)));
        log.write(writes(replica, ReplicaWrites { state, compact_to, ..Default::default() }))
            .expect("compacts");
    }
    log.trim().expect("trims");
    assert_eq!((appended_files(folder.path()), log.verify(u64::MAX)), (1, Ok(true)));
}

#[test]
fn a_write_that_finds_the_disk_full_frees_ballast_or_waits_until_the_node_stops() {
    let ((disk, options), folder) = (on_disk(), tempfile::tempdir().expect("a folder"));
    let files = Arc::new(FaultyFiles::default());
    let log = EngineRaftLog::open_with_file_system(folder.path(), &options, files.clone()).expect("opens");
    disk.ballast_bytes.store(1 << 20, Ordering::SeqCst);
    for index in 1..=2 {
        files.lack_space_for_next_write();
        log.write(batch(index, 1)).expect("is repeated");
        assert_eq!((check(&log), disk.ballast_bytes()), (index, 0));
    }
    options.budget.close();
    files.lack_space_for_next_write();
    log.write(batch(3, 1)).expect_err("waits no more");
}

#[test]
fn an_erasure_waits_for_room_and_leaves_the_log_usable() -> storage::Result<()> {
    let ((disk, options), folder) = (on_disk(), tempfile::tempdir().expect("a folder"));
    let leave = |bytes| {
        disk.free_bytes.store(bytes, Ordering::SeqCst);
        options.budget.measure().expect("measures");
    };
    leave(RESERVE_BYTES);
    let log = EngineRaftLog::open(folder.path(), &options)?;
    log.write(batch(1, 200))?;
    let mut erasure = log.begin_erasure()?;
    leave(0);
    assert_eq!(log.finish_erasure(&mut erasure).map_err(|fault| fault.kind), Err(storage::FaultKind::Full));
    log.write(batch(201, 1))?;
    leave(RESERVE_BYTES);
    assert!(log.finish_erasure(&mut erasure)?);
    Ok(())
}
