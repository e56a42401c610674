//! The scrub: finds damage before a client does.
//!
//! A pass reads the files of the store and of the Raft log, and then compares each replica of this node with the others
//! of its group (`compare`). A new node begins a pass soon after its start, later ones are rare, and an operator can ask for one. A restart
//! keeps the schedule, and continues an interrupted pass (`checkpoint`). A small store is also read after each restart.
//!
//! Always holds: one pass runs at a time. A pass that answers a request began after it, and has checked everything in this process.

mod checkpoint;
mod compare;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base::id::CATALOG_SHARD;
use base::{Code, Error, Result, ShardId};
use bson::{Document, doc};
use catalog::NodeRecord;
use cluster::peer::{CopyReply, CopyRequest};
use cluster::{Cluster, OperationContext, survey};
use futures::future::{BoxFuture, join_all};
use replica::pace::{Kind, Priority, Task};
use replica::scrub::{Checkpoint, Files, PassPosition};
use tokio::time::{Instant, timeout_at};

use self::compare::Comparison;
use crate::copies::Copies;
use crate::number::number;
use crate::scrub_state::{ScrubState, numbers};

/// The time from the node's start to a pass that is due.
const FIRST_DELAY: Duration = Duration::from_secs(3);
/// The time from the end of a pass to the next one.
const INTERVAL: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The time until replicas are tried again that could not be compared.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Bytes of files that are read at a time.
const FILE_STEP_BYTES: u64 = 1024 * 1024;
/// A store up to this size is read after each restart. Files are often damaged while a node is stopped, and reading so little takes seconds.
const SMALL_STORE_BYTES_MAX: u64 = 256 << 20;
/// The least time between two checkpoints of the comparison.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// Runs the passes of this node.
pub struct Scrubber {
    cluster: Arc<Cluster>,
    copies: Arc<Copies>,
    state: Arc<ScrubState>,
}

impl Scrubber {
    pub fn new(cluster: &Arc<Cluster>, copies: &Arc<Copies>, state: &Arc<ScrubState>) -> Scrubber {
        Scrubber { cluster: Arc::clone(cluster), copies: Arc::clone(copies), state: Arc::clone(state) }
    }

    /// Scrubs this node from time to time, and on request, until the task is dropped.
    pub fn keep_scrubbed(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut checkpoint = self.cluster.host.scrub_checkpoint();
            let until_due = self.restore(&mut checkpoint);
            let mut due = Instant::now() + until_due.max(FIRST_DELAY);
            let reads_files_soon =
                until_due <= FIRST_DELAY && checkpoint.pass.is_none_or(|pass| !pass.has_read_files);
            if !reads_files_soon && self.has_small_store() {
                let task = self.cluster.host.scheduler().begin(Kind::Scrub, None);
                // If this fails, the node stops.
                let _ = self.verify(&task, Files::Store).await;
            }
            loop {
                // A request and the end of the time lead to the same checks.
                let _ =
                    timeout_at(due.min(Instant::now() + RETRY_INTERVAL), self.state.wanted.notified()).await;
                let waiting = std::mem::take(&mut self.state.passes.lock().waiting);
                if waiting.is_empty() && Instant::now() < due {
                    let uncompared = self.state.passes.lock().uncompared.clone();
                    for shard in uncompared {
                        let task = self.cluster.host.scheduler().begin(Kind::Scrub, Some(shard));
                        self.scrub_replica(&task, shard, true).await;
                    }
                    self.save(&mut checkpoint).await;
                    continue;
                }
                // Without a report, the node has a fault and stops.
                if let Ok(report) = self.scrub_pass(&mut checkpoint, !waiting.is_empty()).await {
                    waiting.into_iter().for_each(|waiter| drop(waiter.send(report.clone())));
                }
                due = Instant::now() + INTERVAL;
            }
        })
    }

    /// The reply to `psdbScrub`: runs a pass on all nodes, and waits for them.
    pub async fn scrub_cluster(&self, cx: &OperationContext) -> Result<Document> {
        let catalog = self.cluster.catalog.copy();
        let scrub = async |node: &Arc<NodeRecord>| {
            let mut described = doc! { "node": &node.facts.name };
            described.extend(match self.copies.ask(node.id, CopyRequest::Scrub, Duration::MAX).await {
                Ok(CopyReply::Scrubbed(report)) => report,
                Ok(_) => doc! { "clean": false, "reason": "it is stopping; its log says why" },
                Err(reason) => doc! { "clean": false, "reason": reason },
            });
            described
        };
        let mut asked: Vec<BoxFuture<'_, Document>> = Vec::new();
        for node in survey::members(&catalog) {
            asked.push(Box::pin(scrub(node)));
        }
        let nodes = tokio::select! {
            biased;
            nodes = join_all(asked) => nodes,
            reason = cx.cancelled(&self.cluster.clock) => return Err(reason.error()),
        };
        let is_clean = nodes.iter().all(|node| node.get_bool("clean").unwrap_or(false));
        Ok(doc! { "clean": is_clean, "nodes": nodes })
    }

    async fn scrub_pass(&self, checkpoint: &mut Checkpoint, is_requested: bool) -> Result<Document> {
        let (host, metrics) = (&self.cluster.host, self.cluster.host.metrics());
        let (known, found_before) = (host.damaged().len(), metrics.damages_found.load(Ordering::Relaxed));
        {
            let mut state = self.state.passes.lock();
            (state.progress, state.bytes_read) = (Some((0, host.replicas().len())), 0);
        }
        let task = host.scheduler().begin(Kind::Scrub, None);
        if is_requested {
            task.set_priority(Priority::Routine);
            checkpoint.pass = None;
        }
        // Only one process can complete the files. They come last after a restart, so that frequent restarts do not prevent the comparison.
        if checkpoint.pass.is_none() {
            checkpoint.pass = Some(PassPosition::default());
            self.save(checkpoint).await;
            self.read_files(&task, checkpoint).await?;
        }
        let (replicas, uncompared) = self.compare_replicas(&task, checkpoint).await;
        if checkpoint.pass.is_some_and(|pass| !pass.has_read_files) {
            self.save(checkpoint).await;
            self.read_files(&task, checkpoint).await?;
        }
        if let Some(fault) = host.fault_latch().get() {
            return Err(Error::new(Code::INTERRUPTED_AT_SHUTDOWN, fault.message));
        }
        let damaged = known as u64 + metrics.damages_found.load(Ordering::Relaxed) - found_before;
        (checkpoint.pass, checkpoint.ended_ms) = (None, Some(self.cluster.clock.wall_ms()));
        self.save(checkpoint).await;
        metrics.scrub_passes.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.passes.lock();
        (state.progress, state.ended) = (None, Some((self.cluster.clock.monotonic(), Duration::ZERO)));
        tracing::info!(replicas, damaged, uncompared = uncompared.len(), "a scrub has ended");
        Ok(doc! {
            "clean": damaged == 0 && uncompared.is_empty() && state.differing.is_empty(),
            "replicas": number(replicas as u64),
            "damaged": number(damaged),
            "uncompared": numbers(&uncompared),
            "differing": numbers(&state.differing),
        })
    }

    async fn read_files(&self, task: &Task, checkpoint: &mut Checkpoint) -> Result<()> {
        for files in [Files::Store, Files::RaftLog] {
            self.verify(task, files).await?;
        }
        checkpoint.pass.get_or_insert_default().has_read_files = true;
        self.save(checkpoint).await;
        Ok(())
    }

    async fn verify(&self, task: &Task, files: Files) -> Result<()> {
        while !self.cluster.host.verify(task, files, FILE_STEP_BYTES).await? {
            self.pace_scrub(task, FILE_STEP_BYTES).await;
        }
        Ok(())
    }

    fn has_small_store(&self) -> bool {
        let store = self.cluster.host.store();
        let names = self.cluster.host.replicas().into_iter().map(|replica| replica.name);
        names.filter_map(|name| store.size_bytes(name).ok()).sum::<u64>() <= SMALL_STORE_BYTES_MAX
    }

    /// Compares the replicas that the pass has not reached. Returns the number of all replicas, and the shards that could not be compared.
    async fn compare_replicas(&self, task: &Task, checkpoint: &mut Checkpoint) -> (usize, BTreeSet<ShardId>) {
        let shards = Vec::from_iter(self.cluster.host.replicas().iter().map(|replica| replica.name.shard));
        self.state.passes.lock().differing.retain(|shard| shards.binary_search(shard).is_ok());
        let reached = checkpoint.pass.and_then(|pass| pass.compared).map(|(shard, _)| shard);
        let first = shards.partition_point(|shard| Some(*shard) <= reached);
        let (mut uncompared, mut saved) = (BTreeSet::new(), Instant::now());
        self.state.passes.lock().progress = Some((first, shards.len()));
        for (position, shard) in shards.iter().enumerate().skip(first) {
            if self.scrub_replica(task, *shard, false).await == Comparison::Incomplete {
                uncompared.insert(*shard);
            }
            self.state.passes.lock().progress = Some((position + 1, shards.len()));
            checkpoint.pass.get_or_insert_default().compared = Some((*shard, self.cluster.clock.wall_ms()));
            if saved.elapsed() >= CHECKPOINT_INTERVAL {
                self.save(checkpoint).await;
                saved = Instant::now();
            }
        }
        (shards.len(), uncompared)
    }

    /// `is_retry`: the replica's values were checked before, so it is read only while another copy can be compared.
    async fn scrub_replica(&self, task: &Task, shard: ShardId, is_retry: bool) -> Comparison {
        let comparison = match self.cluster.host.shard(shard) {
            Some(replica) => self.compare(task, &replica, is_retry).await,
            None if shard == CATALOG_SHARD => {
                self.compare(task, &self.cluster.catalog.replica(), is_retry).await
            }
            None => Comparison::Ended,
        };
        let mut state = self.state.passes.lock();
        match comparison {
            Comparison::Incomplete => state.uncompared.insert(shard),
            Comparison::Undecided => state.uncompared.remove(&shard) | state.differing.insert(shard),
            Comparison::Same | Comparison::Ended => {
                state.uncompared.remove(&shard) | state.differing.remove(&shard)
            }
        };
        comparison
    }

    async fn pace_scrub(&self, task: &Task, bytes: u64) {
        self.state.passes.lock().bytes_read += bytes;
        // A requested pass begins only after this work.
        if !self.state.passes.lock().waiting.is_empty() {
            task.set_priority(Priority::Routine);
        }
        task.pace(bytes).await;
    }
}
