//! Drops failed indexes whose command has ended without dropping them, for example with its node or at its deadline.
//!
//! Clients do not see such an index, but shards maintain it, so a unique one refuses writes. The catalog's leader calls this regularly.
//! Always holds: a command that still waits has time to read why its build has failed.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{CollectionId, IndexId, MonoTime};
use catalog::{Catalog, Command, IndexState};
use cluster::Cluster;

/// For how long a failed index is left to its command.
const GRACE: Duration = Duration::from_secs(10);

/// Since when this node has seen each failed index.
#[derive(Default)]
pub(crate) struct FailedIndexes(BTreeMap<(CollectionId, IndexId), MonoTime>);

impl FailedIndexes {
    pub(crate) async fn drop_abandoned(&mut self, cluster: &Cluster, catalog: &Catalog) {
        let (before, now) = (std::mem::take(&mut self.0), cluster.clock.monotonic());
        if !cluster.replicas.is_leader(&cluster.catalog.replica()) {
            return;
        }
        for record in catalog.active() {
            let failed = record.indexes.iter().filter(|(_, state)| *state == IndexState::Failed);
            for key in failed.map(|(spec, _)| (record.id, spec.id)) {
                self.0.insert(key, before.get(&key).copied().unwrap_or(now));
            }
        }
        for (&(collection, index), since) in &self.0 {
            if now.since(*since) >= GRACE
                && let Err(error) =
                    cluster.catalog.change(Command::DropIndexes { collection, indexes: vec![index] }).await
            {
                // The next round tries again.
                tracing::debug!(%error, "a failed index is not dropped yet");
            }
        }
    }
}
