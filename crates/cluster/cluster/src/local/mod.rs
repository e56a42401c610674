//! This node's view of the cluster: its own identity, its replicas, its copy of the catalog, and the connections to
//! other nodes.
//!
//! All three roles of the router share it. It has no state of single operations.

pub mod build_progress;
pub mod catalog;
pub mod client_operations;
pub(crate) mod closed_ahead;
pub mod collation;
pub mod cutoff;
mod failures;
pub mod far_nodes;
mod fault_injection;
mod first_use;
pub mod large_transactions;
pub mod leadership;
pub mod members;
pub mod omissions;
mod query_threads;
mod object_ids;
mod read_at;
pub mod placement_key;
pub mod pulse;
pub mod resolve;
pub mod retry;
pub mod search_indexes;
pub mod shard_machine;
mod stamps;
pub mod survey;
pub mod work;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use base::versions::{ClusterVersion, Feature, Nesting};
use base::{
    BootId, Code, Entropy, Error, HybridClock, LogIndex, MemoryBudget, NodeId, RequestId, Result, ShardId,
    SpillArea,
};
use document::script::{Caller, ScriptHost, Scripts};
use document::{EvalContext, Variables};
use query::Failure;
use query::read::{ReadRequest, ReadSpec};
use replica::spawn::Spawner;
use storage::Fault;
use storage::fault::FaultKind;

use crate::peer::{PeerFailure, PeerReply, PeerRequest, Peers};
use crate::{ClientOperations, Host, OperationContext};
use resolve::ShardRef;
use retry::RETRY_MS_MAX;

/// The parts of a node that all roles use.
pub struct RouterOptions {
    /// This node.
    pub node: NodeId,
    /// The random name that only the nodes of its cluster have.
    pub cluster_id: String,
    /// The replicas of this node, including one of the catalog, and its clock.
    pub host: Arc<Host>,
    /// The connections to other nodes.
    pub peers: Arc<dyn Peers>,
    /// Describes this process, for the status of the cluster.
    pub describe: Arc<dyn Fn() -> bson::Document + Send + Sync>,
    /// Randomness, for UUIDs and cursor ids.
    pub entropy: Arc<dyn Entropy>,
    /// Runs index builds and other background tasks.
    pub spawner: Arc<dyn Spawner>,
    /// The memory for this node's clients.
    pub memory: MemoryBudget,
    /// Where pipelines put what exceeds the memory of their stages. Without it, they fail.
    pub spill: Option<&'static dyn SpillArea>,
    /// The segments of search indexes ([`search_indexes::open_segments`]).
    pub segments: Arc<segments::Segments>,
}

/// See the module's comment.
pub struct Cluster {
    /// This node.
    pub node: NodeId,
    /// The replicas of this node, including one of the catalog.
    pub host: Arc<Host>,
    /// The connections to other nodes.
    pub peers: Arc<dyn Peers>,
    /// The node's hybrid clock, the source of all timestamps.
    pub clock: Arc<HybridClock>,
    /// Randomness, for ids and for choices among equals.
    pub entropy: Arc<dyn Entropy>,
    /// Runs background tasks.
    pub spawner: Arc<dyn Spawner>,
    /// The memory for this node's clients.
    pub memory: MemoryBudget,
    /// Where pipelines put what exceeds the memory of their stages.
    pub spill: Option<&'static dyn SpillArea>,
    /// Runs JavaScript, if this node allows it.
    pub script_host: OnceLock<&'static dyn ScriptHost>,
    /// The operations of this node's clients, while it serves any.
    pub clients: OnceLock<Weak<dyn ClientOperations>>,
    /// The transactions whose writes are staged in shards.
    pub large_transactions: large_transactions::LargeTransactions,
    /// This node's copy of the catalog has all entries up to this time. Locked while it is raised.
    pub(crate) catalog_closed: tokio::sync::Mutex<base::Timestamp>,
    /// The same for a time that is still ahead.
    pub closed_ahead: closed_ahead::ClosedAhead,
    /// How late this node runs its tasks.
    pub pulse: pulse::Pulse,
    /// The nodes of primaries, according to other nodes. Only for shards without a replica on this node.
    pub reported_primaries: parking_lot::Mutex<std::collections::BTreeMap<base::ShardId, NodeId>>,
    /// Whether snapshots wait for far nodes.
    pub far_nodes: far_nodes::FarNodes,
    /// Decides whether a new cluster may be used.
    pub use_check: OnceLock<first_use::UseCheck>,
    /// How far the index builds of this node's primaries are.
    pub builds: build_progress::BuildProgress,
    /// The errors that this node has kept out of the catalog.
    pub withheld: failures::WithheldErrors,
    /// The search indexes of this node's replicas.
    pub search: search_indexes::SearchIndexes,
    /// The derived columns of this node's replicas.
    pub columns: columns::derived::DerivedColumns,
    /// Notified when the upkeep of columns should not wait for its next round.
    pub columns_due: tokio::sync::Notify,
    /// Tells this process from earlier ones of the node.
    pub boot: BootId,
    /// Makes the ObjectIds of this cluster differ from those of others.
    pub(crate) id_salt: u64,
    /// What the balancer learns of the operations on each collection.
    pub work: work::WorkCounters,
    /// The number of request ids that this node has assigned since it started.
    pub requests: AtomicU64,
    /// The next seed for the random numbers of an evaluation. Starts at a random number.
    pub(crate) seeds: AtomicU64,
    /// Notified when this node's replicas may not match the catalog.
    pub unreconciled: tokio::sync::Notify,
}

impl Cluster {
    /// The view of a node that has just started.
    pub fn new(options: RouterOptions) -> Cluster {
        let RouterOptions {
            node,
            cluster_id,
            host,
            peers,
            describe: _,
            entropy,
            spawner,
            memory,
            spill,
            segments,
        } = options;
        let boot = BootId(entropy.next_u64());
        Cluster {
            node,
            clock: host.clock().clone(),
            columns: columns::derived::DerivedColumns::new(Arc::clone(&segments), host.clock().monotonic()),
            columns_due: tokio::sync::Notify::new(),
            host,
            peers,
            boot,
            id_salt: xxhash_rust::xxh3::xxh3_64(cluster_id.as_bytes()),
            search: search_indexes::SearchIndexes::new(segments),
            builds: Default::default(),
            withheld: Default::default(),
            work: Default::default(),
            seeds: AtomicU64::new(boot.0),
            entropy,
            spawner,
            memory,
            spill,
            script_host: OnceLock::new(),
            clients: OnceLock::new(),
            large_transactions: Default::default(),
            catalog_closed: Default::default(),
            reported_primaries: Default::default(),
            far_nodes: Default::default(),
            closed_ahead: Default::default(),
            pulse: Default::default(),
            use_check: OnceLock::new(),
            requests: AtomicU64::new(0),
            unreconciled: tokio::sync::Notify::new(),
        }
    }

    /// Milliseconds until the operation's deadline. Without a deadline, the limit for waiting for events that may
    /// never happen.
    pub fn time_left_ms(&self, cx: &OperationContext) -> u64 {
        let now = self.clock.monotonic();
        let left = cx.deadline.map(|deadline| deadline.since(now).as_millis());
        left.map_or(RETRY_MS_MAX, |left| u64::try_from(left).unwrap_or(RETRY_MS_MAX).clamp(1, RETRY_MS_MAX))
    }

    /// Asks a shard's primary for an index that covers everything committed before. The primary proves that it leads,
    /// and announces its commit index to the secondaries at once.
    pub async fn ask_index(
        &self,
        primary: NodeId,
        shard: ShardId,
        cx: &OperationContext,
    ) -> Result<LogIndex, PeerFailure> {
        let timeout = Duration::from_millis(self.time_left_ms(cx));
        match self.peers.call(primary, PeerRequest::ShardIndex(shard), timeout).await? {
            PeerReply::Index(index) => Ok(index),
            other => {
                let message =
                    format!("{} sent an unexpected reply: {other:?}", self.catalog_copy().name_of(primary));
                let error = Error::new(Code::INTERNAL_ERROR, message);
                Err(PeerFailure::Refused { error, primary: None })
            }
        }
    }

    /// Sixteen random bytes marked as a version 4 UUID (RFC 9562, section 5.4).
    pub fn random_uuid(&self) -> [u8; 16] {
        let random = (u128::from(self.entropy.next_u64()) << 64) | u128::from(self.entropy.next_u64());
        uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid().into_bytes()
    }

    /// Returns a client's error. A storage fault stops this node's replica of the shard that was read, or the node.
    pub fn step<T>(&self, shard: ShardId, result: Result<T, Failure>) -> Result<T> {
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
    pub fn next_request(&self) -> RequestId {
        RequestId { boot: self.boot, sequence: self.requests.fetch_add(1, Ordering::Relaxed) }
    }

    /// The cluster's version, as far as this node knows.
    pub fn version(&self) -> ClusterVersion {
        self.catalog_copy().cluster().version
    }

    /// Whether the cluster's version has a feature.
    pub fn has(&self, feature: Feature) -> bool {
        self.version().has(feature)
    }

    /// How deeply documents and commands may nest in this cluster.
    pub fn nesting(&self) -> Nesting {
        Nesting::of_version(self.version())
    }

    /// The parsed form of a read from this shard.
    pub fn parse_read(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        read: &ReadSpec,
    ) -> Result<Box<ReadRequest>> {
        read.parse(self.read_context(cx, shard_ref, read)).map(Box::new)
    }

    /// The context in which a read and the stages after it are evaluated.
    pub fn read_context(
        &self,
        cx: &OperationContext,
        shard_ref: Option<&ShardRef>,
        read: &ReadSpec,
    ) -> EvalContext {
        let mut variables = read.parse_variables();
        variables.text_fields = shard_ref.and_then(ShardRef::text_fields);
        self.eval_context(cx, variables).with_spill(self.spill_area(read))
    }

    /// The most bytes of documents in a batch. Only the smallest budgets lack room for a client's largest batch. A read without a
    /// cursor gets that in any case, because it would lose the other documents.
    pub fn batch_bytes_max(&self, has_cursor: bool) -> usize {
        /// Several batches of one read are on their way at a time.
        const BATCHES_IN_BUDGET: usize = 8;
        let budget = self.memory.bytes_max().filter(|_| has_cursor).unwrap_or(usize::MAX);
        (budget / BATCHES_IN_BUDGET).min(base::limits::BATCH_BYTES_MAX)
    }

    /// Where a read may put what does not fit into memory.
    pub fn spill_area(&self, read: &ReadSpec) -> Option<&'static dyn SpillArea> {
        self.spill.filter(|_| !read.memory_only)
    }

    /// The context in which a command's expressions are evaluated.
    #[inline]
    pub fn eval_context(&self, cx: &OperationContext, variables: Variables) -> EvalContext {
        let (cluster_time, wall_ms) = self.clock.now_with_wall_ms();
        let variables = self.parse_context(cx, variables);
        let seed = self.seeds.fetch_add(1, Ordering::Relaxed);
        let now = bson::DateTime::from_millis(wall_ms);
        EvalContext::of_operation(now, cluster_time, seed, variables, cx.interrupt.clone())
    }

    /// A command's variables for parsing its parts.
    pub fn parse_context(&self, cx: &OperationContext, variables: Variables) -> Variables {
        variables.for_operation(cx.interrupt.clone(), self.memory_of(cx)).with_scripts(self.scripts(cx))
    }

    /// What runs the scripts of an operation.
    #[inline]
    pub fn scripts(&self, cx: &OperationContext) -> Scripts {
        let Some(host) = self.script_host.get() else { return Scripts::Disabled };
        let principal = cx.user.map(|user| user.0).or(cx.session.map(|session| session.0));
        Scripts::Hosted(*host, Caller { principal, connection: cx.connection as u32, operation: cx.account })
    }

    /// The node's budget, for the reservations of an operation.
    pub fn memory_of(&self, cx: &OperationContext) -> MemoryBudget {
        self.memory.charging(cx.account)
    }
}
