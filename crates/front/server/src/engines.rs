//! The storage engines of a node in its data directory, and the node's identity in the cluster, which is stored there.

use std::path::Path;
use std::sync::Arc;

use storage::{
    DataDirectory, DiskBudget, DiskStore, EngineRaftLog, GroupCommitOptions, GroupCommitWriter, LogOptions,
    Progress, Store, StoreOptions,
};

use crate::files::FileLimits;
use crate::options::Settings;
use crate::{Failure, memory};

/// Segments of search indexes get this part of the open files for tables.
const OPEN_SEGMENTS_SHARE: usize = 8;

/// The node's engines.
#[derive(Clone)]
pub(crate) struct Engines {
    pub(crate) store: Arc<DiskStore>,
    pub(crate) segments: Arc<segments::Segments>,
    pub(crate) raft_log: Arc<EngineRaftLog>,
    pub(crate) writer: Arc<GroupCommitWriter>,
}

impl Engines {
    /// First converts a directory of an earlier format.
    pub(crate) fn open(
        directory: &DataDirectory,
        settings: &Settings,
        files: FileLimits,
        budget: DiskBudget,
        progress: Arc<Progress>,
    ) -> Result<Engines, Failure> {
        let open_segments_max = files.tables / OPEN_SEGMENTS_SHARE;
        let machine_bytes = memory::machine_memory_bytes();
        let store_options = StoreOptions {
            cache_bytes: settings.cache_bytes,
            memtable_bytes_max: memory::memtable_bytes(machine_bytes),
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            saves_verification: true,
            open_tables_max: files.tables - open_segments_max,
            progress: progress.clone(),
            budget: budget.clone(),
            keyring: directory.keyring(),
            ..StoreOptions::default()
        };
        conversion::convert(directory, &store_options)?;
        let folder = storage::derived::DerivedFolder {
            system: store_options.file_system.clone(),
            path: directory.derived_path(),
            open_files_max: open_segments_max,
            keyring: directory.keyring(),
            budget: budget.clone(),
        };
        let mut log_options =
            LogOptions { progress, budget, keyring: directory.keyring(), ..LogOptions::default() };
        log_options.purge_threshold_bytes *= memory::flush_factor(machine_bytes);
        let raft_log = Arc::new(EngineRaftLog::open(&directory.raft_path(), &log_options)?);
        raft_log.begin_recording()?;
        store_options.progress.begin("opening the store", 1);
        let store = Arc::new(DiskStore::open(&directory.store_path(), store_options)?);
        let commit_options =
            GroupCommitOptions { fsync_delay_us: settings.fsync_delay_us, ..GroupCommitOptions::default() };
        let writer = Arc::new(GroupCommitWriter::start(raft_log.clone(), commit_options)?);
        let segments = router::open_segments(
            &(store.clone() as _),
            Some(folder),
            settings.cache_bytes,
            Default::default(),
        );
        Ok(Engines { store, segments, raft_log, writer })
    }

    /// Gives the store its compressors before the background tasks do, because a node that starts has much to catch up on.
    pub(crate) fn begin_compressing(&self, host: &router::Host) {
        let Some(catalog) = host.catalog_state() else {
            return;
        };
        self.store.set_compressors(Box::new(move |shard| catalog.compressor(shard)));
    }
}

/// Write it under another name first, so that a process that waits for the file never reads a part of it.
pub(crate) fn write_port_file(path: &Path, port: u16) -> Result<(), Failure> {
    let unfinished = path.with_extension("unfinished");
    std::fs::write(&unfinished, format!("{port}\n"))
        .and_then(|()| std::fs::rename(&unfinished, path))
        .map_err(|error| Failure::Start(format!("cannot write the port file {}: {error}", path.display())))
}
