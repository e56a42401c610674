//! Reports the birth of a target that was built from tables. Runs on the node of the target's leader.
//!
//! The group begins with one voter, and `group_steps` adds the others. Always holds: a target gets no write before it has as many voters
//! as a shard that was founded by all of its replicas, and a copy on each of its nodes that is not absent.

use base::{Code, Error, Result};
use catalog::quorum::QuorumFloor;
use catalog::{CollectionRecord, Command, Failure, ReplicaPlacement, ReshardStep, ShardPlacement};
use cluster::ShardHandle;
use replica::bugs::Bug;

use super::Reconciler;

impl Reconciler {
    /// Tells the catalog if the group is complete, or aborts the reshard if its snapshots do not fit.
    pub(super) async fn report_birth(
        &self,
        record: &CollectionRecord,
        target: &ShardPlacement,
        quorum: &QuorumFloor,
        replica: &ShardHandle,
    ) -> Result<()> {
        let Some(reshard) = &record.reshard else { return Ok(()) };
        let (membership, progress) = (replica.membership(), replica.progress().await);
        let is_settled = |placed: &ReplicaPlacement| {
            progress
                .get(&placed.replica)
                .is_some_and(|matched| matched.get() > 0 || quorum.absent.contains(&placed.node))
        };
        let is_complete = !membership.is_joint()
            && membership.voters.len() >= quorum.voters_min
            && target.replicas.iter().all(is_settled);
        let step = if is_complete || self.cluster.has_bug(Bug::BornWithOneVoter) {
            ReshardStep::Born { target: target.shard }
        } else if let Some(error) = self.shortage(target, replica) {
            ReshardStep::Abort { failure: Failure::new(&error) }
        } else {
            return Ok(());
        };
        self.cluster
            .change_catalog(Command::StepReshard { collection: record.id, reshard: reshard.id, step })
            .await
            .map(drop)
    }

    /// The error if the birth waits for disk space. A minority of nodes that are known to be full counts as absent instead.
    fn shortage(&self, target: &ShardPlacement, replica: &ShardHandle) -> Option<Error> {
        let (node, catalog) = (replica.node_without_space()?, self.cluster.catalog_copy());
        let is_full = |node| catalog.node(node).is_some_and(|node| node.lacks_space);
        let full = target.replicas.iter().filter(|placed| is_full(placed.node)).count();
        (!is_full(node) || 2 * full > target.replicas.len()).then(|| {
            let message = format!(
                "the new shard {} cannot be copied: {} has too little disk space",
                target.shard,
                catalog.name_of(node)
            );
            Error::new(Code::OUT_OF_DISK_SPACE, message)
        })
    }
}
