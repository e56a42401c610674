//! The cluster controller: makes this node match the catalog, and changes the catalog.
//!
//! Collections, indexes (`definition`), shards (`sharding`, `move_shard`) and nodes (`nodes`, `administer`) are
//! defined by entries of the catalog. Each node reconciles its replicas with the catalog (`reconcile`) whenever the
//! catalog or a leader changes: it creates and drops replicas, changes the membership of the groups that it leads
//! (`group_steps`), builds indexes (`index_build`), copies shards that are being resharded (`copy_shard`), deletes
//! expired documents (`expire`), and completes transactions whose router was lost (`transactions`, `areas`). A crash interrupts this work,
//! and the next leader continues it. On the node of the catalog's leader, the balancer watches all nodes and acts (`balancing`).
//! It also switches and trims change logs (`change_logs`), and keeps those of ended shards (`archive`).
//! Each node looks for damage in its own replicas (`scrub`), and has damaged ones replaced (`repair`).

mod abandoned_outputs;
pub(crate) mod administer;
mod archive;
mod areas;
mod background;
mod balancer_settings;
mod balancing;
mod change_index;
mod change_logs;
pub(crate) mod compact;
mod copies;
pub(crate) mod copy_shard;
mod definition;
mod disk_space;
mod expire;
mod expiry_clock;
mod group_steps;
mod health;
mod index_build;
mod move_shard;
pub(crate) mod nodes;
mod options;
mod reconcile;
mod rename;
mod repair;
pub(crate) mod replication;
mod scrub;
mod search_indexes;
pub mod sharding;
mod status;
mod transactions;
mod views;

use std::sync::{Arc, Weak};

use base::ShardId;
use parking_lot::Mutex;
use replica::pace::Pace;

use crate::cluster::Cluster;
use crate::shard_client::ShardClient;
use crate::shard_service::ShardService;
use copy_shard::CopyCounts;
use expire::ExpiryCounts;

pub use expire::ExpiryMetrics;

/// See the module's comment.
pub(crate) struct Controller {
    own: Weak<Controller>,
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    client: Arc<ShardClient>,
    /// Describes this process, for the cluster's status.
    describe: Arc<dyn Fn() -> bson::Document + Send + Sync>,
    builds: background::Running<index_build::BuildKey>,
    /// Limits the memory of these builds.
    runs: Arc<tokio::sync::Semaphore>,
    copies: background::Running<ShardId>,
    /// The shards whose transactions are being completed.
    settling: background::Running<ShardId>,
    /// The shards whose open areas are being checked, and those whose other areas are being copied or removed.
    watching: background::Running<ShardId>,
    advancing: background::Running<ShardId>,
    /// Whether change logs are being switched.
    switching: background::Running<()>,
    log_sizes: change_logs::LogSizes,
    copy_pace: Pace,
    copy_counts: CopyCounts,
    expiry_pace: Pace,
    expiry_counts: ExpiryCounts,
    balancer: Mutex<balancing::Memory>,
    health_memory: Mutex<health::HealthMemory>,
    space: Mutex<disk_space::SpaceMemory>,
    scrub: scrub::Scrub,
    reconciling: tokio::sync::Mutex<()>,
}

impl Controller {
    /// A controller without tasks. [`Controller::keep_reconciled`] must run in the background.
    pub(crate) fn new(
        cluster: Arc<Cluster>,
        shards: Arc<ShardService>,
        client: Arc<ShardClient>,
        describe: Arc<dyn Fn() -> bson::Document + Send + Sync>,
    ) -> Arc<Controller> {
        Arc::new_cyclic(|own| Controller {
            own: own.clone(),
            cluster,
            shards,
            client,
            describe,
            builds: background::Running::default(),
            runs: Arc::new(tokio::sync::Semaphore::new(index_build::RUNS_MAX)),
            copies: background::Running::default(),
            settling: background::Running::default(),
            watching: background::Running::default(),
            advancing: background::Running::default(),
            switching: background::Running::default(),
            log_sizes: change_logs::LogSizes::default(),
            copy_pace: Pace::new(copy_shard::COPY_BYTES_PER_S),
            copy_counts: CopyCounts::default(),
            expiry_pace: Pace::new(expire::DOCUMENTS_PER_S),
            expiry_counts: ExpiryCounts::default(),
            balancer: Mutex::default(),
            health_memory: Mutex::default(),
            space: Mutex::default(),
            scrub: scrub::Scrub::default(),
            reconciling: tokio::sync::Mutex::new(()),
        })
    }

    /// This controller, for background tasks.
    fn shared(&self) -> Arc<Controller> {
        self.own.upgrade().expect("a controller that is in use exists")
    }
}
