//! Single-document writes whose filter does not determine the shard.
//!
//! The coordinator asks each shard for its best match and for permission to execute the statement
//! (`query::evaluate::probe`). Then it sends the statement to the shard with the best match, which rechecks the
//! document. Always holds: of all attempts at a statement, at most one is executed, in one shard. That shard
//! recognises later attempts and returns the recorded result.
//!
//! The shards answer at different times, so all of them can miss a document or a unique key that changes its shard. If that can
//! happen, only a snapshot tells that nothing matches.
//!
//! The first attempt at a write by a unique key asks fewer shards (`by_key`). The workers of a queue take different documents (`claims`).

pub(super) mod batch;
mod by_key;
mod claims;
pub(super) mod lost_upsert;
mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use base::{Code, Error, Result, ShardId, Timestamp};
use bson::Bson;
use catalog::CollectionRecord;
use cluster::command::JointOutcome;
use futures::FutureExt;
use query::evaluate::{Ballot, Fence};
use replica::bugs::Bug;
use shard::client::ShardCall;

use self::batch::joint_outcome;
use self::claims::{Claims, Offered, Passed, Pick};
use self::lost_upsert::LostUpserts;
use crate::conflicts::{self, ConflictRetries};
use crate::dispatch::observed::{Moment, Observed};
use crate::dispatch::{Dispatcher, Reply};
use crate::route::placement_key::former_shard;
use crate::route::{Kind, Request, Route};

pub(super) use self::queue::{Queueing, is_outrun, queue_of_seek};
use super::reply::{merge, write_reply};
use crate::transactions::Transactions;
use cluster::Cluster;
use cluster::OperationContext;
use cluster::command::{
    Choice, Found, ReadSpec, SeekCommand, SeekReply, WriteCommand, WriteReply, WriteStatement,
};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{ShardRef, owner_of, shard_key};
use cluster::retry::{aborts_transaction, ends_command};
use shard::client::unexpected;

/// The best match so far: its sort key and document key, and its shard.
struct Best {
    rank: (bytes::Bytes, bytes::Bytes),
    shard_ref: ShardRef,
    found: Found,
}

impl Best {
    fn new(shard_ref: ShardRef, fence: Option<Fence>, rank: (bytes::Bytes, bytes::Bytes)) -> Best {
        let found = Found { fence, key: Some(rank.1.clone()), upsert_id: None, tentative: None };
        Best { rank, shard_ref, found }
    }
}

/// A statement whose document is sought.
struct Wanted<'a> {
    route: &'a Route,
    id: i32,
    statement: &'a WriteStatement,
    target: &'a ReadSpec,
    /// The command with only this statement.
    operation: &'a Operation,
}

impl<'a> Wanted<'a> {
    fn new(route: &'a Route, operation: &'a Operation) -> Wanted<'a> {
        let statement = operation.statements().first().expect("a write has a statement");
        let target = statement.target().expect("the document of an insert determines its shard");
        let id = if let Operation::Write(command) = operation { command.statement_id(0) } else { 0 };
        Wanted { route, id, statement, target, operation }
    }

    fn search(&self, ballot: Ballot, choices: Option<u16>) -> Operation {
        Operation::Seek(SeekCommand {
            namespace: self.route.record.namespace.clone(),
            target: self.target.clone(),
            statement_id: self.id,
            ballot,
            choices,
        })
    }
}

/// The replies of some shards to a search.
#[derive(Default)]
struct Round {
    best: Option<Best>,
    offered: Offered,
    /// A shard in which an earlier attempt was executed.
    executed: Option<ShardRef>,
    outranked: Option<Ballot>,
    fences: BTreeMap<ShardId, Fence>,
}

/// Finds the shard that has the document of a statement, and executes it there.
pub(super) struct Seeker {
    cluster: Arc<Cluster>,
    dispatcher: Arc<Dispatcher>,
    transactions: Arc<Transactions>,
    /// Since when the leader of each shard has kept all ballots (`Fence::since`).
    fences: Observed<ShardId, Timestamp>,
    /// The highest ballot round that this node has used.
    ballots: AtomicU64,
    /// See [`Seeker::first_in_line`].
    line: tokio::sync::Mutex<()>,
    claims: Claims,
}

impl Seeker {
    pub(super) fn new(
        cluster: &Arc<Cluster>,
        dispatcher: &Arc<Dispatcher>,
        transactions: &Arc<Transactions>,
    ) -> Seeker {
        Seeker {
            cluster: Arc::clone(cluster),
            dispatcher: Arc::clone(dispatcher),
            transactions: Arc::clone(transactions),
            fences: Observed::default(),
            ballots: AtomicU64::new(0),
            line: tokio::sync::Mutex::default(),
            claims: Claims::default(),
        }
    }

    /// `update` or `delete` of one document.
    pub(super) async fn seek_statement(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        at: usize,
        (request, queueing): (Request, Queueing),
        reply: &mut WriteReply,
    ) -> Result<()> {
        let done = self.seek(cx, request, &Operation::Write(command.part(&[at])), queueing).await?;
        write_reply(done).map(|part| merge(reply, part, &[at]))
    }

    /// Searches all shards and executes the operation in one of them. Repeats this until it succeeds.
    pub(super) async fn seek(
        &self,
        cx: &OperationContext,
        request: Request,
        operation: &Operation,
        queueing: Queueing,
    ) -> Result<OperationReply> {
        let route = self.dispatcher.plan(cx, request.clone());
        let (record, wanted) = (&route.record, Wanted::new(&route, operation));
        let Wanted { statement, target, .. } = wanted;
        let mut first = self.first_in_line(cx, &route).await;
        // The first in line must probe even if its own shard has a fence, or the others would take its place one by one.
        let by_key = if first.is_none() { self.first_attempt(cx, &wanted).await } else { None };
        if let Some(attempt) = &by_key
            && let Some(reply) = self.seek_by_key(cx, attempt, &wanted).boxed().await?
        {
            return Ok(reply);
        }
        // The keys of measurements do not name their versions.
        let choices = queueing.choices(route.targets.len()).filter(|_| record.options.time_series.is_none());
        let seek = |ballot| wanted.search(ballot, None);
        let mut ballot = self.next_ballot(None);
        let mut lost = LostUpserts::new(cx);
        let mut retries = ConflictRetries::SEARCH;
        loop {
            retries.begin_attempt(&self.cluster).await;
            cx.check(self.cluster.clock.monotonic())?;
            let began = self.fences.now();
            let Round { mut best, offered, executed, outranked, fences } =
                self.search(cx, &request.shards, &wanted.search(ballot, choices)).await?;
            let counts = self.round_counts(cx, began, &fences);
            drop(first.take());
            if let Some(shard_ref) = executed {
                // This shard recognises the retry and returns the recorded result.
                return self.send_found(cx, &shard_ref, None, operation.clone()).await;
            }
            if let Some(higher) = outranked {
                ballot = self.next_ballot(Some(higher));
                tokio::task::yield_now().await;
                continue;
            }
            if !counts
                || best.is_none()
                    && !self.nothing_matches(cx, &route, &request.shards, &seek(ballot)).boxed().await?
            {
                ballot = self.next_ballot(Some(ballot));
                continue;
            }
            let (mut taken, mut passed) = (None, Passed::default());
            match self.claims.choose((&self.cluster, cx), (record.id, wanted.id, statement), offered) {
                Pick::Best => {}
                Pick::Document(Choice { shard, sort_key, key, .. }, claim, earlier) => {
                    passed = earlier;
                    let shard_ref = request
                        .shards
                        .iter()
                        .find(|own| own.shard == shard)
                        .ok_or_else(|| unexpected(&shard))?;
                    (best, taken) = (
                        Some(Best::new(shard_ref.clone(), fences.get(&shard).copied(), (sort_key, key))),
                        claim,
                    );
                }
                Pick::Nothing if self.cluster.host.has_bug(Bug::ClaimedQueueIsEmpty) => best = None,
                Pick::Nothing => {
                    queueing.check_may_retry()?;
                    self.claims.await_change().await;
                    ballot = self.next_ballot(Some(ballot));
                    continue;
                }
            }
            let (shard_ref, found) = match best {
                Some(Best { shard_ref, found, .. }) => (shard_ref, found),
                None => {
                    // The document of the upsert is evaluated here, which may take long.
                    self.cluster.threads.offload(cx).await;
                    let (shard_ref, upsert_id) = match self.upsert_shard(cx, record, statement) {
                        Ok(Some((shard_ref, id))) => (shard_ref, Some(id)),
                        Err(error) if ends_command(&error) => return Err(error),
                        // Any shard can record that nothing matches, or that the upsert has no valid document.
                        Ok(None) | Err(_) => {
                            (request.shards.first().cloned().expect("a request has a shard"), None)
                        }
                    };
                    let fence = fences.get(&shard_ref.shard).copied();
                    (shard_ref, Found { fence, key: None, upsert_id, tentative: lost.tentative() })
                }
            };
            let inserts = found.key.is_none();
            if let Some(attempt) = by_key.as_ref().filter(|_| !inserts || statement.may_insert()) {
                self.dispatcher.note_found(&attempt.located, &shard_ref);
            }
            let done = self.send_found(cx, &shard_ref, Some(found), operation.clone()).await;
            taken.into_iter().for_each(|taken| taken.end(&done));
            if done.is_ok() {
                self.claims.await_passed(passed).await;
            }
            match done {
                Err(error) if error.code == Code::WRITE_CONFLICT && cx.at.writes().is_none() => {
                    self.note_conflict(record, target);
                    queueing.check_may_retry()?;
                    ballot = self.next_ballot(Some(ballot))
                }
                done if inserts && lost.repeats(record, target, &done) => {}
                done => return done,
            }
        }
    }

    /// Asks all shards of a request for their permission to execute an operation in a transaction. `None` if another attempt has
    /// executed the operation, or may still execute it.
    pub(super) async fn permissions(
        &self,
        cx: &OperationContext,
        request: Request,
        operation: &Operation,
    ) -> Result<Option<Vec<(ShardId, Fence)>>> {
        let (route, began) = (self.dispatcher.plan(cx, request.clone()), self.fences.now());
        let probe = Wanted::new(&route, operation).search(self.next_ballot(None), None);
        let Round { executed, outranked, fences, .. } = self.search(cx, &request.shards, &probe).await?;
        let is_granted = self.round_counts(cx, began, &fences) && executed.is_none() && outranked.is_none();
        Ok(is_granted.then(|| fences.into_iter().collect()))
    }

    /// Sends a write to a shard, with what the search has found.
    async fn send_found(
        &self,
        cx: &OperationContext,
        shard: &ShardRef,
        found: Option<Found>,
        write: Operation,
    ) -> Result<OperationReply> {
        let call = ShardCall { found: found.map(Box::new), ..ShardCall::new(shard.clone(), write) };
        self.dispatcher.call(cx, call).await.map(|(_, reply)| reply)
    }

    /// Sends probes to shards. Those that a node leads share one plan and one scan, if they can.
    async fn probe(
        &self,
        cx: &OperationContext,
        shards: &[ShardRef],
        probe: &Operation,
    ) -> Result<Vec<Reply>> {
        let targets = self.dispatcher.plan(cx, Request::of_shards(Kind::Probe, shards.to_vec())).targets;
        self.dispatcher.send(cx, Kind::Probe, targets, &|_| probe.clone()).await
    }

    /// Asks shards for their best match, and for permission.
    async fn search(
        &self,
        cx: &OperationContext,
        shard_refs: &[ShardRef],
        seek: &Operation,
    ) -> Result<Round> {
        let mut round = Round::default();
        let mut replies = Vec::with_capacity(shard_refs.len());
        for Reply { target, reply, .. } in self.probe(cx, shard_refs, seek).await? {
            match reply {
                OperationReply::Seek(reply) => replies.push((target.first, reply)),
                reply => match joint_outcome(reply)? {
                    JointOutcome::Sought(each) if each.len() == 1 + target.others.len() => {
                        replies.extend(target.shards().cloned().zip(each))
                    }
                    other => return Err(unexpected(&other)),
                },
            }
        }
        for (shard_ref, reply) in replies {
            let (fence, found) = match reply {
                SeekReply::Executed => {
                    round.executed = Some(shard_ref);
                    continue;
                }
                SeekReply::Outranked(higher) => {
                    round.outranked = round.outranked.max(Some(higher));
                    continue;
                }
                SeekReply::Fenced { fence, found, choices } => {
                    if found.is_some() {
                        round.offered.add(choices);
                    }
                    (Some(fence), found)
                }
                SeekReply::Found(found) => (None, found),
            };
            round.fences.extend(fence.map(|fence| (shard_ref.shard, fence)));
            if let Some(rank) = found.filter(|rank| round.best.as_ref().is_none_or(|best| *rank < best.rank))
            {
                round.best = Some(Best::new(shard_ref, fence, rank));
            }
        }
        Ok(round)
    }

    /// Notes the fences of a round of probes. Returns false if a shard may have lost the ballot of another router during the round.
    fn round_counts(&self, cx: &OperationContext, began: Moment, fences: &BTreeMap<ShardId, Fence>) -> bool {
        self.fences.learn(began, fences.iter().map(|(shard, fence)| (*shard, fence.since)))
            || cx.txn_number.is_none()
    }

    /// The fence of a first attempt, which has not probed the shard.
    fn first_fence(&self, began: Moment, shard: ShardId) -> Option<Fence> {
        self.fences.known_at(began, &shard).map(|since| Fence { ballot: Ballot::FIRST, since })
    }

    /// Confirms that probes have missed no document or key that was changing its shard. False if they have, or if there is no
    /// snapshot right now.
    async fn nothing_matches(
        &self,
        cx: &OperationContext,
        route: &Route,
        shards: &[ShardRef],
        probe: &Operation,
    ) -> Result<bool> {
        let may_move = route.record.moves_documents()
            || route.is_by_unique_key() && !self.cluster.host.has_bug(Bug::MovingKeyNotRepeated);
        if !may_move || cx.at.writes().is_some() {
            return Ok(true);
        }
        if let Some(snapshot) = self.transactions.begin_internal(cx, &route.record).await? {
            match self.probe(&snapshot.cx, shards, probe).await {
                Ok(replies) => return Ok(replies.iter().all(|reply| is_without_match(&reply.reply))),
                Err(error) if aborts_transaction(&error) => {}
                Err(error) => return Err(error),
            }
        }
        conflicts::pause(&self.cluster).await;
        Ok(false)
    }

    /// Inserts the document of an upsert after a multi-document update has matched nothing. `alone` is the command
    /// with only this statement, the one at `at`. Fails with `WriteConflict` (112) if the update must begin again.
    pub(super) async fn upsert_somewhere(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        (alone, at): (WriteCommand, usize),
        lost: &mut LostUpserts,
        reply: &mut WriteReply,
    ) -> Result<()> {
        self.cluster.threads.offload(cx).await;
        let statement = alone.statements.first().expect("the statement that upserts");
        let Some((shard_ref, id)) = self.upsert_shard(cx, record, statement)? else { return Ok(()) };
        let found = Found { fence: None, key: None, upsert_id: Some(id), tentative: lost.tentative() };
        let target = statement.target().cloned().expect("an upsert has a filter");
        let done = self.send_found(cx, &shard_ref, Some(found), Operation::Write(alone)).await;
        if lost.repeats(record, &target, &done) {
            return Err(Error::new(Code::WRITE_CONFLICT, "another client has inserted the key of an upsert"));
        }
        write_reply(done?).map(|part| merge(reply, part, &[at]))
    }

    /// The shard and the `_id` of the document that a statement inserts if nothing matches. `None` if it inserts
    /// nothing.
    fn upsert_shard(
        &self,
        cx: &OperationContext,
        record: &Arc<CollectionRecord>,
        statement: &WriteStatement,
    ) -> Result<Option<(ShardRef, Bson)>> {
        let WriteStatement::Update(statement) = statement else { return Ok(None) };
        if !statement.upsert {
            return Ok(None);
        }
        let context = self.cluster.contexts.for_eval(cx, statement.target.parse_variables());
        let filter = statement.target.parse_filter(&context.variables)?;
        let update = statement.parse_update(&context.variables)?;
        let id = self.cluster.ids.upsert_id(statement);
        let document = update.upsert_document(&filter, id.clone(), &context)?;
        let hash = shard_key(record).hash(document.as_doc())?;
        let former = cx.at.writes().and_then(|writes| former_shard(record, writes, &document));
        Ok(Some((former.unwrap_or_else(|| owner_of(record, hash)), id)))
    }

    /// A ballot that is higher than all earlier ones of this router, and higher than `higher`.
    fn next_ballot(&self, higher: Option<Ballot>) -> Ballot {
        let now = u64::try_from(self.cluster.clock.now().millis()).unwrap_or_default();
        let above = higher.map_or(0, |higher| higher.round + 1);
        let last = self.ballots.fetch_max(now.max(above), Ordering::Relaxed);
        let round = match last < now.max(above) {
            true => now.max(above),
            false => self.ballots.fetch_add(1, Ordering::Relaxed) + 1,
        };
        Ballot { round, boot: self.cluster.ids.boot }
    }
}

/// Whether probes in a snapshot have found nothing.
fn is_without_match(reply: &OperationReply) -> bool {
    match reply {
        OperationReply::Joint(reply) => match &reply.outcome {
            JointOutcome::Matches { matches, .. } => matches.iter().all(|found| found.key.is_none()),
            JointOutcome::Sought(each) => each.iter().all(|reply| *reply == SeekReply::Found(None)),
            _ => false,
        },
        reply => matches!(reply, OperationReply::Seek(SeekReply::Found(None))),
    }
}

/// The only statement of an operation, if it is an update.
pub(super) fn first_update(operation: &mut Operation) -> Option<&mut query::write::UpdateStatement> {
    let statement = match operation {
        Operation::Write(command) => command.statements.first_mut()?,
        Operation::FindAndModify(command) => &mut command.statement,
        _ => return None,
    };
    if let WriteStatement::Update(update) = statement { Some(update) } else { None }
}
