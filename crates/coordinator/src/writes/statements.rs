//! Sends the statements of a command to their destinations, and merges the replies.
//!
//! This is one attempt, which fails as stale if a shard has moved or was replaced. In the next one, a shard that has already executed
//! its part recognises it by its identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use base::{Result, ShardId};
use cluster::OperationContext;
use cluster::command::{WriteCommand, WriteReply, WriteStatement};
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{ends_command, is_refusal};
use futures::FutureExt;
use shard::client::{ShardCall, ShardClient, unexpected};
use shard::writes::statements::{UPSERT_ATTEMPTS_MAX, upsert_collision};

use super::reply::{merge, not_as_refused};
use super::route::{Destination, Destinations};
use super::seek::Seeker;
use crate::locate;

/// One attempt at a command on a collection with several shards.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) client: &'a ShardClient,
    pub(super) seeker: &'a Seeker,
    pub(super) cx: &'a OperationContext,
    pub(super) command: &'a WriteCommand,
}

impl Sender<'_> {
    /// Executes statements of a transaction on all shards at once. If one fails, they are repeated in order.
    pub(super) async fn run_speculatively(
        &self,
        destinations: Destinations<'_>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let writes = self.cx.at.writes().expect("the statements belong to a transaction");
        let savepoint = writes.savepoint();
        self.run_at_once(destinations.clone(), false, reply).await?;
        if reply.write_errors.is_empty() {
            return Ok(());
        }
        writes.roll_back(savepoint);
        *reply = WriteReply::default();
        self.run_in_order(destinations, reply).await
    }

    /// Executes the statements in order. Consecutive statements for the same shard share a request.
    pub(super) async fn run_in_order(
        &self,
        destinations: Destinations<'_>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let mut together: Option<(ShardRef, Vec<usize>)> = None;
        for (at, destination) in destinations {
            if let (Ok(Destination::One(shard_ref)), Some((shard, run))) = (&destination, &mut together)
                && shard_ref.shard == shard.shard
            {
                run.push(at);
                continue;
            }
            if let Some((shard_ref, run)) = together.take() {
                self.send_runs(vec![(shard_ref, run)], reply).await?;
            }
            if !reply.write_errors.is_empty() {
                return Ok(());
            }
            match destination {
                Ok(Destination::One(shard_ref)) => together = Some((shard_ref, vec![at])),
                Ok(destination) => self.run_alone(at, destination, reply).await?,
                Err(error) => reply.write_errors.push((at, error)),
            }
            if !reply.write_errors.is_empty() {
                return Ok(());
            }
        }
        match together {
            Some(run) => self.send_runs(vec![run], reply).await,
            None => Ok(()),
        }
    }

    /// Sends each shard its statements at once. Those that may affect several shards follow.
    pub(super) async fn run_at_once(
        &self,
        destinations: Destinations<'_>,
        shares_searches: bool,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let mut runs: BTreeMap<ShardId, (ShardRef, Vec<usize>)> = BTreeMap::new();
        let mut alone = Vec::new();
        for (at, destination) in destinations {
            match destination {
                Ok(Destination::One(shard_ref)) => {
                    runs.entry(shard_ref.shard).or_insert_with(|| (shard_ref, Vec::new())).1.push(at);
                }
                Ok(destination) => alone.push((at, destination)),
                Err(error) => reply.write_errors.push((at, error)),
            }
        }
        self.send_runs(runs.into_values().collect(), reply).await?;
        if alone.len() > 1 && shares_searches {
            return self.run_in_batches(alone, reply).boxed().await;
        }
        for (at, destination) in alone {
            self.run_alone(at, destination, reply).await?;
        }
        Ok(())
    }

    /// Executes unordered statements that may affect several shards. Consecutive ones share their search if they can (`seek::batch`).
    async fn run_in_batches(
        &self,
        statements: Vec<(usize, Destination)>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        self.client.cluster().offload(self.cx).await;
        let mut statements = statements.into_iter().peekable();
        while let Some((at, destination)) = statements.next() {
            self.cx.check(self.client.cluster().clock.monotonic())?;
            let Destination::Seek(shard_refs) = destination else {
                self.run_alone(at, destination, reply).await?;
                continue;
            };
            let mut batch = self.seeker.begin_batch(self.cx, self.command, at);
            let is_alike = |others: &[ShardRef]| {
                others
                    .iter()
                    .map(|shard_ref| shard_ref.shard)
                    .eq(shard_refs.iter().map(|shard_ref| shard_ref.shard))
            };
            let mut joins = |(at, next): &(usize, Destination)| {
                matches!(next, Destination::Seek(others) if is_alike(others))
                    && self.seeker.add_to_batch(self.cx, self.command, *at, &mut batch)
            };
            while statements.next_if(&mut joins).is_some() {}
            for at in self.seeker.seek_batch(self.cx, self.command, batch, &shard_refs, reply).await? {
                self.run_alone(at, Destination::Seek(shard_refs.clone()), reply).await?;
            }
        }
        Ok(())
    }

    /// Sends statements to their shards concurrently. In a transaction with a global unique index, the shards take turns, so that
    /// each knows the keys that the others have added.
    async fn send_runs(&self, runs: Vec<(ShardRef, Vec<usize>)>, reply: &mut WriteReply) -> Result<()> {
        let is_global = |(shard_ref, _): &(ShardRef, _)| shard_ref.record.global_indexes().next().is_some();
        let in_turns = self.cx.at.writes().is_some() && runs.first().is_some_and(is_global);
        for runs in runs.chunks(if in_turns { 1 } else { usize::MAX }) {
            self.send_concurrently(runs, reply).await?;
        }
        Ok(())
    }

    async fn send_concurrently(&self, runs: &[(ShardRef, Vec<usize>)], reply: &mut WriteReply) -> Result<()> {
        let ask = |(shard_ref, run): &(ShardRef, Vec<usize>)| ShardCall {
            shard_ref: shard_ref.clone(),
            node: None,
            operation: Operation::Write(self.command.part(run)),
        };
        let answers = self.client.attempt_all(self.cx, runs.iter().map(ask).collect(), &mut 0).await;
        let mut failed = None;
        for ((_, run), answer) in runs.iter().zip(answers) {
            match answer {
                Ok((_, OperationReply::Write(part))) => merge(reply, part, run),
                Ok((_, other)) => return Err(unexpected(&other)),
                // Merge the other replies as well. An error after which something may have been executed takes
                // precedence over a refusal.
                Err(error) => failed = failed.filter(|known| !is_refusal(known)).or(Some(error)),
            }
        }
        failed.map_or(Ok(()), |error| Err(not_as_refused(error, reply)))
    }

    /// Executes a statement that may affect several shards.
    async fn run_alone(&self, at: usize, destination: Destination, reply: &mut WriteReply) -> Result<()> {
        let done = match destination {
            Destination::One(shard_ref) => {
                return self.send_runs(vec![(shard_ref, vec![at])], reply).await;
            }
            Destination::Many(shard_refs) => self.run_everywhere(at, shard_refs, reply).boxed().await,
            Destination::Seek(shard_refs) => {
                self.seeker.seek_statement(self.cx, self.command, at, shard_refs, reply).boxed().await
            }
        };
        match done {
            Err(error) if !ends_command(&error) => {
                reply.write_errors.push((at, error));
                Ok(())
            }
            done => done,
        }
    }

    /// Executes a multi-document statement on each shard. If nothing matches, one shard may insert. Begins again if
    /// another client has inserted a matching document before that.
    async fn run_everywhere(
        &self,
        at: usize,
        shard_refs: Vec<ShardRef>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        for _ in 0..UPSERT_ATTEMPTS_MAX {
            match self.try_everywhere(at, shard_refs.clone(), reply).await {
                Err(error) if error.code == base::Code::WRITE_CONFLICT && self.cx.at.writes().is_none() => {
                    self.cx.check(self.client.cluster().clock.monotonic())?;
                }
                done => return done,
            }
        }
        reply.write_errors.push((at, upsert_collision()));
        Ok(())
    }

    /// Sends the only statement of the command to those of these shards that may have its documents. A later attempt asks all of them,
    /// because a shard that has executed it may no longer have its keys.
    async fn send_to_holders(&self, shard_refs: Vec<ShardRef>) -> Result<WriteReply> {
        let (mut reply, mut named, mut located) = (WriteReply::default(), shard_refs.clone(), None);
        if let Some(target) = self.command.statements.first().and_then(WriteStatement::target)
            && (self.cx.is_first_attempt || self.cx.at.writes().is_some())
        {
            located = locate::narrow(self.client, self.cx, &mut named, target, None).await;
        }
        let runs = |shard_refs: Vec<ShardRef>| {
            shard_refs.into_iter().map(|shard_ref| (shard_ref, vec![0])).collect()
        };
        self.send_runs(runs(named), &mut reply).await?;
        if let Some(located) = located
            && reply.write_errors.is_empty()
            && !located.confirm(self.client, self.cx, usize::try_from(reply.n).unwrap_or(usize::MAX)).await
        {
            // The retry records of the named shards repeat their counts.
            let earlier = std::mem::take(&mut reply);
            self.send_runs(runs(shard_refs), &mut reply)
                .await
                .map_err(|error| not_as_refused(error, &earlier))?;
            reply.retried_statement_ids.clear();
        }
        Ok(reply)
    }

    async fn try_everywhere(
        &self,
        at: usize,
        shard_refs: Vec<ShardRef>,
        reply: &mut WriteReply,
    ) -> Result<()> {
        let mut alone = self.command.part(&[at]);
        let upsert = match alone.statements.first_mut() {
            Some(WriteStatement::Update(update)) if update.upsert => {
                let whole = update.clone();
                update.upsert = false;
                shard_refs.first().map(|shard_ref| (Arc::clone(&shard_ref.record), whole))
            }
            _ => None,
        };
        let mut all = Sender { command: &alone, ..*self }.send_to_holders(shard_refs).await?;
        all.write_errors.truncate(1);
        let nothing = all.n == 0 && all.write_errors.is_empty();
        merge(reply, all, &[at]);
        match upsert {
            Some((record, update)) if nothing => {
                alone.statements = vec![WriteStatement::Update(update)];
                self.seeker.upsert_somewhere(self.cx, &record, alone, at, reply).await
            }
            _ => Ok(()),
        }
    }
}
