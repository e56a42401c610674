//! Plans a read on a view, runs it, and counts its work. The reads of clients and the searches of writes both use it.

mod column_scan;
pub(crate) mod drive;
pub mod index_uses;
pub mod metrics;

use std::sync::Arc;

use cluster::Cluster;

use crate::views::Views;

/// Runs the plans of this node's shards.
pub struct Executor {
    cluster: Arc<Cluster>,
    views: Arc<Views>,
    pub(crate) index_uses: index_uses::IndexUses,
    /// The work of the operations on this node's replicas.
    pub counters: metrics::QueryCounters,
}

impl Executor {
    pub(crate) fn new(cluster: &Arc<Cluster>, views: &Arc<Views>) -> Executor {
        Executor {
            cluster: Arc::clone(cluster),
            views: Arc::clone(views),
            index_uses: index_uses::IndexUses::new(Arc::clone(&cluster.clock)),
            counters: metrics::QueryCounters::default(),
        }
    }
}
