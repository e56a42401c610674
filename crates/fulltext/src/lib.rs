//! Full-text search in segments.

mod search;

pub use search::*;
