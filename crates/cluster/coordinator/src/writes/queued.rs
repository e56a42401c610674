//! Writes to several shards that want the same documents are coordinated by one node (`docs/decisions/073-ordered-runs-and-queues.md`).
//!
//! Of the workers of a queue that search at once, all choose the same document and only one gets it. Runs that overlap may all fail.
//! While their write queue is open (`shard::writes::contention`), routers send such writes to the node that leads the collection's first shard.
//! Its workers claim different documents (`seek::claims`). Those that get none go on one at a time, and so do runs.
//!
//! Always holds: a queued attempt is an ordinary attempt with the identity of its write.

use std::sync::Arc;
use std::time::Duration;

use base::versions::Feature;
use base::{Code, Error, Interrupt, LogIndex, Result};
use catalog::{CollectionRecord, CollectionState};
use cluster::OperationContext;
use cluster::context::offload;
use cluster::peer::{Executed, Operation, OperationReply, PeerFailure, RemoteOperation};
use cluster::replicas::not_here;
use cluster::resolve::{ShardRef, owner_of};
use futures::FutureExt;
use futures::future::BoxFuture;
use shard::writes::contention::{QueueKey, WriteQueue};

use super::Writes;
use super::seek::{Queueing, is_outrun, queue_of_seek};
use crate::route::writes::{Destination, Schedule, WriteRoute, schedule};

/// After this time, the next write begins although the previous one has not ended. That may wait for a lock or an election.
const EXCLUSIVE_MAX: Duration = Duration::from_millis(500);
/// After this time, a write begins without the lock.
const WAIT_MAX: Duration = Duration::from_secs(5);

impl Writes {
    /// The write queue that a write outside of transactions belongs to.
    pub(super) fn queue_key(&self, record: &Arc<CollectionRecord>, write: &Operation) -> Option<QueueKey> {
        let route = schedule(record, write, false).ok()?;
        let statement = match (route, write.statements()) {
            (WriteRoute::Whole(Destination::One(_)), _) => return None,
            (WriteRoute::Divided(Schedule::Batches, _), all) => {
                return all
                    .iter()
                    .any(|statement| statement.target().is_some())
                    .then_some(QueueKey::Runs(record.id));
            }
            (_, [only]) if !only.is_multi() => only,
            _ => return None,
        };
        queue_of_seek(record, statement.target()?)
    }

    /// One attempt at a write whose write queue is open.
    pub(super) fn attempt_queued<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a Arc<CollectionRecord>,
        write: Operation,
        queue: WriteQueue,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        Box::pin(async move {
            let first = owner_of(record, 0);
            let here = self.cluster.host.shard(first.shard);
            match self.dispatcher.primary_node(first.placement(), here.as_ref()) {
                Some(node) if node != self.cluster.node => {
                    self.dispatcher.delegate(cx, node, &first, write).await
                }
                _ => self.attempt_here(cx, record, write, queue).await,
            }
        })
    }

    fn attempt_here<'a>(
        &'a self,
        cx: &'a OperationContext,
        record: &'a Arc<CollectionRecord>,
        write: Operation,
        queue: WriteQueue,
    ) -> BoxFuture<'a, Result<OperationReply>> {
        Box::pin(async move {
            let has_claims =
                write.statements().len() == 1 && self.cluster.catalog.version().has(Feature::Claims);
            let members = || Arc::strong_count(&queue);
            if has_claims {
                let claimed = self
                    .attempt(cx, record, write.clone(), (None, Queueing::Member(members())))
                    .boxed()
                    .await;
                if !is_outrun(&claimed) {
                    return claimed;
                }
            }
            let cx = &OperationContext { is_first_attempt: cx.is_first_attempt && !has_claims, ..cx.clone() };
            let lock = tokio::select! {
                biased;
                lock = tokio::time::timeout(WAIT_MAX, queue.lock()) => lock,
                reason = cx.cancelled(&self.cluster.clock) => return Err(reason.error()),
            };
            let queueing = if has_claims { Queueing::Holder(members()) } else { Queueing::Never };
            let mut attempt = self.attempt(cx, record, write, (None, queueing)).boxed();
            if let Ok(done) = tokio::time::timeout(EXCLUSIVE_MAX, &mut attempt).await {
                return done;
            }
            drop(lock);
            attempt.await
        })
    }

    /// Coordinates an attempt for another router.
    pub async fn serve_queued(
        self: &Arc<Self>,
        request: RemoteOperation,
        interrupt: Interrupt,
    ) -> Result<Executed, PeerFailure> {
        let catalog = self.cluster.catalog.copy();
        let shard_ref = catalog
            .placement(request.shard)
            .map(|(record, placement)| ShardRef::of_placement(record, placement));
        let is_write = matches!(request.operation, Operation::Write(_) | Operation::FindAndModify(_));
        let is_current = |shard_ref: &ShardRef| {
            shard_ref.record.state == CollectionState::Active && shard_ref.revision() == request.revision
        };
        let record = shard_ref
            .filter(|shard_ref| is_write && is_current(shard_ref))
            .ok_or_else(|| not_here(request.shard))?
            .record;
        let cx = OperationContext {
            deadline: request
                .timeout_ms
                .map(|left| self.cluster.clock.monotonic() + Duration::from_millis(left)),
            interrupt: interrupt.clone(),
            account: self.cluster.memory.open_account(),
            session: request.session,
            connection: request.connection,
            txn_number: request.txn_number,
            identity: Some(request.identity),
            bypasses_validator: request.bypasses_validator,
            stamp: request.stamp,
            ..OperationContext::default()
        };
        let (writes, write) = (Arc::clone(self), request.operation);
        let serve = |offload| async move {
            let cx = OperationContext { offload, ..cx };
            let (cluster, shards) = (&writes.cluster, writes.dispatcher.local());
            request.lock_wait_us.inspect(|total| cx.offload.note_lock_wait(Duration::from_micros(*total)));
            if write.has_regex() {
                cluster.threads.offload(&cx).await;
            }
            let queue = writes
                .queue_key(&record, &write)
                .map(|name| shards.writer.contention.open(&cluster.clock, name));
            let reply = writes.attempt_here(&cx, &record, write, queue.unwrap_or_default()).await?;
            shards.check_nesting(&reply)?;
            let (plans, event_time) = (cx.offload.plan_statistics(), cx.offload.event_time());
            Ok(Executed {
                reply,
                applied: LogIndex(0),
                written: None,
                lock_wait_us: cx.offload.lock_wait_us(),
                plans,
                event_time,
                vouch: None,
                committed: None,
                ages: None,
            })
        };
        match offload::run(|task| self.cluster.spawner.spawn_query(task), interrupt, serve).await {
            Some(served) => {
                served.map_err(|error| PeerFailure::Refused { error: for_sender(error), primary: None })
            }
            None => Err(PeerFailure::Lost("the request panicked on the node".to_owned())),
        }
    }
}

/// If this node stops, the sender tries again without it.
fn for_sender(error: Error) -> Error {
    match error.code {
        Code::SHUTDOWN_IN_PROGRESS | Code::INTERRUPTED_AT_SHUTDOWN => {
            Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, error.message)
        }
        _ => error,
    }
}
