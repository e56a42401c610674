//! Replies with a cursor: the first batch, and `getMore`.

use base::{Namespace, Result};
use bson::Document;
use document::{DocBuf, Variables};
use futures::FutureExt;

use super::Coordinator;
use super::cursors::{Cursor, next_batch};
use super::gather::BatchSize;
use crate::OperationContext;
use crate::command::{AggregateCommand, CursorReply, GetMoreCommand, ReadSpec};
use crate::context::read_time::Cutoff;

impl Coordinator {
    /// `getMore` on a cursor of this router. The shards that it reads may be on other nodes. Fails with `CursorNotFound` (43),
    /// and if the session is not the cursor's.
    pub(crate) async fn get_more(
        &self,
        cx: &OperationContext,
        command: GetMoreCommand,
    ) -> Result<CursorReply> {
        let mut open = self.cursors.take(cx, &command)?;
        let (size, read_time) = (next_batch(command.batch_size), open.cursor.rest.read_time());
        let mut batch = Vec::new();
        open.cursor.cutoff.into_iter().for_each(|time| cx.offload.note_cutoff(time));
        // A later batch of a pipeline may read further collections.
        let continued = open
            .cursor
            .cutoff
            .filter(|_| read_time.is_none())
            .map(|time| Box::new(cx.with_cutoff(Cutoff::At(time))));
        let cx = continued.as_deref().unwrap_or(cx);
        let more = self.continue_cursor(cx, &mut open.cursor.rest, &size, &mut batch).await;
        self.cursors.hand_back(cx, command, open, batch, more, read_time)
    }

    /// Adds a cursor's next documents to `batch`. Returns whether there may be more.
    async fn continue_cursor(
        &self,
        cx: &OperationContext,
        cursor: &mut Cursor,
        size: &BatchSize,
        batch: &mut Vec<DocBuf>,
    ) -> Result<bool> {
        match cursor {
            Cursor::Find(gather) => {
                gather.begin_request();
                gather.fill(cx, size, batch).await
            }
            Cursor::Aggregate(aggregate) => self.fill_aggregate(cx, aggregate, size, batch).await,
            // There may always be more, except after the collection was dropped.
            Cursor::Tail(tail) => tail.resume(&self.client, cx, size, batch).boxed().await.map(|()| true),
            Cursor::Changes(stream) => self.continue_stream(cx, stream, size, batch).boxed().await,
        }
    }

    /// The reply with the first batch. Registers the cursor for the rest.
    pub(crate) fn reply(
        &self,
        cx: &OperationContext,
        namespace: String,
        cursor: Option<Cursor>,
        batch: Vec<DocBuf>,
    ) -> Result<CursorReply> {
        let memory = self.cursors.reserve(&batch)?;
        let cursor = cursor.map(|cursor| self.cursors.open(cx, namespace.clone(), cursor)).transpose()?;
        if let Some(cursor) = cursor {
            self.transactions.add_cursor(cx, cursor)?;
        }
        Ok(CursorReply {
            cursor,
            namespace,
            batch,
            memory,
            read_time: cx.at.shown_time(),
            resume_token: None,
        })
    }

    /// See [`crate::CursorBackend::cursor_over`].
    pub(crate) async fn cursor_over(
        &self,
        cx: &OperationContext,
        namespace: Namespace,
        documents: Vec<Document>,
        batch_size: Option<u64>,
    ) -> Result<CursorReply> {
        let context = self.cluster.eval_context(cx, Variables::default());
        let command = AggregateCommand {
            namespace,
            pipeline: Vec::new(),
            read: ReadSpec::default(),
            batch_size: Some(batch_size.unwrap_or(u64::MAX)),
        };
        self.aggregate_rows(cx, &command, documents, Vec::new(), context).await
    }
}
