//! The searches of many single-document writes, on one view of several shards.
//!
//! Always holds: the view of a search is opened after all shards have given their permission, as for a single statement (`seek`).

use std::sync::Arc;

use base::{Code, Error, Result};
use cluster::OperationContext;
use cluster::command::{JointOutcome, Match, ReadSpec};
use cluster::resolve::ShardRef;
use futures::future::try_join_all;
use query::evaluate::{Ballot, Fence, Probe, ProbeReply, ShardCommand, ShardReply};
use query::execute::Output;

use super::Writer;
use super::statements::REQUEST_BYTES_MAX;
use crate::views::members::Members;
use crate::views::open::gone;
use crate::views::undecided::Footprint;

/// The number of searches after which other queries have their turn.
const SEARCHES_PER_SLICE: usize = 64;

impl Writer {
    pub(crate) async fn seek_each(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        targets: &[(i32, ReadSpec)],
        ballot: Ballot,
    ) -> Result<JointOutcome> {
        let mut fences: Vec<Fence> = Vec::new();
        // Nobody else can execute a statement of a transaction.
        if cx.at.writes().is_none() {
            let stmt_ids: Arc<[i32]> = targets.iter().map(|(id, _)| *id).collect();
            let shard_refs = members.shard_refs()?;
            for reply in
                try_join_all(shard_refs.iter().map(|shard_ref| self.probe(cx, shard_ref, &stmt_ids, ballot)))
                    .await?
            {
                match reply {
                    ProbeReply::Executed(_) => return Ok(JointOutcome::Executed),
                    ProbeReply::Outranked(higher) => return Ok(JointOutcome::Outranked(higher)),
                    ProbeReply::Fenced(fence) => fences.push(fence),
                }
            }
        }
        Ok(JointOutcome::Matches { fences, matches: self.first_matches(cx, members, targets).await? })
    }

    /// Asks a shard whether it has executed one of these statements, and announces an attempt at them.
    pub async fn probe(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        stmt_ids: &Arc<[i32]>,
        ballot: Ballot,
    ) -> Result<ProbeReply> {
        let (session, txn) = cx.retry_identity().ok_or_else(|| {
            Error::new(Code::INTERNAL_ERROR, "a write without the shard key has no identity")
        })?;
        let probe = Probe { session, txn, stmt_ids: Arc::clone(stmt_ids), ballot };
        loop {
            let replica = self.cluster.replicas.shard_of(shard_ref)?;
            let term = replica.term();
            self.directory.note_probe(shard_ref, &probe).await?;
            match replica.write(ShardCommand::Probe(probe.clone())).await {
                // The key directory must know the probe in the term of its fence. An inherited table has no barrier to renew that fence.
                Ok(ShardReply::Probed(_)) if replica.term() != term => {}
                Ok(ShardReply::Probed(reply)) => return Ok(reply),
                Ok(other) => unreachable!("a shard replied to a probe with {other:?}"),
                // Another attempt has prepared one of the statements.
                Err(error) if error.code == Code::LOCK_BUSY => {
                    Box::pin(self.views.await_locks(cx, shard_ref)).await?
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Fails with `ExceededMemoryLimit` (146) if the keys are too long for one reply.
    async fn first_matches(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        targets: &[(i32, ReadSpec)],
    ) -> Result<Vec<Match>> {
        let first = members.first.clone();
        let parse = || {
            targets
                .iter()
                .map(|(_, target)| Ok(*self.cluster.contexts.parse_read(cx, Some(&first), target)?))
                .collect()
        };
        let view = self
            .views
            .view_of(cx, members, Footprint::Reads(&parse))
            .await?
            .ok_or_else(|| gone(&members.first))?;
        let (mut matches, memory) = (Vec::new(), self.cluster.contexts.memory_of(cx).reservation());
        for (_, target) in targets {
            let request = self.cluster.contexts.parse_read(cx, Some(&members.first), target)?;
            let mut read = self.executor.start_on(cx, members, &view, request, Output::default())?;
            let key = self.executor.first_keys(cx, members, &mut read).await?.map(|(_, key)| key);
            memory.grow(size_of::<Match>() + key.as_ref().map_or(0, |key| key.len()))?;
            if memory.used() > REQUEST_BYTES_MAX {
                return Err(Error::new(
                    Code::EXCEEDED_MEMORY_LIMIT,
                    "the keys of the documents are too long for one reply",
                ));
            }
            matches.push(Match { key });
            if matches.len().is_multiple_of(SEARCHES_PER_SLICE) {
                self.cluster.threads.yield_and_check_deadline(cx).await?;
            }
        }
        Ok(matches)
    }
}
