//! `getMore`: hands a cursor to the type that has opened it.

use std::sync::Arc;

use base::Result;
use cluster::OperationContext;
use cluster::command::{CursorReply, GetMoreCommand};
use cluster::context::read_time::Cutoff;
use document::DocBuf;
use futures::FutureExt;

use crate::batch_size::{BatchSize, next_batch};
use crate::coordinator::Coordinator;
use crate::reads::cursors::Cursor;

impl Coordinator {
    /// `getMore` on a cursor of this router. The shards that it reads may be on other nodes. Fails with `CursorNotFound` (43),
    /// and if the session is not the cursor's.
    pub async fn get_more(&self, cx: &OperationContext, command: GetMoreCommand) -> Result<CursorReply> {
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
        // A drop during the batch may end the last pair.
        let had_pairs = open.cursor.seen.is_some() && self.second_disk.is_needed();
        if let Some(seen) = open.cursor.seen.as_mut().filter(|_| had_pairs) {
            self.second_disk.forget_dropped(seen);
        }
        let mut more = self.continue_cursor(cx, &mut open.cursor.rest, &size, &mut batch).await;
        // The first batch of a snapshot has waited for all of it.
        if let Some(seen) = &mut open.cursor.seen
            && more.is_ok()
            && read_time.is_none()
            && (had_pairs || self.second_disk.is_needed())
        {
            let (watch, follows) = match &open.cursor.rest {
                Cursor::Changes(stream) => (Some(Arc::clone(&stream.watch)), true),
                Cursor::Tail(_) => (None, true),
                Cursor::Query(_) => (None, false),
            };
            let copied = match watch {
                _ if follows && batch.is_empty() => Ok(()),
                Some(watch) => self.second_disk.after_events(cx, &watch.scope).boxed().await,
                None => self.second_disk.after_batch(cx, seen, follows).boxed().await,
            };
            more = copied.and(more);
        }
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
            Cursor::Query(query) => query.resume(&self.reads, cx, size, batch).await,
            // There may always be more, except after the collection was dropped.
            Cursor::Tail(tail) => {
                tail.resume(&self.reads.dispatcher, cx, size, batch).boxed().await.map(|()| true)
            }
            Cursor::Changes(stream) => {
                self.changes.resume(&self.reads, cx, stream, size, batch).boxed().await
            }
        }
    }
}
