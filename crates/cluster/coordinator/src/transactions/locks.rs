//! Asks the primaries for the locks of documents that a transaction has written on this node's copies, or that are no longer its counters
//! (`docs/decisions/158-transactions-on-the-router.md`), and for those that its session keeps losing (`docs/decisions/072-locks-for-progress.md`).
//!
//! Always holds: a refusal for a written document aborts the transaction at once. Any other failure only loses the lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, ShardId};
use bytes::Bytes;
use cluster::OperationContext;
use cluster::context::read_time::{ReadAt, ReadTime};
use cluster::context::transaction::{Locking, Unlocked, WriteBuffer};
use cluster::peer::Operation;
use cluster::resolve::ShardRef;
use cluster::retry::Retries;
use query::staged::Owner;
use replica::bugs::Bug;
use shard::client::ShardCall;

use super::Transactions;
use super::losses::LossSeries;

/// How long a primary may take to answer, in addition to its distance.
const ANSWER_MAX: Duration = Duration::from_secs(1);

impl Transactions {
    /// Asks for the locks of the statement that has just been executed, and does not wait for them.
    pub(super) fn request_locks(&self, cx: &OperationContext) {
        let Some((at, writes)) = cx.at.chosen().zip(cx.at.writes()) else { return };
        let (unlocked, cluster) = (writes.take_unlocked(self.cluster.host.injected_bug()), &self.cluster);
        let wanted =
            writes.owner().filter(|_| !unlocked.is_empty() && !cluster.host.has_bug(Bug::LockNotRequested));
        let Some((owner, pending)) =
            wanted.and_then(|owner| Some((owner, self.registry.begin_locking(owner.id)?)))
        else {
            return;
        };
        let cx = self.lock_context(cx, at, owner, ANSWER_MAX + cluster.peers.longest_round_trip());
        let writes = at.writes.as_ref().map(Arc::downgrade).unwrap_or_default();
        let (dispatcher, registry) = (Arc::clone(&self.dispatcher), Arc::clone(&self.registry));
        cluster.spawner.spawn(Box::pin(async move {
            let (cluster, _pending) = (dispatcher.cluster(), pending);
            let (shards, calls) = lock_calls(&cluster.catalog.copy(), &unlocked);
            for (shard, answer) in shards.into_iter().zip(dispatcher.call_each(&cx, calls).await) {
                if answer.is_err_and(|error| error.code == Code::WRITE_CONFLICT) {
                    let increments = unlocked.iter().filter(|own| own.shard == shard && own.is_increment);
                    // An increment is about to be a counter, which a line would hold up.
                    if increments.clone().next().is_none() {
                        writes.upgrade().inspect(|writes| writes.note_lost(shard));
                    }
                    registry.refuse(owner.id);
                    let (contended, now) =
                        (&dispatcher.local().participant.contended, cluster.clock.monotonic());
                    increments
                        .flat_map(|own| &own.keys)
                        .for_each(|key| contended.note_lost_increment(now, shard, key, owner.id));
                }
            }
        }));
    }

    /// Waits in line for the documents that a session has lost. The transaction goes on without those that it does not get in time.
    pub(super) async fn lock_lost(&self, cx: &OperationContext, owner: Owner, losses: &LossSeries) {
        let wait = losses
            .wait()
            .unwrap_or_default()
            .min(Duration::from_millis(cx.time_left_ms(&self.cluster.clock) / 2));
        let own = self.lock_context(cx, &ReadTime::new(owner.since, Vec::new()), owner, wait);
        let own = &OperationContext { interrupt: cx.interrupt.clone(), ..own };
        for shard in &losses.shards {
            let attempt = || async move {
                let catalog = self.cluster.catalog.copy();
                let Some((record, placement)) = catalog.placement(*shard) else { return Ok(Vec::new()) };
                let call = ShardCall::new(
                    ShardRef::of_placement(record, placement),
                    Operation::LockLost(losses.first),
                );
                self.dispatcher.call_all(own, vec![call]).await
            };
            let _ = Retries::of_write().run(&self.cluster.catalog, own, attempt).await;
        }
    }

    /// The context of a request for locks, which carries none of the changes.
    fn lock_context(
        &self,
        cx: &OperationContext,
        at: &ReadTime,
        owner: Owner,
        wait: Duration,
    ) -> OperationContext {
        let bare = WriteBuffer::new(self.cluster.memory.reservation()).of_client(owner.id, owner);
        bare.set_locking(Locking::WaitForYounger);
        OperationContext {
            at: ReadAt::Time(Arc::new(at.with_writes(Some(Arc::new(bare))))),
            deadline: Some(self.cluster.clock.monotonic() + wait),
            session: cx.session,
            connection: cx.connection,
            ..OperationContext::default()
        }
    }
}

/// One call for each shard that still exists.
fn lock_calls(catalog: &catalog::Catalog, unlocked: &[Unlocked]) -> (Vec<ShardId>, Vec<ShardCall>) {
    let mut keys = BTreeMap::<ShardId, Vec<Bytes>>::new();
    unlocked.iter().for_each(|own| keys.entry(own.shard).or_default().extend(own.keys.iter().cloned()));
    let call = |(shard, keys)| {
        let (record, placement) = catalog.placement(shard)?;
        Some((shard, ShardCall::new(ShardRef::of_placement(record, placement), Operation::Lock(keys))))
    };
    keys.into_iter().filter_map(call).unzip()
}
