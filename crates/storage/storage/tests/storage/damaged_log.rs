//! The Raft log with damaged files: it opens whole, or it is refused and stays as it is.

use std::path::Path;

use base::{LogIndex, ReplicaId};
use storage::{EngineRaftLog, FaultKind, RaftLog, ReplicaWrites};

use crate::crash_log::{REPLICAS, batch, check, compact};
use crate::support::{
    chooser, contents_of, copy_directory, damage, entry, flip_bit, purge, small_log, state, writes,
};

/// A replica that is written once, so that its only state is rewritten.
pub(crate) const IDLE: u64 = 77;
const LAST: u64 = 1_000;

/// A log that has purged, recycled and rewritten files.
pub(crate) fn aged_log(path: &Path, is_recorded: bool) -> EngineRaftLog {
    let log = EngineRaftLog::open(path, &small_log()).expect("a new log");
    if is_recorded {
        log.begin_recording().expect("recorded");
    }
    let idle =
        ReplicaWrites { state: Some(state(1, 0)), entries: vec![entry(1, 1)], ..ReplicaWrites::default() };
    log.write(writes(IDLE, idle)).expect("synced");
    for round in 0..LAST / 25 {
        log.write(batch(round * 25 + 1, 25)).expect("synced");
        if round % 4 == 3 {
            compact(&log, round * 25);
            purge(&log);
        }
    }
    log
}

fn assert_whole(log: &EngineRaftLog, what: &str) {
    assert_eq!(check(log), LAST, "{what}");
    assert_eq!(
        log.entries(ReplicaId(IDLE), LogIndex(1), LogIndex(2), usize::MAX),
        Ok(vec![entry(1, 1)]),
        "{what}"
    );
    while !log.verify(10_000).expect(what) {}
}

#[test]
fn no_damage_of_a_closed_log_goes_unnoticed_or_is_made_worse() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (intact, path) = (directory.path().join("intact"), directory.path().join("damaged"));
    drop(aged_log(&intact, true));
    let mut refused = 0;
    for seed in 0..200 {
        let mut choose = chooser(seed);
        copy_directory(&intact, &path);
        let files: Vec<_> = contents_of(&path).into_iter().filter(|(_, bytes)| !bytes.is_empty()).collect();
        let what = damage(&files[choose(files.len() as u64) as usize].0, &mut choose);
        let before = contents_of(&path);
        match EngineRaftLog::open(&path, &small_log()) {
            Ok(log) => assert_whole(&log, &what),
            Err(fault) => {
                assert!(fault.kind == FaultKind::Corruption && !what.contains("durable"), "{what}: {fault}");
                assert!(contents_of(&path) == before, "{what}");
                refused += 1;
            }
        }
        std::fs::remove_dir_all(&path).expect("removed");
    }
    assert!((50..200).contains(&refused), "{refused}");
}

#[test]
fn the_scrub_finds_damage_of_an_open_log() {
    for seed in 0..6 {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = aged_log(directory.path(), true);
        log.record().expect("recorded");
        assert_whole(&log, "intact");
        let extension = ["raftlog", "rewrite"][seed as usize % 2];
        let files = contents_of(directory.path()).into_keys();
        let newest = files.filter(|path| path.extension().is_some_and(|found| found == extension)).max();
        let what = damage(&newest.expect("a file"), &mut chooser(seed));
        let fault =
            std::iter::repeat_with(|| log.verify(1_000)).find(|done| *done != Ok(false)).expect("it ends");
        assert_eq!(fault.expect_err(&what).kind, FaultKind::Corruption);
    }
}

#[test]
fn a_read_takes_a_shortened_file_for_damage() {
    for length in [0, 300] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let log = EngineRaftLog::open(directory.path(), &small_log()).expect("a new log");
        log.write(batch(1, 25)).expect("synced");
        let file =
            std::fs::File::options().write(true).open(directory.path().join("0000000000000001.raftlog"));
        file.and_then(|file| file.set_len(length)).expect("shortened");
        let read = log.entries(ReplicaId(REPLICAS[0]), LogIndex(1), LogIndex(26), usize::MAX);
        assert_eq!(read.map_err(|fault| fault.kind), Err(FaultKind::Corruption), "{length}");
    }
}

#[test]
fn only_an_end_beyond_the_durable_point_is_a_torn_write_and_it_is_kept() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (path, earlier) = (directory.path().join("raft"), directory.path().join("earlier"));
    let log = EngineRaftLog::open(&path, &small_log()).expect("a new log");
    log.write(batch(1, 1)).and_then(|()| log.begin_recording()).expect("synced");
    copy_directory(&path, &earlier);
    log.write(batch(2, 1)).expect("synced");
    drop(log);
    let file = path.join("0000000000000001.raftlog");
    flip_bit(&file, file.metadata().expect("it exists").len() - 9, 0);
    let damaged = std::fs::read(&file).expect("readable");
    assert!(EngineRaftLog::open(&path, &small_log()).is_err(), "the log was closed");

    // The record that a crash right after the second write would have left.
    for name in ["durable.1", "durable.2"] {
        std::fs::copy(earlier.join(name), path.join(name)).expect("copied");
    }
    assert_eq!(check(&EngineRaftLog::open(&path, &small_log()).expect("a torn write")), 1);
    let kept = [std::fs::read(&file), std::fs::read(path.join("torn.1"))]
        .map(|part| part.expect("readable"))
        .concat();
    assert!(damaged.starts_with(&kept) && damaged[kept.len()..].iter().all(|&byte| byte == 0));
}

#[test]
fn a_log_of_format_1_has_no_record_and_still_refuses_a_damaged_magic() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    drop(aged_log(directory.path(), false));
    assert!(!directory.path().join("durable.1").exists());
    for extension in ["raftlog", "rewrite"] {
        let files = contents_of(directory.path()).into_keys();
        let newest = files
            .filter(|path| path.extension().is_some_and(|found| found == extension))
            .max()
            .expect("a file");
        flip_bit(&newest, 3, 0);
        assert!(EngineRaftLog::open(directory.path(), &small_log()).is_err(), "{extension}");
        flip_bit(&newest, 3, 0);
    }
    assert_whole(
        &EngineRaftLog::open(directory.path(), &small_log()).expect("nothing was truncated"),
        "restored",
    );
}
