//! Read views of this node's replicas: current ones, those under a read lease, and those at the time of a snapshot.
//!
//! Always holds: a view lacks no committed transaction that can change the result of its read.

pub mod members;
pub mod open;
pub mod undecided;

use std::sync::Arc;

use cluster::Cluster;

/// Opens read views.
pub struct Views {
    cluster: Arc<Cluster>,
    unions: members::Unions,
    prepared_documents: undecided::PreparedDocuments,
}

impl Views {
    pub(crate) fn new(cluster: &Arc<Cluster>) -> Views {
        Views {
            cluster: Arc::clone(cluster),
            unions: Default::default(),
            prepared_documents: Default::default(),
        }
    }
}
