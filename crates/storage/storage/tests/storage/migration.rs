//! Stores of format 1: their migration, and their damage.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use base::LogIndex;
use storage::{Direction, DiskStore, Fault, FaultKind, FjallStore, KeyRange, MigrationLimits, Store};

use crate::libraries::{crowd, journal_with_two_versions, list_of_tables};
use crate::lsm::{Map, apply_random, read_all};
use crate::support::{chooser, contents_of, copy_directory, flip_bit, keyspace, small_fjall, small_store};

static RUNNING: AtomicBool = AtomicBool::new(false);
const NO_LIMITS: MigrationLimits<'_> = MigrationLimits { reserve_bytes: 0, stop: &RUNNING };

/// A store of format 1 whose first keyspace takes several pieces to copy.
fn earlier_store(path: &Path) -> (DiskStore, Vec<Map>) {
    let (store, mut choose) = (FjallStore::open(path, small_fjall()).expect("a store"), chooser(3));
    let mut models = vec![Map::new(); 3];
    (0..3).for_each(|number| store.create_keyspace(keyspace(number)).expect("created"));
    (0..1_500).for_each(|_| apply_random(&store, 0, &mut models[0], &mut choose));
    apply_random(&store, 1, &mut models[1], &mut choose);
    store.flush().expect("flushed");
    drop(store);
    (DiskStore::open(path, small_store()).expect("it opens"), models)
}

fn assert_has(store: &DiskStore, models: &[Map]) {
    for (number, model) in (0..).zip(models) {
        assert!(read_all(store, number).as_ref() == Ok(model), "keyspace {number}");
    }
}

#[test]
fn a_store_is_migrated_while_it_is_written_and_read() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (store, mut models) = earlier_store(directory.path());
    let (scan, scanned) = (
        store.view(keyspace(0)).expect("a view").scan(KeyRange::prefix(""), Direction::Forward),
        models[0].clone(),
    );
    let mut choose = chooser(4);
    std::thread::scope(|scope| {
        let migration = scope.spawn(|| store.migrate(&NO_LIMITS, || Ok(())));
        while store.needs_migration() && !migration.is_finished() {
            let number = choose(3);
            apply_random(&store, number, &mut models[number as usize], &mut choose);
            if number == 2 && choose(20) == 0 {
                store
                    .drop_keyspace(keyspace(2))
                    .and_then(|()| store.create_keyspace(keyspace(2)))
                    .expect("created again");
                models[2].clear();
            }
        }
        assert!(scan.collect::<storage::Result<Map>>() == Ok(scanned), "earlier views keep their files");
        migration.join().expect("no panic").expect("migrated");
    });
    assert!(!directory.path().join("fjall").exists());
    assert_has(&store, &models);
    let applied = store.applied_index(keyspace(0));
    drop(store);
    let store = DiskStore::open(directory.path(), small_store()).expect("it opens");
    assert_eq!((store.needs_migration(), store.applied_index(keyspace(0))), (false, applied));
    assert_has(&store, &models);
}

#[test]
fn a_migration_that_is_refused_stopped_or_killed_loses_nothing() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [path, before_switch, after_switch] =
        ["store", "before", "after"].map(|name| directory.path().join(name));
    let (store, models) = earlier_store(&path);
    let fault = store
        .migrate(&MigrationLimits { reserve_bytes: u64::MAX, ..NO_LIMITS }, || Ok(()))
        .expect_err("no space");
    assert!(fault.message.contains("MiB of free disk space"), "{fault}");
    let stop = AtomicBool::new(true);
    store.migrate(&MigrationLimits { stop: &stop, ..NO_LIMITS }, || Ok(())).expect_err("stopped");
    store.migrate(&NO_LIMITS, || Err(Fault::io("no format"))).expect_err("the switch is not allowed");
    assert!(store.needs_migration() && !path.join("lsm").exists());

    stop.store(false, Ordering::Release);
    let view = store.view(keyspace(1)).expect("a view, which keeps the earlier files");
    let copy_and_stop = || {
        copy_directory(&path, &before_switch);
        stop.store(true, Ordering::Release);
        Ok(())
    };
    store.migrate(&MigrationLimits { stop: &stop, ..NO_LIMITS }, copy_and_stop).expect("migrated");
    drop((view, store));
    copy_directory(&path, &after_switch);
    for (image, needs_migration) in [(before_switch, true), (after_switch, false)] {
        assert!(image.join("fjall").exists() && image.join("lsm").exists());
        let store = DiskStore::open(&image, small_store()).expect("it opens");
        assert_eq!(
            (store.needs_migration(), image.join("fjall").exists()),
            (needs_migration, needs_migration)
        );
        assert_has(&store, &models);
    }
}

#[test]
fn a_store_that_fjall_cannot_open_is_migrated_at_once() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    crowd(directory.path(), 1_001);
    let store = DiskStore::open(directory.path(), small_store()).expect("it opens");
    assert!(!store.needs_migration());
    assert_eq!(store.keyspaces().expect("listed").len(), 1_001);
    for number in [1, 500, 1_001] {
        let expected = [("journal".into(), number.to_string().into()), ("table".into(), "new".into())];
        assert_eq!(read_all(&store, number), Ok(expected.into()));
        assert_eq!(store.applied_index(keyspace(number)), Ok(LogIndex(0)));
    }
}

fn assert_refused_unchanged(path: &Path) {
    let before = contents_of(path);
    let fault = DiskStore::open(path, small_store()).err().expect("refused");
    assert_eq!(fault.kind, FaultKind::Corruption, "{fault}");
    assert!(contents_of(path) == before, "{fault}");
}

#[test]
fn damage_that_fjall_would_overlook_or_make_worse_is_refused() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let [journal, list] = ["journal", "list"].map(|name| directory.path().join(name));
    let (file, offset, bit) = journal_with_two_versions(&journal);
    flip_bit(&file, offset, bit);
    assert_refused_unchanged(&journal);

    let (file, offset) = list_of_tables(&list);
    flip_bit(&file, offset, 0);
    assert_refused_unchanged(&list);
    flip_bit(&file, offset, 0);
    for name in ["fjall/keyspaces/1/current", "fjall/version"] {
        let (path, away) = (list.join(name), directory.path().join("away"));
        std::fs::rename(&path, &away).expect("moved");
        assert_refused_unchanged(&list);
        std::fs::rename(&away, &path).expect("moved back");
    }
    DiskStore::open(&list, small_store()).expect("it is whole again");
}
