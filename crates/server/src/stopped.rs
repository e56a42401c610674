//! Opens the data directory of a node that does not run, for `psdb recover` and for reading a copy.
//!
//! Invariant: it creates no directory, and starts no replica, so the node looks no newer afterwards than it was.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use recovery::Survivor;
use storage::{DataDirectory, DiskStore, EngineRaftLog, FaultKind, LogOptions, RaftLog, Store, StoreOptions};

use crate::Failure;
use crate::files::FileLimits;

/// The size of the store's cache for work that reads everything once.
const CACHE_BYTES: u64 = 32 << 20;

/// A locked directory with its engines.
pub(crate) struct StoppedNode {
    pub(crate) survivor: Survivor,
    pub(crate) directory: DataDirectory,
}

impl StoppedNode {
    /// Opens a directory, even if its Raft log is damaged or missing.
    pub(crate) fn open(path: &Path, cache_bytes: Option<u64>) -> Result<StoppedNode, Failure> {
        check_owner(path)?;
        let directory = DataDirectory::open(path).map_err(|fault| match fault.kind {
            FaultKind::Directory => Failure::Start(fault.message),
            _ => fault.into(),
        })?;
        let identity = directory.identity().cloned().ok_or_else(|| no_node(path))?;
        let store = open_store(&directory, cache_bytes)?;
        let log = match directory.check_raft_log().and_then(|()| open_log(&directory)) {
            Ok(log) => Some(Arc::new(log) as Arc<dyn RaftLog>),
            Err(fault) if fault.kind == FaultKind::Io => return Err(fault.into()),
            Err(_) => None,
        };
        let survivor = Survivor { cluster_id: identity.cluster_id, node: identity.node_id, store, log };
        Ok(StoppedNode { survivor, directory })
    }
}

/// Fails unless a node has used the directory, and as the user of this process. It could not read the files of another user.
pub(crate) fn check_owner(path: &Path) -> Result<(), Failure> {
    let owner = match std::fs::metadata(path.join("store")).or_else(|_| std::fs::metadata(path.join("raft")))
    {
        Ok(folder) => folder.uid(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Err(no_node(path)),
        Err(error) => return Err(Failure::Start(format!("cannot read {}: {error}", path.display()))),
    };
    if owner == rustix::process::geteuid().as_raw() {
        return Ok(());
    }
    let path = path.display();
    Err(Failure::Start(format!(
        "the data in {path} belongs to the user with the id {owner}: run the command as that user"
    )))
}

fn no_node(path: &Path) -> Failure {
    Failure::Start(format!("{} is not the data directory of a node", path.display()))
}

pub(crate) fn open_store(
    directory: &DataDirectory,
    cache_bytes: Option<u64>,
) -> Result<Arc<dyn Store>, Failure> {
    let cache_bytes = cache_bytes.unwrap_or(CACHE_BYTES);
    let options =
        StoreOptions { cache_bytes, open_tables_max: FileLimits::claim()?.tables, ..StoreOptions::default() };
    Ok(Arc::new(DiskStore::open(&directory.store_path(), options)?))
}

pub(crate) fn open_log(directory: &DataDirectory) -> storage::Result<EngineRaftLog> {
    EngineRaftLog::open(&directory.raft_path(), &LogOptions::default())
}
