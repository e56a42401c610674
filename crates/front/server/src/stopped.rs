//! Opens the data directory of a node that does not run, for `psdb recover` and for reading a copy.
//!
//! Invariant: it creates no directory, and starts no replica, so the node looks no newer afterwards than it was. A directory of an
//! earlier format is read as it is, and not converted.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

use catalog::Catalog;
use conversion::FjallStore;
use recovery::{Findings, SpareCatalog, Survivor};
use storage::{
    DataDirectory, DiskStore, EngineRaftLog, FaultKind, Identity, LogOptions, MasterKey, RaftLog,
    SalvagedLog, Store, StoreOptions,
};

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
    /// Opens a directory, whatever is damaged or missing in it. Reads all of its files.
    pub(crate) fn open(
        path: &Path,
        masters: &[MasterKey],
        cache_bytes: Option<u64>,
    ) -> Result<StoppedNode, Failure> {
        check_owner(path)?;
        let directory = DataDirectory::open_as_found(path, masters, infer_identity).map_err(|fault| {
            match fault.kind {
                FaultKind::Directory => Failure::Start(fault.message),
                _ => fault.into(),
            }
        })?;
        let unknown = || {
            Failure::Start(format!(
                "no file in {} tells to which node it belongs: bring identity.json back from a copy",
                path.display()
            ))
        };
        let Identity { cluster_id, node_id: node } = directory.identity().cloned().ok_or_else(unknown)?;
        let mut findings = Findings { spare: spare_catalog(&directory), ..Findings::default() };
        let (folder, options) = (directory.store_path(), store_options(&directory, cache_bytes)?);
        let store: Arc<dyn Store> = match FjallStore::open(&folder, &options)? {
            Some(store) => Arc::new(store),
            None => {
                let store = DiskStore::salvage(&folder, &options)?;
                (findings.lost_ranges, findings.notes) = (store.lost_ranges.clone(), store.notes.clone());
                Arc::new(store)
            }
        };
        let log = Arc::new(SalvagedLog::open(&directory.raft_path(), &log_options(&directory))?);
        if let Some(fault) = log.damage() {
            findings.notes.push(format!(
                "The Raft log is damaged ({fault}). Its intact parts are used. In any shard, the last changes that \
                 had not reached the store may be lost."
            ));
        }
        Ok(StoppedNode { survivor: Survivor { cluster_id, node, store, log, findings }, directory })
    }
}

/// The catalog in a store of format 1, if the directory has such a store and it can be read.
pub(crate) fn first_format_catalog(directory: &DataDirectory) -> Option<Catalog> {
    let Identity { cluster_id, node_id: node } = directory.identity()?.clone();
    let store =
        Arc::new(FjallStore::open(&directory.store_path(), &store_options(directory, None).ok()?).ok()??);
    let log = Arc::new(SalvagedLog::open(&directory.raft_path(), &log_options(directory)).ok()?);
    Survivor { cluster_id, node, store, log, findings: Findings::default() }.catalog()
}

fn spare_catalog(directory: &DataDirectory) -> Option<SpareCatalog> {
    SpareCatalog::decode(&directory.peek(SpareCatalog::FILE)?)
}

/// The identity in the node's certificate, or in the spare of its catalog.
fn infer_identity(directory: &DataDirectory) -> Option<Identity> {
    let certified = || {
        let (pem, _) = directory.credentials().ok()??;
        tls::Credential::from_pem(&pem, &pem).ok()?.names().into_iter().find_map(|name| {
            let mut labels = name.strip_prefix('n')?.split('.');
            let (node, cluster_id) = (base::NodeId(labels.next()?.parse().ok()?), labels.next()?);
            (tls::node_name(cluster_id, node) == name).then(|| (cluster_id.to_owned(), node))
        })
    };
    let (cluster_id, node_id) =
        certified().or_else(|| spare_catalog(directory).map(|spare| (spare.cluster_id, spare.node)))?;
    Some(Identity { cluster_id, node_id })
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

pub(crate) fn open_store(directory: &DataDirectory) -> Result<DiskStore, Failure> {
    Ok(DiskStore::open(&directory.store_path(), store_options(directory, None)?)?)
}

fn store_options(directory: &DataDirectory, cache_bytes: Option<u64>) -> Result<StoreOptions, Failure> {
    let cache_bytes = cache_bytes.unwrap_or(CACHE_BYTES);
    Ok(StoreOptions {
        cache_bytes,
        open_tables_max: FileLimits::claim()?.tables,
        keyring: directory.keyring(),
        ..StoreOptions::default()
    })
}

pub(crate) fn open_log(directory: &DataDirectory) -> storage::Result<EngineRaftLog> {
    EngineRaftLog::open(&directory.raft_path(), &log_options(directory))
}

/// The readable Raft logs that a directory has set aside.
pub(crate) fn logs_set_aside(directory: &DataDirectory) -> storage::Result<Vec<Arc<dyn RaftLog>>> {
    let folders = directory.data_set_aside()?;
    let logs =
        folders.iter().filter_map(|aside| SalvagedLog::open(&aside.raft, &log_options(directory)).ok());
    Ok(logs.map(|log| Arc::new(log) as Arc<dyn RaftLog>).collect())
}

fn log_options(directory: &DataDirectory) -> LogOptions {
    LogOptions { keyring: directory.keyring(), ..LogOptions::default() }
}
