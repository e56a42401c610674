//! This node's part of the commands that read: scans and their cursors, counts, searches, explanations and statistics.

mod explain;
mod explain_change;
mod parallel;
pub mod pinned;
mod point;
pub mod scan;
mod search_index;
pub mod statistics;
mod summary;
pub(crate) mod stored;
mod tail;

use std::sync::Arc;

use base::CollectionId;
use cluster::Cluster;
use cluster::cursor::Registry;

use self::scan::ScanCursor;
use crate::executor::Executor;
use crate::views::Views;

/// Executes reads on this node's replicas.
pub struct Reader {
    cluster: Arc<Cluster>,
    views: Arc<Views>,
    executor: Arc<Executor>,
    cursors: Registry<ScanCursor>,
}

impl Reader {
    pub(crate) fn new(cluster: &Arc<Cluster>, views: &Arc<Views>, executor: &Arc<Executor>) -> Reader {
        // The coordinator limits the cursors of its clients. Each of them has at most one here for each shard.
        let cursors = Registry::new(usize::MAX, usize::MAX);
        Reader {
            cluster: Arc::clone(cluster),
            views: Arc::clone(views),
            executor: Arc::clone(executor),
            cursors,
        }
    }

    /// Closes the cursors of a dropped collection. Their read views would keep its files on the disk.
    pub fn close_cursors(&self, collection: CollectionId) {
        self.cursors.kill_collection(collection);
    }

    /// The cursors that this node holds for coordinators.
    pub fn cursors(&self) -> &Registry<ScanCursor> {
        &self.cursors
    }
}
