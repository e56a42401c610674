//! Many single-document writes whose filters do not determine the shard, with one search in all shards.
//!
//! It follows `seek`, for statements that cannot affect each other's search (`shard::writes::searched`): one probe of each shard
//! covers all of them, and each shard then gets its statements in one request. Whatever does not go smoothly is left to `seek`, which
//! recognises the statements that were executed. Always holds: no statement is left to it while a request with it is awaited.

mod by_keys;

use std::collections::BTreeMap;

use base::{Code, Error, Result, ShardId};
use bson::Bson;
use bytes::Bytes;
use cluster::OperationContext;
use cluster::command::{
    Found, JointCommand, JointOutcome, JointWork, WriteCommand, WriteReply, WriteStatement,
};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::{ShardRef, owner_of};
use cluster::retry::{ends_command, graver_for_write};
use futures::future::BoxFuture;
use query::evaluate::{Ballot, Fence, Tentative};
use shard::client::{ShardCall, unexpected};
use shard::writes::searched::{Equalities, Independent, upserted_key};

use super::Seeker;
use crate::conflicts::ConflictRetries;
use crate::dispatch::Reply;
use crate::route::{Request, Route, RouteTarget};
use crate::writes::reply::{UncountedWrites, merge};

/// If a batch has left at least so many statements, they share another search. A key directory that is being
/// built invalidates all fences, so the first batch of a collection leaves all of its upserts.
const REPEATED_STATEMENTS_MIN: usize = 16;

/// Statements of a command that share their search.
#[derive(Default)]
pub(in crate::writes) struct SharedSearch {
    positions: Vec<usize>,
    pub(in crate::writes) known: Independent,
}

/// The result of a search in all shards.
struct Sought {
    ballot: Ballot,
    fences: BTreeMap<ShardId, Fence>,
    /// For each statement: the key of its document, and the shard that has it.
    matches: Vec<Option<(Bytes, ShardRef)>>,
}

/// The statements for one shard.
pub(in crate::writes) struct Part {
    pub(in crate::writes) shard_ref: ShardRef,
    pub(in crate::writes) positions: Vec<usize>,
    pub(in crate::writes) found: Vec<Found>,
}

/// Statements by their shards.
#[derive(Default)]
pub(in crate::writes) struct Parts(pub(in crate::writes) BTreeMap<ShardId, Part>);

impl Parts {
    pub(in crate::writes) fn add(&mut self, at: usize, shard_ref: ShardRef, found: Option<Found>) {
        let part = self.0.entry(shard_ref.shard).or_insert_with(|| Part {
            shard_ref,
            positions: Vec::new(),
            found: Vec::new(),
        });
        part.positions.push(at);
        part.found.extend(found);
    }
}

impl Seeker {
    /// A batch with the statement at this position.
    pub(in crate::writes) fn begin_batch(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        at: usize,
    ) -> SharedSearch {
        let mut batch = SharedSearch { positions: vec![at], ..SharedSearch::default() };
        if let Some((equalities, bytes)) = self.equalities(cx, command, at) {
            batch.known.add(equalities, bytes);
        }
        batch
    }

    /// Adds a statement to a batch, and returns true, if it is independent of the others.
    pub(in crate::writes) fn add_to_batch(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        at: usize,
        batch: &mut SharedSearch,
    ) -> bool {
        let fitting = self
            .equalities(cx, command, at)
            .filter(|(equalities, bytes)| batch.known.takes(equalities, *bytes));
        let Some((equalities, bytes)) = fitting else { return false };
        batch.known.add(equalities, bytes);
        batch.positions.push(at);
        true
    }

    /// What a statement searches for, and the bytes of its filter. `None` also if it is invalid: it then fails on its own.
    fn equalities(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        at: usize,
    ) -> Option<(Equalities, usize)> {
        let statement = command.statements.get(at)?;
        let target = statement.target().filter(|target| target.sort.is_none())?;
        let variables = self.cluster.contexts.for_parse(cx, target.parse_variables());
        let update = match statement {
            WriteStatement::Update(statement) => Some(statement.parse_update(&variables).ok()?),
            _ => None,
        };
        let equalities = Equalities::of(statement, &target.parse_filter(&variables).ok()?, update.as_ref())?;
        Some((equalities, target.filter.as_ref()?.bytes().len()))
    }

    /// Executes a batch. Returns the positions of the statements that must be sought one by one, in ascending order.
    /// May remove the requests of the other statements.
    pub(in crate::writes) async fn seek_batch(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        mut batch: SharedSearch,
        requests: &mut BTreeMap<usize, Request>,
        reply: &mut WriteReply,
        uncounted: &UncountedWrites,
    ) -> Result<Vec<usize>> {
        let mut retries = ConflictRetries::BATCH;
        loop {
            retries.begin_attempt(&self.cluster).await;
            let (parts, mut rest) = self.locate_batch(cx, command, batch, requests).await?;
            let parts = parts.0.into_values().collect();
            rest.extend(self.send_located(cx, command, parts, reply, uncounted).await?);
            rest.sort_unstable();
            let repeats = retries.has_attempts_left() && rest.len() >= REPEATED_STATEMENTS_MIN;
            let Some((first, others)) = rest.split_first().filter(|_| repeats) else { return Ok(rest) };
            batch = self.begin_batch(cx, command, *first);
            if !others.iter().all(|at| self.add_to_batch(cx, command, *at, &mut batch)) {
                return Ok(rest);
            }
            requests.retain(|at, _| rest.binary_search(at).is_ok());
        }
    }

    /// Finds the shard and the document of each statement. Also returns the positions of those that must be sought one by one.
    pub(in crate::writes) fn locate_batch<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: &'a WriteCommand,
        SharedSearch { positions, known }: SharedSearch,
        requests: &'a BTreeMap<usize, Request>,
    ) -> BoxFuture<'a, Result<(Parts, Vec<usize>)>> {
        Box::pin(async move {
            let mut parts = Parts::default();
            let (Some((_, request)), 2..) = (requests.first_key_value(), positions.len()) else {
                return Ok((parts, positions));
            };
            // The statements compare the same fields, so all of them name unique keys, or none.
            let (route, shards) = (self.dispatcher.plan(cx, request.clone()), &request.shards);
            let first = shards.first().expect("a request has a shard");
            let sought = match self.search_all(cx, command, (&route, requests), &positions).await {
                Err(error) if ends_command(&error) => return Err(error),
                Ok(Some(sought)) => sought,
                // The statement whose search has failed reports the error.
                Ok(None) | Err(_) => return Ok((parts, positions)),
            };
            let missing = positions.iter().zip(&sought.matches).filter(|(_, found)| found.is_none());
            let missing: Vec<usize> = missing.map(|(at, _)| *at).collect();
            let mut is_confirmed = missing.is_empty() || sought.ballot == Ballot::FIRST;
            if !is_confirmed {
                match self
                    .nothing_matches(cx, &route, shards, &probes(command, &missing, sought.ballot))
                    .await
                {
                    Err(error) if ends_command(&error) => return Err(error),
                    confirmed => is_confirmed = confirmed.unwrap_or(false),
                }
            }
            let mut located: Vec<Option<(&WriteStatement, ShardRef, Found)>> = Vec::new();
            for (at, mut matched) in positions.iter().zip(sought.matches) {
                cx.interrupt.check()?;
                let locate = || {
                    let statement = command.statements.get(*at)?;
                    if let Some(previous) = known.previous(located.len()) {
                        let (statement, shard_ref, found) = located.get(previous)?.as_ref()?;
                        let key = match &found.upsert_id {
                            Some(id) => Some(self.upserted_key(cx, statement, id)?),
                            None => found.key.clone(),
                        };
                        matched = key.map(|key| (key, shard_ref.clone()));
                    }
                    let (shard_ref, key, upsert_id) = match matched {
                        Some((key, shard_ref)) => (shard_ref, Some(key), None),
                        None if !is_confirmed => return None,
                        None => match self.upsert_shard(cx, &first.record, statement).ok()? {
                            Some((shard_ref, id)) => (shard_ref, None, Some(id)),
                            // Nothing matches, so any shard can reply.
                            None => (first.clone(), None, None),
                        },
                    };
                    let fence = Some(*sought.fences.get(&shard_ref.shard)?);
                    Some((
                        statement,
                        shard_ref,
                        Found { fence, key, upsert_id, tentative: Some(Tentative::Duplicate) },
                    ))
                };
                located.push(locate());
            }
            let mut rest = Vec::new();
            for (at, located) in positions.into_iter().zip(located) {
                match located {
                    Some((_, shard_ref, found)) => parts.add(at, shard_ref, Some(found)),
                    None => rest.push(at),
                }
            }
            Ok((parts, rest))
        })
    }

    /// The key of the document that an upsert inserts, if it gets this `_id` unless it has one.
    fn upserted_key(&self, cx: &OperationContext, statement: &WriteStatement, id: &Bson) -> Option<Bytes> {
        let WriteStatement::Update(statement) = statement else { return None };
        let context = self.cluster.contexts.for_eval(cx, statement.target.parse_variables());
        let filter = statement.target.parse_filter(&context.variables).ok()?;
        upserted_key(&filter, &statement.parse_update(&context.variables).ok()?, id, &context)
    }

    /// Searches all shards that may have the documents. `None` if an earlier attempt has executed one of the statements.
    async fn search_all(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        (route, requests): (&Route, &BTreeMap<usize, Request>),
        positions: &[usize],
    ) -> Result<Option<Sought>> {
        let shards = &route.shards();
        if let Some(sought) = Box::pin(self.search_by_keys(cx, command, (route, requests), shards)).await? {
            return Ok(Some(sought));
        }
        let (mut higher, mut retries) = (None, ConflictRetries::SEARCH);
        loop {
            retries.begin_attempt(&self.cluster).await;
            cx.check(self.cluster.clock.monotonic())?;
            let ballot = self.next_ballot(higher.take());
            let mut sought = Sought { ballot, fences: BTreeMap::new(), matches: vec![None; positions.len()] };
            let began = self.fences.now();
            for Reply { target, reply, .. } in
                self.probe(cx, shards, &probes(command, positions, ballot)).await?
            {
                match joint_outcome(reply)? {
                    JointOutcome::Executed => return Ok(None),
                    JointOutcome::Outranked(other) => higher = higher.max(Some(other)),
                    JointOutcome::Matches { fences, matches } if matches.len() == positions.len() => {
                        sought.add(&target, fences, matches.into_iter().map(|found| found.key));
                    }
                    other => return Err(unexpected(&other)),
                }
            }
            if self.round_counts(cx, began, &sought.fences) && higher.is_none() {
                return Ok(Some(sought));
            }
            tokio::task::yield_now().await;
        }
    }

    /// Sends each shard its statements. Returns the positions of those that must be sought again.
    async fn send_located(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        runs: Vec<Part>,
        reply: &mut WriteReply,
        uncounted: &UncountedWrites,
    ) -> Result<Vec<usize>> {
        let ask = |run: &Part| {
            let work = JointWork::Write { command: command.part(&run.positions), found: run.found.clone() };
            joint_call(&run.shard_ref, work)
        };
        let answers = self.dispatcher.call_each(cx, runs.iter().map(ask).collect()).await;
        let (mut rest, mut failed) = (Vec::new(), None::<Error>);
        for (run, answer) in runs.into_iter().zip(answers) {
            match answer.and_then(|(_, reply)| joint_outcome(reply)) {
                Ok(JointOutcome::Written(mut part)) => {
                    // Another upsert may have inserted a matching document into another shard since the search.
                    let has_lost = |(at, error): &mut (usize, Error)| {
                        error.code == Code::DUPLICATE_KEY
                            && run.found.get(*at).is_some_and(|found| found.key.is_none())
                    };
                    rest.extend(
                        part.write_errors
                            .extract_if(.., has_lost)
                            .filter_map(|(at, _)| run.positions.get(at)),
                    );
                    merge(reply, part, &run.positions);
                }
                Ok(other) => return Err(unexpected(&other)),
                Err(error) if error.code == Code::WRITE_CONFLICT || !ends_command(&error) => {
                    rest.extend(run.positions)
                }
                Err(error) => failed = Some(graver_for_write(failed, error)),
            }
        }
        if !rest.is_empty() {
            uncounted.note();
        }
        failed.map_or(Ok(rest), Err)
    }
}

impl Sought {
    /// Adds the reply of a group of shards. Of several matches of a statement, that with the lowest key counts.
    fn add(
        &mut self,
        RouteTarget { first, others, .. }: &RouteTarget,
        fences: Vec<Fence>,
        keys: impl Iterator<Item = Option<Bytes>>,
    ) {
        self.fences.extend(std::iter::once(first).chain(others).map(|shard_ref| shard_ref.shard).zip(fences));
        for (best, key) in self.matches.iter_mut().zip(keys) {
            let Some(key) = key.filter(|key| best.as_ref().is_none_or(|(best, _)| key < best)) else {
                continue;
            };
            let hash = query::union::hash_of(&key).filter(|_| !others.is_empty());
            *best = Some((key, hash.map_or_else(|| first.clone(), |hash| owner_of(&first.record, hash))));
        }
    }
}

/// The probes for the statements at these positions.
fn probes(command: &WriteCommand, positions: &[usize], ballot: Ballot) -> Operation {
    let target =
        |at: &usize| Some((command.statement_id(*at), command.statements.get(*at)?.target()?.clone()));
    joint(JointWork::Seek { targets: positions.iter().filter_map(target).collect(), ballot })
}

fn joint(work: JointWork) -> Operation {
    Operation::Joint(Box::new(JointCommand { others: Vec::new(), work }))
}

/// The call for several statements in one shard.
pub(in crate::writes) fn joint_call(shard: &ShardRef, work: JointWork) -> ShardCall {
    ShardCall::new(shard.clone(), joint(work))
}

/// The result in the reply to such a call.
pub(in crate::writes) fn joint_outcome(reply: OperationReply) -> Result<JointOutcome> {
    match reply {
        OperationReply::Joint(reply) => Ok(reply.outcome),
        other => Err(unexpected(&other)),
    }
}
