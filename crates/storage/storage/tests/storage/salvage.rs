//! Damaged stores and Raft logs are read around their damage, and are not changed.

use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};

use base::{LogIndex, ReplicaId};
use bytes::Bytes;
use storage::{
    DiskStore, EngineRaftLog, Keyring, KvBatch, RaftLog, SalvagedLog, SalvagedStore, Store, StoreOptions,
};

use crate::damaged_log::aged_log;
use crate::lsm::{Map, apply_random, read_all};
use crate::support::{
    append, chooser, contents_of, copy_directory, damage, entry, flip_bit, keyspace, small_log, small_store,
};

fn options(keyring: &Keyring) -> StoreOptions {
    StoreOptions { keyring: keyring.clone(), ..small_store() }
}

fn keyrings() -> [Keyring; 2] {
    [Keyring::default(), Keyring::generate(false)]
}

fn salvage(path: &Path, keyring: &Keyring) -> SalvagedStore {
    let before = contents_of(path);
    let store = DiskStore::salvage(path, &options(keyring)).expect("it opens");
    assert!(contents_of(path) == before, "a file was changed");
    store
}

fn files_of(path: &Path, extension: &str) -> Vec<PathBuf> {
    let used = contents_of(path).into_iter().filter(|(_, bytes)| !bytes.is_empty());
    used.map(|(path, _)| path)
        .filter(|path| path.extension().is_some_and(|found| found == extension))
        .collect()
}

/// Writes two keyspaces with many runs.
fn aged_store(path: &Path, seed: u64, keyring: &Keyring) -> [Map; 2] {
    let (store, mut choose) = (DiskStore::open(path, options(keyring)).expect("it opens"), chooser(seed));
    let mut models = [Map::new(), Map::new()];
    for round in 0..150 {
        for (number, model) in (1..).zip(&mut models) {
            store.create_keyspace(keyspace(number)).expect("created");
            apply_random(&store, number, model, &mut choose);
        }
        if round % 13 == 0 {
            store.flush().expect("flushed");
        }
    }
    models
}

#[test]
fn every_difference_after_any_damage_is_in_a_lost_range_of_its_kind() {
    keyrings().iter().for_each(damage_at_random);
}

fn damage_at_random(keyring: &Keyring) {
    let (directory, seed) = (tempfile::tempdir().expect("a directory"), RandomState::new().hash_one(0));
    let (intact, path) = (directory.path().join("intact"), directory.path().join("damaged"));
    let (models, mut choose) = (aged_store(&intact, seed, keyring), chooser(seed));
    assert!(salvage(&intact, keyring).lost_ranges.is_empty(), "seed {seed}");
    for _ in 0..40 {
        copy_directory(&intact, &path);
        for _ in 0..=choose(3) {
            let files = files_of(&path, "tables");
            if let Some(file) = files.get(choose(files.len().max(1) as u64) as usize) {
                damage(file, &mut choose);
            }
        }
        let store = salvage(&path, keyring);
        for (number, model) in (1..).zip(&models) {
            let (found, view) =
                (read_all(&store, number).expect("read"), store.view(keyspace(number)).expect("a view"));
            for key in model.keys().chain(found.keys()).filter(|key| model.get(*key) != found.get(*key)) {
                let mut lost_ranges = store.lost_ranges.get(&keyspace(number)).into_iter().flatten();
                assert!(
                    lost_ranges
                        .any(|lost| lost.range.contains(key)
                            && (lost.uncovers_older || !found.contains_key(key))),
                    "seed {seed}: {key:?}"
                );
            }
            assert!(
                model.keys().step_by(7).all(|key| view.get(key) == Ok(found.get(key).cloned())),
                "seed {seed}"
            );
        }
    }
}

#[test]
fn without_its_index_a_table_loses_only_its_damaged_blocks() {
    const KEYS: usize = 400;
    for (keyring, distinct_bytes) in keyrings().iter().flat_map(|keyring| [(keyring, 1), (keyring, 256)]) {
        let (directory, mut choose) = (tempfile::tempdir().expect("a directory"), chooser(distinct_bytes));
        let store = DiskStore::open(
            directory.path(),
            StoreOptions { block_bytes: 1_050, keyring: keyring.clone(), ..StoreOptions::default() },
        )
        .expect("it opens");
        let mut batch = KvBatch::default();
        // Ten of these fill a block, which ends with up to 50 more bytes.
        (0..KEYS).for_each(|key| {
            batch.put(format!("d{key:03}"), Bytes::from_iter((0..90).map(|_| choose(distinct_bytes) as u8)))
        });
        store
            .create_keyspace(keyspace(1))
            .and_then(|()| store.apply(keyspace(1), &batch, LogIndex(1)))
            .expect("applied");
        drop(store);
        let file = files_of(directory.path(), "tables").remove(0);
        let mut bytes = std::fs::read(&file).expect("read");
        // The filter, and the end of the index.
        bytes.truncate(bytes.len() - 900);
        std::fs::write(&file, &bytes).expect("written");
        for damaged in 0..3 {
            let store = salvage(directory.path(), keyring);
            assert_eq!(read_all(&store, 1).expect("read").len(), KEYS - 10 * damaged);
            assert_eq!(store.lost_ranges.values().flatten().count(), damaged);
            flip_bit(&file, (bytes.len() * (damaged + 1) / 4) as u64, 3);
        }
    }
}

#[test]
fn without_a_manifest_every_key_has_its_newest_value() {
    keyrings().iter().for_each(lose_manifest);
}

fn lose_manifest(keyring: &Keyring) {
    let (directory, seed) = (tempfile::tempdir().expect("a directory"), RandomState::new().hash_one(0));
    let models = aged_store(directory.path(), seed, keyring);
    for copy in ["lsm/manifest.1", "lsm/manifest.2"] {
        flip_bit(&directory.path().join(copy), 40, 0);
    }
    let store = salvage(directory.path(), keyring);
    for (number, model) in (1..).zip(&models) {
        let found = read_all(&store, number).expect("read");
        assert!(model.iter().all(|(key, value)| found.get(key) == Some(value)), "seed {seed}");
        assert!(store.lost_ranges.contains_key(&keyspace(number)), "deleted keys may be back");
    }
}

#[test]
fn an_intact_log_reads_as_with_its_engine() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = aged_log(directory.path(), true);
    engine.write(append(crate::damaged_log::IDLE, vec![entry(2, 1), entry(3, 1)])).expect("synced");
    engine.write(append(crate::damaged_log::IDLE, vec![entry(2, 2)])).expect("synced");
    let all = |log: &dyn RaftLog| {
        Vec::from_iter(log.replicas().expect("listed").into_iter().map(|replica| {
            let bounds = log.bounds(replica).expect("known");
            (
                replica,
                log.state(replica),
                bounds.map(|(first, last)| log.entries(replica, first, last.next(), usize::MAX)),
            )
        }))
    };
    let expected = all(&engine);
    drop(engine);
    let log = SalvagedLog::open(directory.path(), &small_log()).expect("it opens");
    assert!(log.damage().is_none() && all(&log) == expected);
}

#[test]
fn a_damaged_batch_of_the_log_costs_only_its_entries() {
    let directory = tempfile::tempdir().expect("a directory");
    let engine = EngineRaftLog::open(directory.path(), &small_log()).expect("a new log");
    (1..=20).try_for_each(|index| engine.write(append(1, vec![entry(index, 1)]))).expect("synced");
    drop(engine);
    for offset in [3, 400] {
        flip_bit(&files_of(directory.path(), "raftlog")[0], offset, 0);
    }
    let log = SalvagedLog::open(directory.path(), &small_log()).expect("it opens");
    let is_kept = |index: &u64| {
        log.entries(ReplicaId(1), LogIndex(*index), LogIndex(index + 1), 1) == Ok(vec![entry(*index, 1)])
    };
    assert_eq!(((1..=20).filter(is_kept).count(), log.damage().is_some()), (19, true));
}
