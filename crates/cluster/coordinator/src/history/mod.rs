//! The history, and undo (`docs/decisions/100-history-and-undo.md`).
//!
//! Events have the stamp of their statement, and what they have overwritten. `listing` adds them up by statement, and `versions` follows
//! one document. An `undo` takes these steps:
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
mod undo;
mod forget;

use std::sync::Arc;

use access::Authority;
use base::Result;
use cluster::command::Scope;
use cluster::command::history::{HistoryCommand, HistoryReply};
use cluster::{Cluster, OperationContext};
use controller::Definitions;

use crate::changes::ChangeStreams;
use crate::dispatch::Dispatcher;
use crate::reads::Reads;
use crate::transactions::Transactions;
use crate::writes::Writes;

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
