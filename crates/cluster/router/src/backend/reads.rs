//! Reads of documents, and their explanation.

use base::{Namespace, Result};
use bson::Document;
use cluster::command::{
    AggregateCommand, CountCommand, CursorReply, DistinctCommand, DistinctReply, ExplainCommand, FindCommand,
    OperationContext, Verbosity,
};
use cluster::context::read_time::{Cutoff, ReadAt};
use coordinator::changes::is_change_stream;
use futures::FutureExt;
use futures::future::BoxFuture;

use crate::Router;

backend_part!(
    /// The part of [`Backend`](super::Backend) for reads.
    #[expect(missing_docs, reason = "each method is the command of its name")]
    pub trait ReadBackend {
        /// The implementation chooses the future for the kind of find, so that the common one is small.
        fn find<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: FindCommand,
        ) -> BoxFuture<'a, Result<CursorReply>> {
            let awaited = self.awaited(cx, &command.namespace);
            let read: BoxFuture<'a, Result<CursorReply>> = match cx.at {
                ReadAt::Now if wants_cutoff(cx) => Box::pin(async move {
                    let command = &command;
                    let find = |cx| async move { self.find(&cx, command.clone()).await };
                    self.cluster.cutoffs.read(cx, find, |reply| self.discard(&reply)).await
                }),
                ReadAt::Now => self.coordinator.reads.find(cx, command),
                _ => Box::pin(self.coordinator.find_at(cx, command)),
            };
            self.on_two_disks(cx, awaited, read, Router::discard)
        }

        fn count<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: CountCommand,
        ) -> BoxFuture<'a, Result<u64>> {
            if wants_cutoff(cx) {
                return Box::pin(async move {
                    let command = &command;
                    let count = |cx| async move { self.count(&cx, command.clone()).await };
                    self.cluster.cutoffs.read(cx, count, drop).await
                });
            }
            let awaited = self.awaited(cx, &command.namespace);
            self.on_two_disks(cx, awaited, Box::pin(self.coordinator.reads.count(cx, command)), |_, _| ())
        }

        fn distinct<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: DistinctCommand,
        ) -> BoxFuture<'a, Result<DistinctReply>> {
            let awaited = self.awaited(cx, &command.namespace);
            let read = Box::pin(async move {
                match cx.at {
                    ReadAt::Now if wants_cutoff(cx) => {
                        let command = &command;
                        let distinct = |cx| async move { self.distinct(&cx, command.clone()).await };
                        self.cluster.cutoffs.read(cx, distinct, drop).await
                    }
                    ReadAt::Now => {
                        let values = self.coordinator.reads.distinct(cx, command).await?;
                        Ok(DistinctReply { values, read_time: None })
                    }
                    _ => self.coordinator.distinct_at(cx, command).boxed().await,
                }
            });
            self.on_two_disks(cx, awaited, read, |_, _| ())
        }

        fn aggregate<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: AggregateCommand,
        ) -> BoxFuture<'a, Result<CursorReply>> {
            // A stream waits only for batches with events, and the output of a pipeline has its write concern.
            let awaited = self.awaited(cx, &command.namespace);
            let awaited = awaited.filter(|_| !is_change_stream(&command.pipeline) && !command.writes());
            let read = Box::pin(async move {
                match cx.at {
                    ReadAt::Now if wants_cutoff(cx) && command.writes() => {
                        self.aggregate(&self.cluster.cutoffs.choose(cx).await?, command).await
                    }
                    ReadAt::Now if wants_cutoff(cx) && !is_change_stream(&command.pipeline) => {
                        let command = &command;
                        let aggregate = |cx| async move { self.aggregate(&cx, command.clone()).await };
                        self.cluster.cutoffs.read(cx, aggregate, |reply| self.discard(&reply)).await
                    }
                    ReadAt::Now => self.coordinator.aggregate(cx, command).await,
                    _ => self.coordinator.aggregate_at(cx, command).boxed().await,
                }
            });
            self.on_two_disks(cx, awaited, read, Router::discard)
        }

        fn explain<'a>(
            &'a self,
            cx: &'a OperationContext,
            command: ExplainCommand,
            verbosity: Verbosity,
        ) -> BoxFuture<'a, Result<Document>> {
            Box::pin(async move {
                if let ExplainCommand::Aggregate(aggregate) = &command
                    && is_change_stream(&aggregate.pipeline)
                {
                    return self.coordinator.changes.explain(cx, aggregate);
                }
                let cx = &self.coordinator.transactions.at_read_time(cx).await?;
                self.coordinator.reads.explain(cx, command, verbosity).await
            })
        }
    }
);

fn wants_cutoff(cx: &OperationContext) -> bool {
    matches!(cx.reads.cutoff, Cutoff::Wanted(_))
}

impl Router {
    /// The collection of a read, if the reply may have to wait for the second copy of a pair. A read that wants a cutoff comes here
    /// again once it has one.
    #[inline]
    fn awaited(&self, cx: &OperationContext, namespace: &Namespace) -> Option<Namespace> {
        let comes_again = wants_cutoff(cx) && matches!(cx.at, ReadAt::Now);
        (cx.reads.is_majority && !comes_again && self.coordinator.second_disk.is_needed())
            .then(|| namespace.clone())
    }

    #[inline]
    fn on_two_disks<'a, R: Send + 'a>(
        &'a self,
        cx: &'a OperationContext,
        awaited: Option<Namespace>,
        read: BoxFuture<'a, Result<R>>,
        discard: fn(&Router, &R),
    ) -> BoxFuture<'a, Result<R>> {
        let Some(namespace) = awaited else { return read };
        Box::pin(async move {
            let reply = read.await?;
            self.coordinator
                .second_disk
                .after_read(cx, namespace)
                .await
                .inspect_err(|_| discard(self, &reply))?;
            Ok(reply)
        })
    }

    /// Closes the cursor of a reply that no client gets.
    fn discard(&self, reply: &CursorReply) {
        if let Some(id) = reply.cursor {
            self.coordinator.cursors.registry().kill(id);
        }
    }
}
