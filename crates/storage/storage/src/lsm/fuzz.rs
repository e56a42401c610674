//! What the fuzz targets of the store call. Each function puts correct checksums around its input, so that the parsers behind them are
//! reached, and uses a store with the result. Faults are expected, and panics are not.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use base::{Generation, LogIndex, ReplicaId, ShardId};
use bytes::Bytes;

use super::DiskStore;
use super::block::{self, BlockAddress};
use super::file::{Extent, FileNumber, Files};
use super::manifest::{self, KeyspaceState, Manifest};
use super::run::TableRun;
use super::table::{Table, TableFacts};
use crate::files::PRIVATE_FILE;
use crate::memory_file_system::MemoryFileSystem;
use crate::{Direction, KeyRange, KeyspaceName, KvBatch, Result, Store, StoreOptions};

const FOLDER: &str = "/";

/// Uses a table. The input is its blocks, each after a byte with its length and without its checksum. The last two are the index and
/// the filter. Returns the number of keys that a scan has found.
pub fn table(mut input: &[u8]) -> Option<usize> {
    let (file, mut contents, mut extents) = (FileNumber(1), Vec::new(), Vec::new());
    while let Some((body, rest)) =
        input.split_first().and_then(|(length, rest)| rest.split_at_checked((*length).into()))
    {
        let offset = contents.len() as u64;
        contents.extend_from_slice(body);
        contents.extend_from_slice(&block::checksum(BlockAddress { file, offset }, &[body]).to_le_bytes());
        extents.push(Extent { offset, bytes: body.len() as u32 + 4 });
        input = rest;
    }
    let &[index, filter] = extents.last_chunk()?;
    let (first, last) = (Bytes::from_static(b"a"), Bytes::from_static(b"z"));
    let facts = TableFacts {
        file,
        start: 0,
        index,
        filter,
        entries: 1,
        tombstones: 0,
        first,
        last,
        holes: Vec::new(),
    };
    let name = KeyspaceName { shard: ShardId(2), replica: ReplicaId(2), generation: Generation(1) };
    let options = options();
    let table = Table::new(facts, Files::new(Path::new(FOLDER), &options, file).existing(file, 0));
    let record = KeyspaceState { applied: LogIndex(1), runs: vec![TableRun::new(&[table])] };
    Manifest::open(Path::new(FOLDER), &options).ok()?.0.commit(vec![(name, Some(record))]).ok()?;
    use_store_with("00000001.tables", &contents, options).ok()
}

/// Uses a manifest. The input is its list of records. Returns whether the store has opened.
pub fn manifest(input: &[u8]) -> bool {
    let (name, contents) = manifest::copy_with(input);
    use_store_with(name, &contents, options()).is_ok()
}

fn options() -> StoreOptions {
    StoreOptions {
        cache_bytes: 1 << 16,
        open_tables_max: 4,
        calm_after: Duration::ZERO,
        has_threads: false,
        file_system: Arc::new(MemoryFileSystem::default()),
        ..StoreOptions::default()
    }
}

fn use_store_with(file: &str, contents: &[u8], options: StoreOptions) -> Result<usize> {
    let folder = Path::new(FOLDER);
    options.file_system.replace_file(&folder.join(file), contents, PRIVATE_FILE)?;
    let (store, mut keys) = (DiskStore::open_files(folder, options.clone())?, 0);
    for name in store.keyspaces()? {
        keys += read(&store, name)?;
        let mut batch = KvBatch::default();
        batch.delete_range(KeyRange::new("c", "f"));
        batch.put("g", "new");
        store.write(name, &batch, store.applied_index(name)?, |_| Ok(()))?;
        read(&store, name)?;
        store.compact(name, Box::new(drop));
    }
    store
        .flush()
        .and_then(|()| store.step())
        .and_then(|_| store.verify(u64::MAX))
        .expect("damage concerns only its keyspace");
    drop(store);
    DiskStore::open_files(folder, options).expect("a store opens what it has written");
    Ok(keys)
}

fn read(store: &DiskStore, name: KeyspaceName) -> Result<usize> {
    let (view, middle) = (store.view(name)?, KeyRange::new("b", "m"));
    let (mut cursor, mut numbers) = (view.clone().cursor(), 0..);
    (b'a'..b'i').for_each(|key| drop(cursor.get(&[key])));
    drop((view.size_bytes(&middle), view.sample(&middle, 1, &mut || numbers.next())));
    view.scan(middle, Direction::Reverse).for_each(drop);
    Ok(view.scan(KeyRange::prefix(""), Direction::Forward).flatten().count())
}
