//! One shard's part in a single-document write without the shard key: its best match, and the permission to execute
//! the statement (`query::evaluate::probe`).

use base::Result;
use cluster::OperationContext;
use cluster::command::{ReadSpec, SeekCommand, SeekReply};
use cluster::resolve::ShardRef;
use futures::future::try_join_all;
use query::evaluate::ProbeReply;
use query::execute::Output;

use super::Writer;
use crate::views::members::Members;

impl Writer {
    /// Executes a [`SeekCommand`] on this node's replica. Fails as stale if the replica does not lead.
    pub(crate) async fn seek_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &SeekCommand,
    ) -> Result<SeekReply> {
        if cx.at.writes().is_some() {
            // Nobody else can execute a statement of the transaction.
            return Ok(SeekReply::Found(
                self.best_match(cx, &mut Members::new(shard_ref, None), &command.target).await?,
            ));
        }
        let fence = match self.probe(cx, shard_ref, &[command.statement_id].into(), command.ballot).await? {
            ProbeReply::Executed(_) => return Ok(SeekReply::Executed),
            ProbeReply::Outranked(higher) => return Ok(SeekReply::Outranked(higher)),
            ProbeReply::Fenced(fence) => fence,
        };
        let found = self.best_match(cx, &mut Members::new(shard_ref, None), &command.target).await?;
        Ok(SeekReply::Fenced { fence, found })
    }

    /// The same in several shards with one search. Returns the reply of each.
    pub(crate) async fn seek_together(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        command: &SeekCommand,
    ) -> Result<Vec<SeekReply>> {
        let (shard_refs, ids) = (members.shard_refs()?, [command.statement_id].into());
        let probes =
            try_join_all(shard_refs.iter().map(|shard_ref| self.probe(cx, shard_ref, &ids, command.ballot)))
                .await?;
        let mut best = match probes.iter().all(|probe| matches!(probe, ProbeReply::Fenced(_))) {
            true => self.best_match(cx, members, &command.target).await?,
            false => None,
        };
        let hash =
            best.as_ref().filter(|_| shard_refs.len() > 1).and_then(|(_, key)| query::union::hash_of(key));
        let reply = |(shard_ref, probe): (&ShardRef, ProbeReply)| match probe {
            ProbeReply::Executed(_) => SeekReply::Executed,
            ProbeReply::Outranked(higher) => SeekReply::Outranked(higher),
            ProbeReply::Fenced(fence) => {
                let has_best = hash.is_none_or(|hash| shard_ref.placement().hashes.contains(hash));
                SeekReply::Fenced { fence, found: best.take_if(|_| has_best) }
            }
        };
        Ok(shard_refs.iter().zip(probes).map(reply).collect())
    }

    /// The sort key and the document key of the first match.
    async fn best_match(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        target: &ReadSpec,
    ) -> Result<Option<(bytes::Bytes, bytes::Bytes)>> {
        let request = self.cluster.contexts.parse_read(cx, Some(&members.first), target)?;
        let output = Output { is_ranked: true, ..Output::default() };
        let Some(mut read) = self.executor.start_read(cx, members, request, output).await? else {
            return Ok(None);
        };
        self.executor.first_keys(cx, members, &mut read).await
    }
}
