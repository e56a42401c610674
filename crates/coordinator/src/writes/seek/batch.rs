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
use cluster::command::{Found, JointOutcome, JointWork, WriteCommand, WriteReply, WriteStatement};
use cluster::resolve::{ShardRef, owner_of};
use cluster::retry::{aborts_transaction, ends_command, is_refusal};
use futures::future::BoxFuture;
use query::evaluate::{Ballot, Fence};
use shard::client::unexpected;
use shard::writes::searched::{Equalities, Independent, upserted_key};

use super::Seeker;
use crate::together;
use crate::writes::reply::{merge, not_as_refused};

/// Statements of a command that share their search.
#[derive(Default)]
pub(in crate::writes) struct Batch {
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
    ) -> Batch {
        let mut batch = Batch { positions: vec![at], ..Batch::default() };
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
        batch: &mut Batch,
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
        let variables = self.cluster.parse_context(cx, target.parse_variables());
        let update = match statement {
            WriteStatement::Update(statement) => Some(statement.parse_update(&variables).ok()?),
            _ => None,
        };
        let equalities = Equalities::of(statement, &target.parse_filter(&variables).ok()?, update.as_ref())?;
        Some((equalities, target.filter.as_ref()?.bytes().len()))
    }

    /// Executes a batch. Returns the positions of the statements that must be sought one by one, in ascending order.
    pub(in crate::writes) async fn seek_batch(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        batch: Batch,
        shard_refs: &[ShardRef],
        reply: &mut WriteReply,
    ) -> Result<Vec<usize>> {
        let (parts, mut rest) = self.locate_batch(cx, command, batch, shard_refs).await?;
        rest.extend(self.send_located(cx, command, parts.0.into_values().collect(), reply).await?);
        rest.sort_unstable();
        Ok(rest)
    }

    /// Finds the shard and the document of each statement. Also returns the positions of those that must be sought one by one.
    pub(in crate::writes) fn locate_batch<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: &'a WriteCommand,
        Batch { positions, known }: Batch,
        shard_refs: &'a [ShardRef],
    ) -> BoxFuture<'a, Result<(Parts, Vec<usize>)>> {
        Box::pin(async move {
            let mut parts = Parts::default();
            let (Some(first), 2..) = (shard_refs.first(), positions.len()) else {
                return Ok((parts, positions));
            };
            let sought = match self.search_all(cx, command, &positions, shard_refs).await {
                Err(error) if ends_command(&error) => return Err(error),
                Ok(Some(sought)) => sought,
                // The statement whose search has failed reports the error.
                Ok(None) | Err(_) => return Ok((parts, positions)),
            };
            let missing = positions.iter().zip(&sought.matches).filter(|(_, found)| found.is_none());
            let missing: Vec<usize> = missing.map(|(at, _)| *at).collect();
            let is_confirmed = self.none_matches(cx, command, &missing, shard_refs, sought.ballot).await?;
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
                    Some((statement, shard_ref, Found { fence, key, upsert_id }))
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
        let context = self.cluster.eval_context(cx, statement.target.parse_variables());
        let filter = statement.target.parse_filter(&context.variables).ok()?;
        upserted_key(&filter, &statement.parse_update(&context.variables).ok()?, id, &context)
    }

    /// Searches all shards that may have the documents. `None` if an earlier attempt has executed one of the statements.
    async fn search_all(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        positions: &[usize],
        shard_refs: &[ShardRef],
    ) -> Result<Option<Sought>> {
        if let Some(sought) = Box::pin(self.search_by_keys(cx, command, positions, shard_refs)).await? {
            return Ok(Some(sought));
        }
        let (mut higher, mut attempts) = (None, 0);
        loop {
            self.begin_attempt(cx, &mut attempts).await?;
            let ballot = self.next_ballot(higher.take());
            let mut sought = Sought { ballot, fences: BTreeMap::new(), matches: vec![None; positions.len()] };
            let began = self.fences.now();
            let work = seek_work(command, positions, ballot);
            for (group, outcome) in together::ask_groups(&self.client, cx, shard_refs, &work).await? {
                match outcome {
                    JointOutcome::Executed => return Ok(None),
                    JointOutcome::Outranked(other) => higher = higher.max(Some(other)),
                    JointOutcome::Matches { fences, matches } if matches.len() == positions.len() => {
                        sought.add(&group, fences, matches.into_iter().map(|found| found.key));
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

    /// Confirms that the searches of these statements have missed no moving document. False if one may have.
    async fn none_matches(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        positions: &[usize],
        shard_refs: &[ShardRef],
        ballot: Ballot,
    ) -> Result<bool> {
        if positions.is_empty()
            || ballot == Ballot::FIRST
            || shard_refs.iter().all(|shard_ref| shard_ref.record.shard_key == ["_id"])
        {
            return Ok(true);
        }
        let Some(snapshot) = self.transactions.snapshot_for_write(cx).await? else { return Ok(false) };
        let own = self.transactions.own_transaction(cx, &snapshot);
        match together::ask_groups(&self.client, &own, shard_refs, &seek_work(command, positions, ballot)).await {
            Ok(outcomes) => Ok(outcomes.iter().all(|(_, outcome)| {
                matches!(outcome, JointOutcome::Matches { matches, .. } if matches.iter().all(|found| found.key.is_none()))
            })),
            Err(error) if ends_command(&error) && !aborts_transaction(&error) => Err(error),
            Err(_) => Ok(false),
        }
    }

    /// Sends each shard its statements. Returns the positions of those that must be sought again.
    async fn send_located(
        &self,
        cx: &OperationContext,
        command: &WriteCommand,
        runs: Vec<Part>,
        reply: &mut WriteReply,
    ) -> Result<Vec<usize>> {
        let ask = |run: &Part| {
            let work = JointWork::Write { command: command.part(&run.positions), found: run.found.clone() };
            together::asked(&run.shard_ref, &[], work)
        };
        let answers = self.client.attempt_all(cx, runs.iter().map(ask).collect(), &mut 0).await;
        let (mut rest, mut failed) = (Vec::new(), None::<Error>);
        for (run, answer) in runs.into_iter().zip(answers) {
            match answer.and_then(|(_, reply)| together::outcome(reply)) {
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
                // An error after which something may have been executed takes precedence over a refusal.
                Err(error) => failed = failed.filter(|known| !is_refusal(known)).or(Some(error)),
            }
        }
        match failed {
            // A shard that has met a conflict may have executed statements that the reply does not count.
            Some(error) if is_refusal(&error) && !rest.is_empty() => {
                Err(Error::new(Code::INTERRUPTED_DUE_TO_REPL_STATE_CHANGE, error.message))
            }
            Some(error) => Err(not_as_refused(error, reply)),
            None => Ok(rest),
        }
    }
}

impl Sought {
    /// Adds the reply of a group of shards. Of several matches of a statement, that with the lowest key counts.
    fn add(
        &mut self,
        (first, others): &together::Group,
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

fn seek_work(command: &WriteCommand, positions: &[usize], ballot: Ballot) -> JointWork {
    let target =
        |at: &usize| Some((command.statement_id(*at), command.statements.get(*at)?.target()?.clone()));
    JointWork::Seek { targets: positions.iter().filter_map(target).collect(), ballot }
}
