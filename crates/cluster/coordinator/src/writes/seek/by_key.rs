//! The first attempt at a single-document write by a unique key, which reaches only the shards that the key directory names
//! (`docs/decisions/069-key-directory.md`).
//!
//! It has the lowest ballot, so the probes of any other attempt find its outcome or prevent it. Whatever does not go smoothly is left
//! to such an attempt. Always holds: at any time, the lowest ballot can execute a statement in at most one shard. A shard
//! in which it has missed refuses a delayed duplicate of that search.

use std::time::Duration;

use base::{Code, Result};
use cluster::OperationContext;
use cluster::command::Found;
use cluster::peer::{Attempt, Intent, Operation, OperationReply};
use cluster::resolve::{ShardRef, has_many_shards};
use query::evaluate::{Ballot, Tentative};
use tokio::sync::MutexGuard;

use super::lost_upsert::is_duplicate;
use super::{Seeker, Wanted, first_update};
use crate::dispatch::Located;
use crate::dispatch::observed::Moment;
use crate::route::Route;

/// The right to the first attempt at a statement, and where its document may be.
pub(super) struct FirstAttempt {
    pub(super) located: Box<Located>,
    began: Moment,
}

/// How long a write waits for another one to learn the fences.
const LINE_WAIT: Duration = Duration::from_secs(10);

impl Seeker {
    /// Without their fences, a write probes all shards. If they are many, one write does that, and holds this until it has. The others wait.
    pub(super) async fn first_in_line(
        &self,
        cx: &OperationContext,
        route: &Route,
    ) -> Option<MutexGuard<'_, ()>> {
        (route.looks_up && has_many_shards(&route.record) && cx.at.writes().is_none()).then_some(())?;
        let shard = route.record.shard_map.shards.iter().max_by_key(|placement| placement.since)?.shard;
        let must_probe = || self.first_fence(self.fences.now(), shard).is_none();
        must_probe().then_some(())?;
        // This waits for a short build of the directory, whose barriers would invalidate the fences again.
        self.dispatcher.look_up(cx, route, Intent::Read).await;
        let wait = cx.at_most(LINE_WAIT, self.cluster.clock.monotonic());
        Box::pin(tokio::time::timeout(wait, self.line.lock())).await.ok().filter(|_| must_probe())
    }

    /// `None` if the statement names no unique key, if the directory has no answer, or if there may have been another attempt.
    pub(super) async fn first_attempt(
        &self,
        cx: &OperationContext,
        wanted: &Wanted<'_>,
    ) -> Option<FirstAttempt> {
        wanted.route.looks_up.then_some(())?;
        let intent = match cx.session.zip(cx.txn_number) {
            _ if cx.at.writes().is_some() => Intent::Read,
            Some((session, txn)) => Intent::Claim(Attempt {
                session,
                txn,
                statements: (wanted.id, wanted.id),
                router: self.cluster.ids.boot,
            }),
            // Only this router repeats such a write.
            None => cx.is_first_attempt.then_some(Intent::Read)?,
        };
        let began = self.fences.now();
        Some(FirstAttempt { located: self.dispatcher.look_up(cx, wanted.route, intent).await?, began })
    }

    /// Whether no other shard has had one of the keys, of which the listed shards have `found` this many.
    pub(super) async fn is_still_listed(
        &self,
        cx: &OperationContext,
        located: &Located,
        found: usize,
    ) -> bool {
        found >= located.listed().keys
            || cx.at.chosen().is_some()
            || self.dispatcher.is_unchanged(cx, located).await
    }

    /// `None` if all shards must be searched.
    pub(super) async fn seek_by_key(
        &self,
        cx: &OperationContext,
        attempt: &FirstAttempt,
        wanted: &Wanted<'_>,
    ) -> Result<Option<OperationReply>> {
        let (located, unsought) =
            (&attempt.located, |tentative| Found { fence: None, key: None, upsert_id: None, tentative });
        let mut missed = None;
        match &located.shards[..] {
            [] => {}
            [location] => {
                match self
                    .send_first(
                        cx,
                        attempt,
                        location,
                        unsought(Some(Tentative::Miss)),
                        without_upsert(wanted.operation),
                    )
                    .await?
                {
                    Some(reply) if is_miss(&reply) => missed = Some((location, reply)),
                    done => return Ok(done),
                }
            }
            locations => {
                let search = wanted.search(Ballot::FIRST, None);
                let round = self.search(cx, locations, &search).await?;
                if round.executed.is_some() || round.outranked.is_some() {
                    return Ok(None);
                }
                if let Some(best) = round.best {
                    return self
                        .send_first(cx, attempt, &best.shard_ref, best.found, wanted.operation.clone())
                        .await;
                }
                if located.is_hint() || !self.nothing_matches(cx, wanted.route, locations, &search).await? {
                    return Ok(None);
                }
            }
        }
        if located.is_hint() || !self.is_still_listed(cx, located, 0).await {
            return Ok(None);
        }
        if wanted.statement.may_insert() {
            return self.upsert_first(cx, attempt, wanted).await;
        }
        // A shard records the miss, and reports it if the statement is invalid.
        let is_recorded = cx.at.writes().is_none();
        let shard = match missed {
            Some((_, reply)) if !is_recorded => return Ok(Some(reply)),
            Some((location, _)) => location.clone(),
            None => located.any_shard(),
        };
        self.send_first(cx, attempt, &shard, unsought(None), wanted.operation.clone()).await
    }

    async fn upsert_first(
        &self,
        cx: &OperationContext,
        attempt: &FirstAttempt,
        wanted: &Wanted<'_>,
    ) -> Result<Option<OperationReply>> {
        // The document of the upsert is evaluated here, which may take long.
        self.cluster.threads.offload(cx).await;
        // After an error, the search in all shards has the refusal recorded.
        let Ok(Some((target, id))) = self.upsert_shard(cx, &wanted.route.record, wanted.statement) else {
            return Ok(None);
        };
        let found =
            Found { fence: None, key: None, upsert_id: Some(id), tentative: Some(Tentative::Duplicate) };
        match self.send_first(cx, attempt, &target, found, wanted.operation.clone()).await.transpose() {
            // Another upsert may have inserted a matching document since the lookup.
            Some(done) if cx.at.writes().is_none() && is_duplicate(&done) => Ok(None),
            done => done.transpose(),
        }
    }

    /// Sends the write with the lowest ballot. `None` if the shard refuses that, or the document has changed.
    async fn send_first(
        &self,
        cx: &OperationContext,
        attempt: &FirstAttempt,
        shard_ref: &ShardRef,
        found: Found,
        operation: Operation,
    ) -> Result<Option<OperationReply>> {
        let found = match (cx.at.writes(), self.first_fence(attempt.began, shard_ref.shard)) {
            // A transaction needs no ballot.
            (Some(_), _) => (found.key.is_some() || found.upsert_id.is_some()).then_some(found),
            (None, None) => return Ok(None),
            (None, fence) => Some(Found { fence, ..found }),
        };
        match self.send_found(cx, shard_ref, found, operation).await {
            Err(error) if error.code == Code::WRITE_CONFLICT && cx.at.writes().is_none() => Ok(None),
            done => done.map(Some),
        }
    }
}

fn without_upsert(operation: &Operation) -> Operation {
    let mut operation = operation.clone();
    if let Some(update) = first_update(&mut operation) {
        update.upsert = false;
    }
    operation
}

fn is_miss(reply: &OperationReply) -> bool {
    match reply {
        OperationReply::Write(reply) => reply.n == 0 && reply.write_errors.is_empty(),
        OperationReply::FindAndModify(reply) => reply.n == 0,
        _ => false,
    }
}
