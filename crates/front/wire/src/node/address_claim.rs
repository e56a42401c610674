//! Whether the clients at this node's address may mean another cluster.
//!
//! `server` stores that, and `other_cluster` turns the clients away.

use base::Result;

/// Why a node serves no clients until an operator decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Claim {
    /// Another cluster lists its address as that of a member.
    Member,
    /// Its clients list it beside the nodes of another cluster, and end too soon to be refused one by one.
    SharedClients,
}

impl Claim {
    /// What has happened, as the rest of a sentence.
    pub fn reason(self) -> &'static str {
        match self {
            Claim::Member => "another cluster lists the address of this node as that of a member",
            Claim::SharedClients => {
                "clients use this node together with a node of another cluster, which has other data"
            }
        }
    }

    /// The ways on.
    pub fn advice(self) -> &'static str {
        match self {
            Claim::Member => {
                "If this node should be that member, stop it, mount its volume or move its data directory away, and start it again; \
                 'psdb start --read-only' reads what was written here. If the other cluster is mistaken, run 'psdb node keep-address' \
                 on this node"
            }
            Claim::SharedClients => {
                "List only the nodes of one cluster in each connection string, and then run 'psdb node keep-address' on this node. To \
                 make one cluster of separate nodes, export their data, and start all but one on empty data directories with --join"
            }
        }
    }
}

/// Tells whether another cluster has claimed this node's address.
pub trait AddressClaim: std::fmt::Debug + Send + Sync + 'static {
    /// A claim on which no operator has decided. It is asked for every command.
    fn open_claim(&self) -> Option<Claim>;

    /// Opens [`Claim::SharedClients`], durably.
    fn note_shared_clients(&self);

    /// Rejects the open claims, durably, and returns the ids of the clusters that have called.
    fn reject(&self) -> Result<Vec<String>>;
}
