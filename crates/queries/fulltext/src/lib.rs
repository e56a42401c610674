//! Full-text search in segments: `$search` and `$searchMeta` (`docs/use/SEARCH.md`, `docs/decisions/078-text-search.md`).
//!
//! A [`Definition`] makes an inverted index of each segment's documents. A [`Search`] is parsed to a query, which the [`Statistics`]
//! of the collection turn into a plan. Matchers run the plan on each segment.
//!
//! Always holds:
//! - Hits, scores and totals depend only on the documents of the collection, not on shards, segments, pages or pruning.
//! - A search that exceeds a limit or meets damage fails. It never answers in part.
//! - A document that exceeds a limit fails no search. It is indexed in part, and listed in the [`Omissions`].

// From text to tokens.
mod revision;
pub mod analysis;
pub mod highlight;

// Definitions.
mod argument;
mod field;
mod scalar;
mod mapping;
mod stored_source;
mod segment_size;
mod definition;

// The contents of a segment.
mod varint;
mod bm25;
mod postings;
mod dictionary;
mod reader;
mod omissions;
mod column;
mod geo;
mod inverter;
mod runs;
mod legacy;
mod builder;

// Queries.
mod automaton;
mod trie;
mod fuzzy;
mod pattern;
mod score;
mod words;
mod query;
mod query_string;
mod operators;
mod light;

// Plans.
mod synonyms;
mod statistics;
mod plan;
mod planner;

// From a plan to the results.
mod matcher;
mod order;
mod top;
mod totals;
mod sought;
mod highlighter;
mod search;

pub use definition::Definition;
pub use light::{is_light_index, is_light_search};
pub use omissions::{Omission, Omissions};
pub use revision::Revision;
pub use search::{Found, Page, Search};
pub use segment_size::SegmentSize;
pub use statistics::Statistics;
pub use synonyms::Synonyms;
pub use top::Hit;
pub use totals::Totals;

/// Changes when older segments cannot be read any more. Replicas then discard them, and searches wait. Other terms need only a [`Revision`].
pub const FORMAT: u32 = 1;
