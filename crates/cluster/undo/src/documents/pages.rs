//! Reads the stored documents of a collection, also while it is dropped and no command can name it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use base::{Code, Error, Result};
use catalog::CollectionRecord;
use cluster::OperationContext;
use cluster::command::ReadSpec;
use cluster::peer::{Operation, OperationReply};
use cluster::resolve::ShardRef;
use cluster::retry::{Retries, unavailable};
use document::DocBuf;
use futures::FutureExt;

use crate::history::History;
use crate::steps::forecast::Forecast;

/// Reads a collection shard by shard. The *place* of a document is its shard's position and its key, so places ascend.
pub(crate) struct Pages<'a> {
    record: &'a Arc<CollectionRecord>,
    forecast: &'a Forecast,
    settled: bool,
    position: usize,
    after: Vec<u8>,
}

impl<'a> Pages<'a> {
    pub(crate) fn of_source(record: &'a Arc<CollectionRecord>, forecast: &'a Forecast) -> Pages<'a> {
        Pages { record, forecast, settled: true, position: 0, after: Vec::new() }
    }

    /// Unlike [`Pages::of_source`], it does not wait for transactions.
    pub(crate) fn of(record: &'a Arc<CollectionRecord>, forecast: &'a Forecast) -> Pages<'a> {
        Pages { settled: false, ..Pages::of_source(record, forecast) }
    }

    pub(crate) fn can_read(record: &CollectionRecord) -> bool {
        record.options.time_series.is_none() && record.options.capped.is_none()
    }

    /// Like [`Pages::next`], and skips ahead to the next of some keys.
    pub(crate) async fn next_with<T: Sync>(
        &mut self,
        history: &History,
        cx: &OperationContext,
        keys: &BTreeMap<Vec<u8>, T>,
    ) -> Result<Option<Vec<(Vec<u8>, DocBuf)>>> {
        let next = keys.range::<Vec<u8>, _>((Bound::Excluded(&self.after), Bound::Unbounded)).next();
        if next.is_none() {
            (self.position, self.after) = (self.position + 1, Vec::new());
        }
        let Some((_, before)) = next.or(keys.first_key_value()).and_then(|(key, _)| key.split_last()) else {
            return Ok(None);
        };
        self.after = before.max(&self.after).to_vec();
        self.next(history, cx).boxed().await
    }

    /// The next documents with their places. `None` at the end.
    pub(crate) async fn next(
        &mut self,
        history: &History,
        cx: &OperationContext,
    ) -> Result<Option<Vec<(Vec<u8>, DocBuf)>>> {
        while self.position < self.record.shard_map.shards.len() {
            history.cluster.threads.yield_and_check_deadline(cx).await?;
            let shard_ref = ShardRef::at(self.record, self.position);
            let read =
                Operation::ReadStored { after: std::mem::take(&mut self.after), settled: self.settled };
            let reply = Retries::of_write()
                .run(&history.cluster.catalog, cx, || {
                    history.dispatcher.call_shard(cx, &shard_ref, read.clone())
                })
                .await;
            let OperationReply::Stored(documents) =
                reply.map_err(|error| unavailable(&self.record.namespace, error))?
            else {
                return Err(Error::new(Code::INTERNAL_ERROR, "a shard has not replied with its documents"));
            };
            if let Some(last) = documents.last() {
                self.after = id_key(last)?;
                let context = history.cluster.contexts.for_read(cx, None, &ReadSpec::default());
                let version = |stored| self.forecast.version(self.record.id, stored, &context);
                return self.placed(documents.into_iter().filter_map(version)).map(Some);
            }
            self.position += 1;
        }
        let is_last = self.position == self.record.shard_map.shards.len();
        self.position += 1;
        is_last.then(|| self.placed(self.forecast.inserted(self.record.id))).transpose()
    }

    fn placed(&self, documents: impl Iterator<Item = DocBuf>) -> Result<Vec<(Vec<u8>, DocBuf)>> {
        let placed =
            |document| Ok(([&self.position.to_be_bytes()[..], &id_key(&document)?].concat(), document));
        documents.map(placed).collect()
    }
}

pub(crate) fn id_key(document: &DocBuf) -> Result<Vec<u8>> {
    crate::steps::step::id_key(document)
        .ok_or_else(|| Error::new(Code::INTERNAL_ERROR, "a stored document has no _id"))
}
