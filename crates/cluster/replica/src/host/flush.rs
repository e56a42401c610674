//! The background task of a node: it flushes the store regularly, and tells the owner loops up to which index it is
//! durable. It also raises the bound of the node's clock, closes old read times, and stops the replicas in which the
//! store has found damage. After each flush, it holds the kept Raft logs to their budget, and frees files of the Raft log.
//!
//! Always holds: an owner loop compacts its Raft log only up to an index that a flush has made durable.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use storage::fault::FaultKind;
use storage::{KeyspaceName, LogBatch, Purpose};
use tokio::sync::Notify;

use crate::clock_bound;
use crate::host_context::{HostContext, try_flush};
use crate::metrics::count;
use crate::retention::{self, KEPT_KEY};
use crate::shared::Shared;

/// For so many rounds after its last change, the Raft log removes files that the owner loops have freed meanwhile.
const IDLE_PURGES: u32 = 3;
/// The interval on a disk that is nearly full, where each flush lets the Raft log shrink.
const SCARCE_INTERVAL: Duration = Duration::from_secs(1);

/// Lists the current replicas of the node.
pub(crate) type Replicas = Box<dyn Fn() -> Vec<Arc<Shared>> + Send + Sync>;

/// Runs until `stop` resolves or the node has a fault. Then wakes every replica, so that it notices the fault.
pub(crate) async fn run(
    context: Arc<HostContext>,
    replicas: Replicas,
    stop: tokio::sync::oneshot::Receiver<()>,
) {
    let flushed = Notify::new();
    let serve = async {
        let interval = Duration::from_millis(context.options.compaction.flush_interval_ms);
        loop {
            let is_scarce = !context.disk.allows(Purpose::Background);
            let interval = if is_scarce { interval.min(SCARCE_INTERVAL) } else { interval };
            tokio::select! {
                biased;
                () = context.flush_wanted.notified() => {}
                () = tokio::time::sleep(interval) => {}
            }
            if let Err(fault) =
                flush(&context, &replicas).await.and_then(|()| limit_kept(&context, &replicas()))
            {
                context.latch.set(fault.context("flushing the store"));
            }
            flushed.notify_one();
        }
    };
    tokio::select! {
        biased;
        _ = context.latch.wait() => {}
        _ = stop => {}
        () = serve => {}
        Err(fault) = purge(&context, &replicas, &flushed) => context.latch.set(fault.context("purging the Raft log")),
        () = clock_bound::keep_raising(&context) => {}
    }
    for replica in replicas() {
        replica.owner.notify_one();
        replica.readers.notify_waiters();
    }
}

/// Stops the replicas whose keyspaces the store lists as damaged.
pub(crate) fn report_damaged(context: &HostContext, replicas: impl FnOnce() -> Vec<Arc<Shared>>) {
    let mut damaged = BTreeMap::from_iter(context.options.store.damaged());
    if damaged.is_empty() {
        return;
    }
    for replica in replicas() {
        if let Some(fault) = damaged.remove(&replica.name) {
            replica.report(fault);
        }
    }
}

async fn flush(context: &Arc<HostContext>, replicas: &Replicas) -> storage::Result<()> {
    let bytes_applied = context.unflushed_bytes.swap(0, Ordering::SeqCst);
    context.discounted_bytes.store(0, Ordering::Relaxed);
    let lacks_space = !context.disk.allows(Purpose::Background);
    context.read_times.expire(context.options.clock.monotonic(), bytes_applied, lacks_space);
    report_damaged(context, replicas);
    let unflushed: Vec<_> =
        replicas().into_iter().filter(|replica| replica.unflushed.swap(false, Ordering::SeqCst)).collect();
    if !unflushed.is_empty() {
        make_durable(context, &unflushed).await?;
    }
    Ok(())
}

/// Releases the kept logs that exceed the node's budget. Publishes and records the sizes of the others.
fn limit_kept(context: &HostContext, replicas: &[Arc<Shared>]) -> storage::Result<()> {
    let [mut logs, witnessed] = [false, true].map(|is_witness| {
        let of_kind = replicas.iter().filter(|replica| replica.is_witness == is_witness);
        Vec::from_iter(of_kind.filter_map(|replica| *replica.kept.lock()))
    });
    let budget = context.kept_max();
    let excess = BTreeMap::from_iter(
        retention::take_excess(&mut logs, budget).into_iter().map(|log| (log.replica, log)),
    );
    for replica in replicas {
        if let Some(log) = excess.get(&replica.name.replica) {
            context.note_released(replica.name.shard, log.amount, "they take most of the node's budget");
            replica.release(log.after.next());
        }
    }
    let (metrics, total) = (&context.metrics, retention::total(&logs));
    metrics.kept_entries.store(total.entries, Ordering::Relaxed);
    metrics.kept_bytes.store(total.bytes, Ordering::Relaxed);
    metrics.kept_entries_max.store(budget.entries, Ordering::Relaxed);
    metrics.kept_bytes_max.store(budget.bytes, Ordering::Relaxed);
    let record = retention::encode(&logs, &witnessed);
    if record != context.options.raft_log.node_value(KEPT_KEY)?.unwrap_or_default() {
        let (node, latch) = (vec![(KEPT_KEY.to_owned(), record)], context.latch.clone());
        let done =
            Box::new(move |written: storage::Result<()>| written.unwrap_or_else(|fault| latch.set(fault)));
        context.options.log_writer.submit(LogBatch { replicas: Vec::new(), node }, done);
    }
    Ok(())
}

/// Frees files of the Raft log after each flush, until a fault. Flushes do not wait for that, because it may copy long kept logs.
async fn purge(context: &HostContext, replicas: &Replicas, flushed: &Notify) -> storage::Result<()> {
    let (mut seen, mut used_bytes, mut idle_rounds) = ([0; 4], 0, 0_u32);
    loop {
        flushed.notified().await;
        let (metrics, kept_bytes) = (&context.metrics, context.kept().bytes + context.witness_log().bytes);
        let [flushes, compactions] =
            [&metrics.flushes, &metrics.compactions].map(|counter| counter.load(Ordering::Relaxed));
        let now = [flushes, compactions, kept_bytes, used_bytes];
        idle_rounds =
            if std::mem::replace(&mut seen, now) == now { idle_rounds.saturating_add(1) } else { 0 };
        if idle_rounds > IDLE_PURGES && context.disk.allows(Purpose::Background) {
            continue;
        }
        let log = context.options.raft_log.clone();
        // A witness should take no disk space at rest, and the engine would keep its old files for later writes.
        let trims = idle_rounds == IDLE_PURGES && replicas().iter().any(|replica| replica.is_witness);
        let (bytes, pinning) = context
            .blocking(move |_| {
                if trims {
                    log.trim()?;
                }
                log.usage(kept_bytes)
            })
            .await?;
        used_bytes = bytes;
        if !pinning.is_empty() {
            // The engine asks ten times before it copies the entries that a replica keeps.
            idle_rounds = 0;
            let is_pinning = |replica: &&Arc<Shared>| pinning.contains(&replica.name.replica);
            replicas().iter().filter(is_pinning).for_each(|replica| replica.want_compaction());
        }
    }
}

async fn make_durable(context: &Arc<HostContext>, unflushed: &[Arc<Shared>]) -> storage::Result<()> {
    let names: Vec<_> = unflushed.iter().map(|replica| replica.name).collect();
    let (is_flushed, durable) = context
        .blocking(move |store| {
            let is_flushed = try_flush(store)?;
            // A replica may be dropped meanwhile. A missing keyspace is not a fault then.
            let durable = |name: KeyspaceName| match store.durable_index(name) {
                Ok(index) => Ok(Some(index)),
                // The store lists it as damaged.
                Err(fault) if fault.kind == FaultKind::Corruption => Ok(None),
                Err(fault) if store.contains(name)? => Err(fault),
                Err(_) => Ok(None),
            };
            Ok((is_flushed, names.into_iter().map(durable).collect::<storage::Result<Vec<_>>>()?))
        })
        .await?;
    match is_flushed {
        true => count(&context.metrics.flushes, 1),
        false => unflushed.iter().for_each(|replica| replica.unflushed.store(true, Ordering::SeqCst)),
    }
    for (replica, index) in unflushed.iter().zip(durable) {
        if let Some(index) = index {
            replica.durable.raise(index.get());
            replica.owner.notify_one();
        }
    }
    Ok(())
}
