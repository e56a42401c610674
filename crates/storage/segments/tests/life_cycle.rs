//! What the steps of the life cycle cost, and how it recovers.

use std::io::ErrorKind;
use std::sync::Arc;

use base::{Code, Interrupt};
use document::DocRef;
use futures::executor::block_on;
use segments::{Builder, Failure, Kind, Output, Result};
use storage::memory::{Accident, MemoryFileSystem};
use storage::{KeyRange, KvBatch, MemoryDisk};

use crate::numbers::{Numbers, numbered};
use crate::replica::{KEYSPACE, Replica, key_of};

/// Enough for a segment that is merged in the background.
const LARGE: usize = 300_000;

/// A saved index of 400 documents.
fn settled(rows_max: usize) -> (Arc<Numbers>, Replica) {
    let kind = Numbers::new(rows_max);
    let replica = Replica::new(kind.clone());
    replica.put((0..400).map(|id| numbered(id, 0, 0)));
    replica.check_settles();
    kind.take_work();
    (kind, replica)
}

/// Runs the next background work.
fn work(replica: &Replica) {
    block_on((0..20).find_map(|_| replica.maintenance()).expect("work is due")).expect("the store is sound");
}

/// Two saved segments that the next background work merges.
fn before_merge(kind: &Arc<Numbers>) -> Replica {
    let replica = Replica::new(kind.clone());
    for id in [0, 2] {
        replica.put([numbered(id, 0, LARGE), numbered(id + 1, 0, 0)]);
        work(&replica);
    }
    assert_eq!(replica.index.status().segments, 2);
    replica
}

#[test]
fn a_reader_indexes_only_what_has_changed() {
    let (kind, replica) = settled(1_000);
    replica.put([numbered(7, 1, 0), numbered(8, 0, 5)]);
    assert_eq!(replica.check().expect("is read"), 2);
    assert_eq!(kind.take_work(), (1, 3));
    replica.check().expect("is read");
    assert_eq!(kind.take_work(), (0, 0));
}

#[test]
fn reads_after_each_write_leave_few_segments() {
    let (_, replica) = settled(1_000);
    for id in 400..600 {
        replica.put([numbered(id, 0, 0)]);
        assert!(replica.snapshot().segments().len() <= 9);
    }
    assert_eq!(replica.check_settles(), 1);
}

#[test]
fn rows_are_found_by_their_keys() {
    let snapshot = settled(1_000).1.snapshot();
    for id in -1..=401 {
        let before = snapshot.segments()[0].rows_before(&key_of(&id.into())).expect("is read");
        assert_eq!(i64::from(before), i64::from(id).clamp(0, 400));
    }
}

#[test]
fn clean_restarts_need_no_scan() {
    let (kind, mut replica) = settled(100);
    for id in [400, 401] {
        replica.put([numbered(id, 0, 0)]);
        replica = replica.restart();
        assert!(replica.index.status().is_ready);
    }
    replica.check().expect("is read");
    assert_eq!(kind.take_work(), (2, 2));
}

#[test]
fn a_scan_after_a_crash_keeps_the_rows_that_are_right() {
    let (kind, replica) = settled(100);
    replica.put([numbered(7, 1, 0)]);
    Replica::open(kind.clone(), replica.disk.clone(), replica.files.crash()).check().expect("is read");
    assert_eq!(kind.take_work(), (1, 401));
}

#[test]
fn delayed_work_does_not_undo_that_of_a_reader() {
    let (kind, replica) = settled(100);
    replica.delete(0);
    let task = (0..20).find_map(|_| replica.maintenance()).expect("work is due");
    let mut batch = KvBatch::default();
    batch.delete_range(KeyRange::new(key_of(&200.into()), key_of(&400.into())));
    replica.apply(&batch);
    replica.check().expect("is read");
    kind.take_work();
    block_on(task).expect("the store is sound");
    replica.check().expect("is read");
    assert_eq!(kind.take_work(), (0, 0));
}

#[test]
fn rows_that_die_during_a_merge_stay_dead() {
    let kind = Numbers::new(100);
    let replica = Arc::new(before_merge(&kind));
    let other = Arc::clone(&replica);
    *kind.meanwhile.lock() = Some(Box::new(move || {
        other.put([numbered(1, 1, 0)]);
        [2, 3].into_iter().for_each(|id| other.delete(id));
        other.check().expect("a merge keeps no reader waiting");
    }));
    work(&replica);
    let snapshot = replica.read(&replica.view(), &Interrupt::default()).expect("is read").expect("at once");
    assert!(snapshot.segments().iter().any(|segment| (segment.rows(), segment.live().count()) == (4, 1)));
}

#[test]
fn a_merge_recovers_from_a_failure_of_any_call() {
    for call in 0.. {
        let replica = before_merge(&Numbers::new(100));
        // It keeps the old files. One whose removal fails stays until the next start.
        let reader = replica.snapshot();
        replica.files.plan(call, Accident::Failure(ErrorKind::Other));
        work(&replica);
        if replica.files.failures() == 0 {
            return assert!(call > 5);
        }
        drop(reader);
        assert_eq!(replica.check_settles(), 1, "call {call}");
    }
}

#[test]
fn work_that_is_cancelled_or_panics_is_done_again() {
    let (kind, replica) = settled(1_000);
    replica.put([numbered(7, 1, 0)]);
    drop((0..20).find_map(|_| replica.maintenance()).expect("work is due"));
    *kind.meanwhile.lock() = Some(Box::new(|| panic!("a bug in a builder")));
    work(&replica);
    assert!(replica.index.status().failure.is_some());
    assert_eq!(replica.check_settles(), 1);
}

#[test]
fn the_remains_of_many_segments_become_one() {
    let (_, replica) = settled(40);
    (0..400).filter(|id| id % 40 > 0).for_each(|id| replica.delete(id));
    assert_eq!(replica.check_settles(), 1);
}

#[test]
fn segments_are_merged_without_a_folder() {
    let replica =
        Replica::open_with(Numbers::new(100), MemoryDisk::new(), MemoryFileSystem::default(), false);
    for id in 0..8 {
        replica.put([numbered(id, 0, LARGE)]);
        replica.check().expect("is read");
    }
    replica.settle();
    assert_eq!((replica.check().expect("is read"), replica.paths().len()), (1, 0));
}

#[test]
fn one_repair_replaces_all_damaged_segments() {
    // The keys of these segments begin after their first page, so only a search reads that.
    let kind = Numbers::new(1_100);
    let replica = Replica::new(kind.clone());
    replica.put((0..3_300).map(|id| numbered(id, 0, 0)));
    replica.settle();
    kind.take_work();
    replica.paths().iter().take(2).for_each(|path| replica.damage(path, 0).expect("is written"));
    assert!(matches!(replica.check(), Err(Failure::Damage(_))));
    assert_eq!(replica.check().expect("is repaired"), 3);
    assert_eq!(kind.take_work().0, 2_200);
    replica.check_settles();
}

#[test]
fn a_keyspace_can_be_filled_after_its_index_began() {
    let replica = Replica::open(Numbers::new(100), MemoryDisk::new(), MemoryFileSystem::default());
    replica.settle();
    let mut batch = KvBatch::default();
    batch.put(key_of(&1.into()), numbered(1, 0, 0).to_vec().expect("is encoded"));
    replica.store.fill(KEYSPACE, &batch).expect("is filled");
    replica.apply(&KvBatch::default());
    assert_eq!(replica.check().expect("is read"), 1);
}

#[test]
fn readers_go_on_while_the_disk_is_full() {
    let (_, replica) = settled(1_000);
    replica.set_full(true);
    replica.put([numbered(7, 1, 0)]);
    replica.settle();
    let failure = replica.index.status().failure;
    assert!(
        matches!(&failure, Some(Failure::Error(error)) if error.code == Code::OUT_OF_DISK_SPACE),
        "{failure:?}"
    );
    replica.check().expect("is read");
    replica.set_full(false);
    replica.check_settles();
}

/// Writes documents as they are, and reads each one back.
struct Copies;

impl Kind for Copies {
    fn reads(&self, _: &str) -> bool {
        true
    }

    fn builder(&self) -> Box<dyn Builder + '_> {
        Box::new(Copies)
    }
}

impl Builder for Copies {
    fn add(&mut self, document: DocRef<'_>, out: &mut Output) -> Result<()> {
        let (start, bytes, mut read) =
            (out.position(), document.to_document().to_vec().expect("is encoded"), Vec::new());
        out.append(&bytes)?;
        out.read_into(start, bytes.len(), &mut read)?;
        assert!(read == bytes);
        Ok(())
    }

    fn is_full(&self) -> bool {
        false
    }

    fn finish(self: Box<Self>, _: &mut Output) -> Result<()> {
        Ok(())
    }
}

#[test]
fn any_part_of_a_large_segment_can_be_read() {
    let replica = Replica::new(Arc::new(Copies));
    let documents = Vec::from_iter((0..800).map(|id| numbered(id, id, 7 * id as usize)));
    replica.put(documents.clone());
    let (snapshot, mut offset) = (replica.snapshot(), 0);
    for bytes in documents.iter().map(|document| document.to_vec().expect("is encoded")) {
        assert!(snapshot.segments()[0].file().read(offset, bytes.len()).expect("is read") == bytes);
        offset += bytes.len() as u64;
    }
    assert!(matches!(snapshot.segments()[0].file().read(offset, 1 << 20), Err(Failure::Damage(_))));
}
