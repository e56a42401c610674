//! What the store's work costs after much was deleted or written, and on a full disk. The tests count steps and bytes.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use base::LogIndex;
use bytes::Bytes;
use storage::file_system::FileSystem;
use storage::memory::MemoryFileSystem;
use storage::{
    Compressor, Direction, DiskBudget, DiskStore, FaultKind, KeyRange, KvBatch, KvOp, Purpose, Store,
    StoreOptions, Volume,
};

use crate::lsm::read_all;
use crate::support::{chooser, keyspace, put, small_store};

const FOLDER: &str = "/store-in-memory";

#[derive(Debug)]
struct Disk {
    system: MemoryFileSystem,
    bytes: AtomicU64,
}

impl Disk {
    fn used_bytes(&self) -> u64 {
        let files = self.system.list(&Path::new(FOLDER).join("lsm")).unwrap_or_default();
        files.iter().map(|path| self.system.file_bytes(path).expect("a file")).sum()
    }

    fn leave(&self, bytes: u64) {
        self.bytes.store(self.used_bytes() + bytes, Ordering::Relaxed);
    }
}

impl Volume for Disk {
    fn free_bytes(&self) -> storage::Result<u64> {
        Ok(self.bytes.load(Ordering::Relaxed).saturating_sub(self.used_bytes()))
    }

    fn ballast_bytes(&self) -> u64 {
        0
    }

    fn release_ballast(&self) -> bool {
        false
    }
}

fn open() -> (DiskStore, Arc<Disk>) {
    open_with_reserve(0)
}

fn open_with_reserve(reserve_bytes: u64) -> (DiskStore, Arc<Disk>) {
    let disk = Arc::new(Disk { system: MemoryFileSystem::default(), bytes: (1 << 40).into() });
    let options = StoreOptions {
        calm_after: Duration::ZERO,
        has_threads: false,
        file_system: Arc::new(disk.system.clone()),
        budget: DiskBudget::new(disk.clone(), reserve_bytes).expect("measured"),
        ..small_store()
    };
    let store = DiskStore::open(Path::new(FOLDER), options).expect("it opens");
    store.create_keyspace(keyspace(0)).expect("created");
    (store, disk)
}

fn key(number: u64) -> Bytes {
    format!("d{number:06}").into()
}

fn puts(numbers: impl Iterator<Item = u64>, bytes: usize) -> KvBatch {
    let mut choose = chooser(1);
    Vec::from_iter(
        numbers.map(|number| KvOp::Put {
            key: key(number),
            value: (0..bytes).map(|_| choose(256) as u8).collect(),
        }),
    )
    .into()
}

fn deletes(numbers: impl Iterator<Item = u64>) -> KvBatch {
    Vec::from_iter(numbers.map(|number| KvOp::Delete { key: key(number) })).into()
}

fn apply(store: &DiskStore, batch: KvBatch) {
    store
        .apply(keyspace(0), &batch, store.applied_index(keyspace(0)).expect("it exists").next())
        .expect("applied");
}

fn settle(store: &DiskStore) {
    store.flush().expect("flushed");
    while store.step().expect("compacted") {}
}

fn first_key(view: &dyn storage::View, direction: Direction) -> Bytes {
    view.scan(KeyRange::prefix("d"), direction).next().expect("a key").expect("readable").0
}

#[test]
fn a_queue_does_not_cross_the_tombstones_of_earlier_jobs() {
    for direction in [Direction::Forward, Direction::Reverse] {
        let (store, _) = open();
        let job = |taken| if direction == Direction::Forward { taken } else { 2_999 - taken };
        let view = || store.view(keyspace(0)).expect("a view");
        apply(&store, puts(0..3_000, 1));
        let mut older = view();
        for taken in 0..2_000 {
            assert_eq!(first_key(&*view(), direction), key(job(taken)));
            // Another worker, whose view lacks the last delete.
            assert_eq!(
                first_key(&*std::mem::replace(&mut older, view()), direction),
                key(job(taken.max(1) - 1))
            );
            apply(&store, deletes([job(taken)].into_iter()));
            if taken % 700 == 0 {
                store.flush().expect("flushed");
            }
        }
        assert!(
            (4_000..4_000 * 32).contains(&store.statistics().tombstones_skipped),
            "{:?}",
            store.statistics()
        );
        apply(&store, put(key(job(1_000)), "again"));
        assert_eq!(first_key(&*view(), direction), key(job(1_000)));
    }
}

#[test]
fn what_a_view_finds_deleted_is_not_hidden_from_older_or_newer_views() {
    for is_flushed in [false, true] {
        let (store, _) = open();
        apply(&store, puts(0..200, 1));
        settle(&store);
        let changes = [deletes(0..50), deletes(50..150), puts(100..101, 1)];
        let views = changes.map(|batch| {
            apply(&store, batch);
            if is_flushed {
                store.flush().expect("flushed");
            }
            store.view(keyspace(0)).expect("a view")
        });
        for (view, first) in [(1, 150), (2, 100), (0, 50)] {
            assert_eq!(first_key(&*views[view], Direction::Forward), key(first));
        }
    }
}

#[test]
fn tombstones_that_reads_keep_crossing_are_compacted() {
    let (store, _) = open();
    for batch in [puts(0..20_000, 1), deletes((0..800).filter(|number| number % 8 > 0))] {
        apply(&store, batch);
        settle(&store);
    }
    let skipped_by_a_read = || {
        let (view, before) =
            (store.view(keyspace(0)).expect("a view"), store.statistics().tombstones_skipped);
        assert_eq!(view.scan(KeyRange::new(key(0), key(800)), Direction::Forward).count(), 100);
        settle(&store);
        store.statistics().tombstones_skipped - before
    };
    assert_eq!([(); 8].map(|()| skipped_by_a_read()), [696, 696, 696, 696, 696, 696, 0, 0]);
}

#[test]
fn deleting_a_range_writes_little_and_returns_its_space() {
    let (store, disk) = open();
    apply(&store, puts(0..20_000, 50));
    settle(&store);
    let (written, mut batch) = (disk.system.written_bytes(), KvBatch::default());
    batch.delete_range(KeyRange::new(key(10), key(19_990)));
    apply(&store, batch);
    assert_eq!(read_all(&store, 0).expect("intact").len(), 20);
    settle(&store);
    assert_eq!(read_all(&store, 0).expect("intact").len(), 20);
    assert_eq!(store.statistics().tombstones_skipped, 0);
    assert!(
        disk.system.written_bytes() - written < 5_000 && disk.used_bytes() < 15_000,
        "{}",
        disk.used_bytes()
    );
}

#[test]
fn a_flush_writes_in_proportion_to_what_has_changed() {
    let (store, disk) = open();
    (0..400).for_each(|number| apply(&store, put(format!("i{number:5000}"), "")));
    settle(&store);
    let written = disk.system.written_bytes();
    for number in 0..30 {
        apply(&store, puts(number..number + 1, 10));
        settle(&store);
    }
    assert!(disk.system.written_bytes() - written < 30 * 2_000, "{}", disk.system.written_bytes() - written);
}

#[test]
fn a_memtable_counts_as_pinned_from_its_flush_to_the_end_of_its_last_view() {
    let (store, _) = open();
    apply(&store, puts(0..10, 1_000));
    let (view, bytes) = (store.view(keyspace(0)), store.statistics().memtable_bytes);
    assert_eq!(store.pinned_bytes(), 0);
    settle(&store);
    assert_eq!((store.pinned_bytes(), store.statistics().memtable_bytes), (bytes, 0));
    drop(view);
    assert_eq!(store.pinned_bytes(), 0);
}

#[test]
fn views_and_their_open_scans_read_the_same_after_a_spill() {
    let seed = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0);
    let ((store, disk), mut choose) = (open(), chooser(seed));
    let (mut model, mut views) = (std::collections::BTreeMap::new(), Vec::new());
    for round in 0..60 {
        let numbers = Vec::from_iter((0..40).map(|_| choose(200))).into_iter();
        let batch = if choose(4) == 0 { deletes(numbers) } else { puts(numbers, choose(400) as usize) };
        batch.ops.iter().for_each(|op| drop(model.insert(op.key().clone(), op.value().cloned())));
        apply(&store, batch);
        let view = store.view(keyspace(0)).expect("a view");
        let (start, end) = (key(choose(100)), key(100 + choose(100)));
        let live = model.range(start.clone()..end.clone());
        let mut pairs = Vec::from_iter(live.filter_map(|(key, value)| Some((key.clone(), value.clone()?))));
        let direction = [Direction::Forward, Direction::Reverse][round % 2];
        if direction == Direction::Reverse {
            pairs.reverse();
        }
        let mut scan = view.scan(KeyRange::new(start, end), direction);
        let begun = Vec::from_iter(scan.by_ref().take(choose(4) as usize));
        views.push((view, model.clone(), begun.into_iter().chain(scan), pairs));
        if round % 20 == 19 {
            settle(&store);
        }
    }
    let (pinned, used) = (store.pinned_bytes(), disk.used_bytes());
    disk.leave(1_000);
    assert_eq!(store.spill_pinned(0).map_err(|fault| fault.kind), Err(FaultKind::Full));
    assert_eq!((store.pinned_bytes(), disk.used_bytes()), (pinned, used));
    disk.leave(1 << 30);
    store.spill_pinned(pinned - 1).expect("spilled");
    assert!((1..pinned).contains(&store.pinned_bytes()));
    store.spill_pinned(0).expect("spilled");
    assert_eq!(store.pinned_bytes(), 0);
    for (view, model, scan, pairs) in views {
        assert_eq!(scan.collect::<Result<Vec<_>, _>>(), Ok(pairs), "seed {seed}");
        (0..200).map(key).for_each(|key| {
            assert_eq!(view.get(&key), Ok(model.get(&key).cloned().flatten()), "seed {seed}")
        });
    }
    assert!(store.pinned_bytes() == 0 && disk.used_bytes() <= used);
}

#[test]
fn a_flush_that_lacks_space_loses_nothing_and_a_drop_makes_room_for_it() {
    let (store, disk) = open();
    store.create_keyspace(keyspace(1)).expect("created");
    store.apply(keyspace(1), &puts(0..300, 1_000), LogIndex(1)).expect("applied");
    settle(&store);
    disk.leave(10_000);
    for first in [0, 100] {
        apply(&store, puts(first..first + 100, 1_000));
        assert_eq!(store.flush().map_err(|fault| fault.kind), Err(FaultKind::Full));
    }
    assert_eq!(store.durable_index(keyspace(0)), Ok(LogIndex(0)));
    store.drop_keyspace(keyspace(1)).and_then(|()| store.step()).expect("dropped");
    settle(&store);
    assert_eq!(store.durable_index(keyspace(0)), Ok(LogIndex(2)));
    assert_eq!(read_all(&store, 0).expect("intact").len(), 200);
}

#[test]
fn deletes_return_their_space_although_what_stays_does_not_fit_twice() {
    let (store, disk) = open();
    apply(&store, puts(0..2_000, 500));
    settle(&store);
    disk.leave(70_000);
    apply(&store, deletes((0..2_000).step_by(2)));
    settle(&store);
    assert!(disk.used_bytes() < 750_000, "{}", disk.used_bytes());
    assert!(read_all(&store, 0).expect("intact").into_keys().eq((1..2_000).step_by(2).map(key)));
}

#[test]
fn an_ingestion_writes_each_byte_once() {
    let (store, disk) = open();
    for first in (0..4_000).step_by(50) {
        store.ingest(keyspace(0), &puts(first..first + 50, 500), Purpose::Background).expect("ingested");
        settle(&store);
    }
    store.finish_ingestion(keyspace(0)).expect("adopted");
    settle(&store);
    let (statistics, written) = (store.statistics(), disk.system.written_bytes());
    assert!(
        statistics.compactions == 0 && written < statistics.table_bytes / 100 * 102,
        "{written}, {statistics:?}"
    );
    assert!(read_all(&store, 0).expect("intact").into_keys().eq((0..4_000).map(key)));
}

#[test]
fn an_ingestion_syncs_a_large_file_while_it_grows() {
    let system = MemoryFileSystem::default();
    let file_system = Arc::new(system.clone());
    let options = StoreOptions {
        has_threads: false,
        file_system,
        table_bytes: 32 << 20,
        block_bytes: 8 << 10,
        ..small_store()
    };
    let store = DiskStore::open(Path::new(FOLDER), options).expect("it opens");
    store.create_keyspace(keyspace(0)).expect("created");
    for first in (0..3_000).step_by(100) {
        store.ingest(keyspace(0), &puts(first..first + 100, 1_000), Purpose::Background).expect("ingested");
        assert!(system.unsynced_bytes() <= 1 << 20, "{} after {first}", system.unsynced_bytes());
    }
    assert!(system.written_bytes() > 2 << 20);
}

#[test]
fn an_ingestion_that_lacks_space_or_is_dropped_returns_its_space_and_is_never_adopted() {
    let (store, disk) = open();
    let ingest = |numbers| store.ingest(keyspace(0), &puts(numbers, 1_000), Purpose::Background);
    disk.leave(150_000);
    for is_dropped in [true, false] {
        ingest(0..100).expect("it fits");
        assert!(disk.used_bytes() > 90_000);
        if is_dropped {
            store
                .drop_keyspace(keyspace(0))
                .and_then(|()| store.create_keyspace(keyspace(0)))
                .expect("replaced");
        } else {
            let outcomes = [ingest(100..200), ingest(200..201), store.finish_ingestion(keyspace(0))];
            assert_eq!(
                outcomes.map(|outcome| outcome.map_err(|fault| fault.kind)),
                [Err(FaultKind::Full); 3]
            );
        }
        settle(&store);
        assert!(disk.used_bytes() < 1_000 && read_all(&store, 0).expect("intact").is_empty());
    }
}

#[test]
fn a_conversion_ends_or_says_why_not_and_leaves_the_reserve() {
    for (reserve_bytes, from, to) in
        [(0, Compressor::None, Compressor::Lz4), (64 << 20, Compressor::Lz4, Compressor::None)]
    {
        let (store, disk) = open_with_reserve(reserve_bytes);
        let budget = DiskBudget::new(disk.clone(), reserve_bytes).expect("measured");
        let floor = |purpose| budget.free_bytes() - budget.room(purpose);
        let compact_to = |compressor| {
            let (sender, outcome) = std::sync::mpsc::channel();
            store.set_compressors(Box::new(move |_| compressor));
            store.compact(keyspace(0), Box::new(move |done| sender.send(done).expect("it waits")));
            settle(&store);
            outcome.try_recv().expect("an answer").map_err(|fault| fault.kind)
        };
        apply(
            &store,
            Vec::from_iter(
                (0..5_000).map(|number| KvOp::Put { key: key(number), value: vec![7; 500].into() }),
            )
            .into(),
        );
        settle(&store);
        assert_eq!(compact_to(from), Ok(()));
        let before = disk.used_bytes();
        if to == Compressor::Lz4 {
            disk.leave(floor(Purpose::Compaction) + before / 20);
            assert_eq!(compact_to(to), Ok(()));
            assert!(disk.used_bytes() < before / 2);
        } else {
            disk.leave(floor(Purpose::Background) + before);
            assert_eq!(compact_to(to), Err(FaultKind::Full));
            assert!((before + 1..2 * before).contains(&disk.used_bytes()));
        }
    }
}
