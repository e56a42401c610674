//! The history of statements, and undo (`docs/operate/UNDO.md`).

use std::sync::Arc;

use access::Authority;
use base::{Author, Result, Stamp};
use bson::Document;
use cluster::command::OperationContext;
use cluster::command::history::{HistoryCommand, HistoryReply, UndoCommand};
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for the history. An `authority` is `None` if nobody's privileges are checked.
    pub trait HistoryBackend {
        /// The stamp of a command that writes. `None` if the cluster keeps no history.
        fn new_stamp(&self, cx: &OperationContext, author: &dyn Fn() -> Author) -> Option<Stamp> {
            self.cluster.ids.new_stamp(cx, author)
        }

        /// The reply to `psdbHistory`.
        fn history<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: HistoryCommand,
            authority: Option<Arc<Authority>>,
        ) -> BoxFuture<'a, Result<HistoryReply>> {
            self.history.history(cx, command, authority)
        }

        /// Waits for a while until the nodes have erased the removed histories from their files. Returns the names of those that have not.
        fn await_erasure<'a>(&'a self, cx: &'a OperationContext) -> BoxFuture<'a, Result<Vec<String>>> {
            Box::pin(controller::purge::await_erasure(&self.cluster, cx))
        }

        /// The fields of the reply to `psdbUndo`.
        fn undo<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: UndoCommand,
            authority: Option<Arc<Authority>>,
        ) -> BoxFuture<'a, Result<Document>> {
            self.history.undo(cx, command, authority)
        }
    }
);
