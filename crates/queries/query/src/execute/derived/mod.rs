//! A collection scan that reads derived columns while it has them, and documents otherwise (`docs/decisions/081-derived-columns.md`).
//!
//! The driver's caller offers a snapshot of columns between two slices. The rows of each segment ascend by key, but segments overlap:
//! those of several shards, and those with changed documents. So there are three ways to read them:
//!
//! | reader | for | after a failure |
//! |---|---|---|
//! | `AnyOrder` | counts, and groups that do not depend on the order of their rows | the read starts again |
//! | `KeyOrder` | all else: it merges the segments | the documents continue at its next key |
//! | `Best` | a top-k: it ranks rows, and fetches the winners | the documents start, because it has returned nothing |
//!
//! Always holds: a client never sees a failure of columns. Errors of its query come from the documents, in their order.

mod plan;
mod segment;
mod interleaved;
mod any_order;
mod key_order;
mod best;
mod scan;

pub use plan::ColumnPlan;
pub(super) use scan::ColumnScan;
pub(super) use segment::cuts;
