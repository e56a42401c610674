//! Fences collections for an undo, and gives collections and views their former names.
//!
//! Always holds: when [`Definitions::fence`] returns, the change logs have every write that the collections will have until the fence ends.
//! When [`Definitions::rearrange`] returns, no node uses a collection under the name that it has lost.

use base::{CollectionId, Result};
use catalog::{Catalog, Command, Rearrangement};
use cluster::OperationContext;
use futures::future::try_join_all;

use super::rename::check_may_move;
use super::{Definitions, check_system_name};
use crate::adoption::{await_reshard_end, await_shards};

/// Most collections whose shards are asked at a time.
const ASKED_MAX: usize = 64;

impl Definitions {
    /// Closes the shards of these collections, and waits for the outcomes of their prepared transactions. Their clients wait until
    /// [`Definitions::rearrange`] or [`Definitions::lift_fence`] with the same token, or until the fence expires.
    pub async fn fence(&self, cx: &OperationContext, collections: &[CollectionId], token: u64) -> Result<()> {
        for collection in collections {
            await_reshard_end(&self.cluster.catalog, cx, *collection).await?;
        }
        let fence = |catalog: &Catalog| {
            let records = collections.iter().filter_map(|id| catalog.collection(*id));
            let collections = records.map(|record| (record.id, record.revision.since)).collect();
            Ok(Command::FenceCollections { collections, token })
        };
        self.cluster.catalog.change_seen(&fence).await?;
        self.await_adoption(cx, collections).await
    }

    /// Opens the collections that are still fenced with this token.
    pub async fn lift_fence(&self, token: u64) -> Result<()> {
        if self.cluster.catalog.now().await?.active().any(|record| record.fence() == Some(token)) {
            self.cluster.catalog.change(Command::LiftFence { token }).await?;
        }
        Ok(())
    }

    /// Fails if a collection must not have its new name.
    pub fn check_rearrangement(catalog: &Catalog, wanted: &Rearrangement) -> Result<()> {
        for (collection, to) in wanted.collections.iter().filter_map(|(id, to)| Some((id, to.as_ref()?))) {
            cluster::command::config_database::check_not_catalog_view(to)?;
            check_system_name(to)?;
            let moved =
                catalog.collection(*collection).filter(|record| record.namespace.database != to.database);
            moved.map_or(Ok(()), |record| check_may_move(catalog, record, to))?;
        }
        Ok(())
    }

    /// Fails like [`Command::Rearrange`].
    pub async fn rearrange(&self, cx: &OperationContext, wanted: &Rearrangement, token: u64) -> Result<()> {
        let change = |catalog: &Catalog| {
            let command = Command::Rearrange { wanted: wanted.clone(), drops_seen: catalog.drops(), token };
            Ok(command.stamped(cx.stamp.as_ref()))
        };
        self.cluster.catalog.change_seen(&change).await?;
        self.lift_fence(token).await?;
        self.await_adoption(cx, &Vec::from_iter(wanted.collections.iter().map(|(id, _)| *id))).await?;
        for name in wanted.collections.iter().filter_map(|(_, to)| to.as_ref()) {
            self.await_removals(cx, name).await?;
        }
        Ok(())
    }

    async fn await_adoption(&self, cx: &OperationContext, collections: &[CollectionId]) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        for some in collections.chunks(ASKED_MAX) {
            let records = some.iter().filter_map(|id| catalog.collection(*id));
            let waits = Vec::from_iter(records.map(|record| await_shards(&self.client, cx, record)));
            try_join_all(waits).await?;
        }
        Ok(())
    }
}
