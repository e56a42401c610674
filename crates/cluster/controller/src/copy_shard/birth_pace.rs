//! Keeps the sorts and snapshots of unborn targets ahead of the inserts into their sources, once the scan has ended.
//!
//! The primary of a source (`feed`) asks the builders' nodes for their progress, and gives it to its `CopyLead`, which slows the writers.
//! The next request says whether the work is urgent.
//!
//! Always holds: a source without inserts asks nobody. Urgency expires unless a source renews it, so a lost message or primary leaves none.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{NodeId, ShardId};
use catalog::Reshard;
use cluster::peer::{BirthProgressRequest, PeerReply, PeerRequest};
use futures::future::join_all;
use replica::pace::{CopyLead, Kind};
use tokio::time::Instant;

use super::ReshardCopies;
use crate::loads::replica_size;

const ASK_INTERVAL: Duration = Duration::from_millis(500);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// It lasts until the next request, also if another node has not answered.
const URGENCY: Duration = ASK_INTERVAL.saturating_add(ANSWER_TIMEOUT);

/// What a source remembers between its requests.
#[derive(Default)]
pub(super) struct BirthPace {
    /// When it last asked, and whether the answers have made the work urgent.
    last: Option<(Instant, bool)>,
    reported: BTreeMap<ShardId, u64>,
}

impl BirthPace {
    /// Asks the builders of a group's targets, if that is due.
    pub(super) async fn follow(&mut self, copies: &ReshardCopies, group: &Reshard, lead: &mut CopyLead) {
        if self.last.is_some_and(|(asked, _)| asked.elapsed() < ASK_INTERVAL) || !lead.has_writers() {
            return;
        }
        let (now, is_urgent) = (Instant::now(), self.last.is_some_and(|(_, is_urgent)| is_urgent));
        let mut builders = BTreeMap::<NodeId, Vec<ShardId>>::new();
        for target in &group.targets {
            if let Some(node) = target.builder_node() {
                builders.entry(node).or_default().push(target.shard);
            }
        }
        let ask = |(node, targets)| copies.ask_builders(node, BirthProgressRequest { targets, is_urgent });
        let passed = self.advance(join_all(builders.into_iter().map(ask)).await.concat());
        // Each document is passed once for each replica: by the sort, or by a snapshot.
        let passes = group.targets.iter().map(|target| target.replicas.len()).fold(1, usize::max);
        self.last = Some((now, lead.built(passed as usize / passes / group.sources.len())));
    }

    /// The documents that were passed since the last answers. A number falls when its sort or snapshot has ended.
    fn advance(&mut self, answers: Vec<(ShardId, u64)>) -> u64 {
        let more = |(target, done): (ShardId, u64)| {
            done.saturating_sub(self.reported.insert(target, done).unwrap_or(0))
        };
        answers.into_iter().map(more).fold(0, u64::saturating_add)
    }
}

impl ReshardCopies {
    /// Empty if the node does not answer.
    async fn ask_builders(&self, node: NodeId, request: BirthProgressRequest) -> Vec<(ShardId, u64)> {
        let done = if node == self.cluster.node {
            self.birth_progress(&request).await
        } else {
            match self
                .cluster
                .roster
                .ask_within(node, PeerRequest::BirthProgress(request.clone()), ANSWER_TIMEOUT)
                .await
            {
                Ok(PeerReply::BirthProgress(done)) => done,
                _ => Vec::new(),
            }
        };
        request.targets.into_iter().zip(done).collect()
    }

    /// For each target, the documents that its running sort or snapshots on this node have passed together. Hurries them on request.
    pub async fn birth_progress(&self, request: &BirthProgressRequest) -> Vec<u64> {
        let host = &self.cluster.host;
        let (tasks, mut all) = (host.scheduler().tasks(), Vec::new());
        for &target in &request.targets {
            if request.is_urgent {
                host.scheduler().hurry_target(target, URGENCY);
            }
            let size = match host.shard(target) {
                Some(replica) => replica_size(&self.cluster, &replica).await,
                None => None,
            };
            let passed = tasks.iter().filter(|task| task.shard == Some(target)).filter_map(|task| {
                let documents = match task.kind {
                    Kind::Reshard => task.total?,
                    Kind::SnapshotSent => size?.0,
                    _ => return None,
                };
                Some((task.done? * documents as f64) as u64)
            });
            all.push(passed.sum());
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_goes_on_when_a_snapshot_follows_the_sort_or_an_answer_is_missing() {
        let (mut pace, one, other) = (BirthPace::default(), ShardId(7), ShardId(8));
        assert_eq!(pace.advance(vec![(one, 900), (other, 100)]), 1_000);
        assert_eq!(pace.advance(vec![(one, 0)]), 0);
        assert_eq!(pace.advance(vec![(one, 50), (other, 300)]), 250);
    }
}
