//! Counts all documents of a shard by its counter, without a scan.

use document::batch::Batch;
use document::pipeline::operator::{Flow, NextBatch, Operator};
use storage::View;

use super::context::ShardContext;
use crate::Failure;
use crate::encoding::{COUNT_KEY, Count};

/// The empty rows of one batch. A stage may have to evaluate an expression for each.
const ROWS_MAX: u64 = 16_384;

/// Returns an empty row for each document.
#[derive(Default)]
pub(super) struct StoredCount {
    /// `None` until the counter was read.
    left: Option<u64>,
}

impl Operator<ShardContext> for StoredCount {
    fn next<'a>(&'a mut self, cx: &'a mut ShardContext, _: usize) -> NextBatch<'a, ShardContext> {
        Box::pin(async move {
            let left = match self.left {
                Some(left) => left,
                None => collection_count(cx.view().as_ref())?.documents,
            };
            let rows = left.min(ROWS_MAX);
            self.left = Some(left - rows);
            Ok((Batch::of_empty(rows as usize), Flow::done_if(rows == left)))
        })
    }

    fn suspend(&mut self) {}
}

/// The number of documents in the shard and their size.
pub fn collection_count(view: &dyn View) -> Result<Count, Failure> {
    Ok(Count::decode(view.get(COUNT_KEY)?.as_deref())?)
}
