//! One shard's part in a single-document write without the shard key: its best match, and the permission to execute
//! the statement (`query::evaluate::probe`).

use base::{Result, ShardId};
use bytes::Bytes;
use cluster::OperationContext;
use cluster::command::{Choice, Choices, ReadSpec, SeekCommand, SeekReply};
use cluster::resolve::ShardRef;
use cluster::retry::ends_command;
use futures::FutureExt;
use futures::future::try_join_all;
use query::Failure;
use query::evaluate::ProbeReply;
use query::execute::{Found, Output, Progress, Slice};
use query::transaction::version;

use super::Writer;
use crate::views::members::Members;
use crate::views::undecided::Footprint;

/// Most bytes of the matches that a member of a write queue chooses from, besides the first one.
const CHOICE_BYTES_MAX: usize = 256 * 1024;

/// The sort key and the document key of a match.
type Ranked = (Bytes, Bytes);

impl Writer {
    /// Executes a [`SeekCommand`] on this node's replica. Fails as stale if the replica does not lead.
    pub(crate) async fn seek_here(
        &self,
        cx: &OperationContext,
        shard_ref: &ShardRef,
        command: &SeekCommand,
    ) -> Result<SeekReply> {
        let mut replies = self.seek_together(cx, &mut Members::new(shard_ref, None), command).await?;
        Ok(replies.pop().expect("each shard has a reply"))
    }

    /// The same in several shards with one search. Returns the reply of each.
    pub(crate) async fn seek_together(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        command: &SeekCommand,
    ) -> Result<Vec<SeekReply>> {
        let (shard_refs, ids) = (members.shard_refs()?, [command.statement_id].into());
        let take_own = |best: &mut Option<Ranked>, shard: ShardId| {
            best.take_if(|(_, key)| shard_of(&shard_refs, key) == Some(shard))
        };
        if cx.at.writes().is_some() {
            // Nobody else can execute a statement of the transaction.
            let mut best = self.best_match(cx, members, &command.target).await?;
            return Ok(shard_refs
                .iter()
                .map(|own| SeekReply::Found(take_own(&mut best, own.shard)))
                .collect());
        }
        let probes =
            try_join_all(shard_refs.iter().map(|shard_ref| self.probe(cx, shard_ref, &ids, command.ballot)))
                .await?;
        let (mut best, mut choices) = (None, None);
        if probes.iter().all(|probe| matches!(probe, ProbeReply::Fenced(_))) {
            if let Some(count) = command.choices {
                choices = match self.choices(cx, members, &command.target, count).boxed().await {
                    // The filter may have failed for a document behind the first match.
                    Err(error) if !ends_command(&error) => None,
                    found => found?,
                };
            }
            best = match &choices {
                Some(Choices { documents, .. }) => {
                    documents.first().map(|first| (first.sort_key.clone(), first.key.clone()))
                }
                None => self.best_match(cx, members, &command.target).await?,
            };
        }
        let reply = |(shard_ref, probe): (&ShardRef, ProbeReply)| match probe {
            ProbeReply::Executed(_) => SeekReply::Executed,
            ProbeReply::Outranked(higher) => SeekReply::Outranked(higher),
            ProbeReply::Fenced(fence) => {
                let found = take_own(&mut best, shard_ref.shard);
                SeekReply::Fenced { fence, choices: choices.take_if(|_| found.is_some()), found }
            }
        };
        Ok(shard_refs.iter().zip(probes).map(reply).collect())
    }

    /// The first match.
    async fn best_match(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        target: &ReadSpec,
    ) -> Result<Option<Ranked>> {
        let request = self.cluster.contexts.parse_read(cx, Some(&members.first), target)?;
        let output = Output { is_ranked: true, ..Output::default() };
        let Some(mut read) = self.executor.start_read(cx, members, request, output).await? else {
            return Ok(None);
        };
        self.executor.first_keys(cx, members, &mut read).await
    }

    /// Up to `count` matches. `None` if the collection was dropped, or if a match has no version or no shard.
    async fn choices(
        &self,
        cx: &OperationContext,
        members: &mut Members,
        target: &ReadSpec,
        count: u16,
    ) -> Result<Option<Choices>> {
        let mut request = self.cluster.contexts.parse_read(cx, Some(&members.first), target)?;
        request.limit = Some(count.max(1).into());
        let Some(view) = self.views.view_of(cx, members, Footprint::Read(&request)).await? else {
            return Ok(None);
        };
        let output = Output { is_ranked: true, ..Output::default() };
        let (mut read, mut found, mut bytes) =
            (self.executor.start_on(cx, members, &view, request, output)?, Vec::new(), 0);
        let mut pull = |read: &mut query::execute::ShardRead| {
            let slice = Slice { bytes_max: CHOICE_BYTES_MAX.saturating_sub(bytes), ..Slice::DEFAULT };
            read.pull(&slice, &mut |Found { document, document_key, sort_key, .. }| {
                bytes += document.bytes().len();
                found.push((
                    Bytes::copy_from_slice(sort_key),
                    Bytes::copy_from_slice(document_key),
                    document,
                ));
                Ok(())
            })
        };
        let is_done = self.executor.drive(cx, members, &mut read, &mut pull).await? == Progress::Done;
        let (shard_refs, is_all, mut documents) =
            (members.shard_refs()?, is_done && found.len() < count.into(), Vec::new());
        for (sort_key, key, document) in found {
            let version =
                self.views.step_of(members, version(view.0.as_ref(), &key).map_err(Failure::from))?;
            let Some((shard, version)) = shard_of(&shard_refs, &key).zip(version) else { return Ok(None) };
            documents.push(Choice { shard, sort_key, key, version, document });
        }
        Ok(Some(Choices { documents, is_all }))
    }
}

/// The one of some shards that has a document.
fn shard_of(shard_refs: &[ShardRef], key: &Bytes) -> Option<ShardId> {
    let hash = Some(key).filter(|_| shard_refs.len() > 1).and_then(|key| query::union::hash_of(key));
    let has_it = |own: &&ShardRef| hash.is_none_or(|hash| own.placement().hashes.contains(hash));
    shard_refs.iter().find(has_it).map(|own| own.shard)
}
