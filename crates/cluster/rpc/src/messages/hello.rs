//! The identity of a node, and the check of other nodes' identities.
//!
//! Always holds: a node accepts nothing from another cluster, nothing from a node without a common version, and
//! nothing that is meant for another node. A node that has lost its data directory returns with a new id, and what is
//! sent to its old id must not reach it.

use std::collections::BTreeMap;

use base::versions::{SUPPORTED, Versions};
use base::{BootId, NodeId};
use minicbor::{Decode, Encode};
use replica::history::{History, Mark};
use tonic::Status;

/// Maximum number of characters of another cluster's id in an error message.
const CLUSTER_ID_SHOWN: usize = 64;

/// The identity of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The id of its cluster.
    pub cluster_id: String,
    /// Its id in the cluster.
    pub node: NodeId,
    /// The id of its process.
    pub boot: BootId,
}

/// The first message of each side: who sends it, and to whom. Programs of all versions read it. Its fields and their
/// types never change, and fields are only added.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct Hello {
    /// The versions that the sender supports.
    #[n(0)]
    pub(crate) versions: Versions,
    /// The cluster.
    #[n(1)]
    pub(crate) cluster_id: String,
    /// The sending node.
    #[n(2)]
    pub(crate) node: NodeId,
    /// The id of its process, which is random and new at every start.
    #[n(3)]
    pub(crate) boot: BootId,
    /// The node that the sender expects to reach.
    #[n(4)]
    pub(crate) to: NodeId,
    /// The history of the sender's data directory. This and the following fields are for `fence`.
    #[n(8)]
    pub(crate) history: Option<History>,
    /// The newest mark of the receiver that the sender has seen.
    #[n(9)]
    pub(crate) seen: Option<Mark>,
    /// The recoveries in the sender's catalog, if it has a catalog.
    #[n(10)]
    pub(crate) recoveries: Option<Vec<i64>>,
    /// The sender's wall clock and times of expiry, in a stream of frames.
    #[n(11)]
    pub(crate) clocks: Option<base::clock_filter::ClockState>,
    /// The histories of the other nodes, also of former ones, as far as the sender knows them. Since version 27.
    #[n(12)]
    pub(crate) peer_histories: Option<BTreeMap<NodeId, History>>,
    /// Whether the sender knows a leader of the catalog. Since version 27.
    #[n(13)]
    pub(crate) has_leader: Option<bool>,
}

impl Identity {
    /// The hello to the node that should be `to`.
    pub(crate) fn hello(&self, to: NodeId) -> Hello {
        let cluster_id = self.cluster_id.clone();
        Hello {
            versions: SUPPORTED,
            cluster_id,
            node: self.node,
            boot: self.boot,
            to,
            history: None,
            seen: None,
            recoveries: None,
            clocks: None,
            peer_histories: None,
            has_leader: None,
        }
    }

    /// Checks the hello of another node, and returns who that is. Fails with `FailedPrecondition` and a sentence for
    /// the operator of the other node.
    pub(crate) fn check(&self, hello: Option<Hello>) -> Result<(NodeId, BootId), Status> {
        let hello = hello.ok_or_else(|| Status::invalid_argument("the first message has no hello"))?;
        // Until the hello is accepted, its ids may mean other nodes than in this cluster.
        let [node, other, meant] = [self.node, hello.node, hello.to].map(catalog::Catalog::unnamed);
        if !SUPPORTED.overlaps(hello.versions) {
            return Err(Status::failed_precondition(incompatible(&node, SUPPORTED, &other, hello.versions)));
        }
        if hello.cluster_id != self.cluster_id {
            let cluster = &self.cluster_id;
            let other_cluster: String = hello.cluster_id.chars().take(CLUSTER_ID_SHOWN).collect();
            return Err(Status::failed_precondition(format!(
                "{node} belongs to cluster {cluster}, and {other} to cluster {other_cluster}"
            )));
        }
        if hello.to != self.node {
            return Err(Status::failed_precondition(format!("this is {node}, and {other} meant {meant}")));
        }
        if hello.node == self.node {
            return Err(Status::failed_precondition(format!("both ends are {node}")));
        }
        Ok((hello.node, hello.boot))
    }
}

/// The error for two nodes without a common version: which versions they support, and what to do.
fn incompatible(one: &str, ones: Versions, two: &str, twos: Versions) -> String {
    let (older, olders, newer, newers) = match ones.end_before(twos.min) {
        true => (one, ones, two, twos),
        false => (two, twos, one, ones),
    };
    let max = olders.max;
    format!(
        "{older} supports cluster {olders}, and {newer} cluster {newers}: upgrade {older}, or run a release on {newer} \
         that still supports version {max}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn identity(cluster_id: &str, node: u32) -> Identity {
        Identity { cluster_id: cluster_id.to_owned(), node: NodeId(node), boot: BootId(u64::from(node) * 7) }
    }

    #[test]
    fn only_a_hello_for_this_node_is_accepted() {
        let here = identity("blue", 1);
        let hello = identity("blue", 2).hello(NodeId(1));
        assert_eq!(here.check(Some(hello)).expect("meant"), (NodeId(2), BootId(14)));
        let refused = [
            None,
            Some(identity("green", 2).hello(NodeId(1))),
            Some(identity("blue", 2).hello(NodeId(3))),
            Some(identity("blue", 1).hello(NodeId(1))),
        ];
        for hello in refused {
            assert!(here.check(hello.clone()).is_err(), "{hello:?}");
        }
    }

    #[test]
    fn nodes_with_a_common_version_can_communicate() {
        let Versions { min, max } = SUPPORTED;
        let checked = |min, max| {
            let hello = Hello { versions: Versions { min, max }, ..identity("blue", 2).hello(NodeId(1)) };
            identity("blue", 1).check(Some(hello))
        };
        assert!(checked(min, max.next()).is_ok());
        assert!(checked(min.previous(), min).is_ok());
        let newer = checked(max.next(), max.next().next()).expect_err("too new");
        assert!(newer.message().contains("upgrade node #1"), "{newer}");
        let older = checked(min.previous(), min.previous()).expect_err("too old");
        assert!(older.message().contains("upgrade node #2"), "{older}");
    }
}
