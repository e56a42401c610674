//! Measures the CPU time of the store alone, without its threads: `costs tables`, `costs load` or `costs snapshot`.
//!
//! The files are in a temporary directory. With `TMPDIR=/dev/shm`, no disk adds to the figures.

#![allow(clippy::print_stdout)]

use base::{Generation, LogIndex, ReplicaId, ShardId};
use rustix::time::{ClockId, clock_gettime};
use storage::{DiskStore, KeyRange, KeyspaceName, KvBatch, Purpose, Result, Store, StoreOptions};

const NAME: KeyspaceName =
    KeyspaceName { shard: ShardId(2), replica: ReplicaId(2), generation: Generation(1) };
const BATCHES: u64 = 1_000;
const BATCH_DOCUMENTS: u64 = 100;

fn main() -> Result<()> {
    match std::env::args().nth(1).as_deref() {
        Some("load") => [1, 4].into_iter().try_for_each(load),
        Some("snapshot") => [false, true].into_iter().try_for_each(snapshot),
        _ => [(500, 500), (500, 50_000), (50_000, 50_000)].into_iter().try_for_each(tables),
    }
}

fn open(options: StoreOptions) -> Result<(tempfile::TempDir, DiskStore)> {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let store = DiskStore::open(folder.path(), StoreOptions { has_threads: false, ..options })?;
    store.create_keyspace(NAME)?;
    Ok((folder, store))
}

/// The mean CPU time of a round, in microseconds.
fn cpu_us(rounds: u64, round: impl FnMut(u64) -> Result<()>) -> Result<f64> {
    let began = clock_gettime(ClockId::ProcessCPUTime);
    (0..rounds).try_for_each(round)?;
    let spent = clock_gettime(ClockId::ProcessCPUTime) - began;
    Ok((spent.tv_sec as f64 * 1e6 + spent.tv_nsec as f64 / 1e3) / rounds as f64)
}

fn random(seed: u64) -> u64 {
    xxhash_rust::xxh3::xxh3_64(&seed.to_le_bytes())
}

fn key(kind: u8, numbers: &[u64]) -> Vec<u8> {
    [kind].into_iter().chain(numbers.iter().flat_map(|number| number.to_be_bytes())).collect()
}

/// About 1 KB, which LZ4 shrinks to a little more than half.
fn document(number: u64) -> Vec<u8> {
    let field = |field| format!("description{:016x}", random(number * 64 + field));
    (0..37).map(field).collect::<String>().into_bytes()
}

fn settle(store: &DiskStore) -> Result<()> {
    while store.step()? {}
    Ok(())
}

/// Flushes and lookups in a keyspace with about so many tables, and so many documents. Each document is a block.
fn tables((tables, count): (u64, u64)) -> Result<()> {
    let table_bytes = 512 + (count / tables - 1) * lz4_flex::block::compress(&document(0)).len() as u64;
    let (_folder, store) = open(StoreOptions { block_bytes: 256, table_bytes, ..StoreOptions::default() })?;
    let mut batch = KvBatch::default();
    (0..count).for_each(|number| batch.put(key(b'd', &[number]), document(number)));
    store.apply(NAME, &batch, LogIndex(1))?;
    store.flush().and_then(|()| settle(&store))?;
    let flush = cpu_us(200, |round| {
        let mut batch = KvBatch::default();
        batch.put(key(b'd', &[random(round) % count]), "changed");
        store.apply(NAME, &batch, LogIndex(round + 2))?;
        store.flush().and_then(|()| settle(&store))
    })?;
    let lookup = |keys: u64| {
        let get = |number: u64| store.view(NAME)?.get(&key(b'd', &[number * (count / keys)])).map(drop);
        (0..keys).try_for_each(get)?;
        cpu_us(200_000, |round| get(random(round) % keys))
    };
    let (few, all) = (lookup(500)?, lookup(count)?);
    println!(
        "{tables} tables, {count} documents: flush {flush:.0} µs, lookup among 500 keys {few:.2} µs, among all {all:.2} µs"
    );
    Ok(())
}

/// A load with change events and two indexes. The ids of each client ascend.
fn load(clients: u64) -> Result<()> {
    let (_folder, store) = open(StoreOptions { memtable_bytes_max: 16 << 20, ..StoreOptions::default() })?;
    let mut spent = 0.0;
    for round in 0..BATCHES {
        let (mut batch, mut events) = (KvBatch::default(), Vec::new());
        for number in round * BATCH_DOCUMENTS..(round + 1) * BATCH_DOCUMENTS {
            let (id, document) = (((round % clients) << 32) + number, document(number));
            events.extend_from_slice(&document);
            batch.put(key(b'd', &[id]), document);
            batch.put(key(b'i', &[1, random(number) % 5_000, id]), "");
            batch.put(key(b'i', &[2, number * 37, id]), "");
        }
        batch.put(key(b'e', &[round]), events);
        spent += cpu_us(1, |_| store.apply(NAME, &batch, LogIndex(round + 1)).and_then(|()| settle(&store)))?;
    }
    spent += cpu_us(1, |_| store.flush())?;
    let (view, documents) = (store.view(NAME)?, (BATCHES * BATCH_DOCUMENTS) as f64);
    let bytes =
        |kind: &'static str| view.size_bytes(&KeyRange::prefix(kind)).map(|bytes| bytes as f64 / documents);
    let scan = cpu_us(1, |_| {
        view.scan(KeyRange::prefix("i"), storage::Direction::Forward).try_for_each(|pair| pair.map(drop))
    })?;
    println!(
        "{clients} clients, for a document: {:.1} µs, {:.0} bytes, {:.1} bytes in indexes, {:.2} µs to scan those uncached",
        spent / documents,
        bytes("d")?,
        bytes("i")?,
        scan / documents
    );
    Ok(())
}

/// Documents and their index entries in the order of their keys, through memtables or as an ingestion.
fn snapshot(ingests: bool) -> Result<()> {
    let ((_folder, store), mut spent) = (open(StoreOptions::default())?, 0.0);
    for round in 0..3 * BATCHES {
        let mut batch = KvBatch::default();
        for number in round * BATCH_DOCUMENTS..(round + 1) * BATCH_DOCUMENTS {
            match round < BATCHES {
                true => batch.put(key(b'd', &[number]), document(number)),
                false => batch.put(key(b'i', &[1, number / 20, number]), ""),
            }
        }
        spent += cpu_us(1, |_| match ingests {
            true => store.ingest(NAME, &batch, Purpose::Background),
            false => store.fill(NAME, &batch).and_then(|()| settle(&store)),
        })?;
    }
    spent += cpu_us(1, |_| {
        store.finish_ingestion(NAME).and_then(|()| store.flush()).and_then(|()| settle(&store))
    })?;
    let way = if ingests { "ingestion" } else { "memtables" };
    println!("{way}: {:.1} µs for a document", spent / (BATCHES * BATCH_DOCUMENTS) as f64);
    Ok(())
}
