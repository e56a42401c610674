//! What compactions rewrite and what they free, for each kind of keys.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use bytes::Bytes;
use storage::{DiskStore, KvBatch, Store, StoreOptions};

use crate::lsm::{read_all, table_bytes};
use crate::support::{chooser, files_in, keyspace, small_store};

fn open(path: &Path, calm_after: Duration) -> DiskStore {
    let store = DiskStore::open(path, StoreOptions { calm_after, ..small_store() }).expect("it opens");
    store.create_keyspace(keyspace(0)).expect("created");
    store
}

/// Applies and flushes values of these sizes, which do not compress. A key without a size is deleted.
fn write(store: &DiskStore, changes: impl IntoIterator<Item = (String, Option<u64>)>) {
    let index = store.applied_index(keyspace(0)).expect("it exists").next();
    let (mut batch, mut choose) = (KvBatch::default(), chooser(index.get()));
    for (key, bytes) in changes {
        match bytes {
            Some(bytes) => batch.put(key, (0..bytes).map(|_| choose(256) as u8).collect::<Bytes>()),
            None => batch.delete(key),
        }
    }
    store.apply(keyspace(0), &batch, index).and_then(|()| store.flush()).expect("written");
}

fn compact(store: &DiskStore) {
    let (tell, told) = mpsc::channel();
    store.compact(keyspace(0), Box::new(move |outcome| tell.send(outcome).expect("the test waits")));
    assert_eq!(told.recv(), Ok(Ok(())));
}

fn large_files(path: &Path) -> BTreeSet<PathBuf> {
    let files = files_in(path).expect("listed").into_iter();
    files.filter(|path| path.metadata().is_ok_and(|file| file.len() > 30_000)).collect()
}

/// 2,000 small documents, and 20 large ones among them.
fn mixed() -> impl Iterator<Item = (String, Option<u64>)> {
    (0..2_020).map(|n| (format!("d{n:04}"), Some(if n % 101 == 0 { 20_000 } else { 10 })))
}

#[test]
fn a_few_tombstones_of_large_values_return_their_space_without_another_write() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = open(directory.path(), Duration::from_millis(1));
    write(&store, mixed());
    assert!(table_bytes(directory.path()) > 400_000);
    write(&store, (0..20).map(|n| (format!("d{:04}", n * 101), None)));
    while table_bytes(directory.path()) > 100_000 {
        std::thread::yield_now();
    }
    assert_eq!(read_all(&store, 0).expect("intact").len(), 2_000);
}

#[test]
fn a_request_frees_what_is_too_little_for_the_store_itself_and_views_keep_theirs() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = open(directory.path(), Duration::from_secs(3_600));
    compact(&store);
    write(&store, mixed());
    let (before, view) = (table_bytes(directory.path()), store.view(keyspace(0)).expect("a view"));
    write(&store, [("d0000".to_owned(), None), ("d1919".to_owned(), None)]);
    let unused = store.unused_bytes(keyspace(0)).expect("readable");
    assert!((30_000..50_000).contains(&unused), "{unused}");
    compact(&store);
    assert_eq!(view.get(b"d1919").expect("readable").map(|value| value.len()), Some(20_000));
    drop(view);
    assert!(store.size_bytes(keyspace(0)).expect("it exists") < before - 39_000);
    assert_eq!(store.unused_bytes(keyspace(0)), Ok(0));
    assert_eq!(read_all(&store, 0).expect("intact").len(), 2_018);
}

#[test]
fn the_estimate_is_not_fooled_by_deletes_at_the_pace_of_the_blocks() {
    for deleted in 0..4 {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let store = open(directory.path(), Duration::from_secs(3_600));
        // Four fill a block. Every eighth is too little for the store to free by itself.
        write(&store, (0..4_000).map(|n| (format!("d{n:04}"), Some(60))));
        write(&store, (0..500).map(|n| (format!("d{:04}", 8 * n + deleted), None)));
        let share = store.unused_bytes(keyspace(0)).expect("readable") * 100 / table_bytes(directory.path());
        assert!((1..20).contains(&share), "{share}%");
    }
}

#[test]
fn the_middle_of_a_log_is_not_rewritten_while_its_ends_and_other_kinds_change() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = open(directory.path(), Duration::from_millis(1));
    let event = |n: u64, bytes| (format!("e{n:04}"), bytes);
    write(&store, (0..1_000).map(|n| event(n, Some(1_000))));
    let before = large_files(directory.path());
    for round in 0..40 {
        let log =
            (0..10).flat_map(|n| [event(round * 10 + n, None), event(1_000 + round * 10 + n, Some(1_000))]);
        let others = (0..100).flat_map(|n| [(format!("d{n}"), Some(100)), (format!("i{n}"), Some(10))]);
        write(&store, log.chain(others));
    }
    compact(&store);
    let kept = before.intersection(&large_files(directory.path())).count();
    assert!(2 * kept > before.len(), "{kept} of {}", before.len());
    assert!(store.size_bytes(keyspace(0)).expect("it exists") < 1_150_000);
    assert_eq!(read_all(&store, 0).expect("intact").len(), 1_200);
}
