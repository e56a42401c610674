//! Reports the birth of a target that was built from tables. Runs on the node of the target's leader.
//!
//! The group begins with one voter, and `group_steps` adds the others. Always holds: a target gets no write before it has as many voters
//! as a shard that was founded by all of its replicas, and a copy on each of its nodes that is not absent. A witness has none of the
//! tables, so beside it both copies must have them. If one copy stays away, the target is replaced by one that is filled through its log.

use std::time::Duration;

use base::{Code, Error, Result};
use catalog::quorum::QuorumFloor;
use catalog::{CollectionRecord, Command, Failure, ReplicaPlacement, ReshardStep, ShardPlacement};
use cluster::ShardHandle;
use replica::bugs::Bug;

use super::Reconciler;

/// A target with a witness waits for an absent copy about as long as its replacement would take.
const ABSENCE_MIN: Duration = Duration::from_secs(2);
const REFILL_BYTES_PER_S: u64 = 4 << 20;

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
            let is_excused = target.witness.is_none() && quorum.absent.contains(&placed.node);
            progress.get(&placed.replica).is_some_and(|matched| matched.get() > 0 || is_excused)
        };
        let is_complete = !membership.is_joint()
            && membership.voters.len() >= quorum.voters_min
            && target.replicas.iter().all(is_settled);
        let is_premature = self.cluster.host.has_bug(Bug::BornWithOneVoter)
            || target.witness.is_some() && self.cluster.host.has_bug(Bug::BornWithOneCopy);
        let step = if is_complete || is_premature {
            ReshardStep::Born { target: target.shard }
        } else if let Some(error) = self.shortage(target, replica) {
            ReshardStep::Abort { failure: Failure::new(&error) }
        } else if self.has_lost_copy(target, replica) {
            ReshardStep::Rebuild { target: target.shard, builder: None }
        } else {
            return Ok(());
        };
        self.cluster
            .catalog
            .change(Command::StepReshard { collection: record.id, reshard: reshard.id, step })
            .await
            .map(drop)
    }

    /// Whether a target with a witness has waited long enough for the node of its other copy.
    fn has_lost_copy(&self, target: &ShardPlacement, replica: &ShardHandle) -> bool {
        let patience =
            || ABSENCE_MIN + Duration::from_secs(replica.size_bytes().unwrap_or(0) / REFILL_BYTES_PER_S);
        let others = target.replicas.iter().filter(|placed| placed.node != self.cluster.node);
        let mut outages = others.filter_map(|placed| self.cluster.peers.outage(placed.node));
        target.witness.is_some() && outages.any(|outage| outage.duration >= patience())
    }

    /// The error if the birth waits for disk space. A minority of nodes that are known to be full counts as absent instead.
    fn shortage(&self, target: &ShardPlacement, replica: &ShardHandle) -> Option<Error> {
        let (node, catalog) = (replica.node_without_space()?, self.cluster.catalog.copy());
        let is_full = |node| catalog.node(node).is_some_and(|node| node.lacks_space);
        let full = target.replicas.iter().filter(|placed| is_full(placed.node)).count();
        let is_needed = target.witness.is_some_and(|witness| witness.node != node);
        (!is_full(node) || is_needed || 2 * full > target.replicas.len()).then(|| {
            let message = format!(
                "the new shard {} cannot be copied: {} has too little disk space",
                target.shard,
                catalog.name_of(node)
            );
            Error::new(Code::OUT_OF_DISK_SPACE, message)
        })
    }
}
