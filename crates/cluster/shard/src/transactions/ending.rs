//! The steps at the end of a transaction, on this node's primaries.
//!
//! Always holds: a step waits for other transactions only because of its counters, and only briefly, since other shards may have prepared it.

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Result, ShardId, Timestamp};
use cluster::context::read_time::ReadTime;
use cluster::context::transaction::{Counter, Counting};
use cluster::resolve::ShardRef;
use cluster::{OperationContext, ShardHandle};
use document::filter::Filter;
use futures::FutureExt;
use query::Failure;
use query::change_log::TransactionEvents;
use query::encoding::TAG_DOCUMENT;
use query::evaluate::{
    ParsedCounter, ShardCommand, ShardReply, TransactionChanges, TransactionCommand, conflict, read_conflict,
};
use query::transaction::{Decision, DocumentChange, TransactionId, TransactionStep};
use replica::bugs::Bug;
use tokio::time::{Instant, timeout_at};

use super::Participant;
use super::locking::is_conflict;
use crate::views::undecided::{Footprint, Snapshot};

/// How long a transaction waits for its counters. If two wait for each other, the younger one gives up first.
const COUNTER_WAIT_MAX: Duration = Duration::from_millis(250);
const YOUNGER_WAIT_MAX: Duration = Duration::from_millis(100);

impl Participant {
    /// Whether a plain command that is executed as a transaction would write a locked document. It cannot wait, because it may have
    /// prepared other shards. After the conflict, its router sends statements that do.
    fn meets_lock(&self, cx: &OperationContext, shard: ShardId, changes: &TransactionChanges) -> bool {
        changes.retried.is_some()
            && self.open.may_wait(cx, shard)
            && changes.documents.iter().any(|change| self.open.is_locked(shard, &change.key))
    }

    /// A step at the end of a transaction. Returns the decision if the step has one.
    pub(crate) async fn end_transaction_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        step: TransactionStep,
    ) -> Result<Option<Decision>> {
        let (session, number) = cx.session.zip(cx.txn_number).ok_or_else(|| {
            Error::new(Code::INVALID_OPTIONS, "a transaction needs a session and a transaction number")
        })?;
        let id = TransactionId { session, number };
        let staging = cx.at.writes().and_then(|writes| writes.staging_of(shard_ref.shard));
        let changes = match (&step, cx.at.chosen()) {
            (TransactionStep::Stage, _) => {
                let writes = cx.at.writes().ok_or_else(query::staged::discarded)?;
                return self.stage(cx, shard_ref, writes).boxed().await.map(|()| None);
            }
            (TransactionStep::Finish, _) => {
                return self.finish_area(cx, shard_ref, id).boxed().await.map(|()| None);
            }
            (TransactionStep::Prepare(anchor), Some(at)) if staging.is_some() => {
                return self.prepare_area(cx, shard_ref, at, *anchor).boxed().await.map(|()| None);
            }
            // The anchor has prepared what it has staged.
            (TransactionStep::Commit(_), _) if staging.is_some() => None,
            (TransactionStep::Commit(_) | TransactionStep::Prepare(_), Some(at)) => {
                self.transaction_changes(cx, shard_ref, at).await?
            }
            _ => None,
        };
        if let Some(changes) = &changes {
            crate::pace::admit_changes(&self.cluster, cx, shard_ref, changes).await;
        }
        let is_prepare = matches!(step, TransactionStep::Prepare(_));
        let is_last = matches!(step, TransactionStep::Commit(_) | TransactionStep::Resolve(_));
        let changes =
            match changes.as_ref().is_some_and(|changes| self.meets_lock(cx, shard_ref.shard, changes)) {
                true if is_prepare => return Err(conflict()),
                // Without its changes, the transaction is aborted, unless an earlier attempt has committed it.
                true => None,
                false => changes,
            };
        let command = TransactionCommand {
            namespace: shard_ref.record.namespace.clone(),
            epoch: shard_ref.since,
            id,
            step,
            changes,

            settled: cx.at.writes().map(|writes| writes.settled()).unwrap_or_default(),
        };
        let shard = self.cluster.replicas.shard_of(shard_ref)?;
        if let Some(changes) = &command.changes {
            shard.check_space(|| crate::disk_space::of_changes(changes))?;
        }
        if self.cluster.host.has_bug(Bug::OutcomesExpireEarly) && command.changes.is_some() {
            shard.write(ShardCommand::ExpireSessions { until: self.cluster.clock.now() }).await?;
        }
        let documents = command.changes.as_ref().map(|changes| Arc::clone(&changes.documents));
        let is_counting = cx.at.writes().is_some_and(|writes| writes.is_counting(shard_ref.shard));
        let reply = match is_counting {
            true => self.end_counting(cx, shard_ref, &shard, command).boxed().await,
            false => self.write_unique(cx, &shard, ShardCommand::Transaction(Box::new(command))).await,
        };
        if !is_counting && is_conflict(&reply) {
            let (now, documents) =
                (self.cluster.clock.monotonic(), documents.iter().flat_map(|all| all.iter()));
            for DocumentChange { key, .. } in documents {
                self.contended.note_unlocked_loss(now, shard_ref.shard, key);
            }
        }
        if is_last {
            self.open.end(id, shard_ref.shard);
        }
        match reply? {
            ShardReply::Decided(decision) => Ok(Some(decision)),
            ShardReply::Done => Ok(None),
            other => unreachable!("a shard replied to a step of a transaction with {other:?}"),
        }
    }

    /// Prepares or commits a transaction that has counters, in this shard or in another one. It has no locks for these, nor for its reads.
    async fn end_counting(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        replica: &ShardHandle,
        command: TransactionCommand,
    ) -> Result<ShardReply> {
        let (shard, id, began) = (shard_ref.shard, command.id, Instant::now());
        let (changes, until) = (command.changes.as_ref(), began + COUNTER_WAIT_MAX);
        for read in
            changes.iter().flat_map(|changes| changes.documents.iter()).filter(|change| !change.is_written())
        {
            if timeout_at(until, self.open.is_wanted(cx, shard, &read.key, id)).await.unwrap_or(Ok(true))? {
                return Err(read_conflict());
            }
        }
        let mut turns = Vec::new();
        for ParsedCounter { key, .. } in changes.iter().flat_map(|changes| &changes.counters) {
            self.contended.note_commit(self.cluster.clock.monotonic(), shard, key);
            turns.push((key, self.open.begin_write(shard, Some(key)), None));
        }
        let since = changes.map(|changes| changes.since);
        loop {
            // Somebody may have got a lock since the last attempt.
            for (key, _, turn) in turns.iter_mut().filter(|(.., turn)| turn.is_none()) {
                *turn = timeout_at(until, self.open.await_turn(cx, shard, key, id))
                    .await
                    .map_err(|_| conflict())??;
            }
            match self.write_unique(cx, replica, ShardCommand::Transaction(Box::new(command.clone()))).await {
                Err(error) if error.code == Code::LOCK_BUSY => {}
                reply => return reply,
            }
            let is_younger = replica.state().prepared.iter().any(|other| Some(other.since) < since);
            let until = began + if is_younger { YOUNGER_WAIT_MAX } else { COUNTER_WAIT_MAX };
            match timeout_at(until, self.views.await_locks(cx, shard_ref)).await {
                Ok(waited) if Instant::now() < until => waited?,
                _ => return Err(conflict()),
            }
        }
    }

    fn parse_counter(
        &self,
        cx: &OperationContext,
        counter: Counter,
        until: Timestamp,
    ) -> Result<ParsedCounter> {
        let Counter { key, statement, bypasses_validator, .. } = counter;
        let variables = self.cluster.contexts.for_parse(cx, statement.target.parse_variables());
        let filter = match self.cluster.host.has_bug(Bug::CounterWithoutFilter) {
            true => Arc::new(Filter::everything()),
            false => Arc::new(statement.target.parse_filter(&variables)?).for_recheck(),
        };
        let update = Arc::new(statement.parse_update(&variables)?);
        Ok(ParsedCounter { key, filter, update, variables, bypasses_validator, until })
    }

    /// The documents that the transaction has changed, with their versions in its snapshot. `None` if the shard has lost its
    /// state at that time.
    async fn transaction_changes(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        at: &ReadTime,
    ) -> Result<Option<TransactionChanges>> {
        let Some(writes) = &at.writes else { return Ok(None) };
        let Counting { counters, reads, names_until } = writes.counting_in(shard_ref.shard);
        let only_read = || (!reads.is_empty()).then(Arc::default);
        let Some(written) = writes.changes_of(shard_ref.shard).or_else(only_read) else { return Ok(None) };
        let (snapshot, state) =
            match self.views.snapshot(cx, shard_ref, at, Footprint::Documents(&reads)).await {
                Ok(Snapshot { view, state, .. }) => (view, state),
                Err(error) if matches!(error.code, Code::SNAPSHOT_UNAVAILABLE | Code::SNAPSHOT_TOO_OLD) => {
                    return Ok(None);
                }
                Err(error) => return Err(error),
            };
        let snapshot = match self.cluster.host.has_bug(Bug::VersionsNotCompared) {
            true => self.cluster.replicas.shard_of(shard_ref)?.read().await?.0,
            false => snapshot,
        };
        let documents = written.iter().filter(|(key, _)| key.first() == Some(&TAG_DOCUMENT));
        let documents: storage::Result<Vec<_>> = documents
            .map(|(key, value)| DocumentChange::new(snapshot.as_ref(), key, value.as_ref()))
            .chain(reads.iter().map(|key| DocumentChange::of_read(snapshot.as_ref(), key)))
            .collect();
        let mut documents = self.cluster.replicas.step(shard_ref.shard, documents.map_err(Failure::from))?;
        if !reads.is_empty() {
            documents.sort_unstable_by(|one, other| one.key.cmp(&other.key));
        }
        let since = if self.cluster.host.has_bug(Bug::LatePrepareApplied) {
            self.cluster.clock.tick()
        } else {
            at.time
        };
        let options = self.views.state_with(shard_ref, state, &written)?.options.clone();
        let stamped = |events| Arc::new(TransactionEvents { stamp: cx.stamp.clone(), ..events });
        let events = writes.events_for(&shard_ref.record, shard_ref.shard).map(stamped);
        Ok(Some(TransactionChanges {
            since,
            options,
            documents: Arc::new(documents),
            retried: writes.retried(shard_ref.shard),
            events,
            counters: counters
                .into_iter()
                .map(|counter| self.parse_counter(cx, counter, names_until))
                .collect::<Result<_>>()?,
        }))
    }
}
