//! Moves keyspaces between two stores.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use base::{Generation, ReplicaId, ShardId};

use super::*;
use crate::files::PRIVATE_FILE;
use crate::kv::key_after;
use crate::lsm::DiskStore;
use crate::lsm::block::{self, BlockAddress, COMPRESSED_BYTES, PLAIN, PREFIXED_ZSTD, ZSTD};
use crate::lsm::file::FileNumber;
use crate::memory_file_system::MemoryFileSystem;
use crate::{Keyring, KeyspaceName, KvBatch, Purpose, Store, StoreOptions};

const NAME: KeyspaceName =
    KeyspaceName { shard: ShardId(2), replica: ReplicaId(2), generation: Generation(1) };
const BLOCK_BYTES: usize = 1024;

/// An encrypted store with its own keys.
fn store(compressor: Compressor) -> Result<DiskStore> {
    let options = StoreOptions {
        block_bytes: BLOCK_BYTES,
        table_bytes: 8 << 10,
        has_threads: false,
        file_system: Arc::new(MemoryFileSystem::default()),
        keyring: Keyring::generate(false),
        ..StoreOptions::default()
    };
    let store = DiskStore::open(Path::new("/"), options)?;
    store.set_compressors(Box::new(move |_| compressor));
    store.create_keyspace(NAME)?;
    Ok(store)
}

fn write(store: &DiskStore, change: impl FnOnce(&mut KvBatch)) -> Result<()> {
    let mut batch = KvBatch::default();
    change(&mut batch);
    store.apply(NAME, &batch, store.applied_index(NAME)?.next())
}

fn loaded(compressor: Compressor) -> Result<DiskStore> {
    let store = store(compressor)?;
    for number in 0..1_000 {
        write(&store, |batch| batch.put(format!("d{number:03}"), format!("{number:0150}")))?;
        write(&store, |batch| batch.put(format!("i{number:020}"), "entry"))?;
    }
    store.flush().map(|()| store)
}

fn blocks(store: &DiskStore, start: &Bytes) -> Result<Vec<ExportedBlock>> {
    export(&*store.view(NAME)?, start, BLOCK_BYTES).collect()
}

/// Also checks that a scan which reads ahead finds the same.
fn pairs(store: &DiskStore) -> Result<Vec<(Bytes, Bytes)>> {
    let (view, all) = (store.view(NAME)?, KeyRange::prefix(""));
    // The copies free each buffer for a later block.
    let copy = |(key, value): (Bytes, Bytes)| (key.to_vec().into(), value.to_vec().into());
    let once = view.scan_once(all.clone()).map(|pair| pair.map(copy)).collect::<Result<Vec<_>>>()?;
    assert!(once == view.scan(all, Direction::Forward).collect::<Result<Vec<_>>>()?);
    Ok(once)
}

fn copy<'b>(
    blocks: impl IntoIterator<Item = &'b ExportedBlock>,
    compressor: Compressor,
) -> Result<DiskStore> {
    let store = store(compressor)?;
    let mut earlier = None;
    for block in blocks {
        let block = import_reusing(block.bytes.clone(), earlier)?;
        store.ingest_block(NAME, &block, Purpose::Background)?;
        earlier = Some(block);
    }
    store.finish_ingestion(NAME)?;
    assert!(store.verify(u64::MAX)? && store.damaged().is_empty());
    Ok(store)
}

fn stored_kinds(store: &DiskStore) -> Result<BTreeSet<u8>> {
    let mut kinds = BTreeSet::new();
    for run in &store.shared.get(NAME)?.version().runs {
        for table in run.tables() {
            let index = table.index(false)?;
            for position in 0..index.len() {
                kinds.extend(table.file.read_packed(table.extent(&index, position)?)?.into_exported().last());
            }
        }
    }
    kinds.remove(&PLAIN);
    Ok(kinds)
}

#[test]
fn blocks_are_not_compressed_again_for_a_keyspace_with_the_default_compressor() -> Result<()> {
    let source = loaded(Compressor::Zstd)?;
    write(&source, |batch| batch.put("d500", "new"))?;
    COMPRESSED_BYTES.set(0);
    let blocks = blocks(&source, &Bytes::new())?;
    let (moved, compressed_bytes) = (copy(&blocks, Compressor::Lz4)?, COMPRESSED_BYTES.get());
    assert!(compressed_bytes < 2 * BLOCK_BYTES, "{compressed_bytes}");
    assert_eq!(stored_kinds(&moved)?, [ZSTD, PREFIXED_ZSTD].into());
    for (key, value) in pairs(&source)? {
        assert_eq!(moved.view(NAME)?.get(&key)?, Some(value));
    }
    Ok(())
}

#[test]
fn only_live_values_travel_wherever_an_export_is_resumed() -> Result<()> {
    let source = loaded(Compressor::Lz4)?;
    let keys = |step| (0..1_000).step_by(step).map(|number| format!("d{number:03}"));
    write(&source, |batch| batch.delete_range(KeyRange::new("d103", "d141")))?;
    write(&source, |batch| keys(1).skip(900).for_each(|key| batch.put(key, vec![1; 150])))?;
    write(&source, |batch| keys(37).for_each(|key| batch.delete(key)))?;
    source.flush()?;
    write(&source, |batch| keys(53).for_each(|key| batch.put(key, "flushed")))?;
    source.flush()?;
    write(&source, |batch| keys(71).for_each(|key| batch.delete(key)))?;
    write(&source, |batch| batch.delete_range(KeyRange::new("d703", "d741")))?;
    let (all, expected) = (blocks(&source, &Bytes::new())?, pairs(&source)?);
    for sent in (0..all.len()).rev().step_by(13) {
        let rest = blocks(&source, &key_after(&all[sent].bound))?;
        assert!(pairs(&copy(all[..=sent].iter().chain(&rest), Compressor::Lz4)?)? == expected, "{sent}");
    }
    Ok(())
}

#[test]
fn a_damaged_block_ends_the_export_and_is_reported() -> Result<()> {
    let source = loaded(Compressor::Lz4)?;
    let (version, system) = (source.shared.get(NAME)?.version(), &source.shared.options.file_system);
    let table = version.runs[0].table(0).expect("flushed");
    let mut contents = vec![0; table.facts.end() as usize];
    table.file.open()?.read_at(&mut contents, 0).expect("readable");
    contents[u64::midpoint(table.facts.start, table.facts.index.offset) as usize] ^= 1;
    system.replace_file(&table.file.path(), &contents, PRIVATE_FILE)?;
    let mut blocks = export(&*source.view(NAME)?, &Bytes::new(), BLOCK_BYTES);
    let fault = blocks.find_map(Result::err).expect("noticed");
    assert!(fault.message.contains("is damaged in the block") && blocks.next().is_none(), "{fault}");
    assert_eq!(source.damaged().len(), 1);
    Ok(())
}

#[test]
fn foreign_bytes_cause_no_panic_and_bring_no_tombstone() -> Result<()> {
    for compressor in [Compressor::Lz4, Compressor::Zstd] {
        let blocks = blocks(&loaded(compressor)?, &Bytes::new())?;
        for bytes in [&blocks[0].bytes, &blocks[blocks.len() - 2].bytes] {
            for bit in 0..8 * bytes.len() {
                let mut changed = bytes.to_vec();
                changed[bit / 8] ^= 1 << (bit % 8);
                drop((import(changed.into()), import(bytes.slice(..bit / 8))));
            }
        }
    }
    let mut builder = BlockBuilder::default();
    builder.push(b"a", None);
    for what in ["a tombstone", "no entry"] {
        assert!(import(builder.finish(|plain| Packed::plain(plain).into_exported())).is_err(), "{what}");
    }
    Ok(())
}

#[test]
fn a_block_without_encryption_is_exported_only_if_it_is_intact_and_allowed() {
    let (place, packed) =
        (BlockAddress { file: FileNumber(7), offset: 9 }, || Packed::compressed(&[7; 200], Compressor::Lz4));
    let (body, end) = block::store(packed(), place, None);
    let intact = [&body[..], &end].concat();
    let check = |stored: Vec<u8>| block::check_exported(stored.into(), place, &Keyring::default());
    assert_eq!(check(intact.clone()), Some(packed().into_exported()));
    for bit in 0..8 * intact.len() {
        let mut changed = intact.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(check(changed), None, "{bit}");
    }
    assert_eq!(block::check_exported(intact.into(), place, &Keyring::generate(false)), None);
}

#[test]
fn keys_must_ascend_within_and_between_blocks_and_must_not_be_reserved() {
    let is_taken = |blocks: [[&str; 2]; 2]| {
        let blocks = blocks.map(|keys| {
            let mut builder = BlockBuilder::default();
            for key in keys {
                builder.push(key.as_bytes(), Some(b"value"));
            }
            builder.finish(|plain| Packed::plain(plain).into_exported())
        });
        let store = store(Compressor::Lz4).expect("it opens");
        blocks.into_iter().all(|block| {
            import(block).and_then(|block| store.ingest_block(NAME, &block, Purpose::Background)).is_ok()
        })
    };
    assert!(is_taken([["a", "b"], ["c", "d"]]));
    for first in [["b", "a"], ["a", "a"], ["a", "c"], ["\0", "b"]] {
        assert!(!is_taken([first, ["c", "d"]]), "{first:?}");
    }
}
