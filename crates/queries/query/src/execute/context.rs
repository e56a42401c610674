//! What the operators of one read of a shard share.

use std::sync::Arc;

use base::{Code, Result};
use document::batch::Batch;
use document::pipeline::Row;
use document::pipeline::operator::{Context, Input};
use document::{DocBuf, DocRef, EvalContext};
use storage::View;

use super::keys::{BatchKeys, RowKeys};
use crate::Failure;
use crate::plan::Plan;
use crate::read::ReadRequest;
use crate::scope::HashScope;

/// The steps for fetching a document, in addition to those for its bytes.
const FETCH_STEPS: usize = 8;
/// The number of bytes of a document that count as one step when it is fetched.
const FETCHED_BYTES_A_STEP: usize = 256;

/// What a read has done with the buckets of a time series.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BucketCounters {
    /// Those of its sources and times.
    pub examined: u64,
    /// Those of which the head was not enough.
    pub read: u64,
}

/// The execution statistics of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Index entries visited.
    pub keys_examined: u64,
    /// Documents examined.
    pub docs_examined: u64,
    /// The part of a time series.
    pub buckets: BucketCounters,
    /// Documents that matched the filter.
    pub matched: u64,
    /// Rows returned.
    pub returned: u64,
    /// The part of derived columns. Their rows also count as examined documents, even in skipped blocks.
    pub columns: ColumnCounters,
}

/// What a read has done with derived columns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColumnCounters {
    /// The live rows of the blocks that were read.
    pub rows: u64,
    /// These blocks.
    pub blocks_read: u64,
    /// Blocks that their summaries have excluded.
    pub blocks_skipped: u64,
    /// Documents that were fetched for rows.
    pub fetched: u64,
}

/// The request, the plan and the view of one read.
pub(super) struct ShardContext {
    pub(super) request: Box<ReadRequest>,
    pub(super) plan: Plan,
    /// `None` while the read is suspended, and once it has all that it needs of the shard.
    pub(super) view: Option<Arc<dyn View>>,
    pub(super) needs_view: bool,
    /// Derived columns for the view, until the scan takes them.
    pub(super) columns: Option<Arc<segments::Snapshot>>,
    /// Whether the scan has returned rows of them in any order.
    pub(super) is_unordered: bool,
    /// Whether they have failed, until the driver has reported that.
    pub(super) has_fallen_back: bool,
    /// Whether the view is newer than the plan. An index may then have arrays that its bounds do not allow for.
    pub(super) has_newer_view: bool,
    pub(super) counters: Counters,
    /// The number of examined entries and documents at which the slice ends.
    pub(super) stop_at: u64,
    /// Whether the step limit has ended the slice.
    pub(super) is_paused: bool,
    /// The keys of the batch that is on its way up the tree.
    pub(super) keys: BatchKeys,
    pub(super) top: TopBound,
}

/// What a top-k tells the scan below it: a dynamic filter.
#[derive(Default)]
pub(super) struct TopBound {
    /// No document with a greater sort key is needed. It includes what orders ties. `None` until there are enough documents.
    pub(super) last_key: Option<Vec<u8>>,
    /// The key of the last document that is kept. Of those with `last_key`, none after it is needed.
    pub(super) last_document: Vec<u8>,
    /// Whether the last document of the scan had a greater sort key.
    pub(super) is_exceeded: bool,
}

impl Counters {
    #[inline]
    pub(super) fn examined(&self) -> u64 {
        self.keys_examined + self.docs_examined
    }

    #[inline]
    pub(super) fn count_documents(&mut self, documents: u64, through_index: bool) {
        self.keys_examined += if through_index { documents } else { 0 };
        self.docs_examined += documents;
    }
}

impl TopBound {
    #[inline]
    pub(super) fn excludes(&self, sort_key: &[u8]) -> bool {
        self.last_key.as_deref().is_some_and(|last| sort_key > last)
    }

    #[inline]
    pub(super) fn excludes_tie(&self, sort_key: &[u8], document_key: &[u8]) -> bool {
        self.last_key
            .as_deref()
            .is_some_and(|last| (sort_key, document_key) > (last, &self.last_document[..]))
    }
}

impl Context for ShardContext {
    type Error = Failure;

    #[inline]
    fn eval(&self) -> &EvalContext {
        &self.request.context
    }
}

impl ShardContext {
    pub(super) fn view(&self) -> &Arc<dyn View> {
        self.view.as_ref().expect("a running read has a view")
    }

    /// Releases the view for good, because a blocking operator has all of its input.
    pub(super) fn finish_reading(&mut self) {
        (self.view, self.columns, self.needs_view) = (None, None, false);
    }

    /// Notes why the read goes back from its columns to the documents.
    #[cold]
    pub(super) fn note_fallback(&mut self, reason: &dyn std::fmt::Display) {
        tracing::debug!(%reason, "a scan of columns goes back to the documents");
        self.has_fallen_back = true;
    }

    /// Whether the slice has ended, so that operators must return what they have.
    #[inline]
    pub(super) fn is_spent(&self) -> bool {
        self.is_paused || self.counters.examined() >= self.stop_at
    }

    /// Whether an operator should add another row to its batch.
    #[inline]
    pub(super) fn has_room(&self, batch: &Batch, wanted: usize) -> bool {
        batch.len() < wanted && !batch.is_full() && !self.is_spent()
    }

    /// `None` if the step limit was exceeded. That ends the slice and lifts the limit: the operator repeats the work in its next call.
    #[inline]
    pub(super) fn within_steps<T>(&mut self, outcome: Result<T>) -> Result<Option<T>> {
        match outcome {
            Err(error) if error.code == Code::STEP_LIMIT_EXCEEDED => {
                self.eval().steps.set_limit(None);
                self.is_paused = true;
                Ok(None)
            }
            outcome => outcome.map(Some),
        }
    }

    /// Whether a document is in all scopes of the read, and matches its filter. `None` like [`ShardContext::within_steps`].
    #[inline]
    pub(super) fn is_wanted(
        &mut self,
        document: &DocBuf,
        is_known_to_match: bool,
    ) -> Result<Option<bool>, Failure> {
        let (is_in_scopes, ReadRequest { filter, context, .. }) =
            (self.is_in_scopes(document.as_doc())?, &*self.request);
        let outcome = context.step(fetch_steps(1, document.bytes().len())).and_then(|()| {
            Ok(is_in_scopes && (is_known_to_match || filter.matches(document.as_doc(), context)?))
        });
        Ok(self.within_steps(outcome)?)
    }

    /// Whether a document is in all scopes of the read.
    #[inline]
    pub(super) fn is_in_scopes(&self, document: DocRef<'_>) -> Result<bool, Failure> {
        match &self.request.scopes[..] {
            [] => Ok(true),
            scopes => HashScope::all_contain(scopes, self.view(), document),
        }
    }
}

/// The steps for reading documents that have this many bytes together.
#[inline]
pub(super) fn fetch_steps(documents: usize, bytes: usize) -> usize {
    documents * FETCH_STEPS + bytes / FETCHED_BYTES_A_STEP
}

/// A batch with its keys, for whoever may need several calls for its rows.
#[derive(Default)]
pub(super) struct KeyedRows {
    /// The rows that are left with their origins, the next one last.
    rows: Vec<(Row, usize)>,
    keys: BatchKeys,
}

impl KeyedRows {
    /// Replaces the rows by a batch that has just come up the tree, and takes its keys out of the context.
    pub(super) fn replace(&mut self, batch: Batch, cx: &mut ShardContext) {
        let origins: Vec<usize> = (0..batch.len()).map(|row| batch.origin(row)).collect();
        self.rows = batch.into_rows().into_iter().zip(origins).rev().collect();
        std::mem::swap(&mut self.keys, &mut cx.keys);
    }

    /// Takes the next batch of an input if no row is left. The context is then ready for the keys of a new batch.
    pub(super) async fn refill(
        &mut self,
        input: &mut Input<ShardContext>,
        cx: &mut ShardContext,
        wanted: usize,
    ) -> Result<(), Failure> {
        if self.is_empty() {
            let batch = input.next(cx, wanted).await?;
            self.replace(batch, cx);
        }
        cx.keys.clear();
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    #[inline]
    pub(super) fn peek(&self) -> Option<(&Row, RowKeys<'_>)> {
        self.rows.last().map(|(row, origin)| (row, self.keys.get(*origin)))
    }

    /// The document keys of the rows that are left, in their order.
    pub(super) fn document_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.rows.iter().rev().map(|(_, origin)| self.keys.get(*origin).document)
    }

    #[inline]
    pub(super) fn pop(&mut self) -> Option<(Row, RowKeys<'_>)> {
        self.rows.pop().map(|(row, origin)| (row, self.keys.get(origin)))
    }
}
