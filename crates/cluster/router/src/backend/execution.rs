//! What every command needs besides its data: the query threads, the clock, and the end of sessions and connections.

use base::{SessionId, Timestamp, UserId};
use bson::oid::ObjectId;
use cluster::command::OperationContext;
use document::script::Scripts;
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for the execution of any command.
    pub trait ExecutionBackend {
        /// Runs a task on the query threads, where it may compute for any time between two awaits.
        fn spawn_query(&self, task: BoxFuture<'static, ()>) {
            self.cluster.spawner.spawn_query(task);
        }

        /// Moves an operation to the query threads, if it is not there yet.
        fn offload<'a>(&'a self, cx: &'a OperationContext) -> BoxFuture<'a, ()> {
            Box::pin(async move {
                self.cluster.threads.offload(cx).await;
            })
        }

        /// Whether an operation may have JavaScript, and what runs it.
        fn scripts(&self, cx: &OperationContext) -> Scripts {
            self.cluster.contexts.scripts(cx)
        }

        /// A timestamp for an operation that ends now. It increases with every call.
        fn operation_time(&self) -> Timestamp {
            self.cluster.clock.tick()
        }

        /// A new `_id`, which sorts after the earlier ones.
        fn new_object_id(&self) -> ObjectId {
            self.cluster.ids.new_object_id()
        }

        /// Advances the clock to a time that a client has received from another node.
        fn observe_cluster_time(&self, time: Timestamp) {
            self.cluster.clock.hear_client(time);
        }

        /// Closes the cursors of the sessions that `ended` selects by their id and their user.
        fn end_sessions(&self, ended: &dyn Fn(SessionId, Option<UserId>) -> bool) {
            self.coordinator.transactions.end_sessions(ended);
            self.coordinator.cursors.registry().kill_sessions(ended);
            self.shards.reader.cursors().kill_sessions(ended);
        }

        /// Closes the cursors that a connection has opened, and aborts the transactions that it has started, unless their commit was sent.
        fn end_connection(&self, connection: u64) {
            self.coordinator.transactions.end_connection(connection);
            self.coordinator.cursors.registry().kill_connection(connection);
        }
    }
);
