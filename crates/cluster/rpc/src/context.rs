//! What the links of a node and its senders of snapshots share: identity, options and counters.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use base::versions::AtomicClusterVersion;
use base::{Entropy, HybridClock, NodeId};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::connection::Destination;
use crate::lane::FrameCounts;
use crate::messages::hello::{Hello, Identity};
use crate::presence::Presence;
use crate::relay::{OPENING_ROUND_TRIPS, Relay};
use crate::security::Security;

/// The timing of a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NetworkOptions {
    /// The interval between pings to a peer that sends nothing else.
    pub ping_every: Duration,
    /// How long a peer may be silent before its connection ends. A single connection may be silent for twice as long
    /// while the peer is heard on others. This is also the timeout for each step of connecting. The round trip is added.
    pub dead_after: Duration,
}

impl Default for NetworkOptions {
    fn default() -> NetworkOptions {
        NetworkOptions { ping_every: Duration::from_millis(200), dead_after: Duration::from_secs(1) }
    }
}

/// The snapshots that this node has tried to send since it started, for the metrics page.
#[derive(Debug, Default)]
pub struct SnapshotCounts {
    /// Number of snapshots that have arrived.
    pub sent: AtomicU64,
    /// Number of attempts that failed.
    pub failed: AtomicU64,
    /// Bytes of keys and values that were sent, including those of failed attempts.
    pub bytes: AtomicU64,
}

/// What all links of a node share.
pub(crate) struct Context {
    pub(crate) identity: Identity,
    pub(crate) clock: Arc<HybridClock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) options: NetworkOptions,
    pub(crate) snapshots: SnapshotCounts,
    pub(crate) frames: Arc<FrameCounts>,
    pub(crate) presence: Arc<Presence>,
    pub(crate) security: Arc<Security>,
    /// Whether another node has last refused this one because it was removed from the cluster.
    pub(crate) is_removed: AtomicBool,
    /// The version of the cluster, as far as this node knows.
    pub(crate) version: AtomicClusterVersion,
    /// Notified when another node is connected, lost or restarted.
    pub(crate) news: Notify,
    /// The start of the ping intervals. All links ping at the same moments, so that an idle node wakes up only once
    /// for all of them.
    pub(crate) started: Instant,
}

impl Context {
    /// What a message to users calls a node.
    pub(crate) fn name_of(&self, node: NodeId) -> String {
        self.security.fence().name_of(node)
    }

    /// This node's hello to another one.
    pub(crate) fn hello(&self, peer: NodeId) -> Hello {
        self.security.fence().complete(self.identity.hello(peer))
    }

    /// A node of the cluster.
    pub(crate) fn destination(&self, peer: NodeId, address: &str) -> Destination {
        Destination {
            address: address.to_owned(),
            security: self.security.clone(),
            expected: self.security.expected(&self.identity, peer),
            is_plain_allowed: !self.security.is_tls_only(),
            tunnel: None,
        }
    }

    /// The same through a relay. Without a direct link to that, the connection is direct.
    pub(crate) fn destination_through(
        &self,
        relay: Option<NodeId>,
        peer: NodeId,
        address: &str,
    ) -> Destination {
        let tunnel = relay.and_then(|relay| self.relay(relay, peer)).map(|relay| Arc::new(relay) as _);
        Destination { tunnel, ..self.destination(peer, address) }
    }

    /// The time that a relay adds to the opening of a connection.
    pub(crate) fn way_to(&self, relay: Option<NodeId>) -> Duration {
        let link =
            relay.and_then(|relay| self.presence.direct().into_iter().find(|(_, node)| *node == relay));
        link.map_or(Duration::ZERO, |(round_trip, _)| round_trip * OPENING_ROUND_TRIPS)
    }

    /// The way to a node through another one, if this node has a direct link to that.
    pub(crate) fn relay(&self, node: NodeId, to: NodeId) -> Option<Relay> {
        let destination = self.destination(node, &self.presence.direct_address(node)?);
        Some(Relay { destination, hello: self.hello(node), to })
    }
}
