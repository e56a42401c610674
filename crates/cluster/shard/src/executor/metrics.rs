//! Counts the work of the operations on this node's replicas, for `serverStatus` and for the statistics of each operation.
//!
//! Reads report after each slice, so that a read that fails or is cancelled is counted too.

use std::sync::atomic::{AtomicU64, Ordering};

use cluster::OperationContext;
use cluster::context::plan_statistics::PlanStage;
use columns::derived::ColumnMetrics;
use query::evaluate::{Outcome, StatementResult, WriteOp};
use query::plan::{Access, Plan};

/// What the operations on this node's replicas have done since it started. A read of several shards counts once for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueryMetrics {
    /// Index entries that were examined.
    pub keys_examined: u64,
    /// Documents that were examined.
    pub docs_examined: u64,
    /// Reads that scan a shard without an index.
    pub collection_scans: u64,
    /// Reads that sort, because no index has their order.
    pub sorts: u64,
    /// How often a write had to search again, because another one had changed its document.
    pub write_conflicts: u64,
    /// Derived columns.
    pub columns: ColumnMetrics,
}

/// The counters of [`QueryMetrics`].
#[derive(Default)]
pub struct QueryCounters {
    keys_examined: AtomicU64,
    docs_examined: AtomicU64,
    collection_scans: AtomicU64,
    sorts: AtomicU64,
    write_conflicts: AtomicU64,
}

impl QueryCounters {
    /// Counts a read that starts.
    pub(crate) fn count_plan(&self, cx: &OperationContext, plan: &Plan) {
        cx.offload.record(|plans| plans.add_plan(plan));
        if matches!(plan.access, Access::Collection { .. }) {
            self.collection_scans.fetch_add(1, Ordering::Relaxed);
        }
        if plan.sort_needed {
            self.sorts.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Counts a statement that has looked up `keys` documents by `_id`. Shards only report those that matched.
    pub(crate) fn count_lookups(&self, cx: &OperationContext, keys: u64, result: &StatementResult) {
        let documents = match result.outcome {
            Ok(Outcome::Updated { matched, .. }) => matched,
            Ok(Outcome::Deleted { deleted, .. }) => deleted,
            _ => 0,
        };
        cx.offload.record(|plans| plans.add_stage(PlanStage::Lookup));
        self.count_examined(cx, (keys, documents));
    }

    /// Counts a write that must search again.
    pub(crate) fn count_write_conflict(&self) {
        self.write_conflicts.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts index entries and documents.
    pub(crate) fn count_examined(&self, cx: &OperationContext, (keys, documents): (u64, u64)) {
        cx.offload.record(|plans| plans.add_examined(keys, documents));
        self.keys_examined.fetch_add(keys, Ordering::Relaxed);
        self.docs_examined.fetch_add(documents, Ordering::Relaxed);
    }

    /// The current values.
    pub fn read(&self, columns: ColumnMetrics) -> QueryMetrics {
        QueryMetrics {
            columns,
            keys_examined: self.keys_examined.load(Ordering::Relaxed),
            docs_examined: self.docs_examined.load(Ordering::Relaxed),
            collection_scans: self.collection_scans.load(Ordering::Relaxed),
            sorts: self.sorts.load(Ordering::Relaxed),
            write_conflicts: self.write_conflicts.load(Ordering::Relaxed),
        }
    }
}

/// The number of documents that a statement without a search looks up. `None` for an insert.
pub(crate) fn lookups(op: &WriteOp) -> Option<u64> {
    match op {
        WriteOp::Update { candidates, .. } | WriteOp::Delete { candidates, .. } => {
            Some(candidates.keys.len() as u64)
        }
        WriteOp::Insert { .. } => None,
    }
}
