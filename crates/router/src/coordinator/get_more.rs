//! `getMore` and the sizes of batches.

use base::limits::{BATCH_BYTES_MAX, FIRST_BATCH_DOCUMENTS};
use base::{Namespace, Reservation, Result, Timestamp};
use bson::Document;
use document::{DocBuf, Variables};

use super::Coordinator;
use super::Cursor;
use crate::OperationContext;
use crate::command::{
    AggregateCommand, CursorReply, FindCommand, GetMoreCommand, ReadSpec, ScanCommand, ScanSize,
};
use crate::coordinator::gather::BatchSize;
use crate::cursor::OpenCursor;

impl Coordinator {
    /// `getMore` on a cursor of this router. The shards that it reads may be on other nodes.
    pub(crate) async fn get_more_here(
        &self,
        cx: &OperationContext,
        command: GetMoreCommand,
    ) -> Result<CursorReply> {
        let mut open = self.cursors.take(command.cursor, &command.namespace, cx)?;
        if let Some(earlier) = &open.plans {
            cx.offload.record(|plans| plans.add_stages_of(earlier));
        }
        let (size, read_time) = (next_batch(command.batch_size), open.cursor.read_time());
        let mut batch = Vec::new();
        let more = self.continue_cursor(cx, &mut open.cursor, &size, &mut batch).await;
        let filled = more.and_then(|more| self.reserve(&batch).map(|memory| (more, memory)));
        let (more, memory) = filled.inspect_err(|_| self.cursors.finish(command.cursor))?;
        let stays_open = if more {
            open.plans = cx.offload.plan_statistics();
            self.cursors.put_back(command.cursor, open, self.cluster.clock.monotonic())
        } else {
            self.cursors.finish(command.cursor);
            false
        };
        let cursor = stays_open.then_some(command.cursor);
        Ok(CursorReply { cursor, namespace: command.namespace, batch, memory, read_time })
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
                self.fill_gather(cx, gather, size, batch).await
            }
            Cursor::Aggregate(aggregate) => self.fill_aggregate(cx, aggregate, size, batch).await,
            // There may always be more, except after the collection was dropped.
            Cursor::Tail(tail) => Box::pin(self.continue_tail(cx, tail, size, batch)).await.map(|()| true),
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
        let memory = self.reserve(&batch)?;
        let cursor = cursor.map(|mut cursor| {
            cursor.detach();
            let (connection, session, user) = (cx.connection, cx.session, cx.user);
            let (namespace, inputs) = (namespace.clone(), cx.inputs.clone());
            let plans = cx.offload.plan_statistics();
            let open = OpenCursor { namespace, connection, session, user, inputs, plans, cursor };
            let inserted =
                self.cursors.insert(open, self.cluster.entropy.as_ref(), self.cluster.clock.monotonic());
            inserted.inspect(|id| {
                if cx.keeps_cursor {
                    self.cursors.keep(*id);
                }
            })
        });
        let cursor = cursor.transpose()?;
        if let (Some(cursor), Some(session), Some(writes)) = (cursor, cx.session, cx.at.writes()) {
            self.transactions.add_cursor(session, cursor);
            writes.reserve_for_cursor()?;
        }
        Ok(CursorReply { cursor, namespace, batch, memory, read_time: cx.at.shown_time() })
    }

    /// See [`crate::Backend::cursor_over`].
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

    /// Reserves the memory of the documents in a reply. Fails with `ExceededMemoryLimit` (146).
    fn reserve(&self, batch: &[DocBuf]) -> Result<Reservation> {
        let memory = self.cluster.memory.reservation();
        memory.grow(batch.iter().map(|document| document.bytes().len()).sum())?;
        Ok(memory)
    }
}

impl Cursor {
    /// The time of the snapshot that it reads.
    fn read_time(&self) -> Option<Timestamp> {
        match self {
            Cursor::Find(gather) => gather.read_time(),
            Cursor::Aggregate(aggregate) => aggregate.read_time(),
            Cursor::Tail(_) => None,
        }
    }

    /// Prepares the cursor for being open between requests.
    fn detach(&mut self) {
        match self {
            Cursor::Find(gather) => gather.detach(),
            Cursor::Aggregate(aggregate) => aggregate.detach(),
            Cursor::Tail(tail) => tail.detach(),
        }
    }
}

/// The size of a first batch.
pub(crate) fn first_batch(batch_size: Option<u64>) -> BatchSize {
    let documents = batch_size.map(|size| usize::try_from(size).unwrap_or(usize::MAX));
    BatchSize { documents_max: documents.unwrap_or(FIRST_BATCH_DOCUMENTS), bytes_max: BATCH_BYTES_MAX }
}

/// The size of a later batch. Without a `batchSize`, or with 0, it is as much as fits.
fn next_batch(batch_size: Option<u64>) -> BatchSize {
    let documents =
        batch_size.filter(|size| *size > 0).map(|size| usize::try_from(size).unwrap_or(usize::MAX));
    BatchSize { documents_max: documents.unwrap_or(usize::MAX), bytes_max: BATCH_BYTES_MAX }
}

/// The scan that each shard executes for a find, and whether the client wants only the first batch.
pub(crate) fn scan_of(command: FindCommand, size: &BatchSize) -> (ScanCommand, bool) {
    let scan = ScanCommand {
        namespace: command.namespace,
        read: command.read,
        pipeline: Vec::new(),
        ranked: false,
        after: None,
        scopes: Vec::new(),
        size: ScanSize { documents_max: size.documents_max as u64, bytes_max: size.bytes_max as u64 },
        keep: !command.single_batch,
        tail_wait_ms: None,
        annotated: false,
        rearranged: false,
    };
    (scan, command.single_batch)
}
