//! The kinds of indexes: for each one its definition, its keys, what it can answer, and its scan ([`IndexKind`]).
//!
//! `wire` parses definitions with it, `catalog` checks and stores them, and `query` writes entries and plans reads.
//! Invariants: this crate deals in values, and knows neither the store nor a shard. No other crate matches on a kind.

// What a read asks of an index.
pub mod bounds;
pub mod collation;
pub mod conditions;
pub mod normal;
pub mod search;

// Indexes and their kinds.
mod stored;
mod partial;
mod index;

pub use index::kind::wildcard::{ARRAYS_ANYWHERE, DOTTED_NAME, WildcardProjection};
pub use index::kind::{Entry, IndexKind, Layout, Properties, Required, Resolved, VisitEntry, check_required};
pub use index::listed::ListedOptions;
pub use index::parse::{key_pattern, stored_key};
pub use index::{IndexOptions, IndexSpec, KeyField, KeyKind, key_document};
pub use partial::PartialFilter;
