//! Tests of what the engine shares and keeps, which its interface does not show.

use base::ShardId;

use super::*;
use crate::memory_file_system::MemoryFileSystem;
use crate::{Compressor, Direction, KeyRange};

const NAME: KeyspaceName =
    KeyspaceName { shard: ShardId(2), replica: ReplicaId(2), generation: Generation(1) };

fn options(block_bytes: usize, table_bytes: u64) -> StoreOptions {
    let file_system = Arc::new(MemoryFileSystem::default());
    StoreOptions { block_bytes, table_bytes, has_threads: false, file_system, ..StoreOptions::default() }
}

fn open(options: &StoreOptions) -> Result<(DiskStore, Arc<Keyspace>)> {
    let store = DiskStore::open_files(Path::new("/"), options.clone())?;
    store.create_keyspace(NAME)?;
    store.shared.get(NAME).map(|keyspace| (store, keyspace))
}

fn key(number: usize) -> String {
    format!("d{number:06}")
}

fn flush(store: &DiskStore, numbers: impl IntoIterator<Item = usize>) -> Result<()> {
    let mut batch = KvBatch::default();
    numbers.into_iter().for_each(|number| batch.put(key(number), key(number).repeat(30)));
    store.apply(NAME, &batch, store.applied_index(NAME)?.next())?;
    store.flush()
}

fn has_keys_below(store: &DiskStore, end: usize) -> Result<bool> {
    let pairs: Vec<_> =
        store.view(NAME)?.scan(KeyRange::prefix("d"), Direction::Reverse).collect::<Result<_>>()?;
    Ok(pairs.into_iter().eq((0..end).rev().map(|number| (key(number).into(), key(number).repeat(30).into()))))
}

#[test]
fn flushes_and_small_compactions_share_the_groups_of_a_large_run() -> Result<()> {
    let (store, keyspace) = open(&options(16, 16))?;
    flush(&store, 0..1_000)?;
    let before = keyspace.version();
    assert_eq!((before.runs[0].len(), before.runs[0].groups().count()), (1_000, 16));
    for round in 0..20 {
        flush(&store, [round * 37])?;
        while store.step()? {}
    }
    let after = keyspace.version();
    assert!(store.statistics().compactions > 0 && has_keys_below(&store, 1_000)?);
    assert!(runs::difference(&before.runs, &after.runs).is_empty());
    assert!(runs::difference(&before.runs, &after.layers).is_empty());
    Ok(())
}

#[test]
fn a_miss_is_neither_damage_nor_absence_and_needs_no_cache() -> Result<()> {
    let options = StoreOptions { cache_bytes: 1, ..options(16, 1 << 20) };
    let (store, keyspace) = open(&options)?;
    flush(&store, 0..100)?;
    let (view, mut misses) = (store.view(NAME)?, crate::misses::Misses::default());
    let mut get = |number| {
        for loads in 0..10 {
            match misses.collect(|| view.get(key(number).as_bytes())) {
                Err(fault) if fault.kind == FaultKind::WouldBlock => misses.load(),
                value => return (loads, value.map_err(|fault| fault.kind)),
            }
        }
        panic!("no progress");
    };
    assert_eq!(get(50), (3, Ok(Some(key(50).repeat(30).into()))));
    assert!(store.damaged().is_empty());

    let table = keyspace.version().runs[0].tables().next().expect("it was flushed").clone();
    let file = options.file_system.open_writable(&table.file.path()).expect("it exists");
    file.write_at(b"damage", table.facts.start).expect("nothing fails");
    assert_eq!((get(0), store.damaged().len()), ((1, Err(FaultKind::Corruption)), 1));

    let (keys, waits, mut found) =
        ([0, 7, 70, 700].map(|number| key(number).into()), crate::misses::waits(), [None; 4]);
    crate::misses::get_ahead(view.as_ref(), &keys, &mut |position, value| {
        found[position] = Some(value.is_some())
    });
    assert_eq!((found, crate::misses::waits() - waits), ([None, Some(true), Some(true), Some(false)], 3));
    Ok(())
}

#[test]
fn a_job_keeps_its_table_while_others_split_the_groups_of_its_run() -> Result<()> {
    let options = options(16, 16);
    let (store, keyspace) = open(&options)?;
    flush(&store, 0..300)?;
    let is_busy = || keyspace.version().runs[0].is_busy();
    let rewrite = |number| Job::rewrite(&keyspace, &options, |table| table.facts.first == key(number));
    assert!(!is_busy());
    let slow = rewrite(0).expect("it is free");
    for number in 1..150 {
        assert!(is_busy() && rewrite(0).is_none());
        commit::execute(&store.shared, vec![rewrite(number * 7 % 300).expect("it is free")])?;
    }
    commit::execute(&store.shared, vec![slow])?;
    assert!(!is_busy() && keyspace.version().runs[0].groups().count() < 100);
    drop(store);
    assert_eq!(options.file_system.list_folder(Path::new("/"))?.len(), 302);
    assert!(has_keys_below(&open(&options)?.0, 300)?);
    Ok(())
}

#[test]
fn writes_go_on_through_the_throttle_while_a_compaction_is_behind() -> Result<()> {
    let (store, keyspace) = open(&options(16, 16))?;
    store.shared.compactions_active.store(1, Ordering::Release);
    for layers in 1..=LAYERS_MAX {
        flush(&store, [0])?;
        assert_eq!((keyspace.layers_len(), store.has_room(NAME)), (layers, layers <= FREE_LAYERS_MAX));
    }
    Ok(())
}

/// Counts how often compactions ask for a pause.
#[derive(Clone, Debug, Default)]
struct Questions(Arc<AtomicU64>);

impl crate::CompactionPacer for Questions {
    fn begin(&self, _: ShardId, _: u64) -> Box<dyn crate::PacedCompaction> {
        Box::new(self.clone())
    }
}

impl crate::PacedCompaction for Questions {
    fn end_step(&mut self, _: u64, _: bool) {}

    fn next_pause(&self) -> Option<std::time::Duration> {
        self.0.fetch_add(1, Ordering::Relaxed).is_multiple_of(2).then(Default::default)
    }
}

#[test]
fn a_long_compaction_pauses_unless_a_keyspace_is_behind() -> Result<()> {
    for (layers, pauses) in [(pacing::PACED_LAYERS_MAX, true), (pacing::PACED_LAYERS_MAX + 1, false)] {
        let (options, asked) = (options(16, 1_024), Questions::default());
        options.pacer.get_or_init(|| Box::new(asked.clone()));
        let (store, keyspace) = open(&options)?;
        (0..layers).try_for_each(|_| flush(&store, 0..100))?;
        assert_eq!((keyspace.layers_len(), asked.0.load(Ordering::Relaxed)), (layers, 0));
        assert!(store.step()? && has_keys_below(&store, 100)?);
        assert_eq!(asked.0.load(Ordering::Relaxed) > 0, pauses);
    }
    Ok(())
}

#[test]
fn short_processes_verify_everything_together_and_a_resumed_pass_does_alone() -> Result<()> {
    for (damaged, steps) in [(99, 20), (0, usize::MAX)] {
        let options = StoreOptions { saves_verification: true, ..options(16, 16) };
        let (store, keyspace) = open(&options)?;
        flush(&store, 0..100)?;
        (0..20).try_for_each(|_| store.verify(100).map(drop))?;
        let path = keyspace.version().runs[0].table(damaged).expect("a table for each key").file.path();
        drop(store);
        options
            .file_system
            .open_writable(&path)
            .and_then(|file| file.write_at(b"damage", 0))
            .expect("written");
        let finds_damage = |_| {
            let (store, _) = open(&options).expect("it opens");
            (0..steps).any(|_| store.verify(100).expect("readable"));
            !store.damaged().is_empty()
        };
        assert_eq!((0..10).position(finds_damage), Some(if damaged == 0 { 0 } else { 3 }));
    }
    Ok(())
}

#[test]
fn a_compaction_compresses_only_the_blocks_that_it_changes_and_copies_no_damage() -> Result<()> {
    for keyring in [crate::Keyring::default(), crate::Keyring::generate(false)] {
        let options = StoreOptions { keyring, ..options(2_048, 1 << 20) };
        let (store, keyspace) = open(&options)?;
        let compact = || {
            store.compact(NAME, Box::new(drop));
            store.step().map(|_| block::COMPRESSED_BYTES.take())
        };
        // Four clients with ascending ids: the tables of all flushes overlap.
        for round in 0..4 {
            flush(&store, (0..4_000).filter(|number| number / 250 % 4 == round))?;
        }
        let (flushed, compacted) = (block::COMPRESSED_BYTES.take(), compact()?);
        assert!(keyspace.layers_len() == 1 && compacted < flushed / 20, "{compacted} of {flushed}");
        let view = store.view(NAME)?;
        assert!((0..4_000).all(|number| view.get(key(number).as_bytes()).is_ok_and(|value| value.is_some())));
        assert!(has_keys_below(&store, 4_000)? && store.damaged().is_empty());

        // The cache hides the damage from the merge.
        let path = keyspace.version().runs[0].table(0).expect("merged").file.path();
        options
            .file_system
            .open_writable(&path)
            .and_then(|file| file.write_at(b"damage", 5_000))
            .expect("written");
        flush(&store, [0]).and_then(|()| compact())?;
        assert_eq!(store.damaged().len(), 1);
    }
    Ok(())
}

#[test]
fn a_salvage_finds_blocks_of_each_kind_without_their_index() -> Result<()> {
    for (compressor, value_bytes, kind) in [
        (Compressor::Lz4, 300, block::LZ4),
        (Compressor::Lz4, 0, block::PREFIXED),
        (Compressor::Zstd, 0, block::PREFIXED_ZSTD),
        (Compressor::Zstd, 100, block::ZSTD),
        (Compressor::None, 0, block::PLAIN),
    ] {
        let (options, mut batch) = (options(1_024, 1 << 20), KvBatch::default());
        let (store, keyspace) = open(&options)?;
        store.set_compressors(Box::new(move |_| compressor));
        (0..2_000).for_each(|number| batch.put(key(number), vec![7; value_bytes]));
        store.apply(NAME, &batch, LogIndex(1)).and_then(|()| store.flush())?;
        let table = keyspace.version().runs[0].tables().next().expect("flushed").clone();
        let second = table.extent(&table.index(false)?, 1)?;
        let (lost, file) = (
            table.block(second, false)?.len(),
            options.file_system.open_writable(&table.file.path()).expect("opened"),
        );
        assert_eq!(table.file.read_stored(&*file, second)?[second.bytes as usize - block::END_BYTES], kind);
        for offset in [second.offset, table.facts.index.offset] {
            file.write_at(b"damage", offset).expect("written");
        }
        let view = SalvagedStore::open(Path::new("/"), &options)?.view(NAME)?;
        assert_eq!(view.scan(KeyRange::prefix(""), Direction::Forward).flatten().count(), 2_000 - lost);
    }
    Ok(())
}

#[test]
fn a_requested_compaction_converts_each_table_to_the_compressor_once() -> Result<()> {
    for keyring in [crate::Keyring::default(), crate::Keyring::generate(false)] {
        let options = StoreOptions { keyring, ..options(2_048, 4_096) };
        flush(&open(&options)?.0, 0..1_000)?;
        for compressor in [Compressor::Zstd, Compressor::None, Compressor::Zstd, Compressor::Lz4] {
            let (store, keyspace) = open(&options)?;
            store.set_compressors(Box::new(move |_| compressor));
            let compact = || {
                store.compact(NAME, Box::new(|outcome| assert_eq!(outcome, Ok(()))));
                store.step().map(|_| Vec::from_iter(keyspace.version().runs[0].tables().cloned()))
            };
            let tables = compact()?;
            for table in &tables {
                let index = table.index(false)?;
                for position in 0..index.len() {
                    assert_eq!(
                        table.file.read_packed(table.extent(&index, position)?)?.compressor(),
                        compressor
                    );
                }
            }
            assert!(Arc::ptr_eq(&tables[0], &compact()?[0]) && has_keys_below(&store, 1_000)?);
        }
    }
    Ok(())
}

#[test]
fn ranges_smaller_than_a_block_have_their_share_of_the_bytes_on_disk() -> Result<()> {
    let (store, _) = open(&options(16 << 10, 1 << 20))?;
    flush(&store, 0..1_000)?;
    let (view, whole) = (store.view(NAME)?, store.size_bytes(NAME)?);
    for (first, count) in [(0, 20), (65, 20), (100, 500), (980, 20)] {
        let share = view.size_bytes(&KeyRange::new(key(first), key(first + count)))? * 1_000 / whole;
        assert!(share.abs_diff(count as u64) <= count as u64 / 5, "{share} for {count}");
    }
    assert_eq!(view.size_bytes(&KeyRange::prefix("d000500x"))?, 0);
    Ok(())
}

#[test]
fn a_large_keyspace_keeps_the_tables_of_an_ascending_load_with_small_memtables() -> Result<()> {
    let (store, keyspace) = open(&StoreOptions { memtable_bytes_max: 8 << 10, ..options(2_048, 4_096) })?;
    flush(&store, 0..12_000)?;
    (0..8).try_for_each(|round| flush(&store, (12_000 + 12 * round..).take(12)))?;
    let flushed = keyspace.version().runs[1].tables().next().expect("flushed").clone();
    while store.step()? {}
    assert!(keyspace.version().runs.len() < 4);
    assert!(
        keyspace.version().runs.iter().flat_map(TableRun::tables).any(|table| Arc::ptr_eq(table, &flushed))
    );
    Ok(())
}

#[test]
fn hot_data_evicts_no_filter_or_index_and_the_cache_keeps_its_size() -> Result<()> {
    let (store, keyspace) = open(&StoreOptions { cache_bytes: 100_000, ..options(2_048, 4_096) })?;
    flush(&store, 0..4_000)?;
    let (view, cache) = (store.view(NAME)?, &store.shared.files.cache);
    let places = |table: &Arc<Table>| {
        [table.facts.index, table.facts.filter].map(|extent| table.file.place(extent.offset))
    };
    let places = Vec::from_iter(keyspace.version().runs[0].tables().flat_map(places));
    let cached =
        || places.iter().filter_map(|place| cache.get(cache::Content::Metadata, *place, false)).count();
    for (lent, keeps_all) in [(0, true), (50_000, true), (90_000, false), (0, true)] {
        store.lend_cache(lent);
        (0..4_000)
            .chain(0..1_000)
            .chain(0..1_000)
            .try_for_each(|number| view.get(key(number).as_bytes()).map(drop))?;
        assert_eq!(cached() == places.len(), keeps_all);
        assert!((90_000..=100_000).contains(&store.statistics().cache_bytes), "{:?}", store.statistics());
    }
    drop((view, keyspace));
    store.drop_keyspace(NAME).and_then(|()| store.flush())?;
    assert_eq!(cached(), 0);
    Ok(())
}

/// Writes values of this size to a run of their own.
fn flush_large(store: &DiskStore, numbers: &[usize], bytes: usize, byte: u8) -> Result<()> {
    let mut batch = KvBatch::default();
    numbers.iter().for_each(|number| batch.put(key(*number), vec![byte; bytes]));
    store.apply(NAME, &batch, store.applied_index(NAME)?.next())?;
    store.flush()
}

#[test]
fn a_merge_does_not_keep_a_large_block_of_each_run() -> Result<()> {
    const BYTES: usize = 9 << 20;
    let (store, keyspace) = open(&StoreOptions { memtable_bytes_max: 1 << 30, ..options(4_096, 1 << 20) })?;
    for run in 0..4 {
        flush_large(&store, &[run, 9], BYTES, run as u8)?;
    }
    let layers = keyspace.version().layers.clone();
    assert_eq!(layers.len(), 4);
    let mut merge = merge::Merge::new(&[], &layers, memtable::Sequence::ALL, false);
    for direction in [Direction::Forward, Direction::Reverse] {
        merge.seek(KeyRange::prefix("d"), direction);
        let mut found = Vec::new();
        while merge.advance()? {
            assert!(merge.large_bytes() < 3 * BYTES);
            found.extend(merge.pair().map(|pair| (pair.key.to_vec(), pair.value.len(), pair.value[0])));
        }
        if direction == Direction::Reverse {
            found.reverse();
        }
        let expected = [(0, 0), (1, 1), (2, 2), (3, 3), (9, 3)];
        assert_eq!(found, expected.map(|(number, byte)| (key(number).into_bytes(), BYTES, byte)));
        assert_eq!(merge.large_bytes(), 0);
    }
    Ok(())
}

#[test]
fn the_readers_of_a_large_value_share_it_without_the_cache() -> Result<()> {
    let (store, _) = open(&StoreOptions { cache_bytes: 1 << 20, ..options(4_096, 1 << 20) })?;
    flush_large(&store, &[1], 2 << 20, 7)?;
    let get = || Ok::<_, Fault>(store.view(NAME)?.get(key(1).as_bytes())?.expect("it was written"));
    let (first, second) = (get()?, get()?);
    assert_eq!(first.as_ptr(), second.as_ptr());
    drop((first, second));
    assert!(get()? == vec![7; 2 << 20]);
    Ok(())
}

#[test]
fn the_mark_of_a_shard_ends_with_its_large_values() -> Result<()> {
    let (store, _) = open(&options(4_096, 1 << 20))?;
    let mebibytes = |shard| store.largest_value(shard) >> 20;
    flush_large(&store, &[1], 3 << 20, 0)?;
    flush_large(&store, &[2], 2 << 20, 0)?;
    assert_eq!([1, 2, 3].map(ShardId).map(mebibytes), [0, 3, 0]);
    for (number, left) in [(1, 2), (2, 0)] {
        flush(&store, [number])?;
        store.compact(NAME, Box::new(drop));
        while store.step()? {}
        assert_eq!(mebibytes(NAME.shard), left);
    }
    Ok(())
}
