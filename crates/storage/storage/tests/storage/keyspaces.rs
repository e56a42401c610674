//! The store of format 1: dropped keyspaces free their tables and journals while the store is open, and their trees are used again.

use std::path::Path;

use base::LogIndex;
use bytes::Bytes;
use storage::{Direction, FjallOptions, FjallStore, KeyRange, Store};

use crate::support::{copy_directory, keyspace, put, small_fjall};

/// The sizes of all files below a directory.
fn file_sizes(directory: &Path) -> Vec<u64> {
    let items = std::fs::read_dir(directory).expect("a directory of the store").flatten();
    let sizes = items.flat_map(|item| match item.path() {
        path if path.is_dir() => file_sizes(&path),
        // Files come and go while the store works.
        path => path.metadata().map(|metadata| metadata.len()).into_iter().collect(),
    });
    sizes.collect()
}

#[test]
fn a_dropped_keyspace_is_removed_from_disk_although_an_idle_one_pins_old_journals() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = FjallOptions { persist_interval_ms: 10, ..small_fjall() };
    let store = FjallStore::open(directory.path(), options).expect("a store");
    let (idle, large) = (keyspace(1), keyspace(2));
    store.create_keyspace(idle).expect("created");
    store.create_keyspace(large).expect("created");
    store.apply(idle, &put("a", "1"), LogIndex(1)).expect("applied");
    let value = vec![b'v'; 256 << 10];
    let mut index = 0;
    while store.journal_count() < 2 {
        index += 1;
        store.apply(large, &put(format!("{index:06}"), value.clone()), LogIndex(index)).expect("applied");
    }
    let held = || file_sizes(&directory.path().join("fjall/keyspaces")).iter().sum::<u64>();
    // The store's own threads write the tables.
    while held() <= 16 << 20 {
        std::thread::yield_now();
    }
    store.drop_keyspace(large).expect("dropped");
    // The store's own threads do the rest, without another write.
    while store.journal_count() > 1 || held() > 1 << 20 {
        std::thread::yield_now();
    }
    let view = store.view(idle).expect("a view");
    assert_eq!(view.get(b"a"), Ok(Some("1".into())));
}

#[test]
fn many_pairs_of_create_and_drop_leave_no_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let options = FjallOptions { persist_interval_ms: 10, ..small_fjall() };
    let store = FjallStore::open(directory.path(), options).expect("a store");
    let trees = directory.path().join("fjall/keyspaces");
    for number in 1..=100 {
        store.create_keyspace(keyspace(number)).expect("created");
        store.apply(keyspace(number), &put("a", vec![7; 10_000]), LogIndex(1)).expect("applied");
        store.drop_keyspace(keyspace(number)).expect("dropped");
    }
    store.flush().expect("flushed");
    // The store's own threads remove the last ones.
    while file_sizes(&trees).len() > 20 || file_sizes(&trees).iter().sum::<u64>() > 100_000 {
        std::thread::yield_now();
    }
}

#[test]
fn many_keyspaces_need_few_files_each() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = FjallStore::open(directory.path(), small_fjall()).expect("a store");
    for number in 1..=100 {
        store.create_keyspace(keyspace(number)).expect("created");
    }
    let list = file_sizes(&directory.path().join("fjall/keyspaces/0"));
    assert!(list.len() < 150, "the list of trees has {} files", list.len());
    drop(store);
    let store = FjallStore::open(directory.path(), small_fjall()).expect("its list is complete");
    assert_eq!(store.keyspaces().expect("listed").len(), 100);
}

/// All keys and values of a keyspace.
fn contents(store: &FjallStore, number: u64) -> Vec<(Bytes, Bytes)> {
    let view = store.view(keyspace(number)).expect("a view");
    view.scan(KeyRange::prefix(""), Direction::Forward).map(|item| item.expect("readable")).collect()
}

#[test]
fn a_keyspace_in_a_used_tree_has_nothing_of_the_one_before_not_even_after_a_crash() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("store");
    let store = FjallStore::open(&path, small_fjall()).expect("a store");
    for number in 1..=3 {
        store.create_keyspace(keyspace(number)).expect("created");
        for index in 1..=5 {
            let changes = put(format!("{number}-{index}"), vec![7; 1_000]);
            store.apply(keyspace(number), &changes, LogIndex(index)).expect("applied");
        }
        if number == 2 {
            store.write_tables(keyspace(number)).expect("written");
        }
        let view = store.view(keyspace(number)).expect("a view");
        store.drop_keyspace(keyspace(number)).expect("dropped");
        let next = keyspace(number + 10);
        store.create_keyspace(next).expect("created");
        assert!(contents(&store, number + 10).is_empty());
        assert_eq!(
            view.scan(KeyRange::prefix(""), Direction::Forward).count(),
            5,
            "open views stay readable"
        );
        assert_eq!(
            store.view(keyspace(number)).err().map(|fault| fault.message.contains("no keyspace")),
            Some(true)
        );
        store.apply(next, &put("new", "1"), LogIndex(1)).expect("applied");
        store.flush().expect("flushed");
        let image = directory.path().join(format!("image-{number}"));
        copy_directory(&path, &image);
        let reopened = FjallStore::open(&image, small_fjall()).expect("the image is intact");
        assert_eq!(reopened.applied_index(next), Ok(LogIndex(1)));
        assert_eq!(contents(&reopened, number + 10), [(Bytes::from("new"), Bytes::from("1"))]);
        store.drop_keyspace(next).expect("dropped");
    }
}

#[test]
fn keyspaces_of_the_first_version_are_read_and_dropped() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    {
        // That version named each tree after its keyspace.
        let db = fjall::Database::builder(directory.path().join("fjall")).open().expect("a database");
        let tree = db.keyspace("s1-r5-g1", fjall::KeyspaceCreateOptions::default).expect("a tree");
        let mut applied = vec![1, 0, 0, 0, 0];
        applied.extend(9_u64.to_le_bytes());
        let mut hasher = crc32fast::Hasher::new();
        hasher.update(&[1]);
        hasher.update(&9_u64.to_le_bytes());
        applied.splice(1..5, hasher.finalize().to_le_bytes());
        tree.insert("\0applied", applied).expect("written");
        tree.insert("key", "value").expect("written");
        db.persist(fjall::PersistMode::SyncAll).expect("synced");
    }
    let store = FjallStore::open(directory.path(), small_fjall()).expect("it opens");
    assert_eq!(store.applied_index(keyspace(5)), Ok(LogIndex(9)));
    assert_eq!(contents(&store, 5), [(Bytes::from("key"), Bytes::from("value"))]);
    store.drop_keyspace(keyspace(5)).expect("dropped");
    store.create_keyspace(keyspace(5)).expect("created again");
    assert!(contents(&store, 5).is_empty());
    drop(store);
    let store = FjallStore::open(directory.path(), small_fjall()).expect("it opens again");
    assert_eq!(store.keyspaces(), Ok(vec![keyspace(5)]));
    assert_eq!(store.applied_index(keyspace(5)), Ok(LogIndex(0)));
}
