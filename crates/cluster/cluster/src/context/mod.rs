//! What an operation carries through all roles: who has requested it, its deadline, where and at which time it reads, what its
//! transaction has written, and the statistics of its plans.

pub mod connection;
pub mod offload;
pub mod overlap;
pub mod plan_statistics;
pub mod read_time;
pub mod step_statistics;
pub mod transaction;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use base::{
    HybridClock, Interrupt, InterruptReason, LogIndex, MonoTime, Namespace, RequestId, Result, SessionId,
    Stamp, UserId,
};
use bson::Bson;
use bytes::Bytes;
use catalog::access::AccessName;
use minicbor::{Decode, Encode};
use query::evaluate::{Ballot, Fence};

use offload::Offload;
use read_time::{Cutoff, ReadAt};

/// The mode of a read preference.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadMode {
    /// The primary. Reads are linearizable.
    #[default]
    Primary,
    /// The primary, or a secondary if there is no primary.
    PrimaryPreferred,
    /// A secondary.
    Secondary,
    /// A secondary, or the primary if there is no secondary.
    SecondaryPreferred,
    /// The replica that is closest to the router.
    Nearest,
    /// The driver has chosen this node as a member of a replica set, so it must answer: with its own replica in any role, or else
    /// with another one. Tags only say which to prefer.
    Member,
}

/// What a read requires of the replica that executes it (`$readPreference`, `readConcern`).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ReadPreference {
    /// The role of the replica.
    pub mode: ReadMode,
    /// Sets of labels in the order of preference. A node matches a set if it has all of its labels. Empty for any
    /// node.
    pub tags: Vec<BTreeMap<String, String>>,
    /// The maximum staleness of a secondary (`maxStalenessSeconds`).
    pub staleness_max: Option<Duration>,
    /// Whether the read belongs to a causal session (`afterClusterTime`). It then sees everything that was
    /// acknowledged before it.
    pub causal: bool,
    /// Whether the read must return only what a majority write would have acknowledged. That matters only for paired shards.
    pub is_majority: bool,
    /// The time up to which the read has every write.
    pub cutoff: Cutoff,
    /// The other node that has sent the cutoff, so that its clock has reached it.
    pub cutoff_from: Option<base::NodeId>,
}

/// The replica on which this node executes a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadSource {
    /// Its replica of the shard, which must lead.
    #[default]
    Primary,
    /// Its replica of the shard, which must lead or have a read lease.
    Leased,
    /// Its replica of the shard in any role, once it has applied the index.
    Replica(LogIndex),
}

/// The context of one operation: who requested it, its deadline, and its cancellation.
#[derive(Clone, Debug, Default)]
pub struct OperationContext {
    /// The operation's deadline (`maxTimeMS`). `None` for no limit.
    pub deadline: Option<MonoTime>,
    /// The logical session of the command (`lsid`).
    pub session: Option<SessionId>,
    /// In a transaction: the session as the client calls it. With users, `session` is derived from it.
    pub client_session: Option<SessionId>,
    /// The user, whose cursors it can use and close. `None` if it can use and close those of every user.
    pub user: Option<UserId>,
    /// The name of that user. The catalog cannot tell it, because the user of a token has no record.
    pub user_name: Option<Arc<AccessName>>,
    /// The roles of the client's users, with all that these inherit. Views can read them as `$$USER_ROLES`.
    pub roles: Option<Arc<BTreeSet<AccessName>>>,
    /// The retryable write's number within the session (`txnNumber`).
    pub txn_number: Option<i64>,
    /// Identifies retries of a write for which the client gave no number.
    pub identity: Option<RequestId>,
    /// Whether no shard has got a request with this identity yet.
    pub is_first_attempt: bool,
    /// Whether it writes documents without validating them (`bypassDocumentValidation`).
    pub bypasses_validator: bool,
    /// The stamp of what it writes, if the cluster keeps a history.
    pub stamp: Option<Stamp>,
    /// Whether the measurements that it inserts are copies of stored ones, whose sources keep the order of their fields.
    pub keeps_sources: bool,
    /// Which replicas may execute it, if it is a read.
    pub reads: ReadPreference,
    /// At which time it sees the data, if it is a read.
    pub at: ReadAt,
    /// Learns of its views, if they must show each transaction whole or not at all.
    pub overlap: Option<Arc<overlap::Overlap>>,
    /// The client's connection. Its number of open cursors is limited.
    pub connection: u64,
    /// Whether the cursor that it opens lives as long as its session (`noCursorTimeout`).
    pub keeps_cursor: bool,
    /// The other collections from which an aggregation reads, so that the rights to them can be checked for every batch.
    pub inputs: Option<Arc<Vec<Namespace>>>,
    /// Cancels the operation: when the client disconnects, the deadline passes, or the operation is killed.
    pub interrupt: Interrupt,
    /// The account to which its memory is charged.
    pub account: base::MemoryAccount,
    /// Moves the operation to the query threads, and collects the statistics of its plans.
    pub offload: Offload,
}

/// How long an operation is retried after its first failure, unless its deadline is earlier.
pub const RETRY_MS_MAX: u64 = 30_000;

impl OperationContext {
    /// Milliseconds until the operation's deadline. Without a deadline, the limit for waiting for events that may
    /// never happen.
    pub fn time_left_ms(&self, clock: &HybridClock) -> u64 {
        let now = clock.monotonic();
        let left = self.deadline.map(|deadline| deadline.since(now).as_millis());
        left.map_or(RETRY_MS_MAX, |left| u64::try_from(left).unwrap_or(RETRY_MS_MAX).clamp(1, RETRY_MS_MAX))
    }

    /// The same for a read with this cutoff.
    pub fn with_cutoff(&self, cutoff: Cutoff) -> OperationContext {
        let mut cx = self.clone();
        cx.reads.cutoff = cutoff;
        cx
    }

    /// The database and the name of each role.
    pub fn role_names(&self) -> impl Iterator<Item = (&str, &str)> {
        let roles = self.roles.as_deref().into_iter().flatten();
        roles.map(|role| (role.database.as_str(), role.name.as_str()))
    }

    /// Identifies retries of this write: by the client's session and number, or by the identity that the router
    /// assigned.
    pub fn retry_identity(&self) -> Option<(SessionId, i64)> {
        let given_by_client = self.session.zip(self.txn_number);
        given_by_client.or_else(|| self.identity.map(|identity| (identity.as_session(), 0)))
    }

    /// How long it may wait: so long, but not beyond its deadline.
    pub fn at_most(&self, wait: std::time::Duration, now: MonoTime) -> std::time::Duration {
        self.deadline.map_or(wait, |deadline| deadline.max(now).since(now).min(wait))
    }

    /// Fails like [`Interrupt::check`] if the operation was cancelled, and with `MaxTimeMSExpired` (50) after its
    /// deadline.
    pub fn check(&self, now: MonoTime) -> Result<()> {
        self.interrupt.check()?;
        match self.deadline {
            Some(deadline) if now >= deadline => Err(InterruptReason::DeadlinePassed.error()),
            _ => Ok(()),
        }
    }

    /// Resolves when the operation is cancelled or its deadline passes.
    pub async fn cancelled(&self, clock: &HybridClock) -> InterruptReason {
        let expired = async {
            match self.deadline {
                Some(deadline) => tokio::time::sleep(deadline.since(clock.monotonic())).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            reason = self.interrupt.raised() => reason,
            () = expired => InterruptReason::DeadlinePassed,
        }
    }
}

/// For a single-document write without the shard key: the result of the search in all shards.
#[derive(Clone, Debug, PartialEq, Encode, Decode)]
#[cbor(map)]
pub struct Found {
    /// The shard's permission to execute the statement. `None` if its retries are recognised without one.
    #[n(0)]
    pub fence: Option<Fence>,
    /// The key of the document. `None` if no document matches.
    #[cbor(
        n(1),
        encode_with = "base::cbor::bytes::encode",
        decode_with = "query::cbor::decode_document_key"
    )]
    pub key: Option<Bytes>,
    /// The `_id` of the document that an upsert inserts.
    #[cbor(n(2), with = "document::cbor")]
    pub upsert_id: Option<Bson>,
    /// The refusal after which the router searches again.
    #[n(3)]
    pub tentative: Option<query::evaluate::Tentative>,
}

impl Found {
    /// Whether the key directory has named the shard, which looks for the document itself.
    pub fn needs_search(&self) -> bool {
        self.key.is_none()
            && self.upsert_id.is_none()
            && self.fence.is_some_and(|fence| fence.ballot == Ballot::FIRST)
    }
}
