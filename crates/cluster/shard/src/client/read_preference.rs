//! Sends a read to a replica that the client's read preference allows.
//!
//! Used for all read preferences except `primary`. Always holds:
//! - Reads of a shard through one router never go backwards, whichever replicas execute them.
//! - A read in a causal session sees everything that was acknowledged before it.

use std::collections::BTreeMap;
use std::time::Duration;

use base::{Code, Error, LogIndex, NodeId, Result, ShardId, Timestamp};
use catalog::{CollectionRecord, ShardPlacement};
use cluster::OperationContext;
use cluster::catalog::{lacks_majority, unanswered};
use cluster::command::{ReadMode, ReadPreference, ReadSource};
use cluster::cutoff::NO_CUTOFF;
use cluster::peer::{Behind, Operation, OperationReply, RemoteOperation};
use cluster::replicas::check_fresh;
use cluster::resolve::ShardRef;
use cluster::retry::is_stale;
use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use replica::bugs::Bug;

use super::ShardClient;
use crate::client::{ShardCall, no_primary};

/// As `localThresholdMS` of drivers.
const DISTANCE_STEP_MS: u128 = 15;
/// How long a read that does not need the primaries waits for them.
const PRIMARY_WAIT: Duration = Duration::from_secs(1);

/// A replica that may execute a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Choice {
    /// The primary, on whichever node it is when the read is sent.
    Primary,
    /// The replica on a node, in any role.
    Replica(NodeId),
}

impl ShardClient {
    /// Executes a read on a replica that the client's preference allows. If one fails, the next one is tried. Also
    /// returns the node that replied.
    pub(crate) async fn read_by_preference(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        operation: Operation,
    ) -> Result<(NodeId, OperationReply)> {
        let mut error = unsatisfied(cx);
        for choice in self.choices(cx, shard_ref.placement()) {
            let read = match choice {
                Choice::Primary => self.read_at_primary(cx, shard_ref, operation.clone()).await,
                Choice::Replica(node) => {
                    self.read_at(cx, shard_ref, node, operation.clone()).await.map(|reply| (node, reply))
                }
            };
            match read {
                Ok(answer) => return Ok(answer),
                // The caller counts lost connections, and decides whether to repeat the read.
                Err(failed) if failed.code == Code::SOCKET_EXCEPTION => return Err(failed),
                Err(failed) if is_stale(&failed) => error = failed,
                Err(failed) => return Err(failed),
            }
        }
        Err(error)
    }

    fn read_at_primary<'a>(
        &'a self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        operation: Operation,
    ) -> BoxFuture<'a, Result<(NodeId, OperationReply)>> {
        let reads = ReadPreference { mode: ReadMode::Primary, ..cx.reads.clone() };
        let cx = OperationContext { reads, ..cx.clone() };
        let asked = ShardCall::new(shard_ref.clone(), operation);
        async move { self.attempt_one(&cx, asked).await }.boxed()
    }

    /// The replicas that the preference allows, in the order in which to try them.
    fn choices(&self, cx: &OperationContext, placement: &ShardPlacement) -> Vec<Choice> {
        let here = self.cluster.host.shard(placement.shard);
        let primary = self.primary_node(placement, here.as_ref());
        // A quiesced primary does not notice that it has lost its majority. Its replica is then the only one to read.
        let primary = primary.filter(|node| {
            *node != self.cluster.node
                || !here.as_ref().is_some_and(|here| lacks_majority(&*self.cluster.peers, *node, here))
        });
        let allowed = self.allowed_nodes(&cx.reads.tags, placement);
        let others = allowed.iter().copied().filter(|node| Some(*node) != primary);
        let secondaries: Vec<Choice> = others.map(Choice::Replica).collect();
        match cx.reads.mode {
            ReadMode::Primary => vec![Choice::Primary],
            ReadMode::Secondary => secondaries,
            ReadMode::Nearest => allowed.into_iter().map(Choice::Replica).collect(),
            ReadMode::Member => {
                let mut nodes = self.allowed_nodes(&[], placement);
                nodes.sort_by_key(|node| (*node != self.cluster.node, !allowed.contains(node)));
                nodes.into_iter().map(Choice::Replica).collect()
            }
            ReadMode::PrimaryPreferred if primary.is_some() => [vec![Choice::Primary], secondaries].concat(),
            ReadMode::PrimaryPreferred | ReadMode::SecondaryPreferred => {
                [secondaries, vec![Choice::Primary]].concat()
            }
        }
    }

    /// The nodes of a shard's replicas that have the preferred labels. This node comes first, and slow and far ones
    /// last. Equals start at a random one.
    fn allowed_nodes(&self, tags: &[BTreeMap<String, String>], placement: &ShardPlacement) -> Vec<NodeId> {
        let catalog = self.cluster.catalog.copy();
        let mut nodes: Vec<NodeId> = placement.replicas.iter().map(|replica| replica.node).collect();
        let turn = usize::try_from(self.cluster.entropy.below(nodes.len().max(1) as u64)).unwrap_or(0);
        nodes.rotate_left(turn);
        // Distances below a step make no difference, so that near nodes share the reads.
        let distance = |node: NodeId| self.cluster.peers.round_trip(node).as_millis() / DISTANCE_STEP_MS;
        nodes.sort_by_key(|node| (*node != self.cluster.node, catalog.is_slow(*node), distance(*node)));
        let has_all = |node: &NodeId, tags: &BTreeMap<String, String>| {
            let labels = catalog.node(*node).map(|node| &node.facts.labels);
            labels.is_some_and(|labels| tags.iter().all(|(name, value)| labels.get(name) == Some(value)))
        };
        let labelled = |tags| nodes.iter().copied().filter(|node| has_all(node, tags)).collect::<Vec<_>>();
        match tags {
            [] => nodes,
            sets => sets.iter().map(labelled).find(|found| !found.is_empty()).unwrap_or_default(),
        }
    }

    async fn read_at(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        node: NodeId,
        operation: Operation,
    ) -> Result<OperationReply> {
        let placement = shard_ref.placement();
        let may_lag =
            !cx.reads.causal && cx.at.chosen().is_none() && !self.cluster.host.has_bug(Bug::LagIgnored);
        if let Some(overlap) = cx.overlap.as_ref().filter(|_| may_lag) {
            overlap.note_lag(self.complete_until.lock().get(&placement.shard).copied().unwrap_or_default());
        }
        let staleness_ms_max =
            cx.reads.staleness_max.map(|limit| u64::try_from(limit.as_millis()).unwrap_or(u64::MAX));
        let closed = match cx.reads.cutoff.time() {
            Some(time) => self.closed_index(cx, placement, time).boxed().await?,
            None => LogIndex(0),
        };
        let behind = Behind { at_least: self.at_least(cx, placement).await?.max(closed), staleness_ms_max };
        if node == self.cluster.node {
            let replica =
                self.cluster.host.shard(placement.shard).ok_or_else(|| no_primary(placement.shard))?;
            check_fresh(&replica, &behind, node).map_err(unanswered)?;
            let here = ShardRef { source: ReadSource::Replica(behind.at_least), ..shard_ref.clone() };
            let reply = self.shards.execute(cx, Some(&here), None, operation).await?;
            self.note_seen(placement.shard, replica.applied_index());
            return Ok(reply);
        }
        let request =
            RemoteOperation { behind: Some(behind), ..self.routed_operation(cx, shard_ref, operation) };
        self.ask(cx, node, None, request).await.map_err(unanswered)
    }

    /// The index that covers all writes up to a read's cutoff. Without a primary, a read that is not causal gives up its cutoff.
    async fn closed_index(
        &self,
        cx: &OperationContext,
        placement: &ShardPlacement,
        time: Timestamp,
    ) -> Result<LogIndex> {
        let primary = self.primary_node(placement, self.cluster.host.shard(placement.shard).as_ref());
        let others = placement.members().map(|replica| replica.node).filter(|node| Some(*node) != primary);
        let mut error = no_primary(placement.shard);
        for node in Vec::from_iter(primary.into_iter().chain(others)) {
            match self.cluster.cutoffs.close_on(cx, node, placement.shard, time).await {
                Ok(index) => {
                    self.note_answer(
                        placement.shard,
                        node,
                        self.cluster.host.shard(placement.shard).is_some(),
                    );
                    return Ok(index);
                }
                Err(failed) => error = failed,
            }
        }
        if cx.reads.causal || !is_stale(&error) {
            return Err(error);
        }
        cx.offload.note_cutoff(NO_CUTOFF);
        Ok(LogIndex(0))
    }

    /// The index that a replica must have applied. For a read in a causal session, it covers everything that the
    /// primary has acknowledged. For others, it covers what this router has seen.
    async fn at_least(&self, cx: &OperationContext, placement: &ShardPlacement) -> Result<LogIndex> {
        let here = self.cluster.host.shard(placement.shard);
        if !cx.reads.causal {
            let own = here.map_or(LogIndex(0), |replica| replica.commit_index());
            return Ok(own.max(self.seen.lock().get(&placement.shard).copied().unwrap_or(LogIndex(0))));
        }
        let primary =
            self.primary_node(placement, here.as_ref()).ok_or_else(|| no_primary(placement.shard))?;
        if let Some(replica) = here.as_ref().filter(|_| primary == self.cluster.node) {
            replica.read().await?;
            replica.announce_commit();
            return Ok(replica.applied_index());
        }
        let index = self.cluster.replicas.ask_index(primary, placement.shard, cx).await;
        match &index {
            Ok(_) => self.note_answer(placement.shard, primary, here.is_some()),
            Err(failure) => self.note_failure(placement.shard, primary, failure),
        }
        index.map_err(unanswered)
    }

    /// Lets later reads of a collection see all that is committed now. Returns false if one of its primaries does not answer. It waits for
    /// an election, unless that has just been in vain.
    pub async fn catch_up(&self, cx: &OperationContext, record: &CollectionRecord) -> bool {
        let reads = ReadPreference { causal: true, ..cx.reads.clone() };
        let (cx, began) = (&OperationContext { reads, ..cx.clone() }, self.cluster.clock.monotonic());
        let is_patient = began >= *self.impatient_until.lock();
        let of_shard = async |placement: &ShardPlacement| {
            let mut guesses = 0..placement.members().count();
            loop {
                match self.at_least(cx, placement).await {
                    Ok(index) => break self.note_seen(placement.shard, index),
                    Err(_) if guesses.next().is_some() => {}
                    Err(_) if is_patient => tokio::time::sleep(PRIMARY_WAIT / 20).await,
                    Err(error) => return Err(error),
                }
            }
            self.complete_until.lock().insert(placement.shard, began);
            Ok(())
        };
        let all = try_join_all(Vec::from_iter(record.shard_map.shards.iter().map(of_shard)));
        let has_all = matches!(tokio::time::timeout(cx.at_most(PRIMARY_WAIT, began), all).await, Ok(Ok(_)));
        if !has_all {
            *self.impatient_until.lock() = self.cluster.clock.monotonic() + 5 * PRIMARY_WAIT;
        }
        has_all
    }

    /// Remembers the index that a replica had applied when it replied.
    pub(crate) fn note_seen(&self, shard: ShardId, applied: LogIndex) {
        let mut seen = self.seen.lock();
        let mark = seen.entry(shard).or_insert(applied);
        *mark = applied.max(*mark);
    }
}

/// The error if no replica satisfies the preference.
fn unsatisfied(cx: &OperationContext) -> Error {
    let mode = match cx.reads.mode {
        ReadMode::Primary => "primary",
        ReadMode::PrimaryPreferred => "primaryPreferred",
        ReadMode::Secondary => "secondary",
        ReadMode::SecondaryPreferred => "secondaryPreferred",
        ReadMode::Nearest | ReadMode::Member => "nearest",
    };
    let message = format!("Could not find a replica that matches read preference {{ mode: \"{mode}\" }}");
    Error::new(Code::FAILED_TO_SATISFY_READ_PREFERENCE, message)
}
