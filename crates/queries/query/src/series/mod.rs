//! How a shard stores a time series (`docs/decisions/031-time-series-in-buckets.md`).
//!
//! Each measurement has a [`place`] in the order of source and time, and is in one of two tiers. A write adds a [`Loose`] pair: the
//! measurement, or a tombstone. The [`Packer`] later moves these into [`Bucket`]s of compressed columns.
//!
//! Always holds:
//! - A bucket has one source, and no other bucket has a place between its first and its last one.
//! - A loose pair hides what a bucket has at its place.
//! - Packing changes neither the bytes of a measurement nor its place. So nobody who reads through a [`Walk`] or a [`Lookup`] notices it.

mod bucket;
mod loose;
mod walk;
mod lookup;
mod pack;
mod expire;
pub mod source_index;
mod sorted_source;
mod check;
mod statistics;

pub use crate::place::{self, Measurement, Span};
pub use bucket::{Bucket, OpenBucket};
pub use check::unusable_keys;
pub use expire::{Expired, ExpiredBucket, Expiry};
pub use lookup::{Lookup, to_unpack};
pub use loose::Loose;
pub(crate) use pack::generation;
pub use pack::{BucketSize, Packer, Repack};
pub use sorted_source::with_sorted_source;
pub use statistics::Statistics;
pub use walk::{Ahead, Piece, Walk, documents, measurements};
