//! The messages with which a node finds a cluster and joins it.

use std::collections::BTreeMap;
use std::fmt;

use base::versions::Versions;
use base::{Error, NodeId};
use catalog::Protections;
use minicbor::bytes::ByteVec;
use minicbor::{Decode, Encode};

/// The request of a node that wants to join.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct JoinRequest {
    /// Its name in its configuration.
    #[n(0)]
    pub name: String,
    /// Where clients reach it, `host:port`.
    #[n(1)]
    pub listen: String,
    /// Where other nodes reach it, `host:port`.
    #[n(2)]
    pub peer: String,
    /// Its roles.
    #[n(3)]
    pub roles: Vec<String>,
    /// Its location (zone, rack).
    #[n(4)]
    pub labels: BTreeMap<String, String>,
    /// The version of its program.
    #[n(5)]
    pub version: String,
    /// The name of the cluster that it expects. `None` for any.
    #[n(6)]
    pub cluster_name: Option<String>,
    /// Random and not empty. If the request is repeated, the token identifies the node that was already added.
    #[n(7)]
    pub token: String,
    /// The versions of a cluster that it supports.
    #[n(8)]
    pub versions: Versions,
    /// The public key for its certificate (SubjectPublicKeyInfo).
    #[n(9)]
    pub public_key: Option<ByteVec>,
    /// The secret of its invitation.
    #[n(10)]
    pub secret: Option<InvitationSecret>,
    /// The protections that it uses and waives. Clusters before version 27 ignore them.
    #[n(11)]
    pub protections: Option<Protections>,
}

/// The request of a node that cannot use its data directory. It needs no invitation, but the node's certificate.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct ReplaceRequest {
    /// Its id.
    #[n(0)]
    pub(crate) former: NodeId,
    /// The empty node that takes its place.
    #[n(1)]
    pub(crate) successor: JoinRequest,
}

/// The secret of an invitation.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub struct InvitationSecret(#[n(0)] pub ByteVec);

/// Never shows the secret.
impl fmt::Debug for InvitationSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("InvitationSecret")
    }
}

/// What the connection shows about a node that wants to join.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Applicant {
    /// Whether it has what the operator has given to all nodes: see [`tls::Admission`].
    pub is_admitted: bool,
    /// Whether it runs on this machine, and connects over loopback.
    pub is_local: bool,
}

/// What a node must know after it has joined.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct JoinReply {
    /// The id of the cluster.
    #[n(0)]
    pub cluster_id: String,
    /// The id of the node that has joined.
    #[n(1)]
    pub node: NodeId,
    /// The addresses of the other nodes, `host:port`.
    #[n(2)]
    pub peers: BTreeMap<NodeId, String>,
    /// The certificate for the public key of the request, followed by those that lead to the cluster's authority. Empty
    /// while the cluster has no authority.
    #[cbor(n(3), default)]
    pub certificates: Vec<ByteVec>,
}

/// The outcome of a join.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub(crate) enum JoinAnswer {
    /// The node was added.
    #[n(0)]
    Joined(#[n(0)] JoinReply),
    /// The node was refused.
    #[n(1)]
    Refused(#[cbor(n(0), with = "document::cbor")] Error),
}

/// Asks the node at an address to identify itself.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct GreetRequest {}

/// The identity of the node at an address.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Greeting {
    /// The cluster of the node. `None` if it belongs to none.
    #[n(0)]
    pub cluster_id: Option<String>,
    /// Its id in the cluster.
    #[n(1)]
    pub node: Option<NodeId>,
    /// Its name in its configuration.
    #[n(2)]
    pub name: String,
    /// The version of its program.
    #[n(3)]
    pub version: String,
    /// Whether its data directory is empty.
    #[n(4)]
    pub empty: bool,
    /// The versions of a cluster that it supports. Since version 29.
    #[n(5)]
    pub versions: Option<Versions>,
}
