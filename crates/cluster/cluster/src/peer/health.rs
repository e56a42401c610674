//! What a node reports for the health of the cluster (`controller::health`).

use base::{LogIndex, NodeId, ReplicaId, ShardId};
use bson::Document;
use fulltext::Omissions;
use minicbor::{Decode, Encode};

/// The report of a node.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct NodeReport {
    /// The description of its process.
    #[cbor(n(0), with = "document::cbor")]
    pub process: Document,
    /// The groups that it leads, including the catalog's.
    #[n(1)]
    pub primaries: Vec<PrimaryReport>,
    /// The shards whose snapshots it is receiving, with the bytes so far.
    #[n(2)]
    pub receiving: Vec<(ShardId, u64)>,
    /// For how many seconds its disk has been too full for writes.
    #[n(3)]
    pub disk_full_s: Option<u64>,
    /// Those in the shards that it leads, if there are any.
    #[n(5)]
    pub omissions: Option<Vec<IndexOmissions>>,
    /// The nodes that it reaches only through another one, each with that relay.
    #[n(6)]
    pub relayed: Option<Vec<(NodeId, NodeId)>>,
    /// The nodes to which it has no connection.
    #[n(7)]
    pub unreachable: Option<Vec<NodeId>>,
    /// Whether its disk is also too full for the entries of primaries on other nodes.
    #[n(8)]
    pub stops_replication: Option<bool>,
    /// The groups whose voters no [`PrimaryReport`] tells in full, because they are changing or the node reaches no leader. Each has
    /// the applied index of the node's replica.
    #[n(9)]
    pub quorums: Option<Vec<(ShardId, LogIndex, Quorum)>>,
}

/// The nodes whose votes a group counts.
#[derive(Clone, Debug, Default, Encode, Decode)]
#[cbor(map)]
pub struct Quorum {
    /// The voters.
    #[n(0)]
    pub voters: Vec<NodeId>,
    /// The old voters of a joint configuration, of which the group needs a majority too.
    #[n(1)]
    pub outgoing: Vec<NodeId>,
}

impl Quorum {
    /// The quorum that a replica knows.
    pub fn of(membership: &replica::Membership) -> Quorum {
        let nodes = |voters: &[ReplicaId]| {
            voters.iter().filter_map(|voter| membership.nodes.get(voter).copied()).collect()
        };
        Quorum { voters: nodes(&membership.voters), outgoing: nodes(&membership.voters_outgoing) }
    }

    /// The quorum to assume for a shard of which only the placement is known. While replicas move, its oldest ones may still be the
    /// voters: a shard without a majority gets new places too, but never moves there.
    pub fn of_placed(shard: &catalog::ShardPlacement) -> Quorum {
        let mut members = Vec::from_iter(shard.all_members());
        members.sort_by_key(|member| member.replica);
        let voters = Vec::from_iter(shard.replicas.iter().chain(&shard.witness).map(|replica| replica.node));
        let oldest = members.iter().take(if members.len() == voters.len() { 0 } else { voters.len() });
        Quorum { voters, outgoing: oldest.map(|replica| replica.node).collect() }
    }

    /// Each set of nodes of which the group needs a majority.
    pub fn sets(&self) -> impl Iterator<Item = &Vec<NodeId>> {
        std::iter::once(&self.voters).chain(Some(&self.outgoing).filter(|outgoing| !outgoing.is_empty()))
    }

    /// Whether the nodes that count are enough to elect a leader and to commit.
    pub fn is_met(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.sets().all(|set| 2 * set.iter().filter(|node| counts(**node)).count() > set.len())
    }
}

/// The documents of one shard that a search index has only in part.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct IndexOmissions {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// The name of the index.
    #[n(1)]
    pub index: String,
    /// The documents.
    #[n(2)]
    pub omissions: Omissions,
}

/// A group as its leader sees it.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct PrimaryReport {
    /// The shard.
    #[n(0)]
    pub shard: ShardId,
    /// The leader's term.
    #[n(1)]
    pub term: u64,
    /// The nodes whose replicas vote.
    #[n(2)]
    pub voters: Vec<NodeId>,
    /// Those of them whose copies are up to date, with the learner of an even number of replicas.
    #[n(3)]
    pub up_to_date: Vec<NodeId>,
    /// The number of documents.
    #[n(4)]
    pub documents: u64,
    /// Their bytes.
    #[n(5)]
    pub bytes: u64,
    /// The copies that are up to date, each with its node and the last committed entry that it has acknowledged.
    #[n(6)]
    pub acknowledged: Option<Vec<(ReplicaId, NodeId, LogIndex)>>,
    /// The witness among the voters, its node, and whether it is up to date.
    #[n(7)]
    pub witness: Option<(ReplicaId, NodeId, bool)>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_joint_quorum_needs_both_majorities() {
        let quorum = Quorum { voters: [1, 4, 5].map(NodeId).into(), outgoing: [1, 2, 3].map(NodeId).into() };
        let is_met = |up: [u32; 3]| quorum.is_met(|node| up.contains(&node.get()));
        assert_eq!([[1, 4, 5], [1, 2, 3], [1, 2, 4]].map(is_met), [false, false, true]);
    }
}
