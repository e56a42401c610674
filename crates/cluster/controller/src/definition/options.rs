//! Changes of a collection's options: `collMod`.
//!
//! The catalog changes the options, and then each shard adopts them (`shard::definitions`). Always holds: on
//! return, every write is subject to the new options.

use base::{Code, Namespace, Result};
use catalog::{Catalog, Command};
use cluster::OperationContext;
use cluster::command::OptionsChange;

use super::Definitions;
use crate::adoption::{await_reshard_end, await_shards};

impl Definitions {
    /// Replaces the options by those that `change` returns for the current ones. `change` is called again if another client has
    /// changed them meanwhile. Fails with `NamespaceNotFound` (26).
    pub async fn change_options(
        &self,
        cx: &OperationContext,
        namespace: &Namespace,
        change: &OptionsChange<'_>,
    ) -> Result<()> {
        let record = self.cluster.names.existing(namespace).await?;
        // The reply may be lost. The token lets the catalog recognise a repeated command.
        let token = (self.cluster.entropy.next_u64() >> 1).max(1);
        let command = |catalog: &Catalog| {
            let now = catalog.collection(record.id).unwrap_or(&record);
            let options = change(&now.options)?;
            Ok(Command::ChangeOptions {
                collection: record.id,
                revision_seen: now.revision.since,
                token,
                options,
            })
        };
        if change(&record.options)? == record.options {
            return Ok(());
        }
        loop {
            match self.cluster.catalog.change_seen(&command).await {
                Err(refusal) if refusal.code == Code::CONFLICTING_OPERATION_IN_PROGRESS => {
                    await_reshard_end(&self.cluster.catalog, cx, record.id).await?;
                }
                changed => {
                    changed?;
                    break;
                }
            }
        }
        await_shards(&self.client, cx, &record).await?;
        self.change_logs.switch_log(cx, record.id).await
    }
}
