//! The history, and undo (`docs/decisions/100-history-and-undo.md`).
//!
//! Events have the stamp of their statement, and what they have overwritten. `listing` adds them up by statement, and `versions` follows
//! one document. An undo (`run`) takes these steps:
//!
//! 1. The `survey` finds the chosen statements in outlines of the events, and checks that their history is whole.
//! 2. `collections` gives collections and views their former names.
//! 3. `documents` takes back what they have done to documents.
//! 4. `collections` merges, and removes what is no longer needed.
//!
//! Always holds: a client learns nothing of a collection outside its `sight`, not even the author of a statement.

mod sight;
mod shown;
mod tally;
mod spool;
mod loops;

mod reach;
mod listing;
mod versions;

mod report;
mod misdated;
mod survey;
mod repeats;
mod running;
mod collections;
mod documents;
mod progress;
mod run;
mod forget;

use std::sync::Arc;

use access::Authority;
use base::Result;
use cluster::command::Scope;
use cluster::command::history::{HistoryCommand, HistoryReply};
use cluster::{Cluster, OperationContext};
use controller::Definitions;
use coordinator::changes::ChangeStreams;
use coordinator::transactions::Transactions;
use coordinator::{Coordinator, Dispatcher, Reads, Writes};

/// Executes `psdbHistory` and `psdbUndo`.
pub struct History {
    cluster: Arc<Cluster>,
    dispatcher: Arc<Dispatcher>,
    definitions: Arc<Definitions>,
    transactions: Arc<Transactions>,
    writes: Arc<Writes>,
    changes: Arc<ChangeStreams>,
    reads: Arc<Reads>,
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

    /// `psdbHistory`. `authority` is `None` if nobody's privileges are checked.
    pub async fn history(
        &self,
        cx: &OperationContext,
        command: HistoryCommand,
        authority: Option<Arc<Authority>>,
    ) -> Result<HistoryReply> {
        self.cluster.threads.offload(cx).await;
        let fields = match command {
            HistoryCommand::Statements(choice, limit) => self.list(cx, &choice, limit, authority).await,
            HistoryCommand::Versions { namespace, id, choice, limit } => {
                return self.versions(cx, (&namespace, id), &choice, limit, authority).await;
            }
            HistoryCommand::Unfinished => self.list_unfinished(cx, authority).await,
            HistoryCommand::Forget { namespace, only_dropped } => {
                self.forget(cx, &namespace, only_dropped, authority).await
            }
            HistoryCommand::Reach => {
                self.reach(cx, &self.sight(cx, &Scope::Everything, authority).await?).await
            }
        };
        Ok(HistoryReply { fields: fields?, ..HistoryReply::default() })
    }
}
