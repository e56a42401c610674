//! Who may talk to this node, and how it talks to others.
//!
//! All connections between nodes have TLS, with a certificate on both sides ([`tls::NodeTls`]). There are two exceptions:
//! - A node that is joining has no certificate yet. It can only greet, introduce itself and join.
//! - Connections without TLS are allowed until every node of the cluster has a certificate, because the first release issued
//!   none. After that, existing ones end as soon as something arrives on them.
//!
//! `server` creates a [`Security`], and updates it when the catalog changes.

use std::collections::BTreeSet;
use std::net::IpAddr;

use base::NodeId;
use tls::{Expected, NodeTls, Peer, node_name};
use tokio::sync::watch;
use tonic::Status;

use crate::callers::Callers;
use crate::fence::{Admitted, Fence};
use crate::messages::hello::{Hello, Identity};

/// What the catalog says about the connections between nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberSecurity {
    /// Whether every node has a certificate, so that connections without TLS are refused.
    pub is_tls_only: bool,
    /// The nodes that have left the cluster. They get no answer, although their certificates are still valid.
    pub removed: BTreeSet<NodeId>,
}

/// This node's TLS configuration, and its rules for accepting peers.
#[derive(Debug)]
pub struct Security {
    tls: NodeTls,
    members: watch::Sender<MemberSecurity>,
    callers: Callers,
    fence: Fence,
}

/// The other end of a connection that was accepted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Caller {
    pub(crate) address: Option<IpAddr>,
    /// Whether the connection has no TLS.
    pub(crate) is_plain: bool,
    pub(crate) peer: Peer,
}

impl Security {
    /// The security of a node that knows no others.
    pub fn new(tls: NodeTls) -> Security {
        Security {
            tls,
            members: watch::Sender::default(),
            callers: Callers::default(),
            fence: Fence::default(),
        }
    }

    /// The certificates.
    pub fn tls(&self) -> &NodeTls {
        &self.tls
    }

    /// The check for old directories, copies and nodes that were given up.
    pub fn fence(&self) -> &Fence {
        &self.fence
    }

    /// Who has called this node.
    pub fn callers(&self) -> &Callers {
        &self.callers
    }

    /// Whether a caller is this member, as far as the cluster can check it.
    pub(crate) fn is_member(&self, caller: &Caller, cluster_id: &str, node: NodeId) -> bool {
        let is_proven = caller.is_plain || caller.peer.is_called(&node_name(cluster_id, node));
        is_proven && !self.members.borrow().removed.contains(&node)
    }

    /// Sets what the catalog says. Connections with removed nodes end.
    pub fn set_members(&self, members: MemberSecurity) {
        self.members.send_if_modified(|current| {
            let is_new = *current != members;
            *current = members;
            is_new
        });
    }

    /// Whether connections without TLS are refused.
    pub(crate) fn is_tls_only(&self) -> bool {
        self.members.borrow().is_tls_only
    }

    /// Whom to expect at the address of a node of the cluster. `None` until this node has a certificate.
    pub(crate) fn expected(&self, own: &Identity, peer: NodeId) -> Option<Expected> {
        self.tls.has_certificate().then(|| Expected::Node(node_name(&own.cluster_id, peer)))
    }

    /// Waits until a node has left the cluster.
    pub(crate) async fn removed(&self, node: NodeId) {
        let mut members = self.members.subscribe();
        let has_left = members.wait_for(|members| members.removed.contains(&node)).await.is_ok();
        if !has_left {
            // The node is stopping, which ends its connections in another way.
            std::future::pending::<()>().await;
        }
    }
}

/// Decides whether a stream of another node is served.
pub(crate) struct StreamCheck<'s> {
    pub(crate) identity: Identity,
    security: &'s Security,
    caller: Caller,
}

impl<'s> StreamCheck<'s> {
    /// Refuses callers without a certificate, before anything that they send is read.
    pub(crate) fn new(
        identity: Identity,
        security: &'s Security,
        caller: Caller,
    ) -> Result<StreamCheck<'s>, Status> {
        if !caller.is_plain && !caller.peer.has_certificate() {
            return Err(Status::unauthenticated("a certificate of the cluster is required"));
        }
        Ok(StreamCheck { identity, security, caller })
    }

    /// Checks the first message, which must match the certificate. Returns who the other node is.
    pub(crate) fn hello(&self, hello: Option<Hello>) -> Result<(NodeId, Admitted), Status> {
        let (from, _) = self.identity.check(hello.clone())?;
        let name = node_name(&self.identity.cluster_id, from);
        if !self.caller.is_plain && !self.caller.peer.is_called(&name) {
            return Err(Status::unauthenticated(format!(
                "the certificate is not that of {}",
                self.security.fence.name_of(from)
            )));
        }
        // First, because its refusals tell a removed node why it must stop.
        let admitted =
            hello.map(|hello| self.security.fence.check(&hello, !self.caller.is_plain)).transpose()?;
        if self.security.members.borrow().removed.contains(&from) {
            return Err(Status::permission_denied(format!(
                "{} was removed from the cluster",
                self.security.fence.name_of(from)
            )));
        }
        Ok((from, admitted.unwrap_or_default()))
    }
}
