//! Brings dropped collections back, for an undo.
//!
//! Always holds: on return, their shards serve again, and no node uses the collections that had their names under these names.

use base::Result;
use catalog::{Catalog, Command, Restore};
use cluster::OperationContext;

use super::{Definitions, check_system_name};
use crate::adoption::await_shards;

impl Definitions {
    /// Fails like [`Command::RestoreCollections`].
    pub async fn restore_collections(&self, cx: &OperationContext, restores: &[Restore]) -> Result<()> {
        for Restore { to, .. } in restores {
            cluster::command::config_database::check_not_catalog_view(to)?;
            check_system_name(to)?;
        }
        let token = (self.cluster.entropy.next_u64() >> 1).max(1);
        let change = |catalog: &Catalog| {
            let (restores, drops_seen) = (restores.to_vec(), catalog.drops());
            Ok(Command::RestoreCollections { restores, drops_seen, token }.stamped(cx.stamp.as_ref()))
        };
        self.cluster.change_seen_catalog(&change).await?;
        let catalog = self.cluster.catalog_now().await?;
        for restore in restores {
            for record in
                restore.holder.into_iter().chain([restore.collection]).filter_map(|id| catalog.collection(id))
            {
                await_shards(&self.client, cx, record).await?;
            }
            self.await_removals(cx, &restore.to).await?;
        }
        Ok(())
    }
}
