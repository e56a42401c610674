//! Cursors over the rest of a result.

use std::sync::Arc;

use base::{MonoTime, Namespace, Result};
use bson::Document;
use cluster::command::{CursorId, CursorReply, GetMoreCommand, OperationContext, Watch};
use cluster::context::read_time::ReadAt;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for cursors.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait CursorBackend {
        fn get_more<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: GetMoreCommand,
        ) -> BoxFuture<'a, Result<CursorReply>> {
            Box::pin(async move {
                match cx.at {
                    ReadAt::Now => self.coordinator.get_more(cx, command).await,
                    _ => self.coordinator.get_more_in_transaction(cx, command).boxed().await,
                }
            })
        }

        /// The collections from which an open cursor reads in addition to its own ([`OperationContext::inputs`]).
        fn cursor_inputs(&self, cursor: CursorId) -> Option<Arc<Vec<Namespace>>> {
            self.coordinator.cursors.registry().inputs(cursor)
        }

        /// The change stream of an open cursor, if it is one.
        fn cursor_watch(&self, cursor: CursorId) -> Option<Arc<Watch>> {
            self.coordinator.cursors.registry().watch(cursor)
        }

        /// The cursors that wait for a `getMore`, without change streams and tailable cursors: the connection that opened each, and the
        /// time of its last batch.
        fn idle_cursors(&self) -> Vec<(u64, MonoTime)> {
            self.coordinator.cursors.idle_queries()
        }

        /// Returns the cursors that were open and are now closed, each once. `may_close` selects the namespaces on which the user
        /// can close the cursors of others.
        fn kill_cursors<'a>(
            &'a self,
            cx: &'a OperationContext,
            cursors: &'a [CursorId],
            may_close: &'a (dyn for<'n> Fn(&'n str) -> bool + Send + Sync),
        ) -> BoxFuture<'a, Result<Vec<CursorId>>> {
            Box::pin(async move { self.coordinator.cursors.kill_for_client(cx, cursors, may_close) })
        }

        /// Returns a cursor over these documents. Without a batch size, the first batch has as many as fit.
        fn cursor_over<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: Namespace,
            documents: Vec<Document>,
            batch_size: Option<u64>,
        ) -> BoxFuture<'a, Result<CursorReply>> {
            Box::pin(self.coordinator.reads.cursor_over(cx, namespace, documents, batch_size))
        }
    }
);
