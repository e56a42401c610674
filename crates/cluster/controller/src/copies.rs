//! What nodes ask each other about their copies of shards: for repairs, for scrubs, and for the cluster's health.
//!
//! Always holds: an answer says what the node has now, needs no quorum, and changes no data. Only the news of a damaged
//! leader wakes a quiesced group.

use std::sync::Arc;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{LogIndex, NodeId, ReplicaId};
use bytes::Bytes;
use cluster::peer::{CopyReply, CopyRequest, DigestReport, GroupReport, PeerReply, PeerRequest};
use cluster::{Cluster, survey};
use replica::pace::{Kind, Priority, Task};
use replica::{Membership, ReplicaHandle, StateMachine, WitnessStatus};

use crate::scrub_state::ScrubState;

/// How long the answer with a digest may be held back for the clients of this node.
const DIGEST_PAUSE_MAX: Duration = Duration::from_secs(1);

/// Asks and answers these requests.
pub struct Copies {
    cluster: Arc<Cluster>,
    scrub: Arc<ScrubState>,
}

impl Copies {
    pub fn new(cluster: &Arc<Cluster>, scrub: &Arc<ScrubState>) -> Copies {
        Copies { cluster: Arc::clone(cluster), scrub: Arc::clone(scrub) }
    }

    /// Asks a node, which may be this one. Fails with the reason why it has not answered.
    pub async fn ask(
        &self,
        node: NodeId,
        request: CopyRequest,
        timeout: Duration,
    ) -> Result<CopyReply, String> {
        if node == self.cluster.node {
            return Ok(self.serve(request).await);
        }
        match self.cluster.roster.ask_within(node, PeerRequest::Copies(request), timeout).await {
            Ok(PeerReply::Copies(reply)) => Ok(*reply),
            other => Err(survey::reason(other)),
        }
    }

    /// Answers a request.
    pub async fn serve(&self, request: CopyRequest) -> CopyReply {
        let host = &self.cluster.host;
        match request {
            CopyRequest::Held => {
                let catalog = self.cluster.catalog.replica();
                let shards =
                    host.shards().into_iter().map(|replica| (replica.replica(), replica.last_index()));
                let witnesses =
                    host.witnesses().into_iter().map(|witness| (witness.replica, witness.last_index));
                CopyReply::Held(
                    shards.chain(witnesses).chain([(catalog.replica(), catalog.last_index())]).collect(),
                )
            }
            CopyRequest::Damaged(lost) => {
                lost.iter().for_each(|(shard, replica)| host.replica_lost(*shard, *replica));
                let here = lost.iter().filter_map(|(shard, _)| host.shard(*shard));
                let witnesses = lost.iter().filter_map(|(shard, _)| host.witness(*shard));
                CopyReply::Groups {
                    running: here
                        .map(|replica| group_report(&replica))
                        .chain(witnesses.map(witness_report))
                        .collect(),
                    damaged: host.damaged().iter().map(|damage| damage.name.replica).collect(),
                }
            }
            CopyRequest::Digest { shard, index, start } => {
                let task = host.scheduler().begin(Kind::Scrub, Some(shard));
                // An operator may be waiting for the other node.
                task.set_priority(Priority::Routine);
                let report = match host.shard(shard) {
                    Some(replica) => digest_report(&task, &replica, Some(index), start).await,
                    None if shard == CATALOG_SHARD => {
                        digest_report(&task, &self.cluster.catalog.replica(), Some(index), start).await
                    }
                    None => None,
                };
                let _ = tokio::time::timeout(DIGEST_PAUSE_MAX, task.pace(0)).await;
                report.map_or(CopyReply::Nothing, CopyReply::Digest)
            }
            CopyRequest::Suspect(shard) => {
                self.scrub.compare_soon(shard);
                CopyReply::Nothing
            }
            CopyRequest::Scrub => {
                self.scrub.scrub_here().await.map_or(CopyReply::Nothing, CopyReply::Scrubbed)
            }
        }
    }
}

/// `None` if the replica has stopped.
pub(crate) async fn digest_report<M: StateMachine>(
    task: &Task,
    replica: &ReplicaHandle<M>,
    index: Option<LogIndex>,
    start: Bytes,
) -> Option<DigestReport> {
    let digest = replica.digest(task, index, start).await.ok()?;
    Some(DigestReport { replica: replica.replica(), applied: replica.applied_index(), digest })
}

pub(crate) fn group_report<M: StateMachine>(replica: &ReplicaHandle<M>) -> GroupReport {
    GroupReport {
        shard: replica.shard(),
        replica: replica.replica(),
        commit: replica.commit_index(),
        leads: replica.leader() == Some(replica.replica()),
        voters: voter_lists(&replica.membership()),
    }
}

/// It never claims to lead, because no copy can be rebuilt from it.
fn witness_report(witness: WitnessStatus) -> GroupReport {
    let WitnessStatus { shard, replica, commit, membership, .. } = witness;
    GroupReport { shard, replica, commit, leads: false, voters: voter_lists(&membership) }
}

fn voter_lists(membership: &Membership) -> Vec<Vec<ReplicaId>> {
    [&membership.voters, &membership.voters_outgoing]
        .into_iter()
        .filter(|voters| !voters.is_empty())
        .cloned()
        .collect()
}
