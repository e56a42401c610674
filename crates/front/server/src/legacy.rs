//! Migrates the data directory of a serving node from format 1 to format 2, and from there to formats 3 and 5, which need no copy.
//!
//! Invariant: each step begins only when the cluster's version has risen. Until then, the operator can go back to the earlier program.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use base::versions::Feature;
use router::Host;
use storage::{DataDirectory, Format, MigrationLimits};
use tracing::info;

use crate::engines::Engines;
use crate::warnings::Warnings;

const VERSION_CHECK_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_DELAY: Duration = Duration::from_secs(60);
const WARNING: &str = "migration";

pub(crate) struct Migration {
    pub(crate) engines: Engines,
    pub(crate) directory: Arc<DataDirectory>,
    pub(crate) disk_reserve_bytes: u64,
}

/// Stops the migration's thread when its task is aborted.
struct StopOnDrop(Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Migration {
    /// Ends when the directory has the newest format.
    pub(crate) async fn run(self, host: Host, warnings: Arc<Warnings>) {
        let (migration, stop) = (Arc::new(self), StopOnDrop(Arc::default()));
        let mut feature = if migration.engines.store.needs_migration() {
            Feature::SelfRepair
        } else {
            Feature::RangeDeletes
        };
        loop {
            if host.catalog_state().is_none_or(|catalog| !catalog.has(feature)) {
                tokio::time::sleep(VERSION_CHECK_INTERVAL).await;
                continue;
            }
            let (migration, stop) = (migration.clone(), stop.0.clone());
            let attempt = tokio::task::spawn_blocking(move || {
                match feature {
                    Feature::SelfRepair => migration.copy_store(&stop),
                    Feature::RangeDeletes => migration.allow_edits(),
                    _ => migration.allow_prefixes(),
                }
                .map_err(|fault| fault.message)
            });
            match attempt.await.unwrap_or_else(|error| Err(error.to_string())) {
                Ok(()) if feature == Feature::SelfRepair => {
                    warnings.clear(WARNING);
                    info!("the data directory has format 2");
                    feature = Feature::RangeDeletes;
                }
                Ok(()) if feature == Feature::RangeDeletes => {
                    warnings.clear(WARNING);
                    feature = Feature::SharedPrefixes;
                }
                Ok(()) => break,
                Err(why) => {
                    warnings.set(
                        WARNING,
                        format!(
                            "the data directory is not migrated yet: {why}; the node tries again each minute"
                        ),
                    );
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
        warnings.clear(WARNING);
    }

    fn allow_edits(&self) -> storage::Result<()> {
        self.directory.raise_format(Format::EDITS).map(|()| self.engines.store.allow_edits())
    }

    fn allow_prefixes(&self) -> storage::Result<()> {
        self.directory.raise_format(Format::PREFIXES).map(|()| self.engines.store.allow_prefixes())
    }

    fn copy_store(&self, stop: &AtomicBool) -> storage::Result<()> {
        info!("migrating the data directory to format 2; the node serves meanwhile");
        let limits = MigrationLimits { reserve_bytes: self.disk_reserve_bytes, stop };
        self.engines.store.migrate(&limits, || {
            self.directory.raise_format(Format::LSM)?;
            self.engines.raft_log.begin_recording()
        })
    }
}
