//! This node's part in work that spans shards: transactions, and the keys of global unique indexes.
//!
//! A statement of a transaction is evaluated on its snapshot (`statements`), and locks its documents (`locking`, `open`), unless they are `contended`.
//! A session that keeps losing documents waits for them (`line`).
//! The commit checks them (`ending`). A large transaction stages its changes (`areas`).
//! New unique keys are looked up in the other shards that may have them (`unique`).

mod areas;
pub mod contended;
mod ending;
mod line;
mod locking;
pub mod open;
pub mod statements;
mod unique;

use std::sync::{Arc, Weak};

use cluster::Cluster;

use crate::directory::Directory;
use crate::other_shards::OtherShards;
use crate::views::Views;

/// The participant of two-phase commits on this node.
pub struct Participant {
    cluster: Arc<Cluster>,
    others: Weak<dyn OtherShards>,
    views: Arc<Views>,
    directory: Arc<Directory>,
    pub(crate) open: Arc<open::OpenTransactions>,
    /// The documents whose increments are counters.
    pub contended: contended::Contended,
    losses: line::LostDocuments,
}

impl Participant {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        others: &Weak<dyn OtherShards>,
        views: &Arc<Views>,
        directory: &Arc<Directory>,
    ) -> Participant {
        Participant {
            cluster: Arc::clone(cluster),
            others: Weak::clone(others),
            views: Arc::clone(views),
            directory: Arc::clone(directory),
            open: open::OpenTransactions::new(cluster),
            contended: contended::Contended::default(),
            losses: line::LostDocuments::default(),
        }
    }
}
