//! The recorded directories, and what the tests compare.
//!
//! `tests/killed_store.bson.gz` has the files of a store that `fjall` was writing when they were copied, in the form of the directories
//! in `crates/cli/tests/directories`. No program can record it again. Each keyspace has got the batches of [`contents_at`]:
//!
//! | keyspace | where its batches are | synced | last in the journal |
//! |---|---|---|---|
//! | 1 | 500 in a run of compressed tables, 100 in a newer table, the others in the journal | 640 | 700 |
//! | 2 | in the journal | 40 | 100 |
//! | 3 | in the journal, after those of a dropped keyspace of the same tree | 40 | 100 |
//! | 4 | it was being filled from a snapshot, and has one key | 0 | 0 |
//! | 5 | it is empty | 0 | 0 |

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use base::{Generation, LogIndex, ReplicaId, ShardId};
use bson::{Bson, Document};
use bytes::Bytes;
use storage::{DataDirectory, Direction, DiskStore, KeyRange, KeyspaceName, Result, Store, StoreOptions};
use tempfile::TempDir;

pub(crate) type Map = BTreeMap<Bytes, Bytes>;
/// The applied index and the pairs of each keyspace.
pub(crate) type Contents = BTreeMap<KeyspaceName, (LogIndex, Map)>;

pub(crate) const RECORDED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../cli/tests/directories");
pub(crate) const JOURNAL: &str = "store/fjall/0.jnl";

pub(crate) fn keyspace(number: u64) -> KeyspaceName {
    KeyspaceName { shard: ShardId(1), replica: ReplicaId(number), generation: Generation(1) }
}

/// With these, a small store is ingested, flushed and compacted like a large one.
pub(crate) fn options() -> StoreOptions {
    StoreOptions {
        memtable_bytes_max: 128 << 10,
        table_bytes: 256 << 10,
        has_threads: false,
        ..StoreOptions::default()
    }
}

pub(crate) fn recorded(name: &str) -> TempDir {
    let directory = tempfile::tempdir().expect("a temporary directory");
    unpack(&Path::new(RECORDED).join(format!("{name}.bson.gz")), directory.path());
    directory
}

/// A directory of format 1 with the killed store.
pub(crate) fn killed() -> TempDir {
    let directory = recorded("v1");
    ["store", "raft"]
        .iter()
        .for_each(|name| fs::remove_dir_all(directory.path().join(name)).expect("removed"));
    unpack(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/killed_store.bson.gz"), directory.path());
    directory
}

fn unpack(recording: &Path, directory: &Path) {
    let compressed = flate2::read::GzDecoder::new(File::open(recording).expect("it was recorded"));
    let recorded = Document::from_reader(compressed).expect("a document");
    for file in recorded.get_array("files").expect("a list").iter().filter_map(Bson::as_document) {
        let mut bytes = file.get_binary_generic("bytes").expect("bytes").clone();
        bytes.resize(file.get_i32("length").expect("a length") as usize, 0);
        write(&directory.join(file.get_str("path").expect("a path")), &bytes);
    }
}

pub(crate) fn write(path: &Path, bytes: &[u8]) {
    fs::create_dir_all(path.parent().expect("a folder"))
        .and_then(|()| fs::write(path, bytes))
        .expect("written");
}

/// The pairs of one of the first three keyspaces of the killed store, at an applied index.
pub(crate) fn contents_at(number: u64, applied: u64) -> (LogIndex, Map) {
    let (mut pairs, key) = (Map::new(), |index: u64| Bytes::from(format!("k{index:04}")));
    for index in 1..=applied {
        pairs.insert(key(index), format!("value {index} of {number} ").repeat(50).into());
        if index % 4 == 0 {
            pairs.remove(&key(index / 2));
        }
        if index % 5 == 0 {
            pairs.insert(key(index / 5), format!("replaced at {index}").into());
        }
    }
    (LogIndex(applied), pairs)
}

/// What the killed store has, if its journal is intact.
pub(crate) fn killed_contents() -> Contents {
    let filled = (LogIndex(0), [("filled".into(), "value".into())].into());
    let all = [contents_at(1, 700), contents_at(2, 100), contents_at(3, 100), filled, contents_at(5, 0)];
    (1..).map(keyspace).zip(all).collect()
}

pub(crate) fn read_all(store: &dyn Store) -> Result<Contents> {
    let read = |name| {
        let pairs =
            store.view(name)?.scan(KeyRange::prefix(""), Direction::Forward).collect::<Result<_>>()?;
        Ok((name, (store.applied_index(name)?, pairs)))
    };
    store.keyspaces()?.into_iter().map(read).collect()
}

/// Converts a directory as a start does, and reads its store.
pub(crate) fn start(path: &Path) -> Result<Contents> {
    let directory = DataDirectory::open(path)?;
    conversion::convert(&directory, &options())?;
    assert_eq!((conversion::is_needed(path), format(path)), (Ok(false), 5));
    let names = fs::read_dir(directory.store_path()).expect("listed").flatten().map(|item| item.file_name());
    assert_eq!(names.filter(|name| name != "lsm" && name != "migrated").count(), 0);
    read_all(&DiskStore::open(&directory.store_path(), options())?)
}

pub(crate) fn format(path: &Path) -> u32 {
    let text = fs::read_to_string(path.join("identity.json")).expect("readable");
    (1..=6).find(|format| text.contains(&format!("\"format_version\": {format},"))).expect("a known format")
}

/// The files below a folder by their relative paths.
pub(crate) fn files(folder: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut found = BTreeMap::new();
    for item in fs::read_dir(folder).expect("listed").flatten() {
        let (path, name) = (item.path(), PathBuf::from(item.file_name()));
        match path.is_dir() {
            true => found.extend(files(&path).into_iter().map(|(below, bytes)| (name.join(below), bytes))),
            false => drop(found.insert(name, fs::read(path).expect("readable"))),
        }
    }
    found
}

/// The fault of a conversion, which must change no file.
pub(crate) fn refusal(path: &Path, options: &StoreOptions) -> storage::Fault {
    let (directory, before) = (DataDirectory::open(path).expect("it opens"), files(path));
    let fault = conversion::convert(&directory, options).expect_err("refused");
    assert!(files(path) == before, "a file was changed: {fault}");
    fault
}
