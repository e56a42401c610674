//! Columns that a replica derives from its documents, for the paths that repeated scans use (`docs/decisions/081-derived-columns.md`).
//!
//! They are an optional index of `segments`, whose segments are sequences of blocks. Always holds: columns change only the cost of a
//! scan. Whoever does not get them reads the documents.

mod layout;
mod number_types;
mod definition;
mod usage;
mod replica;
mod node;

pub use definition::{Definition, path_names};
pub use layout::SegmentBlocks;
pub use node::{ColumnMetrics, DerivedColumns, ScannedReplica, Upkeep};
pub use number_types::NumberTypes;
pub use replica::{ColumnState, ColumnStats};
