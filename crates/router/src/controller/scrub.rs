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
use base::{Code, Error, MonoTime, Result, ShardId};
use bson::{Document, doc};
use catalog::NodeRecord;
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use replica::pace::Pace;
use replica::scrub::Files;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use self::compare::Comparison;
use super::Controller;
use super::status::number;
use crate::OperationContext;
use crate::cluster::survey;
use crate::peer::{CopyReply, CopyRequest};

/// The time from the node's start to the first pass.
const FIRST_DELAY: Duration = Duration::from_secs(3);
/// The time from the end of a pass to the next one.
const INTERVAL: Duration = Duration::from_secs(7 * 24 * 3_600);
/// The time until replicas are tried again that could not be compared.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The rate while clients are served.
const BYTES_PER_S: u64 = 8 * 1024 * 1024;
/// Bytes of files that are read at a time.
const FILE_STEP_BYTES: u64 = 1024 * 1024;
/// A step counts as this many bytes at least, which limits the requests for many small shards.
const STEP_BYTES_MIN: u64 = 32 * 1024;

/// The scrub of this node.
pub(super) struct Scrub {
    pace: Pace,
    state: Mutex<State>,
    wanted: Notify,
}

#[derive(Default)]
struct State {
    /// Those who wait for the next pass.
    waiting: Vec<oneshot::Sender<Document>>,
    /// While a pass runs: the replicas that it is done with, and all of them.
    progress: Option<(usize, usize)>,
    /// When the last pass ended.
    ended: Option<MonoTime>,
    /// Shards whose replica is compared again before the next pass.
    uncompared: BTreeSet<ShardId>,
    /// Shards whose copies differ without a majority that says which one is right.
    differing: BTreeSet<ShardId>,
}

impl Default for Scrub {
    fn default() -> Scrub {
        Scrub { pace: Pace::new(BYTES_PER_S), state: Mutex::default(), wanted: Notify::new() }
    }
}

impl Controller {
    /// Scrubs this node from time to time, and on request, until the task is dropped.
    pub(crate) fn keep_scrubbed(self: Arc<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut due = Instant::now() + FIRST_DELAY;
            loop {
                // A request and the end of the time lead to the same checks.
                let _ =
                    timeout_at(due.min(Instant::now() + RETRY_INTERVAL), self.scrub.wanted.notified()).await;
                let waiting = std::mem::take(&mut self.scrub.state.lock().waiting);
                if waiting.is_empty() && Instant::now() < due {
                    let uncompared = self.scrub.state.lock().uncompared.clone();
                    for shard in uncompared {
                        self.scrub_replica(shard, true).await;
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
    pub(crate) async fn scrub_cluster(&self, cx: &OperationContext) -> Result<Document> {
        if !self.may_ask_for_copies() {
            let message = "a scrub cannot be requested until all nodes of the cluster are upgraded";
            return Err(Error::new(Code::ILLEGAL_OPERATION, message));
        }
        let catalog = self.cluster.catalog_copy();
        let scrub = async |node: &Arc<NodeRecord>| {
            let mut described = doc! { "node": &node.facts.name };
            described.extend(match self.ask_copies(node.id, CopyRequest::Scrub, Duration::MAX).await {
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

    /// Waits for a pass that begins after the call. `None` if the node stops.
    pub(super) async fn scrub_here(&self) -> Option<Document> {
        let (waiter, report) = oneshot::channel();
        {
            let waiting = &mut self.scrub.state.lock().waiting;
            waiting.retain(|waiter| !waiter.is_closed());
            waiting.push(waiter);
        }
        self.scrub.wanted.notify_one();
        report.await.ok()
    }

    /// Compares this node's replica of a shard as soon as no pass runs.
    pub(super) fn compare_soon(&self, shard: ShardId) {
        if shard == CATALOG_SHARD || self.cluster.host.shard(shard).is_some() {
            self.scrub.state.lock().uncompared.insert(shard);
            self.scrub.wanted.notify_one();
        }
    }

    /// `damaged` and `scrub` in the status of this node.
    pub(super) fn describe_copies(&self) -> Document {
        let (damaged, now) = (self.describe_damage(), self.cluster.clock.monotonic());
        let passes = self.cluster.host.metrics().scrub_passes.load(Ordering::Relaxed);
        let state = self.scrub.state.lock();
        let (done, total) = state.progress.unwrap_or_default();
        let scrub = doc! {
            "running": state.progress.is_some(),
            "replicasDone": number(done as u64),
            "replicasTotal": number(total as u64),
            "passes": number(passes),
            "endedSecondsAgo": state.ended.map(|ended| number(now.since(ended).as_secs())),
            "differing": numbers(&state.differing),
        };
        doc! { "damaged": damaged, "scrub": scrub }
    }

    async fn scrub_pass(&self) -> Result<Document> {
        let (host, metrics) = (&self.cluster.host, self.cluster.host.metrics());
        let (known, found_before) = (host.damaged().len(), metrics.damages_found.load(Ordering::Relaxed));
        let listed = || Vec::from_iter(host.replicas().iter().map(|replica| replica.name.shard));
        self.scrub.state.lock().progress = Some((0, listed().len()));
        for files in [Files::Store, Files::RaftLog] {
            while !host.verify(files, FILE_STEP_BYTES).await? {
                self.pace_scrub(FILE_STEP_BYTES).await;
            }
        }
        let (shards, mut uncompared) = (listed(), BTreeSet::new());
        self.scrub.state.lock().differing.retain(|shard| shards.binary_search(shard).is_ok());
        for (done, shard) in shards.iter().enumerate() {
            self.scrub.state.lock().progress = Some((done, shards.len()));
            if self.scrub_replica(*shard, false).await == Comparison::Incomplete {
                uncompared.insert(*shard);
            }
        }
        if let Some(fault) = host.fault_latch().get() {
            return Err(Error::new(Code::INTERRUPTED_AT_SHUTDOWN, fault.message));
        }
        let damaged = known as u64 + metrics.damages_found.load(Ordering::Relaxed) - found_before;
        metrics.scrub_passes.fetch_add(1, Ordering::Relaxed);
        let mut state = self.scrub.state.lock();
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
    async fn scrub_replica(&self, shard: ShardId, is_retry: bool) -> Comparison {
        let comparison = match self.cluster.host.shard(shard) {
            Some(replica) => self.compare(&replica, is_retry).await,
            None if shard == CATALOG_SHARD => self.compare(&self.cluster.catalog_replica(), is_retry).await,
            None => Comparison::Ended,
        };
        let mut state = self.scrub.state.lock();
        match comparison {
            Comparison::Incomplete => state.uncompared.insert(shard),
            Comparison::Undecided => state.uncompared.remove(&shard) | state.differing.insert(shard),
            Comparison::Same | Comparison::Ended => {
                state.uncompared.remove(&shard) | state.differing.remove(&shard)
            }
        };
        comparison
    }

    async fn pace_scrub(&self, bytes: u64) {
        let (operations, now) = (self.cluster.host.operations(), self.cluster.clock.monotonic());
        sleep(self.scrub.pace.wait(bytes.max(STEP_BYTES_MIN), operations, now)).await;
    }
}

fn numbers(shards: &BTreeSet<ShardId>) -> Vec<i64> {
    shards.iter().map(|shard| number(shard.get())).collect()
}
