//! This node's view of the cluster: its own identity, its replicas, its copy of the catalog, and the connections to
//! other nodes.
//!
//! All three roles of the router share it. It has no state of single operations.

pub(crate) mod catalog;
pub(crate) mod client_operations;
pub(crate) mod collation;
pub(crate) mod cutoff;
mod fault_injection;
mod first_use;
pub(crate) mod large_transactions;
pub(crate) mod leadership;
pub(crate) mod members;
pub(crate) mod omissions;
mod query_threads;
mod object_ids;
mod read_at;
pub(crate) mod resolve;
pub(crate) mod retry;
pub(crate) mod search_indexes;
pub(crate) mod shard_machine;
pub(crate) mod survey;
pub(crate) mod work;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::versions::{ClusterVersion, Feature, Nesting};
use base::{
    BootId, Code, Entropy, Error, HybridClock, LogIndex, MemoryBudget, NodeId, RequestId, Result, ShardId,
    SpillArea,
};
use document::{EvalContext, Variables};
use query::Failure;
use query::read::{ReadRequest, ReadSpec};
use replica::spawn::Spawner;
use storage::Fault;
use storage::fault::FaultKind;

use crate::peer::{PeerFailure, PeerReply, PeerRequest, Peers};
use crate::{ClientOperations, Host, OperationContext};
use resolve::Place;
use retry::RETRY_MS_MAX;

/// See the module's comment.
pub(crate) struct Cluster {
    /// This node.
    pub(crate) node: NodeId,
    /// The replicas of this node, including one of the catalog.
    pub(crate) host: Arc<Host>,
    /// The connections to other nodes.
    pub(crate) peers: Arc<dyn Peers>,
    /// The node's hybrid clock, the source of all timestamps.
    pub(crate) clock: Arc<HybridClock>,
    pub(crate) entropy: Arc<dyn Entropy>,
    pub(crate) spawner: Arc<dyn Spawner>,
    /// The memory for this node's clients.
    pub(crate) memory: MemoryBudget,
    /// Where pipelines put what exceeds the memory of their stages.
    pub(crate) spill: Option<&'static dyn SpillArea>,
    /// The operations of this node's clients, while it serves any.
    pub(crate) clients: OnceLock<Weak<dyn ClientOperations>>,
    pub(crate) large_transactions: large_transactions::LargeTransactions,
    /// This node's copy of the catalog has all entries up to this time. Locked while it is raised.
    pub(crate) catalog_closed: tokio::sync::Mutex<base::Timestamp>,
    /// Decides whether a new cluster may be used.
    pub(crate) use_check: OnceLock<first_use::UseCheck>,
    pub(crate) search: search_indexes::SearchIndexes,
    pub(crate) columns: columns::derived::DerivedColumns,
    /// Notified when the upkeep of columns should not wait for its next round.
    pub(crate) columns_due: tokio::sync::Notify,
    pub(crate) boot: BootId,
    /// Makes the ObjectIds of this cluster differ from those of others.
    pub(crate) id_salt: u64,
    pub(crate) work: work::WorkCounters,
    /// The number of request ids that this node has assigned since it started.
    pub(crate) requests: AtomicU64,
    /// The next seed for the random numbers of an evaluation. Starts at a random number.
    pub(crate) seeds: AtomicU64,
    /// Notified when this node's replicas may not match the catalog.
    pub(crate) unreconciled: tokio::sync::Notify,
}

impl Cluster {
    /// Milliseconds until the operation's deadline. Without a deadline, the limit for waiting for events that may
    /// never happen.
    pub(crate) fn time_left_ms(&self, cx: &OperationContext) -> u64 {
        let now = self.clock.monotonic();
        let left = cx.deadline.map(|deadline| deadline.since(now).as_millis());
        left.map_or(RETRY_MS_MAX, |left| u64::try_from(left).unwrap_or(RETRY_MS_MAX).clamp(1, RETRY_MS_MAX))
    }

    /// Asks a shard's primary for an index that covers everything committed before. The primary proves that it leads,
    /// and announces its commit index to the secondaries at once.
    pub(crate) async fn ask_index(
        &self,
        primary: NodeId,
        shard: ShardId,
        cx: &OperationContext,
    ) -> Result<LogIndex, PeerFailure> {
        let timeout = Duration::from_millis(self.time_left_ms(cx));
        match self.peers.call(primary, PeerRequest::ShardIndex(shard), timeout).await? {
            PeerReply::Index(index) => Ok(index),
            other => {
                let message = format!("{primary} sent an unexpected reply: {other:?}");
                let error = Error::new(Code::INTERNAL_ERROR, message);
                Err(PeerFailure::Refused { error, primary: None })
            }
        }
    }

    /// Sixteen random bytes marked as a version 4 UUID (RFC 9562, section 5.4).
    pub(crate) fn random_uuid(&self) -> [u8; 16] {
        let random = (u128::from(self.entropy.next_u64()) << 64) | u128::from(self.entropy.next_u64());
        uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid().into_bytes()
    }

    /// Returns a client's error. A storage fault stops this node's replica of the shard that was read, or the node.
    pub(crate) fn step<T>(&self, shard: ShardId, result: Result<T, Failure>) -> Result<T> {
        result.map_err(|failure| match failure {
            Failure::Error(error) => error,
            Failure::Fault(fault) => self.report(shard, fault),
        })
    }

    #[cold]
    fn report(&self, shard: ShardId, fault: Fault) -> Error {
        if fault.kind != FaultKind::Corruption {
            self.host.fault_latch().set(fault);
            let message = "This node is stopping because its storage failed; its log says how.";
            return Error::new(Code::INTERRUPTED_AT_SHUTDOWN, message);
        }
        // Without a replica, the damage is known already, or the view has outlived it.
        if let Some(replica) = self.host.shard(shard) {
            replica.report(fault);
        }
        let message = format!("a replica of shard {shard} is damaged, and another one takes over");
        Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, message)
    }

    /// The identity of a new request.
    pub(crate) fn next_request(&self) -> RequestId {
        RequestId { boot: self.boot, sequence: self.requests.fetch_add(1, Ordering::Relaxed) }
    }

    /// The cluster's version, as far as this node knows.
    pub(crate) fn version(&self) -> ClusterVersion {
        self.catalog_copy().cluster().version
    }

    /// Whether the cluster's version has a feature.
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.version().has(feature)
    }

    /// How deeply documents and commands may nest in this cluster.
    pub(crate) fn nesting(&self) -> Nesting {
        Nesting::of_version(self.version())
    }

    /// The parsed form of a read from a shard of this place.
    pub(crate) fn parse_read(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        read: &ReadSpec,
    ) -> Result<Box<ReadRequest>> {
        read.parse(self.read_context(cx, place, read)).map(Box::new)
    }

    /// The context in which a read and the stages after it are evaluated.
    pub(crate) fn read_context(
        &self,
        cx: &OperationContext,
        place: Option<&Place>,
        read: &ReadSpec,
    ) -> EvalContext {
        let mut variables = read.parse_variables();
        variables.text_fields = place.and_then(Place::text_fields);
        self.eval_context(cx, variables).with_spill(self.spill_area(read))
    }

    /// The most bytes of documents in a batch. Only the smallest budgets lack room for a client's largest batch. A read without a
    /// cursor gets that in any case, because it would lose the other documents.
    pub(crate) fn batch_bytes_max(&self, has_cursor: bool) -> usize {
        /// Several batches of one read are on their way at a time.
        const BATCHES_IN_BUDGET: usize = 8;
        let budget = self.memory.bytes_max().filter(|_| has_cursor).unwrap_or(usize::MAX);
        (budget / BATCHES_IN_BUDGET).min(base::limits::BATCH_BYTES_MAX)
    }

    /// Where a read may put what does not fit into memory.
    pub(crate) fn spill_area(&self, read: &ReadSpec) -> Option<&'static dyn SpillArea> {
        self.spill.filter(|_| !read.memory_only)
    }

    /// The context in which a command's expressions are evaluated.
    pub(crate) fn eval_context(&self, cx: &OperationContext, variables: Variables) -> EvalContext {
        let (cluster_time, wall_ms) = self.clock.now_with_wall_ms();
        let variables = self.parse_context(cx, variables);
        let seed = self.seeds.fetch_add(1, Ordering::Relaxed);
        let now = bson::DateTime::from_millis(wall_ms);
        let context = EvalContext::new(now, cluster_time).with_seed(seed).with_variables(variables);
        context.with_interrupt(cx.interrupt.clone()).with_budget(self.memory_of(cx))
    }

    /// A command's variables for parsing its parts.
    pub(crate) fn parse_context(&self, cx: &OperationContext, variables: Variables) -> Variables {
        variables.for_operation(cx.interrupt.clone(), self.memory_of(cx))
    }

    /// The node's budget, for the reservations of an operation.
    pub(crate) fn memory_of(&self, cx: &OperationContext) -> MemoryBudget {
        self.memory.charging(cx.account)
    }
}
