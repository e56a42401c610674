//! The store's engine under load, after crashes and with damaged files. Its options are small, so that these tests reach
//! compactions, tables of several blocks, and runs of several tables.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::LogIndex;
use bytes::Bytes;
use storage::{Direction, DiskStore, FaultKind, KeyRange, KvBatch, Store, StoreOptions, View};

use crate::support::{chooser, contents_of, copy_directory, damage, files_in, keyspace, put, small_store};

pub(crate) type Map = BTreeMap<Bytes, Bytes>;

fn open(path: &Path) -> DiskStore {
    DiskStore::open(
        path,
        StoreOptions { memtable_bytes_max: 128 << 10, calm_after: Duration::from_millis(2), ..small_store() },
    )
    .expect("it opens")
}

/// Ascending keys of one kind, as of documents, and random ones of another, as of index entries. Some are deleted.
fn key(index: u64, choose: &mut impl FnMut(u64) -> u64) -> Bytes {
    match choose(8) {
        0..4 => format!("d{:08}", index * 100 + choose(100)),
        4 if index.is_multiple_of(50) => format!("d{:08}", choose(index * 100 + 1)),
        _ => format!("i{:04}", choose(3_000)),
    }
    .into()
}

/// Applies a random batch to a keyspace and to its model.
pub(crate) fn apply_random(
    store: &dyn Store,
    number: u64,
    model: &mut Map,
    choose: &mut impl FnMut(u64) -> u64,
) {
    let index = store.applied_index(keyspace(number)).expect("it exists").next();
    let mut batch = KvBatch::default();
    for _ in 0..choose(30) {
        let key = key(index.get(), choose);
        if key.starts_with(b"i") && choose(3) == 0 {
            model.remove(&key);
            batch.delete(key);
        } else {
            let value: Bytes = (0..choose(90)).map(|_| choose(256) as u8).collect();
            model.insert(key.clone(), value.clone());
            batch.put(key, value);
        }
    }
    store.apply(keyspace(number), &batch, index).expect("applied");
}

pub(crate) fn read_all(store: &dyn Store, number: u64) -> storage::Result<Map> {
    store.view(keyspace(number))?.scan(KeyRange::prefix(""), Direction::Forward).collect()
}

fn compare(view: Arc<dyn View>, model: &Map, choose: &mut impl FnMut(u64) -> u64) {
    let index = view.applied_index().expect("known").get();
    let [start, end, single] = [(); 3].map(|()| key(choose(index + 1), choose));
    assert_eq!(view.get(&single), Ok(model.get(&single).cloned()));
    if let Some((key, value)) = model.range(single..).next() {
        assert_eq!(view.get(key), Ok(Some(value.clone())));
    }
    let range = KeyRange::new(start, end);
    let expected =
        model.iter().filter(|(key, _)| range.contains(key)).map(|(key, value)| (key.clone(), value.clone()));
    let mut expected: Vec<_> = expected.collect();
    for direction in [Direction::Forward, Direction::Reverse] {
        let found: storage::Result<Vec<_>> = view.scan(range.clone(), direction).collect();
        assert!(found.as_ref() == Ok(&expected), "{range:?}, {direction:?}");
        expected.reverse();
    }
    // One cursor for all, because it keeps its tables and blocks from one range to the next.
    let mut cursor = view.cursor();
    assert!(cursor.next().expect("readable").is_none());
    for _ in 0..8 {
        let range = KeyRange::new(key(choose(index + 1), choose), key(choose(index + 1), choose));
        let mut expected: Vec<_> = model.iter().filter(|(key, _)| range.contains(key)).collect();
        let direction = if choose(2) == 0 { Direction::Forward } else { Direction::Reverse };
        if direction == Direction::Reverse {
            expected.reverse();
        }
        cursor.seek(range.clone(), direction);
        for expected in expected.iter().copied().map(Some).chain([None]).take(choose(600) as usize) {
            let found =
                cursor.next().expect("readable").map(|pair| (pair.shared_key(), pair.shared(pair.value)));
            assert_eq!(found.as_ref().map(|(key, value)| (key, value)), expected, "{range:?}, {direction:?}");
            let single = key(choose(index + 1), choose);
            assert_eq!(cursor.get(&single), Ok(model.get(&single).cloned()));
            // Each key leads to itself, so older versions and deleted keys are prefetched too.
            cursor.prefetch(&|pair, key| key.extend_from_slice(pair.key));
            if let Some((key, value)) = found {
                assert_eq!(cursor.get(&key), Ok(Some(value)));
            }
        }
        cursor.seek(range, direction);
        let (mut chunk, pairs_max) = (storage::Chunk::default(), 1 + choose(40) as usize);
        for expected in expected.chunks(pairs_max).chain([&[][..]]).take(8) {
            cursor.next_chunk(pairs_max, &mut chunk).expect("readable");
            assert!(
                chunk
                    .iter()
                    .map(|pair| (pair.key, pair.value))
                    .eq(expected.iter().map(|(key, value)| (&key[..], &value[..])))
            );
        }
    }
}

#[test]
fn a_sample_favours_neither_large_values_nor_old_versions_nor_the_memtable() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = open(directory.path());
    store.create_keyspace(keyspace(0)).expect("created");
    // Four groups of 100 keys: small, large, written three times, and not flushed. A fifth one is deleted.
    let rounds: [&[(u8, Option<usize>)]; 3] = [
        &[(0, Some(20)), (1, Some(100)), (2, Some(20)), (4, Some(20))],
        &[(2, Some(20))],
        &[(2, Some(20)), (3, Some(20)), (4, None)],
    ];
    for (index, groups) in (1..).zip(rounds) {
        store.flush().expect("flushed");
        let mut batch = put("i", "outside of the range");
        for (group, number, bytes) in
            groups.iter().flat_map(|&(group, bytes)| (0..100).map(move |n| (group, n, bytes)))
        {
            match bytes {
                Some(bytes) => batch.put(vec![b'd', group, number], vec![number; bytes]),
                None => batch.delete(vec![b'd', group, number]),
            }
        }
        store.apply(keyspace(0), &batch, LogIndex(index)).expect("applied");
    }
    let (view, range, mut choose) =
        (store.view(keyspace(0)).expect("a view"), KeyRange::prefix("d"), chooser(1));
    let mut counts = [0; 5];
    for _ in 0..200 {
        let keys =
            view.sample(&range, 20, &mut || Some(choose(1 << 30))).expect("readable").expect("a sample");
        assert!(keys.len() == 20 && keys.is_sorted_by(|a, b| a < b));
        keys.iter().for_each(|key| counts[usize::from(key[1])] += 1);
    }
    assert!(counts[..4].iter().all(|count| (850..1_150).contains(count)) && counts[4] == 0, "{counts:?}");
    assert_eq!(view.sample(&range, 401, &mut || Some(choose(1 << 30))), Ok(None), "there are too few keys");
    assert_eq!(view.sample(&range, 1, &mut || None), Ok(None));
}

pub(crate) fn table_bytes(path: &Path) -> u64 {
    let files = files_in(path).unwrap_or_default().into_iter();
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "tables"));
    tables.filter_map(|path| path.metadata().ok()).map(|metadata| metadata.len()).sum()
}

#[test]
fn reads_agree_with_a_model_while_flushes_and_compactions_run() {
    let seeds = std::env::var("PSDB_STORE_SEEDS").map_or(2, |seeds| seeds.parse().expect("a number"));
    for seed in 0..seeds {
        let (directory, mut choose) = (tempfile::tempdir().expect("a temporary directory"), chooser(seed));
        let mut store = open(directory.path());
        let (mut models, mut views, mut compactions) = (vec![Map::new(); 4], Vec::new(), 0);
        (0..4).for_each(|number| store.create_keyspace(keyspace(number)).expect("created"));
        for _ in 0..1_500 {
            // The first keyspace becomes large, and the others stay small.
            let number = choose(8).saturating_sub(4);
            let model = &mut models[number as usize];
            apply_random(&store, number, model, &mut choose);
            match choose(200) {
                0..8 => store.flush().expect("flushed"),
                8..20 => compare(store.view(keyspace(number)).expect("a view"), model, &mut choose),
                20..23 => views.push((store.view(keyspace(number)).expect("a view"), model.clone())),
                23..25 if number > 0 => {
                    store.drop_keyspace(keyspace(number)).expect("dropped");
                    store.create_keyspace(keyspace(number)).expect("created");
                    model.clear();
                }
                25 => {
                    views.drain(..).for_each(|(view, model)| compare(view, &model, &mut choose));
                    compactions += store.statistics().compactions;
                    drop(store);
                    store = open(directory.path());
                }
                26 => store.compact(keyspace(number), Box::new(|outcome| assert_eq!(outcome, Ok(())))),
                _ => {}
            }
        }
        views.drain(..).for_each(|(view, model)| compare(view, &model, &mut choose));
        (0..4).for_each(|number| {
            assert!(read_all(&store, number).as_ref() == Ok(&models[number as usize]), "seed {seed}")
        });
        while !store.verify(10_000).expect("readable") {}
        assert_eq!(store.damaged(), []);
        while compactions + store.statistics().compactions == 0 {
            std::thread::yield_now();
        }
    }
}

/// A closed store with three keyspaces in several runs, and their contents.
fn filled(path: &Path) -> Vec<Map> {
    let (store, mut choose, mut models) = (open(path), chooser(1), vec![Map::new(); 3]);
    (0..3).for_each(|number| store.create_keyspace(keyspace(number)).expect("created"));
    for round in 0..120 {
        let number = (round % 12_u64).saturating_sub(9);
        apply_random(&store, number, &mut models[number as usize], &mut choose);
        if round % 25 == 0 {
            store.flush().expect("flushed");
        }
    }
    models
}

#[test]
fn no_damage_gives_a_wrong_answer_and_opening_changes_no_file() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (intact, path) = (directory.path().join("intact"), directory.path().join("damaged"));
    let models = filled(&intact);
    let mut unaffected = 0;
    for seed in 0..150 {
        let mut choose = chooser(seed);
        copy_directory(&intact, &path);
        let files: Vec<_> = contents_of(&path).into_keys().collect();
        let what = damage(&files[choose(files.len() as u64) as usize], &mut choose);
        let before = contents_of(&path);
        let store = open(&path);
        let results: Vec<_> = (0..3).map(|number| read_all(&store, number)).collect();
        assert!(contents_of(&path) == before, "{what}");
        while !store.verify(1).expect("damage of tables is listed") {}
        let damaged: Vec<_> = store.damaged().into_iter().map(|(name, _)| name).collect();
        for (number, result) in (0..).zip(results) {
            match result {
                Ok(found) => assert!(found == models[number as usize], "{what}"),
                Err(fault) => assert!(
                    fault.kind == FaultKind::Corruption && damaged.contains(&keyspace(number)),
                    "{what}"
                ),
            }
        }
        unaffected += 3 - damaged.len();
        assert!(damaged.is_empty() || !what.contains("manifest"), "the other copy has everything: {what}");
        // Whatever is damaged can be written, dropped and created again.
        for name in damaged {
            store.apply(name, &put("i", "1"), LogIndex(1_000)).and_then(|()| store.flush()).expect("written");
            store.drop_keyspace(name).and_then(|()| store.create_keyspace(name)).expect("created again");
        }
        assert_eq!((store.flush(), store.damaged()), (Ok(()), Vec::new()), "{what}");
        drop(store);
        let manifest = |copy| std::fs::read(path.join(format!("lsm/manifest.{copy}"))).expect("restored");
        assert!(manifest(1) == manifest(2), "{what}");
        std::fs::remove_dir_all(&path).expect("removed");
    }
    assert!(unaffected > 150, "damage seldom concerns all keyspaces");
}

#[test]
fn the_scrub_finds_a_bit_in_any_part_of_a_table_that_the_cache_hides() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = open(directory.path());
    store.create_keyspace(keyspace(1)).expect("created");
    store
        .apply(keyspace(1), &put("key", "value"), LogIndex(1))
        .and_then(|()| store.flush())
        .expect("written");
    drop(store);
    let file = directory.path().join("lsm/00000001.tables");
    for offset in (0..file.metadata().expect("one table").len()).step_by(5) {
        let store = open(directory.path());
        assert_eq!(store.view(keyspace(1)).and_then(|view| view.get(b"key")), Ok(Some("value".into())));
        crate::support::flip_bit(&file, offset, 0);
        assert_eq!((store.verify(u64::MAX), store.damaged().len()), (Ok(true), 1), "byte {offset}");
        crate::support::flip_bit(&file, offset, 0);
    }
}

#[test]
fn without_an_intact_manifest_the_store_is_refused_and_stays_as_it_is() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    filled(directory.path());
    let copies = [1, 2].map(|copy| directory.path().join(format!("lsm/manifest.{copy}")));
    for is_removed in [false, true] {
        for path in &copies {
            if is_removed { std::fs::remove_file(path) } else { std::fs::write(path, "") }.expect("changed");
        }
        let before = contents_of(directory.path());
        let fault = DiskStore::open(directory.path(), small_store()).err().expect("refused");
        assert_eq!(fault.kind, FaultKind::Corruption, "{fault}");
        assert!(contents_of(directory.path()) == before);
    }
}

#[test]
fn a_crash_at_any_byte_of_a_commit_leaves_the_state_before_or_after_it() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (path, image) = (directory.path().join("store"), directory.path().join("image"));
    let store = open(&path);
    let read = |path: &Path| std::fs::read(path.join("lsm/manifest.1")).expect("readable");
    store.create_keyspace(keyspace(1)).expect("created");
    store.apply(keyspace(1), &put("a", "1"), LogIndex(1)).and_then(|()| store.flush()).expect("written");
    // A commit removes no file before it is complete. This view has the same effect.
    let (before, _view) = (read(&path), store.view(keyspace(1)).expect("a view"));
    store.apply(keyspace(1), &put("a", "2"), LogIndex(2)).and_then(|()| store.flush()).expect("written");
    let after = read(&path);
    for cut in (0..=after.len()).step_by(3) {
        // The beginning of a file may reach the disk before its end, or after it.
        let head_first = [&after[..cut], before.get(cut..).unwrap_or_default()].concat();
        let tail_first = [&before[..cut.min(before.len())], &after[cut.min(before.len())..]].concat();
        for torn in [head_first, tail_first] {
            for (first, second, is_complete) in [(&torn, &before, false), (&after, &torn, true)] {
                copy_directory(&path, &image);
                std::fs::write(image.join("lsm/manifest.1"), first).expect("writable");
                std::fs::write(image.join("lsm/manifest.2"), second).expect("writable");
                let view = open(&image).view(keyspace(1)).expect("a view");
                let applied = view.applied_index().expect("known").get();
                assert_eq!(view.get(b"a"), Ok(Some(applied.to_string().into())));
                assert!(applied == 2 || !is_complete);
                std::fs::remove_dir_all(&image).expect("removed");
            }
        }
    }
}

#[test]
fn the_cache_counts_what_the_allocator_takes_and_small_values_waste_little() {
    for (value_bytes, percent) in [(500, 100..110), (17_000, 120..125)] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let store = DiskStore::open(directory.path(), StoreOptions::default()).expect("it opens");
        let (mut batch, keys) = (KvBatch::default(), (0..500).map(|index| format!("d{index:04}")));
        keys.clone().for_each(|key| batch.put(key, vec![7; value_bytes]));
        store.create_keyspace(keyspace(0)).expect("created");
        store.apply(keyspace(0), &batch, LogIndex(1)).and_then(|()| store.flush()).expect("flushed");
        let view = store.view(keyspace(0)).expect("it exists");
        keys.for_each(|key| assert!(view.get(key.as_bytes()).expect("intact").is_some()));
        let cached = store.statistics().cache_bytes as usize * 100 / batch.size_bytes();
        assert!(percent.contains(&cached), "{cached}% for values of {value_bytes} bytes");
    }
}

#[test]
fn space_returns_after_deletes_and_drops_without_another_write() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (store, mut choose) = (open(directory.path()), chooser(1));
    let mut value = |bytes: u64| (0..bytes).map(|_| choose(256) as u8).collect::<Bytes>();
    let mut deletes = KvBatch::default();
    store.create_keyspace(keyspace(0)).expect("created");
    for index in 1..=500 {
        store
            .apply(keyspace(0), &put(format!("d{index:04}"), value(1_000)), LogIndex(index))
            .expect("applied");
        if index % 20 != 0 {
            deletes.delete(format!("d{index:04}"));
        }
    }
    // These share files with each other.
    for number in 1..=200 {
        store.create_keyspace(keyspace(number)).expect("created");
        store.apply(keyspace(number), &put("d", value(600)), LogIndex(1)).expect("applied");
    }
    store.flush().expect("flushed");
    assert!(table_bytes(directory.path()) > 620_000);
    store.apply(keyspace(0), &deletes, LogIndex(501)).and_then(|()| store.flush()).expect("written");
    // Two stay, in two full files. Each may end in a file with 16 KiB unused, depending on when compactions run.
    (1..=200)
        .filter(|number| ![20, 100].contains(number))
        .for_each(|number| store.drop_keyspace(keyspace(number)).expect("dropped"));
    while table_bytes(directory.path()) > 70_000 {
        std::thread::yield_now();
    }
    assert_eq!(read_all(&store, 0).expect("intact").len(), 25);
    assert_eq!(read_all(&store, 100).expect("intact").len(), 1);
}

#[test]
fn ten_thousand_keyspaces_share_a_few_files() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = DiskStore::open(directory.path(), StoreOptions::default()).expect("a store");
    for number in 1..=10_000 {
        store.create_keyspace(keyspace(number)).expect("created");
        store.apply(keyspace(number), &put("key", number.to_string()), LogIndex(1)).expect("applied");
    }
    drop(store);
    assert_eq!(contents_of(directory.path()).len(), 3, "a file of tables, and the manifest twice");
    let store = open(directory.path());
    assert_eq!(store.keyspaces().expect("listed").len(), 10_000);
    assert_eq!(read_all(&store, 9_999), Ok([("key".into(), "9999".into())].into()));
}

#[test]
fn when_tables_cannot_be_written_every_later_write_fails_with_the_same_fault() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let store = open(directory.path());
    store.create_keyspace(keyspace(1)).expect("created");
    std::fs::remove_dir_all(directory.path().join("lsm")).expect("removed");
    // Writers wait for the flush when the memtables are full.
    let write = |(index, key)| store.apply(keyspace(1), &put(key, vec![7; 64 << 10]), LogIndex(index)).err();
    let fault = (1..)
        .zip(["a", "b", "c", "d", "e", "f", "g", "h", "i"])
        .find_map(write)
        .expect("the failure is noticed");
    assert_eq!(fault.kind, FaultKind::Io, "{fault}");
    assert_eq!(store.flush(), Err(fault.clone()));
    assert_eq!(store.create_keyspace(keyspace(2)), Err(fault));
}

#[test]
fn the_seeds_of_the_fuzz_targets_are_read_and_no_change_of_a_byte_panics() {
    let seed = |name: &str| {
        std::fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../fuzz/corpus").join(name))
            .expect("a seed")
    };
    let (table, manifest) = (seed("table/two-blocks"), seed("manifest/record-and-edit"));
    assert_eq!((storage::fuzz::table(&table), storage::fuzz::manifest(&manifest)), (Some(4), true));
    let changed = |seed: &[u8], at: usize| [&seed[..at], &[!seed[at]], &seed[at + 1..]].concat();
    assert!(
        (0..table.len()).filter(|at| storage::fuzz::table(&changed(&table, *at)) != Some(4)).count() > 20
    );
    assert!((0..manifest.len()).filter(|at| !storage::fuzz::manifest(&changed(&manifest, *at))).count() > 20);
}
