//! One shard's part in a single-document write without the shard key: its best match, and the permission to execute
//! the statement (`query::evaluate::probe`).

use base::{Code, Error, Result};
use query::evaluate::{ProbeReply, ShardCommand, ShardReply};

use super::ShardService;
use crate::OperationContext;
use crate::cluster::resolve::Place;
use crate::command::{ReadSpec, SeekCommand, SeekReply};

impl ShardService {
    /// Executes a [`SeekCommand`] on this node's replica. Fails as stale if the replica does not lead.
    pub(crate) async fn seek_here(
        &self,
        cx: &OperationContext,
        place: &Place,
        command: &SeekCommand,
    ) -> Result<SeekReply> {
        if cx.at.writes().is_some() {
            // Nobody else can execute a statement of the transaction.
            return Ok(SeekReply::Found(self.best_match(cx, place, &command.target).await?));
        }
        let (session, txn) = cx.retry_identity().ok_or_else(|| {
            Error::new(Code::INTERNAL_ERROR, "a write without the shard key has no identity")
        })?;
        let probe =
            query::evaluate::Probe { session, txn, stmt_id: command.statement_id, ballot: command.ballot };
        let answer = self.cluster.shard_of(place)?.write(ShardCommand::Probe(probe)).await?;
        let fence = match answer {
            ShardReply::Probed(ProbeReply::Executed(_)) => return Ok(SeekReply::Executed),
            ShardReply::Probed(ProbeReply::Outranked(higher)) => return Ok(SeekReply::Outranked(higher)),
            ShardReply::Probed(ProbeReply::Fenced(fence)) => fence,
            other => unreachable!("a shard replied to a probe with {other:?}"),
        };
        let found = self.best_match(cx, place, &command.target).await?;
        Ok(SeekReply::Fenced { fence, found })
    }

    /// The sort key and the document key of the first match.
    async fn best_match(
        &self,
        cx: &OperationContext,
        place: &Place,
        target: &ReadSpec,
    ) -> Result<Option<(bytes::Bytes, bytes::Bytes)>> {
        let request = self.cluster.parse_read(cx, Some(place), target)?;
        let Some(mut executor) = self.start_read(cx, place, request).await? else { return Ok(None) };
        let mut found = Vec::new();
        loop {
            let slice = query::execute::Slice::examining(query::execute::Slice::EXAMINED_DEFAULT);
            let outcome = executor.next_ranked_batch(&slice, &mut found);
            self.counters.count_slice(cx, &mut executor);
            let progress = self.cluster.step(place.shard, outcome)?;
            if let Some(ranked) = found.pop() {
                return Ok(Some((ranked.sort_key, ranked.document_key)));
            }
            if progress == query::execute::Progress::Done {
                return Ok(None);
            }
            self.cluster.yield_and_check_deadline(cx).await?;
        }
    }
}
