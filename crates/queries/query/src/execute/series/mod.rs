//! The leaves of a read of a time series in buckets (`docs/decisions/080-blocks-of-columns.md`).
//!
//! A walk gives `pieces`. The `selector` keeps those of their measurements that match and that the read `needs`. `scan` returns these as
//! documents with keys, and `bucket_scan` as columns. `order` puts the operators together.

mod pieces;
mod leading;
mod packed;
mod matching;
mod extremes;
mod needs;
mod selector;
mod scan;
mod bucket_scan;
mod hint;
mod order;

pub(super) use needs::Needs;
pub(super) use order::measurements;
