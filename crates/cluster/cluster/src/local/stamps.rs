//! Makes the stamps of this node's statements (`base::stamp`).

use base::{Author, Stamp, StatementId};

use super::Cluster;
use crate::OperationContext;
use crate::context::read_time::ReadAt;

impl Cluster {
    /// The stamp of a command that has just arrived. `None` if the cluster keeps no history.
    pub fn new_stamp(&self, cx: &OperationContext, author: &dyn Fn() -> Author) -> Option<Stamp> {
        if !self.catalog_copy().logging().keeps_history() {
            return None;
        }
        let number =
            if let ReadAt::Transaction(statement) = &cx.at { Some(statement.number) } else { cx.txn_number };
        // So the commands of a transaction share their id, and so do the retries of a command on any node.
        let (session, number) =
            cx.session.zip(number).unwrap_or_else(|| (self.next_request().as_session(), 0));
        let mut identity = [0; 24];
        identity[..16].copy_from_slice(&session.0);
        identity[16..].copy_from_slice(&number.to_le_bytes());
        let statement = StatementId::of_hash(document::key::hash(&identity));
        Some(Stamp { statement, began: self.clock.now(), author: author() })
    }
}
