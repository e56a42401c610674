//! Tailable cursors of capped collections: reads that continue with documents that are inserted later.
//!
//! A [`Tail`] keeps only its position. Each request for more is a scan of the shard after this position, which may be on another
//! node than before. If there is nothing new, the shard waits for a write before it replies (`shard::reads::tail`). Always
//! holds: no document is returned twice, and none is missed; if the oldest documents were removed up to the position, the read
//! fails with `CappedPositionLost` (136).

use std::sync::Arc;
use std::time::Duration;

use base::{Code, Error, Result};
use bytes::Bytes;
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::config_database::check_not_oplog;
use cluster::command::{
    CursorReply, FindCommand, ReadPreference, ReadSpec, ScanCommand, ScanReply, ScanSize,
};
use cluster::peer::{Operation, OperationReply};
use document::DocBuf;
use shard::client::unexpected;

use super::Reads;
use super::gather::{dropped, exceed_batch};
use crate::batch_size::{BatchSize, first_batch};
use crate::dispatch::Dispatcher;
use crate::reads::cursors::Cursor;
use crate::route::{Kind, Request};

/// How long a request for more waits for new documents if the client does not say.
const WAIT_DEFAULT: Duration = Duration::from_secs(1);

/// An open tailable cursor.
pub(crate) struct Tail {
    record: Arc<CollectionRecord>,
    /// The scan after the position.
    scan: ScanCommand,
    /// Whether requests for more wait for new documents (`awaitData`).
    waits: bool,
    /// Documents still to be skipped, and still to be returned.
    skip: u64,
    limit: Option<u64>,
    reads: ReadPreference,
}

/// A find with `tailable`. The cursor of an empty or missing collection is closed at once. Fails with `BadValue` (2) if the
/// collection is not capped, and with `InvalidPipelineOperator` (168) for a view or a time series.
pub(crate) async fn find_tailable(
    reads: &Reads,
    cx: &OperationContext,
    command: FindCommand,
    waits: bool,
) -> Result<CursorReply> {
    let namespace = command.namespace.full_name();
    let size = first_batch(command.batch_size);
    let Some(record) = reads.cluster.names.collection(&command.namespace).await? else {
        check_not_oplog(&command.namespace)?;
        if reads.cluster.catalog.copy().view(&command.namespace).is_some() {
            return Err(not_in_pipelines());
        }
        let scan = ScanCommand::new(command.namespace, command.read);
        reads.dispatcher.local().execute(cx, None, None, Operation::Scan(scan)).await?;
        return reads.cursors.reply(cx, namespace, None, Vec::new());
    };
    if record.options.time_series.is_some() {
        return Err(not_in_pipelines());
    }
    if record.options.capped.is_none() {
        let message = format!(
            "error processing query: ns={namespace}: tailable cursor requested on non capped collection"
        );
        return Err(Error::bad_value(message));
    }
    let mut scan = ScanCommand::new(command.namespace, command.read);
    let (skip, limit) = (std::mem::take(&mut scan.read.skip), scan.read.limit);

    let mut tail = Tail { record, scan, waits, skip, limit, reads: cx.reads.clone() };
    let mut batch = Vec::new();
    tail.fill(&reads.dispatcher, cx, &size, Duration::ZERO, &mut batch).await?;
    tail.detach();
    let is_open = tail.scan.after.is_some() || size.documents_max == 0;
    reads.cursors.reply(cx, namespace, is_open.then(|| Cursor::Tail(Box::new(tail))), batch)
}

/// The refusal for views and time series, which MongoDB reads with an aggregation.
fn not_in_pipelines() -> Error {
    Error::new(Code::INVALID_PIPELINE_OPERATOR, "Tailable cursors are not supported in aggregation.")
}

impl Tail {
    /// The next documents of a tailable cursor. Fails with `BadValue` if the client limits the time of a request that does not
    /// wait.
    pub(crate) async fn resume(
        &mut self,
        dispatcher: &Dispatcher,
        cx: &OperationContext,
        size: &BatchSize,
        batch: &mut Vec<DocBuf>,
    ) -> Result<()> {
        let wait = match (self.waits, cx.deadline) {
            (false, None) => Duration::ZERO,
            (false, Some(_)) => {
                let message = "cannot set maxTimeMS on getMore command for a non-awaitData cursor";
                return Err(Error::bad_value(message));
            }
            (true, None) => WAIT_DEFAULT,
            (true, Some(deadline)) => deadline.since(dispatcher.cluster().clock.monotonic()),
        };
        // The client's limit ends the wait, and not the operation.
        let cx = &OperationContext { deadline: None, reads: self.reads.clone(), ..cx.clone() };
        let filled = self.fill(dispatcher, cx, size, wait, batch);
        // The shard waits, and does not say for how long.
        if wait.is_zero() { filled.await } else { cx.offload.await_data(filled).await }
    }

    async fn fill(
        &mut self,
        dispatcher: &Dispatcher,
        cx: &OperationContext,
        size: &BatchSize,
        wait: Duration,
        batch: &mut Vec<DocBuf>,
    ) -> Result<()> {
        if size.documents_max == 0 {
            return Ok(());
        }
        if self.limit == Some(0) {
            tokio::select! {
                () = tokio::time::sleep(wait) => {}
                reason = cx.interrupt.raised() => return Err(reason.error()),
            }
            return Ok(());
        }
        let mut size = *size;
        loop {
            let (this, operation) = (&*self, &self.operation(&size, wait));
            let attempt = |record: Arc<CollectionRecord>| async move {
                (record.id == this.record.id).then_some(()).ok_or_else(|| dropped(&this.record))?;
                dispatcher.scatter(cx, Request::of_all(Kind::Each, &record), &|_| operation.clone()).await
            };
            let replies = dispatcher.on_collection(cx, &self.record.namespace, attempt).await?;
            // A capped collection has one shard.
            let reply = match replies
                .and_then(|mut replies| replies.pop())
                .ok_or_else(|| dropped(&self.record))?
                .reply
            {
                OperationReply::Scan(reply) => reply,
                other => return Err(unexpected(&other)),
            };
            let wanted = reply.documents.get(self.skip as usize..).unwrap_or_default();
            if !exceed_batch(wanted) {
                self.take(reply, batch);
                return Ok(());
            }
            // The position is after all documents of the reply, so a smaller batch needs another read.
            size.documents_max = wanted.len() / 2;
        }
    }

    fn operation(&self, size: &BatchSize, wait: Duration) -> Operation {
        let documents_max = (size.documents_max as u64).saturating_add(self.skip);
        let limit = self.limit.map(|limit| limit.saturating_add(self.skip));
        Operation::Scan(ScanCommand {
            read: Box::new(ReadSpec { limit, ..ReadSpec::clone(&self.scan.read) }),
            size: ScanSize { documents_max, bytes_max: size.bytes_max as u64 },
            tail_wait_ms: Some(u64::try_from(wait.as_millis()).unwrap_or(u64::MAX)),
            annotated: false,

            ..self.scan.clone()
        })
    }

    fn take(&mut self, reply: ScanReply, batch: &mut Vec<DocBuf>) {
        if !reply.position.is_empty() {
            self.scan.after = Some(reply.position);
        }
        let skipped = self.skip.min(reply.documents.len() as u64);
        self.skip -= skipped;
        let given = reply.documents.into_iter().skip(usize::try_from(skipped).unwrap_or(usize::MAX));
        let before = batch.len();
        batch.extend(given);
        self.limit = self.limit.map(|limit| limit.saturating_sub((batch.len() - before) as u64));
    }

    /// Prepares the read for a cursor: it no longer shares the memory of the client's message.
    fn detach(&mut self) {
        self.scan.read.detach();
        self.scan.after = self.scan.after.take().map(|position| Bytes::copy_from_slice(&position));
    }
}
