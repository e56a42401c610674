//! The directories of all cluster versions are converted, and can be read without that.

use std::path::Path;

use conversion::FjallStore;
use storage::{
    DataDirectory, DiskStore, EngineRaftLog, KvBatch, LogOptions, MasterKey, RaftLog, Result, Store,
    StoreOptions,
};

use crate::support::{Contents, RECORDED, files, format, options, read_all, recorded, start};

/// Reads a store as a recovery does.
fn read_stopped(path: &Path) -> Result<Contents> {
    let folder = path.join("store");
    match FjallStore::open(&folder, &options())? {
        Some(store) => read_all(&store).inspect(|_| assert_eq!(store.damaged(), [])),
        None => read_all(&DiskStore::salvage(&folder, &options())?),
    }
}

#[test]
fn every_recorded_directory_keeps_its_contents_and_fits_its_raft_log() -> Result<()> {
    for recording in files(Path::new(RECORDED)).into_keys() {
        let Some(name) = recording.to_str().and_then(|name| name.strip_suffix(".bson.gz")) else { continue };
        let directory = recorded(name);
        let (path, before) = (directory.path(), files(directory.path()));
        assert_eq!(conversion::is_needed(path)?, format(path) < 5, "{name}");
        let mut contents = read_stopped(path)?;
        assert!(files(path) == before, "{name}: reading has changed a file");
        assert!(contents.values().map(|(_, pairs)| pairs.len()).sum::<usize>() > 50, "{name}");
        assert!(start(path)? == contents, "{name}");

        let log = EngineRaftLog::open(&path.join("raft"), &LogOptions::default())?;
        let store = DiskStore::open(&path.join("store"), options())?;
        for (&keyspace, (applied, pairs)) in &mut contents {
            if let Some(state) = log.state(keyspace.replica)? {
                let last = log.bounds(keyspace.replica)?.map_or(state.truncated_index, |(_, last)| last);
                assert!(*applied <= last, "{name}: {keyspace}");
            }
            // New blocks and records of the manifest join those of the earlier format.
            let mut batch = KvBatch::default();
            batch.put("later", "value");
            pairs.insert("later".into(), "value".into());
            *applied = applied.next();
            store.apply(keyspace, &batch, *applied)?;
        }
        assert!(store.verify(u64::MAX)? && store.damaged().is_empty(), "{name}");
        drop(store);
        assert!(start(path)? == contents, "{name}");
    }
    Ok(())
}

#[test]
fn a_directory_gets_a_key_and_format_6_only_after_its_conversion() -> Result<()> {
    let (directory, keys) = (recorded("v19"), [MasterKey::new([1; 32])]);
    let (path, contents) = (directory.path(), read_stopped(directory.path())?);
    let refused =
        DataDirectory::open_with_keys(path, &keys).map(drop).expect_err("its release could not return");
    assert!(refused.message.contains("without a key") && format(path) == 3, "{refused}");
    conversion::convert(&DataDirectory::open(path)?, &options())?;
    let opened = DataDirectory::open_with_keys(path, &keys)?;
    let options = StoreOptions { keyring: opened.keyring(), ..options() };
    assert_eq!((format(path), conversion::is_needed(path)?), (6, false));
    assert!(read_all(&DiskStore::open(&opened.store_path(), options)?)? == contents);
    Ok(())
}

#[test]
fn a_directory_before_format_3_takes_a_key_only_after_its_conversion() -> Result<()> {
    let (directory, keys) = (recorded("v3"), [MasterKey::new([1; 32])]);
    let fault = DataDirectory::open_with_keys(directory.path(), &keys).err().expect("refused");
    assert!(fault.message.contains("Start the node once without a key"), "{fault}");
    start(directory.path())?;
    DataDirectory::open_with_keys(directory.path(), &keys)?;
    assert_eq!(format(directory.path()), 6);
    Ok(())
}

#[test]
fn a_new_directory_needs_no_conversion() -> Result<()> {
    let parent = tempfile::tempdir().expect("a temporary directory");
    let path = parent.path().join("data");
    assert!(!conversion::is_needed(&path)? && !path.exists());
    let identity = storage::Identity { cluster_id: "c".to_owned(), node_id: base::NodeId(1) };
    DataDirectory::open(&path)?.set_identity(identity)?;
    assert_eq!((format(&path), conversion::is_needed(&path)?), (5, false));
    Ok(())
}
