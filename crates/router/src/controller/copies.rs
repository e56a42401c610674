//! What nodes ask each other about their copies of shards: for repairs, for scrubs, and for the cluster's health.
//!
//! Always holds: an answer says what the node has now, needs no quorum, and changes no data. Only the news of a damaged
//! leader wakes a quiesced group. Since the cluster's version 4.

use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::versions::SELF_REPAIR;
use base::{LogIndex, NodeId, ReplicaId, ShardId};
use bson::Document;
use bytes::Bytes;
use minicbor::{Decode, Encode};
use replica::scrub::Digest;
use replica::{ReplicaHandle, StateMachine};

use super::Controller;
use crate::peer::{PeerReply, PeerRequest};
use crate::survey;

/// A request about the copies of a node.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum CopyRequest {
    /// The running replicas of the node, including the catalog's.
    #[n(0)]
    Held,
    /// These replicas of the sender are damaged. Asks for the node's replicas of the same shards.
    #[n(1)]
    Damaged(#[n(0)] Vec<(ShardId, ReplicaId)>),
    /// The digest of a range of the node's replica of a shard, or of the catalog.
    #[n(2)]
    Digest {
        /// The shard.
        #[n(0)]
        shard: ShardId,
        /// The applied index at which it is wanted.
        #[n(1)]
        index: LogIndex,
        /// The first key.
        #[cbor(n(2), with = "base::cbor::bytes")]
        start: Bytes,
    },
    /// The node's replica of this shard differs from the sender's, so the node should compare it soon.
    #[n(3)]
    Suspect(#[n(0)] ShardId),
    /// Runs a scrub of the node, and waits for its end.
    #[n(4)]
    Scrub,
}

/// The reply to a [`CopyRequest`].
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub enum CopyReply {
    /// To `Held`: each replica with the last entry that it has.
    #[n(0)]
    Held(#[n(0)] Vec<(ReplicaId, LogIndex)>),
    /// To `Damaged`.
    #[n(1)]
    Groups {
        /// The replicas that run.
        #[n(0)]
        running: Vec<GroupReport>,
        /// All replicas of the node that are damaged.
        #[n(1)]
        damaged: Vec<ReplicaId>,
    },
    /// To `Digest`.
    #[n(2)]
    Digest(#[n(0)] DigestReport),
    /// To `Suspect`, and to `Digest` if the node has no running replica.
    #[n(3)]
    Nothing,
    /// To `Scrub`: the node's document in `psdb scrub --json`.
    #[n(4)]
    Scrubbed(#[cbor(n(0), with = "document::cbor")] Document),
}

/// A group as one of its running replicas sees it.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct GroupReport {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// The replica that reports.
    #[n(1)]
    pub replica: ReplicaId,
    /// Its commit index.
    #[n(2)]
    pub commit: LogIndex,
    /// Whether it leads, as far as it knows.
    #[n(3)]
    pub leads: bool,
    /// The voters. During a change of several voters there are two lists, and each needs its majority.
    #[n(4)]
    pub voters: Vec<Vec<ReplicaId>>,
}

/// What a replica says when it is asked for a digest.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct DigestReport {
    /// The replica.
    #[n(0)]
    pub replica: ReplicaId,
    /// The index that it has applied by now.
    #[n(1)]
    pub applied: LogIndex,
    /// `None` if it had no view at the wanted index.
    #[n(2)]
    pub digest: Option<Digest>,
}

impl Controller {
    /// Whether all nodes understand a [`CopyRequest`].
    pub(super) fn may_ask_for_copies(&self) -> bool {
        self.cluster.catalog_copy().cluster().version >= SELF_REPAIR
    }

    /// Asks a node, which may be this one. Fails with the reason why it has not answered.
    pub(super) async fn ask_copies(
        &self,
        node: NodeId,
        request: CopyRequest,
        timeout: Duration,
    ) -> Result<CopyReply, String> {
        if node == self.cluster.node {
            return Ok(self.serve_copies(request).await);
        }
        match self.cluster.ask_node_within(node, PeerRequest::Copies(request), timeout).await {
            Ok(PeerReply::Copies(reply)) => Ok(*reply),
            other => Err(survey::reason(other)),
        }
    }

    /// Answers a request.
    pub(crate) async fn serve_copies(&self, request: CopyRequest) -> CopyReply {
        let host = &self.cluster.host;
        match request {
            CopyRequest::Held => {
                let catalog = self.cluster.catalog_replica();
                let shards =
                    host.shards().into_iter().map(|replica| (replica.replica(), replica.last_index()));
                CopyReply::Held(shards.chain([(catalog.replica(), catalog.last_index())]).collect())
            }
            CopyRequest::Damaged(lost) => {
                lost.iter().for_each(|(shard, replica)| host.replica_lost(*shard, *replica));
                let here = lost.iter().filter_map(|(shard, _)| host.shard(*shard));
                CopyReply::Groups {
                    running: here.map(|replica| group_report(&replica)).collect(),
                    damaged: host.damaged().iter().map(|damage| damage.name.replica).collect(),
                }
            }
            CopyRequest::Digest { shard, index, start } => {
                let report = match host.shard(shard) {
                    Some(replica) => digest_report(&replica, Some(index), start).await,
                    None if shard == CATALOG_SHARD => {
                        digest_report(&self.cluster.catalog_replica(), Some(index), start).await
                    }
                    None => None,
                };
                report.map_or(CopyReply::Nothing, CopyReply::Digest)
            }
            CopyRequest::Suspect(shard) => {
                self.compare_soon(shard);
                CopyReply::Nothing
            }
            CopyRequest::Scrub => self.scrub_here().await.map_or(CopyReply::Nothing, CopyReply::Scrubbed),
        }
    }
}

/// `None` if the replica has stopped.
pub(super) async fn digest_report<M: StateMachine>(
    replica: &ReplicaHandle<M>,
    index: Option<LogIndex>,
    start: Bytes,
) -> Option<DigestReport> {
    let digest = replica.digest(index, start).await.ok()?;
    Some(DigestReport { replica: replica.replica(), applied: replica.applied_index(), digest })
}

pub(super) fn group_report<M: StateMachine>(replica: &ReplicaHandle<M>) -> GroupReport {
    let membership = replica.membership();
    let voters = [&membership.voters, &membership.voters_outgoing];
    GroupReport {
        shard: replica.shard(),
        replica: replica.replica(),
        commit: replica.commit_index(),
        leads: replica.leader() == Some(replica.replica()),
        voters: voters.into_iter().filter(|voters| !voters.is_empty()).cloned().collect(),
    }
}

impl GroupReport {
    /// Whether the replicas for which `counts` holds are a majority of the group.
    pub(super) fn has_majority(&self, counts: impl Fn(ReplicaId) -> bool) -> bool {
        let is_won = |voters: &Vec<ReplicaId>| {
            2 * voters.iter().filter(|voter| counts(**voter)).count() > voters.len()
        };
        self.voters.iter().all(is_won)
    }
}
