//! The parts of a node through which the history is read and statements are taken back.

use std::sync::Arc;

use cluster::Cluster;
use controller::Definitions;
use coordinator::changes::ChangeStreams;
use coordinator::transactions::Transactions;
use coordinator::{Coordinator, Dispatcher, Reads, Writes};

/// Executes `psdbHistory` and `psdbUndo`.
pub struct History {
    pub(crate) cluster: Arc<Cluster>,
    pub(crate) dispatcher: Arc<Dispatcher>,
    pub(crate) definitions: Arc<Definitions>,
    pub(crate) transactions: Arc<Transactions>,
    pub(crate) writes: Arc<Writes>,
    pub(crate) changes: Arc<ChangeStreams>,
    pub(crate) reads: Arc<Reads>,
}

impl History {
    /// Reads and writes through a node's coordinator.
    pub fn new(cluster: &Arc<Cluster>, definitions: &Arc<Definitions>, coordinator: &Coordinator) -> History {
        History {
            cluster: cluster.clone(),
            dispatcher: coordinator.dispatcher.clone(),
            definitions: definitions.clone(),
            transactions: coordinator.transactions.clone(),
            writes: coordinator.writes.clone(),
            changes: coordinator.changes.clone(),
            reads: coordinator.reads.clone(),
        }
    }
}
