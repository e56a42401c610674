//! The scrub: finds damage before a client does.
//!
//! A pass reads the files of the store and of the Raft log, and then compares each replica of this node with the others
//! of its group (`compare`). The first pass begins soon after the node's start, later ones are rare, and an operator can
//! ask for one. Always holds: one pass runs at a time, at a limited rate. A pass that answers a request began after it.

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
use replica::pace::{Kind, Task};
use replica::scrub::Files;
use shard::client::ShardClient;
use tokio::time::{Instant, timeout_at};

use self::compare::Comparison;
use crate::copies::Copies;
use crate::number::number;
use crate::scrub_state::{ScrubState, numbers};

/// The time from the node's start to the first pass.
const FIRST_DELAY: Duration = Duration::from_secs(3);
/// The time from the end of a pass to the next one.
const INTERVAL: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The time until replicas are tried again that could not be compared.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Bytes of files that are read at a time.
const FILE_STEP_BYTES: u64 = 1024 * 1024;

/// Runs the passes of this node.
pub struct Scrubber {
    cluster: Arc<Cluster>,
    client: Arc<ShardClient>,
    copies: Arc<Copies>,
    state: Arc<ScrubState>,
}

impl Scrubber {
    pub fn new(
        cluster: &Arc<Cluster>,
        client: &Arc<ShardClient>,
        copies: &Arc<Copies>,
        state: &Arc<ScrubState>,
    ) -> Scrubber {
        Scrubber {
            cluster: Arc::clone(cluster),
            client: Arc::clone(client),
            copies: Arc::clone(copies),
            state: Arc::clone(state),
        }
    }

    /// Scrubs this node from time to time, and on request, until the task is dropped.
    pub fn keep_scrubbed(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut due = Instant::now() + FIRST_DELAY;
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
                    continue;
                }
                // Without a report, the node has a fault and stops.
                if let Ok(report) = self.scrub_pass().await {
                    waiting.into_iter().for_each(|waiter| drop(waiter.send(report.clone())));
                }
                due = Instant::now() + INTERVAL;
            }
        })
    }

    /// The reply to `psdbScrub`: runs a pass on all nodes, and waits for them.
    pub async fn scrub_cluster(&self, cx: &OperationContext) -> Result<Document> {
        if !self.copies.may_ask() {
            let message = "a scrub cannot be requested until all nodes of the cluster are upgraded";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        let catalog = self.cluster.catalog_copy();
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
        for node in survey::members(&catalog)? {
            asked.push(Box::pin(scrub(node)));
        }
        let nodes = tokio::select! {
            biased;
            nodes = join_all(asked) => nodes,
            reason = self.client.cancelled(cx) => return Err(reason.error()),
        };
        let is_clean = nodes.iter().all(|node| node.get_bool("clean").unwrap_or(false));
        Ok(doc! { "clean": is_clean, "nodes": nodes })
    }

    async fn scrub_pass(&self) -> Result<Document> {
        let (host, metrics) = (&self.cluster.host, self.cluster.host.metrics());
        let (known, found_before) = (host.damaged().len(), metrics.damages_found.load(Ordering::Relaxed));
        let listed = || Vec::from_iter(host.replicas().iter().map(|replica| replica.name.shard));
        {
            let mut state = self.state.passes.lock();
            (state.progress, state.bytes_read) = (Some((0, listed().len())), 0);
        }
        let task = host.scheduler().begin(Kind::Scrub, None);
        for files in [Files::Store, Files::RaftLog] {
            while !task.wait_for(host.verify(files, FILE_STEP_BYTES)).await? {
                self.pace_scrub(&task, FILE_STEP_BYTES).await;
            }
        }
        let (shards, mut uncompared) = (listed(), BTreeSet::new());
        self.state.passes.lock().differing.retain(|shard| shards.binary_search(shard).is_ok());
        for (done, shard) in shards.iter().enumerate() {
            self.state.passes.lock().progress = Some((done, shards.len()));
            if self.scrub_replica(&task, *shard, false).await == Comparison::Incomplete {
                uncompared.insert(*shard);
            }
        }
        if let Some(fault) = host.fault_latch().get() {
            return Err(Error::new(Code::INTERRUPTED_AT_SHUTDOWN, fault.message));
        }
        let damaged = known as u64 + metrics.damages_found.load(Ordering::Relaxed) - found_before;
        metrics.scrub_passes.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.passes.lock();
        (state.progress, state.ended) = (None, Some(self.cluster.clock.monotonic()));
        tracing::info!(replicas = shards.len(), damaged, uncompared = uncompared.len(), "a scrub has ended");
        Ok(doc! {
            "clean": damaged == 0 && uncompared.is_empty() && state.differing.is_empty(),
            "replicas": number(shards.len() as u64),
            "damaged": number(damaged),
            "uncompared": numbers(&uncompared),
            "differing": numbers(&state.differing),
        })
    }

    /// `is_retry`: the replica's values were checked before, so it is read only while another copy can be compared.
    async fn scrub_replica(&self, task: &Task, shard: ShardId, is_retry: bool) -> Comparison {
        let comparison = match self.cluster.host.shard(shard) {
            Some(replica) => self.compare(task, &replica, is_retry).await,
            None if shard == CATALOG_SHARD => {
                self.compare(task, &self.cluster.catalog_replica(), is_retry).await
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
        task.pace(bytes).await;
    }
}
