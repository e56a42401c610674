//! Vector search in segments, exact and approximate (`docs/decisions/079-vector-segments.md`).
//!
//! A search narrows its rows in steps, each more precise and more costly than the one before:
//! 1. The postings of the filter's fields select rows.
//! 2. Only if it is approximate: the nearest inverted lists estimate distances from one bit for each element.
//! 3. Quantized vectors, with one byte for each element, bound the distances.
//! 4. The documents that can be among the best are fetched, matched and scored.
//!
//! Always holds: a hit matches the filter and has its exact score. There are `limit` hits if so many documents match.

// Arithmetic.
mod kernels;
mod rotation;
mod quantized;
mod query;
mod clustering;
mod codes;

// The parts of a segment.
mod extent;
mod column;
mod lists;
mod postings;
mod directory;
mod builder;

// Searches.
mod selection;
mod ranking;
mod probe;
mod definition;

pub use definition::Definition;
pub use directory::FORMAT;
pub use ranking::Hit;
