//! This node's part of the commands that write.
//!
//! A statement (`statements`, `find_and_modify`) names its documents by `_id`, or finds them on a read view. It then goes to the owner
//! loop of the shard with these candidates. If a candidate no longer matches, the search is repeated (`contention`). An expensive
//! statement is evaluated outside of the owner loop (`prepare`). Plain writes wait for the locks of transactions (`lock_wait`),
//! and bulk writes for small requests (`admission`).

mod admission;
pub mod contention;
mod copies;
pub mod expire;
mod find_and_modify;
mod lock_wait;
mod prepare;
mod results;
mod run;
pub mod searched;
mod seek;
mod seek_batch;
pub mod statements;
mod time_series;

use std::sync::Arc;

use cluster::Cluster;

use crate::directory::Directory;
use crate::executor::Executor;
use crate::transactions::Participant;
use crate::views::Views;

/// Executes writes on this node's replicas.
pub struct Writer {
    cluster: Arc<Cluster>,
    views: Arc<Views>,
    executor: Arc<Executor>,
    directory: Arc<Directory>,
    participant: Arc<Participant>,
    admission: admission::Admission,
    series_permits: time_series::Permits,
    unpacking: time_series::Unpacking,
    /// The writes that want the same documents.
    pub contention: contention::Contention,
}

impl Writer {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        views: &Arc<Views>,
        executor: &Arc<Executor>,
        directory: &Arc<Directory>,
        participant: &Arc<Participant>,
    ) -> Writer {
        Writer {
            cluster: Arc::clone(cluster),
            views: Arc::clone(views),
            executor: Arc::clone(executor),
            directory: Arc::clone(directory),
            participant: Arc::clone(participant),
            admission: Default::default(),
            series_permits: Default::default(),
            unpacking: Default::default(),
            contention: Default::default(),
        }
    }
}
