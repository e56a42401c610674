//! Asks the primaries for the locks of documents that a transaction has written on this node's copies, or that are no longer its counters
//! (`docs/decisions/158-transactions-on-the-router.md`).
//!
//! Always holds: a refusal aborts the transaction at once. Any other failure only loses the lock.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base::{Code, ShardId};
use bytes::Bytes;
use cluster::OperationContext;
use cluster::context::read_time::ReadAt;
use cluster::context::transaction::{Locking, Unlocked, WriteBuffer};
use cluster::peer::Operation;
use cluster::resolve::ShardRef;
use replica::bugs::Bug;
use shard::client::ShardCall;

use super::Transactions;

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
        // A request carries none of the changes.
        let bare = WriteBuffer::new(cluster.memory.reservation()).of_client(owner.id, owner);
        bare.set_locking(Locking::WaitForYounger);
        let cx = OperationContext {
            at: ReadAt::Time(Arc::new(at.with_writes(Some(Arc::new(bare))))),
            deadline: Some(cluster.clock.monotonic() + ANSWER_MAX + cluster.peers.longest_round_trip()),
            session: cx.session,
            connection: cx.connection,
            ..OperationContext::default()
        };
        let (dispatcher, registry) = (Arc::clone(&self.dispatcher), Arc::clone(&self.registry));
        cluster.spawner.spawn(Box::pin(async move {
            let (cluster, _pending) = (dispatcher.cluster(), pending);
            let (shards, calls) = lock_calls(&cluster.catalog.copy(), &unlocked);
            for (shard, answer) in shards.into_iter().zip(dispatcher.call_each(&cx, calls).await) {
                if answer.is_err_and(|error| error.code == Code::WRITE_CONFLICT) {
                    registry.refuse(owner.id);
                    let increments = unlocked.iter().filter(|own| own.shard == shard && own.is_increment);
                    let (contended, now) =
                        (&dispatcher.local().participant.contended, cluster.clock.monotonic());
                    increments
                        .flat_map(|own| &own.keys)
                        .for_each(|key| contended.note_lost_increment(now, shard, key, owner.id));
                }
            }
        }));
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
