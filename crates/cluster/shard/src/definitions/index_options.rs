//! The options of indexes that `collMod` changes: a shard has the current ones before the client is told that they hold.

use base::{Code, Error, IndexId, Result, StepCounter};
use bson::Bson;
use catalog::{CollectionRecord, IndexSpec, IndexState};
use cluster::resolve::ShardRef;
use cluster::{OperationContext, ShardHandle};
use query::evaluate::{ConfigChange, ShardCommand};
use query::state::ShardState;

use super::ShardDefinitions;
use crate::views::undecided::Footprint;

impl ShardDefinitions {
    /// On return, the shard has the current options of its indexes. Fails as stale if this node's replica does not lead.
    pub(crate) async fn apply_index_options(&self, shard_ref: &ShardRef) -> Result<()> {
        let catalog = self.cluster.catalog.now().await?;
        let Some(record) = catalog.collection(shard_ref.record.id) else { return Ok(()) };
        let replica = self.cluster.replicas.shard_of(shard_ref)?;
        self.adopt_index_options(record, &replica).await?;
        // The read proves that this replica still leads.
        let (_, state) = replica.read().await?;
        match outdated(record, &state).next() {
            Some(spec) => {
                let message = format!("the shard does not have the options of index {} yet", spec.name);
                Err(Error::new(Code::STALE_CONFIG, message))
            }
            None => Ok(()),
        }
    }

    /// Commits in the shard the options that the record has and the shard does not.
    pub async fn adopt_index_options(&self, record: &CollectionRecord, replica: &ShardHandle) -> Result<()> {
        let state = replica.state();
        for spec in outdated(record, &state) {
            let change = ConfigChange::ChangeIndex(spec.id, spec.options.clone());
            replica.write(ShardCommand::Configure(change)).await?;
        }
        Ok(())
    }

    /// The documents of this node's replica of a shard that share a key of the index.
    pub(crate) async fn duplicates_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        index: IndexId,
    ) -> Result<Vec<Bson>> {
        self.cluster.threads.offload(cx).await;
        let Some((view, _)) = self.views.view(cx, shard_ref, Footprint::Everything).await? else {
            return Ok(Vec::new());
        };
        let steps = StepCounter::new(cx.interrupt.clone());
        self.cluster.replicas.step(shard_ref.shard, query::execute::duplicates(view.as_ref(), index, &steps))
    }
}

/// The indexes of which the shard has older options than the record.
fn outdated<'r>(record: &'r CollectionRecord, state: &'r ShardState) -> impl Iterator<Item = &'r IndexSpec> {
    let live = record.indexes.iter().filter(|(_, state)| state.is_live()).map(|(spec, _)| spec);
    live.filter(move |spec| {
        let kept = state.index(spec.id).filter(|kept| kept.state != IndexState::Dropping);
        kept.is_some_and(|kept| kept.spec.options.changes < spec.options.changes)
    })
}
