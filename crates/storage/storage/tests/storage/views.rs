//! Read views are atomic: a view contains all of a batch or nothing of it, whatever the store does at the same time.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use base::LogIndex;
use storage::{Direction, DiskStore, KEY_BYTES_MAX, KeyRange, KvBatch, Store, StoreOptions, View};

use crate::support::{AnyStore, keyspace, put};

/// Keys that every batch sets to the same value.
const KEYS: u64 = 200;
/// Batches that are applied.
const BATCHES: u64 = 4_000;

/// The batch that sets every key to `value`.
fn same_value(value: u64) -> KvBatch {
    let mut batch = KvBatch::default();
    for key in 0..KEYS {
        batch.put(format!("k{key:04}"), value.to_be_bytes().to_vec());
    }
    batch
}

/// Sets a flag when it is dropped, also by a panic, so that the other threads of a test end.
struct SetOnDrop<'a>(&'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

#[test]
fn no_view_contains_a_partial_batch_while_tables_are_written() {
    let engine = AnyStore::engine();
    let store = engine.get();
    let (watched, other) = (keyspace(1), keyspace(2));
    store.create_keyspace(watched).expect("created");
    store.create_keyspace(other).expect("created");
    store.apply(watched, &same_value(1), LogIndex(1)).expect("applied");
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let _done = SetOnDrop(&done);
            for value in 2..=BATCHES {
                store.apply(watched, &same_value(value), LogIndex(value)).expect("applied");
                let view = store.view(watched).expect("a view");
                assert_eq!(view.applied_index(), Ok(LogIndex(value)), "a view has what was applied before");
            }
        });
        scope.spawn(|| {
            let mut index = 0;
            while !done.load(Ordering::Acquire) {
                index += 1;
                store.apply(other, &put("key", "value"), LogIndex(index)).expect("applied");
                store.flush().expect("tables");
            }
        });
        while !done.load(Ordering::Acquire) {
            let view = store.view(watched).expect("a view");
            let expected = view.applied_index().expect("an index").get().to_be_bytes();
            for key in ["k0000", "k0199"] {
                let value = view.get(key.as_bytes()).expect("read").expect("the key exists");
                assert_eq!(value.as_ref(), expected, "{key} and the applied index are of different batches");
            }
        }
    });
    let view = store.view(watched).expect("a view");
    let all = view.scan(KeyRange::prefix("k"), Direction::Forward).filter(|item| item.is_ok()).count();
    assert_eq!(all as u64, KEYS);
}

#[test]
fn a_search_may_be_for_more_bytes_than_a_key_can_have() {
    let engine = AnyStore::engine();
    let store = engine.get();
    let text = |last: &str, length: usize| format!("{}{last}", "k".repeat(length - last.len()));
    let keys = [text("a", KEY_BYTES_MAX), text("b", KEY_BYTES_MAX), "m".to_owned()];
    store.create_keyspace(keyspace(1)).expect("created");
    for (key, index) in keys.iter().zip(1..) {
        store.apply(keyspace(1), &put(key.clone(), "value"), LogIndex(index)).expect("applied");
    }
    store.flush().expect("flushed");
    let view = store.view(keyspace(1)).expect("a view");
    let count = |range| view.scan(range, Direction::Forward).filter(|item| item.as_ref().is_ok()).count();
    let between = text("a", KEY_BYTES_MAX) + "z";
    assert_eq!(view.get(between.as_bytes()), Ok(None));
    assert_eq!(count(KeyRange::new("k", between.clone())), 1);
    assert_eq!(count(KeyRange::new(between.clone(), "z")), 2);
    assert_eq!(count(KeyRange::new(between.clone(), between.clone() + "z")), 0);
    assert_eq!(count(KeyRange { start: between.into(), end: None }), 2);
}

#[test]
fn replaced_large_values_take_memory_only_while_a_view_reads_them() {
    const BYTES: usize = 4_096;
    let (directory, name) = (tempfile::tempdir().expect("a temporary directory"), keyspace(1));
    let store = DiskStore::open(directory.path(), StoreOptions::default()).expect("a store");
    store.create_keyspace(name).expect("created");
    let (mut views, mut scans, mut brief) = (Vec::new(), Vec::new(), None::<Arc<dyn View>>);
    for number in 1..=200_u8 {
        store.apply(name, &put("key", vec![number; BYTES]), LogIndex(number.into())).expect("applied");
        let view = store.view(name).expect("a view");
        match number % 100 {
            1 => views.push((number, view.clone())),
            50 => scans.push((number, view.scan(KeyRange::prefix("k"), Direction::Forward))),
            _ => {}
        }
        if let Some(previous) = brief.replace(view) {
            assert_eq!(previous.get(b"key"), Ok(Some(vec![number - 1; BYTES].into())));
        }
    }
    let bytes = store.statistics().memtable_bytes;
    assert!((6 * BYTES..15 * BYTES).contains(&(bytes as usize)), "{bytes}");
    store.flush().expect("flushed");
    assert_eq!(store.statistics().memtable_bytes, 0);
    for (number, view) in views {
        assert_eq!(view.get(b"key"), Ok(Some(vec![number; BYTES].into())));
    }
    for (number, mut scan) in scans {
        assert_eq!(scan.next(), Some(Ok(("key".into(), vec![number; BYTES].into()))));
    }
}

#[test]
fn a_replaced_value_is_counted_while_its_key_keeps_its_buffer() {
    let (directory, name) = (tempfile::tempdir().expect("a temporary directory"), keyspace(1));
    let store = DiskStore::open(directory.path(), StoreOptions::default()).expect("a store");
    store.create_keyspace(name).expect("created");
    let entry = bytes::Bytes::from(vec![b'k'; 10_000]);
    store.apply(name, &put(entry.slice(..1), entry), LogIndex(1)).expect("applied");
    store.apply(name, &put("k", "small"), LogIndex(2)).expect("applied");
    assert!(store.statistics().memtable_bytes > 10_000);
}
