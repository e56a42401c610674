//! This node's view of the cluster: its own identity, its replicas, its copy of the catalog, and the connections to
//! other nodes.
//!
//! [`Cluster`] only assembles these services. Each service has its own state and holds the services that it needs, so code that needs one
//! service can take that one alone. No service has state of single operations.

pub mod build_progress;
pub mod catalog;
pub mod client_operations;
pub(crate) mod closed_ahead;
pub mod collation;
pub mod cutoff;
pub mod failures;
pub mod far_nodes;
pub mod eval_contexts;
mod first_use;
pub mod large_documents;
pub mod large_transactions;
pub mod members;
pub mod omissions;
pub mod query_threads;
mod object_ids;
pub mod ids;
pub mod names;
pub(crate) mod options;
pub mod read_at;
pub mod placement_key;
pub mod pulse;
pub mod replicas;
pub mod resolve;
pub mod reports;
pub mod own_copies;
pub mod retry;
pub mod search_indexes;
pub mod shard_machine;
pub mod survey;
pub mod work;

use std::sync::Arc;

use base::{BootId, Entropy, HybridClock, MemoryBudget, NodeId};
use replica::spawn::Spawner;

use self::catalog::CatalogClient;
use self::client_operations::ClusterClients;
use self::cutoff::Cutoffs;
use self::eval_contexts::EvalContexts;
use self::failures::WithheldErrors;
use self::far_nodes::FarNodes;
use self::ids::IdSource;
use self::large_transactions::LargeTransactions;
use self::members::Roster;
use self::names::NameResolver;
use self::options::RouterOptions;
use self::own_copies::OwnCopies;
use self::query_threads::Offloader;
use self::read_at::SnapshotReads;
use self::replicas::LocalReplicas;
use self::search_indexes::SearchIndexes;
use crate::Host;
use crate::peer::Peers;

/// The services that the roles of a node share.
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
    /// Admits operations to shards with large documents.
    pub large_documents: large_documents::LargeDocuments,
    /// Reads and changes the catalog.
    pub catalog: Arc<CatalogClient>,
    /// Lists the nodes of the cluster, and sends questions to them.
    pub roster: Arc<Roster>,
    /// Finds this node's replicas and their leaders, and reports their faults.
    pub replicas: Arc<LocalReplicas>,
    /// Decides whether snapshots wait for far nodes.
    pub far_nodes: Arc<FarNodes>,
    /// Reads this node's replicas at a time in the past.
    pub snapshots: Arc<SnapshotReads>,
    /// Lets transactions use this node's followers.
    pub own_copies: Arc<OwnCopies>,
    /// Chooses the cutoffs of causal and majority reads.
    pub cutoffs: Arc<Cutoffs>,
    /// Finds the collection that a name means for an operation.
    pub names: NameResolver,
    /// Makes the contexts in which commands are parsed and evaluated.
    pub contexts: EvalContexts,
    /// Makes the ids of requests, statements, documents and collections.
    pub ids: IdSource,
    /// Moves long work to the query threads.
    pub threads: Offloader,
    /// Lists and cancels the operations of the clients of all nodes.
    pub clients: ClusterClients,
    /// Decides when transactions are staged, and finds out whether they still run.
    pub transactions: LargeTransactions,
    /// The errors that this node has kept out of the catalog.
    pub withheld: WithheldErrors,
    /// The search indexes of this node's replicas.
    pub search: SearchIndexes,
    /// How late this node runs its tasks.
    pub pulse: pulse::Pulse,
    /// How far the index builds of this node's primaries are.
    pub builds: Arc<build_progress::BuildProgress>,
    /// The derived columns of this node's replicas.
    pub columns: columns::derived::DerivedColumns,
    /// Notified when the upkeep of columns should not wait for its next round.
    pub columns_due: tokio::sync::Notify,
    /// What the balancer learns of the operations on each collection.
    pub work: work::WorkCounters,
    /// Notified when this node's replicas may not match the catalog.
    pub unreconciled: tokio::sync::Notify,
}

impl Cluster {
    /// The view of a node that has just started.
    pub fn new(options: RouterOptions) -> Cluster {
        let boot = BootId(options.entropy.next_u64());
        let builds = Arc::new(build_progress::BuildProgress::default());
        let catalog = Arc::new(CatalogClient::new(&options));
        let roster = Arc::new(Roster::new(&options, catalog.clone()));
        let replicas = Arc::new(LocalReplicas::new(&options, catalog.clone()));
        let far_nodes = Arc::new(FarNodes::new(&options, catalog.clone(), roster.clone(), replicas.clone()));
        let snapshots = Arc::new(SnapshotReads::new(&options, catalog.clone(), replicas.clone()));
        let cutoffs = Arc::new(Cutoffs::new(&options, catalog.clone(), roster.clone(), snapshots.clone()));
        Cluster {
            names: NameResolver::new(
                &options,
                catalog.clone(),
                far_nodes.clone(),
                snapshots.clone(),
                cutoffs.clone(),
            ),
            contexts: EvalContexts::new(&options, boot),
            ids: IdSource::new(&options, catalog.clone(), boot),
            threads: Offloader::new(&options),
            large_documents: large_documents::LargeDocuments::new(&options),
            clients: ClusterClients::new(&options, catalog.clone(), roster.clone(), builds.clone()),
            transactions: LargeTransactions::new(&options, catalog.clone(), roster.clone()),
            withheld: WithheldErrors::new(&options, roster.clone()),
            own_copies: Arc::new(OwnCopies::new(&options, catalog.clone(), roster.clone())),
            search: SearchIndexes::new(&options, catalog.clone()),
            catalog,
            roster,
            replicas,
            far_nodes,
            snapshots,
            cutoffs,
            builds,
            columns: columns::derived::DerivedColumns::new(
                options.segments,
                options.host.clock().monotonic(),
            ),
            columns_due: tokio::sync::Notify::new(),
            unreconciled: tokio::sync::Notify::new(),
            work: Default::default(),
            pulse: Default::default(),
            node: options.node,
            clock: Arc::clone(options.host.clock()),
            host: options.host,
            peers: options.peers,
            entropy: options.entropy,
            spawner: options.spawner,
            memory: options.memory,
        }
    }
}
