//! What nodes ask each other about the operations of their clients (`cluster::client_operations`).

use base::{NodeId, SessionId, UserId};
use minicbor::{Decode, Encode};

/// A request about the operations of clients.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub enum ClientRequest {
    /// Lists the running operations.
    #[n(0)]
    List {
        /// Whether to list idle connections too.
        #[n(0)]
        idle: bool,
    },
    /// Cancels the operation with this number.
    #[n(1)]
    Kill(#[n(0)] u64),
    /// Cancels the operations of these sessions and closes their cursors.
    #[n(2)]
    KillSessions(#[n(0)] SessionSelection),
    /// Lists what the profiler has recorded of operations on a database.
    #[n(3)]
    ListProfile(#[n(0)] String),
    /// Removes what the profiler has recorded of operations on a database.
    #[n(4)]
    ForgetProfile(#[n(0)] String),
    /// Lists how much time commands have spent on each collection.
    #[n(5)]
    ListUsage,
    /// Lists the operations that have run longest.
    #[n(6)]
    ListLongest,
    /// Lists the slow queries by shape.
    #[n(7)]
    ListSlowQueries,
    /// Lists points of the history of the metrics, newest first.
    #[n(8)]
    ListHistory {
        /// The age of the newest point, in milliseconds.
        #[n(0)]
        age_ms: u32,
        /// The time between two points, in milliseconds.
        #[n(1)]
        step_ms: u32,
        /// The number of points.
        #[n(2)]
        points: u32,
    },
    /// Lists entries of the log, newest first.
    #[n(9)]
    ListLog {
        /// The least severe level.
        #[n(0)]
        level: String,
        /// Most entries.
        #[n(1)]
        limit: u32,
        /// For each node, the time of the last entry that the client has, in microseconds.
        #[n(2)]
        after: Vec<(NodeId, i64)>,
    },
    /// Keeps these sessions from expiring.
    #[n(10)]
    RefreshSessions(#[n(0)] Vec<SessionId>),
    /// Lists the statistics of query shapes.
    #[n(11)]
    ListQueryShapes {
        /// The full name of a collection. `None` for all.
        #[n(0)]
        namespace: Option<String>,
        /// How far to look back, in seconds.
        #[n(1)]
        period_s: u32,
    },
    /// Lists the errors by collection and code.
    #[n(20)]
    ListErrors {
        /// How far to look back, in seconds.
        #[n(0)]
        period_s: u32,
    },
    /// Lists the oldest open transactions, and the waits for locks at the node's primaries.
    #[n(21)]
    ListTransactions,
    /// Lists the clients of these connections.
    #[n(22)]
    ListClients(#[n(0)] Vec<(NodeId, u64)>),
    /// Lists the indexes that the node's replicas have not read.
    #[n(23)]
    ListUnusedIndexes {
        /// How long ago the last read must be, if there was one, in seconds.
        #[n(0)]
        period_s: u32,
    },
}

/// Selects sessions by their ids and their users. An empty list allows all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SessionSelection {
    /// The ids.
    #[n(0)]
    pub sessions: Vec<SessionId>,
    /// The users.
    #[n(1)]
    pub users: Vec<UserId>,
}

impl SessionSelection {
    /// Whether it selects this session, which belongs to `user` if clients must sign in.
    pub fn selects(&self, session: SessionId, user: Option<UserId>) -> bool {
        (self.sessions.is_empty() || self.sessions.contains(&session))
            && (self.users.is_empty() || user.is_some_and(|user| self.users.contains(&user)))
    }
}
