//! The end of multi-document transactions. Their statements are reads and writes with a transaction in the context.

use base::{Namespace, Result};
use bson::Document;
use cluster::command::OperationContext;
use document::DocBuf;
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for transactions.
    pub trait TransactionBackend {
        /// Commits the transaction of the context. On return, its writes are fsynced on a majority. `token` is the recovery token
        /// that the client has got from the node that ran the transaction. Without one, another node asks all shards. Fails with
        /// `NoSuchTransaction` (251) if the transaction is aborted, and with `WriteConflict` (112) if its documents were changed since it
        /// began. After other errors, the outcome is unknown, and the call can be repeated, also on another node.
        fn commit_transaction<'a>(
            &'a self,
            cx: &'a OperationContext,
            token: Option<&'a Document>,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.coordinator.transactions.commit(cx, token))
        }

        /// Aborts the transaction of the context. Fails with `NoSuchTransaction` (251) if there is none.
        fn abort_transaction<'a>(
            &'a self,
            cx: &'a OperationContext,
            token: Option<&'a Document>,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.coordinator.transactions.abort(cx, token))
        }

        /// Aborts the transaction of the context because a statement has failed, unless its commit was sent.
        fn fail_transaction(&self, cx: &OperationContext) {
            self.coordinator.transactions.fail(cx);
        }

        /// Whether the transaction of the context runs on this node, and no commit of it has begun.
        fn is_transaction_open(&self, cx: &OperationContext) -> bool {
            self.coordinator.transactions.is_open(cx)
        }

        /// What the client needs to commit the transaction of the context through another node.
        fn recovery_token(&self, cx: &OperationContext) -> DocBuf {
            self.coordinator.transactions.recovery_token(cx)
        }

        /// The collections that the committed transaction of the context has written to. Fails with `WriteConcernFailed` (64) if
        /// another node has executed it.
        fn committed_namespaces(&self, cx: &OperationContext) -> Result<Vec<Namespace>> {
            self.coordinator.transactions.committed_namespaces(cx)
        }
    }
);
