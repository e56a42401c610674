//! Sends operations to the primaries of their shards.
//!
//! The coordinator and the controller use it for shards on any node, and retry failed attempts themselves. Always
//! holds:
//! - Each attempt at a write has the same identity.
//! - A shard's reply comes from a node that led the shard when it replied, unless the read preference allows a
//!   secondary, or the router's own copy has the snapshot of the transaction.

mod needed;
mod pairs;
mod read_leases;
mod read_preference;
pub mod settle;
mod vouches;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use base::versions::Feature;
use base::{Code, Error, LogIndex, MonoTime, NodeId, Result, ShardId};
use catalog::{Catalog, ShardPlacement};
use cluster::catalog::unanswered;
use cluster::command::{CursorId, Found, ReadMode};
use cluster::context::transaction::Locking;
use cluster::peer::{
    Executed, Operation, OperationReply, PeerFailure, PeerReply, PeerRequest, RemoteOperation,
};
use cluster::resolve::ShardRef;
use cluster::retry::{PRIMARY_CHANGED, graver};
use cluster::{Cluster, OperationContext, ShardHandle};
use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;

pub use self::read_leases::LeasedRead;
use crate::other_shards::OtherShards;
use crate::service::ShardService;

/// For how long a node that did not answer is the last choice when the node of a primary is unknown.
const SILENCE_REMEMBERED: Duration = Duration::from_secs(2);
/// How long the node of a cursor may take for a renewal, or for a batch after it has ceased to be the primary.
const CURSOR_WAIT: Duration = Duration::from_secs(10);

/// Makes single attempts at operations on local and remote shards.
pub struct ShardClient {
    cluster: Arc<Cluster>,
    shards: Arc<ShardService>,
    /// When each node last did not answer.
    silent: Mutex<BTreeMap<NodeId, MonoTime>>,
    /// The highest index that a replica of each shard had applied when it replied. Reads through this client never go
    /// back behind it.
    seen: Mutex<BTreeMap<ShardId, LogIndex>>,
    /// For each shard, a time before which all its commits are within that index.
    complete_until: Mutex<BTreeMap<ShardId, MonoTime>>,
    /// Until then, reads on secondaries do not wait for elections.
    impatient_until: Mutex<MonoTime>,
    lease_demand: Arc<read_leases::LeaseDemand>,
    vouches_paused_until: Mutex<MonoTime>,
}

impl ShardClient {
    /// A client without any knowledge of other nodes, and this node's service.
    pub fn new(cluster: &Arc<Cluster>) -> Arc<ShardClient> {
        Arc::new_cyclic(|client: &Weak<ShardClient>| ShardClient {
            cluster: Arc::clone(cluster),
            shards: Arc::new(ShardService::new(cluster, &(client.clone() as _))),
            silent: Mutex::default(),
            seen: Mutex::default(),
            complete_until: Mutex::default(),
            impatient_until: Mutex::default(),
            lease_demand: Arc::default(),
            vouches_paused_until: Mutex::default(),
        })
    }

    /// This node's view of the cluster.
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// The service of this node's own replicas.
    pub fn service(&self) -> &Arc<ShardService> {
        &self.shards
    }

    /// The name of the node of a shard's primary, as far as this node knows. Otherwise the node of the first replica,
    /// which is the preferred primary.
    pub fn likely_primary(&self, catalog: &Catalog, placement: &ShardPlacement) -> String {
        let first = || placement.replicas.first().map(|replica| replica.node);
        self.cluster
            .replicas
            .known_primary(placement.shard)
            .or_else(first)
            .map_or_else(String::new, |node| catalog.name_of(node))
    }

    /// Forgets the node of a shard's primary, because the primary is no longer there.
    pub fn forget_primary(&self, shard: ShardId) {
        self.cluster.replicas.reported_primaries.lock().remove(&shard);
    }

    /// Forgets what is known of shards that were dropped.
    pub fn forget_dropped(&self) {
        let catalog = self.cluster.catalog.copy();
        // This node's copy of the catalog may not have a new shard yet.
        let exists = |shard: ShardId| catalog.placement(shard).is_some() || !catalog.knew_shard(shard);
        self.cluster.replicas.reported_primaries.lock().retain(|shard, _| exists(*shard));
        self.seen.lock().retain(|shard, _| exists(*shard));
        self.complete_until.lock().retain(|shard, _| exists(*shard));
        self.lease_demand.forget_dropped(&catalog);
    }

    /// Executes an operation on the shard's primary, or on a replica that the read preference allows. Does not retry.
    pub async fn attempt(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        operation: Operation,
    ) -> Result<OperationReply> {
        let asked = ShardCall::new(shard_ref.clone(), operation);
        self.attempt_one(cx, asked).await.map(|(_, reply)| reply)
    }

    /// Like [`ShardClient::attempt`]. Also returns the node that replied.
    pub async fn attempt_one(
        &self,
        cx: &OperationContext,
        asked: ShardCall,
    ) -> Result<(NodeId, OperationReply)> {
        let ShardCall { shard_ref, node, found, operation } = asked;
        if shard_ref.placement().replicas.is_empty() && self.cluster.catalog.copy().cluster().is_read_only {
            let message = format!(
                "This read-only node has no copy of shard {} of {}. Read the directory of another node.",
                shard_ref.shard, shard_ref.record.namespace
            );
            return Err(Error::new(Code::SHARD_NOT_FOUND, message));
        }
        if node.is_none() && cx.reads.mode != ReadMode::Primary {
            // What a read on this node does not need is boxed, because callers copy this future.
            return Box::pin(self.read_by_preference(cx, &shard_ref, operation)).await;
        }
        let here = self.cluster.host.shard(shard_ref.shard);
        let node =
            node.or_else(|| self.runs_on_copy(cx, &shard_ref, &operation).then_some(self.cluster.node));
        let node = match node.or_else(|| self.primary_node(shard_ref.placement(), here.as_ref())) {
            Some(node) => node,
            // An election is in progress, and this replica learns its result.
            None => {
                Box::pin(self.await_primary(cx, here.as_ref().ok_or_else(|| no_primary(shard_ref.shard))?))
                    .await?
            }
        };
        if node == self.cluster.node {
            let reply = self.shards.execute(cx, Some(&shard_ref), found.as_deref(), operation).await?;
            return Ok((node, reply));
        }
        let _variables = self.reserve_variables(cx, [&operation])?;
        let request = RemoteOperation {
            found: found.map(|found| *found),
            ..self.routed_operation(cx, &shard_ref, operation)
        };
        match Box::pin(self.ask(cx, node, here.as_ref(), request)).await {
            Ok(reply) => {
                self.note_answer(shard_ref.shard, node, here.is_some());
                Ok((node, reply))
            }
            Err(failure) => {
                self.note_failure(shard_ref.shard, node, &failure);
                note_conflict(cx, shard_ref.shard, &failure);
                Err(unanswered(failure))
            }
        }
    }

    /// Executes operations on several shards concurrently, with one call for each node. The replies are in the order
    /// of the operations.
    pub async fn attempt_all(
        &self,
        cx: &OperationContext,
        mut asked: Vec<ShardCall>,
    ) -> Vec<Result<(NodeId, OperationReply)>> {
        if asked.len() == 1
            && let Some(only) = asked.pop()
        {
            return vec![Box::pin(self.attempt_one(cx, only)).await];
        }
        let mut by_node: BTreeMap<NodeId, Vec<(usize, ShardCall)>> = BTreeMap::new();
        let mut single = Vec::new();
        let count = asked.len();
        for (at, one) in asked.into_iter().enumerate() {
            match self.other_node(cx, &one) {
                Some(node) => by_node.entry(node).or_default().push((at, one)),
                None => single.push((at, one)),
            }
        }
        let singles =
            single.into_iter().map(|(at, one)| async move { vec![(at, self.attempt_one(cx, one).await)] });
        let together = by_node.into_iter().map(|(node, many)| self.attempt_on(cx, node, many));
        // The calls are queued before this node does its own part.
        let (together, singles) = futures::join!(join_all(together), join_all(singles));
        let mut answers: Vec<_> = singles.into_iter().chain(together).flatten().collect();
        answers.sort_by_key(|(at, _)| *at);
        assert_eq!(answers.len(), count, "every operation has a reply");
        answers.into_iter().map(|(_, answer)| answer).collect()
    }

    /// The node that an operation goes to, if that is certainly another node.
    fn other_node(&self, cx: &OperationContext, asked: &ShardCall) -> Option<NodeId> {
        let by_role = || match cx.reads.mode {
            ReadMode::Primary if !self.runs_on_copy(cx, &asked.shard_ref, &asked.operation) => {
                let here = self.cluster.host.shard(asked.shard_ref.shard);
                self.primary_node(asked.shard_ref.placement(), here.as_ref())
            }
            _ => None,
        };
        asked.node.or_else(by_role).filter(|node| *node != self.cluster.node)
    }

    /// Whether this node's follower evaluates a write of a transaction. A statement that waits for its lock goes to the primary.
    #[inline]
    fn runs_on_copy(&self, cx: &OperationContext, shard_ref: &ShardRef, operation: &Operation) -> bool {
        matches!(operation, Operation::Write(_))
            && cx.at.writes().is_some_and(|writes| writes.locking() == Some(Locking::NoWait))
            && self.cluster.catalog.version().has(Feature::WritesOnCopies)
            && self.cluster.own_copies.has_snapshot(cx, shard_ref)
    }

    /// Executes operations on another node in one call.
    async fn attempt_on(
        &self,
        cx: &OperationContext,
        node: NodeId,
        many: Vec<(usize, ShardCall)>,
    ) -> Vec<(usize, Result<(NodeId, OperationReply)>)> {
        let _variables = match self.reserve_variables(cx, many.iter().map(|(_, call)| &call.operation)) {
            Ok(reserved) => reserved,
            Err(error) => return many.iter().map(|(at, _)| (*at, Err(error.clone()))).collect(),
        };
        let shards: Vec<(usize, ShardId)> =
            many.iter().map(|(at, asked)| (*at, asked.shard_ref.shard)).collect();
        let here = shards.first().and_then(|(_, shard)| self.cluster.host.shard(*shard));
        let requests: Vec<RemoteOperation> = many
            .into_iter()
            .map(|(_, call)| RemoteOperation {
                found: call.found.map(|found| *found),
                ..self.routed_operation(cx, &call.shard_ref, call.operation)
            })
            .collect();
        let answers = self.ask_many(cx, node, here.as_ref(), requests).await;
        let note = |((at, shard), answer): ((usize, ShardId), Result<OperationReply, PeerFailure>)| {
            let answer = answer.map_err(|failure| {
                self.note_failure(shard, node, &failure);
                note_conflict(cx, shard, &failure);
                unanswered(failure)
            });
            if answer.is_ok() {
                self.note_answer(shard, node, self.cluster.host.shard(shard).is_some());
            }
            (at, answer.map(|reply| (node, reply)))
        };
        shards.into_iter().zip(answers).map(note).collect()
    }

    /// The statements of a command share its `let`, but a message has a copy for each.
    fn reserve_variables<'o>(
        &self,
        cx: &OperationContext,
        operations: impl IntoIterator<Item = &'o Operation>,
    ) -> Result<base::Reservation> {
        let targets =
            operations.into_iter().flat_map(Operation::statements).filter_map(|statement| statement.target());
        let copies = self.cluster.contexts.memory_of(cx).reservation();
        copies.grow(
            targets
                .filter_map(|target| target.variables.as_ref())
                .map(|variables| variables.bytes().len())
                .sum(),
        )?;
        Ok(copies)
    }

    /// An operation in the form in which it is sent to another node, with the revision by which it was routed.
    pub(crate) fn routed_operation(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        operation: Operation,
    ) -> RemoteOperation {
        let revision = shard_ref.revision();
        let written = cx.at.writes().map(|writes| needed::written(writes, shard_ref, &operation));
        let takes_vouch = self.takes_vouch(cx, shard_ref.shard, &operation).then_some(());
        RemoteOperation {
            revision,
            written,
            takes_vouch,
            ..self.remote_operation(cx, shard_ref.shard, operation)
        }
    }

    /// The same for an operation that the collection's revision does not matter to.
    pub(crate) fn remote_operation(
        &self,
        cx: &OperationContext,
        shard: ShardId,
        operation: Operation,
    ) -> RemoteOperation {
        RemoteOperation {
            shard,
            timeout_ms: cx.deadline.map(|_| cx.time_left_ms(&self.cluster.clock)),
            session: cx.session,
            txn_number: cx.txn_number,
            identity: cx.identity.unwrap_or_else(|| self.cluster.ids.next_request()),
            connection: cx.connection,
            found: None,
            behind: None,
            operation,
            revision: None,
            bypasses_validator: cx.bypasses_validator,
            stamp: cx.stamp.clone(),
            at: cx.at.chosen().map(|at| at.as_known().into_owned()),
            written: None,
            lock_wait_us: cx.offload.lock_wait_us(),
            cutoff: cx.reads.cutoff.time(),
            takes_vouch: None,
            wants_ages: cx.overlap.is_some().then_some(()),
        }
    }

    /// The node where a shard's primary should be. This node's replica knows it, or other nodes have reported it.
    /// Otherwise it is a random node that has a replica.
    pub fn primary_node(&self, placement: &ShardPlacement, here: Option<&ShardHandle>) -> Option<NodeId> {
        if let Some(replica) = here {
            return replica.leader_node();
        }
        if let Some(known) = self.cluster.replicas.reported_primary(placement.shard) {
            return Some(known);
        }
        let others =
            placement.members().map(|replica| replica.node).filter(|node| *node != self.cluster.node);
        let others: Vec<NodeId> = self.responsive(others.collect());
        let chosen = usize::try_from(self.cluster.entropy.below(others.len().max(1) as u64)).unwrap_or(0);
        others.get(chosen).copied()
    }

    async fn await_primary(&self, cx: &OperationContext, replica: &ShardHandle) -> Result<NodeId> {
        let wait = Duration::from_millis(cx.time_left_ms(&self.cluster.clock).min(1_000));
        // Without a result, the next attempt looks for the primary again.
        let _ = tokio::time::timeout(wait, replica.leader_changed(None)).await;
        replica.leader_node().ok_or_else(|| no_primary(replica.shard()))
    }

    /// Sends an operation to `node`. Stops waiting if this node's replica learns of another primary, because the old
    /// one may never reply.
    pub async fn ask(
        &self,
        cx: &OperationContext,
        node: NodeId,
        here: Option<&ShardHandle>,
        request: RemoteOperation,
    ) -> Result<OperationReply, PeerFailure> {
        let shard = request.shard;
        match self.call(cx, node, here, PeerRequest::Operation(Box::new(request))).await? {
            PeerReply::Operation(executed) => self.accept(cx, (node, shard), *executed).await,
            other => Err(unexpected_reply(node, &other)),
        }
    }

    /// Lets `node`, which leads this shard, coordinate an attempt at a write to its collection.
    pub async fn ask_queued(
        &self,
        cx: &OperationContext,
        node: NodeId,
        shard_ref: &ShardRef,
        write: Operation,
    ) -> Result<OperationReply> {
        let write = RemoteOperation { takes_vouch: None, ..self.routed_operation(cx, shard_ref, write) };
        let request = PeerRequest::Queued(Box::new(write));
        let answer = match self
            .call(cx, node, self.cluster.host.shard(shard_ref.shard).as_ref(), request)
            .await
        {
            Ok(PeerReply::Operation(executed)) => self.accept(cx, (node, shard_ref.shard), *executed).await,
            Ok(other) => Err(unexpected_reply(node, &other)),
            Err(failure) => Err(failure),
        };
        answer.inspect_err(|failure| self.note_failure(shard_ref.shard, node, failure)).map_err(unanswered)
    }

    /// Sends several operations to `node` in one call. `here` is this node's replica of the first one's shard.
    async fn ask_many(
        &self,
        cx: &OperationContext,
        node: NodeId,
        here: Option<&ShardHandle>,
        requests: Vec<RemoteOperation>,
    ) -> Vec<Result<OperationReply, PeerFailure>> {
        let shards: Vec<ShardId> = requests.iter().map(|request| request.shard).collect();
        let failure = match self.call(cx, node, here, PeerRequest::Operations(requests)).await {
            Ok(PeerReply::Operations(answers)) if answers.len() == shards.len() => {
                let mut replies = Vec::with_capacity(answers.len());
                for (shard, answer) in shards.into_iter().zip(answers) {
                    replies.push(match answer {
                        Ok(executed) => self.accept(cx, (node, shard), executed).await,
                        Err(failure) => Err(failure),
                    });
                }
                return replies;
            }
            Ok(other) => unexpected_reply(node, &other),
            Err(failure) => failure,
        };
        shards.iter().map(|_| Err(failure.clone())).collect()
    }

    /// Waits for a reply until the other node is lost, the primary changes, or the operation is cancelled.
    async fn call(
        &self,
        cx: &OperationContext,
        node: NodeId,
        here: Option<&ShardHandle>,
        request: PeerRequest,
    ) -> Result<PeerReply, PeerFailure> {
        let waited =
            may_wait_for_locks(&request).then(|| (cx.offload.lock_wait(), self.cluster.clock.monotonic()));
        // A cursor does not depend on the role of its replica, and only that node has its view. But its disk may hang.
        let has_view = continues_cursor(&request);
        let call = self.cluster.peers.call(node, request, Duration::MAX);
        let moved = async {
            match here {
                Some(replica) => replica.leader_changed(replica.leader()).await,
                None => std::future::pending().await,
            }
            if has_view {
                Box::pin(tokio::time::sleep(CURSOR_WAIT)).await;
            }
        };
        let answer = tokio::select! {
            biased;
            answer = call => answer,
            // A primary also changes when replicas move, so this is not counted as a lost connection.
            () = moved => Err(PeerFailure::Unreachable(PRIMARY_CHANGED.to_owned())),
            reason = cx.cancelled(&self.cluster.clock) => Err(PeerFailure::Refused { error: reason.error(), primary: None }),
        };
        // A failure does not tell how long the write has waited for locks, so all of its time counts.
        if let Some((before, began)) = waited.filter(|_| has_failure(&answer)) {
            cx.offload.note_lock_wait(before + self.cluster.clock.monotonic().since(began));
        }
        answer
    }

    /// Returns the reply once it counts, and remembers the index that the replica had applied.
    async fn accept(
        &self,
        cx: &OperationContext,
        (node, shard): (NodeId, ShardId),
        mut executed: Executed,
    ) -> Result<OperationReply, PeerFailure> {
        if let Some(vouch) = executed.vouch {
            Box::pin(self.confirm(cx, (node, shard), vouch)).await?;
            executed.applied = executed.applied.max(vouch.entry.index);
        }
        executed.committed.inspect(|entry| self.cluster.own_copies.learn_commit(shard, *entry));
        self.note_seen(shard, executed.applied);
        let others = match &executed.reply {
            OperationReply::Scan(reply) => reply.others_applied.as_deref().unwrap_or_default(),
            OperationReply::Search(reply) => match reply.as_ref() {
                cluster::peer::SearchReply::Page(page) => &page.others_applied[..],
                _ => &[],
            },
            OperationReply::Joint(reply) => &reply.others_applied,
            _ => &[],
        };
        others.iter().for_each(|(shard, applied)| self.note_seen(*shard, *applied));
        if let Some(part) = &executed.plans {
            cx.offload.record(|plans| plans.add(part));
        }
        if let Some((overlap, ages)) = cx.overlap.as_ref().zip(executed.ages) {
            overlap.note_ages(ages, self.cluster.clock.monotonic());
        }
        cx.offload.note_event(executed.event_time);
        executed.lock_wait_us.inspect(|total| cx.offload.note_lock_wait(Duration::from_micros(*total)));
        if let Some((writes, written)) = cx.at.writes().zip(executed.written) {
            writes
                .add_reply(shard, written)
                .map_err(|error| PeerFailure::Refused { error, primary: None })?;
        }
        Ok(executed.reply)
    }

    /// The nodes that have not failed to answer recently, or all of them if none is left.
    fn responsive(&self, nodes: Vec<NodeId>) -> Vec<NodeId> {
        let (now, silent) = (self.cluster.clock.monotonic(), self.silent.lock());
        let is_silent =
            |node: &NodeId| silent.get(node).is_some_and(|since| now.since(*since) < SILENCE_REMEMBERED);
        let responsive: Vec<NodeId> = nodes.iter().copied().filter(|node| !is_silent(node)).collect();
        if responsive.is_empty() { nodes } else { responsive }
    }

    /// Remembers the node that replied for a shard without a replica on this node.
    fn note_answer(&self, shard: ShardId, node: NodeId, has_replica: bool) {
        if !has_replica {
            self.cluster.replicas.reported_primaries.lock().insert(shard, node);
        }
    }

    fn note_failure(&self, shard: ShardId, asked: NodeId, failure: &PeerFailure) {
        if matches!(failure, PeerFailure::Unreachable(_) | PeerFailure::Lost(_)) {
            self.silent.lock().insert(asked, self.cluster.clock.monotonic());
        }
        let mut primaries = self.cluster.replicas.reported_primaries.lock();
        match failure {
            PeerFailure::Refused { primary: Some(primary), .. } => {
                primaries.insert(shard, *primary);
            }
            // Only a primary finds a conflict.
            PeerFailure::Refused { error, .. } if error.code == Code::WRITE_CONFLICT => {}
            _ if primaries.get(&shard) == Some(&asked) => {
                primaries.remove(&shard);
            }
            _ => {}
        }
    }
}

fn note_conflict(cx: &OperationContext, shard: ShardId, failure: &PeerFailure) {
    if matches!(failure, PeerFailure::Refused { error, .. } if error.code == Code::WRITE_CONFLICT) {
        cx.at.writes().inspect(|writes| writes.note_lost(shard));
    }
}

fn may_wait_for_locks(request: &PeerRequest) -> bool {
    match request {
        PeerRequest::Operation(one) | PeerRequest::Queued(one) => !one.operation.is_query(),
        PeerRequest::Operations(many) => many.iter().any(|one| !one.operation.is_query()),
        _ => false,
    }
}

fn continues_cursor(request: &PeerRequest) -> bool {
    let continues = |one: &RemoteOperation| matches!(one.operation, Operation::Continue { .. });
    match request {
        PeerRequest::Operation(one) => continues(one),
        PeerRequest::Operations(many) => many.iter().any(continues),
        _ => false,
    }
}

fn has_failure(answer: &Result<PeerReply, PeerFailure>) -> bool {
    match answer {
        Ok(PeerReply::Operations(each)) => each.iter().any(Result::is_err),
        other => other.is_err(),
    }
}

fn unexpected_reply(node: NodeId, reply: &PeerReply) -> PeerFailure {
    let message = format!("node #{} sent an unexpected reply: {reply:?}", node.get());
    let error = Error::new(Code::INTERNAL_ERROR, message);
    PeerFailure::Refused { error, primary: None }
}

/// The refusal while a shard has an election.
pub fn no_primary(shard: ShardId) -> Error {
    Error::new(Code::NOT_WRITABLE_PRIMARY, format!("{shard} has no primary right now"))
}

impl ShardClient {
    /// Closes a cursor that a shard service holds for this node. Does not wait for another node.
    pub fn close_cursor(self: &Arc<Self>, node: NodeId, shard: ShardId, namespace: String, cursor: CursorId) {
        if node == self.cluster.node {
            self.shards.reader.cursors().kill(cursor);
            return;
        }
        let client = Arc::clone(self);
        self.cluster.spawner.spawn(Box::pin(async move {
            let operation = Operation::KillCursors { namespace, cursors: vec![cursor] };
            let cx = OperationContext::default();
            let request = client.remote_operation(&cx, shard, operation);
            // If the node cannot be reached, it closes the cursor itself when the cursor expires.
            let _ = client.ask(&cx, node, None, request).await;
        }));
    }

    /// Keeps such cursors open for longer. Does not wait either.
    pub fn renew_cursors(&self, node: NodeId, cursors: Vec<CursorId>) {
        if node == self.cluster.node {
            self.shards.reader.cursors().renew(&cursors, self.cluster.clock.monotonic());
        } else if self.cluster.catalog.has(Feature::RenewedCursors) {
            let peers = Arc::clone(&self.cluster.peers);
            self.cluster.spawner.spawn(Box::pin(async move {
                // Several renewals follow before a cursor expires.
                let _ = peers.call(node, PeerRequest::RenewCursors(cursors), CURSOR_WAIT).await;
            }));
        }
    }

    /// Executes the same operation on several shards concurrently. If several fail, returns the gravest error.
    pub async fn ask_all(
        &self,
        cx: &OperationContext,
        shard_refs: Vec<ShardRef>,
        operation: &Operation,
    ) -> Result<Vec<OperationReply>> {
        let ask = |shard_ref| ShardCall::new(shard_ref, operation.clone());
        self.ask_each(cx, shard_refs.into_iter().map(ask).collect()).await
    }

    /// The same with an operation of its own for each.
    pub async fn ask_each(
        &self,
        cx: &OperationContext,
        asked: Vec<ShardCall>,
    ) -> Result<Vec<OperationReply>> {
        let answers = self.attempt_all(cx, asked).await;
        let (mut replies, mut failed) = (Vec::with_capacity(answers.len()), None);
        for answer in answers {
            match answer {
                Ok((_, reply)) => replies.push(reply),
                Err(error) => failed = Some(graver(failed, error)),
            }
        }
        failed.map_or(Ok(replies), Err)
    }
}

impl OtherShards for ShardClient {
    fn execute<'a>(
        &'a self,
        cx: &'a OperationContext,
        operations: Vec<(ShardRef, Operation)>,
    ) -> BoxFuture<'a, Result<Vec<OperationReply>>> {
        let asked = operations.into_iter().map(|(shard_ref, operation)| ShardCall::new(shard_ref, operation));
        Box::pin(self.ask_each(cx, asked.collect()))
    }
}

/// An operation and its destination: the primary of its shard, or the node that holds its cursor.
pub struct ShardCall {
    /// The shard.
    pub shard_ref: ShardRef,
    /// The node that must execute it. `None` for the primary, or for what the read preference allows.
    pub node: Option<NodeId>,
    /// For a single-document write without the shard key: the result of the search in all shards.
    pub found: Option<Box<Found>>,
    /// The operation.
    pub operation: Operation,
}

impl ShardCall {
    /// For the primary of the shard, or for a replica that the read preference allows.
    pub fn new(shard_ref: ShardRef, operation: Operation) -> ShardCall {
        ShardCall { shard_ref, node: None, found: None, operation }
    }
}

/// The error for a reply of the wrong kind.
pub fn unexpected(reply: &impl std::fmt::Debug) -> Error {
    Error::new(Code::INTERNAL_ERROR, format!("a shard sent an unexpected reply: {reply:?}"))
}
