//! Derived indexes: immutable segments that each replica makes of its own documents (`docs/decisions/077-segments.md`).
//!
//! A [`Kind`] says what a segment contains. This crate has the life cycle that all kinds share: it notices changes, builds, merges,
//! stores, caches and repairs. A reader brings a view of the store, and gets a [`Snapshot`] for it.
//!
//! Always holds:
//! - The live rows of a snapshot are exactly the documents of its view. A reader waits or fails, but never gets fewer or older ones.
//! - Applying an entry never waits for a segment, and no failure of a segment stops a replica.
//! - Each row has the key and a fingerprint of its document. So whatever was lost or missed, one scan finds what to index again.

mod failure;
mod bitmap;

// The bytes of segments.
mod loan;
mod cache;
mod file;
mod output;

// Segments, and what kinds and readers see of them.
mod keys;
mod segment;
mod kind;
mod snapshot;

// How one state of an index becomes the next.
mod journal;
mod sorted_rows;
mod build;
mod policy;
mod draft;
mod manifest;
mod index;
mod maintenance;
mod optional;

// All indexes of a node.
mod registry;
mod rewrite;
mod watched_store;

pub use bitmap::Bitmap;
pub use failure::{Failure, Result};
pub use file::SegmentFile;
pub use index::{Index, Status};
pub use keys::KeyReader;
pub use kind::{Builder, Documents, Kind};
pub use manifest::DefinitionHash;
pub use optional::Lag;
pub use output::{Output, Temporary};
pub use registry::{Options, Segments};
pub use segment::Segment;
pub use snapshot::Snapshot;
