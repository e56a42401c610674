//! Sorted pairs become the tables of a keyspace: all of them or none, whatever fails.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use base::LogIndex;
use storage::file_system::FileSystem;
use storage::memory::{Accident, MemoryDisk, MemoryFileSystem};
use storage::{DiskStore, FaultKind, Keyring, KvBatch, KvOp, Purpose, Result, Store, StoreOptions};

use crate::lsm::{Map, read_all};
use crate::support::{chooser, keyspace, put, small_store};

fn open(system: &MemoryFileSystem, keyring: &Keyring) -> Result<DiskStore> {
    let (file_system, keyring) = (Arc::new(system.clone()), keyring.clone());
    let options =
        StoreOptions { table_bytes: 4_096, has_threads: false, file_system, keyring, ..small_store() };
    DiskStore::open(Path::new("/store-in-memory"), options)
}

/// So many pairs of each of three kinds.
fn pairs(count: u64) -> Map {
    let (keys, mut choose) =
        ((0..count).flat_map(|n| ["d", "i", "m"].map(|kind| format!("{kind}{n:04}"))), chooser(1));
    keys.map(|key| (key.into(), (0..30).map(|_| choose(256) as u8).collect())).collect()
}

/// Does what the receiver of a snapshot does. Flushes of other work come in between.
fn install(store: &DiskStore, pairs: &Map) -> Result<()> {
    store.create_keyspace(keyspace(1))?;
    let (source, _) = MemoryDisk::new().open()?;
    source.create_keyspace(keyspace(1))?;
    source.fill(
        keyspace(1),
        &Vec::from_iter(pairs.clone().into_iter().map(|(key, value)| KvOp::Put { key, value })).into(),
    )?;
    for (number, block) in storage::export(&*source.view(keyspace(1))?, &"a".into(), 200).enumerate() {
        let block = storage::import(block?.bytes)?;
        match number % 3 {
            0 => store.ingest(keyspace(1), &block.to_batch(), Purpose::Background)?,
            _ => store.ingest_block(keyspace(1), &block, Purpose::Background)?,
        }
        store.flush()?;
    }
    assert!(read_all(store, 1)?.is_empty());
    store.finish_ingestion(keyspace(1))?;
    store.apply(keyspace(1), &KvBatch::default(), LogIndex(7))?;
    store.flush()
}

#[test]
fn a_power_loss_or_a_failure_at_any_call_leaves_all_pairs_or_none_and_no_garbage() -> Result<()> {
    // The second keyring takes plaintext for damage.
    for keyring in [Keyring::default(), Keyring::generate(false)] {
        for accident in
            [Accident::Crash, Accident::Failure(ErrorKind::Other), Accident::Failure(ErrorKind::StorageFull)]
        {
            for pairs in [pairs(1), pairs(120)] {
                let mut calls = 0;
                while interrupt(&keyring, &pairs, accident, calls)? {
                    calls += 1;
                }
                assert!(calls > 20, "{calls}");
            }
        }
    }
    Ok(())
}

/// Returns whether the accident has happened before the end.
fn interrupt(keyring: &Keyring, pairs: &Map, accident: Accident, calls: u64) -> Result<bool> {
    let system = MemoryFileSystem::default();
    let store = open(&system, keyring)?;
    system.plan(calls, accident);
    let is_acknowledged = install(&store, pairs).is_ok() && !system.has_crashed();
    let (has_happened, left) = (system.has_crashed() || system.failures() > 0, system.crash());
    assert!(has_happened || is_acknowledged);
    left.lose_power(&mut chooser(calls));
    let store = open(&left, keyring)?;
    store.create_keyspace(keyspace(1))?;
    let (found, is_applied) = (read_all(&store, 1)?, store.applied_index(keyspace(1))? == LogIndex(7));
    assert!(found == *pairs || found.is_empty() && !is_applied, "{accident:?} after {calls} calls");
    assert!((is_applied || !is_acknowledged) && store.verify(u64::MAX)? && store.damaged().is_empty());
    store.flush()?;
    let files = left.list(Path::new("/store-in-memory/lsm")).expect("listed");
    assert_eq!(files.iter().any(|path| path.extension() == Some("tables".as_ref())), !found.is_empty());
    Ok(has_happened)
}

#[test]
fn a_wrong_batch_or_a_used_keyspace_ends_only_the_ingestion() -> Result<()> {
    let store = open(&MemoryFileSystem::default(), &Keyring::default())?;
    let delete = vec![KvOp::Delete { key: "x".into() }].into();
    let wrong =
        [Some(put("m", "")), Some(put("a", "")), Some(put("x".repeat(70_000), "")), Some(delete), None];
    for (number, batch) in (2..).zip(wrong) {
        let name = keyspace(number);
        store.create_keyspace(name)?;
        store.ingest(name, &put("m", vec![0; 5_000]), Purpose::Background)?;
        match batch {
            Some(batch) => assert!(store.ingest(name, &batch, Purpose::Background).is_err()),
            None => store.fill(name, &put("a", ""))?,
        }
        assert_eq!(store.finish_ingestion(name).map_err(|fault| fault.kind), Err(FaultKind::Corruption));
        assert_eq!(store.view(name)?.get(b"m")?, None);
    }
    install(&store, &pairs(10))
}
