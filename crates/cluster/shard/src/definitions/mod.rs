//! Changes of a collection's definition that a shard applies before the client is told that they hold: revisions of its name
//! and options, and dropped indexes.

mod index_options;

use std::sync::Arc;

use base::{Code, Error, IndexId, Result};
use catalog::{CollectionRecord, IndexSpec, IndexState};
use cluster::resolve::ShardRef;
use cluster::{Cluster, ShardHandle};
use query::evaluate::{ConfigChange, ShardCommand};
use query::state::ShardState;

use crate::directory::Directory;
use crate::views::Views;

/// Brings the definitions that this node's primaries keep up to those of the catalog.
pub struct ShardDefinitions {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) views: Arc<Views>,
    pub(crate) directory: Arc<Directory>,
}

impl ShardDefinitions {
    /// On return, the shard has adopted the collection's current revision, and uses none of the indexes that the catalog has
    /// dropped before. A fenced shard has no prepared transaction. Fails as stale if this node's replica does not lead.
    pub(crate) async fn apply_definition(&self, shard_ref: &ShardRef) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        let Some(record) = catalog.collection(shard_ref.record.id) else { return Ok(()) };
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        self.adopt_revision(record, &replica).await?;
        self.stop_using_dropped_indexes(record, &replica).await?;
        // The read proves that this replica still leads. A new leader may still use an index that this replica has
        // dropped.
        let (_, state) = replica.read().await?;
        if state.epoch < record.revision.since || state.log_switch < record.log.switch {
            let message = format!("the shard has not adopted the last change of {} yet", record.namespace);
            return Err(Error::new(Code::STALE_CONFIG, message));
        }
        if record.is_fenced && !state.prepared.is_empty() {
            let message = format!("a transaction on {} is being committed", record.namespace);
            return Err(Error::new(Code::STALE_CONFIG, message));
        }
        let used = state.indexes.iter().filter(|index| index.state != IndexState::Dropping);
        match used.map(|index| index.spec.id).find(|index| is_dropped(record, *index)) {
            Some(index) => {
                let message = format!("index {index} of {} is not dropped yet", record.namespace);
                Err(Error::new(Code::STALE_CONFIG, message))
            }
            None => Ok(()),
        }
    }

    /// Commits in the shard that it uses the collection's current options, and refuses requests that were routed by an older
    /// revision, and switches its change log. Does nothing if it already does.
    pub async fn adopt_revision(&self, record: &CollectionRecord, replica: &ShardHandle) -> Result<()> {
        let since = record.revision.since;
        if replica.state().epoch < since {
            let options = Box::new(record.options.clone());
            let change = match record.is_restored {
                _ if record.is_fenced => ConfigChange::Close(since),
                true => ConfigChange::Restore { since, options },
                false => ConfigChange::Revise { since, options },
            };
            replica.write(ShardCommand::Configure(change)).await?;
        }
        if replica.state().log_switch < record.log.switch {
            replica.write(ShardCommand::Configure(ConfigChange::SwitchLog(record.log.switch))).await?;
        }
        Ok(())
    }

    /// Commits in the shard that queries and writes no longer use the dropped indexes of the record. For a global unique index, this
    /// needs the primaries of all shards.
    pub async fn stop_using_dropped_indexes(
        &self,
        record: &Arc<CollectionRecord>,
        replica: &ShardHandle,
    ) -> Result<()> {
        let kept = replica.state();
        for index in kept.indexes.iter().filter(|index| index.is_maintained()) {
            if is_dropped(record, index.spec.id) {
                if kept.is_global(&index.spec) {
                    self.directory.revoke(record).await?;
                }
                replica.write(ShardCommand::Configure(ConfigChange::DropIndex(index.spec.id))).await?;
            }
        }
        Ok(())
    }
}

/// The dropped indexes of which a shard may still have entries.
pub fn dropped_indexes(record: &CollectionRecord, kept: &ShardState) -> Vec<IndexId> {
    let dropping = record.indexes.iter().filter(|(_, state)| *state == IndexState::Dropping);
    // A leader with an old copy of the catalog may have built an index that was already forgotten.
    let forgotten =
        kept.indexes.iter().map(|index| index.spec.id).filter(|index| is_forgotten(record, *index));
    dropping.map(|(spec, _)| spec.id).chain(forgotten).collect()
}

/// Whether the catalog has dropped the index.
pub fn is_dropped(record: &CollectionRecord, index: IndexId) -> bool {
    let dropping =
        |(spec, state): &(IndexSpec, IndexState)| spec.id == index && *state == IndexState::Dropping;
    record.indexes.iter().any(dropping) || is_forgotten(record, index)
}

/// Whether the index existed, and the catalog has already forgotten it.
fn is_forgotten(record: &CollectionRecord, index: IndexId) -> bool {
    index < record.next_index && record.indexes.iter().all(|(spec, _)| spec.id != index)
}
