//! Writes of documents, and the copies that a write concern waits for.

use std::time::Duration;

use base::{Namespace, Result};
use cluster::command::{
    FindAndModifyCommand, FindAndModifyReply, OperationContext, WriteCommand, WriteReply,
};
use cluster::context::read_time::ReadAt;
use coordinator::second_disk::Changed;
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for writes.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait WriteBackend {
        /// `insert`, `update` or `delete`.
        fn write<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: WriteCommand,
        ) -> BoxFuture<'a, Result<WriteReply>> {
            match cx.at {
                ReadAt::Now => Box::pin(self.coordinator.writes.write(cx, command)),
                _ => Box::pin(self.coordinator.writes.write_in_transaction(cx, command)),
            }
        }

        fn find_and_modify<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: FindAndModifyCommand,
        ) -> BoxFuture<'a, Result<FindAndModifyReply>> {
            match cx.at {
                ReadAt::Now => Box::pin(self.coordinator.writes.find_and_modify(cx, command)),
                _ => Box::pin(self.coordinator.writes.find_and_modify_in_transaction(cx, command)),
            }
        }

        /// Waits until this many replicas of each of the collection's shards have everything that was written before. Fails with
        /// `MaxTimeMSExpired` (50).
        fn await_copies<'a>(
            &'a self,
            cx: &'a OperationContext,
            namespace: &'a Namespace,
            copies: usize,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.coordinator.writes.await_copies(cx, namespace, copies))
        }

        /// Whether any group has one voter and a second copy, so that [`WriteBackend::await_second_disk`] may have to wait.
        fn has_pairs(&self) -> bool {
            self.coordinator.second_disk.is_needed()
        }

        /// Waits until the second copies of such groups have what a command has changed. Fails with `WriteConcernFailed` (64) after
        /// `timeout`, by default that for a shard without a majority, or shortly before the deadline.
        fn await_second_disk<'a>(
            &'a self,
            cx: &'a OperationContext,
            changed: &'a Changed,
            timeout: Option<Duration>,
        ) -> BoxFuture<'a, Result<()>> {
            Box::pin(self.coordinator.second_disk.after_write(cx, changed, timeout))
        }

        /// The number of nodes that each document is on, if all nodes are up. It limits the `w` of a write concern.
        fn copies_max(&self) -> usize {
            self.cluster.roster.copies_max()
        }

        /// Whether a shard of this collection, or of any, has a witness, so that a committed write may be on only one copy.
        fn has_witness(&self, namespace: Option<&Namespace>) -> bool {
            let catalog = self.cluster.catalog.copy();
            let has_one = |record: &catalog::CollectionRecord| {
                record.all_shards().any(|shard| shard.witnesses().next().is_some())
            };
            match namespace {
                Some(namespace) => catalog.find(namespace).is_some_and(|record| has_one(record)),
                None => catalog.active().any(|record| has_one(record)),
            }
        }

        /// Waits for a limited time until [`WriteBackend::copies_max`] is `copies`, if not all of the `listed` nodes have joined.
        fn await_listed_nodes<'a>(
            &'a self,
            cx: &'a OperationContext,
            copies: usize,
            listed: usize,
        ) -> BoxFuture<'a, ()> {
            Box::pin(self.cluster.roster.await_listed_nodes(cx, copies, listed))
        }
    }
);
