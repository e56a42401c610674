//! The cluster controller: changes the catalog, and makes this node match it.
//!
//! A command becomes an entry of the catalog. Each node reconciles its replicas with the catalog whenever that or a leader changes, and
//! starts the work of the shards that it leads. A crash interrupts this work, and the next leader continues it.
//!
//! # An example
//!
//! A client of the node n1 calls `createIndex({email: 1})` on a collection whose shards have their primaries on n2 and n3.
//!
//! 1. On n1, `Indexes` adds the index to the catalog as "building", and waits.
//! 2. The entry reaches the copies of the catalog on n2 and n3. There the `Reconciler` finds a shard that it leads and that lacks the
//!    index, and starts a build (`index_build`).
//! 3. If n2 fails now, the shard elects another primary, whose reconciler finds the same and builds again. Nobody tells it to.
//! 4. Each build reports to the catalog. With the last report, the index is "ready", and n1 answers its client.
//!
//! Moves of replicas, reshards and repairs work in the same way: the catalog has the goal, and reconcilers do the work.
//!
//! Each job with state or with collaborators is a type, and the others are functions. [`Controller`] builds the types and joins their
//! background tasks. None of them knows it.

// What several jobs use.
mod number;
mod background;
mod transfers;
mod adoption;
mod catch_up;
mod vitals;
mod witness_log;
pub mod loads;
mod disk_space;
mod primaries;
mod expiry_clock;
mod expiry_failures;

// The work of primaries, and the reconciler that starts it.
mod handover;
mod transactions;
mod archive;
pub mod copy_shard;
mod index_build;
mod failed_indexes;
mod kept_drops;
mod change_logs;
mod reconcile;

// Damage, and reports about the cluster.
mod background_status;
mod scrub_state;
mod copies;
mod scrub;
mod repair;
mod status;
mod health;

// The commands of clients and operators.
mod indexes;
mod definition;
pub mod sharding;
mod move_shard;
pub mod replication;
pub mod nodes;
pub mod access;
pub mod compact;
pub mod purge;

// Changes that the cluster makes by itself.
mod expire;
mod packing;
mod shard_growth;
mod transfer_pace;
mod lost_targets;
mod witness_relief;
mod balancing;
pub mod policies;
pub mod segment_upkeep;
pub mod column_upkeep;

use std::sync::Arc;

use cluster::Cluster;
use futures::future::BoxFuture;
use shard::ShardService;
use shard::client::ShardClient;

use self::archive::Archiver;
use self::balancing::Balancer;
use self::change_logs::ChangeLogs;
use self::compact::Compactor;
use self::copies::Copies;
use self::copy_shard::ReshardCopies;
use self::disk_space::DiskSpace;
use self::expire::Expiry;
use self::expiry_clock::keep_clock_watched;
use self::health::HealthMonitor;
use self::indexes::Indexes;
use self::move_shard::ShardMoves;
use self::nodes::Nodes;
use self::primaries::Primaries;
use self::reconcile::Reconciler;
use self::repair::Repair;
use self::scrub::Scrubber;
use self::scrub_state::ScrubState;
use self::sharding::Resharding;
use self::status::Describe;
use self::transactions::Resolver;
use self::transfers::Transfers;

pub use definition::Definitions;
pub use expire::ExpiryMetrics;
pub use status::Status;

/// The controller role of one node's router.
pub struct Controller {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    reconciler: Arc<Reconciler>,
    repair: Repair,
    /// Finds primaries, and transfers them.
    pub primaries: Arc<Primaries>,
    /// Copies the sources of reshards.
    pub reshard_copies: Arc<ReshardCopies>,
    /// Trims and switches change logs.
    pub change_logs: Arc<ChangeLogs>,
    /// Asks nodes about their copies of shards.
    pub copies: Arc<Copies>,
    /// Looks for damage.
    pub scrubber: Arc<Scrubber>,
    /// Reports the state of nodes and replicas.
    pub status: Arc<Status>,
    /// Creates and drops indexes.
    pub indexes: Arc<Indexes>,
    /// Creates, changes and drops collections and views.
    pub definitions: Arc<Definitions>,
    /// Splits shards and moves replicas.
    pub balancer: Arc<Balancer>,
    /// Judges the health of the cluster.
    pub monitor: HealthMonitor,
    /// Begins and ends reshards.
    pub resharding: Resharding,
    /// Moves replicas on request.
    pub moves: ShardMoves,
    /// Adds, drains and removes nodes.
    pub nodes: Nodes,
    /// Compacts collections on request.
    pub compactor: Compactor,
    /// Deletes expired documents.
    pub expiry: Expiry,
}

impl Controller {
    /// Lets index builds scan small shards as they do large ones. For tests.
    pub fn use_tiny_runs(&self) {
        self.reconciler.index_builds.use_tiny_runs();
    }

    /// Lets replaced shards keep small change logs for a moment, as they keep large ones. For tests.
    pub fn vacate_small_shards(&self) {
        self.reconciler.archiver.vacate_small_shards();
    }

    /// A controller without tasks. [`Controller::keep_reconciled`] must run in the background.
    pub fn new(
        cluster: &Arc<Cluster>,
        shards: &Arc<ShardService>,
        client: &Arc<ShardClient>,
        describe: &Arc<Describe>,
    ) -> Controller {
        let transfers = Arc::new(Transfers::new(cluster));
        let disk_space = Arc::new(DiskSpace::new(cluster));
        let primaries = Arc::new(Primaries::new(cluster, client));
        let resolver = Arc::new(Resolver::new(cluster, shards, client));
        let archiver = Arc::new(Archiver::new(cluster, shards, client, &resolver, &transfers));
        let reshard_copies = Arc::new(ReshardCopies::new(cluster, client, &resolver, &transfers));
        let change_logs = Arc::new(ChangeLogs::new(cluster, client));
        let reconciler = Arc::new(Reconciler::new(
            cluster,
            shards,
            &disk_space,
            &resolver,
            &archiver,
            &reshard_copies,
            &change_logs,
        ));
        let indexes = Arc::new(Indexes::new(cluster, client));
        let definitions =
            Arc::new(Definitions::new(cluster, shards, client, &reconciler, &change_logs, &indexes));
        let expiry_failures = Arc::default();
        let scrub_state = Arc::new(ScrubState::new(cluster));
        let copies = Arc::new(Copies::new(cluster, &scrub_state));
        let status = Arc::new(Status::new(cluster, describe, &scrub_state));
        Controller {
            cluster: Arc::clone(cluster),
            shards: Arc::clone(shards),
            repair: Repair::new(cluster, &copies),
            scrubber: Arc::new(Scrubber::new(cluster, &copies, &scrub_state)),
            balancer: Arc::new(Balancer::new(cluster, &disk_space, &primaries)),
            monitor: HealthMonitor::new(
                cluster,
                describe,
                &copies,
                &scrub_state,
                &disk_space,
                &expiry_failures,
            ),
            resharding: Resharding::new(cluster, &definitions, &indexes),
            moves: ShardMoves::new(cluster, &primaries),
            nodes: Nodes::new(cluster, &primaries, &status),
            compactor: Compactor::new(cluster),
            expiry: Expiry::new(cluster, shards, &definitions, &expiry_failures),
            reconciler,
            primaries,
            reshard_copies,
            change_logs,
            copies,
            status,
            indexes,
            definitions,
        }
    }

    /// Reconciles whenever the catalog or its leader changes, and repairs damaged replicas, until the task is dropped.
    pub fn keep_reconciled(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Apart from each other, so that a reconciliation that waits for a damaged shard does not delay its repair.
            futures::join!(self.reconciler.follow_catalog(), self.repair.keep_repaired());
        })
    }

    /// Does all work that comes in rounds, such as expiry and the packing of time series, until the task is dropped.
    pub fn keep_expired(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            futures::join!(
                self.expiry.keep_documents_expired(),
                self.change_logs.keep_logs_trimmed(),
                packing::keep_packed(&self.cluster, &self.shards),
                keep_clock_watched(&self.cluster),
                self.cluster.pulse.keep(&self.cluster),
                self.cluster.cutoffs.closed_ahead.keep(&self.cluster.cutoffs)
            );
        })
    }
}
