//! Communication between nodes over gRPC: Raft messages, requests of routers, snapshots, and joining a cluster.
//!
//! `server` creates one [`Network`], which has the connections to all other nodes, and calls [`serve`], which passes
//! their messages to its [`Service`]. Always holds:
//! - Messages from a network are checked when they are decoded (`base::cbor`), and never cause a panic.
//! - Every queue has a limit (`base::limits`).
//! - No wait for a peer is endless: it ends when the peer no longer answers pings.
//!
//! The path of a message:
//! 1. [`Network`] finds the `link` to the other node, which reconnects whenever its connection ends. A connection
//!    starts with a `hello`. It is refused if the other node belongs to another cluster, supports no common version,
//!    or is not the expected node, or if it runs on an old or copied directory (`fence`).
//! 2. Outgoing messages wait in the link's `lane`. Whenever the connection accepts a frame, all waiting messages
//!    share it (`replica::batching`). If there is no room, a Raft message is dropped, and a request waits. When a connection ends, its lane
//!    is closed and the requests in it fail at once. Their callers decide whether to retry.
//! 3. The other node (`server`, `incoming`) passes Raft messages to its service in order, and runs each request in a
//!    task of its own. Replies return on the same stream, as soon as they are ready.
//! 4. Large frames must cause no election. So heartbeats and votes have a second lane and stream on a second
//!    connection, and pings a third stream there. A peer that is silent for too long is considered dead: both
//!    connections end, and the link reconnects. Pings also measure the `round_trip`, with which timeouts grow.
//!
//! While a link is broken, a third node carries its connections (`relay`).
//!
//! Connections have TLS with certificates on both sides (`security`, `connection`).
//!
//! Every frame contains its sender's clock. A node whose clock is too far ahead is refused (`clock`).
//!
//! Snapshots (`snapshot`) have connections of their own and a limited rate, so that they delay nothing else.

// Messages and their encoding.
mod codec;
mod messages;
pub mod fuzz;

// What a node knows of the others, and whom it admits.
mod clock;
mod pieces;
mod presence;
mod round_trip;
mod fence;
mod callers;
mod security;

// Connections, and the gRPC methods on them.
mod task_group;
mod connection;
mod grpc;
mod relay;

// What a node does with the messages that it receives, as a trait.
mod service;

// The lasting connection to another node.
mod lane;
mod context;
mod snapshot_slots;
mod link;

// Calls with a connection of their own.
mod member;
mod introduction;
mod snapshot;

// The two sides of a node: it calls all others, and serves them.
mod network;
mod incoming;
mod server;

#[cfg(test)]
mod tests;

pub use callers::{Call, Callers};
pub use context::{NetworkOptions, SnapshotCounts};
pub use fence::{Fence, FenceCause, Local};
pub use introduction::Introducer;
pub use lane::FrameCounts;
pub use link::PeerHealth;
pub use member::{greet, join, replace, runs_earlier_release};
pub use messages::hello::Identity;
pub use messages::member::{Applicant, Greeting, InvitationSecret, JoinReply, JoinRequest};
pub use network::Network;
pub use presence::Presence;
pub use security::{MemberSecurity, Security};
pub use server::serve;
pub use service::Service;
