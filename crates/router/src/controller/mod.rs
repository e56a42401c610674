//! The cluster controller: changes the catalog, and makes this node match it.
//!
//! A command becomes an entry of the catalog. Each node reconciles its replicas with the catalog whenever that or a leader changes, and
//! starts the work of the shards that it leads. A crash interrupts this work, and the next leader continues it.
//!
//! Each job with state or with collaborators is a type, and the others are functions. A module uses only those that are declared
//! before it. [`Controller`] builds the types and joins their background tasks. None of them knows it.

// What several jobs use.
mod number;
mod background;
mod adoption;
pub(crate) mod loads;
mod disk_space;
mod primaries;
mod expiry_clock;
mod expiry_failures;

// The work of primaries, and the reconciler that starts it.
mod transactions;
mod archive;
pub(crate) mod copy_shard;
mod index_build;
mod change_logs;
mod reconcile;

// Damage, and reports about the cluster.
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
pub(crate) mod replication;
pub(crate) mod nodes;
pub(crate) mod access;
pub(crate) mod compact;

// Changes that the cluster makes by itself.
mod expire;
mod packing;
mod balancing;
pub(crate) mod segment_upkeep;
pub(crate) mod column_upkeep;

use std::sync::Arc;

use futures::future::BoxFuture;

use self::archive::Archiver;
use self::background::Transfers;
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
use crate::cluster::Cluster;
use crate::shard_client::ShardClient;
use crate::shard_service::ShardService;

pub(crate) use definition::Definitions;
pub use expire::ExpiryMetrics;
pub(crate) use status::Status;

/// See the module's comment.
pub(crate) struct Controller {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    reconciler: Arc<Reconciler>,
    repair: Repair,
    pub(crate) primaries: Arc<Primaries>,
    pub(crate) reshard_copies: Arc<ReshardCopies>,
    pub(crate) change_logs: Arc<ChangeLogs>,
    pub(crate) copies: Arc<Copies>,
    pub(crate) scrubber: Arc<Scrubber>,
    pub(crate) status: Arc<Status>,
    pub(crate) indexes: Arc<Indexes>,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) balancer: Arc<Balancer>,
    pub(crate) monitor: HealthMonitor,
    pub(crate) resharding: Resharding,
    pub(crate) moves: ShardMoves,
    pub(crate) nodes: Nodes,
    pub(crate) compactor: Compactor,
    pub(crate) expiry: Expiry,
}

impl Controller {
    /// A controller without tasks. [`Controller::keep_reconciled`] must run in the background.
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        shards: &Arc<ShardService>,
        client: &Arc<ShardClient>,
        describe: &Arc<Describe>,
    ) -> Controller {
        let transfers = Arc::new(Transfers::default());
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
            scrubber: Arc::new(Scrubber::new(cluster, client, &copies, &scrub_state)),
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
            expiry: Expiry::new(cluster, shards, &definitions, &indexes, &expiry_failures),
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
    pub(crate) fn keep_reconciled(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            // Apart from each other, so that a reconciliation that waits for a damaged shard does not delay its repair.
            futures::join!(self.reconciler.follow_catalog(), self.repair.keep_repaired());
        })
    }

    /// Deletes expired documents and old events and packs time series in rounds, until the task is dropped.
    pub(crate) fn keep_expired(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            futures::join!(
                self.expiry.keep_documents_expired(),
                self.change_logs.keep_logs_trimmed(),
                packing::keep_packed(&self.cluster, &self.shards),
                keep_clock_watched(&self.cluster)
            );
        })
    }
}
