//! One shard's part in a single-document write without the shard key: its best match, and the permission to execute
//! the statement (`query::evaluate::probe`).

use base::Result;
use query::evaluate::ProbeReply;
use query::execute::Output;

use super::ShardService;
use super::members::Members;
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
        let fence = match self.probe(cx, place, &[command.statement_id].into(), command.ballot).await? {
            ProbeReply::Executed(_) => return Ok(SeekReply::Executed),
            ProbeReply::Outranked(higher) => return Ok(SeekReply::Outranked(higher)),
            ProbeReply::Fenced(fence) => fence,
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
        let (mut members, output) =
            (Members::new(place, None), Output { is_ranked: true, ..Output::default() });
        let Some(mut read) = self.start_read(cx, &mut members, request, output).await? else {
            return Ok(None);
        };
        self.first_keys(cx, &members, &mut read).await
    }
}
