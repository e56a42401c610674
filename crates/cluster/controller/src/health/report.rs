//! What one node reports for the health of the cluster.
//!
//! Only primaries are reported, so the reports of all nodes together have each shard once. Under load, a follower is always a
//! few entries behind. It counts as up to date if it lacks few entries, and none that was committed several seconds ago. That
//! is by its acknowledgements. The node that is asked for the health then checks that it still has them.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{LogIndex, MonoTime, NodeId, ReplicaId, ShardId};
use cluster::client_operations::{REFUSAL_ADVICE, REFUSALS, REFUSES_CLIENTS};
use cluster::peer::{NodeReport, PrimaryReport, Quorum};
use futures::future::BoxFuture;
use replica::{ReplicaHandle, StateMachine};
use storage::Purpose;

use super::{HealthMonitor, expiry, search_indexes};
use crate::background_status::{self, BACKGROUND};
use crate::loads::replica_size;
use crate::witness_log;

/// How far an up-to-date follower may be behind.
const LAG_ENTRIES_MAX: u64 = 1_000;
const LAG_MAX: Duration = Duration::from_secs(5);

/// The commit indexes of earlier reports. Those in `older` are at least [`LAG_MAX`] old.
#[derive(Default)]
pub(super) struct CommitMarks {
    older: BTreeMap<ShardId, u64>,
    newer: BTreeMap<ShardId, u64>,
    rotated: MonoTime,
}

impl CommitMarks {
    /// The index that an up-to-date follower has.
    fn required(&mut self, shard: ShardId, committed: u64, now: MonoTime) -> LogIndex {
        if now.since(self.rotated) >= LAG_MAX {
            (self.older, self.rotated) = (std::mem::take(&mut self.newer), now);
        }
        self.newer.entry(shard).or_insert(committed);
        LogIndex(self.older.get(&shard).copied().unwrap_or(1).max(committed.saturating_sub(LAG_ENTRIES_MAX)))
    }
}

impl HealthMonitor {
    /// The report of this node.
    pub fn health_report(&self) -> BoxFuture<'_, Box<NodeReport>> {
        Box::pin(async move {
            let mut primaries = Vec::from_iter(self.primary_report(&self.cluster.catalog.replica()).await);
            let mut led = self.cluster.host.shards();
            led.retain(|replica| self.cluster.replicas.is_leader(replica));
            // Each owner loop may be busy for a moment, so all are asked at once.
            let reports =
                futures::future::join_all(led.iter().map(|replica| self.primary_report(replica))).await;
            for (replica, report) in led.iter().zip(reports) {
                tokio::task::consume_budget().await;
                let (documents, bytes) = replica_size(&self.cluster, replica).await.unwrap_or_default();
                primaries.extend(report.map(|report| PrimaryReport { documents, bytes, ..report }));
            }
            let receiving =
                self.cluster.host.receiving().into_iter().map(|(shard, _, bytes)| (shard, bytes)).collect();
            let disk_full_s = self.disk_space.disk_full_for().map(|duration| duration.as_secs());
            let mut process = (self.describe)();
            process.extend(self.scrub.describe_copies());
            process.extend(self.cluster.builds.report(&self.cluster.catalog.copy()));
            process.extend(
                self.cluster
                    .clients
                    .status()
                    .into_iter()
                    .filter(|(name, _)| [REFUSALS, REFUSES_CLIENTS, REFUSAL_ADVICE].contains(&name.as_str())),
            );
            process.insert(BACKGROUND, background_status::describe(&self.cluster));
            let waiting = self.disk_space.waiting_for_space();
            if !waiting.is_empty() {
                process.insert("waitingForSpace", waiting);
            }
            process.extend(expiry::report(&self.expiry_failures));
            process.extend(witness_log::report(&self.cluster));
            let omissions = search_indexes::report(&self.cluster.search);
            let relayed = self
                .cluster
                .roster
                .other_members()
                .into_iter()
                .filter_map(|node| Some((node, self.cluster.peers.relay(node)?)));
            let relayed = Some(Vec::from_iter(relayed)).filter(|relayed| !relayed.is_empty());
            let members = self.cluster.roster.other_members().into_iter();
            let (unreachable, mut connected): (Vec<_>, Vec<_>) =
                members.partition(|node| self.cluster.peers.outage(*node).is_some());
            connected.push(self.cluster.node);
            let shards = self.cluster.host.shards();
            let quorums = shards.iter().filter_map(|replica| untold_quorum(replica, &connected));
            let mut quorums =
                Vec::from_iter(quorums.chain(untold_quorum(&self.cluster.catalog.replica(), &connected)));
            let mut witnesses = self.cluster.host.witnesses();
            witnesses
                .retain(|own| own.leads || own.leader_node.is_none_or(|leader| !connected.contains(&leader)));
            quorums.extend(witnesses.iter().map(|own| (own.shard, own.applied, Quorum::of(&own.membership))));

            Box::new(NodeReport {
                process,
                primaries,
                receiving,
                disk_full_s,
                omissions,
                relayed,
                unreachable: Some(unreachable),
                stops_replication: Some(!self.cluster.host.disk().allows(Purpose::Replication)),
                quorums: Some(quorums),
            })
        })
    }

    /// `None` if the replica does not lead.
    async fn primary_report<M: StateMachine>(&self, replica: &ReplicaHandle<M>) -> Option<PrimaryReport> {
        if !self.cluster.replicas.is_leader(replica) {
            return None;
        }
        let (shard, now) = (replica.shard(), self.cluster.clock.monotonic());
        let required = self.memory.lock().marks.required(shard, replica.commit_index().get(), now);
        let (progress, membership) = (replica.progress().await, replica.membership());
        let node = |voter: &ReplicaId| membership.nodes.get(voter).copied();
        let is_current = |voter: &&ReplicaId| progress.get(voter).is_some_and(|matched| *matched >= required);
        let acknowledged = |voter: &ReplicaId| {
            Some((*voter, node(voter)?, replica.commit_index().min(*progress.get(voter)?)))
        };
        let copies = membership.copies();
        // With an even number of replicas, one stays a learner, and is a copy like the others.
        let is_placed = |placed: &[catalog::ReplicaPlacement]| placed.len() == copies.len();
        let catalog = self.cluster.catalog.copy();
        let has_lasting_learner =
            membership.learners.iter().filter(|learner| copies.contains(learner)).count() == 1
                && copies.len() <= catalog.replicas_wanted()
                && catalog.placed(shard).is_some_and(is_placed);
        let learners = || membership.learners.iter().filter(|_| has_lasting_learner);
        let current = || {
            membership
                .voters
                .iter()
                .chain(learners())
                .filter(|member| copies.contains(member))
                .filter(is_current)
        };
        let witness = membership.voters.iter().find(|voter| membership.is_witness(**voter));
        (!progress.is_empty()).then(|| PrimaryReport {
            shard,
            term: replica.term().get(),
            voters: membership.voters.iter().filter_map(node).collect(),
            up_to_date: current().filter_map(node).collect(),
            witness: witness.and_then(|voter| Some((*voter, node(voter)?, is_current(&voter)))),
            documents: 0,
            bytes: 0,
            acknowledged: Some(current().filter_map(acknowledged).collect()),
        })
    }
}

/// See [`NodeReport::quorums`].
fn untold_quorum<M: StateMachine>(
    replica: &ReplicaHandle<M>,
    connected: &[NodeId],
) -> Option<(ShardId, LogIndex, Quorum)> {
    let membership = replica.membership();
    let is_untold = match replica.leader_node() {
        Some(leader) => {
            // The node of the last known leader may also have been replaced or removed.
            !connected.contains(&leader)
                || replica.leader() == Some(replica.replica()) && membership.is_joint()
        }
        None => true,
    };
    is_untold.then(|| (replica.shard(), replica.applied_index(), Quorum::of(&membership)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_may_lack_neither_old_nor_many_entries() {
        let mut marks = CommitMarks::default();
        for (seconds, committed, required) in [(10, 50, 1), (12, 60, 1), (16, 70, 50), (17, 5_000, 4_000)] {
            let now = MonoTime(Duration::from_secs(seconds));
            assert_eq!(marks.required(ShardId(2), committed, now), LogIndex(required));
        }
    }
}
